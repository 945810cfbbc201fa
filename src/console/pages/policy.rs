//! Explains and edits the approval policy of a namespace and environment.

use llm_config_api::effective_policy;
use llm_config_api::http::HandlerResult;
use llm_config_api_types::EffectivePolicyView;
use llm_config_domain::Action;
use llm_config_domain::approvals::{ALL_NAMESPACES, Approvals, PolicyScope};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{Consistency, GetPolicyRequest, ReadOptions, SetPolicyRequest};
use maud::{Markup, html};

use crate::links::{link, redirect};
use crate::parts::errors::correctable;
use crate::parts::{confirmation, policy};
use crate::request::ConsoleCall;
use crate::ui::page::Page;
use crate::ui::widgets::{
    badge, comment_input, empty_state, idempotency_input, input, table, tabs, text,
};

fn scope(call: &ConsoleCall) -> Result<PolicyScope> {
    Ok(PolicyScope::parse(&call.path_segment(3, "namespace")?, call.environment()?)?)
}

fn url(namespace: &str, environment: &str) -> String {
    link(&["policy", namespace], &[("env", environment)])
}

/// Returns the requirements of the enforced policy that is defined at exactly this scope.
async fn stored(call: &ConsoleCall, scope: &PolicyScope) -> Result<Option<Approvals>> {
    // Policies have no revision to wait for after a save, which may have reached another node.
    let read = match call.query.has("saved") {
        true => ReadOptions { consistency: Consistency::Linearizable, ..ReadOptions::default() },
        false => ReadOptions::default(),
    };
    let policies = match &scope.namespace {
        None => call.service.policies(&call.context(), &read).await?,
        Some(namespace) => {
            let (namespace, environment) = (namespace.to_string(), scope.environment.to_string());
            let request = GetPolicyRequest {
                namespace,
                environment,
                read,
                omit_holders: true,
                keys: Vec::new(),
            };
            call.service.effective_policy(&call.context(), request).await?.sources
        }
    };
    Ok(policies
        .enforced
        .into_iter()
        .find(|policy| policy.scope == *scope)
        .map(|policy| policy.required))
}

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    render_page(&call, None).await
}

async fn render_page(call: &ConsoleCall, error: Option<String>) -> HandlerResult {
    let scope = scope(call)?;
    let (current, env) = (stored(call, &scope).await?, scope.environment.as_str());
    let environments = call
        .readable()
        .into_iter()
        .map(|other| (text(other), url(scope.name(), other.as_str()), other == scope.environment));
    let main = html! {
        (tabs("Environment", environments))
        @if let Some(error) = error { p.notice.bad role="alert" { "The policy was not saved. " (text(error)) } }
        @if call.query.has("saved") { p.notice.good role="status" { (if current.is_some() { "Saved" } else { "Removed" }) " the policy." } }
        div.columns { div { (explanation(call, &scope, current.as_ref()).await?) } (form(call, &scope, current.as_ref())) }
    };
    let page = match &scope.namespace {
        Some(namespace) => {
            Page::new("Approval policy").in_namespace(namespace.as_str(), env).actions(
                html! { a.button href=(url(ALL_NAMESPACES, env)) { "Policy for all namespaces" } },
            )
        }
        None => Page::new("Approval policy for all namespaces").under_namespaces(),
    };
    Ok(page.preserve_input(true).render(call, &main))
}

async fn explanation(
    call: &ConsoleCall,
    scope: &PolicyScope,
    current: Option<&Approvals>,
) -> Result<Markup> {
    let none = empty_state(
        "No policy is set",
        &html! { "A policy rejects direct writes, so that every change needs an approved proposal." },
        "guides/approvals#approval-policies",
    );
    let Some(namespace) = &scope.namespace else {
        return Ok(current.map_or(none, |required| html! { p.card { "Every namespace requires " (text(required.items().join(" and "))) "." } }));
    };
    let policy = policy::effective(call, &namespace.any_key(scope.environment), Vec::new()).await?;
    let policy = EffectivePolicyView::from(effective_policy(policy));
    let rows = policy.policies.iter().map(|source| {
        let name = if source.namespace == ALL_NAMESPACES { "All namespaces" } else { &source.namespace };
        [
            html! { a href=(url(&source.namespace, &source.environment)) { (text(name)) } " " (badge(&source.environment, &source.environment)) },
            badge(if source.mode == "enforced" { "good" } else { "warn" }, &source.mode),
            text(source.approvals),
            text(source.checks.join(", ")),
            text(&source.updated_by),
        ]
    });
    Ok(html! {
        @if policy.policies.is_empty() { (none) }
        @else { (table("Policies that apply", ["Defined in", "Mode", "Approvals", "Checks", "Updated by"], rows)) }
        dl.card { @for (label, value) in policy.summary() { dt { (label) } dd { (text(value)) } } }
        @for command in policy.policies.iter().filter_map(|source| source.enforce_command(&policy.policies)) {
            p.notice.warn { "An advisory policy doesn't prevent direct writes. To enforce it, run " code { (text(command)) } "." }
        }
    })
}

