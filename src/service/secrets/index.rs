//! An in-memory summary of the key ring, which is updated one owner at a time.
//!
//! Every node derives the remaining rotation work from the replicated keys, so a new leader
//! continues a rotation without a stored cursor.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use llm_config_domain::{DataKey as StoredKey, QueryError, Reader, key_ring, query};
use llm_config_replica::Op;

use super::values::master_id;
use super::{DIGEST_OWNER, DataKeys, MasterKeyId};

/// The progress of key rotations, as seen by one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyStatus {
    /// The number of namespaces that have a data key.
    pub namespaces: usize,
    /// The number of old data keys that a rotation has yet to delete.
    pub keys_to_rotate: usize,
    /// The number of data keys that are wrapped with one of this node's older master keys.
    pub keys_to_rewrap: usize,
    /// The number of data keys whose master key this node doesn't have.
    pub unreadable_keys: usize,
}

/// The data keys that one master key wraps.
#[derive(Debug, Default, PartialEq)]
struct WrappedKeys {
    /// The owners whose latest key uses the master key.
    latest: BTreeSet<Arc<str>>,
    /// The number of keys that have been replaced but not deleted.
    replaced: usize,
}

#[derive(Debug, Default)]
pub(crate) struct KeyIndex {
    /// The `keys_revision` of the indexed state, or `None` until the key ring is loaded.
    revision: Option<u64>,
    generation: u64,
    /// The version and master key of each owner's data keys.
    owners: BTreeMap<Arc<str>, Vec<(u32, MasterKeyId)>>,
    masters: BTreeMap<MasterKeyId, WrappedKeys>,
    /// The owners whose latest key is due for replacement.
    due: BTreeSet<Arc<str>>,
    /// The owners that are due or have a replaced key.
    pending: BTreeSet<Arc<str>>,
    /// The last `revision` that added rotation work.
    pub(super) work_revision: u64,
}

impl KeyIndex {
    /// Reloads the owners whose keys are in `changed`, or all owners if `changed` is `None`.
    pub(crate) fn reload(&mut self, state: &dyn Reader, changed: Option<&[Op]>, cache: &DataKeys) {
        if self.update(state, changed, cache).is_err() {
            // If the storage error doesn't stop the node, the next call loads all owners.
            self.revision = None;
        } else if let Some(masters) = cache.masters() {
            masters.need(self.needed_masters().map(|(id, _)| id).collect());
        }
    }

    fn update(
        &mut self,
        state: &dyn Reader,
        changed: Option<&[Op]>,
        cache: &DataKeys,
    ) -> Result<(), QueryError> {
        let meta = query::meta(state)?;
        let (revision, generation) = (Some(meta.keys_revision), meta.key_rotation.generation);
        // The state that is passed at startup can be older than a concurrently applied batch.
        if revision <= self.revision {
            return Ok(());
        }
        let Some(changed) = changed.filter(|_| self.revision.is_some()) else {
            cache.forget();
            *self = Self { revision, generation, ..Self::default() };
            let keys = key_ring::data_keys(state)?;
            keys.chunk_by(|a, b| a.owner == b.owner).for_each(|keys| self.insert(keys));
            return Ok(());
        };
        self.revision = revision;
        if generation != self.generation {
            (self.generation, self.work_revision) = (generation, meta.keys_revision);
            self.due = self.owners.keys().cloned().collect();
            self.due.remove(DIGEST_OWNER);
            self.pending.append(&mut self.due.clone());
        }
        for owner in changed.iter().filter_map(|op| key_ring::data_key_owner(op.key())) {
            self.remove(owner, cache);
            self.insert(&key_ring::data_keys_of(state, owner)?);
        }
        Ok(())
    }

    fn remove(&mut self, owner: &str, cache: &DataKeys) {
        for (version, master) in self.owners.remove(owner).unwrap_or_default() {
            cache.evict(owner, version);
            let wrapped = self.masters.entry(master).or_default();
            if !wrapped.latest.remove(owner) {
                wrapped.replaced -= 1;
            }
        }
        self.due.remove(owner);
        self.pending.remove(owner);
    }

    /// Adds the keys of one owner, oldest first.
    fn insert(&mut self, keys: &[StoredKey]) {
        let Some(latest) = keys.last() else { return };
        let owner: Arc<str> = latest.owner.as_str().into();
        let versions = keys.iter().filter_map(|key| Some((key.version, master_id(key).ok()?)));
        let versions: Vec<_> = versions.collect();
        for (version, master) in &versions {
            let wrapped = self.masters.entry(*master).or_default();
            if *version == latest.version {
                wrapped.latest.insert(Arc::clone(&owner));
            } else {
                wrapped.replaced += 1;
            }
        }
        let is_due = latest.is_due(self.generation);
        if is_due {
            self.due.insert(Arc::clone(&owner));
        }
        if is_due || keys.len() > 1 {
            self.pending.insert(Arc::clone(&owner));
            self.work_revision = self.revision.unwrap_or_default();
        }
        self.owners.insert(owner, versions);
    }

    /// Returns the master keys that wrap a latest data key, each with one owner that needs it.
    pub(super) fn needed_masters(&self) -> impl Iterator<Item = (MasterKeyId, Arc<str>)> {
        self.masters.iter().filter_map(|(id, keys)| Some((*id, keys.latest.last()?.clone())))
    }

    pub(super) fn has_due_owners(&self) -> bool {
        !self.due.is_empty()
    }

    /// Returns up to `limit` owners that have rotation work and sort after `after`.
    pub(super) fn pending(&self, after: Option<&str>, limit: usize) -> Vec<Arc<str>> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.pending.range::<str, _>(range).take(limit).cloned().collect()
    }

    /// `present` contains this node's master keys, starting with the current key.
    pub(super) fn status(&self, present: &[MasterKeyId]) -> KeyStatus {
        let mut status = KeyStatus {
            namespaces: self.owners.len() - usize::from(self.owners.contains_key(DIGEST_OWNER)),
            keys_to_rotate: self.due.len(),
            ..KeyStatus::default()
        };
        for (id, WrappedKeys { latest, replaced }) in &self.masters {
            if !present.contains(id) {
                status.unreadable_keys += latest.len() + replaced;
                continue;
            }
            status.keys_to_rotate += replaced;
            if present.first() != Some(id) {
                status.keys_to_rewrap += latest.len() + replaced;
            }
        }
        status
    }
}

#[cfg(test)]
#[path = "tests/index.rs"]
mod tests;
