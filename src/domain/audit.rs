//! The audit log, stored as a hash chain in which each record includes the hash of its predecessor.
//!
//! A command's audit record is written atomically with the command itself. Events that do not
//! modify state, such as a denied request or a revealed secret, are submitted as separate commands.
//! Old records are evicted incrementally based on age and total size. The hash of the last evicted
//! record is retained so that the rest of the chain can still be verified.

pub(crate) mod commands;
pub(crate) mod index;

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message as _;
use sha2::{Digest, Sha256};

use crate::command::AuditRetention;
use crate::event::{AuditEvent, AuditKind, AuditRecord, AuditTarget};
use crate::feature::Feature;
use crate::keys;
use crate::limits;
use crate::meta::{AuditMeta, Meta};
use crate::names::{Address, Key, Namespace};
use crate::overlay::Overlay;
use crate::query::{self, Page, QueryResult};
use crate::record::{self, Record as _};
use crate::schemas;
use crate::store::{Order, Reader, StoreError};

/// The size at which a page ends early. The records of a few large imports would otherwise exceed the
/// 4 MiB that gRPC clients accept by default.
const PAGE_BYTES: usize = 2 << 20;

/// Hashes the encoded record with its `hash` field cleared.
fn record_hash(record: &record::Audit) -> [u8; 32] {
    let unhashed = record::Audit { hash: Bytes::new(), ..record.clone() };
    hash_encoded(&unhashed.encode_to_vec())
}

fn hash_encoded(encoded: &[u8]) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(b"llm-config audit record v1");
    hash.update(encoded);
    hash.finalize().into()
}

/// Appends one record to the chain.
fn append<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    revision: u64,
    event: AuditEvent,
) {
    let unhashed = record::Audit {
        sequence: meta.audit.next,
        time_ms: meta.last_time_ms,
        revision,
        event: Some(event.into()),
        previous: Bytes::copy_from_slice(&meta.audit.head),
        hash: Bytes::new(),
    };
    let (bytes, hash) = unhashed.hashed(hash_encoded);
    meta.audit.bytes += bytes.len() as u64;
    store.put(keys::audit(meta.audit.next), bytes);
    meta.audit.next += 1;
    meta.audit.head = hash;
}

/// Returns whether `record` only lists more targets of the event in the previous record.
pub fn is_continuation<R: Reader + ?Sized>(reader: &R, record: &AuditRecord) -> QueryResult<bool> {
    let Some(bytes) = reader.get(&keys::audit(record.sequence.saturating_sub(1)))? else {
        return Ok(false);
    };
    let previous = record::Audit::from_bytes(bytes)?.into_record()?;
    Ok(previous.event.targets.len() == limits::AUDIT_TARGETS_MAX
        && previous.revision == record.revision
        && previous.event.kind == record.event.kind
        && previous.event.request_id == record.event.request_id)
}

/// Evicts old records and updates the index. The work is proportional to `record_count`.
pub(crate) fn maintain<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    record_count: u64,
) -> Result<(), StoreError> {
    let start = meta.audit.start;
    evict(store, meta, record_count)?;
    if meta.supports(Feature::AuditIndex) {
        index::remove(store, start..meta.audit.start);
        index::extend(store, &mut meta.audit, record_count)?;
    }
    Ok(())
}

/// Evicts the oldest records that exceed the age or size limit. Removes at most `record_count` plus
/// [`limits::EVICTIONS_PER_COMMAND_MAX`] records, and never removes the newest record.
fn evict<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    record_count: u64,
) -> Result<(), StoreError> {
    let budget = limits::EVICTIONS_PER_COMMAND_MAX as u64 + record_count;
    let end = meta.audit.next.saturating_sub(1).min(meta.audit.start.saturating_add(budget));
    let should_evict = |meta: &Meta, time_ms: u64| {
        meta.audit.bytes > meta.audit.max_bytes
            || time_ms.saturating_add(meta.audit.max_age_ms) < meta.last_time_ms
    };
    // Check `since_ms` first to avoid reading the oldest record.
    if !should_evict(meta, meta.audit.since_ms) {
        return Ok(());
    }
    while meta.audit.start < end {
        let key = keys::audit(meta.audit.start);
        let bytes = store.get(&key)?.ok_or_else(|| missing(meta.audit.start))?;
        let size = bytes.len() as u64;
        let record = record::Audit::from_bytes(bytes)?;
        meta.audit.since_ms = record.time_ms;
        if !should_evict(meta, record.time_ms) {
            return Ok(());
        }
        meta.audit.base =
            record.hash.as_ref().try_into().map_err(|_| invalid_hash(meta.audit.start))?;
        meta.audit.start += 1;
        meta.audit.bytes = meta.audit.bytes.saturating_sub(size);
        store.delete(key);
    }
    Ok(())
}

