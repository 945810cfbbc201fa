//! Previews or proposes an import instead of writing it.

use llm_config_client::v1;
use llm_config_client::v1::plan_request::{ImportScope, Intent, Write};

use super::plan::{Step, parts};
use crate::commands::{changes, plans};
use crate::output::plan::Preview;
use crate::session::{Session, dry_run};

pub(super) async fn dry_run(
    session: &Session,
    steps: Vec<Step>,
    preview: &mut Preview,
) -> anyhow::Result<()> {
    let parts = parts(steps);
    let mut protected = v1::Plan::default();
    for (index, part) in parts.iter().enumerate() {
        let intent = plans::write(part.iter().map(|step| step.op.clone()).collect());
        let mut plan = plans::try_get(&session.client, intent).await?.unwrap_or_default();
        // A later part can reference the entries that an earlier part writes.
        plan.notices.retain(|notice| index == 0 || notice.kind != "error");
        preview.explain(&plan);
        if plan.needs_approval {
            protected = plan;
        }
    }
    preview.print_dry_run(session.output)?;
    let mut parts = parts.into_iter();
    if let Some(part) = parts.next() {
        let (compare, success) = part.into_iter().map(|step| (step.compare, step.op)).unzip();
        let request = v1::TxnRequest { compare, success, ..Default::default() };
        dry_run::validate(&session.client, request).await?;
    }
    if parts.next().is_some() {
        say!("the import needs multiple transactions; only the first was validated");
    }
    plans::mention_approval(&protected);
    Ok(())
}

/// Proposes the steps. A `scope` withdraws the caller's earlier imports, even without any steps.
pub(super) async fn propose(
    session: &Session,
    steps: Vec<Step>,
    scope: Option<ImportScope>,
    why: &str,
) -> anyhow::Result<()> {
    let success: Vec<_> = steps.into_iter().map(Step::expecting).collect();
    if scope.is_some() {
        let write = Write { operations: success, import_scope: scope, ..Default::default() };
        let request = plans::apply_request(Intent::Write(write));
        let request = v1::ApplyPlanRequest { propose: Some(why.to_owned()), ..request };
        return plans::propose_write(session, request).await;
    }
    if success.is_empty() {
        return plans::print_proposed(session, v1::ApplyPlanResponse::default());
    }
    changes::propose(session, v1::TxnRequest { success, ..Default::default() }, why.to_owned())
        .await
}
