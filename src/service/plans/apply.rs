//! Applies a plan in one transaction, or submits it as one proposal.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use llm_config_domain::effects::{Point, version_at};
use llm_config_domain::{
    Action, AuditKind, Command, Delete, Need, Operation, Outcome, Rollback, Txn, TxnOp, TxnResult,
    UNREACHABLE_VERSION, ValueOrigin, applied_at,
};
use serde_json::json;

use super::draft::Draft;
use super::notices::{self, NoticeKind};
use super::requests::{AppliedPlan, ApplyOptions, Intent, KeyFilter, Plan, Promotion};
use super::supersede::Successor;
use super::{Prepared, import};
use crate::approvals::advisory;
use crate::approvals::author_plan::AuthorPlan;
use crate::approvals::stored::Purpose;
use crate::core::Commit;
use crate::error::{Result, ServiceError};
use crate::proposals::PlanContext;
use crate::request::{ReadOptions, Target, named};
use crate::write::requests::{RollbackRequest, SetAnswer};
use crate::write::with_idempotency_key;
use crate::{Context, Service};

impl Service {
    /// Plans the intent from the latest state, and commits or proposes all of it or nothing. Fails if
    /// the plan has an error, a conflict without `force`, or another fingerprint than the reviewed one.
    pub async fn apply_plan(
        &self,
        context: &Context,
        mut intent: Intent,
        options: ApplyOptions,
    ) -> Result<AppliedPlan> {
        // With a fingerprint, `force` only accepts the conflicts of the plan that the user reviewed.
        if let Intent::RevertTo { restore_rotated, .. } = &mut intent
            && options.force
            && options.fingerprint.is_none()
        {
            *restore_rotated = true;
        }
        let work = async {
            let identity = self.plan_identity(context, &intent, &options).await?;
            let mut applied = self.run_plan(context, &intent, &options, &identity).await?;
            if applied.replayed {
                let past = applied.proposal.as_ref().map(|change| change.address(change.id()));
                let past = past.transpose()?.map(|address| Intent::Proposal(Target::of(&address)));
                let past = past.unwrap_or(Intent::Revision(applied.revision));
                let plan = self.plan(context, past, &ReadOptions::default()).await;
                let unknown = |reason| ServiceError::OutcomeUnknown { reason, idempotent: true };
                applied.plan = plan.map_err(|error| unknown(error.to_string()))?;
            }
            if options.propose.is_some()
                && let Some(successor) = Successor::of(&intent)?
            {
                let withdrawn =
                    self.withdraw_superseded(context, &successor, applied.proposal.as_ref());
                applied.plan.supersedes = withdrawn.await?;
            }
            // A caller who has just lost access must still learn that the plan was applied.
            let plan = self.readable_part(context, applied.plan).unwrap_or_default();
            Ok(AppliedPlan { plan, ..applied })
        };
        match &intent {
            // Dashboards count a rollback as such, whether the client or the plan chose its version.
            Intent::Rollback { target, version: None, .. } if options.propose.is_none() => {
                self.counted_in(context, "rollback", named(&target.environment), work.boxed()).await
            }
            _ => self.counted(context, "plan_apply", work.boxed()).await,
        }
    }

    /// Writes a version again, and aborts the rollouts that would hide it. This never has a conflict.
    pub async fn rollback(&self, context: &Context, request: RollbackRequest) -> Result<SetAnswer> {
        let env_label = named(&request.target.environment);
        let work = async {
            let RollbackRequest { target, version, expected_version, comment, .. } = request;
            let address = target.parse()?;
            let operation = Operation::Rollback(Rollback {
                address: address.clone(),
                version,
                expected_version,
                comment: comment.clone(),
                resealed: None,
            });
            self.authorize(context, &advisory::needs(&operation)).await?;
            let identity = self.command(context, operation, request.idempotency_key)?;
            identity.validate()?;
            let intent = Intent::Rollback { target, version: Some(version), expected_version };
            let options = ApplyOptions { comment, ..ApplyOptions::default() };
            let applied = self.run_plan(context, &intent, &options, &identity).await;
            let AppliedPlan { plan, revision, replayed, .. } =
                applied.map_err(|error| error.replace_in_paths("/success/0/value", ""))?;
            let entry = match plan.writes.into_iter().next() {
                Some(write) => write.after,
                None => version_at(&self.replica().view(), &address, Point::Revision(revision))?
                    .ok_or(ServiceError::RevisionCompacted { oldest_revision: revision + 1 })?
                    .into(),
            };
            Ok(SetAnswer { entry, created: false, revision, replayed })
        };
        self.counted_in(context, "rollback", env_label, work.boxed()).await
    }

