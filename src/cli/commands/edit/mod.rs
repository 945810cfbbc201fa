//! The `edit` command, which opens a value in the user's editor and writes it back with a version
//! check.

mod editor;
mod text;

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use llm_config_api_types::{replace_value, set_request};
use llm_config_client::{Client, Environment, Error, v1};
use llm_config_values::json::{self, RawValue};
use llm_config_values::rollout::is_rollout;

use crate::args::{Consistency, Edit, names};
use crate::commands::changes;
use crate::commands::plans::{self, report, secrets};
use crate::error::Usage;
use crate::output::view::{EntryView, entries_table, raw};
use crate::output::{self, Paint, diff};
use crate::session::Session;
use crate::session::hints::{self, Lookup};
use crate::session::permissions::readable_sources;
use crate::session::signals::Signals;
use editor::Workspace;
use text::Form;

pub(crate) async fn run(session: &Session, args: Edit) -> anyhow::Result<()> {
    let (namespace, key) = names::parse(args.namespace, args.key)?;
    let entry = read(session, namespace, key, args.reveal).await?;
    if entry.secret && args.propose.why.is_some() {
        let reason = "proposals cannot contain secrets from an editor; remove --propose, or use `set --secret --propose`";
        return Err(Usage(reason.to_owned()).into());
    }
    if entry.secret && !args.reveal {
        let reason = "the entry is a secret; add --reveal to edit its plaintext";
        return Err(Usage(reason.to_owned()).into());
    }
    let before = raw(&entry.value)?;
    let form = Form::of(&before, args.text)?;
    let workspace = Workspace::new(entry.secret, form.extension())?;
    let mut signals = Signals::new()?;
    let Some(after) = edit(&workspace, &mut signals, form, &before).await? else {
        say!("no changes; nothing was written");
        return Ok(());
    };
    let mut request = write(&entry, &after, args.comment.text);
    if args.dry_run {
        return plans::dry_run_txn(session, changes::txn_from_set(request)).await;
    }
    let address = (entry.namespace.clone(), entry.key.clone(), entry.environment.clone());
    if !entry.secret && secrets::offer_encryption(session, &address, after.get()).await? {
        request.secret = Some(true);
    }
    if !request.secret() {
        let paint = Paint::stderr(session.global.color);
        output::say_colored(diff::values(Some(&before), Some(&after), paint).trim_end());
    }
    let verb = if args.propose.why.is_some() { "proposed" } else { "written" };
    let result = tokio::select! {
        result = send(session, request, args.propose.why) => result,
        () = signals.any() => {
            let hint = recovery_hint(workspace.keep(&form.show(&after)));
            bail!("interrupted; the change may have been {verb}{hint}");
        }
    };
    result.map_err(|error| {
        // Any other error occurred after the server accepted the value.
        let Some(client_error) = error.downcast_ref::<Error>() else { return error };
        let hint = recovery_hint(workspace.keep(&form.show(&after)));
        let next = conflict_hint(client_error, &entry).unwrap_or_default();
        error.context(format!("not {verb}{hint}{next}"))
    })
}

/// Reads the entry. An inherited value is returned as version 0 of its override.
async fn read(
    session: &Session,
    namespace: String,
    key: String,
    reveal: bool,
) -> anyhow::Result<v1::Entry> {
    let request = v1::GetRequest {
        resolve: false,
        namespace,
        key,
        environment: session.global.environment(),
        read: Some(Consistency::Linearizable.options()),
        reveal,
        version: None,
    };
    // Resolving needs permissions in other environments, so try the environment's own entry first.
    let mut result = session.client.get(request.clone()).await;
    if result.as_ref().is_err_and(Error::is_not_found)
        && let Some(entry) = read_inherited(&session.client, &request).await?
        // A rollout's starting version is meaningless in another environment.
        && !is_rollout(&entry.key, &entry.value)
    {
        result = Ok(entry);
    }
    let entry =
        hints::explain_missing(session, result, (&request.namespace, &request.key), Lookup::Write)
            .await?;
    let environment = session.global.environment_name();
    if entry.environment == environment {
        return Ok(entry);
    }
    say!(
        "note: this value is inherited from {}; saving overrides it in {environment}",
        entry.environment
    );
    Ok(v1::Entry { environment, version: 0, ..entry })
}

