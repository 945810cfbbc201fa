//! The write path that entries, proposals and rollouts share. It validates values, and retries
//! commands that were built from stale state.

mod capacity;
pub(crate) mod requests;
mod validate;
mod validate_rollout;

use std::sync::Arc;

use llm_config_domain::{
    AuditKind, CheckedCommand, Command, Entry, Operation, Outcome, Rejection, RequestId,
    Transition, Txn, TxnOp, TxnResult, UNREACHABLE_VERSION,
};
use sha2::{Digest as _, Sha256};

pub(crate) use self::capacity::NamespaceSizes;
use crate::core::{ATTEMPTS_MAX, Commit};
use crate::error::{Result, ServiceError, unexpected};
use crate::schemas::check::SchemaCheck;
use crate::secrets::operations::sets;
use crate::{Context, Service};

impl Service {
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
        F: Future<Output = Result<(CheckedCommand, SchemaCheck)>>,
    {
        let mut always_hit_secret = true;
        for _ in 0..ATTEMPTS_MAX {
            let (mut command, check) = build().await?;
            // An invalid command is only submitted if it may be a retry, which must receive the
            // original response.
            let violation = check.reject_or_defer(command.request.is_some())?;
            if check.must_fail {
                force_failure(&mut command.operation);
            }
            let _room = match violation {
                None => Some(self.reserve_room(context, &command.operation).await?),
                Some(_) => None,
            };
            let rejection = match self.submit(context, command.checked_by(check.schemas())).await? {
                Ok(commit) => return Ok(commit),
                Err(rejection) => rejection,
            };
            always_hit_secret &= matches!(rejection, Rejection::EntryIsSecret);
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
        // Catching up made no difference, so the error must not tell the client to retry.
        if always_hit_secret {
            let reason = "has become a secret, but this change would store it in plaintext; create the change again";
            return Err(ServiceError::invalid("key", reason));
        }
        Err(ServiceError::overloaded("too many concurrent changes to the entry or its schema"))
    }

    /// Fails if the values or their size would keep an operation from being written now. Dry runs,
    /// plans and proposals use this.
    pub(crate) async fn check_write(&self, context: &Context, operation: &Operation) -> Result<()> {
        self.check_values(context, operation).await?.reject_or_defer(false)?;
        self.reserve_room(context, operation).await.map(drop)
    }

    /// Submits a command that was built from the current state. Returns `None` if the state changed
    /// concurrently, or if an earlier attempt of the request was applied.
    pub(crate) async fn submit_conditional<F>(
        &self,
        context: &Context,
        build: impl FnMut() -> F,
    ) -> Result<Option<Commit>>
    where
        F: Future<Output = Result<(CheckedCommand, SchemaCheck)>>,
    {
        match self.submit_with_retries(context, String::new, build).await {
            Ok(commit) if !commit.replayed => Ok(Some(commit)),
            // An earlier attempt already committed a step, possibly a different one. From here on,
            // errors must not claim that nothing was applied.
            Ok(_) | Err(ServiceError::IdempotencyKeyReused) => {
                let unknown = |error: ServiceError| ServiceError::OutcomeUnknown {
                    reason: error.to_string(),
                    idempotent: true,
                };
                self.catch_up(context.deadline).await.map(|()| None).map_err(unknown)
            }
            Err(ServiceError::VersionConflict { .. } | ServiceError::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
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
        let keeps_value = txn.transition.as_ref().is_some_and(Transition::keeps_value);
        let operation = &Operation::Txn(txn);
        let is_secret = Vec::from_iter(sets(operation).iter().map(|set| set.value.is_secret()));
        let build = || async {
            let sealed = self.sealed(context, operation.clone(), &is_secret).await?;
            let command = self.command(context, sealed, None)?;
            let command = Command { request: request.clone(), ..command };
            self.authorize(context, &command.needs()).await?;
            let check = if keeps_value {
                SchemaCheck::default()
            } else {
                self.check_values(context, operation).await?
            };
            Ok((CheckedCommand::new(command)?, check))
        };
        let Some(commit) = self.submit_conditional(context, build).await? else { return Ok(None) };
        match &commit.outcome {
            Outcome::Txn { succeeded: false, .. } => Ok(None),
            Outcome::Txn { results, .. }
                if let Some(TxnResult::Set(entry) | TxnResult::Delete(entry)) = results.last() =>
            {
                events.iter().for_each(|kind| self.changed(*kind, &commit));
                if is_secret.contains(&true) {
                    self.metrics.secret_access("write");
                }
                Ok(Some(Arc::unwrap_or_clone(entry.clone())))
            }
            other => Err(unexpected(other)),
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
            txn.success.iter_mut().chain(&mut txn.failure).for_each(force_op_failure)
        }
        _ => {}
    }
}

fn force_op_failure(op: &mut TxnOp) {
    match op {
        TxnOp::Set(set) => set.expected_version = Some(UNREACHABLE_VERSION),
        TxnOp::Delete(delete) => delete.expected_version = Some(UNREACHABLE_VERSION),
        TxnOp::Get(_) => {}
    }
}