    /// Returns a command whose request ID tells a retry from a reused idempotency key. The digest is
    /// replicated, so this encoding must never change.
    async fn plan_identity(
        &self,
        context: &Context,
        intent: &Intent,
        options: &ApplyOptions,
    ) -> Result<Command> {
        let mut draft = Draft::default();
        let fields = match intent.clone() {
            Intent::Write { operations, compare, import_scope, options: write_options } => {
                draft = Draft { options: write_options, ..Draft::parse(operations, compare)? };
                let action = |need: &Need| {
                    if write_options.import.is_some() {
                        // Only the values that differ need more, which `check_applicable` checks.
                        Action::Read
                    } else if options.propose.is_some() {
                        Action::Propose
                    } else {
                        need.action()
                    }
                };
                let needs = draft
                    .needs
                    .iter()
                    .filter_map(|need| Some(Need::at(action(need), &need.address()?)));
                self.authorize(context, &Vec::from_iter(needs)).await?;
                let scope = import_scope.map(|scope| [scope.keys, scope.replaced_prefixes]);
                match write_options.import {
                    None => json!([draft.choices, scope]),
                    Some(rules) => json!([draft.choices, scope, rules.detect_secrets]),
                }
            }
            Intent::Rollback { target, version, expected_version } => {
                json!([target.namespace, target.key, target.environment, version, expected_version])
            }
            Intent::Promote(Promotion {
                namespace,
                from,
                to,
                keys,
                prefix,
                prune,
                exclude,
                ..
            }) => {
                if exclude.is_empty() {
                    json!([namespace, from, to, keys, prefix, prune])
                } else {
                    json!([namespace, from, to, keys, prefix, prune, exclude])
                }
            }
            Intent::Revert { revision, namespace, filter: KeyFilter { keys, exclude } } => {
                json!([revision, namespace, keys, exclude])
            }
            Intent::RevertTo { namespace, environment, point, filter, .. } => {
                let point = match point {
                    Point::Revision(at) => ("revision", at),
                    Point::Time(at) => ("time", at),
                };
                json!([namespace, environment, point, filter.keys, filter.exclude])
            }
            _ => return Err(ServiceError::invalid("plan", "this kind of plan can't be applied")),
        };
        // A script that is run again computes a new fingerprint, but is still a retry.
        let fields = json!([fields, options.comment, options.propose]).to_string();
        let detects_secret = import::detects_secret(&draft);
        let command = self.command(context, Operation::Txn(draft.txn), None)?;
        let key = options.idempotency_key.clone();
        // Anyone who can read the log could brute-force a plain digest of a secret.
        let has_secrets = self.secrets_in(&command.operation, &draft.choices)?.contains(&true);
        if !has_secrets && !detects_secret {
            return Ok(with_idempotency_key(command, key, &[&fields]));
        }
        let parts: [&[u8]; 2] = [&command.content(), fields.as_bytes()];
        Ok(Command { request: self.secret_request_id(context, key, &parts).await?, ..command })
    }