fn missing(sequence: u64) -> StoreError {
    StoreError::Corrupt(format!("record {sequence} is missing from the audit table"))
}

fn invalid_hash(sequence: u64) -> StoreError {
    StoreError::Corrupt(format!("audit record {sequence} has an invalid hash"))
}

/// The size and age of the audit log, and their limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditUsage {
    /// The total size of all records.
    pub bytes: u64,
    /// The timestamp of the oldest record, or `None` if the log is empty.
    pub oldest_ms: Option<u64>,
    /// The retention limits.
    pub retention: AuditRetention,
}

/// Returns the size and age of the audit log.
pub fn usage<R: Reader + ?Sized>(reader: &R) -> QueryResult<AuditUsage> {
    let AuditMeta { start, bytes, max_age_ms, max_bytes, .. } = query::meta(reader)?.audit;
    let oldest = reader.get(&keys::audit(start))?.map(record::Audit::from_bytes).transpose()?;
    let oldest_ms = oldest.map(|record| record.time_ms);
    Ok(AuditUsage { bytes, oldest_ms, retention: AuditRetention { max_age_ms, max_bytes } })
}

/// Returns the time of the oldest record, if records at or after `from_ms` may have been evicted.
pub fn truncated_at<R: Reader + ?Sized>(
    reader: &R,
    from_ms: Option<u64>,
) -> QueryResult<Option<u64>> {
    let meta = query::meta(reader)?;
    if meta.audit.start == 1 {
        return Ok(None);
    }
    let oldest_ms = usage(reader)?.oldest_ms.unwrap_or(meta.last_time_ms);
    Ok(from_ms.is_none_or(|from_ms| from_ms <= oldest_ms).then_some(oldest_ms))
}

/// An audit log query. Unset filters match all records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditQuery {
    /// Filters by event kind.
    pub kind: Option<AuditKind>,
    /// Filters by actor name or principal.
    pub actor: Option<String>,
    /// Filters by target namespace, including the namespace's proposals and the schemas that can
    /// apply to it or to its children.
    pub namespace: Option<String>,
    /// Filters by target key, including the wildcard schema that covers the key.
    pub key: Option<String>,
    /// The start of the time range (inclusive).
    pub from_ms: Option<u64>,
    /// The end of the time range (exclusive).
    pub to_ms: Option<u64>,
    /// Whether to return the oldest records first. The default is newest first.
    pub oldest_first: bool,
    /// The sequence number to resume after, in the requested order.
    pub after: Option<u64>,
    /// The maximum number of records to return.
    pub limit: usize,
}

impl AuditQuery {
    /// Returns whether the namespace and key filters select a target of an event of this `kind`.
    fn selects(&self, kind: AuditKind, target: &AuditTarget) -> bool {
        let Address { namespace, key, .. } = &target.address;
        let has_namespace = self.namespace.as_ref().is_none_or(|expected| {
            namespace.as_str() == expected
                || namespace.proposal_target().is_some_and(|parent| parent.as_str() == expected)
                || kind.is_schema_change() && self.child_schema_scopes().contains(namespace)
        });
        let has_key = self.key.as_ref().is_none_or(|expected| {
            key.as_str() == expected
                || kind.is_schema_change() && self.wildcard_schema_key().as_ref() == Some(key)
        });
        has_namespace && has_key
    }

    /// Returns `PARENT/*` for the selected namespace and each of its ancestors.
    fn child_schema_scopes(&self) -> Vec<Namespace> {
        let Some(Ok(namespace)) = self.namespace.as_deref().map(Namespace::parse) else {
            return Vec::new();
        };
        let scope = |parent| Namespace::parse_schema_scope(&format!("{parent}/*")).ok();
        namespace.ancestors().filter_map(scope).collect()
    }

    fn wildcard_schema_key(&self) -> Option<Key> {
        schemas::shared_key(&Key::parse(self.key.as_ref()?).ok()?)
    }

    fn matches(&self, record: &AuditRecord) -> bool {
        let event = &record.event;
        let filters_targets = self.namespace.is_some() || self.key.is_some();
        self.kind.is_none_or(|kind| kind == event.kind)
            && self
                .actor
                .as_ref()
                .is_none_or(|actor| *actor == event.actor || *actor == event.principal)
            && (!filters_targets
                || event.targets.iter().any(|target| self.selects(event.kind, target)))
            && self.from_ms.is_none_or(|from| record.time_ms >= from)
            && self.to_ms.is_none_or(|to| record.time_ms < to)
    }
}

