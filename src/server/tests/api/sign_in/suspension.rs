//! Tests the suspension of personal tokens.

use super::*;

const SUSPENSION: &str = "/api/v1/auth/token-suspension";

#[tokio::test(flavor = "multi_thread")]
async fn personal_token_waits_for_a_sign_in_that_confirms_its_groups() {
    let (issuer, node) = start().await;
    assert_eq!(node.get_as(ROOT, SUSPENSION).await.json()["after_seconds"], 30 * 86_400);
    let admin = json!({"groups": ["admin"]});
    let ada = session(&node, &issuer, admin.clone()).await;
    let created = node.post_as(&ada, TOKENS, &json!({"name": "laptop", "roles": ["admin"]})).await;
    let laptop = created.expect(201)["token"].as_str().unwrap().to_owned();
    let watch = node.watch_as(&laptop, "").await;
    let set = async |query: &str, seconds: u64| {
        node.put_as(ROOT, &format!("{SUSPENSION}{query}"), &json!({"after_seconds": seconds})).await
    };
    let last_sign_in = async || {
        node.get_as(ROOT, "/api/v1/auth/users").await.json()["items"][0]["last_sign_in"].clone()
    };
    let first = last_sign_in().await;

    set("?force=true", 1).await.expect(200);
    node.wait_until_token_rejected(&laptop).await;
    assert_contains(&node.get_as(&laptop, WHOAMI).await.text(), "is suspended");
    assert_watch_closes(watch).await;
    assert_eq!(node.get_as(ROOT, SUSPENSION).await.json()["tokens"][0]["name"], "laptop");
    set("", 0).await.expect(200);
    assert_eq!(role_of(&node, &laptop).await, "admin");
    assert_contains(&set("", 1).await.problem(409, "ACCESS_AT_RISK").to_string(), "laptop");

    set("?force=true", 1).await.expect(200);
    for credential in [ada, issuer.token(&json!({"groups": ["viewer"]}))] {
        node.get_as(&credential, WHOAMI).await.expect(200);
        assert_eq!(last_sign_in().await, first);
    }
    wait_until("a sign-in resumes the token", async || {
        session(&node, &issuer, admin.clone()).await;
        role_of(&node, &laptop).await == "admin"
    })
    .await;
    assert_ne!(last_sign_in().await, first);
}
