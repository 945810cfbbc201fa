//! Tests how long a deleted entry is kept, and whose writes decide that.

use std::ops::ControlFlow;

use llm_config_domain::effects::{self, Point, Within, has_purged_since};
use llm_config_domain::limits::{DELETED_BYTES_MAX, DELETED_ENTRIES_MAX};
use llm_config_domain::sweep::has_purge_backlog;
use llm_config_domain::{
    Address, BootstrapCluster, Command, Compact, Delete, Discard, Environment, JsonValue,
    MemoryStore, Meta, Namespace, Operation, Order, Origin, Overlay, Reader, Set, Txn, TxnOp,
    UsageScan, apply, discard_that_frees, purges_that_free, query, search,
};

use crate::access_growth::records_read;
use crate::restore::restored;

const VERSIONS: u8 = 0x11;
const DELETED_HEADS: u8 = 0x31;
const DELETION_QUEUE: u8 = 0x32;
const LOG_ENTRIES: u64 = 100;
const HISTORY_LIMIT: u64 = 20;

struct Store {
    state: MemoryStore,
    time_ms: u64,
    is_audited: bool,
}

/// Parses `NAMESPACE KEY`, with an optional environment.
fn address(name: &str) -> Address {
    let words = Vec::from_iter(name.split(' '));
    Address::parse(words[0], words[1], words.get(2).unwrap_or(&"base")).unwrap()
}

fn set(name: &str, bytes: usize) -> TxnOp {
    let value = JsonValue::parse(format!("{:?}", "x".repeat(bytes)).as_bytes()).unwrap();
    TxnOp::Set(Set::new(address(name), value))
}

fn delete(name: &str) -> TxnOp {
    TxnOp::Delete(Delete { address: address(name), expected_version: None, comment: String::new() })
}

impl Store {
    fn with_format(format: u8) -> Self {
        let mut store = Self { state: MemoryStore::default(), time_ms: 0, is_audited: false };
        let cluster = BootstrapCluster { cluster_id: "c".into(), history_limit: HISTORY_LIMIT };
        store.run(Operation::BootstrapCluster(cluster));
        store.run(Operation::Upgrade(format));
        store
    }

    fn new() -> Self {
        let mut store = Self::with_format(9);
        store.run(Operation::LimitChangeLog(LOG_ENTRIES));
        store
    }

    fn run(&mut self, operation: Operation) -> u64 {
        self.time_ms += 1;
        let origin = self.is_audited.then(Origin::default);
        let command = Command { origin, ..Command::new("ada", operation) };
        let command = Command::decode(command.encode()).unwrap();
        let applied = self.state.apply(self.time_ms, &command).unwrap().0;
        applied.result.unwrap();
        applied.revision
    }

    fn write(&mut self, operations: impl IntoIterator<Item = TxnOp>) -> u64 {
        let success = operations.into_iter().collect();
        self.run(Operation::Txn(Txn { success, ..Txn::default() }))
    }

    /// Creates and deletes an entry, and returns the revision of the deletion.
    fn churn(&mut self, name: &str, bytes: usize) -> u64 {
        self.write([set(name, bytes)]);
        self.write([delete(name)])
    }

    /// Lets another namespace push all earlier changes out of the change log.
    fn overflow(&mut self) {
        let revision = self.meta().revision;
        while self.meta().change_log_start <= revision {
            self.write((0..50).map(|_| set("neighbor k", 1)));
        }
    }

    /// Does what the leader does after a compaction.
    fn sweep(&mut self) {
        let is_due =
            |meta: Meta| has_purge_backlog(&meta) || meta.change_log_start < meta.oldest_revision;
        while is_due(self.meta()) {
            self.run(Operation::Sweep);
        }
    }

    fn compact(&mut self, revision: u64) {
        self.run(Operation::Compact(Compact { revision }));
        self.sweep();
    }

    fn discard(&mut self, discard: Discard) {
        for command in discard.into_commands() {
            self.run(Operation::Discard(command));
        }
        self.sweep();
    }

    fn meta(&self) -> Meta {
        query::meta(&self.state).unwrap()
    }

