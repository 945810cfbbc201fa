//! The `binding` commands.

use std::collections::HashMap;

use anyhow::{Context as _, ensure};
use comfy_table::Table;
use llm_config_api_types::BindingView;
use llm_config_client::v1;

use super::tokens::{environments, expiry};
use crate::args::{Bindings, CreateBinding, PutBinding};
use crate::error::Usage;
use crate::output::view::views;
use crate::output::{cell, name, or_all, table};
use crate::session::Session;

pub(crate) async fn run(session: &Session, command: Bindings) -> anyhow::Result<()> {
    match command {
        Bindings::Create(args) => create(session, *args).await,
        Bindings::Put(args) => put(session, *args).await,
        Bindings::Get { name } => {
            let request = v1::GetBindingRequest { name };
            print(session, Some(session.client.get_binding(request).await?), &[])
        }
        Bindings::List => {
            let response = session.client.list_bindings(v1::ListBindingsRequest {}).await?;
            let bindings: Vec<BindingView> = views(response.items);
            session.output.print(&bindings, |bindings| bindings_table(bindings))
        }
        Bindings::Delete { name, force } => {
            let request = v1::DeleteBindingRequest { name: name.clone(), force: force.force };
            session.client.delete_binding(request).await?;
            say!("deleted binding {name}");
            Ok(())
        }
    }
}

async fn create(session: &Session, args: CreateBinding) -> anyhow::Result<()> {
    let request = v1::CreateBindingRequest {
        name: args.binding.name,
        user: args.binding.user,
        group: args.binding.group,
        workload: args.binding.workload,
        issuer: args.binding.issuer.issuer,
        roles: args.binding.roles,
        namespaces: args.binding.namespaces,
        environments: environments(session, args.binding.environments)?,
        expires_in_seconds: args.expires_in.map(|time| time.as_secs()),
        claims: unique_claims(&args.binding.claims)?,
        force: args.force.force,
    };
    let response = session.client.create_binding(request).await?;
    print(session, response.binding, &response.notes)
}

async fn put(session: &Session, args: PutBinding) -> anyhow::Result<()> {
    let request = v1::PutBindingRequest {
        name: args.binding.name,
        user: args.binding.user,
        group: args.binding.group,
        workload: args.binding.workload,
        claims: unique_claims(&args.binding.claims)?,
        issuer: args.binding.issuer.issuer,
        roles: args.binding.roles,
        namespaces: args.binding.namespaces,
        environments: environments(session, args.binding.environments)?,
        expires_at: args.expires_at.map(Into::into),
        force: args.force.force,
    };
    let response = session.client.put_binding(request).await?;
    print(session, response.binding, &response.notes)
}

fn unique_claims(pairs: &[(String, String)]) -> anyhow::Result<HashMap<String, String>> {
    let claims: HashMap<_, _> = pairs.iter().cloned().collect();
    ensure!(claims.len() == pairs.len(), Usage("each --claim needs a different name".to_owned()));
    Ok(claims)
}

fn print(session: &Session, binding: Option<v1::Binding>, notes: &[String]) -> anyhow::Result<()> {
    let view = BindingView::from(binding.context("the response is missing the binding")?);
    session.output.print(&view, |view| bindings_table(std::slice::from_ref(view)))?;
    for note in notes {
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
