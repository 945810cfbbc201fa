//! Steps of a change that one person proposes and others approve.
//!
//! A change is an ordinary entry in the namespace `NAMESPACE/.changes`. The server counts its approvals. The state machine
//! only checks the right for a step, and keeps the step inside the place where that right holds.

use crate::access::{Action, Need};
use crate::command::{Txn, TxnOp};
use crate::event::AuditKind;
use crate::names::{Address, InvalidArgument, Namespace};

const CHANGES: &str = "/.changes";
/// The key, beside the changes, of the entry that says which approvals they need.
pub const RULE_KEY: &str = "rule";

/// A transaction that is a step needs one right, in place of those of its operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Stores a change, or withdraws it.
    Propose = 1,
    /// Approves a change, declines it, or carries it out.
    Approve,
}

impl Step {
    /// The action that the step needs.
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
        let namespace = address.namespace.changed().unwrap_or_else(|| address.namespace.clone());
        Need::At { action: self.action(), namespace, environment: address.environment }
    }

    pub(crate) fn validate(self, txn: &Txn) -> Result<(), InvalidArgument> {
        let refuse = |reason| Err(InvalidArgument::new("operations", reason));
        let Some(need) = self.need(txn) else { return refuse("must not be empty") };
        for address in addresses(txn) {
            if self.need_at(address) != need {
                return refuse("a change has one namespace and one environment");
            }
            match address.namespace.changed() {
                None if self == Self::Propose => return refuse("a proposal changes no entry"),
                Some(_) if address.key.as_str() == RULE_KEY => {
                    return refuse("only a write changes the rule");
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl Txn {
    /// The audit event of a step, whose last operation is on the change's entry. A change that is carried out has the event
    /// of a transaction too.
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
    /// The namespace in which changes to this one wait.
    pub fn changes(&self) -> Result<Self, InvalidArgument> {
        let refuse = |reason| InvalidArgument::new("namespace", reason);
        if let Some(changed) = self.changed() {
            return Err(refuse(format!("holds the changes of {changed}; name that namespace")));
        }
        Self::parse(&format!("{self}{CHANGES}"))
            .map_err(|_| refuse(format!("is too long to have {CHANGES} below it")))
    }

    /// The namespace whose changes wait in this one.
    pub fn changed(&self) -> Option<Self> {
        Self::parse(self.as_str().strip_suffix(CHANGES)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Environment, JsonValue, Operation, Set};

    fn step(step: Step, places: &[(&str, &str, &str)]) -> Command {
        let set = |(namespace, key, environment): &(&str, &str, &str)| {
            let address = Address::parse(namespace, key, environment).unwrap();
            TxnOp::Set(Set::new(address, JsonValue::parse(b"1").unwrap()))
        };
        let success = places.iter().map(set).collect();
        Command::new("ben", Operation::Txn(Txn { success, step: Some(step), ..Txn::default() }))
    }

    const CHANGE: (&str, &str, &str) = ("shop/.changes", "k3f9q2", "production");

    #[test]
    fn a_step_needs_its_own_right_in_the_namespace_that_it_changes() {
        let last = step(Step::Approve, &[("shop", "k", "production"), CHANGE]);
        let first = step(Step::Propose, &[CHANGE]);
        for (command, action) in [(last, Action::Approve), (first, Action::Propose)] {
            let namespace = Namespace::parse("shop").unwrap();
            let need = Need::At { action, namespace, environment: Environment::Production };
            assert_eq!(command.operation.needs(), [need]);
            assert_eq!(command.encode()[0], 4);
            assert_eq!(Command::decode(command.encode()), Ok(command));
        }
    }

    #[test]
    fn a_step_stays_in_one_place_and_a_proposal_changes_nothing() {
        for wrong in [
            step(Step::Approve, &[]),
            step(Step::Approve, &[CHANGE, ("shop", "k", "staging")]),
            step(Step::Approve, &[CHANGE, ("bank", "k", "production")]),
            step(Step::Approve, &[CHANGE, ("shop/app", "k", "production")]),
            step(Step::Approve, &[("shop/.changes", RULE_KEY, "production")]),
            step(Step::Propose, &[CHANGE, ("shop", "k", "production")]),
        ] {
            assert_eq!(wrong.validate().unwrap_err().field, "operations", "{wrong:?}");
        }
    }
}
