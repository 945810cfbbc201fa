//! Confirmations for actions that reach all users of production or a protected environment, that
//! break a prompt, or that remove a safeguard.

use llm_config_domain::rollouts::rollout;
use llm_config_domain::{Environment, Namespace, approvals};
use llm_config_service::{NoticeKind, Plan};
use llm_config_values::rollout::percent;
use maud::{Markup, html};

use super::plan::{PlanView, outages, reach};
use crate::request::ConsoleCall;
use crate::ui::widgets::hidden;

const FIELD: &str = "needs_confirmation";

/// Returns whether a write in `environment` can reach production or a protected environment.
pub(crate) fn is_needed(
    call: &ConsoleCall,
    namespace: &Namespace,
    environment: Environment,
) -> bool {
    let view = call.service.replica().view();
    let Ok(guarded) = approvals::production_or_protected(&view, namespace) else {
        // A storage error must not skip a confirmation.
        return true;
    };
    guarded.iter().any(|other| other.reads(environment))
}

/// Returns false for a plan that only aborts rollouts or moves them to less than 100%.
pub(crate) fn affects_all_users(plan: &Plan) -> bool {
    plan.effects.iter().any(|effect| {
        let step = effect.after.rollout.as_deref().and_then(rollout);
        effect.before.entry != effect.after.entry
            || step.is_some_and(|step| percent(&step.share) >= 100.0)
    })
}

/// Returns whether a plan replaces a stable prompt with one that can't be rendered.
pub(crate) fn breaks_prompt(plan: &Plan) -> bool {
    outages(plan).any(|notice| notice.kind == NoticeKind::Conflict)
}

/// Renders the field with which a form requests a confirmation. A request without it, such as one
/// from a script, is applied in one step.
pub(crate) fn request(
    call: &ConsoleCall,
    namespace: &Namespace,
    environment: Environment,
    plan: Option<&Plan>,
) -> Markup {
    let is_requested = is_needed(call, namespace, environment) || plan.is_some_and(breaks_prompt);
    hidden(is_requested.then_some((FIELD, "1")))
}

pub(crate) fn is_requested(call: &ConsoleCall) -> bool {
    call.form.has(FIELD)
}

/// Renders a plan, and a form that repeats the submitted one. `url` is the previous page.
pub(crate) async fn form(
    call: &ConsoleCall,
    url: &str,
    plan: &Plan,
    summary: &Markup,
    label: &str,
) -> Markup {
    html! {
        div.columns {
            div { (PlanView::new(plan).render(call).await) }
            form.card.sticky method="post" action=(url) {
                (summary)
                p.notice.warn { (reach(plan)) "." }
                @if breaks_prompt(plan) {
                    p.notice.bad { label { input type="checkbox" required; " Accept that every request will fail" } }
                }
                (hidden(call.form.pairs().filter(|(name, _)| *name != FIELD)))
                div.actions { button.main { (label) } a.button href=(url) { "Cancel" } }
            }
        }
    }
}

/// Renders a form that repeats a request to delete something, after which [`is_given`] is true.
pub(crate) fn destructive(call: &ConsoleCall, url: &str, content: &Markup, label: &str) -> Markup {
    html! {
        form.card.narrow method="post" action=(url) {
            (content)
            (hidden(call.form.pairs().chain([("sure", "yes")])))
            div.actions { button.danger { (label) } a.button href=(url) { "Cancel" } }
        }
    }
}

pub(crate) fn is_given(call: &ConsoleCall) -> bool {
    call.form.has("sure")
}
