//! Tests that the state machine enforces approval policies.

use llm_config_domain::approvals::{self, Approved, Review, production_or_protected};
use llm_config_domain::{
    Address, Applied, Approvals, Basis, BootstrapCluster, Clearance, Command, Compact, Delete,
    Environment, JsonValue, MemoryStore, Namespace, Operation, Origin, PolicyScope, Rejection, Set,
    SetPolicy, Transition, Txn, TxnOp, query,
};

const PLAN: &str = r#"{"value":2,"from":0,"share":10}"#;

fn address(key: &str, environment: &str) -> Address {
    Address::parse("shop/bot", key, environment).unwrap()
}

fn set(key: &str, environment: &str, json: &str) -> Operation {
    Operation::Set(Set::new(address(key, environment), JsonValue::parse(json.as_bytes()).unwrap()))
}

fn delete(key: &str, environment: &str) -> Operation {
    let address = address(key, environment);
    Operation::Delete(Delete { address, expected_version: None, comment: String::new() })
}

fn people(people: u32) -> Approvals {
    Approvals { people, checks: Vec::new() }
}

fn policy(namespace: &str, environment: &str, count: u32) -> Operation {
    let scope = PolicyScope::parse(namespace, Environment::parse(environment).unwrap()).unwrap();
    Operation::SetPolicy(SetPolicy { scope, required: Some(people(count)), comment: String::new() })
}

struct Store(MemoryStore);

impl Store {
    fn with(operations: impl IntoIterator<Item = Operation>) -> Self {
        let mut store = Self(MemoryStore::default());
        let cluster = BootstrapCluster { cluster_id: "c".into(), history_limit: 100 };
        let setup = [Operation::BootstrapCluster(cluster), Operation::Upgrade(6)];
        setup
            .into_iter()
            .chain(operations)
            .for_each(|operation| store.run(operation, None).unwrap());
        store
    }

    /// Applies an operation, encoding the command and its result as a cluster would.
    fn run(&mut self, operation: Operation, clearance: Option<Clearance>) -> Result<(), Rejection> {
        let command =
            Command::new("ada", operation).from_origin(Origin { clearance, ..Origin::default() });
        let applied = self.0.apply(0, &Command::decode(command.encode()).unwrap()).unwrap().0;
        Applied::decode(applied.encode()).unwrap().result.map(drop)
    }

    fn is_protected(&mut self, operation: Operation) -> bool {
        match self.run(operation, None) {
            Err(Rejection::Protected { .. }) => true,
            result => result.map(|()| false).unwrap(),
        }
    }

    fn approved(&self, count: u32) -> Option<Clearance> {
        let revision = query::meta(&self.0).unwrap().revision;
        Some(Clearance::Approved(Approved {
            received: people(count),
            revision,
            author: "cy".into(),
            ..Approved::default()
        }))
    }

    /// Returns the revision of the value of `k` in every environment that a policy would cover.
    fn resolved(&self, protected: Environment) -> Vec<Option<u64>> {
        let Address { namespace, key, .. } = address("k", "base");
        let covered =
            Environment::BUILT_IN.into_iter().filter(|at| at.lookup_order().contains(&protected));
        covered
            .map(|at| Some(query::resolve_entry(&self.0, &namespace, &key, at).unwrap()?.revision))
            .collect()
    }
}

/// Tries every combination of existing overrides, protected environment and write.
#[test]
fn rejects_exactly_the_writes_that_change_a_protected_environment() {
    for mask in 0..1 << Environment::BUILT_IN.len() {
        let existing = Environment::BUILT_IN.into_iter().filter(|at| mask >> at.index() & 1 == 1);
        let entries = || existing.clone().map(|at| set("k", at.as_str(), "1"));
        let sets = Environment::BUILT_IN.map(|at| set("k", at.as_str(), "2"));
        for write in existing.clone().map(|at| delete("k", at.as_str())).chain(sets) {
            let (before, after) =
                (Store::with(entries()), Store::with(entries().chain([write.clone()])));
            for protected in Environment::BUILT_IN {
                let mut store =
                    Store::with(entries().chain([policy("shop", protected.as_str(), 1)]));
                let changes = before.resolved(protected) != after.resolved(protected);
                assert_eq!(
                    store.is_protected(write.clone()),
                    changes,
                    "{mask:b} {protected} {write:?}"
                );
            }
        }
    }
}

#[test]
fn covers_descendants_but_not_siblings() {
    for (namespace, covers) in
        [("*", true), ("shop/bot", true), ("sho", false), ("shop/bot/x", false)]
    {
        let mut store = Store::with([policy(namespace, "production", 1)]);
        assert_eq!(store.is_protected(set("k", "production", "1")), covers, "{namespace}");
    }
}