    /// Plans and commits until no concurrent write interferes. The plan of a replay is empty.
    async fn run_plan(
        &self,
        context: &Context,
        intent: &Intent,
        options: &ApplyOptions,
        identity: &Command,
    ) -> Result<AppliedPlan> {
        loop {
            self.catch_up(context.deadline).await?;
            let prepared = self.prepare(context, intent, Some(options)).await;
            // Check this last, because an earlier attempt can be applied while the plan is computed.
            if let Some(revision) = applied_at(&self.replica().view(), identity)? {
                let proposal = options.propose.as_ref().map(|_| self.proposed_at(revision));
                let proposal = proposal.transpose()?;
                return Ok(AppliedPlan {
                    plan: Plan::default(),
                    proposal,
                    revision,
                    replayed: true,
                });
            }
            let mut prepared = prepared?;
            self.check_applicable(context, &prepared, options).await?;
            let mut proposal = None;
            let mut revision = prepared.plan.revision;
            let txn = &prepared.draft.txn;
            match (txn.success.first(), &options.propose) {
                (None, _) => {}
                (Some(first), Some(why)) => {
                    let plan = plan_context(&prepared.draft);
                    let txn = &self.encrypted(context, txn, &prepared.is_secret).await?;
                    let change =
                        self.propose_txn(context, first.address(), why, txn, plan, identity);
                    let change = change.await?;
                    revision = change.entry.revision;
                    proposal = Some(change);
                }
                (Some(_), None) => {
                    match self.commit_plan(context, intent, &prepared, options, identity).await? {
                        Some(commit) => revision = record(&mut prepared.plan, commit),
                        None if Instant::now() < context.deadline => continue,
                        None => return Err(ServiceError::overloaded("the entries keep changing")),
                    }
                }
            }
            return Ok(AppliedPlan { plan: prepared.plan, proposal, revision, replayed: false });
        }
    }

    /// Validates and encrypts the secrets in a transaction that is about to be proposed.
    async fn encrypted(&self, context: &Context, txn: &Txn, is_secret: &[bool]) -> Result<Txn> {
        let mut operation = Operation::Txn(txn.clone());
        if is_secret.contains(&true) {
            self.check_write(context, &operation).await?;
            operation = self.sealed(context, operation, is_secret).await?;
        }
        let Operation::Txn(txn) = operation else {
            return Err(ServiceError::internal("not a transaction"));
        };
        Ok(txn)
    }

