//! The roles, scope and expiration that tokens and bindings have in common.

use llm_config_domain::{Action, Environment, Scope};
use maud::{Markup, html};

use crate::request::{ConsoleCall, Fields};

/// Expiration options, in days. Users without the `auth` permission get the first two.
const DAYS: [(&str, &str); 4] =
    [("1", "1 day"), ("30", "30 days"), ("365", "1 year"), ("", "Never")];

pub(super) fn grant_fields(
    call: &ConsoleCall,
    id_prefix: &str,
    form: &Fields,
    roles: &[String],
) -> Markup {
    let lifetimes = if call.can_cluster_wide(Action::Auth) { &DAYS } else { &DAYS[..2] };
    html! {
        fieldset {
            legend { "Roles" }
            @for role in roles {
                label { input type="checkbox" name="role" value=(role) checked[form.all("role").contains(role)]; " " (role) }
            }
        }
        fieldset {
            legend { "Environments (defaults to all)" }
            @for environment in Environment::ALL {
                label { input type="checkbox" name="environment" value=(environment) checked[form.all("environment").contains(&environment.to_string())]; " " (environment) }
            }
            p.hint { "Inherited values are always readable. Promoting requires access to both the source and target environments." }
        }
        div.field {
            label for={ (id_prefix) "namespaces" } { "Namespaces (one per line, defaults to all)" }
            textarea id={ (id_prefix) "namespaces" } name="namespaces" rows="2" { (form.text("namespaces")) }
        }
        div.field {
            label for={ (id_prefix) "days" } { "Expiration" }
            select id={ (id_prefix) "days" } name="days" {
                @for (days, label) in lifetimes { option value=(days) selected[*days == form.text("days")] { (label) } }
            }
        }
    }
}

pub(super) fn format_scope(scope: &Scope) -> String {
    let namespaces: Vec<_> = scope.namespaces.iter().map(|namespace| namespace.as_str()).collect();
    let environments: Vec<_> =
        scope.environments.iter().map(|environment| environment.as_str()).collect();
    match (namespaces.join(", "), environments.join(", ")) {
        (all, environments) if all.is_empty() && environments.is_empty() => "global".to_owned(),
        (all, environments) if all.is_empty() => environments,
        (names, all) if all.is_empty() => names,
        (names, environments) => format!("{names} in {environments}"),
    }
}
