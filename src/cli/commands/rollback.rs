//! The `rollback` command, which restores a version of one entry.

use anyhow::{bail, ensure};
use llm_config_client::v1;
use llm_config_client::v1::plan_request::{self, Intent};
use llm_config_client::v1::txn_op::Op;

use crate::args::{Consistency, Rollback, Target};
use crate::commands::clients::{self, Written};
use crate::commands::plans::{self, fallback, report};
use crate::commands::{changes, entries};
use crate::error::{Usage, is_unimplemented};
use crate::output::view::EntryView;
use crate::session::hints::{self, Lookup};
use crate::session::{Session, dry_run};

pub(crate) async fn run(session: &Session, args: Rollback) -> anyhow::Result<()> {
    let (version, current) = match args.version {
        Some(version) => (version, None),
        None if !args.write.idempotency_key.is_empty() => bail!(Usage(
            "--idempotency-key requires VERSION, because a retry would choose another version"
                .to_owned()
        )),
        None => previous(session, &args.target).await?,
    };
    let request = v1::RollbackRequest {
        namespace: args.target.namespace,
        key: args.target.key,
        environment: session.global.environment(),
        version,
        comment: args.write.comment.text,
        expected_version: args.write.expected_version.or(current),
        idempotency_key: args.write.idempotency_key,
    };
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
    let written = Written::from(&entry);
    entries::print_entry(EntryView::new(entry)?, session.output)?;
    report::aborted_rollouts(&report::revision(session, &written).await);
    clients::wait(session, written, args.wait).await
}

/// Returns the version before the latest one, and the version that the entry must still have.
async fn previous(session: &Session, target: &Target) -> anyhow::Result<(u64, Option<u64>)> {
    let (namespace, key) = (target.namespace.clone(), target.key.clone());
    let (environment, read) =
        (session.global.environment(), Some(Consistency::Linearizable.options()));
    let request =
        v1::HistoryRequest { namespace, key, environment, limit: 2, read, ..Default::default() };
    let result = session.client.history(request).await;
    let page =
        hints::explain_missing(session, result, (&target.namespace, &target.key), Lookup::Write)
            .await?;
    match &page.items[..] {
        [latest, previous] if !previous.deleted => {
            Ok((previous.version, Some(if latest.deleted { 0 } else { latest.version })))
        }
        // The version number doesn't identify a new entry, because numbers jump after a restore.
        [latest] if latest.deleted || latest.created_at != latest.updated_at => {
            bail!(
                "the entry's previous version is no longer retained; use `set` to change its value"
            )
        }
        _ => bail!(
            "the entry had no value before its latest version; to undo that version, use `delete`"
        ),
    }
}

fn intent(request: v1::RollbackRequest) -> Intent {
    let v1::RollbackRequest { namespace, key, environment, version, expected_version, .. } =
        request;
    Intent::Rollback(plan_request::Rollback {
        namespace,
        key,
        environment,
        version,
        expected_version,
    })
}

async fn preview(session: &Session, request: v1::RollbackRequest) -> anyhow::Result<()> {
    let client = &session.client;
    let (plan, is_checked) = match plans::try_get(client, intent(request.clone())).await? {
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
    // Other callers must be allowed to write or propose the value.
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
        propose: Some(why.clone()),
        idempotency_key: request.idempotency_key.clone(),
        ..plans::apply_request(intent(request.clone()))
    };
    match session.client.apply_plan(apply).await.map_err(anyhow::Error::new) {
        Err(error) if is_unimplemented(&error) => {
            let set = fallback::rollback(&session.client, request.clone()).await?;
            ensure!(set.secret.is_none(), "proposals cannot contain secrets");
            changes::propose(session, changes::single(Op::Set(set), request.idempotency_key), why)
                .await
        }
        applied => plans::print_proposed(session, applied?),
    }
}
