//! Previews and applies plans. The server works out inheritance, rollouts and policies.

pub(crate) mod fallback;
pub(crate) mod report;
pub(crate) mod secrets;
mod wait;

use anyhow::{bail, ensure};
use llm_config_api_types::Change;
use llm_config_client::v1::plan_request::{Intent, Proposal, Write};
use llm_config_client::v1::txn_op::Op;
use llm_config_client::{Client, v1};

use crate::args::{Apply, Consistency};
use crate::error::{at_path, is_too_large};
use crate::output::plan::Preview;
use crate::output::proposal::print_pending;
use crate::output::{self, Paint};
use crate::session::{Session, dry_run};

/// The number of changes that are printed when there is nothing to confirm.
const CHANGES_SHOWN: usize = 20;

fn request(intent: Intent) -> v1::PlanRequest {
    let read = Some(Consistency::Linearizable.options());
    v1::PlanRequest { intent: Some(intent), read, ..Default::default() }
}

pub(crate) fn apply_request(intent: Intent) -> v1::ApplyPlanRequest {
    v1::ApplyPlanRequest { plan: Some(request(intent)), ..Default::default() }
}

pub(crate) fn write(operations: Vec<v1::TxnOp>) -> Intent {
    Intent::Write(Write { operations, ..Default::default() })
}

pub(crate) fn proposal(change: &Change, check_approver: bool) -> Intent {
    let [namespace, environment, id] =
        [&change.namespace, &change.environment, &change.id].map(String::clone);
    Intent::Proposal(Proposal { namespace, environment, id, check_approver })
}

pub(crate) async fn get(client: &Client, intent: Intent) -> anyhow::Result<v1::Plan> {
    Ok(client.get_plan(request(intent)).await?)
}

/// Proposes a write, and prints the proposal. Its reviewers are warned about a stale secret.
pub(crate) async fn propose_write(
    session: &Session,
    mut request: v1::ApplyPlanRequest,
) -> anyhow::Result<()> {
    request.plan.get_or_insert_default().compare_secrets = true;
    let applied = session.client.apply_plan(request).await?;
    applied.plan.iter().for_each(report::warnings);
    report_superseded(&applied, "import");
    print_proposed(session, applied)
}

/// Returns `None` if the change is too large to plan.
pub(crate) async fn try_get(client: &Client, intent: Intent) -> anyhow::Result<Option<v1::Plan>> {
    match get(client, intent).await {
        Err(error) if is_too_large(&error) => Ok(None),
        plan => plan.map(Some),
    }
}

pub(crate) async fn of_operations(
    client: &Client,
    operations: &[v1::TxnOp],
) -> anyhow::Result<v1::Plan> {
    let writes = operations.iter().filter(|op| !matches!(op.op, Some(Op::Get(_)))).count();
    if writes == 0 {
        return Ok(v1::Plan::default());
    }
    match try_get(client, write(operations.to_vec())).await? {
        Some(plan) if plan.writes.len() >= writes => Ok(plan),
        // A plan omits the entries that the caller can't read. Reading them reports the denial.
        _ => fallback::plan(client, operations).await,
    }
}

pub(crate) fn notices<'p>(plan: &'p v1::Plan, kind: &str) -> Vec<&'p v1::Notice> {
    plan.notices.iter().filter(|notice| notice.kind == kind).collect()
}

/// Prints the plan of a transaction's `success` operations, and validates the whole transaction.
pub(crate) async fn dry_run_txn(session: &Session, txn: v1::TxnRequest) -> anyhow::Result<()> {
    let plan = of_operations(&session.client, &txn.success).await?;
    Preview::of(&plan).print_dry_run(session.output)?;
    dry_run::validate(&session.client, txn).await?;
    mention_approval(&plan);
    Ok(())
}

/// Prints a plan. Fails if the plan has errors.
pub(crate) fn dry_run(session: &Session, plan: &v1::Plan) -> anyhow::Result<()> {
    Preview::of(plan).print_dry_run(session.output)?;
    let errors = notices(plan, "error");
    for v1::Notice { key, path, message, .. } in &errors {
        let subject =
            if key.is_empty() { String::new() } else { format!("{key:?}{}: ", at_path(path)) };
        say!("{subject}{message}");
    }
    ensure!(errors.is_empty(), "the server would reject this write");
    if !plan.missing_permission.is_empty() {
        say!("note: {}", plan.missing_permission);
    }
    mention_approval(plan);
    Ok(())
}

pub(crate) fn mention_approval(plan: &v1::Plan) {
    if plan.needs_approval {
        let options =
            if plan.cannot_propose.is_empty() { "--propose or --bypass" } else { "--bypass" };
        say!("note: an approval policy applies, so this write requires {options}");
    }
}

