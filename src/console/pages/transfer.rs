//! Exports and imports the entries of a namespace in one environment.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::IntoResponse as _;
use http::header;
use llm_config_api::http::HandlerResult;
use llm_config_domain::Entry;
use llm_config_domain::effects::Write;
use llm_config_domain::limits::PLAN_BYTES_MAX;
use llm_config_domain::rollouts::rollout;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{
    Consistency, DeleteRequest, ExportRequest, ImportRules, ImportScope, Intent, Plan, ReadOptions,
    SetRequest, Target, TxnOpRequest, WriteOptions, readable_sources,
};
use llm_config_values::dotenv::{self, Variable};
use llm_config_values::json::Tree;
use llm_config_values::json_problem;
use llm_config_values::rollout::{PREFIX, is_rollout};
use maud::{Markup, html};

use crate::links::link;
use crate::parts::errors::correctable;
use crate::parts::plan::{self, PlanForm};
use crate::request::{ConsoleCall, in_environment};
use crate::ui::page::Page;
use crate::ui::value;
use crate::ui::widgets::{
    checkbox, code_input, environment_options, hidden, key_name, select, text,
};

const FIELDS: [&str; 4] = ["document", "expand", "replace", "plaintext"];

/// Returns the namespace and environment, with an empty key.
fn scope(call: &ConsoleCall) -> Result<Target> {
    let environment = call.form.non_empty("env").unwrap_or(call.environment()?.to_string());
    Ok(Target { namespace: call.namespace()?.to_string(), key: String::new(), environment })
}

async fn stored(call: &ConsoleCall, scope: &Target) -> Result<BTreeMap<String, Entry>> {
    let Target { namespace, environment, .. } = scope.clone();
    let read = ReadOptions { consistency: Consistency::Linearizable, ..ReadOptions::default() };
    let mut export = call
        .service
        .export(&call.context(), ExportRequest { namespace, environment, read })
        .await?;
    let (mut entries, mut bytes) = (BTreeMap::new(), 0);
    while let Some(chunk) = export.next().await? {
        bytes += chunk.iter().map(Entry::size).sum::<usize>();
        if bytes > PLAN_BYTES_MAX {
            return Err(ServiceError::invalid(
                "namespace",
                "is too large for the console; use the CLI",
            ));
        }
        entries.extend(chunk.into_iter().map(|entry| (entry.address.key.to_string(), entry)));
    }
    Ok(entries)
}

/// Returns the value that a file has for an entry. Files have no secrets or rollouts.
fn exported(entry: &Entry) -> Option<Tree> {
    value::tree(entry).filter(|_| rollout(entry).is_none())
}

pub(crate) async fn export(call: ConsoleCall) -> HandlerResult {
    let scope = scope(&call)?;
    let mut entries = stored(&call, &scope).await?;
    if call.query.has("resolve") {
        let sources =
            readable_sources(&call.caller.rights, &call.namespace()?, call.environment()?);
        for source in sources.into_iter().skip(1) {
            for (key, entry) in stored(&call, &in_environment(&scope, source)).await? {
                entries.entry(key).or_insert(entry);
            }
        }
    }
    let entries = entries.into_iter();
    let document =
        Tree::Object(entries.filter_map(|(key, entry)| Some((key, exported(&entry)?))).collect());
    let name = format!("{}.{}.json", scope.namespace.replace('/', "-"), scope.environment);
    let headers = [
        (header::CONTENT_TYPE, "application/json".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
    ];
    Ok((headers, document.pretty() + "\n").into_response())
}

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    form(&call, None).await
}

async fn form(call: &ConsoleCall, problem: Option<String>) -> HandlerResult {
    let scope = scope(call)?;
    let readable = call.readable();
    let namespace = call.namespace()?;
    let inherited =
        call.service.inherited_counts(&call.context(), namespace, readable.clone()).await?;
    let omitted: Vec<_> =
        inherited.iter().map(|(environment, count)| format!("{count} in {environment}")).collect();
    let main = html! {
        @if let Some(problem) = problem { p.notice.bad role="alert" { "Nothing was imported. " (text(problem)) } }
        form.card method="post" action=(link(&["import", &scope.namespace], &[])) {
            (select("Import into", "env", &scope.environment, environment_options(&readable)))
            p { input.upload type="file" aria-label="JSON or .env file" hidden; }
            (code_input("A .env file, or a JSON object of keys and values", "document", call.form.text("document")))
            p { (checkbox("Delete the entries that are not in the file, except for secrets", "replace", call.form.has("replace"))) }
            p { (checkbox("Store credentials in plaintext instead of encrypting them", "plaintext", call.form.has("plaintext"))) }
            p { (checkbox("Expand the variables that a .env file defines", "expand", call.form.has("expand"))) }
            p.hint { "For YAML, LiteLLM or Langfuse files, use " code { "llm-config import" } "." }
            button.main name="do" value="review" { "Review import" }
        }
        form.card action=(link(&["export", &scope.namespace], &[])) {
            div.row {
                label { "Export from " select name="env" { @for option in &readable { option selected[option.as_str() == scope.environment] { (option) } } } }
                (checkbox("Include inherited values", "resolve", false))
                button { "Download JSON" }
            }
            @if !omitted.is_empty() { p.hint { "Inherited entries that are omitted by default: " (omitted.join(", ")) "." } }
            p.hint { "The file omits secrets and rollouts. If you plan to import it again, exclude inherited values, so that they don't become overrides." }
        }
    };
    Ok(Page::new("Import and export").in_namespace(&scope.namespace, "").render(call, &main))
}