fn form(call: &ConsoleCall, scope: &PolicyScope, current: Option<&Approvals>) -> Markup {
    if call
        .caller
        .lacks(&[Action::Write, Action::Bypass].map(|action| scope.need(action)))
        .is_some()
    {
        return html! { p.hint { "Editing a policy requires the write and bypass permissions." } };
    }
    let [people, checks] = match current {
        _ if !call.form.0.is_empty() => {
            ["approvals", "checks"].map(|name| call.form.text(name).to_owned())
        }
        Some(current) => [current.people.to_string(), current.checks.join(", ")],
        None => ["1".to_owned(), String::new()],
    };
    html! {
        form.card method="post" action=(url(scope.name(), scope.environment.as_str())) {
            h2 { (if current.is_some() { "Edit the" } else { "Add a" }) " policy for " (scope.environment) }
            p.hint { "It also covers child namespaces, and the environments that inherit from " (scope.environment) "." }
            (input("Required approvals", "approvals", &people))
            (input("Required checks (optional)", "checks", &checks))
            p.hint { "The names of service tokens that must also approve, such as an evaluation job. Separate them with commas." }
            (comment_input(call.form.text("comment"))) (idempotency_input())
            div.actions {
                button.main name="do" value="save" { "Save policy" }
                @if current.is_some() { button.danger name="do" value="remove" { "Remove…" } }
            }
        }
    }
}

pub(crate) async fn save(call: ConsoleCall) -> HandlerResult {
    match apply(&call).await {
        Err(failure) => render_page(&call, Some(correctable(failure.0)?)).await,
        page => page,
    }
}

async fn apply(call: &ConsoleCall) -> HandlerResult {
    let (scope, form) = (scope(call)?, &call.form);
    let checks = form.text("checks").split(',').map(str::trim).filter(|name| !name.is_empty());
    let people = form.number("approvals")?.unwrap_or(0).try_into().unwrap_or(u32::MAX);
    let required = (form.text("do") != "remove")
        .then(|| Approvals { people, checks: checks.map(str::to_owned).collect() });
    required.iter().try_for_each(Approvals::check_count).map_err(ServiceError::from)?;
    let page_url = url(scope.name(), scope.environment.as_str());
    if let Some(current) = stored(call, &scope).await?
        && !required.as_ref().is_some_and(|required| required.satisfy(&current))
        && !confirmation::is_given(call)
    {
        let content = html! {
            p {
                "Changes to " strong { (text(&scope)) } " currently require " (text(current.items().join(" and "))) ". "
                @if let Some(required) = &required { "They will require " (text(required.items().join(" and "))) " instead. If a pending proposal then has enough approvals, a reviewer must approve it again to apply it." }
                @else { "Unless another policy applies, anyone with the write permission will be able to save without approval." }
            }
            (policy::reason_input())
        };
        let label = if required.is_some() { "Lower requirements" } else { "Remove policy" };
        return Ok(Page::new(format!("{label}?"))
            .render(call, &confirmation::destructive(call, &page_url, &content, label)));
    }
    let request = SetPolicyRequest {
        namespace: scope.name().to_owned(),
        environment: scope.environment.to_string(),
        required,
        comment: form.text("comment").to_owned(),
        idempotency_key: form.non_empty("once"),
    };
    call.service.set_policy(&call.context(), request).await?;
    redirect(&(page_url + "&saved=1"))
}