/// What to do if a plan has conflicts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Conflicts {
    Accept,
    Prompt,
    Reject,
}

/// Shows a plan, and then applies or proposes exactly that plan. `plan` must be the result of
/// [`get`] for the same intent.
pub(crate) async fn run(
    session: &Session,
    plan: v1::Plan,
    intent: Intent,
    conflicts: Conflicts,
    args: Apply,
) -> anyhow::Result<()> {
    if args.dry_run {
        dry_run(session, &plan)?;
        if conflicts == Conflicts::Reject {
            accept(&plan, conflicts, plan.needs_approval)?;
        }
        return Ok(());
    }
    let is_routine = matches!(intent, Intent::Promote(_)) && !needs_attention(&plan, conflicts);
    let mut preview = if is_routine { Preview::routine(&plan) } else { Preview::of(&plan) };
    let has_conflicts = !notices(&plan, "conflict").is_empty();
    let limit =
        if has_conflicts && conflicts == Conflicts::Prompt { usize::MAX } else { CHANGES_SHOWN };
    let text = preview.excerpt(Paint::stderr(session.global.color), limit);
    if !text.is_empty() {
        output::say_colored(text.trim_end());
    }
    ensure!(notices(&plan, "error").is_empty(), "the plan has errors; nothing was written");
    let is_proposal = args.delivery.propose.why.is_some();
    let is_cleared = is_proposal || args.delivery.propose.bypass.reason.is_some();
    accept(&plan, conflicts, plan.needs_approval && !is_cleared)?;
    let request = v1::ApplyPlanRequest {
        // The fingerprint limits this to the conflicts that were shown.
        force: has_conflicts,
        fingerprint: plan.fingerprint.clone(),
        comment: args.comment.text,
        propose: args.delivery.propose.why,
        ..apply_request(intent.clone())
    };
    let applied = session.client.apply_plan(request).await?;
    if is_proposal {
        report_superseded(&applied, "command");
        return print_proposed(session, applied);
    }
    preview.revision = Some(applied.revision);
    session.output.print_text(&preview, |_| String::new())?;
    if plan.writes.is_empty() {
        say!("no changes; nothing was written");
    }
    report::print(&plan, applied.revision);
    wait::for_plan(session, plan, intent, applied.revision, &args.delivery.wait).await
}

/// Returns whether a plan has an error, or a conflict other than a routine one that is accepted.
fn needs_attention(plan: &v1::Plan, conflicts: Conflicts) -> bool {
    let is_settled =
        |conflict: &&v1::Notice| conflicts == Conflicts::Accept && conflict.topic == "routine";
    !notices(plan, "error").is_empty() || !notices(plan, "conflict").iter().all(is_settled)
}

fn accept(plan: &v1::Plan, conflicts: Conflicts, needs_approval: bool) -> anyhow::Result<()> {
    let count = notices(plan, "conflict").len();
    let found = output::count(count, "conflict");
    let option = match conflicts {
        _ if count == 0 => return Ok(()),
        Conflicts::Accept => return Ok(()),
        Conflicts::Prompt if output::confirm(&format!("accept {found}?"))? => return Ok(()),
        Conflicts::Prompt => "--yes",
        Conflicts::Reject => "--force",
    };
    if notices(plan, "conflict").iter().any(|notice| notice.topic == "routine") {
        say!(
            "hint: --accept-routine replaces only the values that were promoted, or that the source environment has also served"
        );
    } else if notices(plan, "conflict").iter().all(|notice| !notice.key.is_empty()) {
        say!("hint: to leave a key as it is and apply the rest, pass --exclude KEY");
    }
    let hint = if needs_approval { ". It also needs --propose or --bypass" } else { "" };
    bail!("the plan has {found}; nothing was written. Use {option} to apply it anyway{hint}")
}

fn report_superseded(applied: &v1::ApplyPlanResponse, successor: &str) {
    for id in applied.plan.iter().flat_map(|plan| &plan.supersedes) {
        say!("withdrew proposal {id}, which this {successor} supersedes");
    }
}

/// Prints the proposal. The caller has already shown the plan or its warnings.
pub(crate) fn print_proposed(
    session: &Session,
    applied: v1::ApplyPlanResponse,
) -> anyhow::Result<()> {
    let plan = applied.plan.unwrap_or_default();
    let Some(proposal) = applied.proposal else {
        say!("no changes; nothing was proposed");
        return Ok(());
    };
    let is_new = proposal.revision > plan.revision;
    print_pending(session.output, &proposal.into(), is_new)
}
