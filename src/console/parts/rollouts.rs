//! Rollout tables and progress indicators shared by multiple pages.

use llm_config_api::http::HandlerResult;
use llm_config_domain::rollouts::{rollout, subject};
use llm_config_domain::{Address, Entry};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{
    Inherited, ListRolloutsRequest, Listed, ReadOptions, RolloutAnswer, RolloutState,
    RolloutStatus, Target,
};
use llm_config_values::comments::{self, Fields};
use llm_config_values::rollout::{Labels, Rollout, percent};
use maud::{Markup, html};
use serde_json::Number;

use super::proposals;
use crate::links::{entry_link, link, redirect, rollout_link};
use crate::request::{ConsoleCall, from_cursor};
use crate::ui::widgets::{
    badge, duration, key_name, relative_time, table, text, truncate, visible,
};

const LISTED: u64 = 100;

/// Returns a page of the running and paused rollouts in all namespaces.
pub(crate) async fn all_active(
    call: &ConsoleCall,
    cursor: Option<String>,
) -> Result<Listed<RolloutStatus>> {
    let page = from_cursor(cursor, LISTED);
    let request = ListRolloutsRequest { page, ..ListRolloutsRequest::default() };
    call.service.list_rollouts(&call.context(), request).await
}

/// Returns the rollout of `target` that has this ID, or the most recent one.
pub(crate) async fn get(
    call: &ConsoleCall,
    target: &Target,
    id: Option<u64>,
) -> Result<Option<RolloutStatus>> {
    match call.service.get_rollout(&call.context(), target, id, &ReadOptions::default()).await {
        Err(ServiceError::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the running or paused rollout of `target`, if any.
pub(crate) async fn active(call: &ConsoleCall, target: &Target) -> Result<Option<RolloutStatus>> {
    Ok(get(call, target, None).await?.filter(|status| !status.state.has_ended()))
}

/// Returns whether an entry version is a step or the end of a rollout. Keys that start with
/// `rollout/` can also contain ordinary values.
pub(crate) async fn is_rollout(call: &ConsoleCall, entry: &Entry) -> Result<bool> {
    if !entry.deleted() || subject(&entry.address).is_none() {
        return Ok(rollout(entry).is_some());
    }
    if entry.rollout_id().is_some() {
        return Ok(true);
    }
    // The stored tombstone of a rollout without a lifecycle has no rollout ID.
    let previous = call.entry(&Target::of(&entry.address), Some(entry.version - 1)).await?;
    Ok(previous.is_none_or(|previous| rollout(&previous).is_some()))
}

/// Returns whether a rollout stays at its current step until a user acts.
pub(crate) fn needs_attention(status: &RolloutStatus) -> bool {
    status.next_at_ms.is_none()
}

/// Redirects to the rollout or proposal in a response. Both pages discard the browser's local draft.
pub(crate) fn open(call: &ConsoleCall, response: RolloutAnswer) -> HandlerResult {
    match response {
        RolloutAnswer::Proposed(change) => proposals::open(call, &change),
        RolloutAnswer::Applied { rollout, revision, .. } => redirect(&entry_link(
            "rollout",
            &Target::of(&rollout.address),
            &[("revision", &revision.to_string()), ("draft", call.form.text("draft"))],
        )),
    }
}

/// Returns the words that people typed in a rollout's comment, or in the reason for its abort.
pub(crate) fn typed(status: &RolloutStatus, stored: &str) -> String {
    comments::typed(stored, Fields { proposal: None, rollout_id: Some(status.id) })
}

pub(crate) fn list(caption: &str, rollouts: &[RolloutStatus]) -> Markup {
    let rows = rollouts.iter().map(|status| {
        let comment = html! {
            (text(truncate(&typed(status, &status.comment), 200)))
            small { (relative_time(status.started_at_ms)) " by " (text(&status.started_by)) }
        };
        // A stored rollout without a lifecycle has a new ID at each step, so its link omits the ID.
        let name = name(&status.address, status.step.rollout_id());
        let steps = steps(&status.percent, &status.steps, &status.abort_on, status.guarded);
        [name, state(status), steps, comment]
    });
    html! { @if !rollouts.is_empty() { (table(caption, ["Rollout", "Status", "Steps", "Comment"], rows)) } }
}

/// Renders a link to a rollout. `address` is the stable entry or its `rollout/KEY`.
pub(crate) fn name(address: &Address, id: Option<u64>) -> Markup {
    let Address { namespace, key, environment } =
        subject(address).unwrap_or_else(|| address.clone());
    html! {
        a href=(rollout_link(address, id)) { "Rollout " @if let Some(id) = id { (id) " " } "of " (key_name(truncate(key.as_str(), 100))) }
        small { (text(namespace)) " " (badge(environment.as_str(), environment)) }
    }
}

pub(crate) fn state(status: &RolloutStatus) -> Markup {
    html! {
        @match status.state {
            RolloutState::Running => {
                (badge("good", "Running"))
                small {
                    @match (status.next_at_ms, &status.next_percent) {
                        (None, _) => "Awaiting manual action",
                        (Some(at_ms), _) if !status.waiting_for.is_empty() => { "Next step due " (relative_time(at_ms)) }
                        (Some(at_ms), Some(next)) => { "Advances to " (next) "% " (relative_time(at_ms)) }
                        (Some(at_ms), None) => { "Promotion " (relative_time(at_ms)) }
                    }
                }
                @if !status.waiting_for.is_empty() { small { "Waiting for " (text(status.waiting_for.replace('`', ""))) } }
            }
            RolloutState::Paused => {
                (badge("bad", "Paused"))
                small { "Reason: " (text(&status.reason)) }
                small { (status.percent) "% of users keep receiving the candidate value, unless their application rejects it." }
            }
            RolloutState::Promoted => {
                (badge("good", "Promoted"))
                @if let Some(version) = status.promoted_version {
                    small { "Saved as " a href=(entry_link("e", &Target::of(&status.address), &[("version", &version.to_string())])) { "version " (version) } }
                }
            }
            RolloutState::Aborted => {
                (badge("", "Aborted"))
                @if !status.reason.is_empty() { small { "Reason: " (text(typed(status, &status.reason))) } }
            }
        }
    }
}

pub(crate) fn steps(
    current: &Number,
    steps: &[Number],
    abort_on: &[Labels],
    is_guarded: bool,
) -> Markup {
    let current = percent(current);
    let mut steps: Vec<f64> = steps.iter().map(percent).chain([current]).collect();
    steps.sort_by(f64::total_cmp);
    steps.dedup();
    html! {
        ol.steps { @for step in steps { li.past[step < current] aria-current=[(step == current).then_some("step")] { (step) "%" } } }
        @if is_guarded { small { "Guarded: aborts if applications fail or crash" } }
        @else if abort_on.is_empty() { small { "No abort alerts configured" } }
        @for labels in abort_on {
            small { "Aborts on " (text(labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", "))) }
        }
    }
}

pub(crate) fn named_users(step: &Entry) -> Markup {
    html! { @for user in step.rollout_users() { code { (visible(user)) } " " } }
}

/// Renders the steps of a rollout, and which of them happen automatically.
pub(crate) fn schedule(rollout: &Rollout<'_>, is_guarded: bool) -> Markup {
    let last = rollout.steps.iter().map(percent).fold(percent(&rollout.share), f64::max);
    html! {
        (steps(&rollout.share, &rollout.steps, &rollout.abort_on, is_guarded))
        p.hint {
            @if rollout.next_share().is_some() {
                @match rollout.every {
                    Some(seconds) => { "The rollout advances automatically every " (duration(seconds)) ". " }
                    None => "Each step must be advanced manually. ",
                }
            }
            @match rollout.bake.or(rollout.every).filter(|_| last >= 100.0) {
                Some(seconds) => { "The candidate value is promoted automatically after " (duration(seconds)) " at 100%." }
                None => { "The rollout stays at " (last) "% until it is promoted manually." }
            }
        }
    }
}

pub(crate) async fn for_namespace(
    call: &ConsoleCall,
    namespace: &str,
    environment: &str,
) -> Result<Markup> {
    let request = ListRolloutsRequest {
        namespace: namespace.to_owned(),
        environment: environment.to_owned(),
        ended: false,
        page: from_cursor(None, LISTED),
    };
    let listed =
        call.service.list_rollouts_with(&call.context(), request, Inherited::Included).await?;
    Ok(html! {
        (list("Rollouts", &listed.items))
        @if listed.next_cursor.is_some() { p { a href=(link(&["rollouts"], &[])) { "View all rollouts" } } }
    })
}

/// Renders the rollouts for an entry and for the entry it inherits from.
pub(crate) async fn for_entry(
    call: &ConsoleCall,
    at: &Address,
    inherited: Option<&Address>,
) -> Result<Markup> {
    let mut rollouts = Vec::new();
    for at in [at].into_iter().chain(inherited) {
        rollouts.extend(active(call, &Target::of(at)).await?);
    }
    Ok(list("Rollout", &rollouts))
}
