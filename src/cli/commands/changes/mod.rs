//! The `change` command and the `--propose` option, which manage proposals.

mod review;

use anyhow::ensure;
use comfy_table::ColumnConstraint;
use llm_config_api_types::Change;
use llm_config_client::v1::plan_request::{Intent, Write};
use llm_config_client::v1::txn_op::Op;
use llm_config_client::{Client, Environment, proposal, v1};

use crate::args::{ChangeTarget, Changes, Consistency, Decide, Format, Inherited, ListScope, Wait};
use crate::commands::clients::{self, Written};
use crate::commands::plans::{self, report};
use crate::error::{Usage, WaitFailed, rejection};
use crate::output::proposal::{missing_approvals, print_pending, state};
use crate::output::view::views;
use crate::output::{self, cell, name, one_line, table};
use crate::session::Session;
use crate::session::hints::{self, NOTE_TIMEOUT};
use crate::session::pagination::{self, PAGE_LIMIT};
use review::format_header;

pub(crate) use review::{plan, review, rollout};

pub(crate) async fn run(session: &Session, command: Changes) -> anyhow::Result<()> {
    match command {
        Changes::List(scope) => list(session, scope).await,
        Changes::Show(target) => show(session, target).await,
        Changes::Approve { decision, dry_run: true, .. } => dry_run(session, decision.target).await,
        Changes::Approve { decision, wait, .. } => approve(session, decision, wait).await,
        Changes::Decline(args) => {
            let pending = find_target(session, args.target.clone()).await?;
            decide(session, pending, args, "decline").await.map(drop)
        }
    }
}

/// Submits a transaction as a proposal.
pub(crate) async fn propose(
    session: &Session,
    txn: v1::TxnRequest,
    why: String,
) -> anyhow::Result<()> {
    let request =
        proposal(txn.clone(), why).map_err(|error| Usage(format!("--propose: {error}")))?;
    let is_secret = |op: &v1::TxnOp| matches!(&op.op, Some(Op::Set(set)) if set.secret());
    if txn.success.iter().any(is_secret) {
        let write = Write { operations: txn.success, compare: txn.compare, ..Default::default() };
        let request = v1::ApplyPlanRequest {
            propose: Some(request.comment),
            idempotency_key: txn.idempotency_key,
            ..plans::apply_request(Intent::Write(write))
        };
        return plans::propose_write(session, request).await;
    }
    print_proposed(session, session.client.propose(request).await?).await
}

/// Prints a new proposal and its warnings.
pub(crate) async fn print_proposed(session: &Session, proposal: v1::Change) -> anyhow::Result<()> {
    let change = Change::from(proposal);
    print_pending(session.output, &change, true)?;
    report::proposal(session, &change).await;
    Ok(())
}

/// Wraps a single operation in a transaction.
pub(crate) fn single(op: Op, idempotency_key: String) -> v1::TxnRequest {
    let success = vec![v1::TxnOp { op: Some(op) }];
    v1::TxnRequest { success, idempotency_key, ..Default::default() }
}

/// Converts a set request to a transaction.
pub(crate) fn txn_from_set(request: v1::SetRequest) -> v1::TxnRequest {
    let set = v1::txn_op::Set {
        namespace: request.namespace,
        key: request.key,
        environment: request.environment,
        value: request.value,
        description: request.description,
        tags: request.tags,
        comment: request.comment,
        expected_version: request.expected_version,
        secret: request.secret,
    };
    single(Op::Set(set), request.idempotency_key)
}

/// Returns the pending proposals in a namespace and its children, oldest first. If `root` is empty,
/// returns those of all namespaces, and an empty `environment` matches all environments.
pub(crate) async fn pending(
    client: &Client,
    root: &str,
    environment: &str,
    inherited: Inherited,
) -> anyhow::Result<Vec<Change>> {
    let read = Some(Consistency::Linearizable.options());
    let pending = async |namespace: &str| {
        pagination::all(async |cursor| {
            let (namespace, environment) = (namespace.to_owned(), environment.to_owned());
            let request =
                v1::ListChangesRequest { namespace, environment, limit: PAGE_LIMIT, cursor, read };
            let page = match inherited {
                Inherited::Excluded => client.list_changes(request).await?,
                Inherited::Included => client.list_changes_with_inherited(request).await?,
            };
            Ok((page.items, page.next_cursor))
        })
        .await
    };
    // Request the root separately, so that an invalid name or a missing permission is an error.
    let (mut found, descendants) = match root {
        "" => (Vec::new(), String::new()),
        root => (pending(root).await?, format!("{root}/*")),
    };
    found.extend(pending(&descendants).await?);
    let mut changes: Vec<Change> = views(found);
    changes.sort_by(|a, b| a.proposed_at.cmp(&b.proposed_at));
    Ok(changes)
}

async fn mention_omitted(client: &Client, root: &str, environment: &str) {
    let all = Box::pin(pending(client, root, environment, Inherited::Included));
    let Ok(Ok(all)) = tokio::time::timeout(NOTE_TIMEOUT, all).await else { return };
    let own = Environment::fallback_of(environment)[0];
    let count = all.iter().filter(|change| change.environment != own).count();
    hints::mention_omitted_workflows(count, "proposal", environment);
}

