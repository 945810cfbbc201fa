//! Pages for listing, reviewing, approving and declining proposals.

use llm_config_api::http::HandlerResult;
use llm_config_domain::rollouts::rollout as stored_rollout;
use llm_config_domain::{Action, Details, Environment};
use llm_config_service::error::Result;
use llm_config_service::{Change, ChangeState, DecideRequest, Edit, ReadOptions, Target};
use llm_config_values::json::Tree;
use llm_config_values::rollout::{PREFIX, Rollout};
use maud::{Markup, html};

use crate::links::{entry_link, link, policy_link, revision_link};
use crate::parts::proposals::{all_pending, list, open, state, target};
use crate::parts::{policy, rollouts};
use crate::request::{ConsoleCall, from_cursor};
use crate::ui::advice::schema_warnings;
use crate::ui::difference::DiffView;
use crate::ui::page::Page;
use crate::ui::widgets::{
    absolute_time, badge, idempotency_input, input, next_page, relative_time, table, text,
    updated_by,
};
use crate::ui::{details, value};

/// Maximum number of operations shown per page.
const SHOWN_MAX: usize = 50;
const CLOSED_SHOWN: u64 = 20;

pub(crate) async fn all(call: ConsoleCall) -> HandlerResult {
    let pending = all_pending(&call, call.query.non_empty("cursor")).await?;
    let page = from_cursor(call.query.non_empty("closed"), CLOSED_SHOWN);
    let closed = call.service.closed_changes(&call.context(), page).await?;
    let page_url = |field, cursor: String| link(&["changes"], &[(field, &cursor)]);
    let main = html! {
        @if pending.items.is_empty() && pending.next_cursor.is_none() && !call.query.has("cursor") {
            p.card { "No pending proposals. To create one, edit an entry and select “Propose” on the review page." }
        }
        (list("Pending proposals", &pending.items))
        (next_page("Next page", pending.next_cursor.map(|cursor| page_url("cursor", cursor))))
        div #closed { (list("Recently closed", &closed.items)) }
        (next_page("Older proposals", closed.next_cursor.map(|cursor| page_url("closed", cursor) + "#closed")))
    };
    Ok(Page::new("Proposals").render(&call, &main))
}

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    let target = call.target()?;
    let change = call.service.get_change(&call.context(), &target, &ReadOptions::default()).await?;
    let start = usize::try_from(call.query.number("start")?.unwrap_or(0)).unwrap_or(usize::MAX);
    let (proposal, end) = (&change.proposal, start.saturating_add(SHOWN_MAX));
    let approvals = proposal.approvals.iter().map(|approval| {
        let lapsed = html! { @if approval.lapsed { " " (badge("bad", "lapsed")) small { "No longer has permission to approve" } } };
        [html! { (text(&approval.by.name)) (lapsed) }, absolute_time(approval.time_ms), text(&approval.comment)]
    });
    let sets =
        proposal.operations.iter().filter(|edit| edit.value.is_some() && !change.entry.deleted());
    let keys = sets.map(|edit| edit.key.clone()).collect();
    let policy =
        policy::effective(&call, &change.namespace.any_key(change.environment()), keys).await?;
    let main = html! {
        dl.card {
            dt { "Comment" } dd { (text(&proposal.comment)) }
            dt { "Proposed" } dd { (relative_time(change.entry.created_at_ms)) " by " (text(&proposal.by.name)) }
            dt { "Status" } dd { (state(&change)) }
            @if change.entry.deleted() {
                dt { "Closed" } dd { (updated_by(&change.entry)) ", in " a href=(revision_link(change.entry.revision)) { "revision " (change.entry.revision) } }
            } @else {
                dt { "Policy" } dd { a href=(policy_link(&policy.namespace, policy.environment)) { "Requires " (text(policy.required.items().join(" and "))) } }
            }
            @for condition in &proposal.compare { dt { "Precondition" } dd { (text(&condition.key)) " is at version " (condition.version) } }
        }
        @if change.environment() == Environment::Base && !change.entry.deleted() {
            p.notice { "This proposal targets base. It affects every environment that inherits from base, including production." }
        }
        (policy::override_warnings(&policy.overrides))
        @for (key, _) in &change.outdated {
            p.notice.bad {
                a href=(entry_link("e", &Target { key: key.clone(), ..target.clone() }, &[])) { (text(key)) }
                " was updated after this proposal was created, so the proposal can no longer be approved. Decline it and create a new proposal."
            }
        }
        @if !change.entry.deleted() && !proposal.approvals.is_empty() { (table("Approvals", ["Approver", "Time", "Comment"], approvals)) }
        @if proposal.operations.len() > SHOWN_MAX {
            p.notice.warn { "This proposal modifies " (proposal.operations.len()) " entries, shown " (SHOWN_MAX) " per page. Your decision applies to all of them." }
        }
        @for (index, edit) in proposal.operations.iter().enumerate().take(end).skip(start) { (operation_diff(&call, &change, index, edit).await?) }
        (next_page("Next page", (proposal.operations.len() > end).then(|| entry_link("change", &target, &[("start", &end.to_string())]))))
        @if !change.entry.deleted() { (decisions(&call, &change)) }
    };
    Ok(Page::new(format!("Proposal {}", change.id()))
        .in_namespace(&target.namespace, &target.environment)
        .script(call.query.has("draft"))
        .preserve_input(true)
        .render(&call, &main))
}

