//! Rejects a write that would make a namespace too large for applications to load.
//!
//! The node that receives a write checks it against a [ledger](ledger::Ledger) of entry sizes. The
//! first write to a namespace loads the ledger, and applied changes keep it current, so later writes
//! read nothing from storage.
//!
//! Far from a limit, writes run concurrently. Near one, each node lets them grow the namespace one at
//! a time, after it has caught up with the leader. Writes on different nodes can still cross a limit
//! together, so [readers accept more](llm_config_domain::limits::RESOLVE_ENTRIES_MAX) than writers.

mod ledger;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt as _;
use llm_config_domain::{Address, Namespace, Operation, Transition, TxnOp, query};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout_at;

use self::ledger::{Limit, Write};
pub(crate) use self::table::NamespaceSizes;
use self::table::{InFlight, Slot};
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

/// The room that a write needs. Keep it until the write has finished.
#[derive(Default)]
pub(super) struct Room {
    _in_flight: Vec<InFlight>,
    _turns: Vec<OwnedMutexGuard<()>>,
}

/// What an operation writes to one namespace.
struct Target {
    slot: Arc<Slot>,
    /// The writes of the `success` and `failure` branches.
    branches: [Vec<Write>; 2],
}

/// Sorted, so that all writes take their turns in the same order.
type Targets<'o> = BTreeMap<&'o Namespace, Target>;

impl Service {
    /// Reserves room for an operation. Fails with `LimitReached` if it would grow what an environment
    /// serves past a limit. A write that doesn't grow a namespace always has room.
    pub(super) async fn reserve_room(
        &self,
        context: &Context,
        operation: &Operation,
    ) -> Result<Room> {
        let mut targets = self.targets(operation);
        // The rare paths are boxed, because every write copies this future.
        if !targets.values().all(|target| target.slot.is_loaded()) {
            self.load_ledgers(context, &targets).boxed().await?;
        }
        let mut in_flight = Vec::new();
        let mut turns = Vec::new();
        for Target { slot, branches } in targets.values_mut() {
            let (forecast, growth) = slot.reserve(branches);
            in_flight.push(growth);
            if forecast.is_near_limit {
                turns.push(Arc::clone(&slot.turn));
            }
        }
        if turns.is_empty() {
            return Ok(Room { _in_flight: in_flight, ..Room::default() });
        }
        drop(in_flight);
        self.reserve_in_turn(context, targets, turns).boxed().await
    }

    async fn reserve_in_turn(
        &self,
        context: &Context,
        targets: Targets<'_>,
        turns: Vec<Arc<tokio::sync::Mutex<()>>>,
    ) -> Result<Room> {
        let mut held_turns = Vec::new();
        for turn in turns {
            let held = timeout_at(context.deadline.into(), turn.lock_owned()).await;
            let reason = "too many concurrent writes to a namespace that is almost full";
            held_turns.push(held.map_err(|_| ServiceError::overloaded(reason))?);
        }
        // Other nodes may have used the room, or freed some.
        self.catch_up(context.deadline).await?;
        self.await_published(context, self.replica().applied_revision()).await?;

        let mut in_flight = Vec::new();
        for (namespace, Target { slot, mut branches }) in targets {
            let (forecast, growth) = slot.reserve(&mut branches);
            if let Some(limit) = forecast.exceeded {
                return Err(too_large(namespace, limit));
            }
            in_flight.push(growth);
        }
        Ok(Room { _in_flight: in_flight, _turns: held_turns })
    }

    async fn load_ledgers(&self, context: &Context, targets: &Targets<'_>) -> Result<()> {
        let shared = Arc::clone(&self.inner.shared);
        let slots =
            targets.iter().map(|(name, target)| ((*name).clone(), Arc::clone(&target.slot)));
        let slots = Vec::from_iter(slots);
        self.on_view(context, move |view, _| {
            slots.iter().try_for_each(|(name, slot)| shared.namespace_sizes.load(view, name, slot))
        })
        .await
    }

    fn targets<'o>(&self, operation: &'o Operation) -> Targets<'o> {
        let sizes = &self.inner.shared.namespace_sizes;
        let mut targets = Targets::new();
        let mut add = |branch: usize, address: &'o Address, value_bytes: Option<usize>| {
            // Applications don't load proposals, and a user needs one to shrink a protected namespace.
            if address.namespace.proposal_target().is_some() {
                return;
            }
            let target = targets.entry(&address.namespace).or_insert_with(|| Target {
                slot: sizes.slot(&address.namespace),
                branches: Default::default(),
            });
            target.branches[branch].push(sizes.write(address, value_bytes));
        };
        match operation {
            Operation::Set(set) => add(0, &set.address, Some(set.value.size())),
            Operation::Delete(delete) => add(0, &delete.address, None),
            Operation::Rollback(rollback) => {
                // The state machine reports a version that can't be read.
                let view = self.replica().view();
                if let Ok(entry) = query::get_version(&view, &rollback.address, rollback.version) {
                    add(0, &rollback.address, entry.served_bytes());
                }
            }
            // Nothing may keep a user from pausing or aborting a rollout.
            Operation::Txn(txn) if matches!(txn.transition, None | Some(Transition::Start)) => {
                for (branch, ops) in [&txn.success, &txn.failure].into_iter().enumerate() {
                    for op in ops {
                        match op {
                            TxnOp::Set(set) => add(branch, &set.address, Some(set.value.size())),
                            TxnOp::Delete(delete) => add(branch, &delete.address, None),
                            TxnOp::Get(_) => {}
                        }
                    }
                }
            }
            _ => {}
        }
        targets
    }
}

/// The error omits the environment and its size, because the caller may not be allowed to read it.
fn too_large(namespace: &Namespace, limit: Limit) -> ServiceError {
    let quantity = match limit {
        Limit::Entries => "number of entries",
        Limit::Bytes => "size in bytes of the keys and values",
    };
    let what = format!("{quantity} that one environment of {namespace} has or inherits");
    ServiceError::LimitReached { what, limit: limit.value() }
}
