//! A tree of block summaries that lets a filtered query skip most of the audit log.
//!
//! A block on level 0 consists of 64 consecutive records, and a block on any other level consists
//! of 16 blocks of the level below. A summary contains the block's time range and the hashes of its
//! event kinds, actors, namespaces and keys. It is written once, when the block is complete, and is
//! deleted with the block's last record.
//!
//! A query descends only into blocks that may contain a match. Unlike a binary search, this doesn't
//! require sorted timestamps, which a clock correction would break.
//!
//! The constants and the hash function are part of the storage format.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use prost::Message;

use super::AuditQuery;
use crate::feature::Feature;
use crate::keys;
use crate::meta::AuditMeta;
use crate::names::Namespace;
use crate::overlay::Overlay;
use crate::record::Record;
use crate::store::{Order, Reader, StoreError, Visit};

const BLOCK_RECORDS: u64 = 64;
const FANOUT: u64 = 16;
const LEVELS: u8 = 5;
/// The maximum number of hashes per field. A field with more distinct values matches any value.
const HASHES_MAX: usize = 8192;

/// Returns the number of records in a block on `level`.
fn span(level: u8) -> u64 {
    BLOCK_RECORDS * FANOUT.pow(level.into())
}

/// Computes the 32-bit FNV-1a hash. A collision only causes a block to be read unnecessarily.
fn hash(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

/// The summary of a block. Each set is a sorted array of big-endian 32-bit numbers, which can be
/// searched without decoding, or `None` if the set is too large.
#[derive(Clone, PartialEq, Message)]
struct Summary {
    #[prost(uint64, tag = "1")]
    earliest_ms: u64,
    #[prost(uint64, tag = "2")]
    latest_ms: u64,
    #[prost(bytes = "bytes", optional, tag = "3")]
    kinds: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    actors: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "5")]
    namespaces: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "6")]
    keys: Option<Bytes>,
}

impl Record for Summary {
    const TABLE: &'static str = "audit index";
    const FORMAT: u8 = Feature::AuditIndex.format();
}

impl Summary {
    fn load<R: Reader + ?Sized>(
        reader: &R,
        level: u8,
        block: u64,
    ) -> Result<Option<Self>, StoreError> {
        reader.get(&keys::audit_summary(level, block))?.map(Self::from_bytes).transpose()
    }

    fn may_match(&self, query: &AuditQuery) -> bool {
        let contains = |set: &Option<Bytes>, number: u32| {
            set.as_ref()
                .is_none_or(|set| set.as_chunks().0.binary_search(&number.to_be_bytes()).is_ok())
        };
        let has_name = |set: &Option<Bytes>, name: &str| contains(set, hash(name.as_bytes()));
        let allows = |set: &Option<Bytes>, filter: &Option<String>| {
            filter.as_ref().is_none_or(|name| has_name(set, name))
        };
        let has_child_schema = || {
            let scopes = query.child_schema_scopes();
            scopes.iter().any(|scope| has_name(&self.namespaces, scope.as_str()))
        };
        let has_wildcard_schema =
            || query.wildcard_schema_key().is_some_and(|key| has_name(&self.keys, key.as_str()));
        query.from_ms.is_none_or(|from| self.latest_ms >= from)
            && query.to_ms.is_none_or(|to| self.earliest_ms < to)
            && query.kind.is_none_or(|kind| contains(&self.kinds, kind.code()))
            && allows(&self.actors, &query.actor)
            && (allows(&self.namespaces, &query.namespace) || has_child_schema())
            && (allows(&self.keys, &query.key) || has_wildcard_schema())
    }
}

#[derive(Default)]
struct SetBuilder {
    numbers: Vec<u32>,
    is_too_large: bool,
}

impl SetBuilder {
    fn add(&mut self, name: &str) {
        self.numbers.push(hash(name.as_bytes()));
    }

    fn merge(&mut self, set: Option<Bytes>) {
        self.is_too_large |= set.is_none();
        let set = set.unwrap_or_default();
        self.numbers.extend(set.as_chunks().0.iter().copied().map(u32::from_be_bytes));
    }

    fn finish(mut self) -> Option<Bytes> {
        if self.is_too_large {
            return None;
        }
        self.numbers.sort();
        self.numbers.dedup();
        let fits = self.numbers.len() <= HASHES_MAX;
        fits.then(|| self.numbers.into_iter().flat_map(u32::to_be_bytes).collect())
    }
}

#[derive(Default)]
struct SummaryBuilder {
    times_ms: Vec<u64>,
    kinds: SetBuilder,
    actors: SetBuilder,
    namespaces: SetBuilder,
    keys: SetBuilder,
}

impl SummaryBuilder {
    fn add(&mut self, encoded: &[u8]) {
        let Ok(IndexedRecord { time_ms, event }) =
            IndexedRecord::decode(encoded.get(1..).unwrap_or_default())
        else {
            // A corrupt record must not stop the node. Queries and verification report it instead.
            return self.merge(Summary { latest_ms: u64::MAX, ..Summary::default() });
        };
        self.times_ms.push(time_ms);
        self.kinds.numbers.push(event.kind);
        self.actors.add(&event.actor);
        self.actors.add(&event.principal);
        for IndexedTarget { address } in event.targets {
            self.keys.add(&address.key);
            self.namespaces.add(&address.namespace);
            let namespace = Namespace::parse(&address.namespace).ok();
            if let Some(target) = namespace.and_then(|namespace| namespace.proposal_target()) {
                self.namespaces.add(target.as_str());
            }
        }
    }

