//! The change log, which records the versions written at each revision so that watches can resume
//! without missing events.
//!
//! The log is bounded by both row count and size. The compaction floor, `Meta::oldest_revision`,
//! advances immediately and always to a revision boundary. Rows below the floor are then removed
//! incrementally to bound the work per command.
//!
//! A version that drops out of its entry's history is *displaced* by the write that pushed it out, and
//! is removed together with that write's row. Its own row is older, so the log no longer needs it. The
//! row says everything that its eviction must do, so neither writing nor evicting it reads a version.
//! When the row of a deletion is evicted, [`crate::deleted`] takes over the entry.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::deleted::{self, Moment};
use crate::entry::Entry;
use crate::feature::Feature;
use crate::key_ring;
use crate::keys;
use crate::limits;
use crate::meta::Meta;
use crate::names::Address;
use crate::overlay::Overlay;
use crate::query;
use crate::record::{ChangeRecord, Eviction, Head, Record, Version};
use crate::replay;
use crate::store::{self, Order, Reader, StoreError};

/// Appends a row for a new version. `version_bytes` is the size of the version record.
pub(crate) fn append<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    entry: &Entry,
    head: &Head,
    sequence: u32,
    version_bytes: usize,
) -> Result<(), StoreError> {
    let mut row = ChangeRecord::new(&entry.address, entry.version, version_bytes as u64);
    if meta.supports(Feature::DeletedHistory) {
        let displaced = head.numbering().before(head.latest_version, meta.history_limit);
        row.eviction = Some(Eviction {
            displaced_version: (displaced >= head.oldest_version.max(1)).then_some(displaced),
            had_secrets: head.had_secrets,
            is_deletion: entry.deleted(),
        });
    } else {
        replay::trim_history(store, meta, &entry.address, head)?;
    }
    store.put(keys::change(entry.revision, sequence), row.to_bytes());
    meta.change_log_entries += 1;
    meta.change_log_bytes += version_bytes as u64;
    Ok(())
}

/// Removes a version. If the entry has ever been a secret, reads the version first to remove it
/// from the data key index.
pub(crate) fn remove_version<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    address: &Address,
    version: u64,
    had_secrets: bool,
) -> Result<(), StoreError> {
    let key = keys::version(address, version);
    if had_secrets
        && let Some(bytes) = store.get(&key)?
        && let Some(key_version) = Version::from_bytes(bytes)?.key_version()
    {
        key_ring::unlink(store, address, key_version, version);
    }
    store.delete(key);
    Ok(())
}

/// Removes the versions of a deleted entry that precede `end`, and subtracts them from `budget`.
pub(crate) fn remove_versions_before<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &Meta,
    address: &Address,
    head: &Head,
    end: u64,
    budget: &mut usize,
) -> Result<(), StoreError> {
    let oldest = head.oldest_shown(meta.history_limit);
    let versions = head.numbering().down_from(end).skip(1);
    for version in versions.take_while(|version| *version >= oldest) {
        remove_version(store, address, version, head.had_secrets)?;
        *budget = budget.saturating_sub(1);
    }
    Ok(())
}

/// The number of versions of deleted entries that a command can purge per evicted row. Later
/// commands purge the rest.
const HISTORY_PER_ROW: usize = limits::HISTORY_LIMIT_DEFAULT as usize;

/// A change log row selected for eviction.
struct Row {
    key: Vec<u8>,
    revision: u64,
    record: ChangeRecord,
}

/// Advances the floor if the log exceeds a limit, then removes rows below the floor.
///
/// Removes at most `added` plus [`limits::EVICTIONS_PER_COMMAND_MAX`] rows, and up to
/// [`HISTORY_PER_ROW`] versions of deleted entries per row. A log that is over its limit is trimmed
/// by a full batch, which makes room for many commands. The newest revision is never evicted to
/// meet a limit.
pub(crate) fn evict<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    added: usize,
) -> Result<(), StoreError> {
    let entries_max = meta.history.change_log_entries_max.unwrap_or(limits::CHANGE_LOG_ENTRIES_MAX);
    let above_limit = meta.change_log_entries > entries_max
        || meta.change_log_bytes > limits::CHANGE_LOG_BYTES_MAX;
    if !above_limit && meta.change_log_start >= meta.oldest_revision {
        return Ok(());
    }
    let floor = if above_limit { meta.revision } else { meta.oldest_revision };
    let rows_max = limits::EVICTIONS_PER_COMMAND_MAX + added;
    // Versions have a separate budget. Otherwise, a few deleted entries with long histories could
    // keep the log over its limits.
    let mut budget = rows_max * HISTORY_PER_ROW;
    let (rows, mut next) = oldest_rows(store, meta.change_log_start, floor, rows_max)?;
    for row in rows {
        meta.oldest_revision = meta.oldest_revision.max(row.revision + 1);
        let bytes = row.record.bytes;
        if !release(store, meta, row.record, &mut budget)? {
            // Out of budget. Leave the row in place for the next command to finish.
            next = Some(row.revision);
            break;
        }
        meta.change_log_entries = meta.change_log_entries.saturating_sub(1);
        meta.change_log_bytes = meta.change_log_bytes.saturating_sub(bytes);
        store.delete(row.key);
    }
    meta.change_log_start = next.unwrap_or(meta.revision + 1);
    Ok(())
}

