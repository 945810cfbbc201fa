//! The `rollback` command, which restores a version of one entry.

use anyhow::{Context as _, bail, ensure};
use llm_config_client::v1::plan_request::{self, Intent};
use llm_config_client::v1::txn_op::Op;
use llm_config_client::{Client, v1};
use tokio::time::timeout;

use crate::args::Rollback;
use crate::commands::clients::{self, Written};
use crate::commands::entries;
use crate::commands::plans::{self, fallback, report};
use crate::error::Usage;
use crate::output::view::EntryView;
use crate::output::{effects, name, one_line};
use crate::session::hints::{self, Lookup, NOTE_TIMEOUT};
use crate::session::{Session, dry_run, permissions, stored};

const NO_EARLIER_VALUE: &str =
    "the entry had no value before its latest version; to undo that version, use `delete`";

pub(crate) async fn run(session: &Session, args: Rollback) -> anyhow::Result<()> {
    let request = v1::RollbackRequest {
        namespace: args.target.namespace.clone(),
        key: args.target.key.clone(),
        environment: session.global.environment(),
        version: args.version.unwrap_or_default(),
        comment: args.write.comment.text.clone(),
        expected_version: args.write.expected_version,
        idempotency_key: args.write.idempotency_key.clone(),
    };
    if args.version.is_none() {
        ensure!(
            request.idempotency_key.is_empty(),
            Usage(
                "--idempotency-key requires VERSION, because a retry would choose another version"
                    .to_owned()
            )
        );
        return undo(session, request, args).await;
    }
    if args.dry_run {
        return preview(session, request).await;
    }
    if let Some(why) = args.propose.why {
        return propose(session, request, why).await;
    }
    let result = session.client.rollback(request.clone()).await;
    let entry =
        hints::explain_missing(session, result, (&request.namespace, &request.key), Lookup::Write)
            .await?;
    let (written, is_secret) = (Written::from(&entry), entry.secret);
    entries::print_entry(EntryView::new(entry)?, session.output)?;
    report::aborted_rollouts(&report::revision(session, &written).await);
    if is_secret {
        // The rollback has succeeded, so a failed check must not fail the command.
        let _ =
            timeout(NOTE_TIMEOUT, Box::pin(warn_if_unvalidated(&session.client, request))).await;
    }
    clients::wait(session, written, args.wait).await
}

/// Warns if a restored secret wasn't checked against its schema. Only a plan reports that.
async fn warn_if_unvalidated(client: &Client, request: v1::RollbackRequest) -> anyhow::Result<()> {
    let caller = client.who_am_i(v1::WhoAmIRequest {}).await?;
    let allows =
        |action| permissions::allows(&caller, action, &request.namespace, &request.environment);
    // With `reveal`, the plan would validate the secret again, and add an audit record.
    if allows("read") && !allows("reveal") {
        let request = v1::RollbackRequest { expected_version: None, ..request };
        report::advice(&plans::get(client, intent(&request)).await?, &["schema"]);
    }
    Ok(())
}

/// Previews, proposes or applies the undo of the entry's latest version.
async fn undo(
    session: &Session,
    request: v1::RollbackRequest,
    args: Rollback,
) -> anyhow::Result<()> {
    let intent =
        Intent::Rollback(plan_request::Rollback { previous: true, ..plan_fields(&request) });
    let result = plans::get(&session.client, intent.clone()).await;
    let plan =
        hints::explain_missing(session, result, (&request.namespace, &request.key), Lookup::Write)
            .await?;
    let Some(planned) = first_write(&plan) else {
        // A plan omits the entries that the caller can't read. Reading the entry reports the denial.
        stored::get(&session.client, &(request.namespace, request.key, request.environment), None)
            .await?;
        bail!("the entry's latest version didn't change the served value; nothing was written");
    };
    let inherits_value = plan
        .effects
        .iter()
        .any(|effect| effect.key == request.key && effects::stable(effect)[1].is_some());
    // This command has no confirmation, so it never leaves applications without a value.
    ensure!(!planned.deleted || inherits_value, NO_EARLIER_VALUE);
    if args.dry_run {
        plans::dry_run(session, &plan)?;
    }
    if let Some(conflict) = plans::notices(&plan, "conflict").first() {
        bail!(
            "nothing was written, because {} {}",
            name(&conflict.key),
            one_line(&conflict.message)
        );
    }
    if args.dry_run {
        if !plan.missing_permission.is_empty() {
            check_permission(&session.client, plan).await?;
        }
        return Ok(());
    }
    let apply = v1::ApplyPlanRequest {
        fingerprint: plan.fingerprint.clone(),
        comment: request.comment,
        propose: args.propose.why,
        ..plans::apply_request(intent)
    };
    let applied = session.client.apply_plan(apply).await?;
    if applied.proposal.is_some() {
        report::warnings(&plan);
        return plans::print_proposed(session, applied);
    }
    let entry = applied.plan.as_ref().and_then(first_write);
    let entry = entry.context("the entry was rolled back, but you can no longer read it")?;
    entries::print_entry(EntryView::new(entry.clone())?, session.output)?;
    report::print(&plan, applied.revision);
    report::warnings(&plan);
    if entry.deleted {
        report::inherited_value(&plan);
    }
    report::aborted_rollouts(&plan);
    clients::wait(session, entry.into(), args.wait).await
}

/// Returns the new version of the entry. The other writes abort its rollouts.
fn first_write(plan: &v1::Plan) -> Option<&v1::Entry> {
    plan.writes.first()?.after.as_ref()
}

fn plan_fields(request: &v1::RollbackRequest) -> plan_request::Rollback {
    plan_request::Rollback {
        namespace: request.namespace.clone(),
        key: request.key.clone(),
        environment: request.environment.clone(),
        version: request.version,
        expected_version: request.expected_version,
        previous: false,
    }
}

fn intent(request: &v1::RollbackRequest) -> Intent {
    Intent::Rollback(plan_fields(request))
}

async fn preview(session: &Session, request: v1::RollbackRequest) -> anyhow::Result<()> {
    let client = &session.client;
    let (plan, is_checked) = match plans::try_get(client, intent(&request)).await? {
        Some(plan) if !plan.writes.is_empty() => (plan, true),
        _ => {
            let op = Some(Op::Set(fallback::rollback(client, request).await?));
            (plans::of_operations(client, &[v1::TxnOp { op }]).await?, false)
        }
    };
    plans::dry_run(session, &plan)?;
    if is_checked && plan.missing_permission.is_empty() {
        return Ok(());
    }
    check_permission(client, plan).await
}

/// Fails unless the caller is allowed to write or propose the restored value.
async fn check_permission(client: &Client, plan: v1::Plan) -> anyhow::Result<()> {
    let mut versions = plan.writes.into_iter().filter_map(|write| write.after);
    let Some(old) = versions.find(|entry| !entry.secret && !entry.deleted) else { return Ok(()) };
    let success =
        vec![dry_run::set((&old.namespace, &old.key, &old.environment), old.value, false)];
    dry_run::validate(client, v1::TxnRequest { success, ..Default::default() }).await
}

async fn propose(
    session: &Session,
    request: v1::RollbackRequest,
    why: String,
) -> anyhow::Result<()> {
    let apply = v1::ApplyPlanRequest {
        comment: request.comment.clone(),
        propose: Some(why),
        idempotency_key: request.idempotency_key.clone(),
        ..plans::apply_request(intent(&request))
    };
    let applied = session.client.apply_plan(apply).await?;
    applied.plan.iter().for_each(report::warnings);
    plans::print_proposed(session, applied)
}