    async fn check_applicable(
        &self,
        context: &Context,
        Prepared { plan, draft, failure, .. }: &Prepared,
        options: &ApplyOptions,
    ) -> Result<()> {
        if options.propose.is_none() {
            self.authorize(context, &draft.needs).await.map_err(explain_abort)?;
        } else if let Some(first) = draft.txn.success.first() {
            let needs =
                [Action::Read, Action::Propose].map(|action| Need::at(action, first.address()));
            self.authorize(context, &needs).await?;
            if let Some(error) = &plan.cannot_propose {
                return Err(error.clone());
            }
        }
        check_confirmed(plan, options)?;
        // The commit reports other failures itself, but would mistake these for concurrent writes.
        match failure {
            Some(
                error @ (ServiceError::VersionConflict { .. } | ServiceError::NotFound { .. }),
            ) => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Returns `None` if the state changed concurrently.
    async fn commit_plan(
        &self,
        context: &Context,
        intent: &Intent,
        prepared: &Prepared,
        options: &ApplyOptions,
        identity: &Command,
    ) -> Result<Option<Commit>> {
        let Prepared { draft, is_secret, basis, .. } = prepared;
        let context = &context.based_on(basis.clone());
        let txn = &rejecting_failed_comparison(draft.txn.clone());
        let kind = audit_kind(intent, prepared);
        let build = || async {
            let values = self.for_validation(context, txn).await?;
            let check = self.check_values(context, &values).await?;
            let mut operation =
                self.sealed(context, Operation::Txn(txn.clone()), is_secret).await?;
            if is_single(&draft.txn) {
                operation =
                    unwrap_single(operation, kind, draft.restored_version, &options.comment);
            }
            Ok((self.valid_command(context, operation, identity.request.clone())?, check))
        };
        let commit = self.submit_conditional(context, build).await?;
        if let Some(commit) = &commit {
            self.changed(kind, commit);
            if is_secret.contains(&true) && draft.origin != ValueOrigin::Undo {
                self.metrics.secret_access("write");
            }
        }
        Ok(commit)
    }
}

fn plan_context(draft: &Draft) -> PlanContext {
    let purpose = match draft.origin {
        ValueOrigin::Undo => Some(Purpose::Restore),
        ValueOrigin::Edit | ValueOrigin::Promotion => {
            draft.import.as_ref().map(|import| import.purpose())
        }
    };
    let author_plan = AuthorPlan {
        promoted_from: draft.promoted_from.map(|from| from.to_string()),
        notices: notices::to_stored(&draft.notices),
        ..AuthorPlan::default()
    };
    PlanContext { purpose, author_plan }
}

/// Returns the type of the audit record for a plan that has writes.
fn audit_kind(intent: &Intent, prepared: &Prepared) -> AuditKind {
    let Prepared { draft, basis, .. } = prepared;
    if is_single(&draft.txn) {
        match (intent, &draft.txn.success[0]) {
            (Intent::Write { .. }, TxnOp::Set(_)) => return AuditKind::ConfigSet,
            (Intent::Write { .. } | Intent::Rollback { .. }, TxnOp::Delete(_)) => {
                return AuditKind::ConfigDelete;
            }
            _ if draft.restored_version.is_some() => return AuditKind::ConfigRollback,
            _ => {}
        }
    }
    if basis.is_rollback() { AuditKind::ConfigRollback } else { AuditKind::ConfigTxn }
}

/// Fails unless the plan is the reviewed one, has no errors, and its conflicts are accepted.
pub(super) fn check_confirmed(plan: &Plan, options: &ApplyOptions) -> Result<()> {
    if options.fingerprint.as_ref().is_some_and(|seen| *seen != plan.fingerprint) {
        return Err(plan_changed());
    }
    if let Some(error) = plan.notices.iter().find(|notice| notice.kind == NoticeKind::Error) {
        return Err(ServiceError::invalid("plan", error.to_string()));
    }
    if !options.force
        && let Some(first) = plan.conflicts().next()
    {
        let count = plan.conflicts().count();
        let reason = format!("conflict 1 of {count}: {first}; use `force` to proceed anyway");
        return Err(ServiceError::PlanConflict { reason });
    }
    Ok(())
}

pub(super) fn plan_changed() -> ServiceError {
    let reason = "the plan has changed since you reviewed it; review it again".into();
    ServiceError::PlanConflict { reason }
}

fn is_single(txn: &Txn) -> bool {
    txn.success.len() == 1 && txn.compare.is_empty()
}

/// Adds a failure branch that can never succeed. A failed comparison would otherwise be stored as the
/// result for the idempotency key, whereas a rejection lets the request try again.
fn rejecting_failed_comparison(mut txn: Txn) -> Txn {
    if let Some(compare) = txn.compare.first() {
        txn.failure.push(TxnOp::Delete(Delete {
            address: compare.address.clone(),
            expected_version: Some(UNREACHABLE_VERSION),
            comment: String::new(),
        }));
    }
    txn
}

/// Replaces a transaction with its only write, so that it is audited as `kind`.
fn unwrap_single(
    operation: Operation,
    kind: AuditKind,
    restored_version: Option<u64>,
    comment: &str,
) -> Operation {
    let Operation::Txn(txn) = &operation else { return operation };
    match (kind, txn.success[0].clone(), restored_version) {
        (AuditKind::ConfigSet, TxnOp::Set(set), _) => Operation::Set(set),
        (AuditKind::ConfigDelete, TxnOp::Delete(delete), _) => Operation::Delete(delete),
        (AuditKind::ConfigRollback, TxnOp::Set(set), Some(version)) => {
            Operation::Rollback(Rollback {
                address: set.address,
                version,
                expected_version: set.expected_version,
                comment: comment.to_owned(),
                resealed: set.value.sealed().cloned(),
            })
        }
        _ => operation,
    }
}

/// Replaces the planned versions with the stored ones, and returns their revision.
fn record(plan: &mut Plan, commit: Commit) -> u64 {
    let results = match commit.outcome {
        Outcome::Txn { results, .. } => results,
        Outcome::Set { entry, .. } | Outcome::RolledBack { entry } => vec![TxnResult::Set(entry)],
        Outcome::Deleted { entry } => vec![TxnResult::Delete(entry)],
        _ => Vec::new(),
    };
    for (write, result) in plan.writes.iter_mut().zip(&results) {
        if let TxnResult::Set(entry) | TxnResult::Delete(entry) = result {
            write.after = Arc::clone(entry);
        }
    }
    commit.revision
}

fn explain_abort(mut error: ServiceError) -> ServiceError {
    if let ServiceError::PermissionDenied { reason, action: Some(Action::Abort) } = &mut error {
        reason.push_str("; a rollout there would hide the restored value, so it must be aborted");
    }
    error
}
