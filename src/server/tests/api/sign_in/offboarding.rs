//! Tests that a user's access ends under all of their identities.

use llm_config_domain::identity::{self, IdentityOperation, Profile, PutUser};
use llm_config_domain::{Address, JsonValue, Set, Step, Txn, TxnOp};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn block_lists_the_tokens_and_proposals_that_remain() {
    let (issuer, node) = start().await;
    let ada = session(&node, &issuer, json!({"groups": ["admin"]})).await;
    for (creator, name) in [(&*ada, "checkout"), (ROOT, "unrelated")] {
        let body = json!({"name": name, "roles": ["viewer"], "service": true});
        node.post_as(creator, TOKENS, &body).await.expect(201);
    }
    let (own, _) = (propose(&node, &ada).await, propose(&node, ROOT).await);
    let blocked = node.post_as(ROOT, BLOCK, &json!({"user": "u-1"})).await.expect(200);
    assert_eq!(blocked["notes"].as_array().unwrap().len(), 2, "{blocked}");
    contains_all(&blocked["notes"].to_string(), &["checkout", own.rsplit('/').next().unwrap()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn block_covers_an_email_address_until_the_user_is_deleted() {
    let (issuer, node) = start_unbound().await;
    bind(&node, "team", "editor", json!({"group": "editor"})).await;
    session(&node, &issuer, json!({})).await;
    let access_token = issuer.token(&json!({"sub": "Ada@example.com", "email": null}));
    let watch = node.watch_as(&access_token, "").await;
    let user = json!({"user": "ada@example.com"});
    node.post_as(ROOT, BLOCK, &user).await.expect(200);
    assert_eq!(role_of(&node, &access_token).await, "none");
    assert_watch_closes(watch).await;

    node.delete_as(ROOT, &format!("{BINDINGS}/team")).await.expect(204);
    let stale = bind(&node, "stale", "admin", user.clone()).await;
    assert_contains(&stale["notes"].to_string(), "the account u-1, which last signed in at 2");
    node.post_as(ROOT, "/api/v1/auth/users/delete", &user).await.expect(200);
    bind(&node, "ada", "viewer", user).await;
    let [old, new] = ["u-1", "u-2"].map(|subject| issuer.token(&json!({"sub": subject})));
    assert_eq!([role_of(&node, &new).await, role_of(&node, &old).await], ["viewer", "none"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_issuer_url_keeps_blocks_and_grants_no_role_by_group_name() {
    let (old, node) = start_unbound().await;
    bind(&node, "old", "editor", json!({"group": "editor"})).await;
    session(&node, &old, json!({})).await;
    let ben = json!({"sub": "u-2", "email": "ben@example.com"});
    let body = json!({"name": "laptop", "roles": ["editor"]});
    let created = node.post_as(&session(&node, &old, ben.clone()).await, TOKENS, &body).await;
    let laptop = created.expect(201)["token"].as_str().unwrap().to_owned();
    node.post_as(ROOT, BLOCK, &json!({"user": "ada@example.com"})).await.expect(200);
    node.stop().await;

    let (new, SingleNode { api, dir }) = (Issuer::start(ClientAuth::Basic).await, node);
    drop(api);
    let node = single_node_in(dir, |options| {
        secure(options);
        options.security.jwt = Some(settings(&new.url, None));
    })
    .await;
    node.wait_until_token_accepted(ROOT).await;
    let stranger = new.token(&json!({"sub": "u-3", "email": null, "groups": ["admin"]}));
    assert_eq!([role_of(&node, &stranger).await, role_of(&node, &laptop).await], ["none"; 2]);
    bind(&node, "new", "editor", json!({"group": "editor"})).await;
    assert_eq!(role_of(&node, &new.token(&ben)).await, "editor");
    let ada = new.token(&json!({"sub": "another"}));
    assert_eq!(role_of(&node, &ada).await, "none");
    node.post_as(ROOT, UNBLOCK, &json!({"user": "u-1", "issuer": old.url})).await.expect(200);
    assert_eq!(role_of(&node, &ada).await, "editor");
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_roles_of_a_user_grant_nothing() {
    let (issuer, node) = start_unbound().await;
    // The state machine ignores stored roles after the first binding, so sign in without one.
    let token = subject_token("editor");
    store_token(&node, token.clone()).await;
    let login = session(&node, &issuer, json!({})).await;
    let body = json!({"name": "laptop", "roles": ["editor"]});
    let created = node.post_as(&login, TOKENS, &body).await.expect(201);
    let laptop = created["token"].as_str().unwrap();
    store(&node, Operation::RevokeToken(token.id)).await;
    let user = identity::users(&node.service.replica().view(), None, 1).unwrap().remove(0);
    let profile = Profile { roles: vec!["editor".into()], ..user.profile };
    let put = IdentityOperation::PutUser(PutUser { profile, subject_token: None });
    store(&node, Operation::Identity(put)).await;

    for credential in [login.as_str(), laptop] {
        let problem = node.get_as(credential, WHOAMI).await.problem(401, "UNAUTHENTICATED");
        assert_contains(detail(&problem), "group names no longer grant roles");
    }
    bind(&node, "team", "editor", json!({"group": "editor"})).await;
    assert_eq!([role_of(&node, &login).await, role_of(&node, laptop).await], ["editor"; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_approval_by_role_name_counts_once_the_group_is_bound() {
    let (issuer, node) = start_unbound().await;
    let proposal = json!({
        "comment": "why",
        "operations": [{"op": "set", "key": "k", "value": 1, "expected_version": 0}],
        "by": {"name": "ada", "principal": "jwt:u-1"},
        "approvals": [{
            "name": "ben@example.com", "principal": "jwt:u-2", "user": [issuer.url, "u-2"],
            "comment": "", "time_ms": 1, "roles": ["editor"], "groups": ["editor"],
        }],
    });
    let address = Address::parse("shop/.changes", "k3f9q2", "base").unwrap();
    let set = Set::new(address, JsonValue::parse(proposal.to_string().as_bytes()).unwrap());
    let txn = Txn { success: vec![TxnOp::Set(set)], step: Some(Step::Propose), ..Txn::default() };
    store(&node, Operation::Txn(txn)).await;

    let missing = async || {
        node.get_as(ROOT, "/api/v1/changes/shop/k3f9q2").await.expect(200)["waits_for"].take()
    };
    assert_eq!(missing().await, json!(["1 approval"]));
    bind(&node, "team", "editor", json!({"group": "editor"})).await;
    assert_eq!(missing().await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn block_lists_the_tokens_and_bindings_created_under_an_earlier_name() {
    let (issuer, node) = start_unbound().await;
    bind(&node, "team", "admin", json!({"group": "editor"})).await;
    let ada = session(&node, &issuer, json!({})).await;
    let token = json!({"name": "checkout", "roles": ["viewer"], "service": true});
    node.post_as(&ada, TOKENS, &token).await.expect(201);
    let binding = json!({"name": "partners", "roles": ["admin"], "group": "Partners"});
    node.post_as(&ada, BINDINGS, &binding).await.expect(201);
    session(&node, &issuer, json!({"email": "lovelace@example.com"})).await;
    let blocked = node.post_as(ROOT, BLOCK, &json!({"user": "u-1"})).await.expect(200);
    assert_eq!(blocked["notes"].as_array().unwrap().len(), 2, "{blocked}");
    contains_all(&blocked["notes"].to_string(), &["token checkout", "binding delete partners"]);
}
