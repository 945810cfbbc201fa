//! Tests which values count as withdrawn, and what it costs to find out.

use llm_config_domain::effects::{Point, find_withdrawal};
use llm_config_domain::rollouts::rollout;
use llm_config_domain::{
    Address, Basis, BootstrapCluster, Command, Delete, Entry, JsonValue, MemoryStore, Operation,
    Origin, Overlay, Reader, Set, ValueOrigin, apply, query,
};

use crate::access_growth::records_read;
use crate::restore::restored;

/// Parses a step such as `2`, `base 2`, `undo 1`, `undo delete`, `rollout 2` or `rollout delete`.
fn command(store: &MemoryStore, step: &str) -> Command {
    let key = if step.contains("rollout") { "rollout/k" } else { "k" };
    let address =
        Address::parse("app", key, if step.contains("base") { "base" } else { "production" })
            .unwrap();
    let set = |json: &str| {
        Operation::Set(Set::new(address.clone(), JsonValue::parse(json.as_bytes()).unwrap()))
    };
    let operation = match step.rsplit(' ').next().unwrap() {
        "delete" => {
            Operation::Delete(Delete { address, expected_version: None, comment: String::new() })
        }
        value if key == "k" => set(value),
        value => set(&format!(r#"{{"value":{value},"from":1,"share":10}}"#)),
    };
    let origin = if step.contains("undo") { ValueOrigin::Undo } else { ValueOrigin::Edit };
    // Format 7 can't store an origin.
    let has_origins = query::meta(store).unwrap().active_format >= 8;
    let basis = Basis::default().with_origin(if has_origins { origin } else { ValueOrigin::Edit });
    Command::new("ada", operation)
        .from_origin(Origin { basis: Some(basis.into()), ..Origin::default() })
}

fn store_after(format: u8, steps: &str) -> MemoryStore {
    let mut store = MemoryStore::default();
    let cluster = BootstrapCluster { cluster_id: "c".into(), history_limit: 100 };
    for operation in [Operation::BootstrapCluster(cluster), Operation::Upgrade(format)] {
        store.apply(0, &Command::new("ada", operation)).unwrap();
    }
    for (time_ms, step) in (1..).zip(steps.split(", ")) {
        if step == "restore" {
            store = restored(&store);
            continue;
        }
        let encoded = command(&store, step).encode();
        assert!(encoded[0] <= format);
        store.apply(time_ms, &Command::decode(encoded).unwrap()).unwrap().0.result.unwrap();
    }
    store
}

/// Returns the values from 1 to 3 that are withdrawn from production.
fn withdrawn(reader: &dyn Reader) -> String {
    let address = Address::parse("app", "k", "production").unwrap();
    let is_withdrawn = |value: &&str| {
        let has_value = |entry: &Entry| {
            let stable = entry.value.as_ref().unwrap().json().unwrap().as_str();
            rollout(entry).map_or(stable, |rollout| rollout.value.get()) == *value
        };
        find_withdrawal(reader, &address, Point::NOW, |entry| entry.is_some_and(has_value))
            .unwrap()
            .is_some()
    };
    ["1", "2", "3"].into_iter().filter(is_withdrawn).collect()
}

#[test]
fn last_time_that_a_value_was_served_decides() {
    for (steps, expected) in [
        ("1, 2, 1, delete", ""),
        ("1, 2, undo 1", "2"),
        ("1, 2, undo 1, 3, undo 1", "23"),
        ("1, 2, undo 1, undo 1, 3", "2"),
        ("1, 2, undo 1, 2", ""),
        ("1, 2, undo 1, 2, 3", ""),
        ("1, 2, restore, undo 1, restore, 3", "2"),
        ("base 1, 2, undo delete", "2"),
        ("base 1, base 2, undo base 1, 3", "2"),
        ("base 1, base 2, undo 1", "2"),
        ("3, base 1, base 2, undo base 1, delete", ""),
        ("1, rollout 2", ""),
        ("1, rollout 2, rollout delete", "2"),
        ("1, rollout 2, 2, rollout delete, 3", ""),
        ("1, 2, undo 1, rollout 2", ""),
        ("base 1, base rollout 2, base rollout delete", "2"),
        ("base 1, base rollout 2, 3, base rollout delete", ""),
    ] {
        assert_eq!(withdrawn(&store_after(8, steps)), expected, "{steps}");
    }
}

#[test]
fn format_7_knows_aborts_but_no_undos() {
    assert_eq!(withdrawn(&store_after(7, "1, 2, undo 1, rollout 3, rollout delete")), "3");
}

#[test]
fn ordinary_history_is_not_searched() {
    let reads = |versions| {
        records_read(&store_after(8, &vec!["1"; versions].join(", ")), |reader| {
            drop(withdrawn(reader))
        })
    };
    assert_eq!(reads(200), reads(1));
}

#[test]
fn undo_is_found_without_reading_the_history() {
    let reads = |versions| {
        let store = store_after(8, &format!("{}2, undo 1", "1, ".repeat(versions)));
        records_read(&store, |reader| assert_eq!(withdrawn(reader), "2"))
    };
    assert!(reads(200) < 2 * reads(20));
}

#[test]
fn old_canary_does_not_make_the_history_searched() {
    let reads = |versions| {
        let steps = format!("1, rollout 4, rollout delete{}", ", 1".repeat(versions));
        records_read(&store_after(9, &steps), |reader| assert_eq!(withdrawn(reader), ""))
    };
    assert_eq!(reads(200), reads(1));
}

#[test]
fn many_later_undos_do_not_hide_a_withdrawal() {
    assert_eq!(
        withdrawn(&store_after(8, &format!("1, 2, undo 1{}", ", 3, undo 1".repeat(20)))),
        "23"
    );
}

#[test]
fn plain_write_reads_and_stores_as_much_as_in_format_7() {
    let cost = |format| {
        let store = store_after(format, "1, 2");
        let mut bytes = 0;
        let reads = records_read(&store, |reader| {
            let mut overlay = Overlay::new(reader);
            apply(&mut overlay, 9, &command(&store, "3")).unwrap().0.result.unwrap();
            bytes = overlay.into_writes().into_values().flatten().map(|value| value.len()).sum();
        });
        (reads, bytes)
    };
    assert_eq!(cost(8), cost(7));
}
