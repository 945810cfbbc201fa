//! Exports and imports the entries of a namespace in one environment.

mod file;

use std::collections::BTreeMap;

use axum::response::IntoResponse as _;
use http::header;
use llm_config_api::http::HandlerResult;
use llm_config_domain::effects::Write;
use llm_config_domain::limits::PLAN_BYTES_MAX;
use llm_config_domain::rollouts::rollout;
use llm_config_domain::{Entry, Namespace};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{
    Consistency, ExportRequest, Plan, ReadOptions, Target, environment, readable_sources,
};
use llm_config_values::credentials::has_credential;
use llm_config_values::json::{Tree, quoted};
use maud::{Markup, html};

use self::file::{FIELDS, FORMATS, Import, Upload};
use crate::links::link;
use crate::parts::errors::correctable;
use crate::parts::plan::{self, PlanForm};
use crate::request::{ConsoleCall, in_environment};
use crate::ui::page::Page;
use crate::ui::value;
use crate::ui::widgets::{
    checkbox, code_input, count, environment_options, hidden, input, key_name, select, text,
    truncate,
};

/// After this many bytes, an export has one line per entry, because indentation multiplies its size.
const INDENTED_BYTES_MAX: usize = 8 << 20;

/// A file can cause a warning or an error for each of its prompts.
const WARNINGS_SHOWN: usize = 20;
const MESSAGE_CHARS_SHOWN: usize = 2_000;

/// Returns whether the path has a namespace. Otherwise, the form asks for one.
fn is_in_namespace(call: &ConsoleCall) -> bool {
    call.uri.path().split('/').nth(3).is_some()
}

fn selected_environment(call: &ConsoleCall) -> Result<String> {
    Ok(call.form.non_empty("env").unwrap_or(call.environment()?.to_string()))
}

