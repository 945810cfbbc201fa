//! The form that advances, pauses, resumes, promotes or aborts a rollout, or proposes to do so.

use axum::response::Response;
use llm_config_api::http::HandlerResult;
use llm_config_domain::Action;
use llm_config_service::error::ServiceError;
use llm_config_service::{
    RolloutAction, RolloutState, RolloutStatus, Target, UpdateRolloutRequest,
};
use llm_config_values::json::Tree;
use llm_config_values::rollout::percent;
use maud::{Markup, html};

use crate::links::entry_link;
use crate::parts::policy::Protection;
use crate::parts::{confirmation, proposals, rollouts};
use crate::request::ConsoleCall;
use crate::ui::difference::DiffView;
use crate::ui::page::Page;
use crate::ui::value;
use crate::ui::widgets::{comment_input, hidden, idempotency_input, text};

/// Renders the actions that the rollout's state and the caller's permissions allow.
pub(crate) fn form(call: &ConsoleCall, status: &RolloutStatus) -> Markup {
    let can = |action| call.can(action, &status.address.namespace, status.address.environment);
    let allows = |action: RolloutAction| action.permissions().iter().copied().all(can);
    let can_propose = can(Action::Propose);
    // Every other action requires `write`, which includes `propose`.
    if status.state.has_ended() || !(can_propose || allows(RolloutAction::Abort)) {
        return html! {};
    }
    let is_paused = status.state == RolloutState::Paused;
    let step = Target::of(&status.address).rollout().parse();
    let protection = step.map_or(Protection::Enforced, |step| Protection::of(call, &step));
    let content = html! {
        p {
            "Abort to return all users to the stable value."
            @if is_paused && allows(RolloutAction::Resume) { " Resume only after you have fixed the reason for the pause." }
            @if can_propose && !is_paused { " Promote to serve the candidate value to all users." }
        }
        // Promoting a paused rollout has its own confirmation.
        @if !is_paused { (confirmation::request(status.address.environment)) }
        div.row {
            (comment_input(""))
            @if let Some(next) = status.next_percent.as_ref().filter(|_| !is_paused) {
                @if allows(RolloutAction::Advance) && protection.is_none() { button.main name="do" value="advance" { "Advance to " (next) "%" } }
                @else if can_propose { button name="do" value="propose-step" { "Propose " (next) "%" } }
            }
            @if is_paused && allows(RolloutAction::Resume) { button name="do" value="resume" { "Resume" } }
            @if !is_paused && allows(RolloutAction::Pause) { button name="do" value="pause" { "Pause" } }
            @if allows(RolloutAction::Promote) && protection.is_none() { button name="do" value="promote" { "Promote" @if is_paused || confirmation::reaches_production(status.address.environment) { "…" } } }
            @else if can_propose { button name="do" value="propose-promotion" { "Propose promotion" @if is_paused { "…" } } }
            @if allows(RolloutAction::Abort) { button.danger name="do" value="abort" { "Abort" } }
            @else { button name="do" value="propose-abort" { "Propose abort" } }
        }
        (protection.bypass(&html! {
            @if !is_paused && status.next_percent.is_some() && allows(RolloutAction::Advance) { button name="do" value="advance" { "Advance without approval" } }
            @if allows(RolloutAction::Promote) { button.danger name="do" value="promote" { "Promote without approval" } }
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
        // Pages rendered by older nodes submit the last spelling during a rolling upgrade.
        "abort" | "propose-abort" | "propose-abortion" => RolloutAction::Abort,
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
        comment,
        propose,
        // The buttons share a form, and a user who navigates back can select another one.
        idempotency_key: call.form.non_empty("once").map(|once| format!("{once}-{button}")),
    };
    if is_step
        && request.propose.is_none()
        && confirmation::is_requested(&call)
        && let Some(status) = rollouts::active(&call, &request.target).await?
        // The service rejects a step from an outdated page.
        && request.expected_version >= Some(status.version)
        && (action == RolloutAction::Promote || status.next_percent.as_ref().is_some_and(|next| percent(next) >= 100.0))
    {
        return confirm_all_users(&call, &status, action).await;
    }
    match call.service.update_rollout(&call.context(), action, request.clone()).await {
        Err(ServiceError::RolloutConflict { reason }) if action == RolloutAction::Promote => {
            // Forcing can't promote a rollout that has ended or was replaced.
            let status = rollouts::active(&call, &request.target).await?;
            match status.filter(|status| Some(status.version) == request.expected_version) {
                Some(status) if !request.force => Ok(confirm_promotion(&call, &status, &reason)),
                _ => Err(ServiceError::RolloutConflict { reason }.into()),
            }
        }
        response => rollouts::open(&call, response?),
    }
}

/// Asks the user to confirm a step that serves the candidate value to all users.
async fn confirm_all_users(
    call: &ConsoleCall,
    status: &RolloutStatus,
    action: RolloutAction,
) -> HandlerResult {
    let target = Target::of(&status.address);
    let current = call.effective(&target).await?.as_deref().and_then(value::tree);
    let (label, outcome) = match action {
        RolloutAction::Promote => (
            "Promote to all users",
            "The rollout will end, and the candidate will be saved as a new version. To undo that, roll back the entry.",
        ),
        _ => ("Advance to 100%", "You can still abort the rollout until it's promoted."),
    };
    let summary = html! { p { "The candidate value will go from " (status.percent) "% to 100% of users. " (outcome) } };
    let main = html! {
        (confirmation::form(call, &entry_link("rollout", &target, &[]), status.address.environment, &summary, label))
        (DiffView(["Current value", "Candidate value"], false).values([current.as_ref(), Tree::of(&status.value).as_ref()]))
    };
    Ok(Page::new(format!("{label}?")).for_entry(&target).render(call, &main))
}

/// Asks the user to confirm a promotion that the service rejected for `reason`.
fn confirm_promotion(call: &ConsoleCall, status: &RolloutStatus, reason: &str) -> Response {
    let (target, button) = (Target::of(&status.address), call.form.text("do"));
    let content = html! {
        p {
            "Forcing the promotion replaces the current stable value for all users. "
            "Clients that reject the candidate value will stop receiving updates, and may fail to start."
        }
        (hidden([("force", "1"), ("bypass", call.form.text("bypass"))])) (comment_input(call.form.text("comment")))
        div.actions {
            button.danger name="do" value=(button) { (if button == "promote" { "Promote anyway" } else { "Propose promotion anyway" }) }
            a.button href=(entry_link("rollout", &target, &[])) { "Cancel" }
        }
    };
    let main = html! {
        p.notice.bad role="alert" { strong { "The rollout was not promoted: " } (text(reason)) }
        (pinned_form(status, &content))
    };
    Page::new(format!("Promote rollout {}", status.id)).for_entry(&target).render(call, &main)
}
