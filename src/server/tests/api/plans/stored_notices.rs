//! Tests who sees the notices that a proposal's author saw.

use super::*;

/// Returns everything that a user can read about a proposal: its review, and its entry.
async fn seen_by(user: &User<'_>, id: &Value, env: &str) -> (String, String) {
    let review = user.plan(&json!({"proposal": {"namespace": "*", "id": id}})).await;
    let entries = user.get(&format!("configs/team%2F.changes?env={env}")).await;
    (review["notices"].to_string(), entries.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn notice_needs_read_in_the_environment_that_it_describes() {
    let node = secured().await;
    let root = admin(&node);
    let staging = User::new(&node, "stan", "read approve", "base staging").await;
    let production = User::new(&node, "pat", "read approve", "base production").await;
    root.write("base", json!({"model": "old"})).await;
    root.start("model", "production").await;
    let abort = json!({"comment": "incident 4711"});
    root.post("rollouts/team/model/abort?env=production", abort).await.expect(200);
    let id = root.propose(&write("base", json!({"model": "bad"}))).await;
    assert_contains(&seen_by(&production, &id, "base").await.0, "incident 4711");
    let (review, entry) = seen_by(&staging, &id, "base").await;
    assert_eq!(review, "[]");
    assert!(!entry.contains("incident 4711"), "{entry}");

    root.put("staging-key", "staging", secret("sk-1")).await.expect(201);
    root.write("staging", json!({"limit": 1})).await;
    let promotion = json!({"namespace": "team", "from": "staging", "to": "production"});
    let id = root.propose(&json!({"promote": promotion})).await;
    assert_contains(&seen_by(&root, &id, "production").await.0, "staging-key");
    let (review, entry) = seen_by(&production, &id, "production").await;
    assert!(!review.contains("staging-key"), "{review}");
    assert!(!entry.contains("staging-key"), "{entry}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn notice_outlasts_an_approval() {
    let node = secured().await;
    let root = admin(&node);
    let ben = User::new(&node, "ben", "read approve", "base").await;
    root.put("key", "base", secret("sk-revoked")).await.expect(201);
    root.put("key", "base", secret("sk-current")).await.expect(200);
    node.put_as(ROOT, "/api/v1/policies/team", &json!({"approvals": 2})).await.expect(204);
    let mut import = write("base", json!({"key": "sk-revoked"}));
    import["write"]["import"] = json!({});
    let id = root.propose(&import).await;
    assert_eq!(ben.decide(&id, "approve").await.expect(200)["state"], "waits");

    let (review, entry) = seen_by(&ben, &id, "base").await;
    assert_contains(&review, "restores an earlier secret");
    assert!(!entry.contains("earlier secret"), "{entry}");
}
