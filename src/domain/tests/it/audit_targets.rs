//! Tests that a search by namespace and key finds every change in the audit log.

use llm_config_domain::erasure::Erase;
use llm_config_domain::{
    Address, Approvals, AuditKind, AuditQuery, AuditRecord, Clearance, Command, Compare,
    DeleteSchema, Environment, JsonValue, Key, MemoryStore, Namespace, Operation, Origin,
    PolicyScope, PutSchema, Set, SetPolicy, Step, Txn, TxnOp, audit,
};

use crate::security::{bootstrapped_store, run};

const COMPLETE: u8 = 9;

fn store_at(format: u8) -> MemoryStore {
    let mut store = bootstrapped_store();
    run(&mut store, 0, &Command::new("system", Operation::Upgrade(format))).unwrap();
    store
}

fn submit(store: &mut MemoryStore, operation: Operation, bypass: Option<&str>) {
    let clearance = bypass.map(|reason| Clearance::Bypass(reason.into()));
    let origin = Origin { clearance, ..Origin::default() };
    run(store, 0, &Command::new("ada", operation).from_origin(origin)).unwrap();
}

fn set(namespace: &str, key: &str, environment: &str) -> TxnOp {
    let address = Address::parse(namespace, key, environment).unwrap();
    TxnOp::Set(Set::new(address, JsonValue::parse(b"1").unwrap()))
}

fn sets(namespace: &str, environment: &str, count: usize) -> Vec<TxnOp> {
    (0..count).map(|index| set(namespace, &format!("k{index}"), environment)).collect()
}

fn txn(success: Vec<TxnOp>) -> Operation {
    Operation::Txn(Txn { success, ..Txn::default() })
}

fn search(store: &MemoryStore, namespace: &str, key: Option<&str>) -> Vec<AuditRecord> {
    let query = AuditQuery {
        namespace: Some(namespace.into()),
        key: key.map(str::to_owned),
        oldest_first: true,
        limit: 1_000,
        ..AuditQuery::default()
    };
    audit::records(store, &query).unwrap().page.items
}

fn kinds(records: &[AuditRecord]) -> Vec<AuditKind> {
    records.iter().map(|record| record.event.kind).collect()
}

#[test]
fn large_transaction_continues_in_further_records() {
    let mut store = store_at(COMPLETE);
    submit(&mut store, txn(sets("shop", "base", 256)), None);
    submit(&mut store, txn(sets("shop", "base", 300)), None);

    let records = search(&store, "shop", None);
    let summary = Vec::from_iter(records.iter().map(|record| {
        let is_continuation = audit::is_continuation(&store, record).unwrap();
        (record.revision, record.event.targets.len(), &*record.event.detail, is_continuation)
    }));
    let expected = [
        (1, 128, "256 set, 0 deleted", false),
        (1, 128, "256 set, 0 deleted", true),
        (2, 128, "300 set, 0 deleted", false),
        (2, 128, "300 set, 0 deleted", true),
        (2, 44, "300 set, 0 deleted", true),
    ];
    assert_eq!(summary, expected);
    for index in 0..300 {
        let found = search(&store, "shop", Some(&format!("k{index}")));
        assert_eq!(found.len(), if index < 256 { 2 } else { 1 }, "k{index}");
    }
    assert!(audit::verify(&store, &|| true).unwrap().unwrap().is_ok());
}

#[test]
fn index_covers_the_largest_transaction() {
    let mut store = store_at(COMPLETE);
    submit(&mut store, txn(sets("shop", "base", 10_000)), None);
    for key in ["k0", "k5000", "k9999"] {
        assert_eq!(kinds(&search(&store, "shop", Some(key))), [AuditKind::ConfigTxn], "{key}");
    }
}

#[test]
fn page_of_large_records_ends_early() {
    let mut store = store_at(COMPLETE);
    let prefix = "k".repeat(500);
    for batch in 0..2 {
        let set = |index| set("shop", &format!("{prefix}{batch}{index}"), "base");
        submit(&mut store, txn((0..2_560).map(set).collect()), None);
    }
    let mut query = AuditQuery { limit: 1_000, ..AuditQuery::default() };
    let first = audit::records(&store, &query).unwrap();
    query.after = first.last_scanned;
    let second = audit::records(&store, &query).unwrap();
    assert!(first.page.more && !second.page.more);
    assert_eq!(first.page.items.len() + second.page.items.len(), 40);
}

