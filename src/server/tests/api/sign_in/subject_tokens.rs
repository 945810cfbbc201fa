//! Tests subject tokens. They can't be created, but the stored ones still apply.

use llm_config_domain::Namespace;

use super::*;

fn expiring_token(node: &Api, role: &str) -> Token {
    Token { expires_at_ms: node.service.now_ms() + 1_000, ..subject_token(role) }
}

#[tokio::test(flavor = "multi_thread")]
async fn request_fails_and_creates_nothing() {
    let (issuer, node) = start_unbound().await;
    let token_ids = async || column(&node.get_as(ROOT, TOKENS).await.expect(200)["items"], "id");
    let before = token_ids().await;
    let request = json!({"name": "ada", "roles": ["editor"], "subject": "ada@example.com"});
    for fields in
        [json!({}), json!({"subject": ""}), json!({"service": true}), json!({"certificate": "ada"})]
    {
        let reply = node.call_port("POST", TOKENS, ROOT, Some(&merged(request.clone(), &fields)));
        has(&reply.json(), json!({"status": 400, "code": "INVALID_ARGUMENT", "field": "subject"}));
        assert_contains(&reply.body, "binding create --user");
    }
    let form = "do=create&name=ada&role=editor&days=30&subject=ada%40example.com";
    let page = Browser::with_session(ROOT).send(&node, Method::POST, "/console/access", form).await;
    assert_contains(&page.text(), "binding create --user");

    assert_eq!(token_ids().await, before);
    assert_eq!(role_of(&node, &issuer.token(&json!({}))).await, "none");
}

#[tokio::test(flavor = "multi_thread")]
async fn subject_token_grants_permissions_until_revoked() {
    let (issuer, node) = start().await;
    let ada = issuer.token(&json!({"groups": []}));
    node.get_as(&ada, WHOAMI).await.problem(401, "UNAUTHENTICATED");
    let scope = Scope { namespaces: vec![Namespace::parse("app").unwrap()], ..Scope::default() };
    let created = store_token(&node, Token { scope, ..subject_token("editor") }).await;
    assert_eq!(created["subject"], "ada@example.com");

    let identity = node.get_as(&ada, WHOAMI).await.expect(200);
    assert_eq!(
        [&identity["name"], &identity["principal"], &identity["method"]],
        ["ada", "jwt:u-1", "issuer"]
    );
    assert!(identity["expires_at"].is_string(), "expiry should come from the ID token");
    node.put_as(&ada, ENTRY, &json!({"value": 1})).await.expect(201);
    assert_eq!(node.get_as(&ada, ENTRY).await.expect(200)["updated_by"], "ada");
    // The user's groups are ignored when the subject has a token.
    let admin = issuer.token(&json!({"groups": ["admin"]}));
    let outside = node.put_as(&admin, "/api/v1/configs/other/key", &json!({"value": 1})).await;
    outside.problem(403, "PERMISSION_DENIED");
    for other in [
        json!({"groups": [], "sub": "u-2", "email_verified": false}),
        json!({"groups": [], "sub": "ada@example.com", "email": null}),
    ] {
        node.get_as(&issuer.token(&other), WHOAMI).await.problem(401, "UNAUTHENTICATED");
    }

    let watch = node.watch_as(&admin, "?namespace=app").await;
    let path = format!("{TOKENS}/{}", created["id"].as_str().unwrap());
    node.delete_as(ROOT, &path).await.problem(409, "ACCESS_AT_RISK");
    node.delete_as(ROOT, &format!("{path}?force=true")).await.expect(204);
    node.get_as(&ada, ENTRY).await.problem(401, "UNAUTHENTICATED");
    assert_watch_closes(watch).await;
    assert_eq!(node.get_as(&admin, WHOAMI).await.expect(200)["name"], "ada@example.com");
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_subject_token_blocks_user_with_bound_groups() {
    let (issuer, node) = start().await;
    let ada = issuer.token(&json!({}));
    let watch = node.watch_as(&ada, "?namespace=app").await;
    let policy = json!({"value": {"approvals": 2}});
    node.put_as(ROOT, "/api/v1/configs/app%2F.changes/rule", &policy).await.expect(201);
    let proposal = json!({"comment": "why", "operations": [{"op": "set", "key": "k", "value": 1}]});
    let created = node.post_as(ROOT, "/api/v1/changes/app", &proposal).await.expect(201);
    let proposal_path = format!("/api/v1/changes/app/{}", created["id"].as_str().unwrap());
    let approved =
        node.post_as(&ada, &proposal_path, &json!({"decision": "approve"})).await.expect(200);
    assert_eq!(approved["waits_for"], json!(["1 approval"]));
    store_token(&node, expiring_token(&node, "editor")).await;
    node.wait_until_token_rejected(&ada).await;
    assert_eq!(node.get_as(ROOT, &proposal_path).await.json()["waits_for"], json!(["2 approvals"]));
    assert_watch_closes(watch).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limit_follows_subject_instead_of_email() {
    let (issuer, node) = start().await;
    let created = store_token(&node, subject_token("viewer")).await;
    for (claims, role) in [
        (json!({}), "viewer"),
        (json!({"email_verified": null}), "viewer"),
        (json!({"email": null}), "viewer"),
        (json!({"email": "new@example.com"}), "viewer"),
        (json!({"sub": "u-2", "groups": []}), "none"),
    ] {
        assert_eq!(role_of(&node, &issuer.token(&claims)).await, role, "{claims}");
    }
    let path = format!("{TOKENS}/{}", created["id"].as_str().unwrap());
    node.delete_as(ROOT, &path).await.problem(409, "ACCESS_AT_RISK");
    assert_eq!(role_of(&node, &issuer.token(&json!({}))).await, "viewer");
    node.post_as(ROOT, BLOCK, &json!({"user": "ada@example.com"})).await.expect(200);
    node.delete_as(ROOT, &path).await.expect(204);
    assert_eq!(role_of(&node, &issuer.token(&json!({}))).await, "none");
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_token_blocks_subject_whatever_the_email() {
    let (issuer, node) = start().await;
    let created = store_token(&node, expiring_token(&node, "viewer")).await;
    let expiry: jiff::Timestamp = created["expires_at"].as_str().unwrap().parse().unwrap();
    let expires_at_ms = expiry.as_millisecond().unsigned_abs();
    wait_until("the token to expire", async || node.service.now_ms() > expires_at_ms).await;
    assert_sign_in_page(
        &Browser::default().sign_in(&node, &issuer, json!({})).await,
        401,
        "has expired",
    );
    let without_email = issuer.token(&json!({"email": null}));
    assert_eq!(role_of(&node, &without_email).await, "none");
    let changed = issuer.token(&json!({"email": "new@example.com", "email_verified": false}));
    assert_eq!(role_of(&node, &changed).await, "none");
    let users = node.get_as(ROOT, "/api/v1/auth/users").await.expect(200);
    assert_contains(users["items"][0]["block"]["reason"].as_str().unwrap(), "has expired");
    bind(&node, "ada", "admin", json!({"user": "u-1"})).await;
    assert_eq!(role_of(&node, &without_email).await, "none");
}

#[tokio::test(flavor = "multi_thread")]
async fn token_of_an_unknown_user_is_revoked_without_force() {
    let (issuer, node) = start().await;
    let created = store_token(&node, subject_token("editor")).await;
    node.delete_as(ROOT, &format!("{TOKENS}/{}", created["id"].as_str().unwrap()))
        .await
        .expect(204);
    assert_eq!(role_of(&node, &issuer.token(&json!({"groups": []}))).await, "none");
}
