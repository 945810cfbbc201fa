//! Chooses what to discard when history uses too much of the quota.
//!
//! The scope that keeps the most loses its oldest deletion, again and again. A team therefore loses
//! nothing while another team keeps more. The namespaces that have no entries count as one scope,
//! because short-lived namespaces can be small and still fill a store.
//!
//! The node that proposes a [`Discard`] makes this choice, so it is not part of the format.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::ops::ControlFlow;

use bytes::Bytes;

use super::{Deletions, Discard, Purge, Queued, queue};
use crate::change_log::{compact_in_scratch, compaction_that_frees};
use crate::keys;
use crate::meta::Meta;
use crate::names::Address;
use crate::record::Record as _;
use crate::store::{Order, Reader, StoreError};

/// The number of scopes of each kind that one selection considers. This bounds its memory.
const CANDIDATES: usize = 65_536;
/// A full store keeps one part in this many of what it frees, which is the smallest histories.
const SPARED_DIVISOR: u64 = 16;

/// Returns a discard that frees at least `bytes`, or `None` if all of the history is too small for that.
///
/// Compacting the change log only delays some watches, so it is preferred to a purge.
pub fn discard_that_frees<R: Reader + ?Sized>(
    reader: &R,
    bytes: u64,
) -> Result<Option<Discard>, StoreError> {
    if let Some(revision) = compaction_that_frees(reader, bytes)? {
        return Ok(Some(Discard { revision, purges: Vec::new() }));
    }
    // The largest deleted entries may still be in the change log, so choose as if it were empty.
    let mut meta = Meta::from_record(reader.get(&keys::meta())?)?;
    let end = meta.revision + 1;
    let (compacted, log_bytes) = compact_in_scratch(reader, &mut meta, end)?;
    let can_purge = |bytes: u64| meta.history.deleted_bytes >= bytes + bytes / SPARED_DIVISOR;
    if can_purge(bytes) {
        let purges = purges_that_free(&compacted, bytes)?;
        let revision = purges.iter().map(|purge| purge.before).max().unwrap_or_default();
        return Ok(Some(Discard { revision, purges }));
    }
    let remaining_bytes = bytes.saturating_sub(log_bytes);
    if !can_purge(remaining_bytes) {
        return Ok(None);
    }
    Ok(Some(Discard { revision: end, purges: purges_that_free(&compacted, remaining_bytes)? }))
}

/// Returns the purges that free `bytes`. If that takes a very large number of scopes, they free less.
pub fn purges_that_free<R: Reader + ?Sized>(
    reader: &R,
    bytes: u64,
) -> Result<Vec<Purge>, StoreError> {
    let Candidates { mut used, mut empty, mut empty_bytes } = Candidates::find(reader)?;
    let mut queues = BTreeMap::<Address, VecDeque<(u64, Queued)>>::new();
    let mut chosen = BTreeMap::new();
    let mut freed_bytes = 0;
    while freed_bytes < bytes {
        let is_empty_largest = used.peek().is_none_or(|(largest, _)| empty_bytes > *largest);
        let group = if is_empty_largest { &mut empty } else { &mut used };
        let Some((size, scope)) = group.pop() else { break };
        let mut unchosen = match queues.remove(&scope) {
            Some(known) => known,
            None => queue(reader, &scope, &Deletions::load(reader, &scope)?, usize::MAX)?.into(),
        };
        let Some((_, oldest)) = unchosen.pop_front() else { continue };
        freed_bytes += oldest.bytes;
        if is_empty_largest {
            empty_bytes = empty_bytes.saturating_sub(oldest.bytes);
        }
        chosen.insert(scope.clone(), oldest.deleted_at.revision + 1);
        if !unchosen.is_empty() {
            queues.insert(scope.clone(), unchosen);
            group.push((size.saturating_sub(oldest.bytes), scope));
        }
    }
    let purge =
        |(Address { namespace, environment, .. }, before)| Purge { namespace, environment, before };
    Ok(chosen.into_iter().map(purge).collect())
}

/// The scopes that keep the most, with their sizes.
struct Candidates {
    /// The scopes whose namespace has entries.
    used: BinaryHeap<(u64, Address)>,
    empty: BinaryHeap<(u64, Address)>,
    /// The size of all empty namespaces, including those that aren't candidates.
    empty_bytes: u64,
}

impl Candidates {
    fn find<R: Reader + ?Sized>(reader: &R) -> Result<Self, StoreError> {
        let mut used = BinaryHeap::new();
        let mut empty = BinaryHeap::new();
        let mut empty_bytes = 0;
        let (from, to) = keys::all(keys::DELETIONS);
        reader.scan(&from, &to, Order::Ascending, &mut |key, value| {
            let size = Deletions::from_bytes(Bytes::copy_from_slice(value))?.bytes;
            if size == 0 {
                return Ok(ControlFlow::Continue(()));
            }
            let scope = keys::deletions_scope(key)?;
            let has_entries = reader.get(&keys::namespace(&scope.namespace.owner()))?.is_some();
            if !has_entries {
                empty_bytes += size;
            }
            let group = if has_entries { &mut used } else { &mut empty };
            group.push(Reverse((size, scope)));
            if group.len() > CANDIDATES {
                group.pop();
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let largest_first = |smallest_first: BinaryHeap<Reverse<(u64, Address)>>| {
            smallest_first.into_iter().map(|Reverse(candidate)| candidate).collect()
        };
        Ok(Self { used: largest_first(used), empty: largest_first(empty), empty_bytes })
    }
}
