//! Summarizes the most recent revisions that a caller can read.

use std::collections::BinaryHeap;
use std::ops::ControlFlow::{Break, Continue};

use bytes::Bytes;

use crate::access::{Action, Permissions};
use crate::deleted::WithDeleted;
use crate::entry::Entry;
use crate::keys;
use crate::names::Address;
use crate::query::{self, QueryResult, referenced_version};
use crate::record::{ChangeRecord, Head, Record, Version};
use crate::search::{READ_BYTES_MAX, RECORDS_MAX, readable_heads};
use crate::store::{self, Order, Reader, StoreError};

/// If the caller's namespaces have fewer entries than this, recent changes are found from the
/// entries instead of the change log.
const SCOPED_ENTRIES_MAX: usize = 5_000;

/// The most recent revisions.
#[derive(Debug, Default)]
pub struct Recent {
    /// One change of each revision and the number of its other changes, newest first.
    pub revisions: Vec<(Entry, usize)>,
    /// Whether the search ended before it had found enough revisions, although there may be more.
    pub is_incomplete: bool,
}

/// Returns up to `limit` of the most recent revisions.
pub fn recent<R: Reader + ?Sized>(
    reader: &R,
    permissions: &Permissions,
    limit: usize,
) -> QueryResult<Recent> {
    match from_histories(reader, permissions, limit)? {
        Some(recent) => Ok(recent),
        None => from_change_log(reader, permissions, limit),
    }
}

impl Recent {
    /// Adds the next change. Returns `false` if it would start one revision more than `limit`.
    fn add(
        &mut self,
        revision: u64,
        address: &Address,
        limit: usize,
        read: impl FnOnce() -> Result<Entry, StoreError>,
    ) -> Result<bool, StoreError> {
        let is_full = self.revisions.len() >= limit;
        match self.revisions.last_mut().filter(|(last, _)| last.revision == revision) {
            // For an applied proposal, show a changed entry rather than the proposal's tombstone.
            Some((last, _)) if is_proposal_for(&last.address, address) => *last = read()?,
            Some((last, _)) if is_proposal_for(address, &last.address) => {}
            Some((_, others)) => *others += 1,
            None if is_full => return Ok(false),
            None => self.revisions.push((read()?, 0)),
        }
        Ok(true)
    }
}

fn is_proposal_for(proposal: &Address, entry: &Address) -> bool {
    proposal.namespace.proposal_target().as_ref() == Some(&entry.namespace)
}

fn from_change_log<R: Reader + ?Sized>(
    reader: &R,
    permissions: &Permissions,
    limit: usize,
) -> QueryResult<Recent> {
    let mut recent = Recent::default();
    let mut records = 0;
    let reads_all = permissions.allow_everywhere(Action::Read);
    let mut next_end = Some(keys::changes_end());
    while let Some(end) = next_end.take() {
        reader.scan(&keys::change(0, 0), &end, Order::Descending, &mut |key, value| {
            let record = ChangeRecord::from_bytes(Bytes::copy_from_slice(value))?;
            let revision = keys::change_revision(key)?;
            let version = record.version;
            let address = record.address()?;
            let read = || referenced_version(reader, &address, version);
            let is_readable =
                permissions.allow(Action::Read, &address.namespace, address.environment);
            if is_readable && !recent.add(revision, &address, limit, read)? {
                return Ok(Break(()));
            }
            // The changes of a revision are numbered, so the rest need not be read.
            if reads_all && let Some((_, others @ 1..)) = recent.revisions.last_mut() {
                *others += keys::change_sequence(key)? as usize;
                next_end = Some(keys::change(revision, 0));
                return Ok(Break(()));
            }
            records += 1;
            Ok(if records < RECORDS_MAX { Continue(()) } else { Break(()) })
        })?;
    }
    let is_cut = records >= RECORDS_MAX || query::meta(reader)?.oldest_revision > 1;
    recent.is_incomplete = is_cut && recent.revisions.len() < limit;
    Ok(recent)
}

/// Merges the histories of the caller's entries, so that other namespaces make no difference. Returns
/// `None` if the caller's namespaces are too large for that.
fn from_histories<R: Reader + ?Sized>(
    reader: &R,
    permissions: &Permissions,
    limit: usize,
) -> QueryResult<Option<Recent>> {
    let Some(ranges) = readable_heads(permissions) else { return Ok(None) };
    let mut unread = Vec::new();
    for range in ranges {
        let room = SCOPED_ENTRIES_MAX - unread.len();
        unread.extend(store::first(&WithDeleted(reader), range, room, |key, value| {
            Ok((keys::head_address(key)?, Head::from_bytes(value)?.latest_version))
        })?);
        if unread.len() == SCOPED_ENTRIES_MAX {
            return Ok(None);
        }
    }
    unread.retain(|(at, _)| permissions.allow(Action::Read, &at.namespace, at.environment));

    let mut recent = Recent::default();
    let mut versions = BinaryHeap::new();
    let mut read_bytes = 0;
    for _ in 0..RECORDS_MAX {
        while let Some((address, version)) = unread.pop() {
            let Some(bytes) = reader.get(&keys::version(&address, version))? else { continue };
            read_bytes += bytes.len();
            if read_bytes > READ_BYTES_MAX {
                return Ok(None);
            }
            versions.push((Version::from_bytes(bytes)?.revision, address, version));
        }
        let Some((revision, address, version)) = versions.pop() else { return Ok(Some(recent)) };
        let read = || referenced_version(reader, &address, version);
        if !recent.add(revision, &address, limit, read)? {
            return Ok(Some(recent));
        }
        let previous = query::numbering(reader, &address)?.before(version, 1);
        if previous > 0 {
            unread.push((address, previous));
        }
    }
    recent.is_incomplete = true;
    Ok(Some(recent))
}