#[test]
fn approvals_must_satisfy_the_policies_at_commit_time() {
    let mut store = Store::with([policy("shop/bot", "production", 1), policy("shop", "base", 2)]);
    let result = store.run(set("k", "production", "1"), store.approved(1));
    assert_eq!(result, Err(Rejection::VersionConflict { current_version: 0 }));
    store.run(set("k", "production", "1"), store.approved(2)).unwrap();
}

#[test]
fn approved_delete_does_not_expose_a_value_written_after_the_review() {
    let mut store = Store::with([set("k", "production", "1"), policy("shop", "production", 1)]);
    let review = store.approved(1);
    store.run(set("k", "base", "666"), None).unwrap();
    let result = store.run(delete("k", "production"), review);
    assert_eq!(result, Err(Rejection::VersionConflict { current_version: 1 }));
}

#[test]
fn abort_does_not_expose_an_unreviewed_rollout() {
    let mut store = Store::with([
        set("rollout/k", "production", PLAN),
        set("rollout/ordinary", "production", "1"),
        policy("shop", "production", 1),
    ]);
    assert!(store.is_protected(set("rollout/k", "base", PLAN)));
    assert!(store.is_protected(delete("rollout/ordinary", "production")));
    assert!(!store.is_protected(delete("rollout/k", "production")));
}

#[test]
fn resume_does_not_override_an_emergency_fix() {
    let start = set("rollout/k", "production", PLAN);
    let mut store =
        Store::with([set("k", "base", "1"), start.clone(), policy("shop", "production", 1)]);
    let Operation::Set(step) = start else { unreachable!() };
    let (success, transition) = (vec![TxnOp::Set(step)], Some(Transition::Resume));
    let resume = Operation::Txn(Txn { success, transition, ..Txn::default() });
    assert!(!store.is_protected(resume.clone()));
    store.run(set("k", "base", "3"), Some(Clearance::Bypass("outage".into()))).unwrap();
    assert!(store.is_protected(resume));
}

#[test]
fn older_members_never_receive_policies_or_clearances() {
    assert_eq!(Command::new("ada", policy("shop", "base", 1)).format(), 6);
    let origin = Origin { clearance: Some(Clearance::Scheduled(())), ..Origin::default() };
    assert_eq!(Command::new("ada", delete("k", "base")).from_origin(origin).format(), 6);
}

#[test]
fn rejects_a_planned_write_if_its_effects_may_have_changed() {
    for (concurrent, is_rejected) in [
        (set("k", "base", "2"), true),
        (set("k", "edge", "2"), true),
        (set("rollout/k", "production", PLAN), true),
        (set("k", "staging", "2"), false),
        (set("other", "production", "2"), false),
    ] {
        let upgrade = Operation::Upgrade(7);
        let mut store = Store::with([upgrade, set("k", "base", "1"), concurrent.clone()]);
        let origin = Origin { basis: Some(Basis::new(&[], Some(1)).into()), ..Origin::default() };
        let command = Command::new("ada", set("k", "production", "3")).from_origin(origin);
        assert_eq!(command.format(), 7);
        let applied = store.0.apply(0, &Command::decode(command.encode()).unwrap()).unwrap().0;
        assert_eq!(applied.result.is_err(), is_rejected, "{concurrent:?}");
    }
}

#[test]
fn only_the_versions_that_bypass_a_policy_store_the_reason() {
    for (format, expected) in [(6, None), (7, Some("outage"))] {
        let mut store = Store::with([Operation::Upgrade(format), policy("shop", "production", 1)]);
        let write = |environment| {
            TxnOp::Set(Set::new(address("k", environment), JsonValue::parse(b"1").unwrap()))
        };
        let txn = Txn { success: vec![write("production"), write("staging")], ..Txn::default() };
        store.run(Operation::Txn(txn), Some(Clearance::Bypass("outage".into()))).unwrap();
        let [production, staging] = ["production", "staging"]
            .map(|environment| query::get(&store.0, &address("k", environment)).unwrap().unwrap());
        assert_eq!((production.bypass(), staging.bypass()), (expected, None));
    }
}

