//! The shared page layout: navigation, heading and a footer showing data staleness.

use axum::response::{IntoResponse, Response};
use http::{HeaderValue, header};
use llm_config_domain::{Action, Environment};
use llm_config_service::Target;
use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::widgets::{badge, text};
use crate::assets::{SCRIPT, SCRIPT_POLICY, STYLESHEET_URL};
use crate::links::{ROOT, entry_link, link};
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
    has_script: bool,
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

    pub(crate) fn script(self, has_script: bool) -> Self {
        Self { has_script, ..self }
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
        self.document(None, main, &html! {})
    }

    fn document(self, navigation: Option<Markup>, main: &Markup, footer: &Markup) -> Response {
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
                    link rel="stylesheet" href=(*STYLESHEET_URL);
                }
                body.alone[navigation.is_none()] {
                    a.skip href="#main" { "Skip to content" }
                    header { div { a.brand href=(ROOT) { "LLM Config Manager" } (navigation.unwrap_or_default()) } }
                    main #main tabindex="-1" {
                        @if !self.breadcrumbs.is_empty() {
                            nav.above aria-label="Breadcrumb" {
                                @for (name, address) in &self.breadcrumbs { a href=(address) { (text(name)) } " / " }
                            }
                        }
                        div.heading {
                            h1 { (text(&self.title)) }
                            @if !self.environment.is_empty() { (badge(&self.environment, &self.environment)) }
                            div.actions { (self.actions) }
                        }
                        (main)
                    }
                    footer { (footer) }
                    @if self.has_script { script type="module" { (PreEscaped(SCRIPT)) } }
                }
            }
        };
        let mut response =
            ([(header::CONTENT_TYPE, "text/html; charset=utf-8")], page.into_string())
                .into_response();
        let headers = response.headers_mut();
        if self.has_script {
            headers
                .insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(&SCRIPT_POLICY));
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
    let hidden = environment.lookup_order().iter().find(|other| !readable.contains(other))?;
    (*hidden != environment).then_some((environment, *hidden))
}

fn navigation(call: &ConsoleCall) -> Markup {
    let mut pages = vec![
        ("Overview", ""),
        ("Namespaces", "namespaces"),
        ("Proposals", "changes"),
        ("Rollouts", "rollouts"),
        ("Clients", "clients"),
        ("Search", "search"),
        ("Cluster", "cluster"),
    ];
    pages.extend(call.can_cluster_wide(Action::Audit).then_some(("Audit log", "audit")));
    let has_access = call.can_cluster_wide(Action::Auth) || call.caller.signed_in_user().is_some();
    pages.extend(has_access.then_some(("Access", "access")));
    let current = match call.uri.path().split('/').nth(2).unwrap_or_default() {
        "rollout" => "rollouts",
        "change" => "changes",
        "revision" => "",
        "new" => "namespaces",
        _ if call.namespace().is_ok() => "namespaces",
        page => page,
    };
    html! {
        form role="search" aria-label="All entries" action=(link(&["search"], &[])) {
            input type="search" name="q" aria-label="Search all entries" placeholder="Search entries";
        }
        nav aria-label="Main" {
            @for (name, page) in pages {
                a href=(link(&[page], &[])) aria-current=[(current == page).then_some("true")] { (name) }
            }
        }
        @if call.caller.method() == "none" {
            p.caller { "Authentication disabled" }
        } @else {
            form.caller method="post" action="/console/sign-out" { span { (text(&call.caller.name)) } button { "Sign out" } }
        }
    }
}
