//! Tests that a user's access ends under all of their identities.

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
    let (issuer, node) = start().await;
    session(&node, &issuer, json!({})).await;
    let access_token = issuer.token(&json!({"sub": "Ada@example.com", "email": null}));
    let watch = node.watch_as(&access_token, "").await;
    let user = json!({"user": "ada@example.com"});
    node.post_as(ROOT, BLOCK, &user).await.expect(200);
    assert_eq!(role_of(&node, &access_token).await, "none");
    assert_watch_closes(watch).await;

    let stale = bind(&node, "stale", "admin", user.clone()).await;
    assert_contains(&stale["notes"].to_string(), "the account u-1, which last signed in at 2");
    node.post_as(ROOT, "/api/v1/auth/users/delete", &user).await.expect(200);
    bind(&node, "ada", "viewer", user).await;
    let [old, new] = ["u-1", "u-2"].map(|subject| issuer.token(&json!({"sub": subject})));
    assert_eq!([role_of(&node, &new).await, role_of(&node, &old).await], ["viewer", "none"]);
}