/// A page of audit records. The resume position is tracked separately because a page may scan many
/// more records than it returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditPage {
    /// The matching records, in order.
    pub page: Page<AuditRecord>,
    /// The sequence number of the last record scanned. The next page starts after it.
    pub last_scanned: Option<u64>,
}

/// Returns one page of the audit log, scanning at most [`limits::AUDIT_SCAN_MAX`] records.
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
    let mut result =
        AuditPage { page: Page { items: Vec::new(), more: false }, last_scanned: None };
    let mut rows = 0;
    let mut bytes = 0;
    index::scan(reader, query, from..to, meta.audit.indexed, order, &mut |key, value| {
        let is_full = result.page.items.len() == limit || bytes >= PAGE_BYTES;
        if is_full || rows == limits::AUDIT_SCAN_MAX {
            result.page.more = true;
            return Ok(ControlFlow::Break(()));
        }
        rows += 1;
        let sequence = keys::audit_sequence(key)?;
        result.last_scanned = Some(sequence);
        let record = record::Audit::from_bytes(Bytes::copy_from_slice(value))?.into_record()?;
        if query.matches(&record) {
            bytes += value.len();
            result.page.items.push(record);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(result)
}

/// A successfully verified audit chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditChain {
    /// The sequence number of the oldest record.
    pub first: u64,
    /// The sequence number of the newest record. Less than `first` if the chain is empty.
    pub last: u64,
    /// The hash of the newest record. Two nodes have the same head only if their chains are
    /// identical.
    pub head: [u8; 32],
}

/// An audit chain verification failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditBreak {
    /// The sequence number of the first invalid record.
    pub sequence: u64,
    /// A description of the problem.
    pub reason: &'static str,
}

/// Verifies the chain from oldest to newest and compares the final hash with the metadata. Detects
/// modified, missing and reordered records.
///
/// Returns `None` if canceled through `keep_going`. The outer error is a storage failure.
pub fn verify<R: Reader + ?Sized>(
    reader: &R,
    keep_going: &dyn Fn() -> bool,
) -> QueryResult<Option<Result<AuditChain, AuditBreak>>> {
    let meta = query::meta(reader)?;
    let mut expected = meta.audit.start;
    let mut previous = meta.audit.base;
    let mut failure = None;
    let mut is_canceled = false;
    // Scan the whole table to also detect records inserted outside the expected range.
    reader.scan(&keys::audit(0), &keys::audits_end(), Order::Ascending, &mut |key, value| {
        if expected % 1024 == 0 && !keep_going() {
            is_canceled = true;
            return Ok(ControlFlow::Break(()));
        }
        let sequence = keys::audit_sequence(key)?;
        let broken_at = |sequence, reason| Some(AuditBreak { sequence, reason });
        failure = if sequence < expected {
            broken_at(sequence, "evicted record is still present")
        } else if sequence > expected {
            broken_at(expected, "record is missing")
        } else {
            match record::Audit::from_bytes(Bytes::copy_from_slice(value)) {
                Err(StoreError::Newer { .. }) => {
                    broken_at(sequence, "record was written by a newer release")
                }
                Err(_) => broken_at(sequence, "record cannot be decoded"),
                Ok(record) if record.sequence != sequence => {
                    broken_at(sequence, "sequence number mismatch")
                }
                Ok(record) if record.previous != previous.as_slice() => {
                    broken_at(sequence, "previous hash mismatch")
                }
                Ok(record) => {
                    previous = record_hash(&record);
                    let is_altered = record.hash != previous.as_slice();
                    if is_altered { broken_at(sequence, "record was modified") } else { None }
                }
            }
        };
        expected += 1;
        Ok(if failure.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    if is_canceled {
        return Ok(None);
    }
    let last = expected.saturating_sub(1);
    let broken_at = |sequence, reason| Err(AuditBreak { sequence, reason });
    Ok(Some(match failure {
        Some(error) => Err(error),
        None if expected < meta.audit.next => broken_at(expected, "record is missing"),
        None if expected > meta.audit.next => {
            broken_at(meta.audit.next, "record is past the end of the chain")
        }
        None if previous != meta.audit.head => {
            broken_at(last, "hash does not match the chain head")
        }
        None => Ok(AuditChain { first: meta.audit.start, last, head: meta.audit.head }),
    }))
}