/// Returns the inherited entry, if there is one in the environments that the caller can read.
async fn read_inherited(
    client: &Client,
    request: &v1::GetRequest,
) -> Result<Option<v1::Entry>, Error> {
    let get = async |request: v1::GetRequest| match client.get(request).await {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    };
    let order = Environment::fallback_of(&request.environment);
    let readable = readable_sources(client, &request.namespace, &request.environment).await?;
    let Some(denied) = order.get(readable.len()) else {
        return get(v1::GetRequest { resolve: true, ..request.clone() }).await;
    };
    for source in readable.into_iter().skip(1) {
        let environment = source.to_owned();
        if let Some(entry) = get(v1::GetRequest { environment, ..request.clone() }).await? {
            return Ok(Some(entry));
        }
    }
    say!("note: skipped inherited values, which require the `read` permission in {denied}");
    Ok(None)
}

/// Writes the value, or proposes it if `why` is set, and prints the result.
async fn send(
    session: &Session,
    request: v1::SetRequest,
    why: Option<String>,
) -> anyhow::Result<()> {
    if let Some(why) = why {
        return changes::propose(session, changes::txn_from_set(request), why).await;
    }
    let response = session.client.set(request).await?;
    let entry = response.entry.context("the response is missing the entry")?;
    let plan = report::revision_with_secrets(session, &(&entry).into(), entry.secret).await;
    report::advice(&plan, &["credential"]);
    let entry = EntryView::new(entry)?;
    session.output.print(&entry, |entry| entries_table(std::slice::from_ref(entry)))
}

/// Opens the editor until it produces a valid value. Returns `None` if the value is unchanged.
async fn edit(
    workspace: &Workspace,
    signals: &mut Signals,
    form: Form,
    before: &RawValue,
) -> anyhow::Result<Option<Box<RawValue>>> {
    let mut draft = form.show(before);
    loop {
        let text = workspace.edit(&draft, signals).await?;
        match form.read(&text) {
            Ok(after) if json::same(before, &after) => return Ok(None),
            Ok(after) => return Ok(Some(after)),
            Err(reason) if text.trim().is_empty() => bail!("{reason}; nothing was written"),
            // The user canceled by saving the invalid text unchanged.
            Err(reason) if text == draft => {
                bail!("{reason}; nothing was written{}", recovery_hint(workspace.keep(&text)));
            }
            Err(reason) => {
                say!("{reason}; reopening the editor");
                draft = form.with_error(&text, &reason);
            }
        }
    }
}

fn write(entry: &v1::Entry, after: &RawValue, comment: String) -> v1::SetRequest {
    v1::SetRequest {
        comment,
        expected_version: Some(entry.version),
        secret: Some(entry.secret),
        ..set_request(replace_value(entry.clone(), json::compact(after)))
    }
}

fn recovery_hint(file: anyhow::Result<Option<PathBuf>>) -> String {
    match file {
        Ok(Some(path)) => format!("; your edits were saved to {}", path.display()),
        Ok(None) => String::new(),
        Err(error) => format!("; failed to save your edits: {error:#}"),
    }
}

/// Returns a hint if the error is a version conflict.
fn conflict_hint(error: &Error, entry: &v1::Entry) -> Option<String> {
    let current_version =
        error.rejection().filter(|_| error.is_version_conflict())?.current_version();
    let version = entry.version;
    if current_version == Some(0) {
        return Some(format!("; the entry was deleted while you were editing version {version}"));
    }
    let (namespace, key) = (names::quoted(&entry.namespace), names::quoted(&entry.key));
    let args = format!("{namespace} {key} --env {}", entry.environment);
    let command = match current_version.filter(|_| version > 0) {
        Some(current_version) => {
            format!("llm-config diff {args} --from {version} --to {current_version}")
        }
        None => format!("llm-config history {args}"),
    };
    Some(format!(
        "; the entry was modified while you were editing version {version}. Run `{command}`, then edit again"
    ))
}
