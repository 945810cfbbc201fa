//! The form that advances, pauses, resumes, promotes or aborts a rollout, or proposes to do so.

use llm_config_api::http::HandlerResult;
use llm_config_domain::{Action, Address};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{
    Consistency, Intent, Plan, ReadOptions, RolloutAction, RolloutState, RolloutStatus, Target,
    UpdateRolloutRequest,
};
use maud::{Markup, html};

use crate::links::entry_link;
use crate::parts::plan::{self, Access};
use crate::parts::{confirmation, policy, proposals, rollouts};
use crate::request::ConsoleCall;
use crate::ui::page::Page;
use crate::ui::widgets::{comment_input, hidden, idempotency_input, text};

/// Returns what an action would do if neither a pause nor a client's rejection prevented it.
async fn forced_plan(
    call: &ConsoleCall,
    action: RolloutAction,
    request: &UpdateRolloutRequest,
) -> Result<Plan> {
    let request = UpdateRolloutRequest { force: true, ..request.clone() };
    plan::preview(call, Intent::UpdateRollout(action, request)).await
}

/// Returns `None` if the rollout's state prevents the action, which the action itself then reports.
async fn possible_plan(
    call: &ConsoleCall,
    action: RolloutAction,
    request: &UpdateRolloutRequest,
) -> Result<Option<Plan>> {
    // A node that is behind must not skip a confirmation.
    let read = ReadOptions { consistency: Consistency::Linearizable, ..ReadOptions::default() };
    let intent = Intent::UpdateRollout(action, request.clone());
    match call.service.plan(&call.context(), intent, &read).await {
        Err(ServiceError::RolloutConflict { .. } | ServiceError::VersionConflict { .. }) => {
            Ok(None)
        }
        plan => plan.map(Some),
    }
}

/// Renders the actions that the rollout's state and the caller's permissions allow.
pub(crate) async fn form(call: &ConsoleCall, status: &RolloutStatus) -> Markup {
    let can = |action| call.can(action, &status.address.namespace, status.address.environment);
    let allows = |action: RolloutAction| action.permissions().iter().copied().all(can);
    let can_propose = can(Action::Propose);
    // Every other action requires `write`, which includes `propose`.
    if status.state.has_ended() || !(can_propose || allows(RolloutAction::Abort)) {
        return html! {};
    }
    let is_paused = status.state == RolloutState::Paused;
    let request =
        UpdateRolloutRequest { target: Target::of(&status.address), ..Default::default() };
    let step = forced_plan(call, RolloutAction::Advance, &request).await.ok();
    let promotion = forced_plan(call, RolloutAction::Promote, &request).await.ok();
    let [advance, promote] =
        [&step, &promotion].map(|plan| plan.as_ref().map_or(Access::Denied, Access::of));
    let Address { namespace, environment, .. } = &status.address;
    let breaks_prompt = promotion.as_ref().is_some_and(confirmation::breaks_prompt);
    let has_confirmation =
        is_paused || breaks_prompt || confirmation::is_needed(call, namespace, *environment);
    let content = html! {
        @for outage in promotion.iter().flat_map(plan::outages) { p.notice.bad { "The candidate " (text(&outage.message)) } }
        p {
            "Abort to return all users to the stable value."
            @if is_paused && allows(RolloutAction::Resume) { " Resume only after you have fixed the reason for the pause." }
            @if can_propose && !is_paused { " Promote the candidate to make it the stable value for all users." }
            @if can_propose && promote != Access::Direct { " A proposal needs a comment." }
        }
        // Promoting a paused rollout has its own confirmation.
        @if !is_paused { (confirmation::request(call, namespace, *environment, promotion.as_ref())) }
        div.row {
            (comment_input(""))
            @if let Some(next) = status.next_percent.as_ref().filter(|_| !is_paused) {
                @if advance == Access::Direct { button.main name="do" value="advance" { "Advance to " (next) "%" } }
                @else if can_propose { button name="do" value="propose-step" { "Propose " (next) "%" } }
            }
            @if is_paused && allows(RolloutAction::Resume) { button name="do" value="resume" { "Resume" } }
            @if !is_paused && allows(RolloutAction::Pause) { button name="do" value="pause" { "Pause" } }
            @if promote == Access::Direct { button name="do" value="promote" { "Promote candidate" @if has_confirmation { "…" } } }
            @else if can_propose { button name="do" value="propose-promotion" { "Propose promoting candidate" @if is_paused || breaks_prompt { "…" } } }
            @if allows(RolloutAction::Abort) { button.danger name="do" value="abort" { "Abort" } }
            @else { button name="do" value="propose-abort" { "Propose abort" } }
        }
        (policy::bypass(&html! {
            @if !is_paused && advance == Access::Bypass { button name="do" value="advance" { "Advance without approval" } }
            @if promote == Access::Bypass { button.danger name="do" value="promote" { "Promote candidate without approval" } }
        }))
    };
    pinned_form(status, &content)
}

