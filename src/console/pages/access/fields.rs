//! The roles, scope and expiration that tokens, bindings and roles have in common.

use llm_config_domain::{Action, Grant, Scope};
use llm_config_service::CreateTokenRequest;
use llm_config_service::error::{Result, ServiceError};
use maud::{Markup, html};

use crate::request::{ConsoleCall, Fields};
use crate::ui::widgets::{input, select, text};

/// Expiration options, in days. Users without the `auth` permission get the first two.
pub(super) const DAYS: [(&str, &str); 4] =
    [("1", "1 day"), ("30", "30 days"), ("365", "1 year"), ("", "Never")];
/// The expiration option that leaves an existing binding's expiration unchanged.
pub(super) const KEEP: &str = "keep";

pub(super) fn grant_fields(call: &ConsoleCall, form: &Fields) -> Markup {
    let ((mut roles, is_complete), selected) =
        (call.service.grantable_roles(&call.context()), form.all("role"));
    // Saving the form must not drop a role that isn't offered.
    roles.extend(selected.iter().filter(|role| !roles.contains(role)).cloned().collect::<Vec<_>>());
    let lifetimes = if call.can_cluster_wide(Action::Auth) { &DAYS } else { &DAYS[..2] };
    let unchanged = form.has("created").then_some((KEEP, "Unchanged"));
    html! {
        fieldset {
            legend { "Roles" }
            @for role in &roles { label { input type="checkbox" name="role" value=(role) checked[selected.contains(role)]; " " (text(role)) } }
            @if !is_complete { (input("Custom roles (separated by spaces)", "custom_roles", form.text("custom_roles"))) }
        }
        (scope_fields(call, form, "", "Selecting an environment also allows reading the environments that it inherits from. Promoting requires access to both the source and target environments."))
        (select("Expiration", "days", form.text("days"), unchanged.into_iter().chain(lifetimes.iter().copied())))
    }
}

/// Renders the fields of a scope. `suffix` distinguishes several scopes in one form.
pub(super) fn scope_fields(call: &ConsoleCall, form: &Fields, suffix: &str, hint: &str) -> Markup {
    let [environment, namespaces] =
        ["environment", "namespaces"].map(|name| format!("{name}{suffix}"));
    html! {
        (input("Namespaces, including their children (comma-separated, defaults to all)", &namespaces, form.text(&namespaces)))
        fieldset {
            legend { "Environments (defaults to all)" }
            @for option in call.service.environments() {
                label { input type="checkbox" name=(environment) value=(option) checked[form.all(&environment).contains(&option.to_string())]; " " (option) }
            }
            small { (hint) }
        }
    }
}

/// Returns the form values that [`scope_fields`] shows for a stored scope.
pub(super) fn scope_values(scope: &Scope, suffix: &str) -> Vec<(String, String)> {
    let environments = scope
        .environments
        .iter()
        .map(|environment| (format!("environment{suffix}"), environment.to_string()));
    environments.chain([(format!("namespaces{suffix}"), join(&scope.namespaces, ""))]).collect()
}

pub(super) fn words(list: &str) -> Vec<String> {
    list.replace(',', " ").split_whitespace().map(str::to_owned).collect()
}

fn join(items: &[impl ToString], if_empty: &str) -> String {
    let items: Vec<_> = items.iter().map(ToString::to_string).collect();
    if items.is_empty() { if_empty.to_owned() } else { items.join(", ") }
}

/// Renders the actions that grants allow, and where.
pub(super) fn grants(grants: &[Grant]) -> Markup {
    let mut grants = grants.to_vec();
    grants.retain_mut(|Grant { actions, scope }| {
        actions.retain(|action| scope.is_everywhere() || !Action::CLUSTER_WIDE.contains(action));
        !actions.is_empty()
    });
    html! {
        @if grants.is_empty() { span.error { "None" } }
        @for Grant { actions, scope } in &grants {
            @if Action::ALL.iter().all(|action| actions.contains(action)) { "all permissions" } @else { (join(actions, "")) }
            small { (text(join(&scope.namespaces, "all namespaces"))) " in " (join(&scope.environments, "all environments")) }
        }
    }
}

pub(super) fn lifetime_seconds(form: &Fields) -> Result<Option<u64>> {
    let days = if form.text("days") == KEEP { None } else { form.number("days")? };
    Ok(days.map(|days| days.saturating_mul(86_400)))
}

pub(super) fn parse_token_form(call: &ConsoleCall) -> Result<CreateTokenRequest> {
    let mut roles = call.form.all("role");
    roles.extend(words(call.form.text("custom_roles")));
    if roles.is_empty() {
        return Err(ServiceError::invalid("roles", "select at least one role"));
    }
    Ok(CreateTokenRequest {
        name: call.form.text("name").trim().to_owned(),
        roles,
        namespaces: words(call.form.text("namespaces")),
        environments: call.form.all("environment"),
        expires_in_seconds: lifetime_seconds(&call.form)?,
        certificate: None,
        service: call.form.has("service"),
        // No page has this field. The service rejects it, instead of creating an ordinary token.
        subject: call.form.non_empty("subject").map(|name| name.trim().to_owned()),
    })
}
