//! Tests who counts as a person, and as which person.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn service_account_never_counts_as_a_reviewer() {
    let (issuer, node) = start().await;
    bind(&node, "team", "editor", json!({"group": "editor"})).await;
    bind(&node, "bot", "editor", json!({"user": "u-2"})).await;
    let proposal = propose(&node, ROOT).await;
    for claims in [
        json!({"email": "ci@shop.iam.gserviceaccount.com"}),
        json!({"sub": "u-2", "client_id": "u-2", "email": null}),
    ] {
        let approved = approve(&node, &issuer.token(&claims), &proposal).await.expect(200);
        assert_eq!(approved["waits_for"][0], "2 approvals", "{claims}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn person_with_two_subjects_counts_once() {
    let (issuer, node) = start().await;
    let signed_in = session(&node, &issuer, json!({})).await;
    let access_token = issuer.token(&json!({"sub": "Ada@example.com", "email": null}));
    let own = propose(&node, &access_token).await;
    assert_contains(&approve(&node, &signed_in, &own).await.text(), "their own proposal");
    let other = propose(&node, ROOT).await;
    approve(&node, &signed_in, &other).await.expect(200);
    assert_contains(&approve(&node, &access_token, &other).await.text(), "twice");
}

#[tokio::test(flavor = "multi_thread")]
async fn whoami_says_how_an_approval_counts() {
    let (issuer, node) = start().await;
    let ada = session(&node, &issuer, json!({})).await;
    let create = async |creator: &str, body: Value| {
        let body = merged(json!({"name": "token", "roles": ["editor"]}), &body);
        let created = node.post_as(creator, TOKENS, &body).await.expect(201);
        created["token"].as_str().unwrap().to_owned()
    };
    for (token, kind, approval) in [
        (ada.clone(), "person", "reviewer"),
        (create(&ada, json!({})).await, "person", "none"),
        (issuer.token(&json!({"groups": ["viewer"]})), "person", "none"),
        (create(ROOT, json!({"service": true})).await, "service", "check"),
        (issuer.token(&json!({"sub": "u-2", "idtyp": "app"})), "service", "none"),
    ] {
        has(&node.get_as(&token, WHOAMI).await.json(), json!({"kind": kind, "approval": approval}));
    }
}
