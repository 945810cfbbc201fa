//! Compares the incrementally updated access index with the stored policy, for seeded random batches.

use std::collections::BTreeSet;

use llm_config_domain::access_index::{
    AccessIndex, Dependency, Holder, IndexPage, PageQuery, Update,
};
use llm_config_domain::identity::{
    self, Binding, BindingKind, Block, IdentityOperation, Owner, Profile, PutUser, UserId,
    UserSession,
};
use llm_config_domain::{
    Action, Authorization, BanOrder, Batch, Command, Credential, Environment, Grant, MemoryStore,
    Namespace, Need, Operation, Permissions, Reader, Role, Scope, Token, bans, policy,
};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use crate::identity::{ada, scope, session, submit, token};
use crate::security::bootstrapped_store;

const NAMES: [&str; 3] = ["a", "b", "c"];
const NOW_MS: u64 = 100;

fn profile(name: &str, group: &str) -> Profile {
    let id = UserId { subject: name.into(), ..ada().id };
    Profile {
        id,
        name: name.into(),
        groups: vec![group.into()],
        roles: vec![group.into()],
        ..Profile::default()
    }
}

fn operation() -> impl Strategy<Value = Operation> {
    let name = || select(NAMES.to_vec()).prop_map(str::to_owned);
    let scopes = ["team", "team/app", "shop"].map(|name| scope(name, Environment::Base));
    let scope = prop_oneof![Just(Scope::default()), select(scopes.to_vec())];
    let role = select(vec!["a", "b", "admin"]);
    let expiry = select(vec![0, 0, NOW_MS, 2 * NOW_MS]);
    let parts = (0..17, name(), name(), role, scope, expiry, 0..3_usize);
    parts.prop_map(|(choice, name, other, role, scope, expires_at_ms, variant)| {
        let (user, roles) = (profile(&other, "").id, vec![role.to_owned()]);
        let token =
            Token { roles: roles.clone(), scope: scope.clone(), expires_at_ms, ..token(&name) };
        Operation::Identity(match choice {
            0 => return Operation::CreateToken(Token { name: other, ..token }),
            1 => return Operation::CreateToken(Token { owner: Owner::User(user), ..token }),
            2 => {
                return Operation::CreateToken(Token {
                    credential: Credential::Subject(name),
                    ..token
                });
            }
            3 => return Operation::RevokeToken(name),
            4 | 5 => {
                let actions = vec![[Action::Read, Action::Write, Action::Auth][variant]];
                let grants = vec![Grant { actions, scope }];
                return Operation::PutRole(Role { name, description: String::new(), grants });
            }
            6 => return Operation::DeleteRole(name),
            7 => {
                return Operation::Ban(BanOrder {
                    address: name,
                    first_ms: 1,
                    longest_ms: 9,
                    reason: other,
                });
            }
            8 => return Operation::LiftBan(name),
            9 => IdentityOperation::CreateBinding(Binding {
                name,
                issuer: user.issuer,
                kind: if variant == 0 { BindingKind::Group } else { BindingKind::User },
                subject: if variant == 1 { String::new() } else { user.subject },
                claims: [].into(),
                user_name: other,
                roles,
                scope,
                expires_at_ms,
                created_at_ms: 0,
                created_by: String::new(),
            }),
            10 => IdentityOperation::DeleteBinding(name),
            11 => IdentityOperation::Block(Block { user, ..Block::default() }),
            12 | 13 => IdentityOperation::Unblock(user),
            14 => IdentityOperation::OpenSession(UserSession { user, ..session(0) }),
            _ => IdentityOperation::PutUser(PutUser {
                profile: profile(&other, role),
                subject_token: Some(name),
            }),
        })
    })
}

fn token_permissions(state: &dyn Reader, id: &str) -> Option<Permissions> {
    let authority = Authorization { token_id: Some(id.into()), ..Authorization::default() };
    policy::current_permissions(state, &authority, NOW_MS).unwrap()
}

/// Returns the permissions and dependencies of every token and user.
fn callers(store: &MemoryStore, index: &AccessIndex) -> Vec<(Option<Permissions>, Vec<String>)> {
    let mut callers = Vec::new();
    for name in NAMES {
        let (permissions, mut found) = (token_permissions(store, name), Vec::new());
        assert_eq!(token_permissions(index, name), permissions);
        index.token_dependencies(name, NOW_MS, |dependency| found.push(describe(dependency)));
        callers.push((permissions, found));

        let (user, token, mut found) = (profile(name, name), index.subject_token(name), Vec::new());
        assert_eq!(identity::subject_token(store, name).unwrap(), token);
        let access = identity::evaluate(store, &user, token.as_ref(), NOW_MS).unwrap();
        assert_eq!(identity::evaluate(index, &user, token.as_ref(), NOW_MS).unwrap(), access);
        index.user_dependencies(&user, token.as_ref(), NOW_MS, |dependency| {
            found.push(describe(dependency))
        });
        callers.push((access.ok().map(|access| access.permissions), found));
    }
    callers
}

