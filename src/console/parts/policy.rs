//! Shows which entries an approval policy protects, and offers a bypass to users who have one.

use llm_config_domain::{Address, Environment, Namespace};
use llm_config_service::error::Result;
use llm_config_service::{EffectivePolicy, GetPolicyRequest};
use maud::{Markup, html};

use crate::links::policy_link;
use crate::request::ConsoleCall;
use crate::ui::widgets::{input, key_name, text};

const REASON: &str = "Reason for bypassing approval (recorded in the audit log)";

/// Renders buttons behind a request for a bypass reason. A form can contain only one such section.
pub(crate) fn bypass(buttons: &Markup) -> Markup {
    html! {
        @if !buttons.0.is_empty() {
            details { summary { "Bypass approval" } (input(REASON, "bypass", "")) div.actions { (buttons) } }
        }
    }
}

/// Renders the reason field for a form whose main action is a bypass.
pub(crate) fn reason_input() -> Markup {
    html! { div.field { label for="bypass" { (REASON) } input #bypass name="bypass" dir="auto" required; } }
}

pub(crate) fn notice(namespace: &Namespace, environment: Environment) -> Markup {
    html! { p.notice { "Changes here need approval. " a href=(policy_link(namespace, environment)) { "View the policy" } } }
}

/// Requests the policy for these keys, in the namespace and environment of `address`.
fn request(address: &Address, keys: Vec<String>) -> GetPolicyRequest {
    let (namespace, environment) = (address.namespace.to_string(), address.environment.to_string());
    GetPolicyRequest { namespace, environment, keys, ..Default::default() }
}

pub(crate) async fn effective(
    call: &ConsoleCall,
    address: &Address,
    keys: Vec<String>,
) -> Result<EffectivePolicy> {
    call.service.effective_policy(&call.context(), request(address, keys)).await
}

/// Renders a warning if the entry's namespace could override a protected key as a layer.
pub(crate) async fn layer_warnings(call: &ConsoleCall, at: &Address) -> Result<Markup> {
    let request = GetPolicyRequest { omit_holders: true, ..request(at, vec![at.key.to_string()]) };
    let overrides = call.service.effective_policy(&call.context(), request).await?.overrides;
    Ok(
        html! { @for found in overrides { p.notice.warn { strong { (key_name(&found.key)) } ": " (text(found.warning())) "." } } },
    )
}
