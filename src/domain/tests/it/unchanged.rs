//! Tests puts that store what is already stored.

use llm_config_domain::{
    Approvals, Authorization, Command, Environment, JsonValue, Key, MemoryStore, Meta, Namespace,
    Operation, Origin, Outcome, PolicyScope, PutSchema, Rejection, Role, Scope, SetPolicy, query,
    unchanged,
};

use crate::identity::{binding, submit};
use crate::security::{bootstrapped_store, run};

fn schema() -> Operation {
    Operation::PutSchema(PutSchema {
        namespace: Namespace::parse("app").unwrap(),
        key: Key::parse("model/*").unwrap(),
        schema: JsonValue::parse(b"true").unwrap(),
        expected_version: None,
        comment: String::new(),
    })
}

fn puts() -> [Operation; 4] {
    [
        schema(),
        Operation::PutRole(Role { name: "app".into(), ..Role::built_in()[2].clone() }),
        Operation::Identity(binding("viewer", Scope::default())),
        Operation::SetPolicy(SetPolicy {
            scope: PolicyScope::parse("*", Environment::Production).unwrap(),
            required: Some(Approvals { people: 1, checks: vec!["evals".into()] }),
            comment: String::new(),
        }),
    ]
}

fn store(format: u8) -> MemoryStore {
    let mut store = bootstrapped_store();
    submit(&mut store, Operation::Upgrade(format));
    for put in puts() {
        submit(&mut store, put);
    }
    store
}

#[test]
fn repeated_put_is_written_only_before_format_8() {
    for put in puts() {
        assert!(unchanged::applies_to(&put));
        let command = Command::new("ben", put).from_origin(Origin::default());
        for format in [7, 8] {
            let mut store = store(format);
            let before = query::meta(&store).unwrap();
            let predicted = unchanged::check_ahead(&store, 2, &command).unwrap().unwrap();
            let outcome = run(&mut store, 2, &command).unwrap();
            let after = query::meta(&store).unwrap();
            if format == 7 {
                assert_eq!(after.audit.next, before.audit.next + 1);
            } else {
                assert_eq!(outcome, predicted);
                assert_eq!(after, Meta { last_time_ms: 2, ..before });
            }
        }
    }
}

#[test]
fn repeated_put_is_rejected_after_the_token_is_revoked() {
    let authority = Authorization { token_id: Some("revoked".into()), ..Authorization::default() };
    let origin = Origin { authority: Some(authority), ..Origin::default() };
    let mut store = store(8);
    for put in puts() {
        let command = Command::new("ben", put).from_origin(origin.clone());
        assert_eq!(unchanged::check_ahead(&store, 2, &command).unwrap(), None);
        assert_eq!(run(&mut store, 2, &command), Err(Rejection::Unauthenticated));
    }
}

#[test]
fn wildcard_from_format_2_is_replaced_once() {
    let mut store = bootstrapped_store();
    submit(&mut store, schema());
    submit(&mut store, Operation::Upgrade(8));
    for _ in 0..2 {
        let outcome = run(&mut store, 2, &Command::new("ben", schema()));
        assert_eq!(outcome, Ok(Outcome::SchemaPut { version: 2, created: false }));
    }
}
