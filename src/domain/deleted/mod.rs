//! Keeps the history of deleted entries.
//!
//! An undo, an aborted rollout and a closed proposal are all stored as deletions, and the safeguards
//! read them long after they happened. The change log is shared by every namespace, so it must not
//! decide how long they last.
//!
//! When a deletion leaves the change log, the entry's head moves to a separate table, which the scans
//! for live entries never visit. The entry also joins the queue of its *scope*: its namespace and
//! environment. It leaves the queue when it is written again, or when it is *purged*, which removes
//! its head and all of its versions. A purge always takes a scope's oldest deletions, for one of three
//! reasons:
//!
//! - The scope is over its [limits](crate::limits::DELETED_ENTRIES_MAX).
//! - An operator has compacted the revision of the deletion.
//! - The deleted entries use too much of the quota. See [`selection`].
//!
//! Before format 9, an entry was purged as soon as its deletion left the change log.

mod heads;
mod purge;
mod records;
mod selection;

use std::ops::ControlFlow;

use crate::change_log::{remove_version, remove_versions_before};
use crate::keys;
use crate::limits;
use crate::meta::Meta;
use crate::names::{Address, Key};
use crate::overlay::Overlay;
use crate::query;
use crate::record::{Head, Record as _, corrupt};
use crate::store::{self, Order, Reader, StoreError};

pub(crate) use heads::WithDeleted;
pub use purge::{Discard, Purge};
pub(crate) use purge::{continue_purge, purge_everywhere};
pub(crate) use records::{Deletions, Moment, Queued};
pub use selection::{discard_that_frees, purges_that_free};

/// Keeps or purges an entry whose deletion has just left the change log. Subtracts the work from
/// `budget`, which counts versions.
pub(crate) fn keep<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    address: &Address,
    mut head: Head,
    budget: &mut usize,
) -> Result<(), StoreError> {
    let mut deletions = Deletions::load(&*store, address)?;
    let deleted_at = Moment::of(&query::referenced_version(&*store, address, head.latest_version)?);
    store.delete(keys::head(address));
    if deleted_at.revision < deletions.unwanted_before(meta) {
        purge_entry(store, meta, &mut deletions, address, &head, deleted_at, budget)?;
        deletions.store(store, address);
        return Ok(());
    }

    let (oldest_version, version_bytes) = newest_versions(&*store, address, &head, budget)?;
    if oldest_version > head.oldest_shown(meta.history_limit) {
        remove_versions_before(store, meta, address, &head, oldest_version, budget)?;
        head.oldest_version = oldest_version;
    }
    head.queue_position = Some(deletions.next);
    let head_key = keys::deleted_head(address);
    let head = head.to_bytes();
    // The queue's row is about as large as the head.
    let bytes = (version_bytes + 2 * (head_key.len() + head.len())) as u64;
    let queued = Queued { key: address.key.to_string(), deleted_at, bytes };
    store.put(head_key, head);
    store.put(keys::deletion(address, deletions.next), queued.to_bytes());
    deletions.next += 1;
    deletions.entries += 1;
    deletions.bytes += bytes;
    meta.history.deleted_bytes += bytes;

    while deletions.is_over_limit()
        && let Some(oldest) = oldest(&*store, address, &deletions)?
    {
        purge_oldest(store, meta, &mut deletions, address, oldest, budget)?;
    }
    deletions.store(store, address);
    Ok(())
}

/// Takes an entry out of the queue, because it is being written again.
pub(crate) fn revive<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    address: &Address,
    position: u64,
) -> Result<(), StoreError> {
    let mut deletions = Deletions::load(&*store, address)?;
    let bytes = store.get(&keys::deletion(address, position))?;
    let queued = Queued::from_bytes(bytes.ok_or_else(|| corrupt::<Queued>("missing row"))?)?;
    dequeue(store, meta, &mut deletions, address, position, &queued);
    deletions.store(store, address);
    Ok(())
}

/// Returns the oldest version that fits within [`limits::DELETED_ENTRY_BYTES_MAX`], and the size of
/// the versions from there on.
fn newest_versions<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    head: &Head,
    budget: &mut usize,
) -> Result<(u64, usize), StoreError> {
    /// Reading this much takes about as long as removing a version.
    const BYTES_PER_VERSION: usize = 4_096;
    let mut oldest_version = head.latest_version;
    let mut bytes = 0;
    let from = keys::version(address, head.oldest_version);
    let to = keys::version(address, head.latest_version + 1);
    reader.scan(&from, &to, Order::Descending, &mut |key, value| {
        *budget = budget.saturating_sub(1 + value.len() / BYTES_PER_VERSION);
        let size = key.len() + value.len();
        if bytes + size > limits::DELETED_ENTRY_BYTES_MAX {
            return Ok(ControlFlow::Break(()));
        }
        bytes += size;
        oldest_version = keys::version_number(key)?;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((oldest_version, bytes))
}

/// Returns up to `limit` of a scope's oldest deletions, with their positions.
fn queue<R: Reader + ?Sized>(
    reader: &R,
    scope: &Address,
    deletions: &Deletions,
    limit: usize,
) -> Result<Vec<(u64, Queued)>, StoreError> {
    // Starting at `first` skips the storage engine's tombstones for the purged rows.
    let range = (keys::deletion(scope, deletions.first), keys::deletion(scope, deletions.next));
    store::first(reader, range, limit, |key, value| {
        Ok((keys::deletion_position(key)?, Queued::from_bytes(value)?))
    })
}

fn oldest<R: Reader + ?Sized>(
    reader: &R,
    scope: &Address,
    deletions: &Deletions,
) -> Result<Option<(u64, Queued)>, StoreError> {
    Ok(queue(reader, scope, deletions, 1)?.pop())
}

/// Purges the entry that [`oldest`] returned.
fn purge_oldest<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    deletions: &mut Deletions,
    scope: &Address,
    (position, queued): (u64, Queued),
    budget: &mut usize,
) -> Result<(), StoreError> {
    let key = Key::parse(&queued.key).map_err(corrupt::<Queued>)?;
    let address = Address { key, ..scope.clone() };
    let head = store.get(&keys::deleted_head(&address))?;
    let head = Head::from_bytes(head.ok_or_else(|| corrupt::<Queued>("missing head"))?)?;
    dequeue(store, meta, deletions, &address, position, &queued);
    deletions.first = position + 1;
    purge_entry(store, meta, deletions, &address, &head, queued.deleted_at, budget)
}

fn dequeue<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    deletions: &mut Deletions,
    address: &Address,
    position: u64,
    queued: &Queued,
) {
    store.delete(keys::deletion(address, position));
    store.delete(keys::deleted_head(address));
    deletions.entries = deletions.entries.saturating_sub(1);
    deletions.bytes = deletions.bytes.saturating_sub(queued.bytes);
    meta.history.deleted_bytes = meta.history.deleted_bytes.saturating_sub(queued.bytes);
}

/// Removes all versions of an entry, and records that its scope's history is incomplete.
fn purge_entry<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &Meta,
    deletions: &mut Deletions,
    address: &Address,
    head: &Head,
    deleted_at: Moment,
    budget: &mut usize,
) -> Result<(), StoreError> {
    remove_versions_before(store, meta, address, head, head.latest_version, budget)?;
    remove_version(store, address, head.latest_version, false)?;
    deletions.purged_version = deletions.purged_version.max(head.latest_version);
    // A compaction can purge a deletion from the change log before the older ones in the queue.
    if deletions.last_purged.is_none_or(|last| last.revision < deleted_at.revision) {
        deletions.last_purged = Some(deleted_at);
    }
    Ok(())
}
