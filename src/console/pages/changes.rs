//! Pages for listing, reviewing, approving and declining proposals.

use llm_config_api::http::HandlerResult;
use llm_config_domain::approvals::Approvals;
use llm_config_domain::rollouts::rollout as stored_rollout;
use llm_config_domain::{Action, Details, Environment};
use llm_config_service::error::Result;
use llm_config_service::{Change, ChangeState, DecideRequest, Edit, ReadOptions, Target};
use llm_config_values::json::Tree;
use llm_config_values::rollout::{PREFIX, Rollout, percent};
use maud::{Markup, html};

use crate::links::{entry_link, link, policy_link, revision_link};
use crate::parts::proposals::{all_pending, list, open, state, target};
use crate::parts::{confirmation, policy, rollouts};
use crate::request::{ConsoleCall, from_cursor};
use crate::ui::advice::schema_warnings;
use crate::ui::difference::DiffView;
use crate::ui::page::Page;
use crate::ui::prompt::new_variable_warning;
use crate::ui::widgets::{
    badge, empty_state, idempotency_input, input, next_page, relative_time, text, truncate,
    updated_by,
};
use crate::ui::{details, value};

/// Maximum number of operations shown per page.
const SHOWN_MAX: usize = 50;
const TITLE_CHARS: usize = 120;
const APPROVERS_SHOWN: usize = 10;
const CLOSED_SHOWN: u64 = 20;