#[test]
fn approved_proposal_and_erasure_list_every_entry() {
    let mut store = store_at(COMPLETE);
    let mut success = sets("shop", "base", 200);
    success.push(set("shop/.changes", "proposal", "base"));
    let step = Txn { success, step: Some(Step::Approve), ..Txn::default() };
    submit(&mut store, Operation::Txn(step), None);

    let copy = |op: &TxnOp| Compare { address: op.address().clone(), version: 1 };
    let copies = Vec::from_iter(sets("shop", "base", 200).iter().map(copy));
    let erase = Erase { address: copies[0].address.clone(), copies, reason: "leak".into() };
    submit(&mut store, Operation::Erase(erase), None);
    let found = search(&store, "shop", Some("k199"));
    assert_eq!(kinds(&found), [AuditKind::ConfigTxn, AuditKind::ConfigErase]);
}

fn store_with_bypass(format: u8) -> MemoryStore {
    let mut store = store_at(format);
    let policy = SetPolicy {
        scope: PolicyScope::parse("pay", Environment::Production).unwrap(),
        required: Some(Approvals { people: 1, checks: Vec::new() }),
        comment: String::new(),
    };
    submit(&mut store, Operation::SetPolicy(policy), None);
    let mut success = sets("blog", "staging", 128);
    success.push(set("pay", "limit", "production"));
    submit(&mut store, txn(success), Some("outage"));
    store
}

#[test]
fn bypass_lists_only_the_entries_that_needed_it() {
    let store = store_with_bypass(COMPLETE);
    let found = search(&store, "pay", Some("limit"));
    assert_eq!(kinds(&found), [AuditKind::ConfigTxn, AuditKind::PolicyBypass]);
    assert_eq!(found[1].event.targets.len(), 1);
    assert_eq!(kinds(&search(&store, "blog", None)), [AuditKind::ConfigTxn]);
}

fn put_schema(scope: &str, key: &str) -> Operation {
    Operation::PutSchema(PutSchema {
        namespace: Namespace::parse_schema_scope(scope).unwrap(),
        key: Key::parse(key).unwrap(),
        schema: JsonValue::parse(b"true").unwrap(),
        expected_version: None,
        comment: String::new(),
    })
}

#[test]
fn search_for_an_entry_finds_the_schemas_that_can_apply_to_it() {
    for (scope, key, is_found) in [
        ("shop/acme", "model/chat", true),
        ("shop/acme", "model/*", true),
        ("shop/*", "model/chat", true),
        ("shop/*", "model/*", true),
        ("shop", "model/chat", false),
        ("shop/acme", "prompt/*", false),
        ("blog/*", "model/chat", false),
    ] {
        let mut store = store_at(COMPLETE);
        submit(&mut store, put_schema(scope, key), None);
        let delete = DeleteSchema {
            namespace: Namespace::parse_schema_scope(scope).unwrap(),
            key: Key::parse(key).unwrap(),
            expected_version: None,
            comment: String::new(),
        };
        submit(&mut store, Operation::DeleteSchema(delete), None);
        // Complete the block, so that the search has to pass the index.
        for _ in 0..64 {
            submit(&mut store, txn(sets("other", "base", 1)), None);
        }
        let found = search(&store, "shop/acme", Some("model/chat"));
        let expected = [AuditKind::SchemaPut, AuditKind::SchemaDelete];
        assert_eq!(kinds(&found), if is_found { &expected[..] } else { &[] }, "{scope} {key}");
        assert_eq!(search(&store, scope.trim_end_matches("/*"), Some(key)).len(), 2);
    }
}

/// Older members compute these records too, so the hash chains would otherwise diverge.
#[test]
fn records_stay_the_same_until_the_upgrade_is_finalized() {
    let mut store = store_with_bypass(COMPLETE - 1);
    submit(&mut store, put_schema("blog", "k0"), None);
    let found = search(&store, "blog", None);
    assert_eq!(kinds(&found), [AuditKind::ConfigTxn, AuditKind::PolicyBypass]);
    assert!(found.iter().all(|record| record.event.targets.len() == 128));
    assert_eq!(search(&store, "pay", Some("limit")), []);
}
