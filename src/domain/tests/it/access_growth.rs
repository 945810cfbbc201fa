//! Tests that access control and scoped queries don't read the records of other tenants.

use std::cell::Cell;

use bytes::Bytes;
use llm_config_domain::access_index::AccessIndex;
use llm_config_domain::identity::{self, IdentityOperation, Owner, PutUser};
use llm_config_domain::search::{self, Search};
use llm_config_domain::{
    Action, Address, Approvals, BanOrder, Command, Credential, Environment, Grant, JsonValue,
    MemoryStore, Operation, Order, Overlay, Permissions, PolicyScope, Reader, Rejection, Role,
    Scope, Set, SetPolicy, StoreError, Token, Visit, apply, approvals, bans, limits, policy,
};

use crate::identity::{ada, binding, scope, session, submit, token};
use crate::security::{bootstrapped_store, run};

struct CountingReader<'a>(&'a MemoryStore, Cell<usize>);

impl Reader for CountingReader<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.1.update(|count| count + 1);
        self.0.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        self.0.scan(from, to, order, &mut |key, value| {
            self.1.update(|count| count + 1);
            visit(key, value)
        })
    }
}

pub(crate) fn records_read(store: &MemoryStore, work: impl FnOnce(&dyn Reader)) -> usize {
    let reader = CountingReader(store, Cell::new(0));
    work(&reader);
    reader.1.get()
}

fn ban(address: &str, duration_ms: u64) -> Operation {
    let (address, reason) = (address.into(), "test".into());
    Operation::Ban(BanOrder { address, first_ms: duration_ms, longest_ms: duration_ms, reason })
}

fn role(name: &str) -> Role {
    let (actions, scope) = (vec![Action::Read, Action::Write], scope(name, Environment::Base));
    Role { name: name.into(), description: String::new(), grants: vec![Grant { actions, scope }] }
}

fn set(namespace: &str) -> Operation {
    let address = Address::parse(namespace, "k", "base").unwrap();
    Operation::Set(Set::new(address, JsonValue::parse(b"1").unwrap()))
}

fn onboarding(name: &str) -> [Operation; 8] {
    let credential = Credential::Subject(name.into());
    [
        set(name),
        set(&format!("{name}/app")),
        set(name),
        Operation::PutRole(role(name)),
        Operation::CreateToken(Token { roles: vec![name.into()], credential, ..token(name) }),
        Operation::Identity(binding(name, Scope::default())),
        ban(name, 1),
        Operation::SetPolicy(SetPolicy {
            scope: PolicyScope::parse(name, Environment::Base).unwrap(),
            required: Some(Approvals { people: 1, checks: Vec::new() }),
            comment: String::new(),
        }),
    ]
}

/// Asserts that `cost` is the same with 5 and 50 tenants, in addition to the oldest tenant `t`.
fn assert_flat(cost: impl Fn(&MemoryStore) -> usize) {
    let [small, large] = [5, 50].map(|count| {
        let mut store = bootstrapped_store();
        submit(&mut store, Operation::Upgrade(6));
        let others = (0..count).flat_map(|number| onboarding(&format!("t-{number}")));
        onboarding("t")
            .into_iter()
            .chain(others)
            .for_each(|operation| submit(&mut store, operation));
        cost(&store)
    });
    assert_eq!(small, large);
}

#[test]
fn one_more_record_has_constant_cost() {
    assert_flat(|store| {
        let mut index = AccessIndex::load(store, &mut |_| {}).unwrap();
        let sign_in = [
            Operation::Identity(IdentityOperation::PutUser(PutUser {
                profile: ada(),
                subject_token: None,
            })),
            Operation::Identity(IdentityOperation::OpenSession(session(0))),
            Operation::CreateToken(Token { owner: Owner::User(ada().id), ..token("agent") }),
        ];
        records_read(store, |state| {
            let mut overlay = Overlay::new(state);
            for operation in onboarding("new").into_iter().chain(sign_in) {
                apply(&mut overlay, 1, &Command::new("root", operation)).unwrap().0.result.unwrap();
            }
            for (key, value) in overlay.into_writes() {
                index.update(state, &key, value.as_deref(), &mut |_| {}).unwrap();
            }
        })
    });
}