pub(crate) async fn all(call: ConsoleCall) -> HandlerResult {
    let pending = all_pending(&call, call.query.non_empty("cursor")).await?;
    let page = from_cursor(call.query.non_empty("closed"), CLOSED_SHOWN);
    let closed = call.service.closed_changes(&call.context(), page).await?;
    let page_url = |field, cursor: String| link(&["changes"], &[(field, &cursor)]);
    let main = html! {
        @if pending.items.is_empty() && pending.next_cursor.is_none() && !call.query.has("cursor") {
            @let next_step = html! { "A proposal is a change that awaits approval. Edit an entry and select “Propose” on the review page." };
            (empty_state("No pending proposals", &next_step, "guides/approvals"))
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
    let sets =
        proposal.operations.iter().filter(|edit| edit.value.is_some() && !change.entry.deleted());
    let keys = sets.map(|edit| edit.key.clone()).collect();
    let policy =
        policy::effective(&call, &change.namespace.any_key(change.environment()), keys).await?;
    let diffs = html! {
        @if proposal.comment.chars().count() > TITLE_CHARS { p.card { (text(&proposal.comment)) } }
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
        @if proposal.operations.len() > SHOWN_MAX {
            p.notice.warn { "This proposal modifies " (proposal.operations.len()) " entries, shown " (SHOWN_MAX) " per page. Your decision applies to all of them." }
        }
        @for (index, edit) in proposal.operations.iter().enumerate().take(end).skip(start) { (operation_diff(&call, &change, index, edit).await?) }
        (next_page("Next page", (proposal.operations.len() > end).then(|| entry_link("change", &target, &[("start", &end.to_string())]))))
    };
    let main = html! {
        div.columns {
            div { (diffs) }
            div.sticky {
                (summary(&change))
                @if !change.entry.deleted() { (reviewers(&call, &change).await?) (decisions(&call, &change)) }
            }
        }
    };
    Ok(Page::new(truncate(&proposal.comment, TITLE_CHARS))
        .in_namespace(&target.namespace, &target.environment)
        .preserve_input(true)
        .render(&call, &main))
}

fn summary(change: &Change) -> Markup {
    html! {
        dl.card {
            dt { "Status" } dd { (state(change)) }
            dt { "Proposed" } dd { (relative_time(change.entry.created_at_ms)) " by " (text(&change.proposal.by.name)) }
            @if change.entry.deleted() {
                dt { "Closed" } dd { (updated_by(&change.entry)) ", in " a href=(revision_link(change.entry.revision)) { "revision " (change.entry.revision) } }
            }
            @for condition in &change.proposal.compare { dt { "Precondition" } dd { (text(&condition.key)) " is at version " (condition.version) } }
            dt { "ID" } dd { code { (text(change.id())) } }
        }
    }
}

/// Renders the policy, the approvals so far, and who can provide the missing ones.
async fn reviewers(call: &ConsoleCall, change: &Change) -> Result<Markup> {
    let policy =
        policy::effective(call, &change.namespace.any_key(change.environment()), Vec::new())
            .await?;
    let (proposal, checks) = (&change.proposal, &policy.required.checks);
    let approvers = proposal.approvals.iter().map(|approval| &approval.by.name);
    let excluded: Vec<&String> = approvers.chain([&proposal.by.name]).chain(checks).collect();
    let candidates: Vec<&str> = policy
        .can_approve
        .iter()
        .filter_map(|holder| match holder.split_once(' ') {
            Some(("workload", _)) => None,
            Some(("token" | "user", name)) => {
                excluded.iter().all(|other| *other != name).then_some(name)
            }
            _ => Some(holder.as_str()),
        })
        .collect();
    let (shown, others) = candidates.split_at(candidates.len().min(APPROVERS_SHOWN));
    Ok(html! {
        div.card #reviewers {
            h2 { "Approvals" }
            p { "Policy: " a href=(policy_link(&policy.namespace, policy.environment)) { "Requires " (text(policy.required.items().join(" and "))) } }
            ul.timeline {
                @for approval in &proposal.approvals {
                    li {
                        @if approval.lapsed { (badge("bad", "lapsed")) } @else { (badge("good", "approved")) } " " (text(&approval.by.name))
                        small { (relative_time(approval.time_ms)) @if !approval.comment.is_empty() { ": " (text(&approval.comment)) } }
                        @if approval.lapsed { small { "No longer has permission to approve" } }
                    }
                }
                @for missing in &change.waits_for {
                    li {
                        (badge("warn", "waiting")) " " (text(missing))
                        small {
                            @if checks.contains(missing) { "Required check" }
                            @else if shown.is_empty() { "From anyone else who has the approve permission" }
                            @else { "Can approve: " (text(shown.join(", "))) @if !others.is_empty() { " and " (others.len()) " more" } }
                        }
                    }
                }
            }
        }
    })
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
                @if let Some(after) = &after {
                    (schema_warnings(call, &target, after).await)
                    (new_variable_warning(before.as_deref().and_then(value::tree).as_ref(), after, "").unwrap_or_default())
                }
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
                @else if change.waits_for.is_empty() { "The policy has changed, and this proposal now meets it. Approve to apply it." }
                @else if can_approve { "This proposal will be applied to " (change.environment()) " as soon as it has all required approvals." }
                @if !is_own { " Declining closes the proposal for all reviewers." }
            }
            // Disable implicit submission, so that pressing Enter doesn't approve or decline.
            button hidden disabled { "Select an action" }
            (idempotency_input())
            (confirmation::request(change.environment()))
            (input("Comment", "comment", ""))
            div.actions {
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
    if request.decision == "approve" && confirmation::is_requested(&call) {
        let target = &request.change;
        let change =
            call.service.get_change(&call.context(), target, &ReadOptions::default()).await?;
        let edits = &change.proposal.operations;
        let last_approval = Approvals { people: 1, checks: Vec::new() }.items();
        let is_last = change.waits_for.is_empty() || change.waits_for == last_approval;
        if change.state() == ChangeState::Waits && is_last && edits.iter().any(affects_all_users) {
            let summary = html! {
                p { "Yours is the last approval that “" (text(&change.proposal.comment)) "” needs. It will change:" }
                ul {
                    @for edit in edits.iter().take(SHOWN_MAX) { li { code { (text(&edit.key)) } } }
                    @if edits.len() > SHOWN_MAX { li { "and " (edits.len() - SHOWN_MAX) " more" } }
                }
            };
            let url = entry_link("change", target, &[]);
            let main = confirmation::form(
                &call,
                &url,
                change.environment(),
                &summary,
                "Approve and apply",
            );
            return Ok(Page::new("Apply this proposal?")
                .in_namespace(&target.namespace, &target.environment)
                .render(&call, &main));
        }
    }
    open(&call, &call.service.decide(&call.context(), request).await?)
}

/// Returns false for an operation that ends a rollout or moves it to less than 100%.
fn affects_all_users(edit: &Edit) -> bool {
    !edit.key.starts_with(PREFIX)
        || edit.value.as_ref().is_some_and(|value| {
            Rollout::read(value.get().as_bytes())
                .is_none_or(|rollout| percent(&rollout.share) >= 100.0)
        })
}
