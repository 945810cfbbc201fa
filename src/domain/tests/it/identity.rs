//! Tests that `apply` obeys bindings, blocks and sessions, and how scopes combine.

use llm_config_domain::identity::{
    self, Binding, BindingKind, Block, IdentityOperation, Owner, Profile, PutUser, Session, UserId,
    UserSession,
};
use llm_config_domain::{
    Action, Authorization, Command, Credential, Environment, Grant, MemoryStore, Namespace,
    Operation, Origin, Rejection, Scope, Token, limits, policy, query,
};

use crate::security::{bootstrapped_store, run, set};

pub(crate) fn ada() -> Profile {
    let id = UserId { issuer: "https://id.example".into(), subject: "u-1".into() };
    Profile {
        id,
        name: "ada".into(),
        groups: vec!["Team".into()],
        roles: vec!["admin".into()],
        ..Profile::default()
    }
}

pub(crate) fn scope(namespace: &str, environment: Environment) -> Scope {
    Scope {
        namespaces: vec![Namespace::parse(namespace).unwrap()],
        environments: vec![environment],
    }
}

pub(crate) fn binding(role: &str, scope: Scope) -> IdentityOperation {
    IdentityOperation::CreateBinding(Binding {
        name: role.into(),
        issuer: ada().id.issuer,
        kind: BindingKind::Group,
        subject: "Team".into(),
        claims: [].into(),
        user_name: String::new(),
        roles: vec![role.into()],
        scope,
        expires_at_ms: 1_000,
        created_at_ms: 0,
        created_by: String::new(),
    })
}

pub(crate) fn session(number: u8) -> UserSession {
    let session = Session { hash: vec![number; 32], expires_at_ms: 5_000, is_cli: false };
    UserSession { user: ada().id, session }
}

pub(crate) fn token(id: &str) -> Token {
    Token {
        id: id.into(),
        name: id.into(),
        prefix: String::new(),
        credential: Credential::Hash([7; 32]),
        roles: vec!["admin".into()],
        scope: Scope::default(),
        created_at_ms: 0,
        created_by: String::new(),
        expires_at_ms: 0,
        owner: Owner::Unowned,
        inherits: false,
    }
}

pub(crate) fn submit(store: &mut MemoryStore, operation: Operation) {
    run(store, 1, &Command::new("root", operation)).unwrap();
}

/// Returns a store in which Ada is an editor, with a session and the personal token `agent`.
fn store() -> MemoryStore {
    let mut store = bootstrapped_store();
    for operation in [
        Operation::Upgrade(6),
        Operation::Identity(binding("editor", scope("team", Environment::Production))),
        Operation::Identity(IdentityOperation::PutUser(PutUser {
            profile: ada(),
            subject_token: None,
        })),
        Operation::Identity(IdentityOperation::OpenSession(session(0))),
        Operation::CreateToken(Token { owner: Owner::User(ada().id), ..token("agent") }),
    ] {
        assert_eq!(Command::new("root", operation.clone()).format(), 6);
        submit(&mut store, operation);
    }
    store
}

#[test]
fn write_in_flight_is_rejected_after_access_ends() {
    let block = Block { user: ada().id, ..Block::default() };
    // The results are for a JWT, a session and a personal token.
    for (change, time_ms, expected) in [
        (None, 999, [true; 3]),
        (None, 1_000, [false; 3]),
        (Some(IdentityOperation::DeleteBinding("editor".into())), 1, [false; 3]),
        (Some(IdentityOperation::Block(block)), 1, [false; 3]),
        (Some(IdentityOperation::CloseSession(session(0))), 1, [true, false, true]),
    ] {
        let mut store = store();
        let policy_revision = query::meta(&store).unwrap().policy_revision;
        let jwt =
            Authorization { policy_revision, user: Some(ada().into()), ..Authorization::default() };
        let session = Authorization { session: Some(vec![0; 32]), ..jwt.clone() };
        let agent = Authorization { token_id: Some("agent".into()), ..jwt.clone() };
        if let Some(change) = change.clone() {
            submit(&mut store, Operation::Identity(change));
        }
        let results = [jwt, session, agent].map(|authority| {
            let origin = Origin { authority: Some(authority), ..Origin::default() };
            run(&mut store, time_ms, &Command::new("ada", set("k", "1")).from_origin(origin)).err()
        });
        let expected =
            expected.map(|is_allowed| (!is_allowed).then_some(Rejection::Unauthenticated));
        assert_eq!(results, expected, "{change:?} at {time_ms}");
    }
}

