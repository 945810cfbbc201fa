//! Enforces the rules of format 7 until the upgrade is finalized and the state machine does.

use llm_config_domain::{
    AuditKind, Clearance, Command, Feature, Operation, QueryError, applied_at, approvals, limits,
};

use crate::error::Result;
use crate::{Context, Service};

impl Service {
    /// Checks a command against the latest state, then removes its basis, which older members can't
    /// decode.
    pub(super) async fn check_basis(&self, context: &Context, command: &mut Command) -> Result<()> {
        self.catch_up(context.deadline).await?;
        if self.supports(Feature::Effects)? {
            return Ok(());
        }
        self.authorize(context, &command.needs()).await?;
        let is_unauthorized = context.caller.lacks(&command.operation.needs()).is_some();
        // The state machine's own rules are at least as strict for proposals and rollbacks.
        let is_guarded = matches!(command.clearance(), Some(Clearance::Approved(_)))
            || matches!(command.operation, Operation::Rollback(_));
        if !is_guarded && applied_at(&self.replica().view(), command)?.is_none() {
            let checked = approvals::check_ahead(&self.replica().view(), command);
            match (checked, command.clearance()) {
                (Err(QueryError::Rejected(rejection)), _) => {
                    return Err(self.rejected(context, rejection, String::new()).await);
                }
                (Ok(true), Some(Clearance::Bypass(reason))) => {
                    let writes =
                        command.operation.writes().into_iter().take(limits::AUDIT_TARGETS_MAX);
                    let targets = writes.map(|(address, _)| address.clone().into()).collect();
                    self.audit_before(context, AuditKind::PolicyBypass, targets, reason.clone())
                        .await?;
                }
                (checked, _) => drop(checked?),
            }
        }
        if let Some(origin) = &mut command.origin {
            origin.basis = None;
            // Without the basis, the state machine would check the wrong permissions.
            origin.authority.take_if(|_| is_unauthorized);
        }
        Ok(())
    }
}
