//! Removes the values from a result that its receiver already has in the command.

use std::sync::Arc;

use crate::command::{Operation, Set, TxnOp};
use crate::entry::Entry;
use crate::outcome::{Applied, Outcome, TxnResult};

impl Applied {
    /// Removes the values that `operation` contains, and returns their positions in ascending order.
    pub fn omit_values(&mut self, operation: &Operation) -> Vec<u32> {
        let mut positions = Vec::new();
        self.for_each_set(operation, |position, set, entry| {
            // A replayed result can differ, for example if a secret was encrypted again.
            if entry.value.as_ref() == Some(&set.value) {
                Arc::make_mut(entry).value = None;
                positions.push(position);
            }
        });
        positions
    }

    /// Reverses [`Self::omit_values`].
    pub fn restore_values(&mut self, operation: &Operation, positions: &[u32]) {
        self.for_each_set(operation, |position, set, entry| {
            if positions.binary_search(&position).is_ok() {
                Arc::make_mut(entry).value = Some(set.value.clone());
            }
        });
    }

    fn for_each_set(
        &mut self,
        operation: &Operation,
        mut visit: impl FnMut(u32, &Set, &mut Arc<Entry>),
    ) {
        match (operation, &mut self.result) {
            (Operation::Set(set), Ok(Outcome::Set { entry, .. })) => visit(0, set, entry),
            (Operation::Txn(txn), Ok(Outcome::Txn { succeeded, results })) => {
                let branch = if *succeeded { &txn.success } else { &txn.failure };
                for (position, pair) in (0..).zip(branch.iter().zip(results)) {
                    if let (TxnOp::Set(set), TxnResult::Set(entry)) = pair {
                        visit(position, set, entry);
                    }
                }
            }
            _ => {}
        }
    }
}