#[test]
fn each_binding_keeps_its_own_scope() {
    let mut store = store();
    submit(&mut store, Operation::Identity(binding("viewer", scope("shop", Environment::Staging))));
    for token_id in [None, Some("agent".to_owned())] {
        let authority =
            Authorization { token_id, user: Some(ada().into()), ..Authorization::default() };
        let permissions = policy::current_permissions(&store, &authority, 1).unwrap().unwrap();
        let allowed = |action, namespace| {
            let namespace = Namespace::parse(namespace).unwrap();
            Environment::BUILT_IN
                .into_iter()
                .filter(|env| permissions.allow(action, &namespace, *env))
                .collect::<Vec<_>>()
        };
        assert_eq!(allowed(Action::Read, "team/app"), [Environment::Base, Environment::Production]);
        assert_eq!(allowed(Action::Approve, "team/app"), [Environment::Production]);
        assert_eq!(allowed(Action::Read, "shop"), [Environment::Base, Environment::Staging]);
        assert_eq!(allowed(Action::Write, "shop"), []);
        assert_eq!(allowed(Action::Read, "other"), []);
    }
}

#[test]
fn only_new_tokens_read_inherited_values() {
    let production = scope("team", Environment::Production);
    let actions = [Action::Read, Action::Reveal, Action::Write];
    for (inherits, role_scope, expected) in [
        (false, Scope::default(), [false; 3]),
        (true, Scope::default(), [true, true, false]),
        (true, production.clone(), [true, false, false]),
        (true, scope("team", Environment::Staging), [false; 3]),
    ] {
        let token = Token { inherits, scope: production.clone(), ..token("app") };
        let permissions =
            token.permissions(vec![Grant { actions: actions.into(), scope: role_scope }]);
        let in_base =
            |action| permissions.allow(action, &production.namespaces[0], Environment::Base);
        assert_eq!(actions.map(in_base), expected);
    }
}

#[test]
fn oldest_session_is_closed_at_the_limit() {
    let mut store = store();
    for number in (1..).take(limits::USER_SESSIONS_MAX) {
        submit(&mut store, Operation::Identity(IdentityOperation::OpenSession(session(number))));
    }
    let user = identity::user(&store, &ada().id.key()).unwrap().unwrap();
    assert!(user.session(&[0; 32]).is_none() && user.session(&[1; 32]).is_some());
}

#[test]
fn personal_token_waits_for_a_sign_in_after_a_restore_if_suspension_is_on() {
    let mut store = store();
    let is_suspended = |store: &MemoryStore| {
        let agent = policy::token(store, "agent").unwrap().unwrap();
        let access = identity::evaluate_personal_token(store, &agent, &ada().id, 2).unwrap();
        access.err() == Some(identity::Denial::Suspended)
    };
    let restore = |backup: &MemoryStore| {
        let mut store = crate::restore::restored(backup);
        submit(&mut store, set("k", "1"));
        store
    };
    submit(&mut store, Operation::Upgrade(7));
    assert!(!is_suspended(&restore(&store)), "an upgraded cluster must opt in");

    submit(&mut store, Operation::Identity(IdentityOperation::SetSuspension(500)));
    let mut restored = restore(&store);
    assert_eq!([&store, &restored].map(is_suspended), [false, true]);
    submit(&mut restored, Operation::Identity(IdentityOperation::RecordSignIn(ada().id)));
    assert!(!is_suspended(&restored));
}

#[test]
fn creators_are_stored_from_format_8_until_deletion() {
    let creators = |store: &MemoryStore| {
        let of_token = identity::creators::of_token(store, "job").unwrap();
        [of_token, identity::creators::of_binding(store, "viewer").unwrap()]
    };
    for (format, expected) in [(7, None), (8, Some(ada().id))] {
        let mut store = store();
        submit(&mut store, Operation::Upgrade(format));
        let admin = Operation::Identity(binding("admin", Scope::default()));
        submit(&mut store, admin.clone());
        let viewer = Operation::Identity(binding("viewer", Scope::default()));
        for operation in [Operation::CreateToken(token("job")), viewer, admin] {
            let authority = Authorization { user: Some(ada().into()), ..Authorization::default() };
            let origin = Origin { authority: Some(authority), ..Origin::default() };
            run(&mut store, 1, &Command::new("ada", operation).from_origin(origin)).unwrap();
        }
        assert_eq!(creators(&store), [expected.clone(), expected]);
        assert_eq!(identity::creators::of_binding(&store, "admin").unwrap(), None);

        submit(&mut store, Operation::RevokeToken("job".into()));
        submit(&mut store, Operation::Identity(IdentityOperation::DeleteBinding("viewer".into())));
        assert_eq!(creators(&store), [None, None]);
    }
}
