//! Tests for ban escalation and the audit log. Other security behavior is covered by the scripts.

use std::ops::ControlFlow;

use bytes::Bytes;
use llm_config_domain::{
    Address, AuditEvent, AuditKind, AuditQuery, AuditRetention, BanOrder, BootstrapCluster,
    Command, JsonValue, MemoryStore, Operation, Order, Origin, Outcome, Reader, Rejection, Set,
    Writes, audit, bans, limits, query,
};

const AUDIT_TABLE: u8 = 0x1d;
const HOUR_MS: u64 = 3_600_000;

pub(crate) fn bootstrapped_store() -> MemoryStore {
    let mut store = MemoryStore::default();
    let cluster = BootstrapCluster { cluster_id: "c".into(), history_limit: 3 };
    run(&mut store, 0, &Command::new("system", Operation::BootstrapCluster(cluster))).unwrap();
    store
}

pub(crate) fn run(
    store: &mut MemoryStore,
    time_ms: u64,
    command: &Command,
) -> Result<Outcome, Rejection> {
    // Round-trip the command as the Raft log would.
    let command = Command::decode(command.encode()).unwrap();
    store.apply(time_ms, &command).unwrap().0.result
}

fn with_origin(operation: Operation) -> Command {
    let (principal, source) = ("t-ann".into(), "192.0.2.7".into());
    let origin =
        Origin { principal, source, request_id: "r-1".into(), node: 2, ..Origin::default() };
    Command::new("ann", operation).from_origin(origin)
}

fn address(key: &str) -> Address {
    Address::parse("team/app", key, "production").unwrap()
}

pub(crate) fn set(key: &str, value: &str) -> Operation {
    let value = JsonValue::parse(value.as_bytes()).unwrap();
    Operation::Set(Set { comment: "routine update".into(), ..Set::new(address(key), value) })
}

// ---- Bans ----

#[test]
fn flood_replaces_authentication_ban_from_format_8() {
    const GUESSES: &str = bans::FAILED_AUTHENTICATION;
    const FLOOD: &str = "too many requests";
    for (format, orders, expected) in [
        (7, [(GUESSES, 100), (FLOOD, 100)], (GUESSES, 100)),
        (8, [(GUESSES, 100), (FLOOD, 100)], (FLOOD, 200)),
        (8, [(GUESSES, 100), (FLOOD, 10)], (FLOOD, 100)),
        (8, [(GUESSES, 100), (GUESSES, 100)], (GUESSES, 100)),
        (8, [(FLOOD, 100), (GUESSES, 100)], (FLOOD, 100)),
        (8, [(FLOOD, 100), (FLOOD, 100)], (FLOOD, 100)),
    ] {
        let mut store = bootstrapped_store();
        run(&mut store, 0, &Command::new("system", Operation::Upgrade(format))).unwrap();
        for (reason, first_ms) in orders {
            let address = "192.0.2.9".into();
            let order = BanOrder { address, first_ms, longest_ms: HOUR_MS, reason: reason.into() };
            run(&mut store, 0, &Command::new("system", Operation::Ban(order))).unwrap();
        }
        let ban = bans::all(&store).unwrap().remove(0);
        assert_eq!((ban.reason.as_str(), ban.until_ms), expected, "{format}: {orders:?}");
        assert_eq!(query::meta(&store).unwrap().bans, 1);
    }
}

#[test]
fn ban_duration_doubles_up_to_maximum() {
    let (minute, day) = (60_000, 24 * 3_600_000);
    for (first_ms, longest_ms) in [(minute, day), (u64::MAX, u64::MAX)] {
        let mut store = bootstrapped_store();
        let ban = with_origin(Operation::Ban(BanOrder {
            address: "192.0.2.9".into(),
            first_ms,
            longest_ms,
            reason: "guesses".into(),
        }));
        let mut now_ms = 0;
        for strikes in 0..70 {
            let Ok(Outcome::Banned { until_ms, .. }) = run(&mut store, now_ms, &ban) else {
                panic!("expected a ban")
            };
            let duration_ms =
                2_u64.checked_pow(strikes).and_then(|times| first_ms.checked_mul(times));
            let length = duration_ms.map_or(longest_ms, |length| length.min(longest_ms));
            assert_eq!(until_ms, now_ms.saturating_add(length), "after {strikes} bans");
            if until_ms == u64::MAX {
                break;
            }
            now_ms = until_ms;
        }
    }
}

// ---- Audit log ----

fn events(count: usize) -> Operation {
    let event = |n: usize| AuditEvent {
        kind: AuditKind::AccessDenied,
        actor: "bob".into(),
        principal: String::new(),
        source: "192.0.2.8".into(),
        request_id: format!("r-{n}"),
        node: 1,
        targets: Vec::new(),
        comment: String::new(),
        detail: "401".into(),
    };
    Operation::Record((0..count).map(event).collect())
}

fn with_records() -> MemoryStore {
    let mut store = bootstrapped_store();
    run(&mut store, 10, &with_origin(set("a", "1"))).unwrap();
    run(&mut store, 20, &with_origin(set("b", "2"))).unwrap();
    run(&mut store, 30, &Command::new("node", events(3))).unwrap();
    run(&mut store, 40, &with_origin(set("a", "3"))).unwrap();
    store
}

fn verify(store: &MemoryStore) -> Result<(u64, u64), (u64, &'static str)> {
    match audit::verify(store, &|| true).unwrap().unwrap() {
        Ok(chain) => Ok((chain.first, chain.last)),
        Err(broken) => Err((broken.sequence, broken.reason)),
    }
}