#[test]
fn queries_skip_other_tenants() {
    let permissions = Permissions::new(role("t").grants, Scope::default());
    assert_flat(|store| {
        records_read(store, |state| {
            assert!(identity::subject_token(state, "t").unwrap().is_some());
            let roots = permissions.readable_roots().unwrap();
            assert_eq!(approvals::within(state, &roots).unwrap().len(), 1);
            let first = search::namespaces(state, &permissions, "", None, 1).unwrap();
            let after = Some(first.items[0].namespace.clone());
            let second = search::namespaces(state, &permissions, "t", after, 1).unwrap();
            assert!(first.more && !second.more && second.items[0].namespace.as_str() == "t/app");
            let search = Search { limit: 10, ..Search::default() };
            let found = search::entries(state, &permissions, &search, |_| true).unwrap();
            assert_eq!(found.entries.len(), 2);
            for (limit, expected) in [(2, &[3, 2][..]), (20, &[3, 2, 1])] {
                let recent = search::recent(state, &permissions, limit).unwrap();
                let revisions: Vec<_> =
                    recent.revisions.iter().map(|(entry, _)| entry.revision).collect();
                assert_eq!(revisions, expected);
            }
        })
    });
    let need = PolicyScope::parse("t", Environment::Base).unwrap().need(Action::Approve);
    assert_flat(|store| {
        AccessIndex::load(store, &mut |_| {}).unwrap().possible_holders(&need, 1).len()
    });
}

#[test]
fn upgrade_raises_limits_and_keeps_blocking_tokens() {
    let mut store = bootstrapped_store();
    let credential = Credential::Subject("ben".into());
    submit(
        &mut store,
        Operation::CreateToken(Token { credential, expires_at_ms: 5, ..token("ben") }),
    );
    submit(&mut store, Operation::CreateToken(Token { expires_at_ms: 5, ..token("job") }));
    for id in 2..10_000 {
        submit(&mut store, Operation::CreateToken(token(&id.to_string())));
    }
    for id in 0..1_000 {
        submit(&mut store, Operation::PutRole(role(&id.to_string())));
    }
    let more = [Operation::CreateToken(token("new")), Operation::PutRole(role("new"))]
        .map(|operation| Command::new("root", operation));
    for command in &more {
        assert!(matches!(run(&mut store, 1, command), Err(Rejection::TooLarge { .. })));
    }
    submit(&mut store, Operation::Upgrade(6));
    for command in &more {
        run(&mut store, 9, command).unwrap();
    }
    assert!(identity::subject_token(&store, "ben").unwrap().is_some());
    assert!(policy::token(&store, "job").unwrap().is_some());
    let index = AccessIndex::load(&store, &mut |_| {}).unwrap();
    assert_eq!(Vec::from_iter(index.removable_token_ids(9)), ["job"]);
}

#[test]
fn full_ban_table_evicts_oldest_bans_without_a_scan() {
    const BAN_EXPIRY_TABLE: u8 = 0x28;
    let mut old = bootstrapped_store();
    for number in 0..limits::BANS_MAX {
        submit(&mut old, ban(&number.to_string(), limits::BANS_MAX - number));
    }
    let mut upgraded = old.clone();
    submit(&mut upgraded, Operation::Upgrade(6));
    let commands = [ban("new", 1), ban("9900", 1), Operation::LiftBan("0".into())]
        .map(|operation| Command::new("root", operation));
    let reads = records_read(&upgraded, |state| {
        apply(&mut Overlay::new(state), 500, &commands[0]).unwrap();
    });
    assert!(reads < 2 * limits::EVICTIONS_PER_COMMAND_MAX, "{reads}");
    for command in &commands {
        assert_eq!(run(&mut old, 500, command).unwrap(), run(&mut upgraded, 500, command).unwrap());
    }
    let remaining = bans::all(&upgraded).unwrap();
    assert_eq!(bans::all(&old).unwrap(), remaining);
    assert_eq!(remaining.iter().map(|ban| ban.until_ms).min(), Some(66));
    assert_eq!(
        [old, upgraded].map(|store| store.rows(BAN_EXPIRY_TABLE)),
        [0, remaining.len() as u64]
    );
}
