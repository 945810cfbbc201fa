//! State machine support for proposals, which one user creates and other users approve.
//!
//! A proposal is stored as a regular entry in `NAMESPACE/.changes`. The server is responsible for
//! counting approvals. The state machine only checks the permission for each step and ensures that
//! the step is confined to the namespace and environment that the permission covers.

use crate::access::{Action, Need};
use crate::command::{Txn, TxnOp};
use crate::event::AuditKind;
use crate::names::{Address, InvalidArgument, Namespace};

const PROPOSALS_SUFFIX: &str = "/.changes";
/// The key of the approval policy entry in a proposal namespace.
pub const APPROVAL_POLICY_KEY: &str = "rule";

/// A step in the proposal workflow. A transaction marked as a step requires the step's permission
/// instead of the permissions for its individual operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Creates or withdraws a proposal.
    Propose = 1,
    /// Approves, rejects or applies a proposal.
    Approve,
}

impl Step {
    /// Returns the action required to perform the step.
    pub fn action(self) -> Action {
        match self {
            Self::Propose => Action::Propose,
            Self::Approve => Action::Approve,
        }
    }

    pub(crate) fn need(self, txn: &Txn) -> Option<Need> {
        addresses(txn).next().map(|address| self.need_at(address))
    }

    fn need_at(self, address: &Address) -> Need {
        let namespace =
            address.namespace.proposal_target().unwrap_or_else(|| address.namespace.clone());
        Need::At { action: self.action(), namespace, environment: address.environment }
    }

    pub(crate) fn validate(self, txn: &Txn) -> Result<(), InvalidArgument> {
        let invalid = |reason| Err(InvalidArgument::new("operations", reason));
        let Some(need) = self.need(txn) else { return invalid("must not be empty") };
        for address in addresses(txn) {
            if self.need_at(address) != need {
                return invalid("a proposal must target a single namespace and environment");
            }
            match address.namespace.proposal_target() {
                None if self == Self::Propose => {
                    return invalid("cannot modify entries while creating a proposal");
                }
                Some(_) if address.key.as_str() == APPROVAL_POLICY_KEY => {
                    return invalid("a proposal cannot modify the approval policy");
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl Txn {
    /// Returns the audit event kind if this transaction is a proposal step. A step's last operation
    /// is always on the proposal entry. Applying a proposal also records a regular transaction
    /// event.
    pub fn step_event(&self) -> Option<AuditKind> {
        Some(match (self.step?, self.success.as_slice()) {
            (_, [TxnOp::Delete(_)]) => AuditKind::ChangeDecline,
            (Step::Propose, _) => AuditKind::ChangePropose,
            (Step::Approve, _) => AuditKind::ChangeApprove,
        })
    }
}

fn addresses(txn: &Txn) -> impl Iterator<Item = &Address> {
    let compared = txn.compare.iter().map(|compare| &compare.address);
    compared.chain(txn.success.iter().chain(&txn.failure).map(TxnOp::address))
}

impl Namespace {
    /// Returns the namespace that stores proposals for this namespace.
    pub fn proposal_namespace(&self) -> Result<Self, InvalidArgument> {
        let invalid = |reason| InvalidArgument::new("namespace", reason);
        if let Some(target) = self.proposal_target() {
            return Err(invalid(format!("is reserved for proposals; use {target} instead")));
        }
        Self::parse(&format!("{self}{PROPOSALS_SUFFIX}"))
            .map_err(|_| invalid(format!("is too long to append {PROPOSALS_SUFFIX} for proposals")))
    }

    /// Returns the target namespace if this is a proposal namespace.
    pub fn proposal_target(&self) -> Option<Self> {
        Self::parse(self.as_str().strip_suffix(PROPOSALS_SUFFIX)?).ok()
    }

    /// Returns the namespace that users know these entries by. Proposals belong to their target.
    #[must_use]
    pub fn owner(&self) -> Self {
        self.proposal_target().unwrap_or_else(|| self.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Environment, JsonValue, Operation, Set};

    fn step(step: Step, addresses: &[(&str, &str, &str)]) -> Command {
        let set = |(namespace, key, environment): &(&str, &str, &str)| {
            let address = Address::parse(namespace, key, environment).unwrap();
            TxnOp::Set(Set::new(address, JsonValue::parse(b"1").unwrap()))
        };
        let success = addresses.iter().map(set).collect();
        Command::new("ben", Operation::Txn(Txn { success, step: Some(step), ..Txn::default() }))
    }

    const PROPOSAL: (&str, &str, &str) = ("shop/.changes", "k3f9q2", "production");

    #[test]
    fn requires_step_permission_in_target_namespace() {
        let last = step(Step::Approve, &[("shop", "k", "production"), PROPOSAL]);
        let first = step(Step::Propose, &[PROPOSAL]);
        for (command, action) in [(last, Action::Approve), (first, Action::Propose)] {
            let namespace = Namespace::parse("shop").unwrap();
            let need = Need::At { action, namespace, environment: Environment::Production };
            assert_eq!(command.operation.needs(), [need]);
            assert_eq!(command.encode()[0], 4);
            assert_eq!(Command::decode(command.encode()), Ok(command));
        }
    }

    #[test]
    fn rejects_operations_outside_step_scope() {
        for invalid in [
            step(Step::Approve, &[]),
            step(Step::Approve, &[PROPOSAL, ("shop", "k", "staging")]),
            step(Step::Approve, &[PROPOSAL, ("bank", "k", "production")]),
            step(Step::Approve, &[PROPOSAL, ("shop/app", "k", "production")]),
            step(Step::Approve, &[("shop/.changes", APPROVAL_POLICY_KEY, "production")]),
            step(Step::Propose, &[PROPOSAL, ("shop", "k", "production")]),
        ] {
            assert_eq!(invalid.validate().unwrap_err().field, "operations", "{invalid:?}");
        }
    }
}
