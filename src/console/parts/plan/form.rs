//! Renders the ways in which the caller can apply a plan: directly, with a bypass or as a proposal.

use std::collections::BTreeSet;

use llm_config_service::{NoticeKind, Plan};
use maud::{Markup, html};

use super::PlanView;
use crate::parts::policy;
use crate::request::ConsoleCall;
use crate::ui::widgets::{comment_input, count, hidden, idempotency_input, text};

/// How the caller can apply a plan without a proposal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Direct,
    Bypass,
    Denied,
}

impl Access {
    pub(crate) fn of(plan: &Plan) -> Self {
        match plan.missing_permission {
            Some(_) => Self::Denied,
            None if plan.needs_approval => Self::Bypass,
            None => Self::Direct,
        }
    }
}

pub(crate) struct PlanForm<'a> {
    pub(crate) action_url: String,
    pub(crate) cancel_url: String,
    /// The label of the button that applies the plan.
    pub(crate) label: &'a str,
    pub(crate) comment: &'a str,
    /// The page's own explanation and hidden fields.
    pub(crate) content: Markup,
}

impl PlanForm<'_> {
    /// Renders a plan next to the form that applies it.
    pub(crate) async fn render(self, call: &ConsoleCall, plan: &Plan) -> Markup {
        html! {
            (policy_notice(plan))
            div.columns {
                div { (PlanView::new(plan).render(call).await) }
                form.card.sticky method="post" action=(self.action_url) {
                    @if plan.writes.is_empty() { p { "There is nothing to change." } } @else {
                        // Pressing Enter in the bypass reason must not create a proposal.
                        button hidden disabled { "Select an action" }
                        (self.content) (comment_input(self.comment))
                        (buttons(plan, self.label, true))
                    }
                    p { a href=(self.cancel_url) { "Cancel" } }
                }
            }
        }
    }
}

pub(crate) fn policy_notice(plan: &Plan) -> Markup {
    let mut effects = plan.effects.iter().filter(|_| plan.needs_approval);
    let protected = effects.clone().find_map(|effect| Some((effect, *effect.protected.first()?)));
    let scope = protected.or_else(|| effects.next().map(|effect| (effect, effect.environments[0])));
    html! { @if let Some((effect, environment)) = scope { (policy::notice(&effect.namespace, environment)) } }
}

/// Renders the fields and buttons that apply or propose exactly this plan.
pub(crate) fn buttons(plan: &Plan, label: &str, is_main: bool) -> Markup {
    let notices = |kind| plan.notices.iter().filter(|notice| notice.kind == kind).count();
    if notices(NoticeKind::Error) > 0 {
        return html! { p.notice.bad { "This change can't be applied until its errors are fixed." } };
    }
    let (access, conflicts) = (Access::of(plan), notices(NoticeKind::Conflict));
    let is_direct = access == Access::Direct;
    html! {
        p { (reach(plan)) (if is_direct { " immediately." } else { "." }) }
        (hidden([("fingerprint", &*plan.fingerprint)])) (idempotency_input())
        @if conflicts > 0 {
            p.notice.warn { label { input type="checkbox" name="force" value="1" required; " Accept " (count(conflicts, "conflict")) } }
        }
        div.actions {
            @if is_direct { button.main[is_main] name="do" value="save" { (label) } }
            @if plan.cannot_propose.is_none() { button.main[is_main && !is_direct] name="do" value="propose" { "Propose" } }
        }
        @if access == Access::Bypass { (policy::bypass(&html! { button.danger name="do" value="save" { (label) " without approval" } })) }
        @if let Some(error) = &plan.missing_permission { p.hint { "You can't apply this directly: " (text(error)) } }
        @match &plan.cannot_propose {
            None => p.hint { "A proposal waits for approval, and needs a comment as its title." },
            Some(error) => @if !is_direct { p.hint { "You can't propose this: " (text(error)) } },
        }
    }
}

/// Describes how many keys change, and in which environments.
pub(crate) fn reach(plan: &Plan) -> Markup {
    let effects = || plan.effects.iter();
    let keys: BTreeSet<_> = effects().map(|effect| (&effect.namespace, &effect.key)).collect();
    let environments: BTreeSet<_> = effects().flat_map(|effect| &effect.environments).collect();
    let names: Vec<_> = environments.iter().map(|environment| environment.as_str()).collect();
    html! { "This changes " (count(keys.len(), "key")) " in " strong { (names.join(", ")) } }
}
