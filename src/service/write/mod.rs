//! Submits commands to the replica, retries commands that were built from stale state, and converts
//! the results.

pub(crate) mod requests;
mod validate;
mod validate_rollout;

use std::sync::Arc;

use llm_config_domain::{
    AuditKind, AuditQuery, Clearance, Command, Entry, Feature, Operation, Outcome, Rejection,
    RequestId, Transition, Txn, TxnOp, TxnResult, UNREACHABLE_VERSION, audit, limits, query,
};
use sha2::{Digest as _, Sha256};

use crate::error::{Result, ServiceError, unexpected};
use crate::schemas::check::SchemaCheck;
use crate::{Context, Service};

pub(crate) struct Commit {
    pub(crate) outcome: Outcome,
    pub(crate) revision: u64,
    pub(crate) replayed: bool,
}

impl Service {
    pub(crate) async fn execute(
        &self,
        context: &Context,
        operation: Operation,
        idempotency_key: Option<String>,
        not_found: String,
    ) -> Result<Commit> {
        self.authorize(context, &operation.needs()).await?;
        let expected_version = match &operation {
            Operation::PutSchema(put) => put.expected_version,
            Operation::DeleteSchema(delete) => delete.expected_version,
            _ => None,
        };
        let command = self.command(context, operation, idempotency_key)?;
        command.validate()?;
        match self.submit(context, command).await? {
            Ok(commit) => Ok(commit),
            Err(rejection) => {
                Err(self.rejected(context, rejection, not_found).await.expecting(expected_version))
            }
        }
    }

    pub(crate) fn command(
        &self,
        context: &Context,
        operation: Operation,
        idempotency_key: Option<String>,
    ) -> Result<Command> {
        let mut origin = context.caller.origin(self.replica().node_id());
        // Older members can't decode a clearance, and nothing is protected until they are upgraded.
        if context.clearance.is_some() && self.supports(Feature::ApprovalPolicies)? {
            origin.clearance.clone_from(&context.clearance);
        }
        let command = Command::new(context.caller.name.to_string(), operation).from_origin(origin);
        if command.size() > limits::COMMAND_BYTES_MAX {
            return Err(ServiceError::too_large("body", limits::COMMAND_BYTES_MAX));
        }
        Ok(match idempotency_key {
            Some(key) => command.with_request_id(key),
            None => command,
        })
    }

    pub(crate) async fn submit(
        &self,
        context: &Context,
        command: Command,
    ) -> Result<Result<Commit, Rejection>> {
        let idempotent = command.request.is_some();
        let next_audit_record = match context.clearance {
            Some(Clearance::Bypass(_)) => Some(query::meta(&self.replica().view())?.audit.next),
            _ => None,
        };
        let result = self.replica().propose(command, context.deadline).await;
        let reply = result.map_err(|error| ServiceError::from_propose_error(error, idempotent))?;
        let (revision, replayed) = (reply.revision, reply.replayed);
        if let Some(sequence) = next_audit_record.filter(|_| !replayed) {
            self.count_bypass(context, sequence);
        }
        Ok(reply.result.map(|outcome| Commit { outcome, revision, replayed }))
    }

    /// Counts the request's bypass, if the state machine recorded one. A bypass reason has no effect
    /// on an unprotected entry. Only the audit records from `sequence` onward can belong to the request.
    fn count_bypass(&self, context: &Context, sequence: u64) {
        let query = AuditQuery {
            kind: Some(AuditKind::PolicyBypass),
            oldest_first: true,
            after: sequence.checked_sub(1),
            limit: limits::PAGE_LIMIT_MAX,
            ..AuditQuery::default()
        };
        let Ok(records) = audit::records(&self.replica().view(), &query) else { return };
        let mut events = records.page.items.into_iter().map(|record| record.event);
        if events.any(|event| event.request_id == *context.caller.request_id) {
            self.inner.metrics.audit_event(AuditKind::PolicyBypass.as_str());
        }
    }

    /// Builds and validates the command for one attempt of `request`.
    pub(crate) fn valid_command(
        &self,
        context: &Context,
        operation: Operation,
        request: Option<RequestId>,
    ) -> Result<Command> {
        let command = Command { request, ..self.command(context, operation, None)? };
        command.validate()?;
        Ok(command)
    }

