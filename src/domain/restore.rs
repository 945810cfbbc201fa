//! Restores state into a new cluster. The new cluster has its own ID and node records, and
//! remembers the restored revision, which pauses the rollouts in the backup.
//!
//! Clients still have revisions and versions from the writes that the backup is missing. To avoid
//! reusing them, the new cluster's revision *jumps* to the current time in microseconds, and later
//! versions start above that revision. No cluster sustains a write per microsecond, so the jump also
//! passes every number that an earlier restore has issued.
//!
//! The first command performs the jump, which gives all members the same time. The change log is
//! kept, so that watches can continue from the backup.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::entry::Entry;
use crate::feature::Feature;
use crate::keys;
use crate::membership::IntendedMembership;
use crate::meta::Meta;
use crate::numbering::Gap;
use crate::record::{Record as _, check_format};
use crate::store::{Order, Reader, StoreError};

/// Only a jump reaches this revision. As a time, it is in 2001.
const LOWEST_JUMP: u64 = 1_000_000_000_000_000;
/// A clock past this time, in 2223, is wrong. Numbers must stay below 2^53 for JavaScript.
const LATEST_TIME_MS: u64 = 8_000_000_000_000;
/// The number of jumps that the metadata remembers. Changing it would need a new format.
const JUMPS_KEPT: usize = 16;

impl Meta {
    /// Returns the revision that the latest restore jumped to, or 0. A store can predate jumps.
    pub fn jump_revision(&self) -> u64 {
        if self.restored_revision >= LOWEST_JUMP { self.restored_revision } else { 0 }
    }

    /// Returns the number that all new versions must exceed.
    pub(crate) fn version_floor(&self) -> u64 {
        if self.supports(Feature::RestoreJumps) { self.jump_revision() } else { 0 }
    }

    /// Returns the number of the version that follows `latest`.
    pub fn version_after(&self, latest: u64) -> u64 {
        latest.max(self.version_floor()) + 1
    }

    /// Returns the revision from which on every watch is accepted.
    pub fn oldest_watchable_revision(&self) -> u64 {
        self.oldest_revision.max(self.jump_revision() + 1)
    }

    pub(crate) fn jump(&mut self, time_ms: u64) {
        let backup_revision = self.revision;
        let highest = self.revision.max(self.schemas_version).max(LOWEST_JUMP);
        self.revision = if time_ms < LATEST_TIME_MS && time_ms * 1_000 > highest {
            time_ms * 1_000
        } else {
            // This clock or an earlier one is wrong, but a later restore still jumps further.
            highest + 1 + time_ms % LATEST_TIME_MS
        };
        (self.restored_revision, self.schemas_version) = (self.revision, self.revision);
        self.is_restore_pending = false;
        if self.supports(Feature::DeletedHistory) {
            let lost = &mut self.history.lost_revisions;
            if lost.len() == JUMPS_KEPT {
                lost.remove(0);
            }
            lost.push(Gap { after: backup_revision, length: self.revision - backup_revision - 1 });
        }
    }

    /// Returns whether one of the latest restores jumped over `revision`. Unlike [`may_be_lost`], this
    /// doesn't need the change log, but it doesn't know about the restores before format 9.
    pub fn has_jumped_over(&self, revision: u64) -> bool {
        let contains = |gap: &Gap| (gap.after + 1..=gap.after + gap.length).contains(&revision);
        self.history.lost_revisions.iter().any(contains)
    }
}

impl Entry {
    /// Returns whether a write that was lost in a restore may have had the same version. That is
    /// only possible if this version was written before format 7.
    pub fn may_reuse_version(&self) -> bool {
        self.revision > LOWEST_JUMP && self.version < LOWEST_JUMP
    }
}

