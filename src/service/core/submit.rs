//! Builds commands, submits them to the replica and converts the results.

use llm_config_domain::{
    AuditKind, AuditQuery, CheckedCommand, Clearance, Command, Operation, Outcome, Rejection,
    RequestId, audit, limits, query, unchanged,
};

use super::{Context, Core};
use crate::error::{Result, ServiceError};
use crate::request_log::{Stage, Wait};

/// Maximum number of attempts for a write that conflicts with concurrent writes.
pub(crate) const ATTEMPTS_MAX: usize = 8;

pub(crate) struct Commit {
    pub(crate) outcome: Outcome,
    pub(crate) revision: u64,
    pub(crate) replayed: bool,
    /// Whether a put was expected to change nothing. A concurrent write can make this wrong, so only
    /// metrics use it.
    pub(crate) is_unchanged: bool,
}

impl Core {
    pub(crate) async fn execute(
        &self,
        context: &Context,
        operation: Operation,
        idempotency_key: Option<String>,
        not_found: String,
    ) -> Result<Commit> {
        let (field, named) = operation.custom_environments();
        self.check_environments(context, field, named).await?;
        self.authorize(context, &operation.needs()).await?;
        let expected_version = match &operation {
            Operation::PutSchema(put) => put.expected_version,
            Operation::DeleteSchema(delete) => delete.expected_version,
            _ => None,
        };
        let command = CheckedCommand::new(self.command(context, operation, idempotency_key)?)?;
        let mut is_unchanged = false;
        if unchanged::applies_to(&command.operation) {
            // A stale follower could mistake a change for a repetition.
            self.catch_up(context.deadline).await?;
            let view = self.replica.view();
            is_unchanged = unchanged::check_ahead(&view, self.now_ms(), &command)?.is_some();
        }
        match self.submit(context, command).await? {
            Ok(commit) => Ok(Commit { is_unchanged, ..commit }),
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
        let mut origin = context.caller.origin(self.replica.node_id());
        origin.clearance.clone_from(&context.clearance);
        origin.basis.clone_from(&context.basis);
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
        command: CheckedCommand,
    ) -> Result<Result<Commit, Rejection>> {
        self.check_not_paused()?;
        let idempotent = command.request.is_some();
        let next_audit_record = match context.clearance {
            Some(Clearance::Bypass(_)) => Some(query::meta(&self.replica.view())?.audit.next),
            _ => None,
        };
        let _wait = Wait::start(Stage::Commit);
        let result = self.replica.propose(command, context.deadline).await;
        let reply = result.map_err(|error| ServiceError::from_propose_error(error, idempotent))?;
        let revision = reply.revision;
        let replayed = reply.replayed;
        // A replay doesn't bypass the policy again.
        if let Some(sequence) = next_audit_record
            && !replayed
        {
            self.count_bypass(context, sequence);
        }
        Ok(reply.result.map(|outcome| Commit { outcome, revision, replayed, is_unchanged: false }))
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
        let Ok(records) = audit::records(&self.replica.view(), &query) else { return };
        let mut events = records.page.items.into_iter().map(|record| record.event);
        if events.any(|event| event.request_id == *context.caller.request_id) {
            self.metrics.audit_event(AuditKind::PolicyBypass.as_str());
        }
    }

    /// Builds and validates the command for one attempt of `request`.
    pub(crate) fn valid_command(
        &self,
        context: &Context,
        operation: Operation,
        request: Option<RequestId>,
    ) -> Result<CheckedCommand> {
        let command = Command { request, ..self.command(context, operation, None)? };
        Ok(CheckedCommand::new(command)?)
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
        self.denied(&context.caller, "", error, address).await
    }

    pub(crate) fn changed(&self, kind: AuditKind, commit: &Commit) {
        if !commit.replayed && !commit.is_unchanged {
            self.metrics.audit_event(kind.as_str());
        }
    }
}