/// Renders the diff between an operation and the value in effect when it was proposed.
async fn operation_diff(
    call: &ConsoleCall,
    change: &Change,
    index: usize,
    edit: &Edit,
) -> Result<Markup> {
    let rollout = edit.value.as_ref().and_then(|value| Rollout::read(value.get().as_bytes()));
    let rollout = edit.key.strip_prefix(PREFIX).zip(rollout);
    let (key, version, value) = match &rollout {
        Some((key, rollout)) => (*key, rollout.from, Some(rollout.value)),
        None => (edit.key.as_str(), edit.expected_version, edit.value.as_deref()),
    };
    let target = Target::of(&change.address(key)?);
    let before = match version {
        0 => call.inherited(&target).await?,
        version => call.entry(&target, Some(version)).await?,
    };
    let name = match &before {
        Some(entry) => format!("{}, version {}", entry.address.environment, entry.version),
        None if version == 0 => "No value".to_owned(),
        None => format!("Version {version} is not available"),
    };
    if let Some(ended) = before.as_deref().filter(|_| value.is_none()).and_then(stored_rollout) {
        let entry_target = Target { key: key.trim_start_matches(PREFIX).to_owned(), ..target };
        let is_promotion =
            change.proposal.operations.iter().any(|other| other.key == entry_target.key);
        return Ok(html! {
            div.card {
                h2 { (if is_promotion { "Complete " } else { "Abort " }) a href=(entry_link("rollout", &entry_target, &[])) { "rollout of " (text(&entry_target.key)) } }
                p { (ended.share) "% of users currently receive the candidate value. Once this is applied, all users will receive the entry's value." }
            }
        });
    }
    let after = value.and_then(Tree::of);
    let fallback = if after.is_none() { call.inherited(&target).await? } else { None };
    let other_name = fallback.as_ref().map_or_else(
        || "Proposed".to_owned(),
        |entry| format!("Proposed (inherited from {})", entry.address.environment),
    );
    let diff_view = DiffView([&name, &other_name], false);
    let details = Details { description: edit.description.clone(), tags: edit.tags.clone() };
    let running = match edit.expected_version {
        version @ 1.. if rollout.is_some() => call.entry(&target.rollout(), Some(version)).await?,
        _ => None,
    };
    let ends_rollout =
        change.proposal.operations.iter().any(|other| other.key == target.rollout().key);
    let can_reuse = after.is_some() && change.state() != ChangeState::Done;
    let query = [("like_change", change.id()), ("like_operation", &index.to_string())];
    Ok(html! {
        div.card {
            div.heading {
                h2 { a href=(entry_link("e", &target, &[])) { (text(key)) } }
                @if rollout.is_some() { (badge("staging", "rollout")) } @else if after.is_none() { (badge("bad", "delete")) } @else if version == 0 { (badge("good", "new")) }
                @if can_reuse { a.actions href=(entry_link("edit", &target, &query)) aria-label={ "Open in editor: " (key) } { "Open in editor" } }
            }
            @if let Some((_, rollout)) = &rollout {
                @if let Some(active) = running.as_deref().and_then(stored_rollout) {
                    p.notice { "This proposal moves the active rollout from " (active.share) "% to " (rollout.share) "%." }
                }
                (rollouts::plan(rollout))
            }
            @if !change.entry.deleted() {
                @if rollout.is_none() && !ends_rollout { (rollouts::warning(call, &target).await?) }
                @if let Some(after) = &after { (schema_warnings(call, &target, after).await) }
            }
            @if let Some(entry) = &fallback { p.notice.warn { "This key will fall back to the value in " (entry.address.environment) "." } }
            @if before.as_ref().is_some_and(|entry| entry.is_secret()) { p { "The current value is a secret." } }
            (diff_view.values([before.as_deref().and_then(value::tree).as_ref(), after.as_ref().or(fallback.as_deref().and_then(value::tree).as_ref())]))
            @if after.is_some() && rollout.is_none() {
                (details::render_diff(diff_view, [&before.map(|entry| entry.details.clone()).unwrap_or_default(), &details]))
            }
        }
    })
}

fn decisions(call: &ConsoleCall, change: &Change) -> Markup {
    let can = |action| call.can(action, &change.namespace, change.environment());
    let is_own = change.proposal.by.is(&call.caller);
    let has_approved = change.is_approved_by(&call.caller) && !change.waits_for.is_empty();
    let can_approve =
        can(Action::Approve) && !is_own && !has_approved && change.outdated.is_empty();
    if !(can(Action::Approve) || is_own && can(Action::Propose)) {
        return html! { p.hint { "You don't have permission to approve this proposal." } };
    }
    html! {
        form.card method="post" action=(entry_link("change", &target(change), &[])) {
            p {
                @if !change.outdated.is_empty() { "This proposal is outdated." }
                @else if is_own { "You can't approve your own proposal. Share this page with a reviewer." }
                @else if has_approved { "You approved this proposal." }
                @else if can_approve { "This proposal will be applied to " (change.environment()) " as soon as it has all required approvals." }
                @if !is_own { " Declining closes the proposal for all reviewers." }
            }
            // Disable implicit submission, so that pressing Enter doesn't approve or decline.
            button hidden disabled { "Select an action" }
            (idempotency_input())
            div.row {
                (input("Comment", "comment", ""))
                @if can_approve { button.main name="do" value="approve" { "Approve" } }
                button.danger name="do" value="decline" { (if is_own { "Withdraw" } else { "Decline" }) }
            }
        }
    }
}

pub(crate) async fn decide(call: ConsoleCall) -> HandlerResult {
    let request = DecideRequest {
        change: call.target()?,
        decision: call.form.text("do").to_owned(),
        comment: call.form.text("comment").to_owned(),
        idempotency_key: call.form.non_empty("once"),
    };
    open(&call, &call.service.decide(&call.context(), request).await?)
}
