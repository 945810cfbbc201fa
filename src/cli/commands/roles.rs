//! The `role` command, which manages roles and their permissions.

use anyhow::Context as _;
use comfy_table::Table;
use llm_config_api_types::{GrantView, RoleView};
use llm_config_client::v1;
use llm_config_domain::Action;
use serde::Deserialize;

use crate::args::{Grant, PutRole, Roles};
use crate::error::Usage;
use crate::formats::document;
use crate::formats::size::Layout;
use crate::output::view::views;
use crate::output::{Output, cell, or_all, or_dash, table};
use crate::session::Session;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// A role file in the format printed by `role get`. The name in the file is ignored in favor of the
/// command-line argument.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleFile {
    #[serde(default, rename = "name")]
    _name: String,
    #[serde(default)]
    description: String,
    grants: Vec<Grant>,
    #[serde(default, rename = "built_in")]
    _built_in: bool,
}

pub(crate) fn grant(grant: &GrantView) -> String {
    let actions = cell(&grant.actions.join(","));
    let (namespaces, environments) = (or_all(&grant.namespaces), or_all(&grant.environments));
    format!("{actions} in namespaces {namespaces}, environments {environments}")
}

pub(crate) async fn run(session: &Session, command: Roles) -> anyhow::Result<()> {
    match command {
        Roles::List => {
            let response = session.client.list_roles(v1::ListRolesRequest::default()).await?;
            let roles: Vec<RoleView> = views(response.items);
            session.output.print(&roles, |roles| roles_table(roles))
        }
        Roles::Get { name } => {
            print(session.client.get_role(v1::GetRoleRequest { name }).await?.role, session.output)
        }
        Roles::Put(args) => {
            if session.global.env.is_some() {
                let reason = "--env is not supported here; specify environments in --grant, such as read@team:prod";
                return Err(Usage(reason.to_owned()).into());
            }
            let client = &session.client;
            let force = args.force.force;
            let role = role(args)?;
            // The role may not exist yet.
            let old = client.get_role(v1::GetRoleRequest { name: role.name.clone() }).await.ok();
            let new = client.put_role(v1::PutRoleRequest { role: Some(role), force }).await?.role;
            let roles = [old.and_then(|old| old.role), new.clone()];
            let [before, after] = roles.map(|role| role.unwrap_or_default().grants);
            warn_about_grants(before, &after);
            print(new, session.output)
        }
        Roles::Delete { name, force } => {
            let request = v1::DeleteRoleRequest { name: name.clone(), force: force.force };
            session.client.delete_role(request).await?;
            say!("deleted role {name}");
            Ok(())
        }
    }
}

fn warn_about_grants(before: Vec<v1::Grant>, after: &[v1::Grant]) {
    for old in before.into_iter().filter(|old| !after.contains(old)) {
        say!("note: replaced the grant {}", grant(&old.into()));
    }
    let restricted =
        after.iter().filter(|new| !new.namespaces.is_empty() || !new.environments.is_empty());
    for action in restricted.flat_map(|new| &new.actions) {
        if Action::parse(action).is_ok_and(|action| Action::CLUSTER_WIDE.contains(&action)) {
            say!("warning: `{action}` is cluster-wide, so it has no effect in a restricted grant");
        }
    }
}

fn role(args: PutRole) -> anyhow::Result<v1::Role> {
    let PutRole { name, mut description, grants, file, force: _ } = args;
    let grants = match file {
        Some(file) => {
            let parse = |json: &str| document::typed::<RoleFile>(json);
            let role = document::read(&file, None, Layout::Value, FILE_BYTES_MAX, parse)?;
            description = role.description;
            role.grants
        }
        None => grants,
    };
    let grant = |grant: Grant| {
        let Grant { actions, namespaces, environments } = grant;
        v1::Grant { actions, namespaces, environments }
    };
    let grants = grants.into_iter().map(grant).collect();
    Ok(v1::Role { name, description, grants, built_in: false })
}

fn print(role: Option<v1::Role>, output: Output) -> anyhow::Result<()> {
    let role = RoleView::from(role.context("the response is missing the role")?);
    output.print(&role, |role| roles_table(std::slice::from_ref(role)))
}

fn roles_table(roles: &[RoleView]) -> Table {
    let grants = roles.iter().flat_map(|role| role.grants.iter().map(move |grant| (role, grant)));
    let header = ["NAME", "ACTIONS", "NAMESPACES", "ENVIRONMENTS", "DESCRIPTION"];
    table(header, grants, |(role, grant)| {
        [
            cell(&role.name),
            cell(&grant.actions.join(",")),
            or_all(&grant.namespaces),
            or_all(&grant.environments),
            or_dash(&role.description),
        ]
    })
}