/// Removes or hands over what a row kept in the store. Returns `false` if the budget ran out, in which
/// case a later command must repeat the call.
fn release<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    row: ChangeRecord,
    budget: &mut usize,
) -> Result<bool, StoreError> {
    let version = row.version;
    let eviction = row.eviction;
    let address = row.address()?;
    if let Some(Eviction { displaced_version, had_secrets, is_deletion }) = eviction {
        if let Some(displaced) = displaced_version {
            remove_version(store, &address, displaced, had_secrets)?;
        }
        if !is_deletion {
            return Ok(true);
        }
    }

    let head = query::head(store, &address)?.unwrap_or_default();
    let is_hidden = version <= head.numbering().before(head.latest_version, meta.history_limit);
    if is_hidden && eviction.is_none() {
        remove_version(store, &address, version, head.had_secrets)?;
    }
    let is_still_deleted = version == head.latest_version && !head.live;
    if !is_still_deleted {
        return Ok(true);
    }
    if meta.supports(Feature::DeletedHistory) {
        if *budget == 0 {
            return Ok(false);
        }
        deleted::keep(store, meta, &address, head, budget)?;
        return Ok(true);
    }
    if !replay::purge_history(store, meta, &address, head, budget)? {
        return Ok(false);
    }
    if meta.supports(Feature::Purging) {
        replay::purge_key(store, &address, version)?;
    }
    Ok(true)
}

/// Returns a moment that no evicted change is later than.
pub(crate) fn last_evicted<R: Reader + ?Sized>(
    reader: &R,
    meta: &Meta,
) -> Result<Moment, StoreError> {
    let range = (keys::change(meta.oldest_revision, 0), keys::changes_end());
    let first = store::first(reader, range, 1, |_, value| ChangeRecord::from_bytes(value))?.pop();
    let time_ms = match first {
        Some(row) => {
            let version = row.version;
            query::referenced_version(reader, &row.address()?, version)?.updated_at_ms
        }
        None => meta.last_time_ms,
    };
    Ok(Moment { revision: meta.oldest_revision - 1, time_ms })
}

/// Returns the lowest compaction revision that deletes at least `bytes` of keys and values, or `None`
/// if compacting the whole log would delete less.
///
/// A row's own size says little, because compaction keeps the history of entries. This function
/// therefore runs the eviction of each revision, and discards its writes.
pub(crate) fn compaction_that_frees<R: Reader + ?Sized>(
    reader: &R,
    bytes: u64,
) -> Result<Option<u64>, StoreError> {
    let mut meta = Meta::from_record(reader.get(&keys::meta())?)?;
    let mut freed_bytes = 0;
    while meta.change_log_start <= meta.revision {
        let revision = meta.change_log_start + 1;
        freed_bytes += compact_in_scratch(reader, &mut meta, revision)?.1;
        if freed_bytes >= bytes {
            return Ok(Some(revision));
        }
    }
    Ok(None)
}

/// Evicts the rows before `revision` without changing the store. Returns the resulting state, and the
/// number of bytes that it saves.
pub(crate) fn compact_in_scratch<'r, R: Reader + ?Sized>(
    reader: &'r R,
    meta: &mut Meta,
    revision: u64,
) -> Result<(Overlay<'r, R>, u64), StoreError> {
    // A log that is over its limits would be trimmed by a whole batch, beyond `revision`.
    meta.change_log_entries = 0;
    meta.change_log_bytes = 0;
    meta.oldest_revision = revision;
    let mut scratch = Overlay::new(reader);
    while meta.change_log_start < revision {
        evict(&mut scratch, meta, 0)?;
    }
    let freed_bytes = scratch.freed_bytes()?;
    Ok((scratch, freed_bytes))
}

