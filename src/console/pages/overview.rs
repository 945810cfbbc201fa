//! The overview page: cluster health, items that need attention, rollouts and recent changes.

use llm_config_api::http::HandlerResult;
use llm_config_domain::rollouts::rollout;
use llm_config_domain::{Action, Entry};
use llm_config_replica::wall_clock_ms;
use llm_config_service::error::Result;
use maud::{Markup, html};

use super::{browse, cluster, sample_data};
use crate::links::{link, proposal_link, revision_link, version_diff_link};
use crate::parts::{proposals, rollouts};
use crate::request::ConsoleCall;
use crate::ui::page::Page;
use crate::ui::widgets::{
    badge, count, entry_location, next_page, table, text, truncate, updated_by,
};

const REVISIONS: usize = 20;
const CHANGES_MAX: usize = 1_000;
const COLUMNS: [&str; 5] = ["Entry", "Change", "Comment", "Updated", "Revision"];

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    let active = rollouts::all_active(&call, None).await?;
    let (needs_attention, running): (Vec<_>, Vec<_>) =
        active.items.into_iter().partition(rollouts::needs_attention);
    let pending = proposals::all_pending(&call, None).await?;
    let mut recent = Vec::new();
    for (entry, others) in call.service.recent(&call.context(), REVISIONS).await? {
        recent.push(change(&call, &entry, others).await?);
    }
    let page_url = |page, cursor: String| link(&[page], &[("cursor", &cursor)]);
    let main = html! {
        (cluster::Health::read(&call).await?.notice())
        (expiring(&call).await?)
        (proposals::list("Pending proposals", &pending.items))
        (next_page("More proposals", pending.next_cursor.map(|cursor| page_url("changes", cursor))))
        @if needs_attention.is_empty() && running.is_empty() && active.next_cursor.is_none() { p.hint { "No active rollouts." } }
        (rollouts::list("Needs attention", &needs_attention))
        (rollouts::list("Active rollouts", &running))
        (next_page("More rollouts", active.next_cursor.map(|cursor| page_url("rollouts", cursor))))
        @if recent.is_empty() {
            p.card { "No recent changes to show. Create an entry, or import a file with " code { "llm-config import" } "." }
            (sample_data::offer(&call))
        } @else {
            (table("Recent changes", COLUMNS, recent))
        }
    };
    Ok(Page::new("Overview").actions(browse::new_entry(&call)).render(&call, &main))
}

/// Lists all changes made in a revision.
pub(crate) async fn revision(call: ConsoleCall) -> HandlerResult {
    let revision = call.query.number("revision")?.unwrap_or(0);
    let entries = call.service.revision(&call.context(), revision).await?;
    let mut rows = Vec::new();
    for entry in entries.iter().take(CHANGES_MAX) {
        rows.push(change(&call, entry, 0).await?);
    }
    let main = html! {
        (table(&count(entries.len(), "change"), COLUMNS, rows))
        @if entries.len() > CHANGES_MAX { p { "Showing the first " (CHANGES_MAX) " changes." } }
    };
    Ok(Page::new(format!("Revision {revision}"))
        .breadcrumb("Overview", link(&[""], &[]))
        .render(&call, &main))
}

async fn change(call: &ConsoleCall, entry: &Entry, others: usize) -> Result<[Markup; 5]> {
    let is_rollout = rollouts::is_rollout(call, entry).await?;
    let summary = html! {
        @if proposal_link(&entry.address).is_some() { (badge("", "proposal")) }
        @else if let Some(rollout) = rollout(entry) { (rollout.share) "%" }
        @else if is_rollout { (badge("", "ended")) }
        @else if entry.deleted() { (badge("bad", "deleted")) }
        @else { a.word href=(version_diff_link(entry)) { "Version " (entry.version) } }
        @if others > 0 { small { "and " a href=(revision_link(entry.revision)) { (count(others, "other change")) } } }
    };
    let name = match is_rollout {
        true => rollouts::name(&entry.address, entry.rollout_id()),
        false => entry_location(&entry.address),
    };
    Ok([
        name,
        summary,
        text(truncate(&entry.comment, 200)),
        updated_by(entry),
        text(entry.revision),
    ])
}

async fn expiring(call: &ConsoleCall) -> Result<Markup> {
    if !call.can_cluster_wide(Action::Auth) {
        return Ok(html! {});
    }
    let (mut tokens, now_ms) = (call.service.tokens(&call.context()).await?, wall_clock_ms());
    tokens.retain(|token| {
        !token.is_expired(now_ms) && token.warn_from_ms().is_some_and(|from_ms| from_ms <= now_ms)
    });
    Ok(html! {
        @if !tokens.is_empty() { p.notice.warn { a href=(link(&["access"], &[])) { (count(tokens.len(), "token")) } " will expire within a week." } }
    })
}