    fn merge(&mut self, summary: Summary) {
        self.times_ms.extend([summary.earliest_ms, summary.latest_ms]);
        self.kinds.merge(summary.kinds);
        self.actors.merge(summary.actors);
        self.namespaces.merge(summary.namespaces);
        self.keys.merge(summary.keys);
    }

    fn finish(self) -> Summary {
        Summary {
            earliest_ms: self.times_ms.iter().copied().min().unwrap_or_default(),
            latest_ms: self.times_ms.iter().copied().max().unwrap_or_default(),
            kinds: self.kinds.finish(),
            actors: self.actors.finish(),
            namespaces: self.namespaces.finish(),
            keys: self.keys.finish(),
        }
    }
}

/// The indexed fields of `record::Audit`. Decoding skips all other fields without copying them.
#[derive(Message)]
struct IndexedRecord {
    #[prost(uint64, tag = "2")]
    time_ms: u64,
    #[prost(message, required, tag = "4")]
    event: IndexedEvent,
}

#[derive(Message)]
struct IndexedEvent {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(string, tag = "2")]
    actor: String,
    #[prost(string, tag = "3")]
    principal: String,
    #[prost(message, repeated, tag = "7")]
    targets: Vec<IndexedTarget>,
}

#[derive(Message)]
struct IndexedTarget {
    #[prost(message, required, tag = "1")]
    address: crate::wire::Address,
}

/// Returns the first complete block on level 0 that has no summary yet.
pub(crate) fn next_block(meta: &AuditMeta) -> Option<u64> {
    let block = meta.indexed.max(meta.start) / BLOCK_RECORDS;
    (block < meta.next / BLOCK_RECORDS).then_some(block)
}

/// Summarizes enough complete blocks to keep up with `record_count` new records.
pub(super) fn extend<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut AuditMeta,
    record_count: u64,
) -> Result<(), StoreError> {
    for _ in 0..record_count.div_ceil(BLOCK_RECORDS) {
        let Some(block) = next_block(meta) else { break };
        let end = (block + 1) * BLOCK_RECORDS;
        let mut builder = SummaryBuilder::default();
        let (from, to) = (keys::audit(end - BLOCK_RECORDS), keys::audit(end));
        store.scan(&from, &to, Order::Ascending, &mut |_, value| {
            builder.add(value);
            Ok(ControlFlow::Continue(()))
        })?;
        store.put(keys::audit_summary(0, block), builder.finish().to_bytes());
        for level in (1..LEVELS).take_while(|level| end.is_multiple_of(span(*level))) {
            let parent = end / span(level) - 1;
            let mut builder = SummaryBuilder::default();
            for child in parent * FANOUT..(parent + 1) * FANOUT {
                // An evicted block has no summary.
                if let Some(summary) = Summary::load(store, level - 1, child)? {
                    builder.merge(summary);
                }
            }
            store.put(keys::audit_summary(level, parent), builder.finish().to_bytes());
        }
        meta.indexed = end;
    }
    Ok(())
}

/// Deletes the summaries of the blocks whose last record is in `evicted`.
pub(super) fn remove<R: Reader + ?Sized>(store: &mut Overlay<'_, R>, evicted: Range<u64>) {
    for level in 0..LEVELS {
        for block in evicted.start / span(level)..evicted.end / span(level) {
            store.delete(keys::audit_summary(level, block));
        }
    }
}

/// Visits the records in `range` in order, skipping blocks that can't match `query`. Records from
/// `indexed` onward have no summaries.
pub(super) fn scan<R: Reader + ?Sized>(
    reader: &R,
    query: &AuditQuery,
    range: Range<u64>,
    indexed: u64,
    order: Order,
    visit: Visit<'_>,
) -> Result<(), StoreError> {
    let AuditQuery { oldest_first, after, limit, .. } = *query;
    let is_filtered = *query != AuditQuery { oldest_first, after, limit, ..AuditQuery::default() };
    // Each range lies within one block of its level. The root has no summary.
    let mut stack = vec![(LEVELS, range)];
    let mut flow = ControlFlow::Continue(());
    while flow.is_continue()
        && let Some((level, Range { start, end })) = stack.pop()
    {
        let uses_index = is_filtered && start < indexed;
        let summary = match uses_index && level < LEVELS {
            true => Summary::load(reader, level, start / span(level))?,
            false => None,
        };
        if start >= end || summary.is_some_and(|summary| !summary.may_match(query)) {
            continue;
        }
        if uses_index && level > 0 {
            let span = span(level - 1);
            let children = (start / span..end.div_ceil(span))
                .map(|block| (level - 1, start.max(block * span)..end.min((block + 1) * span)));
            match order {
                Order::Ascending => stack.extend(children.rev()),
                Order::Descending => stack.extend(children),
            }
        } else {
            reader.scan(&keys::audit(start), &keys::audit(end), order, &mut |key, value| {
                flow = visit(key, value)?;
                Ok(flow)
            })?;
        }
    }
    Ok(())
}