/// Returns whether a client at `revision` may have seen a write that a restore lost.
///
/// Every write adds a row to the change log, so each restore leaves a gap there. A revision is part
/// of this cluster's history if it has a row, or if the next revision has one, as after a jump.
/// Without either row, the revision is in a gap or was compacted.
pub fn may_be_lost<R: Reader + ?Sized>(
    reader: &R,
    meta: &Meta,
    revision: u64,
) -> Result<bool, StoreError> {
    if revision == 0 || revision >= meta.jump_revision() {
        return Ok(false);
    }
    let from = keys::change(revision, 0);
    let to = keys::change(revision + 2, 0);
    let mut has_row = false;
    reader.scan(&from, &to, Order::Ascending, &mut |_, _| {
        has_row = true;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(!has_row)
}

/// Returns the value to store for a record in the new cluster. Returns `None` for the old cluster's
/// node records, which are dropped.
///
/// # Errors
/// Fails if the record cannot be decoded or belongs to an unknown table.
pub fn adopt(key: &[u8], value: &[u8], cluster_id: &str) -> Result<Option<Bytes>, StoreError> {
    check_format(key, value)?;
    let value = Bytes::copy_from_slice(value);
    match keys::owner(key)? {
        keys::Owner::Store => Ok(Some(value)),
        keys::Owner::Nodes => Ok(None),
        keys::Owner::Meta => {
            let mut meta = Meta::from_record(Some(value))?;
            meta.cluster_id = Some(cluster_id.to_owned());
            meta.restored_revision = meta.revision;
            meta.is_restore_pending = true;
            Ok(Some(meta.to_record()))
        }
    }
}

/// Returns the old cluster's target size, if it is stored in this record. [`adopt`] drops it.
pub fn target_voters(key: &[u8], value: &[u8]) -> Option<u32> {
    if key != [keys::MEMBERSHIP] {
        return None;
    }
    // The size is only used for a warning, so an unreadable record must not fail the restore.
    let record = IntendedMembership::from_bytes(Bytes::copy_from_slice(value)).ok()?;
    (record.target_voters > 0).then_some(record.target_voters)
}

/// Checks that [`adopt`] accepts a record. Returns the metadata if this is its record.
pub fn check(key: &[u8], value: &[u8]) -> Result<Option<Meta>, StoreError> {
    adopt(key, value, "")?;
    match keys::owner(key)? {
        keys::Owner::Meta => Meta::from_record(Some(Bytes::copy_from_slice(value))).map(Some),
        keys::Owner::Store | keys::Owner::Nodes => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{BootstrapCluster, Command, Node, Operation};
    use crate::query;
    use crate::store::{DOMAIN_END, DOMAIN_FIRST, MemoryStore};

    #[test]
    fn replaces_cluster_id_and_drops_nodes() {
        let mut old = MemoryStore::default();
        let operations = [
            Operation::BootstrapCluster(BootstrapCluster {
                cluster_id: "old".into(),
                history_limit: 7,
            }),
            Operation::RegisterNode(Node {
                id: 1,
                incarnation: "disk".into(),
                http: "a:1".into(),
                grpc: "a:2".into(),
                raft: "a:3".into(),
                version: "0".into(),
            }),
        ];
        for operation in operations {
            old.apply(5, &Command::new("test", operation)).unwrap();
        }
        let mut writes = crate::Writes::new();
        old.scan(&[DOMAIN_FIRST], &[DOMAIN_END], Order::Ascending, &mut |key, value| {
            if let Some(value) = adopt(key, value, "new")? {
                writes.insert(key.to_vec(), Some(value));
            }
            Ok(std::ops::ControlFlow::Continue(()))
        })
        .unwrap();
        let mut new = MemoryStore::default();
        new.apply_writes(writes);
        assert!(query::nodes(&new).unwrap().is_empty());
        let meta = Meta {
            cluster_id: Some("new".into()),
            is_restore_pending: true,
            ..query::meta(&old).unwrap()
        };
        assert_eq!(query::meta(&new).unwrap(), meta);
    }

    #[test]
    fn rejects_unknown_table() {
        let error = adopt(&[0xfe, 1], b"", "new").unwrap_err().to_string();
        assert!(error.contains("release"), "{error}");
        assert!(adopt(&[], b"", "new").is_err());
    }
}
