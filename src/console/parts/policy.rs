//! Shows which entries an approval policy protects, and offers a bypass to users who have one.

use llm_config_domain::Address;
use llm_config_service::error::Result;
use llm_config_service::{EffectivePolicy, GetPolicyRequest, Override};
use maud::{Markup, html};

use crate::links::policy_link;
use crate::request::ConsoleCall;
use crate::ui::widgets::{input, text};

const REASON: &str = "Reason for bypassing approval (recorded in the audit log)";

/// Whether the caller can write to an entry without approval.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protection {
    None,
    Bypassable,
    Enforced,
}

impl Protection {
    pub(crate) fn of(call: &ConsoleCall, address: &Address) -> Self {
        match call.service.bypass_needs(address) {
            Ok(needs) if needs.is_empty() => Self::None,
            Ok(needs) if call.caller.lacks(&needs).is_none() => Self::Bypassable,
            // This only selects the buttons. The state machine makes the decision.
            _ => Self::Enforced,
        }
    }

    pub(crate) fn is_none(self) -> bool {
        self == Self::None
    }

    /// Renders the buttons for a direct write behind a request for a reason, if the caller can bypass
    /// the policy. A form can contain only one such section.
    pub(crate) fn bypass(self, buttons: &Markup) -> Markup {
        html! {
            @if self == Self::Bypassable && !buttons.0.is_empty() {
                details {
                    summary { "Bypass approval" }
                    (input(REASON, "bypass", ""))
                    div.actions { (buttons) }
                }
            }
        }
    }
}

/// Renders the reason field for a form whose main action is a bypass.
pub(crate) fn reason_input() -> Markup {
    html! { div.field { label for="bypass" { (REASON) } input #bypass name="bypass" dir="auto" required; } }
}

pub(crate) fn notice(call: &ConsoleCall, address: &Address) -> Markup {
    html! {
        @if !Protection::of(call, address).is_none() {
            p.notice { "Changes here need approval. " a href=(policy_link(&address.namespace, address.environment)) { "View the policy" } }
        }
    }
}

/// Returns the policy for the namespace and environment of `address`, with the overrides for `keys`.
/// Approvers are only listed if there are no keys, because only the policy page shows them.
pub(crate) async fn effective(
    call: &ConsoleCall,
    address: &Address,
    keys: Vec<String>,
) -> Result<EffectivePolicy> {
    let (namespace, environment) = (address.namespace.to_string(), address.environment.to_string());
    let request = GetPolicyRequest {
        namespace,
        environment,
        omit_holders: !keys.is_empty(),
        keys,
        ..Default::default()
    };
    call.service.effective_policy(&call.context(), request).await
}

pub(crate) fn override_warnings(overrides: &[Override]) -> Markup {
    html! { @for found in overrides { p.notice.warn { strong { (text(&found.key)) } ": " (text(found.warning())) "." } } }
}
