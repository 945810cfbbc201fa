//! Pages that roll back, restore or delete an entry.

use llm_config_api::http::HandlerResult;
use llm_config_service::error::ServiceError;
use llm_config_service::{DeleteRequest, Intent, Target, TxnOpRequest};
use maud::html;

use super::search;
use crate::links::{entry_link, redirect};
use crate::parts::history;
use crate::parts::plan::{self, PlanForm};
use crate::request::ConsoleCall;
use crate::ui::page::Page;
use crate::ui::widgets::hidden;

/// Previews a rollback to `version`, which defaults to the previous one. If the entry didn't exist
/// at that version, the rollback deletes it.
pub(crate) async fn confirm(call: ConsoleCall) -> HandlerResult {
    let target = call.target()?;
    let versions = history::versions(&call, &target.parse()?).await?.0;
    let Some(latest) = versions.first() else { return redirect(&entry_link("e", &target, &[])) };
    let version = call.query.number("version")?.unwrap_or(call.service.previous_version(latest)?);
    if version == 0 || versions.iter().any(|old| old.version == version && old.deleted()) {
        return deletion_page(&call, true).await;
    }
    let (title, verb, expected) = match latest.deleted() {
        true => ("Restore", "Restore", 0),
        false => ("Roll back", "Roll back to", latest.version),
    };
    let intent = Intent::Rollback {
        target: target.clone(),
        version: Some(version),
        expected_version: Some(expected),
    };
    let label = format!("{verb} version {version}");
    let form = PlanForm {
        action_url: entry_link("difference", &target, &[]),
        cancel_url: entry_link("e", &target, &[]),
        label: &label,
        comment: &label,
        content: html! {
            p { "The value from version " (version) " will be saved as a new version." }
            (hidden([("version", &*version.to_string()), ("expected", &expected.to_string())]))
        },
    };
    let main = html! {
        (form.render(&call, &plan::preview(&call, intent).await?).await)
        div.columns { div.card { h2 { "History" } (history::list(&call, &versions)?) } }
    };
    Ok(Page::new(title).for_entry(&target).preserve_input(true).render(&call, &main))
}

pub(crate) async fn apply(call: ConsoleCall) -> HandlerResult {
    let (target, expected_version) = (call.target()?, call.form.number("expected")?);
    let version = call.form.number("version")?;
    let version = version.ok_or_else(|| ServiceError::invalid("version", "is required"))?;
    plan::submit_entry(&call, Intent::Rollback { target, version: Some(version), expected_version })
        .await
}

pub(crate) async fn confirm_delete(call: ConsoleCall) -> HandlerResult {
    deletion_page(&call, false).await
}

fn deletion(target: Target, expected_version: Option<u64>, is_rollback: bool) -> Intent {
    if is_rollback {
        return Intent::Rollback { target, version: None, expected_version };
    }
    let request = DeleteRequest { target, expected_version, ..DeleteRequest::default() };
    plan::write(vec![TxnOpRequest::Delete(request)])
}

async fn deletion_page(call: &ConsoleCall, is_rollback: bool) -> HandlerResult {
    let target = call.target()?;
    let version = call.entry(&target, None).await?.map(|entry| entry.version);
    let plan = plan::preview(call, deletion(target.clone(), version, is_rollback)).await?;
    let version = version.unwrap_or(0).to_string();
    let form = PlanForm {
        action_url: entry_link("delete", &target, &[]),
        cancel_url: entry_link("e", &target, &[]),
        label: "Delete",
        comment: if is_rollback { "Roll back the new entry" } else { "" },
        content: html! {
            p {
                @if is_rollback { "This entry didn't exist before, so there is no earlier version. " }
                "This will delete version " (version) " in " (target.environment) ". You can restore it from “Deleted entries”."
            }
            (hidden([("expected", &*version)]))
            @if is_rollback { (hidden([("rollback", "1")])) }
        },
    };
    let main = html! { (search::referrers(call, &target).await?) (form.render(call, &plan).await) };
    let title = if is_rollback { "Roll back" } else { "Delete" };
    Ok(Page::new(title).for_entry(&target).preserve_input(true).render(call, &main))
}

pub(crate) async fn delete(call: ConsoleCall) -> HandlerResult {
    let intent = deletion(call.target()?, call.form.number("expected")?, call.form.has("rollback"));
    plan::submit_entry(&call, intent).await
}
