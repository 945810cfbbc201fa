//! Keeps a [`Ledger`] for each namespace that was recently written through this node.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use llm_config_domain::{Address, Change, Entry, Namespace, Reader, query};
use parking_lot::Mutex;

use super::ledger::{Forecast, Ledger, Size, Write};
use crate::error::Result;
use crate::util::byte_lru::ByteLru;

/// Enough for the ledgers of about two million entries.
const TABLE_BYTES: usize = 64 << 20;
/// The estimated size of an empty slot and its name.
const SLOT_BYTES: usize = 1 << 10;

pub(crate) struct NamespaceSizes {
    slots: Mutex<ByteLru<Namespace, Arc<Slot>>>,
    hasher: RandomState,
}

#[derive(Default)]
pub(super) struct Slot {
    state: Mutex<State>,
    /// Held during the scan, so that concurrent writes share one.
    loading: Mutex<()>,
    /// Held by a write near a limit until it has committed.
    pub(super) turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct State {
    ledger: Option<Ledger>,
    /// The changes that were applied before the ledger was loaded.
    missed: Vec<Write>,
    in_flight: Size,
}

/// The growth of a write that hasn't finished.
pub(super) struct InFlight {
    slot: Arc<Slot>,
    growth: Size,
}

impl NamespaceSizes {
    pub(crate) fn new() -> Self {
        Self { slots: Mutex::new(ByteLru::new()), hasher: RandomState::new() }
    }

    pub(crate) fn applied(&self, changes: &[Change]) {
        let is_same_namespace = |one: &Change, other: &Change| {
            one.entry.address.namespace == other.entry.address.namespace
        };
        for changes in changes.chunk_by(is_same_namespace) {
            let namespace = &changes[0].entry.address.namespace;
            let Some(slot) = self.slots.lock().peek(namespace).cloned() else { continue };
            let writes = changes.iter().map(|change| self.stored(&change.entry));
            let bytes_before = slot.memory_bytes();
            slot.record(writes.collect());
            if slot.memory_bytes() != bytes_before {
                self.update_memory(namespace, &slot);
            }
        }
    }

    pub(crate) fn reset(&self) {
        self.slots.lock().shrink(0);
    }

    /// Returns a namespace's slot, which receives all changes from now on.
    pub(super) fn slot(&self, namespace: &Namespace) -> Arc<Slot> {
        let mut slots = self.slots.lock();
        if let Some(slot) = slots.get(namespace) {
            return Arc::clone(slot);
        }
        let slot = Arc::<Slot>::default();
        slots.insert(namespace.clone(), Arc::clone(&slot), SLOT_BYTES, TABLE_BYTES);
        slot
    }

    /// Scans a namespace unless its ledger is loaded. `state` must be newer than the slot.
    pub(super) fn load(
        &self,
        state: &impl Reader,
        namespace: &Namespace,
        slot: &Arc<Slot>,
    ) -> Result<()> {
        let _loading = slot.loading.lock();
        if slot.is_loaded() {
            return Ok(());
        }
        let mut ledger = Ledger::default();
        for environment in query::counts(state, namespace)?.into_keys() {
            let mut writes = Vec::new();
            let add = |entry| writes.push(self.stored(&entry));
            // One unreadable record must not block all writes to its namespace. No application can
            // load the environment from this node anyway, and `apply` stops the node if it needs the record.
            if let Err(error) = query::entries_where(state, namespace, environment, |_| true, add) {
                tracing::error!(%namespace, %environment, %error, "failed to measure the namespace");
            }
            ledger.record(writes);
        }
        {
            // The scan may include some of these changes. Replaying all of them in order is still right.
            let mut state = slot.state.lock();
            ledger.record(std::mem::take(&mut state.missed));
            state.ledger = Some(ledger);
        }
        self.update_memory(namespace, slot);
        Ok(())
    }

    /// Describes a write. `value_bytes` is `None` for a deletion.
    pub(super) fn write(&self, address: &Address, value_bytes: Option<usize>) -> Write {
        let key = address.key.as_str();
        Write {
            environment: address.environment,
            key_hash: self.hasher.hash_one(key),
            bytes: value_bytes.map(|bytes| u32::try_from(key.len() + bytes).unwrap_or(u32::MAX)),
        }
    }

    fn stored(&self, entry: &Entry) -> Write {
        self.write(&entry.address, entry.served_bytes())
    }

    fn update_memory(&self, namespace: &Namespace, slot: &Arc<Slot>) {
        // A ledger that doesn't fit would be loaded again for every write.
        let bytes = slot.memory_bytes().min(TABLE_BYTES / 2);
        let mut slots = self.slots.lock();
        // An evicted slot has missed changes, so it must not return.
        if slots.peek(namespace).is_some_and(|current| Arc::ptr_eq(current, slot)) {
            slots.insert(namespace.clone(), Arc::clone(slot), bytes, TABLE_BYTES);
        }
    }
}

impl Slot {
    pub(super) fn is_loaded(&self) -> bool {
        self.state.lock().ledger.is_some()
    }

    /// Judges the alternative branches of a write, and counts their growth as in flight.
    pub(super) fn reserve(self: &Arc<Self>, branches: &mut [Vec<Write>]) -> (Forecast, InFlight) {
        let mut state = self.state.lock();
        let mut forecast = Forecast::default();
        if let Some(ledger) = &state.ledger {
            for writes in branches {
                forecast = forecast.worst(ledger.forecast(writes, state.in_flight));
            }
        }
        state.in_flight = state.in_flight.plus(forecast.growth);
        (forecast, InFlight { slot: Arc::clone(self), growth: forecast.growth })
    }

    fn record(&self, writes: Vec<Write>) {
        let mut state = self.state.lock();
        match &mut state.ledger {
            Some(ledger) => ledger.record(writes),
            None => state.missed.extend(writes),
        }
    }

    fn memory_bytes(&self) -> usize {
        let state = self.state.lock();
        let missed_bytes = state.missed.capacity() * size_of::<Write>();
        SLOT_BYTES + missed_bytes + state.ledger.as_ref().map_or(0, Ledger::memory_bytes)
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut state = self.slot.state.lock();
        state.in_flight = state.in_flight.minus(self.growth);
    }
}