/// Starts a rollout in protected production, and returns the store after its timed promotion.
fn promote_on_schedule(start: Clearance, start_format: u8, format: u8, steps: u64) -> Store {
    let mut store = Store::with([
        Operation::Upgrade(start_format),
        set("k", "base", "1"),
        policy("shop", "production", 1),
    ]);
    store.run(set("rollout/k", "production", PLAN), Some(start)).unwrap();
    store.run(Operation::Upgrade(format), None).unwrap();
    let scheduled = || Some(Clearance::Scheduled(()));
    for _ in 0..steps {
        store.run(set("rollout/k", "production", PLAN), scheduled()).unwrap();
        // Without the change log, only the history limit keeps the rollout's first version.
        let revision = query::meta(&store.0).unwrap().revision + 1;
        store.run(Operation::Compact(Compact { revision }), None).unwrap();
    }
    let (Operation::Set(candidate), Operation::Delete(end)) =
        (set("k", "production", "2"), delete("rollout/k", "production"))
    else {
        unreachable!()
    };
    let success = vec![TxnOp::Set(candidate), TxnOp::Delete(end)];
    store.run(Operation::Txn(Txn { success, ..Txn::default() }), scheduled()).unwrap();
    store
}

#[test]
fn timed_promotion_keeps_the_review_of_the_start() {
    let approval = Clearance::Approved(Approved {
        received: people(1),
        author: "cy".into(),
        proposal: "p1".into(),
        approvers: vec!["ben".into()],
        ..Approved::default()
    });
    let approved = Review {
        proposal: "p1".into(),
        author: "cy".into(),
        approvers: vec!["ben".into()],
        bypass: String::new(),
    };
    let bypassed = Review { bypass: "outage".into(), ..Review::default() };
    for (start, review) in [(approval, approved), (Clearance::Bypass("outage".into()), bypassed)] {
        for (start_format, format, steps) in [(9, 9, 1), (9, 9, 120), (8, 9, 1), (8, 8, 1)] {
            let store = promote_on_schedule(start.clone(), start_format, format, steps);
            let promoted = query::get(&store.0, &address("k", "production")).unwrap().unwrap();
            let expected = if format == 9 { Some(&review) } else { None };
            assert_eq!(promoted.review.as_deref(), expected, "{start_format} {format} {steps}");
        }
    }
}

fn check_policy(namespace: &str, checks: &[&str]) -> Operation {
    let scope = PolicyScope::parse(namespace, Environment::Production).unwrap();
    let checks = checks.iter().map(|name| name.to_string()).collect();
    let required = Some(Approvals { people: 1, checks });
    Operation::SetPolicy(SetPolicy { scope, required, comment: String::new() })
}

/// Returns the namespaces in which `bob` is a check.
fn check_namespaces(store: &Store) -> Vec<&'static str> {
    let is_check = |name: &&str| {
        approvals::is_check(&store.0, "bob", &Namespace::parse(name).unwrap()).unwrap()
    };
    ["blog", "blog/news", "blogs", "shop"].into_iter().filter(is_check).collect()
}

#[test]
fn check_stays_within_the_namespaces_of_its_policy() {
    let mut store = Store::with([Operation::Upgrade(9), check_policy("blog", &["bob"])]);
    store.run(check_policy("blog", &[]), Some(Clearance::Bypass("mistake".into()))).unwrap();
    assert_eq!(check_namespaces(&store), ["blog", "blog/news"]);

    store.run(check_policy("shop", &["bobby"]), None).unwrap();
    store.run(Operation::ForgetCheck("bob".into()), None).unwrap();
    assert_eq!(check_namespaces(&store), [""; 0]);
    assert!(approvals::is_check_anywhere(&store.0, "bobby").unwrap());
    assert_eq!(store.run(Operation::ForgetCheck("bob".into()), None), Err(Rejection::NotFound));
}

#[test]
fn check_from_an_earlier_format_applies_everywhere_until_it_is_forgotten() {
    let mut store =
        Store::with([Operation::Upgrade(8), check_policy("blog", &["bob"]), Operation::Upgrade(9)]);
    assert_eq!(check_namespaces(&store), ["blog", "blog/news", "blogs", "shop"]);
    let forget = Operation::ForgetCheck("bob".into());
    assert_eq!(Command::new("ada", forget.clone()).format(), 9);
    store.run(forget, None).unwrap();
    assert_eq!(check_namespaces(&store), ["blog", "blog/news"], "the policy still lists the check");
}

#[test]
fn policy_gives_an_environment_the_safeguards_of_production() {
    let store = Store::with([policy("shop", "staging", 1), policy("bank", "development", 1)]);
    let found = production_or_protected(&store.0, &address("k", "base").namespace).unwrap();
    assert_eq!(found, [Environment::Staging, Environment::Production, Environment::Edge]);
}
