//! Enforces the rules of format 7 until the upgrade is finalized and the state machine does.

use llm_config_domain::{
    Address, AuditKind, AuditTarget, Clearance, Command, Feature, Operation, QueryError, TxnOp,
    Value, applied_at, approvals,
};
use llm_config_replica::View;

use super::force_op_failure;
use crate::core::failed_comparison;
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
        let relies_on_basis = context.caller.lacks(&command.operation.needs()).is_some();
        if applied_at(&self.replica().view(), command)?.is_none() {
            let checked = guard_secrets(&self.replica().view(), command);
            match (checked, command.clearance()) {
                (Err(QueryError::Rejected(rejection)), _) => {
                    return Err(self.rejected(context, rejection, String::new()).await);
                }
                (Ok(bypassed), Some(Clearance::Bypass(reason))) => {
                    let targets = Vec::from_iter(bypassed.into_iter().map(AuditTarget::from));
                    let detail = |_| reason.clone();
                    self.audit_entries_before(context, AuditKind::PolicyBypass, &targets, detail)
                        .await?;
                }
                (checked, _) => drop(checked?),
            }
        }
        if let Some(origin) = &mut command.origin {
            origin.basis = None;
            // Without the basis, the state machine would check the wrong permissions. The caller was
            // authorized above.
            if relies_on_basis {
                origin.authority = None;
            }
        }
        Ok(())
    }
}

/// Applies [`approvals::check_ahead`] to the writes that the command would make.
fn guard_secrets(view: &View, command: &mut Command) -> Result<Vec<Address>, QueryError> {
    // For writes without secrets, the state machine's own rules are at least as strict.
    let check = |writes: Vec<(&Address, Option<&Value>)>| {
        let has_secrets = writes.iter().any(|(_, value)| value.is_some_and(Value::is_secret));
        if has_secrets { approvals::check_ahead(view, command, &writes) } else { Ok(Vec::new()) }
    };
    let Operation::Txn(txn) = &command.operation else { return check(command.operation.writes()) };
    let succeeds = failed_comparison(view, txn)?.is_none();
    let [success, failure] = [&txn.success, &txn.failure]
        .map(|ops| check(ops.iter().filter_map(TxnOp::write).collect()));
    let (expected, other) = if succeeds { (success, failure) } else { (failure, success) };
    // A concurrent write can still select the other branch, which must not escape the policy.
    let is_other_allowed = other.is_ok_and(|bypassed| bypassed.is_empty());
    if !is_other_allowed && let Operation::Txn(txn) = &mut command.operation {
        let ops = if succeeds { &mut txn.failure } else { &mut txn.success };
        ops.iter_mut().for_each(force_op_failure);
    }
    expected
}
