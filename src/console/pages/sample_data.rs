//! The "Load sample data" button. Its route only exists in `llm-config-manager dev`.

use llm_config_api::http::HandlerResult;
use llm_config_service::error::ServiceError;
use llm_config_service::sample_data::{NAMESPACE, Outcome};
use maud::{Markup, html};

use crate::links::{link, redirect};
use crate::request::ConsoleCall;
use crate::ui::page::Page;

/// Renders the button, or nothing if this node is not part of a `dev` cluster.
pub(crate) fn offer(call: &ConsoleCall) -> Markup {
    html! {
        @if call.service.sample_data_enabled() {
            form method="post" action=(link(&["sample-data"], &[])) {
                p { "To explore the console, load sample prompts, models, a secret, a proposal and a rollout into " code { (NAMESPACE) } "." }
                button.main { "Load sample data" }
            }
        }
    }
}

pub(crate) async fn load(call: ConsoleCall) -> HandlerResult {
    let (service, caller) = (call.service.clone(), call.caller.clone());
    // Use a separate task, so that the load finishes even if the browser disconnects.
    let task = tokio::spawn(async move { service.load_sample_data(&caller).await });
    let failed = |error| ServiceError::internal(format!("failed to load sample data: {error}"));
    match task.await.map_err(failed)?? {
        Outcome::Loaded => redirect(&link(&[], &[])),
        outcome @ (Outcome::AlreadyLoaded | Outcome::NamespaceInUse) => {
            let main = html! {
                p.notice { (outcome) }
                p { a href=(link(&["ns", NAMESPACE], &[])) { "View " (NAMESPACE) } }
            };
            Ok(Page::new("Sample data").breadcrumb("Overview", link(&[], &[])).render(&call, &main))
        }
    }
}