#[test]
fn record_contains_request_details() {
    let store = with_records();
    let newest = AuditQuery { limit: 1, ..AuditQuery::default() };
    let record = audit::records(&store, &newest).unwrap().page.items.remove(0);
    assert_eq!((record.sequence, record.time_ms, record.revision), (6, 40, 3));
    let event = record.event;
    assert_eq!((event.kind, event.actor.as_str()), (AuditKind::ConfigSet, "ann"));
    assert_eq!((event.principal.as_str(), event.source.as_str()), ("t-ann", "192.0.2.7"));
    assert_eq!((event.request_id.as_str(), event.comment.as_str()), ("r-1", "routine update"));
    assert_eq!((event.node, event.targets[0].version), (2, 2));
    assert_eq!(event.targets[0].address, address("a"));
}

#[test]
fn records_can_be_filtered_and_paged() {
    let store = with_records();
    let sequences = |query: AuditQuery| {
        let result = audit::records(&store, &query).unwrap();
        result.page.items.iter().map(|record| record.sequence).collect::<Vec<_>>()
    };
    let all = AuditQuery { limit: 100, ..AuditQuery::default() };
    assert_eq!(sequences(all.clone()), [6, 5, 4, 3, 2, 1]);
    assert_eq!(sequences(AuditQuery { key: Some("a".into()), ..all.clone() }), [6, 1]);
    assert_eq!(sequences(AuditQuery { actor: Some("bob".into()), ..all.clone() }), [5, 4, 3]);
    assert_eq!(sequences(AuditQuery { actor: Some("t-ann".into()), ..all.clone() }), [6, 2, 1]);
    let between = AuditQuery { from_ms: Some(20), to_ms: Some(40), ..all.clone() };
    assert_eq!(sequences(between), [5, 4, 3, 2]);
    let by_kind = AuditQuery { kind: Some(AuditKind::ConfigSet), ..all.clone() };
    assert_eq!(sequences(by_kind), [6, 2, 1]);
    assert_eq!(sequences(AuditQuery { after: Some(5), limit: 2, ..all.clone() }), [4, 3]);
    let forward = AuditQuery { oldest_first: true, after: Some(2), limit: 2, ..all };
    assert_eq!(sequences(forward), [3, 4]);
}

/// Returns the raw audit records in order.
fn stored(store: &MemoryStore) -> Vec<(Vec<u8>, Bytes)> {
    let mut rows = Vec::new();
    store
        .scan(&[AUDIT_TABLE], &[AUDIT_TABLE + 1], Order::Ascending, &mut |key, value| {
            rows.push((key.to_vec(), Bytes::copy_from_slice(value)));
            Ok(ControlFlow::Continue(()))
        })
        .unwrap();
    rows
}

#[test]
fn detects_tampering() {
    let store = with_records();
    assert_eq!(verify(&store), Ok((1, 6)));
    let records = stored(&store);
    let verify_after = |writes: Writes| {
        let mut store = store.clone();
        store.apply_writes(writes);
        verify(&store).unwrap_err()
    };
    for (index, (key, value)) in records.iter().enumerate() {
        let sequence = index as u64 + 1;
        for at in 0..value.len() {
            let mut bytes = value.to_vec();
            // The first byte is the format. Flip its high bit, since an older format would still
            // decode correctly.
            bytes[at] ^= if at == 0 { 0x80 } else { 1 };
            let (broken_at, _) = verify_after([(key.clone(), Some(bytes.into()))].into());
            assert_eq!(broken_at, sequence, "byte {at} of record {sequence}");
        }
        let (broken_at, reason) = verify_after([(key.clone(), None)].into());
        assert_eq!((broken_at, reason), (sequence, "record is missing"));
    }
    let swap = [
        (records[1].0.clone(), Some(records[2].1.clone())),
        (records[2].0.clone(), Some(records[1].1.clone())),
    ];
    assert_eq!(verify_after(swap.into()), (2, "sequence number mismatch"));
    let mut beyond = records[5].0.clone();
    beyond[8] += 1;
    assert_eq!(verify_after([(beyond, Some(records[5].1.clone()))].into()).0, 7);
    let mut before = records[0].0.clone();
    before[8] = 0;
    assert_eq!(verify_after([(before, Some(records[0].1.clone()))].into()).0, 0);
}

#[test]
fn eviction_by_age_leaves_a_valid_chain() {
    let mut store = with_records();
    let retention = AuditRetention { max_age_ms: HOUR_MS, max_bytes: limits::AUDIT_BYTES_MIN };
    run(&mut store, 50, &with_origin(Operation::SetAuditRetention(retention))).unwrap();
    assert_eq!(verify(&store), Ok((1, 7)));
    run(&mut store, HOUR_MS + 31, &with_origin(set("a", "4"))).unwrap();
    assert_eq!(verify(&store), Ok((6, 8)));
    run(&mut store, 10 * HOUR_MS, &with_origin(set("a", "5"))).unwrap();
    assert_eq!(verify(&store), Ok((9, 9)), "the newest record is never evicted");
    assert_eq!(stored(&store).len(), 1);
}

#[test]
fn eviction_by_size_leaves_a_valid_chain() {
    let mut store = bootstrapped_store();
    let retention = AuditRetention { max_age_ms: HOUR_MS, max_bytes: limits::AUDIT_BYTES_MIN };
    run(&mut store, 1, &with_origin(Operation::SetAuditRetention(retention))).unwrap();
    for time_ms in 0..80 {
        run(&mut store, time_ms, &Command::new("node", events(200))).unwrap();
        assert!(verify(&store).is_ok());
    }
    let meta = query::meta(&store).unwrap().audit;
    let bytes: u64 = stored(&store).iter().map(|(_, value)| value.len() as u64).sum();
    assert_eq!(meta.bytes, bytes);
    assert!(meta.start > 1 && bytes <= limits::AUDIT_BYTES_MIN, "{meta:?}");
}
