//! Prepares the role and the scope for `token create --app`, as [`AppAccess`] defines them.

use anyhow::{anyhow, bail};
use llm_config_client::v1;
use llm_config_domain::app_access::{AppAccess, ROLE_PREFIX};
use llm_config_domain::{Action, Environment, Grant, InvalidArgument, Namespace, Role, Scope};
use uuid::Uuid;

use crate::error::Usage;
use crate::session::pagination::{self, PAGE_LIMIT};
use crate::session::{Session, permissions};

/// Sets the role and the scope of an application's token, and creates the role if necessary. Fails
/// without writing if `--env` is missing or unknown, or if the caller can't grant the access.
pub(super) async fn prepare(
    session: &Session,
    namespaces: Vec<Namespace>,
    request: &mut v1::CreateTokenRequest,
) -> anyhow::Result<()> {
    // The context's default environment must not decide which secrets an application gets.
    if session.global.env.as_deref().is_none_or(str::is_empty) {
        bail!(Usage("--app requires --env, such as --env production".to_owned()));
    }
    let environment = Environment::parse(&session.checked_environment().await?)?;
    let access = AppAccess::new(namespaces, environment)?;

    let existing = find_role(session, &access).await?;
    let caller = session.client.who_am_i(v1::WhoAmIRequest {}).await?;
    let is_allowed = |action: Action, namespace: &Namespace, environment: Environment| {
        permissions::allows(&caller, action.as_str(), namespace.as_str(), environment.as_str())
    };
    access.check_creator(is_allowed).map_err(|problem| anyhow!(problem))?;
    let role = match existing {
        Some(name) => name,
        None => create_role(session, &access).await?,
    };
    let scope = access.token_scope();
    request.roles = vec![role];
    request.namespaces = names(&scope.namespaces);
    request.environments = names(&scope.environments);
    Ok(())
}

async fn find_role(session: &Session, access: &AppAccess) -> anyhow::Result<Option<String>> {
    let pages = pagination::all(async |cursor| {
        let prefix = ROLE_PREFIX.to_owned();
        let request = v1::ListRolesRequest { prefix, limit: PAGE_LIMIT, cursor };
        let page = session.client.list_roles(request).await?;
        Ok((page.items, page.next_cursor))
    });
    let roles: Vec<v1::Role> = pages.await?;
    // A role that this version can't parse grants something else.
    let mut roles = roles.into_iter().filter_map(|role| parse_role(role).ok());
    Ok(roles.find(|role| access.can_reuse(role)).map(|role| role.name))
}

fn parse_role(role: v1::Role) -> Result<Role, InvalidArgument> {
    let mut grants = Vec::new();
    for grant in &role.grants {
        let namespaces = parse_all(&grant.namespaces, Namespace::parse)?;
        let environments = parse_all(&grant.environments, Environment::parse)?;
        let actions = parse_all(&grant.actions, Action::parse)?;
        grants.push(Grant { actions, scope: Scope { namespaces, environments } });
    }
    Ok(Role { name: role.name, description: role.description, grants })
}

fn parse_all<T>(
    names: &[String],
    parse: fn(&str) -> Result<T, InvalidArgument>,
) -> Result<Vec<T>, InvalidArgument> {
    names.iter().map(|name| parse(name)).collect()
}

async fn create_role(session: &Session, access: &AppAccess) -> anyhow::Result<String> {
    let Role { name, description, grants } = access.new_role(Uuid::new_v4().as_u128());
    let grants = grants.iter().map(|grant| v1::Grant {
        actions: names(&grant.actions),
        namespaces: names(&grant.scope.namespaces),
        environments: names(&grant.scope.environments),
    });
    let grants = grants.collect();
    let role = v1::Role { name: name.clone(), description, grants, built_in: false };
    session.client.put_role(v1::PutRoleRequest { role: Some(role), force: false }).await?;
    say!("created role {name}");
    Ok(name)
}

fn names(items: &[impl ToString]) -> Vec<String> {
    items.iter().map(ToString::to_string).collect()
}