    /// Returns the number of versions in an entry's history.
    fn versions(&self, name: &str) -> usize {
        query::history(&self.state, &address(name), None, 1_000).map_or(0, |page| page.items.len())
    }

    fn has_purged_since(&self, namespace: &str, point: Point) -> bool {
        let namespace = Namespace::parse(namespace).unwrap();
        has_purged_since(&self.state, &namespace, Environment::Production, point).unwrap()
    }

    fn bytes(&self) -> u64 {
        let mut bytes = 0;
        let scan = self.state.scan(&[0x10], &[0xff], Order::Ascending, &mut |key, value| {
            bytes += (key.len() + value.len()) as u64;
            Ok(ControlFlow::Continue(()))
        });
        scan.unwrap();
        bytes
    }
}

#[test]
fn deleted_entry_outlives_the_change_log_and_a_restore() {
    let mut store = Store::new();
    store.churn("quiet k", 1);
    store.overflow();
    store.state = restored(&store.state);
    store.overflow();
    assert_eq!(store.versions("quiet k"), 2);
    assert!(!store.has_purged_since("quiet", Point::Revision(0)));

    store.write([set("quiet k", 1)]);
    assert_eq!(store.versions("quiet k"), 3);
    assert_eq!([DELETED_HEADS, DELETION_QUEUE].map(|table| store.state.rows(table)), [0, 0]);
    assert_eq!(store.meta().history.deleted_bytes, 0);
}

#[test]
fn namespace_only_pushes_out_its_own_past_in_one_environment() {
    let mut store = Store::new();
    for name in ["quiet k", "busy k production"] {
        store.churn(name, 1);
    }
    let first = store.churn("busy first", 1);
    let second = store.churn("busy second", 1);
    let names = Vec::from_iter((1..DELETED_ENTRIES_MAX).map(|number| format!("busy {number}")));
    store.write(names.iter().map(|name| set(name, 1)));
    store.write(names.iter().map(|name| delete(name)));
    assert_eq!(store.versions("busy first"), 2, "the deletions in the change log don't count");
    store.overflow();

    let kept = ["quiet k", "busy k production", "busy second", "busy first"];
    assert_eq!(kept.map(|name| store.versions(name)), [2, 2, 2, 0]);
    let points = [first - 1, first, second].map(Point::Revision);
    assert_eq!(points.map(|point| store.has_purged_since("busy", point)), [true, false, false]);
    store.write([set("busy first", 1)]);
    assert_eq!(query::current_version(&store.state, &address("busy first")).unwrap(), 3);
}

#[test]
fn large_entries_keep_their_newest_versions_within_the_size_limit() {
    let mut store = Store::new();
    for number in 0..5 {
        for _ in 0..10 {
            store.write([set(&format!("busy {number}"), 1_000_000)]);
        }
        store.write([delete(&format!("busy {number}"))]);
    }
    store.overflow();
    assert_eq!([0, 1, 4].map(|number| store.versions(&format!("busy {number}"))), [0, 9, 9]);
    assert!(store.bytes() < DELETED_BYTES_MAX);
}

#[test]
fn manual_compaction_purges_only_earlier_deletions_in_every_namespace() {
    let mut store = Store::new();
    // One command doesn't reach all of these namespaces.
    let names = Vec::from_iter((0..5_000).map(|number| format!("n{number} k")));
    store.write(names.iter().map(|name| set(name, 1)));
    store.write(names.iter().map(|name| delete(name)));
    let later = store.churn("n1 later", 1);
    store.overflow();

    store.run(Operation::Compact(Compact { revision: later }));
    assert!(has_purge_backlog(&store.meta()));
    store.state = restored(&store.state);
    store.sweep();
    assert_eq!([store.state.rows(DELETED_HEADS), store.versions("n1 later") as u64], [1, 2]);
}