fn describe(dependency: Dependency<'_>) -> String {
    format!("{dependency:?}")
}

fn tokens_with(store: &MemoryStore, need: &Need) -> Vec<Token> {
    let mut tokens = policy::tokens(store).unwrap();
    tokens.retain(|token| {
        !token.is_expired(NOW_MS)
            && token.personal_owner().is_none()
            && token_permissions(store, &token.id).is_some_and(|own| own.satisfies(need))
    });
    tokens
}

fn all_pages<T>(read: impl Fn(PageQuery<'_>) -> IndexPage<T>) -> Vec<T> {
    let (mut items, mut after) = (Vec::new(), None);
    loop {
        let page = read(PageQuery { after: after.as_deref(), limit: 1 });
        items.extend(page.items);
        let Some(next) = page.next else { return items };
        after = Some(next);
    }
}

fn check_lookups(store: &MemoryStore, index: &AccessIndex) {
    let namespace = Namespace::parse("team/app").unwrap();
    let need = Need::At { action: Action::Approve, namespace, environment: Environment::Base };
    let holders = index.possible_holders(&need, NOW_MS);
    for token in tokens_with(store, &need) {
        assert!(holders.contains(&Holder::Token(token.id.into())));
    }

    let mut tokens = policy::tokens(store).unwrap();
    tokens.sort_by(|a, b| a.name.cmp(&b.name));
    assert_eq!(all_pages(|query| index.token_page(None, "", query)), tokens);
    let owner = profile("a", "").id;
    tokens.retain(|token| token.personal_owner() == Some(&owner));
    assert_eq!(all_pages(|query| index.token_page(Some(&owner), "", query)), tokens);
    assert_eq!(
        all_pages(|query| index.binding_page("", query)),
        identity::bindings(store).unwrap()
    );
    assert_eq!(all_pages(|query| index.ban_page(NOW_MS, query)), bans::all(store).unwrap());
    let blocks = NAMES.map(|name| identity::block(store, &profile(name, "").id.key()).unwrap());
    assert_eq!(all_pages(|query| index.block_page(query)).len(), blocks.iter().flatten().count());
}

fn check_lockout(store: &MemoryStore, index: &AccessIndex, operation: &Operation) {
    let mut after = store.clone();
    after.apply(NOW_MS, &Command::new("root", operation.clone())).unwrap();
    let has_admin = |state| !tokens_with(state, &Need::Everywhere(Action::Auth)).is_empty();
    assert_eq!(
        index.leaves_no_administrator(operation, NOW_MS),
        has_admin(store) && !has_admin(&after)
    );
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn updated_index_equals_full_load(
        batches in prop::collection::vec(prop::collection::vec(operation(), 1..4), 1..50),
    ) {
        let mut store = bootstrapped_store();
        submit(&mut store, Operation::Upgrade(6));
        let mut index = AccessIndex::load(&store, &mut |_| {}).unwrap();
        let mut before = callers(&store, &index);
        for operations in batches {
            let mut batch = Batch::new(&store);
            for operation in operations {
                check_lockout(&store, &index, &operation);
                batch.apply(NOW_MS, &Command::new("root", operation)).unwrap();
            }
            let (writes, mut changed) = (batch.into_writes(), BTreeSet::new());
            store.apply_writes(writes.clone());
            let mut report = |update: Update<'_>| {
                if let Update::Changed(dependency) = update {
                    changed.insert(describe(dependency));
                }
            };
            for (key, value) in &writes {
                index.update(&store, key, value.as_deref(), &mut report).unwrap();
            }
            prop_assert_eq!(&index, &AccessIndex::load(&store, &mut |_| {}).unwrap());
            check_lookups(&store, &index);

            let after = callers(&store, &index);
            for (old, new) in before.iter().zip(&after) {
                let is_notified = old.1.iter().any(|dependency| changed.contains(dependency));
                prop_assert!(old == new || is_notified, "{old:?} became {new:?}");
            }
            before = after;
        }
    }
}
