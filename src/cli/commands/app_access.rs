//! Prepares the role and the scope for `token create --app`.
//!
//! A token reveals inherited secrets only if its role covers the environments that store them. So
//! the role covers those environments, and the token is restricted to the application's own. The
//! server then reveals only the secrets that this environment resolves to.
//!
//! The role has a random name, because a JWT group can grant the role of the same name, and because
//! writing a role replaces any existing one. Tokens with the same scope share the role, so rotation
//! doesn't fill the role table. A role that a failed command leaves behind is assigned to no one,
//! and the next attempt uses it.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use llm_config_client::{Environment, v1};
use uuid::Uuid;

use crate::error::{Usage, needs_upgrade};
use crate::session::pagination::{self, PAGE_LIMIT};
use crate::session::{Session, permissions};

const ACTIONS: [&str; 2] = ["read", "reveal"];
const ROLE_PREFIX: &str = "app-";
/// Identifies generated roles. If you reword it, existing roles are no longer reused.
const ROLE_DESCRIPTION: &str = "generated for application tokens";

pub(super) struct AppAccess {
    pub(super) role: String,
    pub(super) namespaces: Vec<String>,
    pub(super) environment: String,
}

/// Returns the access for an application's token, and creates the role if necessary. Fails without
/// writing if `--env` is missing or unknown, or if the caller can't grant the access.
pub(super) async fn prepare(
    session: &Session,
    mut namespaces: Vec<String>,
) -> anyhow::Result<AppAccess> {
    // The context's default environment must not decide which secrets an application gets.
    if session.global.env.as_deref().is_none_or(str::is_empty) {
        bail!(Usage("--app requires --env, such as --env production".to_owned()));
    }
    let environment = session.checked_environment().await?;
    namespaces.sort();
    namespaces.dedup();
    let sources = Environment::fallback_of(&environment);
    let grant = v1::Grant {
        actions: ACTIONS.map(str::to_owned).into(),
        namespaces: namespaces.clone(),
        environments: sources.into_iter().map(str::to_owned).collect(),
    };

    // A server before 0.4 can't list roles by prefix. There is no fallback, because such a server
    // would also let the token reveal overridden secrets.
    let existing =
        find_role(session, &grant).await.map_err(|error| needs_upgrade(error, "--app"))?;
    check_can_grant(session, &grant).await?;
    let role = match existing {
        Some(name) => name,
        None => create_role(session, grant).await?,
    };
    Ok(AppAccess { role, namespaces, environment })
}

/// Fails unless the caller has every permission in `grant`. If the caller is missing one in an
/// inherited environment, the server would create a token that doesn't inherit.
async fn check_can_grant(session: &Session, grant: &v1::Grant) -> anyhow::Result<()> {
    let caller = session.client.who_am_i(v1::WhoAmIRequest {}).await?;
    for namespace in &grant.namespaces {
        for environment in &grant.environments {
            for action in &grant.actions {
                ensure!(
                    permissions::allows(&caller, action, namespace, environment),
                    "the application needs `{action}` in namespace {namespace}, environment {environment}, \
                     which you don't have; ask an administrator to create the token"
                );
            }
        }
    }
    Ok(())
}

async fn find_role(session: &Session, grant: &v1::Grant) -> anyhow::Result<Option<String>> {
    let pages = pagination::all(async |cursor| {
        let prefix = ROLE_PREFIX.to_owned();
        let request = v1::NamePageRequest { prefix, limit: PAGE_LIMIT, cursor };
        let page = session.client.list_role_page(request).await?;
        Ok((page.items, page.next_cursor))
    });
    let roles: Vec<v1::Role> = pages.await?;
    Ok(roles.into_iter().find(|role| is_reusable(role, grant)).map(|role| role.name))
}

async fn create_role(session: &Session, grant: v1::Grant) -> anyhow::Result<String> {
    let role = generated_role(grant);
    let name = role.name.clone();
    session.client.put_role(v1::PutRoleRequest { role: Some(role) }).await?;
    say!("created role {name}");
    Ok(name)
}

fn generated_role(grant: v1::Grant) -> v1::Role {
    v1::Role {
        name: format!("{ROLE_PREFIX}{}", Uuid::new_v4().simple()),
        description: ROLE_DESCRIPTION.to_owned(),
        grants: vec![grant],
        built_in: false,
    }
}

/// Returns whether `role` was generated and still grants exactly `expected`. A user's own role is
/// never reused, because the user may widen it later for another purpose.
fn is_reusable(role: &v1::Role, expected: &v1::Grant) -> bool {
    let [grant] = role.grants.as_slice() else { return false };
    let suffix = role.name.strip_prefix(ROLE_PREFIX).unwrap_or_default();
    let is_generated = Uuid::try_parse(suffix).is_ok() && role.description == ROLE_DESCRIPTION;
    is_generated
        && is_same_set(&grant.actions, &expected.actions)
        && is_same_set(&grant.namespaces, &expected.namespaces)
        && is_same_set(&grant.environments, &expected.environments)
}

fn is_same_set(left: &[String], right: &[String]) -> bool {
    BTreeSet::from_iter(left) == BTreeSet::from_iter(right)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(actions: &str, namespaces: &str, environments: &str) -> v1::Grant {
        let list = |names: &str| Vec::from_iter(names.split_whitespace().map(str::to_owned));
        v1::Grant {
            actions: list(actions),
            namespaces: list(namespaces),
            environments: list(environments),
        }
    }

    #[test]
    fn reuses_only_unmodified_generated_roles() {
        let expected = grant("read reveal", "shop", "qa base");
        let role = generated_role(grant("read reveal", "shop", "base qa"));
        assert!(is_reusable(&role, &expected));
        for other in [
            generated_role(grant("read reveal write", "shop", "qa base")),
            generated_role(grant("read reveal", "", "qa base")),
            generated_role(grant("read reveal", "shop", "qa")),
            v1::Role { grants: vec![expected.clone(), grant("write", "", "")], ..role.clone() },
            v1::Role { name: "app-shop".into(), ..role.clone() },
            v1::Role { description: String::new(), ..role },
        ] {
            assert!(!is_reusable(&other, &expected), "{other:?}");
        }
    }
}