    /// Runs the retry loop shared by all entry writes. `build` creates a valid command from this
    /// node's state. If that state turns out to be stale (a schema, data key or secret has
    /// changed), the node catches up and rebuilds the command.
    ///
    /// `not_found` provides the message for a `NOT_FOUND` error.
    pub(crate) async fn submit_with_retries<F>(
        &self,
        context: &Context,
        not_found: impl FnOnce() -> String,
        mut build: impl FnMut() -> F,
    ) -> Result<Commit>
    where
        F: Future<Output = Result<(Command, SchemaCheck)>>,
    {
        for _ in 0..ATTEMPTS_MAX {
            let (mut command, check) = build().await?;
            // An invalid command is only submitted if it may be a retry, which must receive the
            // original response.
            let violation = check.reject_or_defer(command.request.is_some())?;
            if check.must_fail {
                force_failure(&mut command.operation);
            }
            let rejection = match self.submit(context, command.checked_by(check.schemas())).await? {
                Ok(commit) => return Ok(commit),
                Err(rejection) => rejection,
            };
            match (rejection, violation) {
                (Rejection::SchemaChanged { .. }, Some(violation)) => return Err(violation),
                (Rejection::VersionConflict { .. } | Rejection::NotFound, Some(violation))
                    if check.must_fail =>
                {
                    return Err(violation);
                }
                (
                    Rejection::SchemaChanged { .. }
                    | Rejection::SealedForOther { .. }
                    | Rejection::EntryIsSecret
                    | Rejection::NeedsReseal { .. }
                    | Rejection::UnknownKey { .. },
                    _,
                ) => self.catch_up(context.deadline).await?,
                (rejection, _) => return Err(self.rejected(context, rejection, not_found()).await),
            }
        }
        Err(ServiceError::overloaded("too many concurrent changes to the entry or its schema"))
    }

    /// Commits a transaction that was built from the current state, counts `events`, and returns
    /// the last entry written. Returns `None` if the state changed concurrently, or if an earlier
    /// attempt of `request` was applied.
    pub(crate) async fn commit_conditional(
        &self,
        context: &Context,
        txn: Txn,
        request: Option<RequestId>,
        events: &[AuditKind],
    ) -> Result<Option<Entry>> {
        // A pause keeps the value, and must also succeed if that value is no longer valid.
        let is_pause = matches!(txn.transition, Some(Transition::Pause(_)));
        let operation = &Operation::Txn(txn);
        self.authorize(context, &operation.needs()).await?;
        let build = || async {
            let check = match is_pause {
                true => SchemaCheck::default(),
                false => self.check_values(context, operation).await?,
            };
            Ok((self.valid_command(context, operation.clone(), request.clone())?, check))
        };
        let commit = match self.submit_with_retries(context, String::new, build).await {
            Ok(commit) if !commit.replayed => commit,
            // An earlier attempt already committed a step, possibly a different one. From here on,
            // errors must not claim that nothing was applied.
            Ok(_) | Err(ServiceError::IdempotencyKeyReused) => {
                let unknown = |error: ServiceError| ServiceError::OutcomeUnknown {
                    reason: error.to_string(),
                    idempotent: true,
                };
                return self.catch_up(context.deadline).await.map(|()| None).map_err(unknown);
            }
            Err(ServiceError::VersionConflict { .. } | ServiceError::NotFound { .. }) => {
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        match &commit.outcome {
            Outcome::Txn { succeeded: false, .. } => Ok(None),
            Outcome::Txn { results, .. }
                if let Some(TxnResult::Set(entry) | TxnResult::Delete(entry)) = results.last() =>
            {
                events.iter().for_each(|kind| self.changed(*kind, &commit));
                Ok(Some(Arc::unwrap_or_clone(entry.clone())))
            }
            other => Err(unexpected(other)),
        }
    }

    /// Converts a state machine rejection to an error, and audits it if access was denied.
    pub(crate) async fn rejected(
        &self,
        context: &Context,
        rejection: Rejection,
        not_found: String,
    ) -> ServiceError {
        let address = match &rejection {
            Rejection::Protected { address, .. } => address.clone(),
            _ => None,
        };
        let error = match rejection {
            Rejection::PermissionDenied { need } => context.caller.missing_permission(&need),
            rejection => ServiceError::from_rejection(rejection, || not_found),
        };
        self.record_state_machine_denial(context, &error, address).await;
        error
    }

    pub(crate) fn changed(&self, kind: AuditKind, commit: &Commit) {
        if !commit.replayed {
            self.inner.metrics.audit_event(kind.as_str());
        }
    }
}

/// Attaches the idempotency key. The digest covers the request rather than the step's command,
/// which depends on the current state.
pub(crate) fn with_idempotency_key(
    request_command: Command,
    key: Option<String>,
    parts: &[&str],
) -> Command {
    let Some(key) = key else { return request_command };
    let digest = Sha256::new_with_prefix(request_command.content()).chain_update(parts.join("\0"));
    request_command.with_request(key, digest.finalize().into())
}

/// Modifies an operation so that it fails regardless of the current state.
fn force_failure(operation: &mut Operation) {
    let never = Some(UNREACHABLE_VERSION);
    match operation {
        Operation::Set(set) => set.expected_version = never,
        Operation::Delete(delete) => delete.expected_version = never,
        Operation::Rollback(rollback) => rollback.expected_version = never,
        Operation::Txn(txn) => {
            for op in txn.success.iter_mut().chain(&mut txn.failure) {
                match op {
                    TxnOp::Set(set) => set.expected_version = never,
                    TxnOp::Delete(delete) => delete.expected_version = never,
                    TxnOp::Get(_) => {}
                }
            }
        }
        _ => {}
    }
}

/// Maximum number of attempts for a write that conflicts with concurrent writes.
pub(crate) const ATTEMPTS_MAX: usize = 8;
