//! Confirmations for actions that reach all of production or remove a safeguard.

use llm_config_domain::Environment;
use maud::{Markup, html};

use crate::request::ConsoleCall;
use crate::ui::widgets::hidden;

const FIELD: &str = "needs_confirmation";

pub(crate) fn reaches_production(environment: Environment) -> bool {
    matches!(environment, Environment::Base | Environment::Production | Environment::Edge)
}

/// Describes who receives a change to `environment`.
pub(crate) fn effect(environment: Environment) -> String {
    let scope = match environment {
        Environment::Base => {
            "every environment that doesn't override the value, including production"
        }
        other => other.as_str(),
    };
    format!("This takes effect immediately for all users in {scope}.")
}

/// Renders the field with which a form requests a confirmation. Forms from older releases and
/// scripts don't have it, so they keep working in one step.
pub(crate) fn request(environment: Environment) -> Markup {
    hidden(reaches_production(environment).then_some((FIELD, "1")))
}

pub(crate) fn is_requested(call: &ConsoleCall) -> bool {
    call.form.has(FIELD)
}

/// Renders a form that repeats the submitted one. `url` is the page that the user came from.
pub(crate) fn form(
    call: &ConsoleCall,
    url: &str,
    environment: Environment,
    summary: &Markup,
    label: &str,
) -> Markup {
    html! {
        form.card.narrow method="post" action=(url) {
            (summary)
            p.notice.warn { (effect(environment)) }
            (hidden(call.form.pairs().filter(|(name, _)| *name != FIELD)))
            div.actions { button.main { (label) } a.button href=(url) { "Cancel" } }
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
