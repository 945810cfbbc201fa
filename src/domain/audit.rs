//! The audit log: who did what, when, why and from where. It is a hash chain: each record has the hash of the one before.
//!
//! A command writes its own record, so every node has both or neither. Events that change nothing, such as a rejected
//! request or a revealed secret, have a command of their own. Old records are removed by age and size, a few at a time. The
//! hash of the last removed record stays, so that the rest can still be verified.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message as _;
use sha2::{Digest, Sha256};

use crate::event::{AuditEvent, AuditKind, AuditRecord, AuditTarget};
use crate::keys;
use crate::limits;
use crate::meta::Meta;
use crate::overlay::Overlay;
use crate::query::{self, Page, QueryResult};
use crate::record::{self, Record as _};
use crate::store::{Order, Reader, StoreError};

/// The hash of a record: over its stored form with an empty hash.
fn hash_of(record: &record::Audit) -> [u8; 32] {
    let bare = record::Audit { hash: Bytes::new(), ..record.clone() };
    hash_of_bare(&bare.encode_to_vec())
}

fn hash_of_bare(form: &[u8]) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(b"llm-config audit record v1");
    hash.update(form);
    hash.finalize().into()
}

/// Appends records to the chain, and returns their number.
pub(crate) fn append<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    revision: u64,
    events: impl IntoIterator<Item = AuditEvent>,
) -> u64 {
    let first = meta.audit.next;
    for event in events {
        let bare = record::Audit {
            sequence: meta.audit.next,
            time_ms: meta.last_time_ms,
            revision,
            event: Some(event.into()),
            previous: Bytes::copy_from_slice(&meta.audit.head),
            hash: Bytes::new(),
        };
        let (bytes, hash) = bare.hashed(hash_of_bare);
        meta.audit.bytes += bytes.len() as u64;
        store.put(keys::audit(meta.audit.next), bytes);
        meta.audit.next += 1;
        meta.audit.head = hash;
    }
    meta.audit.next - first
}

/// Removes the oldest records above the limits of age and size, at most [`limits::EVICTIONS_PER_COMMAND_MAX`] more than the
/// command added. The newest record always stays.
pub(crate) fn evict<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    record_count: u64,
) -> Result<(), StoreError> {
    let budget = limits::EVICTIONS_PER_COMMAND_MAX as u64 + record_count;
    let end = meta.audit.next.saturating_sub(1).min(meta.audit.start.saturating_add(budget));
    let due = |meta: &Meta, time_ms: u64| {
        meta.audit.bytes > meta.audit.max_bytes
            || time_ms.saturating_add(meta.audit.max_age_ms) < meta.last_time_ms
    };
    // `since_ms` saves reading the oldest record.
    if !due(meta, meta.audit.since_ms) {
        return Ok(());
    }
    while meta.audit.start < end {
        let key = keys::audit(meta.audit.start);
        let bytes = store.get(&key)?.ok_or_else(|| missing(meta.audit.start))?;
        let size = bytes.len() as u64;
        let record = record::Audit::from_bytes(bytes)?;
        meta.audit.since_ms = record.time_ms;
        if !due(meta, record.time_ms) {
            return Ok(());
        }
        meta.audit.base = record.hash.as_ref().try_into().map_err(|_| damaged(meta.audit.start))?;
        meta.audit.start += 1;
        meta.audit.bytes = meta.audit.bytes.saturating_sub(size);
        store.delete(key);
    }
    Ok(())
}

fn missing(sequence: u64) -> StoreError {
    StoreError::Corrupt(format!("record {sequence} is missing from the audit table"))
}

fn damaged(sequence: u64) -> StoreError {
    StoreError::Corrupt(format!("record {sequence} of the audit table has no hash"))
}

/// A filter for audit records. An absent field matches every record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditQuery {
    /// Of this kind.
    pub kind: Option<AuditKind>,
    /// By the actor with this name or principal.
    pub actor: Option<String>,
    /// About an entry in this namespace, or a change to it.
    pub namespace: Option<String>,
    /// About an entry with this key.
    pub key: Option<String>,
    /// Not before this time.
    pub from_ms: Option<u64>,
    /// Before this time.
    pub to_ms: Option<u64>,
    /// Oldest first instead of newest first.
    pub oldest_first: bool,
    /// Only records after this one, in the requested order.
    pub after: Option<u64>,
    /// The size of the page.
    pub limit: usize,
}

impl AuditQuery {
    fn matches(&self, record: &AuditRecord) -> bool {
        let event = &record.event;
        let about = |test: &dyn Fn(&AuditTarget) -> bool| event.targets.iter().any(test);
        let entry = |target: &AuditTarget| {
            let equals = |expected: &Option<String>, text: &str| {
                expected.as_ref().is_none_or(|expected| expected == text)
            };
            let namespace = &target.address.namespace;
            let changes_it =
                || namespace.changed().is_some_and(|of| equals(&self.namespace, of.as_str()));
            (equals(&self.namespace, namespace.as_str()) || changes_it())
                && equals(&self.key, target.address.key.as_str())
        };
        self.kind.is_none_or(|kind| kind == event.kind)
            && self
                .actor
                .as_ref()
                .is_none_or(|actor| *actor == event.actor || *actor == event.principal)
            && ((self.namespace.is_none() && self.key.is_none()) || about(&entry))
            && self.from_ms.is_none_or(|from| record.time_ms >= from)
            && self.to_ms.is_none_or(|to| record.time_ms < to)
    }
}

