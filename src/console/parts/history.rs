//! Helpers for version history and rollback.

use llm_config_api::http::HandlerResult;
use llm_config_domain::{Action, Address, Entry};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{HistoryRequest, Target};
use maud::{Markup, html};

use crate::links::{entry_link, redirect};
use crate::parts::policy::{self, Protection};
use crate::request::{ConsoleCall, from_cursor};
use crate::ui::widgets::{comment_input, hidden, idempotency_input};

const VERSIONS: u64 = 20;

/// Returns a page of an entry's versions and the cursor for the next page.
pub(crate) async fn versions(
    call: &ConsoleCall,
    at: &Address,
) -> Result<(Vec<Entry>, Option<String>)> {
    let request = HistoryRequest {
        target: Target::of(at),
        page: from_cursor(call.query.non_empty("cursor"), VERSIONS),
    };
    match call.service.history(&call.context(), request).await {
        Err(ServiceError::NotFound { .. }) => Ok(Default::default()),
        result => result.map(|page| (page.items, page.next_cursor)),
    }
}

/// Redirects to a newly saved version. The `draft` parameter tells the script to discard the local
/// draft.
pub(crate) fn saved(call: &ConsoleCall, entry: &Entry) -> HandlerResult {
    let [version, revision] = [entry.version, entry.revision].map(|number| number.to_string());
    let query = [("saved", &*version), ("revision", &revision), ("draft", call.form.text("draft"))];
    redirect(&entry_link("e", &Target::of(&entry.address), &query))
}

/// Renders the ways in which the caller can roll back to `old`: directly, with a proposal or with a
/// bypass. `current` is 0 if the entry is deleted.
pub(crate) fn roll_back_form(call: &ConsoleCall, old: &Entry, current: u64) -> Markup {
    let (at, target, version) = (&old.address, Target::of(&old.address), old.version.to_string());
    let can = |action| call.can(action, &at.namespace, at.environment);
    let protection =
        if can(Action::Rollback) { Protection::of(call, at) } else { Protection::Enforced };
    html! {
        @if !protection.is_none() && can(Action::Propose) && !old.is_secret() {
            @let query = [("like", at.environment.as_str()), ("like_version", &version)];
            p { a.button href=(entry_link("edit", &target, &query)) { "Propose rollback to version " (version) "…" } }
        }
        @if protection != Protection::Enforced {
            form.card method="post" action=(entry_link("difference", &target, &[])) {
                (hidden([("version", &*version), ("expected", &current.to_string())])) (idempotency_input())
                p { "The value from version " (version) " will be saved as a new version in " (at.environment) "." }
                (comment_input(""))
                @if protection == Protection::Bypassable { (policy::reason_input()) }
                button.main { (if current == 0 { "Restore" } else { "Roll back to" }) " version " (version) }
            }
        }
    }
}
