//! Validates written values against their schemas, the rollout format and the approval policy
//! format.
//!
//! The node that receives a write validates it and records the schema versions it used in the
//! command. If a schema has changed by the time the command is applied, the state machine rejects
//! the command and the value is validated again.
//!
//! An invalid value is rejected immediately, unless the request has an idempotency key. Such a
//! request may be a retry of a write that succeeded before the schema existed, so it is submitted
//! in a form that can only fail or replay the original response.

use llm_config_domain::{Address, Operation, TxnOp, Value};

use crate::approvals::advisory;
use crate::error::Result;
use crate::schemas::check::SchemaCheck;
use crate::schemas::references::References;
use crate::{Context, Service};

impl Service {
    /// Validates an operation's values against their schemas. New secrets are validated before they
    /// are encrypted. An encrypted value always passes; see [`Self::for_validation`].
    pub(crate) async fn check_values(
        &self,
        context: &Context,
        operation: &Operation,
    ) -> Result<SchemaCheck> {
        let mut check = SchemaCheck::default();
        let mut references = References::of(operation);
        for (location, address, value) in values(operation) {
            let schema = self.schema_of(address)?;
            let Some(value) = value.json() else {
                if let Some(schema) = &schema {
                    // The state machine rejects a write that doesn't list its schema.
                    check.add(schema, &location.pointer(), Vec::new());
                }
                continue;
            };
            if let Some(schema) = schema {
                let (mut violations, names) = self.check(context, &schema, value.to_json()).await?;
                let list = location.list();
                violations
                    .extend(self.unresolved(context, &mut references, list, address, names).await?);
                check.add(&schema, &location.pointer(), violations);
            }
            let violations = self.check_rollout(context, address, value).await?;
            check.add_builtin(address, &location.pointer(), violations);
            if !matches!(operation, Operation::Txn(txn) if txn.step.is_some()) {
                check.add_builtin(
                    address,
                    &location.pointer(),
                    advisory::violations(address, value),
                );
            }
        }
        self.check_deletes(context, references, &mut check).await?;
        Ok(check)
    }
}

#[derive(Debug, Clone, Copy)]
enum ValueLocation {
    Value,
    Branch(&'static str, usize),
}

impl ValueLocation {
    fn pointer(self) -> String {
        match self {
            ValueLocation::Value => String::new(),
            ValueLocation::Branch(list, index) => format!("/{list}/{index}/value"),
        }
    }

    /// Returns the name of the transaction branch, or an empty string outside a transaction.
    fn list(self) -> &'static str {
        match self {
            ValueLocation::Value => "",
            ValueLocation::Branch(list, _) => list,
        }
    }
}

fn values(operation: &Operation) -> Vec<(ValueLocation, &Address, &Value)> {
    match operation {
        Operation::Set(set) => vec![(ValueLocation::Value, &set.address, &set.value)],
        Operation::Txn(txn) => {
            let lists = [("success", &txn.success), ("failure", &txn.failure)].into_iter();
            let ops = lists.flat_map(|(list, ops)| {
                ops.iter()
                    .enumerate()
                    .map(move |(index, op)| (ValueLocation::Branch(list, index), op))
            });
            ops.filter_map(|(location, op)| match op {
                TxnOp::Set(set) => Some((location, &set.address, &set.value)),
                TxnOp::Delete(_) | TxnOp::Get(_) => None,
            })
            .collect()
        }
        _ => Vec::new(),
    }
}
