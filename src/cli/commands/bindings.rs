//! The `binding` commands.

use std::collections::HashMap;

use anyhow::{Context as _, ensure};
use comfy_table::Table;
use llm_config_api_types::BindingView;
use llm_config_client::v1;

use super::tokens::{environments, expiry};
use crate::args::{Bindings, CreateBinding};
use crate::error::Usage;
use crate::output::view::views;
use crate::output::{cell, name, or_all, table};
use crate::session::Session;

pub(crate) async fn run(session: &Session, command: Bindings) -> anyhow::Result<()> {
    match command {
        Bindings::Create(args) => create(session, *args).await,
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
    let (client, claims) =
        (session.forced(args.force.force), HashMap::from_iter(args.claims.clone()));
    ensure!(
        claims.len() == args.claims.len(),
        Usage("each --claim needs a different name".to_owned())
    );
    let response = if claims.is_empty() {
        client.create_binding(request).await?
    } else {
        let request = v1::CreateWorkloadBindingRequest { binding: Some(request), claims };
        client.create_workload_binding(request).await?
    };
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
        let claims = binding.claims.iter().map(|(claim, value)| format!(", {claim}={value}"));
        [
            name(&binding.name),
            name(&(grantee + &claims.collect::<String>())),
            cell(&binding.roles.join(",")),
            or_all(&binding.namespaces),
            or_all(&binding.environments),
            expiry(&binding.expires_at),
            cell(&binding.issuer),
        ]
    })
}