#[test]
fn purge_that_finishes_late_does_not_hide_a_newer_one() {
    let mut store = Store::new();
    // These keep the cursor from reaching the last namespace in one command.
    let names = Vec::from_iter((0..5_000).map(|number| format!("n{number} k")));
    store.write(names.iter().map(|name| set(name, 1)));
    store.write(names.iter().map(|name| delete(name)));
    store.churn("z queued", 1);
    store.overflow();
    store.discard(Discard { revision: store.meta().revision + 1, purges: Vec::new() });
    let logged = store.churn("z logged", 1);
    store.compact(logged + 1);
    assert!(store.has_purged_since("z", Point::Revision(logged - 1)));
}

#[test]
fn full_store_purges_the_largest_history_even_from_the_change_log() {
    let mut store = Store::new();
    store.write([set("quiet live", 1), set("busy live", 1)]);
    store.churn("quiet before", 1_000);
    store.churn("busy older", 500_000);
    store.churn("emptied k", 1);
    store.churn("busy newer", 500_000);
    store.churn("quiet after", 1_000);
    assert_eq!(
        discard_that_frees(&store.state, 1_000_000).unwrap(),
        None,
        "it would take everything"
    );

    let before = store.bytes();
    store.discard(discard_that_frees(&store.state, 400_000).unwrap().unwrap());
    assert!(store.bytes() + 400_000 <= before);
    assert_eq!(["busy older", "busy newer"].map(|name| store.versions(name)), [0, 2]);
    store.discard(discard_that_frees(&store.state, 400_000).unwrap().unwrap());
    let names = ["busy newer", "quiet before", "quiet after", "emptied k"];
    assert_eq!(names.map(|name| store.versions(name)), [0, 2, 2, 2]);
}

#[test]
fn short_lived_namespaces_are_purged_before_a_larger_team() {
    let mut store = Store::new();
    store.write([set("quiet live", 1)]);
    for name in ["quiet k", "quiet/.changes proposal"] {
        store.churn(name, 5_000);
    }
    for number in 0..200 {
        store.churn(&format!("preview-{number} k"), 500);
    }
    store.overflow();
    let bytes = store.meta().history.deleted_bytes;
    let purges = purges_that_free(&store.state, bytes - 30_000).unwrap();
    store.discard(Discard { revision: 0, purges });
    assert!((29_000..=30_000).contains(&store.meta().history.deleted_bytes));
    assert_eq!(["quiet k", "quiet/.changes proposal"].map(|name| store.versions(name)), [2, 2]);
}

#[test]
fn upgrade_keeps_what_is_left_and_knows_when_the_rest_was_lost() {
    let mut store = Store::with_format(8);
    store.churn("app lost", 1);
    for _ in 0..2 * HISTORY_LIMIT {
        store.write([set("app edited", 1)]);
    }
    let floor = store.meta().revision;
    let floor_ms = store.time_ms;
    store.churn("app logged", 1);
    store.compact(floor);
    let points = [Point::Revision(1), Point::Revision(floor), Point::Time(floor_ms)];
    assert_eq!(points.map(|point| store.has_purged_since("app", point)), [true, false, false]);

    store.run(Operation::Upgrade(9));
    store.run(Operation::LimitChangeLog(LOG_ENTRIES));
    store.overflow();
    assert_eq!(
        ["app lost", "app logged", "app edited"].map(|name| store.versions(name)),
        [0, 2, 20]
    );
    assert_eq!(points.map(|point| store.has_purged_since("app", point)), [true, false, false]);
}

#[test]
fn revision_is_found_with_and_without_the_audit_log() {
    for is_audited in [true, false] {
        let mut store = Store { is_audited, ..Store::new() };
        store.write([set("app gone", 1), set("app unrelated", 1)]);
        let revision = store.write([set("app busy", 1), delete("app gone"), set("other k", 1)]);
        store.overflow();
        let found = |store: &Store| {
            let written = effects::written_at(&store.state, revision, Within::Everywhere);
            let written = written.unwrap().unwrap();
            let keys = written.versions.iter().map(|entry| entry.address.key.to_string());
            (Vec::from_iter(keys).join(" "), written.missing.len())
        };
        assert_eq!(found(&store), ("busy gone k".to_owned(), 0));

        store.write((0..HISTORY_LIMIT).map(|_| set("app busy", 2)));
        store.overflow();
        assert_eq!(found(&store), ("gone k".to_owned(), 1));
    }
}

