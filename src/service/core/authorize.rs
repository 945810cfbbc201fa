//! Checks permissions, and writes denials and other events to the audit log.

use std::sync::Arc;

use futures::FutureExt as _;
use llm_config_domain::{
    Action, Address, AuditEvent, AuditKind, AuditTarget, Command, Need, Operation, Permissions,
};

use super::{Context, Core};
use crate::access::{Caller, LockoutSign};
use crate::error::{Result, ServiceError};

/// The maximum length of the request description in an audit record.
const DETAIL_CHARS_MAX: usize = 256;

impl Core {
    /// Checks that the caller has all required permissions under the current policy.
    pub(crate) async fn authorize(&self, context: &Context, needs: &[Need]) -> Result<()> {
        let named = Vec::from_iter(needs.iter().filter_map(Need::custom_environment));
        self.check_environments(context, "env", named).await?;
        let (error, what, need) = match self.access.again(&context.caller, self.now_ms()) {
            Ok(caller) => match caller.lacks(needs) {
                None => return Ok(()),
                Some(need) => (caller.missing_permission(need), need.to_string(), Some(need)),
            },
            Err(error) => (error, String::new(), needs.first()),
        };
        Err(self.denied(&context.caller, &what, error, need.and_then(Need::address)).await)
    }

    pub(crate) fn rights(&self, context: &Context) -> Result<Arc<Permissions>> {
        let caller = self.access.again(&context.caller, self.now_ms())?;
        Ok(Arc::clone(&caller.rights))
    }

    /// Records a denied request and returns the error. `need` describes the missing permission if
    /// `action` is set, and is otherwise a verb phrase such as "approve their own proposal".
    pub(crate) async fn deny(
        &self,
        caller: &Caller,
        action: Option<Action>,
        need: String,
    ) -> ServiceError {
        self.deny_at(caller, action, need, None).await
    }

    /// Like [`Self::deny`], but lets users find the audit record by namespace and key.
    pub(crate) async fn deny_at(
        &self,
        caller: &Caller,
        action: Option<Action>,
        need: String,
        address: Option<Address>,
    ) -> ServiceError {
        let error = match action {
            Some(action) => caller.missing_scoped_permission(action, &need),
            None => {
                let reason = format!("{} is not allowed to {need}", caller.name);
                ServiceError::PermissionDenied { reason, action }
            }
        };
        self.denied(caller, &need, error, address).await
    }

    /// Counts and audits `error` if it is an authentication or permission error, and returns it.
    pub(super) async fn denied(
        &self,
        caller: &Caller,
        what: &str,
        error: ServiceError,
        address: Option<Address>,
    ) -> ServiceError {
        match error {
            ServiceError::PermissionDenied { action, .. } => {
                self.metrics.permission_denied();
                // An application that is missing another permission can still report its status.
                let cannot_read = action == Some(Action::Read) || caller.rights.grants.is_empty();
                if cannot_read {
                    let sign = LockoutSign::RejectedRequest;
                    self.access.note_denied_read(caller, address.as_ref(), sign, self.now_ms());
                }
            }
            ServiceError::Unauthenticated { .. } => self.metrics.auth_failure("revoked"),
            _ => return error,
        }
        self.record_denial(caller, what, &error, address).await;
        error
    }

    pub(crate) async fn record_denial(
        &self,
        caller: &Caller,
        what: &str,
        error: &ServiceError,
        address: Option<Address>,
    ) {
        let what: String = what.chars().take(DETAIL_CHARS_MAX).collect();
        let separator = if what.is_empty() { "" } else { "; " };
        let detail = format!("{}: {what}{separator}{error}", error.status().as_u16());
        let targets = Vec::from_iter(address.map(AuditTarget::from));
        let event = self.event(caller, AuditKind::AccessDenied, targets, detail);
        // Every request can be denied. The box keeps this rare path out of their futures.
        self.recorder.record(event).boxed().await;
    }

    pub(crate) fn event(
        &self,
        caller: &Caller,
        kind: AuditKind,
        targets: Vec<AuditTarget>,
        detail: String,
    ) -> AuditEvent {
        let detail: String = detail.chars().take(DETAIL_CHARS_MAX).collect();
        AuditEvent {
            kind,
            actor: caller.name.to_string(),
            principal: caller.principal.to_string(),
            source: caller.source_text(),
            request_id: caller.request_id.to_string(),
            node: self.replica.node_id(),
            targets,
            comment: String::new(),
            detail,
        }
    }

    /// Writes an audit record ahead of an action. The caller must not perform the action if this
    /// fails.
    pub(crate) async fn audit_before(
        &self,
        context: &Context,
        kind: AuditKind,
        targets: Vec<AuditTarget>,
        detail: String,
    ) -> Result<()> {
        let caller = &context.caller;
        let event = self.event(caller, kind, targets, detail);
        let command = Command::new(caller.name.to_string(), Operation::Record(vec![event]))
            .from_origin(caller.origin(self.replica.node_id()))
            .with_request_id(uuid::Uuid::now_v7().to_string());
        match self.submit(context, command.into()).boxed().await {
            Ok(Ok(_)) => {
                self.metrics.audit_event(kind.as_str());
                Ok(())
            }
            Ok(Err(rejection)) => {
                Err(self.rejected(context, rejection, "entry not found".into()).await)
            }
            // The audit record may have been committed, but the action definitely has not been
            // performed.
            Err(ServiceError::OutcomeUnknown { .. }) => Err(ServiceError::NoLeader),
            Err(error) => Err(error),
        }
    }

    /// Like [`Self::audit_before`], with as many records as `targets` need. `detail` receives the
    /// number of targets in a record.
    pub(crate) async fn audit_entries_before(
        &self,
        context: &Context,
        kind: AuditKind,
        targets: &[AuditTarget],
        detail: impl Fn(usize) -> String,
    ) -> Result<()> {
        for targets in targets.chunks(llm_config_domain::limits::AUDIT_TARGETS_MAX) {
            self.audit_before(context, kind, targets.to_vec(), detail(targets.len())).await?;
        }
        Ok(())
    }

    pub(crate) async fn record_audit_event(
        &self,
        context: &Context,
        kind: AuditKind,
        detail: String,
    ) {
        let event = self.event(&context.caller, kind, Vec::new(), detail);
        self.recorder.record(event).await;
    }
}