/// A page of records, and where the next one starts: a page with few records may have scanned many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditPage {
    /// The matching records, in order.
    pub page: Page<AuditRecord>,
    /// The last scanned record. The next page starts after it.
    pub looked_at: Option<u64>,
}

/// One page of the audit log. Scans at most [`limits::AUDIT_SCAN_MAX`] records.
pub fn records<R: Reader + ?Sized>(reader: &R, query: &AuditQuery) -> QueryResult<AuditPage> {
    let limit = query.limit.clamp(1, limits::PAGE_LIMIT_MAX);
    let meta = query::meta(reader)?;
    let (mut from, mut to) = (meta.audit.start, meta.audit.next);
    let order = if query.oldest_first {
        from = query.after.map_or(from, |after| from.max(after.saturating_add(1)));
        Order::Ascending
    } else {
        to = query.after.map_or(to, |after| to.min(after));
        Order::Descending
    };
    let mut result = AuditPage { page: Page { items: Vec::new(), more: false }, looked_at: None };
    let mut rows = 0;
    reader.scan(&keys::audit(from), &keys::audit(to), order, &mut |key, value| {
        if result.page.items.len() == limit || rows == limits::AUDIT_SCAN_MAX {
            result.page.more = true;
            return Ok(ControlFlow::Break(()));
        }
        rows += 1;
        let sequence = keys::audit_sequence(key)?;
        result.looked_at = Some(sequence);
        let record = record::Audit::from_bytes(Bytes::copy_from_slice(value))?.into_record()?;
        if query.matches(&record) {
            result.page.items.push(record);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(result)
}

/// A chain without faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditChain {
    /// The oldest record.
    pub first: u64,
    /// The newest record; less than `first` if there is none.
    pub last: u64,
    /// The hash of the newest record. Equal on two nodes exactly if all records up to it are.
    pub head: [u8; 32],
}

/// Where a chain is broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditBreak {
    /// The first wrong record.
    pub sequence: u64,
    /// The fault.
    pub reason: &'static str,
}

/// Verifies the chain from the oldest record to the newest, whose hash is also in the metadata. Detects altered, missing and
/// moved records. `None` if `keep_going` ended it. The outer error is a storage failure.
pub fn verify<R: Reader + ?Sized>(
    reader: &R,
    keep_going: &dyn Fn() -> bool,
) -> QueryResult<Option<Result<AuditChain, AuditBreak>>> {
    let meta = query::meta(reader)?;
    let mut expected = meta.audit.start;
    let mut previous = meta.audit.base;
    let mut fault = None;
    let mut is_cancelled = false;
    // Scans beyond the end too, to detect inserted records.
    reader.scan(&keys::audit(0), &keys::audits_end(), Order::Ascending, &mut |key, value| {
        if expected % 1024 == 0 && !keep_going() {
            is_cancelled = true;
            return Ok(ControlFlow::Break(()));
        }
        let sequence = keys::audit_sequence(key)?;
        let at = |sequence, reason| Some(AuditBreak { sequence, reason });
        fault = if sequence < expected {
            at(sequence, "it was removed and is there again")
        } else if sequence > expected {
            at(expected, "it is missing")
        } else {
            match record::Audit::from_bytes(Bytes::copy_from_slice(value)) {
                Err(StoreError::Newer { .. }) => at(sequence, "its format is of a newer release"),
                Err(_) => at(sequence, "it cannot be read"),
                Ok(record) if record.sequence != sequence => at(sequence, "it is another record"),
                Ok(record) if record.previous != previous.as_slice() => {
                    at(sequence, "it does not follow the record before it")
                }
                Ok(record) => {
                    previous = hash_of(&record);
                    let is_altered = record.hash != previous.as_slice();
                    if is_altered { at(sequence, "it was altered") } else { None }
                }
            }
        };
        expected += 1;
        Ok(if fault.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    if is_cancelled {
        return Ok(None);
    }
    let last = expected.saturating_sub(1);
    let at = |sequence, reason| Err(AuditBreak { sequence, reason });
    Ok(Some(match fault {
        Some(error) => Err(error),
        None if expected < meta.audit.next => at(expected, "it is missing"),
        None if expected > meta.audit.next => at(meta.audit.next, "it is past the chain's end"),
        None if previous != meta.audit.head => {
            at(last, "its hash is not the one at the end of the chain")
        }
        None => Ok(AuditChain { first: meta.audit.start, last, head: meta.audit.head }),
    }))
}
