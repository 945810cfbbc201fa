//! Tests that filtered audit queries return every match and read few other records.

use std::cell::Cell;
use std::ops::Range;

use bytes::Bytes;
use llm_config_domain::{
    Address, AuditEvent, AuditKind, AuditQuery, AuditRetention, Command, MemoryStore, Operation,
    Order, Reader, StoreError, Visit, audit, limits, query, sweep,
};

use crate::security::{bootstrapped_store, run, set};

const INDEX_TABLE: u8 = 0x2c;
const HOUR_MS: u64 = 3_600_000;
const EVENTS_PER_HOUR: usize = 50;

struct CountingReader<'a> {
    store: &'a MemoryStore,
    reads: Cell<usize>,
}

impl Reader for CountingReader<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.reads.update(|reads| reads + 1);
        self.store.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        self.store.scan(from, to, order, &mut |key, value| {
            self.reads.update(|reads| reads + 1);
            visit(key, value)
        })
    }
}

fn apply(store: &mut MemoryStore, hour: u64, operation: Operation) {
    run(store, hour * HOUR_MS, &Command::new("system", operation)).unwrap();
}

fn upgraded_store() -> MemoryStore {
    let mut store = bootstrapped_store();
    apply(&mut store, 0, Operation::Upgrade(6));
    store
}

/// Appends records whose actor and target are named after their hour.
fn append(store: &mut MemoryStore, hours: Range<u64>) {
    for hour in hours {
        let mut address =
            Address::parse(&format!("ns-{hour}"), &format!("key-{hour}"), "base").unwrap();
        if hour == 8 {
            address.namespace = address.namespace.proposal_namespace().unwrap();
        }
        let event = AuditEvent {
            kind: if hour == 7 { AuditKind::SecretReveal } else { AuditKind::AccessDenied },
            actor: format!("actor-{hour}"),
            principal: format!("token-{hour}"),
            source: String::new(),
            request_id: String::new(),
            node: 1,
            targets: vec![address.into()],
            comment: String::new(),
            detail: String::new(),
        };
        apply(store, hour, Operation::Record(vec![event; EVENTS_PER_HOUR]));
    }
}

fn sweep_audit_log(store: &mut MemoryStore, hour: u64) {
    while sweep::has_audit_backlog(&query::meta(store).unwrap()) {
        apply(store, hour, Operation::Sweep);
    }
}

/// Returns the sequence numbers on all pages, and the number of rows read.
fn list(store: &MemoryStore, mut query: AuditQuery) -> (Vec<u64>, usize) {
    let reader = CountingReader { store, reads: Cell::new(0) };
    let mut sequences = Vec::new();
    loop {
        let result = audit::records(&reader, &query).unwrap();
        sequences.extend(result.page.items.iter().map(|record| record.sequence));
        if !result.page.more {
            return (sequences, reader.reads.get());
        }
        query.after = result.last_scanned;
    }
}

/// Returns queries that each match the records of one hour, in both orders.
fn queries(hour: u64) -> impl Iterator<Item = AuditQuery> {
    [false, true].into_iter().flat_map(move |oldest_first| {
        let all = || AuditQuery { oldest_first, limit: 40, ..AuditQuery::default() };
        let (from_ms, to_ms) = (Some(hour * HOUR_MS), Some((hour + 1) * HOUR_MS));
        [
            AuditQuery { from_ms, to_ms, ..all() },
            AuditQuery { actor: Some(format!("actor-{hour}")), ..all() },
            AuditQuery { actor: Some(format!("token-{hour}")), ..all() },
            AuditQuery { namespace: Some(format!("ns-{hour}")), ..all() },
            AuditQuery { key: Some(format!("key-{hour}")), ..all() },
        ]
    })
}

#[track_caller]
fn assert_indexed(store: &MemoryStore, queries: impl Iterator<Item = AuditQuery>, matches: usize) {
    for query in queries {
        let (sequences, reads) = list(store, query.clone());
        assert_eq!(sequences.len(), matches, "{query:?}");
        assert!(reads < 100 + 3 * matches, "{reads} reads for {query:?}");
    }
}

#[test]
fn reads_are_proportional_to_the_result() {
    let mut store = upgraded_store();
    append(&mut store, 0..400);
    for hour in [0, 8, 20, 327, 399] {
        assert_indexed(&store, queries(hour), EVENTS_PER_HOUR);
    }
    assert_indexed(&store, queries(400), 0);
    let kind = Some(AuditKind::SecretReveal);
    let by_kind = AuditQuery { kind, limit: 100, ..AuditQuery::default() };
    assert_indexed(&store, [by_kind].into_iter(), EVENTS_PER_HOUR);
}

#[test]
fn results_match_a_full_scan_after_clock_corrections() {
    let (mut indexed, mut unindexed) = (upgraded_store(), bootstrapped_store());
    apply(&mut unindexed, 0, Operation::Upgrade(5));
    for store in [&mut indexed, &mut unindexed] {
        for hours in [5..20, 900..901, 0..12, 7..9] {
            append(store, hours);
        }
    }
    assert_eq!(unindexed.rows(INDEX_TABLE), 0, "older members don't write the index");
    for query in [0, 8, 19, 900].into_iter().flat_map(queries) {
        assert_eq!(list(&indexed, query.clone()).0, list(&unindexed, query).0);
    }
    assert_indexed(&indexed, queries(8), 3 * EVENTS_PER_HOUR);
}

#[test]
fn sweeps_index_the_records_of_older_releases() {
    let mut store = bootstrapped_store();
    append(&mut store, 0..50);
    apply(&mut store, 50, Operation::Upgrade(6));
    apply(&mut store, 50, Operation::Sweep);
    // The index now ends among the records of this hour.
    for query in queries(20) {
        assert_eq!(list(&store, query).0.len(), EVENTS_PER_HOUR);
    }
    sweep_audit_log(&mut store, 50);
    assert_indexed(&store, queries(20), EVENTS_PER_HOUR);
}

#[test]
fn sweeps_evict_records_with_their_summaries() {
    let mut store = upgraded_store();
    append(&mut store, 0..200);
    let retention = AuditRetention { max_age_ms: u64::MAX, max_bytes: limits::AUDIT_BYTES_MIN };
    apply(&mut store, 200, Operation::SetAuditRetention(retention));
    sweep_audit_log(&mut store, 200);
    let usage = audit::usage(&store).unwrap();
    assert!(usage.bytes <= retention.max_bytes && usage.oldest_ms > Some(0), "{usage:?}");
    let meta = query::meta(&store).unwrap().audit;
    let blocks = |span| meta.next / span - meta.start / span;
    assert_eq!(store.rows(INDEX_TABLE), blocks(64) + blocks(1024));
    assert_indexed(&store, queries(0), 0);
    assert_indexed(&store, queries(190), EVENTS_PER_HOUR);
    assert!(audit::verify(&store, &|| true).unwrap().unwrap().is_ok());
}

#[test]
fn sweeps_evict_only_expired_idempotency_keys() {
    let mut store = upgraded_store();
    for number in 0..200 {
        let command = Command::new("ann", set("a", "1")).with_request_id(number.to_string());
        run(&mut store, 0, &command).unwrap();
    }
    for (hour, remaining) in [(0, 200), (1, 0)] {
        let meta = query::meta(&store).unwrap();
        assert_eq!(sweep::has_expired_requests(&meta, hour * HOUR_MS), remaining == 0);
        apply(&mut store, hour, Operation::Sweep);
        assert_eq!(query::meta(&store).unwrap().requests, remaining);
    }
}
