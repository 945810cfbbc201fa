//! The `policy` command, which manages approval policies.

use comfy_table::Table;
use llm_config_api_types::{EffectivePolicyView, PolicyList, PolicyView};
use llm_config_client::{Environment, v1};

use crate::args::{Consistency, Policies};
use crate::output::{cell, one_line, table};
use crate::session::Session;

pub(crate) async fn run(session: &Session, command: Policies) -> anyhow::Result<()> {
    let environment = &*session.checked_environment().await?;
    match command {
        Policies::Set { namespace, approvals, checks, comment, .. } => {
            let request = v1::SetPolicyRequest {
                namespace: namespace.clone(),
                environment: environment.to_string(),
                approvals: Some(approvals),
                checks: checks.iter().map(|name| name.trim().to_owned()).collect(),
                comment,
                ..Default::default()
            };
            session.client.set_policy(request).await?;
            let covered = if environment == "base" { "all environments" } else { environment };
            say!("{namespace} is protected in {covered}");
            match namespace.as_str() {
                "*" => list(session, Some(environment)).await,
                _ => show(session, namespace).await,
            }
        }
        Policies::Show { namespace } => show(session, namespace).await,
        Policies::List => list(session, session.global.env.as_ref().map(|_| environment)).await,
        Policies::Delete { namespace, .. } => {
            let request = v1::DeletePolicyRequest {
                namespace: namespace.clone(),
                environment: environment.to_string(),
                ..Default::default()
            };
            session.client.delete_policy(request).await?;
            say!("deleted the approval policy for {namespace} in {environment}");
            Ok(())
        }
        Policies::ForgetCheck { name } => forget_check(session, name).await,
    }
}

async fn forget_check(session: &Session, name: String) -> anyhow::Result<()> {
    session.client.forget_check(v1::ForgetCheckRequest { name: name.clone() }).await?;
    say!(
        "{name} is now a check only under the policies that list it; see `llm-config policy list`"
    );
    say!("note: elsewhere, a token named {name} counts as a person, unless it is a service token");
    Ok(())
}

async fn show(session: &Session, namespace: String) -> anyhow::Result<()> {
    let request = v1::GetEffectivePolicyRequest {
        namespace,
        environment: session.global.environment(),
        keys: Vec::new(),
        read: Some(Consistency::Linearizable.options()),
    };
    let policy = EffectivePolicyView::from(session.client.get_effective_policy(request).await?);
    for check in &policy.checks {
        let holders = ["token", "workload"].map(|kind| format!("{kind} {check}"));
        if policy.enforced && !holders.iter().any(|name| policy.can_approve.contains(name)) {
            say!(
                "warning: no token or workload binding named {check:?} can approve here, so that check can't pass"
            );
        }
    }
    session.output.print_text(&policy, |policy| {
        let mut text = format!("{} in {}\n", policy.namespace, policy.environment);
        let rows = policy.summary();
        let width = rows.iter().map(|(label, _)| label.len() + 2).max().unwrap_or(0);
        for (label, value) in rows {
            text += &format!("{:<width$}{}\n", format!("{label}:"), one_line(&value));
        }
        text + "\n" + &format_policies(&policy.policies)
    })
}

async fn list(session: &Session, environment: Option<&str>) -> anyhow::Result<()> {
    let request = v1::ListPoliciesRequest { read: Some(Consistency::Linearizable.options()) };
    let mut policies = PolicyList::from(session.client.list_policies(request).await?).items;
    if let Some(environment) = environment {
        policies
            .retain(|policy| Environment::fallback_of(environment).contains(&&*policy.environment));
    }
    session.output.print_text(&policies, |policies| format_policies(policies))
}

fn format_policies(policies: &[PolicyView]) -> String {
    if policies.is_empty() {
        return "No approval policies. Create one with `llm-config policy set`.\n".to_owned();
    }
    let mut text = policy_table(policies).trim_fmt() + "\n";
    let commands = policies.iter().filter_map(|policy| policy.enforce_command(policies));
    let commands: String = commands.map(|command| format!("  {}\n", one_line(&command))).collect();
    if !commands.is_empty() {
        text += "\nAdvisory policies don't prevent direct writes. To enforce them, run:\n";
    }
    text + &commands
}

fn policy_table(policies: &[PolicyView]) -> Table {
    let header = ["NAMESPACE", "ENV", "MODE", "APPROVALS", "CHECKS", "UPDATED BY"];
    table(header, policies, |policy| {
        let PolicyView { namespace, environment, mode, updated_by, .. } = policy;
        let (approvals, checks) = (policy.approvals.to_string(), policy.checks.join(", "));
        [namespace, environment, mode, &approvals, &checks, updated_by].map(|text| cell(text))
    })
}
