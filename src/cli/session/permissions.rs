//! Checks the caller's permissions in advance, such as before a read that the user didn't request.
//! A denied read would add an `access.denied` record to the audit log.

use llm_config_client::{Client, Environment, Error, v1};

pub(crate) async fn can_read(
    client: &Client,
    namespace: &str,
    environment: &str,
) -> Result<bool, Error> {
    Ok(!readable_sources(client, namespace, environment).await?.is_empty())
}

/// Returns an environment and those that it inherits from, up to the first one that the caller
/// can't read. That environment could override any value in the remaining ones.
pub(crate) async fn readable_sources<'e>(
    client: &Client,
    namespace: &str,
    environment: &'e str,
) -> Result<Vec<&'e str>, Error> {
    let sources = Environment::fallback_of(environment);
    let caller = client.who_am_i(v1::WhoAmIRequest {}).await?;
    Ok(sources
        .into_iter()
        .take_while(|source| allows(&caller, "read", namespace, source))
        .collect())
}

/// Returns whether a grant lists `action` for this scope. Implied actions don't count.
pub(crate) fn allows(
    caller: &v1::WhoAmIResponse,
    action: &str,
    namespace: &str,
    environment: impl AsRef<str>,
) -> bool {
    let is_granted = caller.grants.iter().any(|grant| {
        grant.actions.iter().any(|granted| granted == action)
            && covers(&grant.namespaces, namespace)
            && covers(&grant.environments, environment.as_ref())
    });
    caller.method == "none"
        || (is_granted
            && covers(&caller.namespaces, namespace)
            && covers(&caller.environments, environment.as_ref()))
}

/// Returns true if `scopes` is unrestricted, or includes `name` or one of its parents.
fn covers(scopes: &[String], name: &str) -> bool {
    let is_within = |scope: &str| {
        name.strip_prefix(scope).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    scopes.is_empty() || scopes.iter().any(|scope| scope == "*" || is_within(scope))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(names: &str) -> Vec<String> {
        names.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn requires_read_permission_in_scope() {
        for (actions, namespaces, environments, token_environments, expected) in [
            ("read", "", "", "", true),
            ("read", "*", "*", "", true),
            ("read", "shop", "base production", "base production", true),
            ("read", "sho", "", "", false),
            ("read", "shop", "staging", "", false),
            ("read", "", "", "staging", false),
            ("write", "", "", "", false),
        ] {
            let grant = v1::Grant {
                actions: list(actions),
                namespaces: list(namespaces),
                environments: list(environments),
            };
            let caller = v1::WhoAmIResponse {
                method: "token".into(),
                grants: vec![grant],
                environments: list(token_environments),
                ..Default::default()
            };
            let allowed = allows(&caller, "read", "shop/assistant", Environment::Production);
            assert_eq!(allowed, expected, "{caller:?}");
        }
    }
}
