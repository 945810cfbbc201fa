//! Tests console sessions and CLI logins.

use llm_config_domain::identity::{self, IdentityOperation, UserSession};
use llm_config_domain::query;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn session_is_small_audited_and_revocable() {
    let (issuer, node) = start_unbound().await;
    let groups: Vec<_> = (0..500).map(|group| format!("{group:036}")).collect();
    bind(&node, "last", "editor", json!({"group": groups[499]})).await;
    let other = session(&node, &issuer, json!({"groups": groups})).await;
    let meta = || query::meta(&node.service.replica().view()).unwrap();
    let before = meta();
    let token = session(&node, &issuer, json!({"groups": groups})).await;
    assert!(token.len() < 100);
    assert_eq!(role_of(&node, &token).await, "editor");

    let watch = node.watch_as(&token, "?namespace=app").await;
    Browser::with_session(&token).send(&node, Method::POST, "/console/sign-out", "").await;
    assert_contains(&node.get_as(&token, WHOAMI).await.text(), "run `llm-config login` again");
    assert_watch_closes(watch).await;
    assert_eq!(role_of(&node, &other).await, "editor");
    assert_eq!((meta().tokens, meta().policy_revision), (before.tokens, before.policy_revision));
    for kind in ["sign_in", "sign_out"] {
        let audit = node.get_as(ROOT, &format!("/api/v1/audit?type=auth.{kind}")).await.expect(200);
        has(
            &audit["items"][0],
            json!({"actor": "ada@example.com", "principal": "jwt:u-1", "source": "192.0.2.1"}),
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn session_works_on_every_node_and_sign_in_survives_lost_quorum() {
    let issuer = Issuer::start(ClientAuth::Public).await;
    let jwt = Some(settings(&issuer.url, None));
    let cluster = secured_cluster_with(|options| options.security.jwt = jwt).await;
    let leader = cluster.leader().await;
    bind(leader, "team", "editor", json!({"group": "editor"})).await;
    let followers = cluster.others(leader);
    let mut token = String::new();
    for node in &cluster.nodes {
        token = session(node, &issuer, json!({})).await;
        assert!(token.starts_with("lcs_"));
        for other in cluster.others(node) {
            other.get_as(&token, WHOAMI).await.expect(200);
        }
    }
    leader.stop().await;
    followers[0].stop().await;
    for token in [token, session(followers[1], &issuer, json!({})).await] {
        assert_eq!(
            Browser::with_session(&token).open(followers[1], "/console/cluster").await.status,
            200
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn login_code_needs_confirmation_and_verifier() {
    let (issuer, node) = start().await;
    let mut browser = Browser::with_session(&session(&node, &issuer, json!({})).await);
    let form = |verifier: &str| format!("challenge={:x}&port=4711", Sha256::digest(verifier));
    let page =
        browser.open(&node, &format!("/console/authorize?{}", form("verifier"))).await.text();
    assert!(page.contains("Authorize the CLI") && !page.contains("lcs_"), "{page}");
    let response = browser.send(&node, Method::POST, "/console/authorize", &form("verifier")).await;
    let (target, code) = response.header("refresh").split_once("?code=").unwrap();
    assert_contains(target, "url=http://127.0.0.1:4711/");
    for (verifier, role) in [("", "none"), ("wrong", "none"), ("verifier", "editor")] {
        assert_eq!(role_of(&node, &format!("{code}{verifier}")).await, role);
    }
    for invalid in [form(""), "challenge=x".into(), format!("{}@elsewhere.example", form("x"))] {
        assert_eq!(
            browser.send(&node, Method::POST, "/console/authorize", &invalid).await.status,
            400
        );
    }
    for token in [ROOT, &format!("{code}verifier")] {
        let mut browser = Browser::with_session(token);
        assert_eq!(
            browser.send(&node, Method::POST, "/console/authorize", &form("x")).await.status,
            403
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn session_has_its_own_expiration() {
    let (issuer, node) = start().await;
    let token = session(&node, &issuer, json!({})).await;
    let replica = node.service.replica();
    let mut user = identity::users(&replica.view(), None, 1).unwrap().remove(0);
    let mut stored = UserSession { user: user.profile.id, session: user.sessions.remove(0) };
    assert_eq!((stored.session.expires_at_ms - user.updated_at_ms) / 3_600_000, 8);

    stored.session.expires_at_ms = 1;
    for operation in [IdentityOperation::CloseSession, IdentityOperation::OpenSession] {
        store(&node, Operation::Identity(operation(stored.clone()))).await;
    }
    assert_contains(&node.get_as(&token, WHOAMI).await.text(), "run `llm-config login` again");
    let page = Browser::with_session(&token).open(&node, "/console/").await;
    assert_contains(page.header("location"), "/console/sign-in?");
}
