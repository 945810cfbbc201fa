//! The page that explains the approval policy of a namespace and environment.

use llm_config_api::effective_policy;
use llm_config_api::http::HandlerResult;
use llm_config_api_types::EffectivePolicyView;
use maud::html;

use crate::links::policy_link;
use crate::parts::policy;
use crate::request::ConsoleCall;
use crate::ui::page::Page;
use crate::ui::widgets::{badge, table, text};

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    let (namespace, environment) = (call.namespace()?, call.environment()?);
    let policy = policy::effective(&call, &namespace.any_key(environment), Vec::new()).await?;
    let policy = EffectivePolicyView::from(effective_policy(policy));
    let rows = policy.policies.iter().map(|source| {
        [
            text(&source.namespace),
            badge(&source.environment, &source.environment),
            badge(if source.mode == "enforced" { "good" } else { "warn" }, &source.mode),
            text(source.approvals),
            text(source.checks.join(", ")),
            text(&source.updated_by),
        ]
    });
    let main = html! {
        nav.tabs aria-label="Environment" {
            @for other in call.readable() {
                a href=(policy_link(&namespace, other)) aria-current=[(other == environment).then_some("true")] { (other) }
            }
        }
        dl.card { @for (label, value) in policy.summary() { dt { (label) } dd { (text(value)) } } }
        @if policy.policies.is_empty() {
            p.card { "No policy applies. To require approval, run " code { "llm-config policy set " (namespace) " --env " (environment) } "." }
        } @else {
            (table("Policies that apply", ["Namespace", "Environment", "Mode", "Approvals", "Checks", "Updated by"], rows))
        }
        @for command in policy.policies.iter().filter_map(|source| source.enforce_command(&policy.policies)) {
            p.notice.warn { "An advisory policy doesn't prevent direct writes. To enforce it, run " code { (text(command)) } "." }
        }
    };
    let page = Page::new("Approval policy").in_namespace(namespace.as_str(), environment.as_str());
    Ok(page.render(&call, &main))
}
