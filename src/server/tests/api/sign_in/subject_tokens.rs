//! Tests tokens that were created with `--subject`.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn subject_token_grants_permissions_until_revoked() {
    let (issuer, node) = start().await;
    let ada = issuer.token(&json!({"groups": []}));
    node.get_as(&ada, WHOAMI).await.problem(401, "UNAUTHENTICATED");
    let body = json!({"name": "ada", "roles": ["editor"], "namespaces": ["app"], "subject": "ada@example.com"});
    let created = node.post_as(ROOT, TOKENS, &body).await.expect(201);
    assert_eq!((&created["subject"], created.get("token")), (&body["subject"], None));
    node.post_as(ROOT, TOKENS, &body).await.problem(400, "INVALID_ARGUMENT");
    let both = json!({"name": "x", "roles": ["viewer"], "subject": "x", "certificate": "x"});
    node.post_as(ROOT, TOKENS, &both).await.problem(400, "INVALID_ARGUMENT");

    let identity = node.get_as(&ada, WHOAMI).await.expect(200);
    assert_eq!(
        [&identity["name"], &identity["principal"], &identity["method"]],
        ["ada", "jwt:u-1", "issuer"]
    );
    assert!(identity["expires_at"].is_string(), "expiry should come from the ID token");
    node.put_as(&ada, ENTRY, &json!({"value": 1})).await.expect(201);
    assert_eq!(node.get_as(&ada, ENTRY).await.expect(200)["updated_by"], "ada");
    // Roles from the issuer are ignored when the subject has a token.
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
async fn expired_subject_token_blocks_user_with_issuer_roles() {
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
    let body = json!({"name": "ada", "roles": ["editor"], "subject": "Ada@Example.com", "expires_in_seconds": 1});
    node.post_as(ROOT, TOKENS, &body).await.expect(201);
    node.wait_until_token_rejected(&ada).await;
    assert_eq!(node.get_as(ROOT, &proposal_path).await.json()["waits_for"], json!(["2 approvals"]));
    assert_watch_closes(watch).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limit_follows_subject_instead_of_email() {
    let (issuer, node) = start().await;
    let body = json!({"name": "ada", "roles": ["viewer"], "subject": "ada@example.com"});
    let created = node.post_as(ROOT, TOKENS, &body).await.expect(201);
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
    let body = json!({"name": "ada", "roles": ["viewer"], "subject": "ada@example.com", "expires_in_seconds": 1});
    let created = node.post_as(ROOT, TOKENS, &body).await.expect(201);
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
    let body = json!({"name": "ada", "roles": ["editor"], "subject": "ada@example.com"});
    let created = node.post_as(ROOT, TOKENS, &body).await.expect(201);
    node.delete_as(ROOT, &format!("{TOKENS}/{}", created["id"].as_str().unwrap()))
        .await
        .expect(204);
    assert_eq!(role_of(&node, &issuer.token(&json!({"groups": []}))).await, "none");
}
