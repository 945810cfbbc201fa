//! The shared page layout: navigation, heading and a footer showing data staleness.

use axum::response::{IntoResponse, Response};
use http::{HeaderValue, header};
use llm_config_domain::Environment;
use llm_config_service::Target;
use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::icons::{Icon, icon};
use super::navigation::navigation;
use super::widgets::{badge, key_name};
use crate::assets::{STYLESHEET_HASH, Script};
use crate::links::{entry_link, link};
use crate::request::ConsoleCall;

#[derive(Default)]
pub(crate) struct Page {
    title: String,
    /// Breadcrumb labels and URLs.
    breadcrumbs: Vec<(String, String)>,
    /// The environment shown next to the heading, so that users don't mistake production for
    /// staging.
    environment: String,
    actions: Markup,
    script: Script,
    preserve_input: bool,
}

impl Page {
    pub(crate) fn new(title: impl ToString) -> Self {
        Self { title: title.to_string(), ..Self::default() }
    }

    pub(crate) fn breadcrumb(mut self, name: &str, address: String) -> Self {
        self.breadcrumbs.push((name.to_owned(), address));
        self
    }

    pub(crate) fn under_namespaces(self) -> Self {
        self.breadcrumb("Namespaces", link(&["namespaces"], &[]))
    }

    pub(crate) fn in_namespace(mut self, namespace: &str, environment: &str) -> Self {
        environment.clone_into(&mut self.environment);
        self.under_namespaces()
            .breadcrumb(namespace, link(&["ns", namespace], &[("env", environment)]))
    }

    pub(crate) fn for_entry(self, target: &Target) -> Self {
        self.in_namespace(&target.namespace, &target.environment)
            .breadcrumb(&target.key, entry_link("e", target, &[]))
    }

    pub(crate) fn actions(self, actions: Markup) -> Self {
        Self { actions, ..self }
    }

    pub(crate) fn script(self, script: Script) -> Self {
        Self { script, ..self }
    }

    /// Lets the browser cache the page privately, because Firefox discards form input on back
    /// navigation to a `no-store` page. Do not enable this for pages that contain secrets.
    pub(crate) fn preserve_input(self, preserve_input: bool) -> Self {
        Self { preserve_input, ..self }
    }

    /// Renders the page with navigation for a signed-in user.
    pub(crate) fn render(self, call: &ConsoleCall, main: &Markup) -> Response {
        let replica = call.service.replica();
        let main = html! {
            @if !replica.status().has_quorum {
                p.notice.bad { "This node cannot reach a quorum. This page may be out of date, and changes cannot be saved." }
            }
            @if let Some((environment, hidden)) = hidden_fallback(call) {
                p.notice {
                    "You don't have permission to read " (hidden) ", so values that " (environment) " inherits from it are hidden. "
                    "Creating an entry in " (environment) " overrides the inherited value, and deleting the entry restores it."
                }
            }
            (main)
        };
        let footer = html! {
            "Node " (replica.node_id()) ", revision " (replica.applied_revision())
            @match replica.staleness() {
                Some(age) => { ", data at most " (age.as_millis()) " ms old" }
                None => { ", not yet caught up with the leader" }
            }
        };
        self.document(Some(navigation(call)), &main, &footer)
    }

    /// Renders the page without navigation, for users who are not signed in.
    pub(crate) fn render_standalone(self, main: &Markup) -> Response {
        self.script(Script::None).document(None, main, &html! {})
    }

    fn document(self, navigation: Option<Markup>, main: &Markup, footer: &Markup) -> Response {
        let script = self.script.inline();
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title {
                        (self.title) @for (name, _) in self.breadcrumbs.iter().skip(1).rev() { " – " (name) }
                        " " (self.environment) " – LLM Config Manager"
                    }
                    link rel="stylesheet" href=(link(&["style.css"], &[("v", STYLESHEET_HASH.as_str())]));
                }
                body.alone[navigation.is_none()] {
                    a.skip href="#main" { "Skip to content" }
                    header { div { a.brand href=(link(&[""], &[])) title="LLM Config Manager" { (icon(Icon::Layers)) span.label { "LLM Config Manager" } } (navigation.unwrap_or_default()) } }
                    main #main tabindex="-1" {
                        @if !self.breadcrumbs.is_empty() {
                            nav.above aria-label="Breadcrumb" {
                                @for (name, address) in &self.breadcrumbs { a href=(address) { (key_name(name)) } " / " }
                            }
                        }
                        div.heading {
                            h1 { (key_name(&self.title)) }
                            @if !self.environment.is_empty() { (badge(&self.environment, &self.environment)) }
                            div.actions { (self.actions) }
                        }
                        (main)
                    }
                    footer { (footer) }
                    @if let Some(script) = script { script type="module" { (PreEscaped(script.source)) } }
                }
            }
        };
        let mut response =
            ([(header::CONTENT_TYPE, "text/html; charset=utf-8")], page.into_string())
                .into_response();
        let headers = response.headers_mut();
        if let Some(script) = script {
            headers
                .insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(&script.policy));
        }
        if self.preserve_input {
            headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
        }
        response
    }
}

/// Returns the page's environment and the first of its fallback environments that the caller cannot
/// read, if any.
fn hidden_fallback(call: &ConsoleCall) -> Option<(Environment, Environment)> {
    let (environment, readable) = (call.namespace().and(call.environment()).ok()?, call.readable());
    let hidden = environment.lookup_order().into_iter().find(|other| !readable.contains(other))?;
    (hidden != environment).then_some((environment, hidden))
}