async fn list(session: &Session, scope: ListScope) -> anyhow::Result<()> {
    let inherited = Inherited::for_output(session.output.format, scope.include_inherited);
    let (root, environment) = scope.resolve(&session.global)?;
    let changes = pending(&session.client, &root, &environment, inherited).await?;
    session.output.print(&changes, |changes| {
        let header = ["NAMESPACE", "ENV", "ID", "KEYS", "WAITING FOR", "BY", "PROPOSED", "COMMENT"];
        let mut table = table(header, changes, |change| {
            let keys = output::list(change.operations.iter().map(|op| name(&op.key)));
            let missing = match change.outdated.is_empty() {
                true => missing_approvals(change),
                false => "(outdated)".to_owned(),
            };
            let Change { namespace, environment, id, proposed_by, proposed_at, comment, .. } =
                change;
            [namespace, environment, id, &keys, &missing, proposed_by, proposed_at, comment]
                .map(|text| cell(text))
        });
        let is_uniform =
            !root.is_empty() && changes.iter().all(|change| change.environment == environment);
        if let Some(column) = table.column_mut(1).filter(|_| is_uniform) {
            column.set_constraint(ColumnConstraint::Hidden);
        }
        table
    })?;
    if inherited.omits_from(&environment) {
        mention_omitted(&session.client, &root, &environment).await;
    }
    match environment.as_str() {
        _ if !changes.is_empty() => {}
        "" => say!("no pending proposals"),
        _ => say!("no pending proposals in {environment}; use --env to select another environment"),
    }
    Ok(())
}

async fn dry_run(session: &Session, target: ChangeTarget) -> anyhow::Result<()> {
    let change = find_target(session, target).await?;
    ensure!(change.decision.is_none() && change.outdated.is_empty(), state(&change));
    say!("{}", state(&change));
    // The plan's other fields are about writing directly.
    let v1::Plan { writes, effects, notices, unused_environments, .. } =
        plans::get(&session.client, plans::proposal(&change, true)).await?;
    let plan = v1::Plan { writes, effects, notices, unused_environments, ..Default::default() };
    plans::dry_run(session, &plan)
}

async fn approve(session: &Session, args: Decide, wait: Wait) -> anyhow::Result<()> {
    let pending = find_target(session, args.target.clone()).await?;
    let mut shown = Vec::new();
    if pending.decision.is_none() {
        shown = report::before_approval(session, &pending).await;
    }
    let change = decide(session, pending, args, "approve").await?;
    if change.state != "done" && wait.limit.is_some() {
        return Err(WaitFailed(
            "approval recorded, but the proposal is still pending, so no client has applied it"
                .into(),
        )
        .into());
    }
    if change.state == "done" {
        report::after_approval(session, &written(&change), &shown).await;
    }
    clients::wait(session, written(&change), wait).await
}

/// Returns the entries written by an applied proposal.
pub(crate) fn written(change: &Change) -> Written {
    Written {
        namespace: change.namespace.clone(),
        environment: change.environment.clone(),
        revision: change.revision,
        keys: change.operations.iter().map(|op| (op.key.clone(), op.value.is_some())).collect(),
    }
}

async fn decide(
    session: &Session,
    pending: Change,
    args: Decide,
    decision: &str,
) -> anyhow::Result<Change> {
    let Change { namespace, environment, id, .. } = pending;
    let request = v1::DecideRequest {
        namespace,
        environment,
        id,
        decision: decision.to_owned(),
        comment: args.comment,
        idempotency_key: args.idempotency_key,
    };
    let change = Change::from(session.client.decide(request).await?);
    if change.decision.is_none() {
        for warning in change.approvals.iter().filter_map(|approval| approval.warning.as_deref()) {
            say!("{}", one_line(&review::uncounted(warning)));
        }
    }
    session.output.print_text(&change, |change| state(change) + "\n")?;
    Ok(change)
}

/// Finds a proposal in a namespace's environment, or in an environment that it inherits from.
pub(crate) async fn find(
    client: &Client,
    namespace: &str,
    environment: &str,
    id: &str,
) -> anyhow::Result<Change> {
    let get = async |environment: &str| {
        let [namespace, environment, id] = [namespace, environment, id].map(str::to_owned);
        let read = Some(Consistency::Linearizable.options());
        client.get_change(v1::GetChangeRequest { namespace, environment, id, read }).await
    };
    let mut found = get(environment).await;
    for inherited in Environment::fallback_of(environment).into_iter().skip(1) {
        if found.as_ref().is_err_and(|error| error.is_not_found()) {
            found = get(inherited).await.or(found);
        }
    }
    Ok(found?.into())
}

async fn find_target(session: &Session, target: ChangeTarget) -> anyhow::Result<Change> {
    let (namespace, id) = target.into_parts();
    if let Some(namespace) = namespace {
        // Without --env, the ID determines the environment.
        if session.global.env.is_none() {
            match find(&session.client, "*", "", &id).await {
                Ok(change) if change.namespace == namespace => return Ok(change),
                Err(error) if rejection(&error).is_none() => return Err(error),
                _ => {}
            }
        }
        return find(&session.client, &namespace, &session.global.environment(), &id).await;
    }
    let change = find(&session.client, "*", "", &id).await?;
    if let Some(expected) = &session.global.env {
        let (actual, sources) = (change.environment.as_str(), Environment::fallback_of(expected));
        ensure!(sources.contains(&actual), "proposal {id} is for {actual}, not {}", sources[0]);
    }
    Ok(change)
}

async fn show(session: &Session, target: ChangeTarget) -> anyhow::Result<()> {
    let change = find_target(session, target).await?;
    if session.output.format != Format::Table {
        return session.output.print_text(&change, format_header);
    }
    output::write(&review(&session.client, &change, session.output.paint).await?)
}