pub(crate) async fn import(call: ConsoleCall) -> HandlerResult {
    let scope = scope(&call)?;
    let previous = link(&["ns", &scope.namespace], &[("env", &scope.environment)]);
    let intent = match intent(&call, &scope, call.form.text("do") == "propose").await {
        Ok(intent) => intent,
        Err(error) => return form(&call, Some(correctable(error)?)).await,
    };
    if call.form.text("do") != "review" {
        return plan::submit(&call, intent, &previous).await;
    }
    let plan = match plan::preview(&call, intent).await {
        Ok(plan) => plan,
        Err(error) => return form(&call, Some(correctable(error)?)).await,
    };
    let fields = FIELDS.map(|name| (name, call.form.text(name)));
    let form = PlanForm {
        action_url: link(&["import", &scope.namespace], &[("env", &scope.environment)]),
        cancel_url: previous,
        label: &format!("Import into {}", scope.environment),
        comment: "",
        content: html! { (hidden(fields)) (plaintext_history(&plan)) },
    };
    let main = form.render(&call, &plan).await;
    Ok(Page::new("Review import")
        .in_namespace(&scope.namespace, &scope.environment)
        .render(&call, &main))
}

/// Warns about the credentials that the import encrypts, but that were stored in plaintext before.
fn plaintext_history(plan: &Plan) -> Markup {
    html! {
        @for Write { before, after } in &plan.writes {
            @if after.is_secret() && before.as_deref().and_then(value::tree).is_some() {
                p.notice.warn {
                    (key_name(after.address.key.as_str())) " stays readable in its earlier versions. Rotate it, then run "
                    code { "llm-config erase" } "."
                }
            }
        }
    }
}

fn parse_json(document: &str) -> Result<Vec<(String, Tree)>, String> {
    if let Err(error) = serde_json::from_str::<&serde_json::value::RawValue>(document) {
        return Err(format!("is not valid JSON: {}", json_problem(document, &error)));
    }
    match Tree::parse(document) {
        Some(Tree::Object(entries)) => Ok(entries),
        _ => Err("must be an object of keys and values".into()),
    }
}

fn parse_dotenv(document: &str, expand: bool) -> Result<Vec<(String, Tree)>, String> {
    let entry = |Variable { line, name, value, is_json, has_reference }| match is_json {
        _ if has_reference => Err(format!(
            "line {line}: variables are not expanded unless you select that option; to keep a `$`, use single quotes"
        )),
        true => Ok((name, Tree::parse(&value).ok_or(format!("line {line}: invalid JSON"))?)),
        false => Ok((name, Tree::String(value))),
    };
    let variables =
        if expand { dotenv::parse_expanded(document)? } else { dotenv::parse(document)? };
    variables.into_iter().map(entry).collect()
}

fn parse(document: &str, expand: bool) -> Result<Vec<(String, Tree)>, String> {
    let document = document.trim_start_matches('\u{feff}');
    let entries = if dotenv::is_dotenv(document) {
        parse_dotenv(document, expand)?
    } else {
        parse_json(document)?
    };
    let mut keys = BTreeSet::new();
    match entries.iter().find(|(key, _)| !keys.insert(key)) {
        Some((key, _)) => Err(format!("has the key {key:?} twice")),
        None => Ok(entries),
    }
}

/// Builds the writes that make the environment match the file. The service skips unchanged values.
async fn intent(call: &ConsoleCall, scope: &Target, is_proposal: bool) -> Result<Intent> {
    let invalid = |reason: String| ServiceError::invalid("file", reason);
    let entries = parse(call.form.text("document"), call.form.has("expand")).map_err(invalid)?;
    let stored = stored(call, scope).await?;
    let target = |key: &str| Target { key: key.to_owned(), ..scope.clone() };
    let keys = BTreeSet::from_iter(entries.iter().map(|(key, _)| key.clone()));
    let mut operations = Vec::new();
    for (key, new) in entries {
        let json = new.compact();
        if is_rollout(&key, json.as_bytes()) {
            let is_running =
                stored.get(&key).and_then(value::tree).is_some_and(|old| old.same(&new));
            if is_running {
                continue;
            }
            return Err(invalid(format!("{key:?} is a rollout; remove it from the file")));
        }
        let set = SetRequest { target: target(&key), value: json.into(), ..SetRequest::default() };
        operations.push(TxnOpRequest::Set(set));
    }
    let is_replacing = call.form.has("replace");
    let is_dropped = |key: &str| {
        is_replacing && !keys.contains(key) && stored.get(key).and_then(exported).is_some()
    };
    for (key, entry) in &stored {
        // A rollout can't outlive its entry.
        if is_dropped(key.strip_prefix(PREFIX).filter(|_| rollout(entry).is_some()).unwrap_or(key))
        {
            operations.push(TxnOpRequest::Delete(DeleteRequest {
                target: target(key),
                ..DeleteRequest::default()
            }));
        }
    }
    let Target { namespace, environment, .. } = scope.clone();
    let replaced_prefixes = Vec::from_iter(is_replacing.then(String::new));
    let import_scope =
        ImportScope { namespace, environment, keys: Vec::from_iter(keys), replaced_prefixes };
    let rules = ImportRules { allow_empty: false, detect_secrets: !call.form.has("plaintext") };
    Ok(Intent::Write {
        options: WriteOptions { compare_secrets: true, import: Some(rules) },
        operations,
        compare: Vec::new(),
        import_scope: is_proposal.then_some(import_scope),
    })
}