/// Renders a form that applies only to this rollout.
fn pinned_form(status: &RolloutStatus, content: &Markup) -> Markup {
    let [id, version] = [status.id, status.version].map(|number| number.to_string());
    html! {
        form.card method="post" action=(entry_link("rollout", &Target::of(&status.address), &[])) {
            // Disable implicit submission, so that pressing Enter doesn't trigger an action.
            button hidden disabled { "Select an action" }
            (hidden([("id", &*id), ("version", &version)])) (idempotency_input())
            (content)
        }
    }
}

pub(crate) async fn act(call: ConsoleCall) -> HandlerResult {
    let button = call.form.text("do");
    let action = match button {
        "advance" | "propose-step" => RolloutAction::Advance,
        "pause" => RolloutAction::Pause,
        "resume" => RolloutAction::Resume,
        "promote" | "propose-promotion" => RolloutAction::Promote,
        "abort" | "propose-abort" => RolloutAction::Abort,
        _ => {
            let reason = "expected one of: advance, pause, resume, promote, abort";
            return Err(ServiceError::invalid("do", reason).into());
        }
    };
    let (comment, propose) = match button.starts_with("propose") {
        true => (String::new(), Some(proposals::comment(&call)?)),
        false => (call.form.text("comment").to_owned(), None),
    };
    // Users must have seen the step that they move on from, but a timed step must not prevent them
    // from stopping the rollout.
    let is_step = matches!(action, RolloutAction::Advance | RolloutAction::Promote);
    let request = UpdateRolloutRequest {
        target: call.target()?,
        id: call.form.number("id")?,
        expected_version: call.form.number("version")?.filter(|_| is_step),
        percent: None,
        force: call.form.has("force"),
        ignored_tokens: Vec::new(),
        comment,
        propose,
        // The buttons share a form, and a user who navigates back can select another one.
        idempotency_key: call.form.non_empty("once").map(|once| format!("{once}-{button}")),
    };
    if is_step
        && confirmation::is_requested(&call)
        && let Some(plan) = possible_plan(&call, action, &request).await?
        && (confirmation::breaks_prompt(&plan)
            || request.propose.is_none() && confirmation::affects_all_users(&plan))
    {
        let (label, undo) = match action {
            _ if request.propose.is_some() => {
                ("Propose promotion anyway", "Reviewers will see the same conflict.")
            }
            RolloutAction::Promote => {
                ("Promote to all users", "To undo this, roll back the entry.")
            }
            _ => ("Advance to 100%", "You can still abort the rollout until it's promoted."),
        };
        return confirm(&call, &plan, &html! { p { (undo) } }, label).await;
    }
    update(&call, action, &request).await
}

/// Performs an action, or asks for confirmation if the action has to be forced.
async fn update(
    call: &ConsoleCall,
    action: RolloutAction,
    request: &UpdateRolloutRequest,
) -> HandlerResult {
    // Force must not overwrite a value that was saved after the confirmation page was rendered.
    if let Some(confirmed) = call.form.non_empty("fingerprint")
        && possible_plan(call, action, request)
            .await?
            .is_some_and(|plan| plan.fingerprint != confirmed)
    {
        return Err(ServiceError::conflict(0).into());
    }
    let result = call.service.update_rollout(&call.context(), action, request.clone()).await;
    if let Err(ServiceError::RolloutConflict { reason }) = &result
        && !request.force
        && matches!(action, RolloutAction::Promote | RolloutAction::Resume)
        && let Ok(plan) = forced_plan(call, action, request).await
    {
        let label = match action {
            RolloutAction::Resume => "Resume anyway",
            _ if request.propose.is_some() => "Propose promotion anyway",
            _ => "Promote anyway",
        };
        let summary = html! {
            p.notice.bad role="alert" { (text(reason)) }
            p {
                "When the rollout is promoted, its candidate overwrites the current stable value. "
                "Clients that reject the candidate will stop receiving updates, and may fail to start."
            }
            (hidden([("force", "1"), ("fingerprint", &plan.fingerprint)]))
        };
        return confirm(call, &plan, &summary, label).await;
    }
    rollouts::open(call, result?)
}

async fn confirm(call: &ConsoleCall, plan: &Plan, summary: &Markup, label: &str) -> HandlerResult {
    let target = call.target()?;
    let url = entry_link("rollout", &target, &[]);
    let main = confirmation::form(call, &url, plan, summary, label).await;
    Ok(Page::new(format!("{label}?")).for_entry(&target).render(call, &main))
}