/// Returns the namespace and environment, with an empty key.
fn scope(call: &ConsoleCall) -> Result<Target> {
    let namespace = if is_in_namespace(call) {
        call.namespace()?
    } else {
        Namespace::parse(call.form.text("namespace").trim())?
    };
    let environment = selected_environment(call)?;
    Ok(Target { namespace: namespace.to_string(), key: String::new(), environment })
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

/// Returns the nearest entry for each key in the readable environments that `scope` inherits from.
async fn inherited(call: &ConsoleCall, scope: &Target) -> Result<BTreeMap<String, Entry>> {
    let namespace = Namespace::parse(&scope.namespace)?;
    let sources =
        readable_sources(&call.caller.rights, &namespace, environment(&scope.environment)?);
    let mut entries = BTreeMap::new();
    for source in sources.into_iter().skip(1) {
        for (key, entry) in stored(call, &in_environment(scope, source)).await? {
            entries.entry(key).or_insert(entry);
        }
    }
    Ok(entries)
}

/// Formats entries as a JSON object. Files have no secrets or rollouts.
fn document(entries: BTreeMap<String, Entry>) -> String {
    let mut text = String::from("{");
    let mut separator = "";
    for (key, entry) in entries {
        let Some(json) = value::json(&entry) else { continue };
        if rollout(&entry).is_some() {
            continue;
        }
        let tree = if text.len() < INDENTED_BYTES_MAX { Tree::parse(json) } else { None };
        let indented = tree.map(|tree| tree.pretty().replace('\n', "\n  "));
        text.extend([separator, "\n  ", &quoted(&key), ": ", indented.as_deref().unwrap_or(json)]);
        separator = ",";
    }
    text + if separator.is_empty() { "}\n" } else { "\n}\n" }
}

pub(crate) async fn export(call: ConsoleCall) -> HandlerResult {
    let scope = scope(&call)?;
    let mut entries = stored(&call, &scope).await?;
    if call.query.has("resolve") {
        for (key, entry) in inherited(&call, &scope).await? {
            entries.entry(key).or_insert(entry);
        }
    }
    let document = tokio::task::block_in_place(|| document(entries));
    let name = format!("{}.{}.json", scope.namespace.replace('/', "-"), scope.environment);
    let headers = [
        (header::CONTENT_TYPE, "application/json".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
    ];
    Ok((headers, document).into_response())
}

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    form(&call, None).await
}

async fn form(call: &ConsoleCall, problem: Option<String>) -> HandlerResult {
    let problem = html! {
        @if let Some(problem) = problem {
            p.notice.bad role="alert" {
                "Nothing was imported. "
                @for (index, line) in truncate(&problem, MESSAGE_CHARS_SHOWN).lines().enumerate() { @if index > 0 { br; } (text(line)) }
            }
        }
    };
    if !is_in_namespace(call) {
        let main = html! { (problem) (import_form(call, None)?) };
        return Ok(Page::new("Import").under_namespaces().render(call, &main));
    }
    let scope = scope(call)?;
    let main = html! {
        (problem) (import_form(call, Some(&scope.namespace))?) (export_form(call, &scope).await?)
    };
    Ok(Page::new("Import and export").in_namespace(&scope.namespace, "").render(call, &main))
}

fn import_form(call: &ConsoleCall, namespace: Option<&str>) -> Result<Markup> {
    let form = &call.form;
    let path = Vec::from_iter(["import"].into_iter().chain(namespace));
    let readable = call.readable();
    let selected = selected_environment(call)?;
    let formats = FORMATS.map(|(value, label, _)| (value, label));
    Ok(html! {
        form.card method="post" action=(link(&path, &[])) {
            @if namespace.is_some() {
                (select("Import into", "env", &selected, environment_options(&readable)))
            } @else {
                div.halves {
                    div.field {
                        label for="namespace" { "Namespace, new or existing" }
                        input #namespace name="namespace" value=(form.text("namespace")) required;
                    }
                    (select("Environment", "env", &selected, environment_options(&readable)))
                }
            }
            // The form submits only the file's name. A script copies its contents to the next field.
            p { input.upload type="file" name="file" aria-label="File to import" hidden; }
            (code_input("Contents of the file", "document", form.text("document")))
            div.halves {
                (select("Format", "format", form.text("format"), formats))
                (input("Langfuse label (defaults to production)", "label", form.text("label")))
            }
            p { (checkbox("Delete the entries that are not in the file, except for secrets", "replace", form.has("replace"))) }
            p { (checkbox("Store credentials in plaintext instead of encrypting them", "plaintext", form.has("plaintext"))) }
            p { (checkbox("Expand the variables that a .env file defines", "expand", form.has("expand"))) }
            button.main name="do" value="review" { "Review import" }
        }
    })
}

async fn export_form(call: &ConsoleCall, scope: &Target) -> Result<Markup> {
    let readable = call.readable();
    let namespace = call.namespace()?;
    let inherited =
        call.service.inherited_counts(&call.context(), namespace, readable.clone()).await?;
    let omitted: Vec<_> =
        inherited.iter().map(|(environment, count)| format!("{count} in {environment}")).collect();
    Ok(html! {
        form.card action=(link(&["export", &scope.namespace], &[])) {
            div.row {
                label { "Export from " select name="env" { @for option in &readable { option selected[option.as_str() == scope.environment] { (option) } } } }
                (checkbox("Include inherited values", "resolve", false))
                button { "Download JSON" }
            }
            @if !omitted.is_empty() { p.hint { "Inherited entries that are omitted by default: " (omitted.join(", ")) "." } }
            p.hint { "The file omits secrets and rollouts. If you plan to import it again, exclude inherited values, so that they don't become overrides." }
        }
    })
}

pub(crate) async fn import(call: ConsoleCall) -> HandlerResult {
    let (scope, import) = match read(&call).await {
        Ok(import) => import,
        Err(error) => return form(&call, Some(correctable(error)?)).await,
    };
    let previous = link(&["ns", &scope.namespace], &[("env", &scope.environment)]);
    let is_review = call.form.text("do") == "review";
    if !is_review && !import.has_ambiguous_values() {
        return plan::submit(&call, import.intent, &previous).await;
    }
    // Only a plan knows which values become secrets.
    let plan = match preview(&call, &import).await {
        Ok(plan) => plan,
        Err(error) => return form(&call, Some(correctable(error)?)).await,
    };
    if !is_review {
        return plan::submit(&call, import.intent, &previous).await;
    }
    let fields = FIELDS.map(|name| (name, call.form.text(name)));
    let form = PlanForm {
        action_url: link(&["import", &scope.namespace], &[("env", &scope.environment)]),
        cancel_url: previous,
        label: &format!("Import into {}", scope.environment),
        comment: "",
        content: html! { (hidden(fields)) (plaintext_history(&plan)) },
    };
    let main = html! { (file_warnings(&import.warnings)) (form.render(&call, &plan).await) };
    Ok(Page::new("Review import")
        .in_namespace(&scope.namespace, &scope.environment)
        .render(&call, &main))
}

async fn read(call: &ConsoleCall) -> Result<(Target, Import)> {
    let scope = scope(call)?;
    let upload = Upload::of(&call.form)?;
    // This also checks the caller's permission before the file uses any resources.
    let own = stored(call, &scope).await?;
    let inherited =
        if upload.moves_credentials() { inherited(call, &scope).await? } else { BTreeMap::new() };
    let import = upload.convert(&call.context(), scope.clone(), own, inherited).await?;
    Ok((scope, import))
}

async fn preview(call: &ConsoleCall, import: &Import) -> Result<Plan> {
    let plan = plan::preview(call, import.intent.clone()).await?;
    import.check_secrets(&plan)?;
    Ok(plan)
}

fn file_warnings(warnings: &[String]) -> Markup {
    html! {
        @for warning in warnings.iter().take(WARNINGS_SHOWN) {
            p.notice.warn { strong { "In the file: " } (text(truncate(warning, MESSAGE_CHARS_SHOWN))) }
        }
        @if warnings.len() > WARNINGS_SHOWN {
            p.notice.warn { "The file has " (count(warnings.len() - WARNINGS_SHOWN, "more warning")) "." }
        }
    }
}

/// Warns about the credentials that the import encrypts, but that were stored in plaintext before.
fn plaintext_history(plan: &Plan) -> Markup {
    let has_credential = |entry: &Entry| {
        value::json(entry).is_some_and(|json| has_credential(entry.address.key.as_str(), json))
    };
    html! {
        @for Write { before, after } in &plan.writes {
            @let is_encrypted = after.is_secret() && before.as_deref().and_then(value::json).is_some();
            @let is_moved = !after.deleted() && before.as_deref().is_some_and(has_credential) && !has_credential(after);
            @if is_encrypted || is_moved {
                p.notice.warn {
                    @if !is_encrypted { "A credential in " }
                    (key_name(after.address.key.as_str())) " stays readable in its earlier versions. Rotate it, then run "
                    code { "llm-config erase" } "."
                }
            }
        }
    }
}
