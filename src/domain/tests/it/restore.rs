//! Tests the jump after a restore, and histories that span it.

use std::ops::ControlFlow;

use llm_config_domain::effects::{Point, RevisionWalk, version_at};
use llm_config_domain::{
    Address, BootstrapCluster, Command, Compact, Delete, Entry, JsonValue, MemoryStore, Operation,
    Order, Reader, Rejection, Set, Writes, query, restore,
};
use proptest::prelude::*;

const NOW_MS: u64 = 1_800_000_000_000;
const VERSIONS_TABLE: u8 = 0x11;

fn address() -> Address {
    Address::parse("app", "model", "base").unwrap()
}

fn run(store: &mut MemoryStore, time_ms: u64, operation: Operation) -> bool {
    store.apply(time_ms, &Command::new("ada", operation)).unwrap().0.result.is_ok()
}

fn set(store: &mut MemoryStore, time_ms: u64) -> Entry {
    let value = JsonValue::parse(time_ms.to_string().as_bytes()).unwrap();
    assert!(run(store, time_ms, Operation::Set(Set::new(address(), value))));
    query::get(store, &address()).unwrap().unwrap()
}

fn new_store() -> MemoryStore {
    let mut store = MemoryStore::default();
    let cluster = BootstrapCluster { cluster_id: "c".into(), history_limit: 3 };
    run(&mut store, 0, Operation::BootstrapCluster(cluster));
    run(&mut store, 0, Operation::Upgrade(7));
    store
}

pub(crate) fn restored(backup: &MemoryStore) -> MemoryStore {
    let (mut store, mut writes) = (MemoryStore::default(), Writes::new());
    let scan = backup.scan(&[0x10], &[0xff], Order::Ascending, &mut |key, value| {
        writes.insert(key.to_vec(), restore::adopt(key, value, "restored")?);
        Ok(ControlFlow::Continue(()))
    });
    scan.unwrap();
    store.apply_writes(writes);
    store
}

#[test]
fn later_restore_jumps_further_even_with_a_wrong_clock() {
    let mut backup = restored(&new_store());
    let kept = set(&mut backup, NOW_MS);
    for time_ms in [5_000, NOW_MS - 60_000, NOW_MS + 60_000, 100 * NOW_MS] {
        let lost = set(&mut restored(&backup), time_ms);
        let mut store = restored(&backup);
        let new = set(&mut store, time_ms + 1_000);
        assert!([kept.version, lost.version, new.version, 1 << 53].is_sorted_by(|a, b| a < b));
        assert!(kept.revision < lost.revision && lost.revision < new.revision);
        assert!(query::meta(&store).unwrap().schemas_version > lost.revision);
        let get = |version| query::get_version(&store, &address(), version);
        assert_eq!(get(lost.version), Err(Rejection::NotFound.into()));
        assert_eq!(get(new.version - 1).as_ref(), Ok(&kept));
    }
}

/// Describes the history by write times, which don't depend on the numbering.
fn observe(store: &MemoryStore, now_ms: u64) -> String {
    let (at, time) = (address(), |entry: Entry| entry.updated_at_ms);
    let history = query::history(store, &at, None, 100).map_or(Vec::new(), |page| page.items);
    let history = Vec::from_iter(history.into_iter().map(time));
    let then = |time_ms| Some(version_at(store, &at, Point::Time(time_ms)).ok()?.map(time));
    let points = Vec::from_iter((NOW_MS..=now_ms).map(then));
    let mut walk = RevisionWalk::new(store, &at.namespace, at.environment, Point::NOW).unwrap();
    let walked = std::iter::from_fn(|| walk.next_revision().unwrap().pop()).count();
    format!("{history:?} {points:?} {walked} {}", store.rows(VERSIONS_TABLE))
}

proptest! {
    #[test]
    fn restores_change_neither_history_nor_pruning(steps in prop::collection::vec(0..7, 1..30)) {
        let mut stores = [new_store(), new_store()];
        for (time_ms, step) in (NOW_MS..).zip(steps) {
            for (store, is_restored) in stores.iter_mut().zip([false, true]) {
                match step {
                    0 | 1 if is_restored => *store = restored(store),
                    0 | 1 => {}
                    2 => {
                        let revision = query::revision(store).unwrap() + 1;
                        run(store, time_ms, Operation::Compact(Compact { revision }));
                    }
                    3 => {
                        let delete = Delete { address: address(), expected_version: None, comment: String::new() };
                        run(store, time_ms, Operation::Delete(delete));
                    }
                    _ => drop(set(store, time_ms)),
                }
            }
            prop_assert_eq!(observe(&stores[0], time_ms), observe(&stores[1], time_ms));
        }
    }
}