/// Returns up to `budget` of the oldest rows below `floor`, and the revision of the next row.
fn oldest_rows<R: Reader + ?Sized>(
    store: &Overlay<'_, R>,
    start: u64,
    floor: u64,
    budget: usize,
) -> Result<(Vec<Row>, Option<u64>), StoreError> {
    let mut rows = Vec::new();
    let mut next = None;
    store.scan(
        &keys::change(start, 0),
        &keys::changes_end(),
        Order::Ascending,
        &mut |key, value| {
            let revision = keys::change_revision(key)?;
            if revision >= floor || rows.len() == budget {
                next = Some(revision);
                return Ok(ControlFlow::Break(()));
            }
            let record = ChangeRecord::from_bytes(Bytes::copy_from_slice(value))?;
            rows.push(Row { key: key.to_vec(), revision, record });
            Ok(ControlFlow::Continue(()))
        },
    )?;
    Ok((rows, next))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::JsonValue;
    use crate::command::{BootstrapCluster, Command, Delete, Operation, Set};
    use crate::store::MemoryStore;

    const VERSIONS: u8 = 0x11;
    const CHANGES: u8 = 0x12;

    fn run(store: &mut MemoryStore, commands: &[Command]) {
        for command in commands {
            store.apply(0, command).unwrap().0.result.unwrap();
        }
    }

    fn set(key: &str) -> Command {
        let address = Address::parse("ns", key, "base").unwrap();
        let set = Set::new(address, JsonValue::parse(b"1").unwrap());
        Command::new("test", Operation::Set(set))
    }

    #[test]
    fn enforces_entry_limit() {
        let mut store = MemoryStore::default();
        let cluster = BootstrapCluster { cluster_id: "c".into(), history_limit: 2 };
        run(&mut store, &[Command::new("test", Operation::BootstrapCluster(cluster))]);
        let batch = vec![set("k"); 500];
        for _ in 0..limits::CHANGE_LOG_ENTRIES_MAX / 500 {
            run(&mut store, &batch);
        }
        assert_eq!(query::meta(&store).unwrap().oldest_revision, 1);
        run(&mut store, &batch);
        let meta = query::meta(&store).unwrap();
        let entries = store.rows(CHANGES);
        assert!(entries <= limits::CHANGE_LOG_ENTRIES_MAX, "{entries}");
        assert_eq!(meta.change_log_entries, entries);
        assert_eq!(meta.oldest_revision, meta.revision - entries + 1);
        // The history limit is 2, so versions evicted from the log are removed as well.
        assert_eq!(store.rows(VERSIONS), entries);
        assert_eq!(
            query::changes(&store, meta.oldest_revision, 1).unwrap()[0].revision,
            meta.oldest_revision
        );
    }

    #[test]
    fn only_deleted_and_expired_versions_count_as_freed() {
        let mut store = MemoryStore::default();
        let cluster = BootstrapCluster { cluster_id: "c".into(), history_limit: 2 };
        run(&mut store, &[Command::new("test", Operation::BootstrapCluster(cluster))]);
        let address = |key| Address::parse("ns", key, "base").unwrap();
        let value = JsonValue::parse(format!("{:?}", "x".repeat(10_000)).as_bytes()).unwrap();
        for key in ["kept", "edited", "edited", "edited", "deleted"] {
            let set = Set::new(address(key), value.clone());
            run(&mut store, &[Command::new("test", Operation::Set(set))]);
        }
        let delete =
            Delete { address: address("deleted"), expected_version: None, comment: String::new() };
        run(&mut store, &[Command::new("test", Operation::Delete(delete)), set("later")]);

        // Revision 2 wrote the expired version, and revision 6 is the deletion.
        assert_eq!(compaction_that_frees(&store, 10_000).unwrap(), Some(3));
        assert_eq!(compaction_that_frees(&store, 20_000).unwrap(), Some(7));
        assert_eq!(compaction_that_frees(&store, 30_000).unwrap(), None);
    }

    #[test]
    fn byte_limit_evicts_all_but_newest_revision() {
        let mut store = MemoryStore::default();
        let cluster = BootstrapCluster { cluster_id: "c".into(), history_limit: 2 };
        run(&mut store, &[Command::new("test", Operation::BootstrapCluster(cluster))]);
        run(&mut store, &vec![set("a"); 4]);
        let mut meta = query::meta(&store).unwrap();
        meta.change_log_bytes = 2 * limits::CHANGE_LOG_BYTES_MAX;
        store.apply_writes([(keys::meta(), Some(meta.to_record()))].into());
        run(&mut store, &[set("a")]);
        let meta = query::meta(&store).unwrap();
        assert_eq!((meta.oldest_revision, meta.revision, meta.change_log_entries), (5, 5, 1));
        assert_eq!(store.rows(VERSIONS), 2);
    }
}
