//! The review step. Shows a draft's diff and lets the user save it, propose it or start a rollout.

use llm_config_api::http::HandlerResult;
use llm_config_service::StartRolloutRequest;
use maud::html;

use super::draft::Draft;
use super::{preview, secrets};
use crate::assets::Script;
use crate::parts::plan::{self, PlanView, schedule};
use crate::parts::{policy, rollouts};
use crate::request::ConsoleCall;
use crate::ui::details;
use crate::ui::page::Page;
use crate::ui::widgets::{comment_input, hidden, text};

pub(crate) async fn act(call: &ConsoleCall, draft: &Draft, action: &str) -> HandlerResult {
    if draft.secret && action == "propose" {
        return plan::submit_entry(call, draft.intent()).await;
    }
    if draft.secret {
        return secrets::save(call, draft).await;
    }
    if action == "review" {
        return show(call, draft, None).await;
    }
    let submit = async {
        if action == "propose" || action == "save" {
            return plan::submit_entry(call, draft.intent()).await;
        }
        // A rollout starts from the current value, so check that the draft is based on it.
        draft.dry_run(call).await?;
        let options = plan::options(call)?;
        let request = StartRolloutRequest {
            target: draft.target.clone(),
            value: draft.value.compact().into(),
            details: draft.details.clone(),
            comment: options.comment,
            propose: options.propose,
            idempotency_key: options.idempotency_key,
            ..schedule::read(call)?
        };
        rollouts::open(call, call.service.start_rollout(&call.context(), request).await?)
    };
    match submit.await {
        Err(failure) if plan::is_correctable(&failure.0) => {
            show(call, draft, Some(&failure.0.to_string())).await
        }
        result => result,
    }
}

async fn show(call: &ConsoleCall, draft: &Draft, error: Option<&str>) -> HandlerResult {
    draft.dry_run(call).await?;
    let (target, plan) = (&draft.target, plan::preview(call, draft.intent()).await?);
    let at = target.parse()?;
    let rollout = schedule::preview(call, target.clone(), draft.value.compact()).await;
    let content = html! {
        // Disable implicit submission, so that pressing Enter in a rollout field doesn't save the
        // value for all users.
        button hidden disabled { "Select an action" }
        (hidden([("whole-json", &*draft.value.compact())]))
        (hidden(details::fields(&draft.details).iter().map(|(_, name, text)| (*name, text.as_str()))))
        (secrets::offer(call, draft))
        (comment_input(&draft.comment))
        (plan::choices(call, &plan, &format!("Save to {}", target.environment), rollout.as_ref()))
        // Going back needs no accepted conflicts.
        button name="do" value="edit" formnovalidate { "Back to editing" }
    };
    let main = html! {
        div.columns {
            div {
                @if let Some(error) = error { p.notice.bad role="alert" { (text(error)) } }
                (plan::policy_notice(&plan)) (policy::layer_warnings(call, &at).await?)
                (PlanView::new(&plan).render(call).await)
                p.hint { "This draft has not been saved yet. " (draft.validation_result()) }
            }
            div.sticky { (draft.form(call, preview::FIELDS, &content)) }
        }
    };
    Ok(Page::new("Review changes")
        .for_entry(target)
        .script(Script::Editor)
        .preserve_input(!draft.is_sensitive())
        .render(call, &main))
}
