//! Tests which rejected credentials are recognized, and with which namespaces.

use llm_config_domain::access_history::{AccessEvent, Previous};
use llm_config_domain::identity::{Owner, UserId};
use llm_config_domain::limits::ACCESS_HISTORY_MAX;
use llm_config_domain::{Action, Credential, Grant, Namespace, Operation, Role, Scope, Token};
use llm_config_net::tls::Names;

use super::{Node, create_token, token_with_role};
use crate::access::former::LockoutReason;
use crate::access::history::History;
use crate::access::peer::ClientCertificate;
use crate::access::{Access, Credentials, FormerAccess, new_token};

const NOW_MS: u64 = 1_000;

fn scope(namespace: &str) -> Scope {
    Scope { namespaces: vec![Namespace::parse(namespace).unwrap()], environments: Vec::new() }
}

/// Lets the role `app` read only this namespace.
fn put_role(namespace: &str) -> Operation {
    let grants = vec![Grant { actions: vec![Action::Read], scope: scope(namespace) }];
    Operation::PutRole(Role { name: "app".into(), description: String::new(), grants })
}

fn describe(former: Option<FormerAccess>) -> String {
    let Some(former) = former else { return "none".into() };
    let roots = former.permissions.readable_roots().unwrap();
    let names = Vec::from_iter(roots.iter().map(Namespace::as_str));
    format!("{}: {}", former.reason.as_str(), names.join(" "))
}

fn rejected(access: &Access, token: &str) -> String {
    let header = format!("Bearer {token}");
    let credentials = Credentials { authorization: Some(header.as_bytes()), certificate: None };
    describe(access.former_access(&credentials, NOW_MS))
}

#[test]
fn token_has_only_the_namespaces_of_its_lifetime() {
    let mut node = Node::new();
    node.apply(put_role("before"));
    node.apply(put_role("first"));
    node.apply(create_token("valid", "app"));
    node.apply(create_token("revoked", "app"));
    let expires_at_ms = 100;
    node.apply(Operation::CreateToken(Token {
        expires_at_ms,
        ..token_with_role("expired", "app")
    }));
    node.apply(put_role("second"));
    node.apply(Operation::RevokeToken("revoked".into()));
    node.apply(Operation::DeleteRole("app".into()));
    node.time_ms = expires_at_ms;
    node.apply(put_role("third"));

    let caller = node.caller("valid").unwrap();
    let check = |access: &Access| {
        assert_eq!(rejected(access, "revoked"), "revoked: first second");
        assert_eq!(rejected(access, "expired"), "expired: first second");
        assert_eq!(rejected(access, "valid"), "none");
        let denied = describe(access.former_access_of(&caller, NOW_MS));
        assert_eq!(denied, "insufficient: first second third");
    };
    check(&node.access);
    node.apply(Operation::RevokeToken("expired".into()));
    check(&node.access);
    let restarted = Node::new().access;
    restarted.reload(&node.store);
    check(&restarted);
}

#[tokio::test]
async fn revoked_token_is_recognized_by_its_hash_but_does_not_authenticate() {
    let mut node = Node::new();
    let new = new_token().unwrap();
    node.commit(Operation::CreateToken(Token {
        credential: Credential::Hash(new.hash),
        scope: scope("shop"),
        ..token_with_role(&new.id, "viewer")
    }));
    node.commit(Operation::RevokeToken(new.id.clone()));
    node.access.reload(&node.store);
    assert_eq!(rejected(&node.access, &new.text), "revoked: shop");
    assert_eq!(rejected(&node.access, &format!("{}_forged", new.prefix)), "none");

    let header = format!("Bearer {}", new.text);
    let credentials = Credentials { authorization: Some(header.as_bytes()), certificate: None };
    assert!(!node.access.identify(&credentials, NOW_MS).await.unwrap_err().is_guess);
}

#[test]
fn recognizes_certificate_of_revoked_token() {
    let mut node = Node::new();
    let credential = Credential::Certificate("shop.example".into());
    node.apply(Operation::CreateToken(Token { credential, ..token_with_role("shop", "viewer") }));
    node.apply(Operation::RevokeToken("shop".into()));
    let names = Names { dns: vec!["shop.example".into()], ..Names::default() };
    let certificate = ClientCertificate::new(names);
    let credentials = Credentials { authorization: None, certificate: Some(&certificate) };
    let former = node.access.former_access(&credentials, NOW_MS).unwrap();
    assert_eq!((former.token_name.as_str(), former.reason), ("shop", LockoutReason::Revoked));
}

#[test]
fn personal_token_gains_nothing_from_a_later_grant() {
    let mut node = Node::new();
    node.apply(put_role("first"));
    let owner = Owner::User(UserId { issuer: "https://id.example".into(), subject: "gone".into() });
    node.apply(Operation::CreateToken(Token { owner, ..token_with_role("agent", "app") }));
    node.apply(put_role("second"));
    assert_eq!(rejected(&node.access, "agent"), "revoked: first");
}

#[test]
fn full_history_assumes_nothing_about_earlier_times() {
    let mut history = History::default();
    for id in 0..=ACCESS_HISTORY_MAX {
        let previous = Previous::Token(Box::new(token_with_role(&id.to_string(), "app")));
        history.push(AccessEvent { time_ms: 100, previous });
    }
    assert!(history.by_id("0").is_none() && history.by_id("1").is_some());
    let current = Role::built_in()[2].grants.clone();
    assert!(history.grants_between("app", current.clone(), 1, 99).is_empty());
    assert_eq!(history.grants_between("app", current.clone(), 1, 101), current);
}