#[test]
fn lost_revision_stays_lost_after_the_change_log_has_moved_on() {
    let mut store = Store::new();
    let last = store.write([set("app k", 1)]);
    store.state = restored(&store.state);
    store.overflow();
    let exists =
        |revision| effects::written_at(&store.state, revision, Within::Everywhere).unwrap();
    assert!(exists(last).is_some() && exists(last + 1).is_none());
}

#[test]
fn write_reads_no_version_at_any_age() {
    let reads = |store: &Store| {
        let TxnOp::Set(set) = set("app k", 1) else { unreachable!() };
        let command = Command::new("ada", Operation::Set(set));
        records_read(&store.state, |reader| {
            apply(&mut Overlay::new(reader), store.time_ms, &command).unwrap();
        })
    };
    let mut store = Store::new();
    store.write([set("app k", 1)]);
    let new_store_reads = reads(&store);
    let mut total = 0;
    for _ in 0..10 * LOG_ENTRIES {
        total += reads(&store) - new_store_reads;
        store.write([set("app k", 1)]);
    }
    // Eviction scans each row once, and one more row per batch.
    assert!(total <= 10 * LOG_ENTRIES as usize, "{total}");
}

/// Compares a store with a busy neighbor to one whose change log never overflows.
#[test]
fn neighbor_changes_no_history_and_compaction_leaves_no_record_behind() {
    for seed in 0..8 {
        let mut state: u64 = seed;
        let mut random = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % below
        };
        let names = Vec::from_iter((0..12).map(|number| format!("app {number}")));
        // Both upgrade while their change logs have rows of the earlier format.
        let mut stores = [Store::with_format(8), Store::with_format(8)];
        for step in 0..400 {
            let name = &names[random(12).min(random(12))];
            let is_live = query::get(&stores[0].state, &address(name)).unwrap().is_some();
            let operation = if is_live && random(5) < 2 { delete(name) } else { set(name, 1) };
            for store in &mut stores {
                store.write([operation.clone()]);
                if step == 200 {
                    store.run(Operation::Upgrade(9));
                }
            }
            if step > 200 && random(10) == 0 {
                stores[1].run(Operation::LimitChangeLog(LOG_ENTRIES));
                stores[1].overflow();
            }
        }
        let histories = |store: &Store| {
            let scope = address("app k");
            let keys = search::keys_with_history(&store.state, &scope.namespace, scope.environment);
            Vec::from_iter(keys.unwrap().into_iter().map(|key| {
                let page =
                    query::history(&store.state, &Address { key, ..scope.clone() }, None, 100);
                Vec::from_iter(
                    page.unwrap().items.iter().map(|entry| (entry.version, entry.deleted())),
                )
            }))
        };
        assert_eq!(histories(&stores[0]), histories(&stores[1]), "seed {seed}");

        let [_, mut store] = stores;
        store.compact(store.meta().revision + 1);
        let shown: usize = names.iter().map(|name| store.versions(name)).sum();
        let rows = [VERSIONS, DELETED_HEADS, DELETION_QUEUE].map(|table| store.state.rows(table));
        assert_eq!(rows, [shown as u64 + HISTORY_LIMIT, 0, 0], "seed {seed}");
        assert_eq!(store.meta().history.deleted_bytes, 0, "seed {seed}");
    }
}

#[test]
fn usage_lists_the_largest_namespaces_with_their_deleted_entries() {
    let mut store = Store::new();
    for number in 1..=7 {
        for _ in 0..number {
            store.churn(&format!("n{number} k"), 500_000);
        }
    }
    let mut scan = UsageScan::default();
    let largest = std::iter::repeat_with(|| scan.step(&store.state).unwrap()).flatten().next();
    let rounded = |(namespace, bytes): (Namespace, u64)| format!("{namespace}:{}", bytes / 500_000);
    let largest = Vec::from_iter(largest.unwrap().into_iter().map(rounded));
    assert_eq!(largest, ["n7:7", "n6:6", "n5:5", "n4:4", "n3:3"]);
}
