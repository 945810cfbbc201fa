//! The `binding` commands.

use anyhow::Context as _;
use comfy_table::Table;
use llm_config_api_types::BindingView;
use llm_config_client::v1;

use super::tokens::{environments, expiry};
use crate::args::{Bindings, CreateBinding};
use crate::output::view::views;
use crate::output::{cell, name, or_all, table};
use crate::session::Session;

pub(crate) async fn run(session: &Session, command: Bindings) -> anyhow::Result<()> {
    match command {
        Bindings::Create(args) => create(session, args).await,
        Bindings::List => {
            let response = session.client.list_bindings(v1::ListBindingsRequest {}).await?;
            let bindings: Vec<BindingView> = views(response.items);
            session.output.print(&bindings, |bindings| bindings_table(bindings))
        }
        Bindings::Delete { name, force } => {
            let request = v1::DeleteBindingRequest { name: name.clone() };
            session.forced(force.force).delete_binding(request).await?;
            say!("deleted binding {name}");
            Ok(())
        }
    }
}

async fn create(session: &Session, args: CreateBinding) -> anyhow::Result<()> {
    let request = v1::CreateBindingRequest {
        name: args.name,
        user: args.user,
        group: args.group,
        workload: args.workload,
        issuer: args.issuer.issuer,
        roles: args.roles,
        namespaces: args.namespaces,
        environments: environments(session, args.environments)?,
        expires_in_seconds: args.expires_in.map(|time| time.as_secs()),
    };
    let response = session.forced(args.force.force).create_binding(request).await?;
    let view = BindingView::from(response.binding.context("the response is missing the binding")?);
    session.output.print(&view, |view| bindings_table(std::slice::from_ref(view)))?;
    for note in response.notes {
        say!("note: {note}");
    }
    Ok(())
}

fn bindings_table(bindings: &[BindingView]) -> Table {
    let header = ["NAME", "APPLIES TO", "ROLES", "NAMESPACES", "ENVIRONMENTS", "EXPIRES", "ISSUER"];
    table(header, bindings, |binding| {
        let subject = binding.subject.as_deref().unwrap_or("has not signed in yet");
        let grantee = match &binding.user_name {
            Some(user) if user != subject => format!("user {user} ({subject})"),
            _ => format!("{} {subject}", binding.kind),
        };
        [
            name(&binding.name),
            name(&grantee),
            cell(&binding.roles.join(",")),
            or_all(&binding.namespaces),
            or_all(&binding.environments),
            expiry(&binding.expires_at),
            cell(&binding.issuer),
        ]
    })
}
