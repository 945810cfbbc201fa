//! Tests what the access history stores, and its size limit.

use std::ops::ControlFlow;

use llm_config_domain::access_history::{Previous, events_after};
use llm_config_domain::{
    MemoryStore, Operation, Order, Reader as _, Role, Writes, limits, restore,
};

use crate::identity::{submit, token};
use crate::security::bootstrapped_store;

const TABLE: u8 = 0x30;

fn store_after_changes(format: u8) -> MemoryStore {
    let [_, editor, viewer, _] = Role::built_in();
    let mut store = bootstrapped_store();
    for operation in [
        Operation::Upgrade(format),
        Operation::PutRole(Role { name: "app".into(), ..viewer }),
        // This doesn't change what the role can read.
        Operation::PutRole(Role { name: "app".into(), ..editor }),
        Operation::DeleteRole("app".into()),
        Operation::CreateToken(token("job")),
        Operation::RevokeToken("job".into()),
    ] {
        submit(&mut store, operation);
    }
    store
}

#[test]
fn stores_revoked_tokens_and_read_grants_from_format_8() {
    assert_eq!(store_after_changes(7).rows(TABLE), 0);

    let store = store_after_changes(8);
    let events = events_after(&store, 0).unwrap();
    let previous = Vec::from_iter(events.iter().map(|(_, event)| event.previous.clone()));
    let [Previous::Role(created), Previous::Role(deleted), Previous::Token(revoked)] =
        &previous[..]
    else {
        panic!("{previous:?}");
    };
    assert!(created.grants.is_empty());
    assert_eq!(deleted.grants, Role::built_in()[2].grants);
    assert_eq!(revoked.id, "job");
    assert_eq!(events_after(&store, 2).unwrap(), events[2..].to_vec());
}

#[test]
fn survives_a_restore() {
    let store = store_after_changes(8);
    let mut writes = Writes::new();
    let result = store.scan(&[TABLE], &[TABLE + 1], Order::Ascending, &mut |key, value| {
        writes.insert(key.to_vec(), restore::adopt(key, value, "new")?);
        Ok(ControlFlow::Continue(()))
    });
    result.unwrap();
    let mut restored = MemoryStore::default();
    restored.apply_writes(writes);
    assert_eq!(events_after(&restored, 0).unwrap(), events_after(&store, 0).unwrap());
}

#[test]
fn evicts_the_oldest_events() {
    let mut store = store_after_changes(8);
    let role = Role { name: "app".into(), ..Role::built_in()[2].clone() };
    for _ in 0..limits::ACCESS_HISTORY_MAX / 2 {
        submit(&mut store, Operation::PutRole(role.clone()));
        submit(&mut store, Operation::DeleteRole("app".into()));
    }
    assert_eq!(store.rows(TABLE), limits::ACCESS_HISTORY_MAX as u64);
    assert_eq!(events_after(&store, 0).unwrap()[0].0, 4);
}
