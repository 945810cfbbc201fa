//! Tests putting the same role, policy or schema again, and putting what `GET` returned.

use crate::support::*;

const ROLE: &str = "/api/v1/auth/roles/reader";
const POLICIES: &str = "/api/v1/policies";
const POLICY: &str = "/api/v1/policies/shop?env=production";
const SCHEMA: &str = "/api/v1/schemas/shop/limit";

async fn put(node: &Api, path: &str, body: &Value) {
    let response = node.put_as(ROOT, path, body).await;
    assert!(response.status.is_success(), "{path}: {}", response.text());
}

async fn get(node: &Api, path: &str) -> Value {
    node.get_as(ROOT, path).await.expect(200)
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_put_is_checked_but_changes_nothing() {
    let node = secured().await;
    let (_, viewer) = node.make_token("viewer", json!({})).await;
    for (path, event, body, identifiers) in [
        (ROLE, "auth.role_put", json!({"grants": [{"actions": ["read"]}]}), &["name"][..]),
        (POLICY, "policy.set", json!({"checks": ["b", "a"]}), &["namespace", "env"][..]),
        (SCHEMA, "schema.put", json!({"schema": {"maximum": 5}}), &["namespace", "key"][..]),
    ] {
        put(&node, path, &body).await;
        let stored = get(&node, path).await;
        for body in [&body, &stored] {
            put(&node, path, body).await;
            node.put_as(&viewer, path, body).await.problem(403, "PERMISSION_DENIED");
        }
        for field in identifiers.iter().copied().chain(["typo"]) {
            let body = merged(stored.clone(), &json!({field: "staging"}));
            let problem = node.put_as(ROOT, path, &body).await.problem(400, "INVALID_ARGUMENT");
            assert!(detail(&problem).starts_with(field), "{problem}");
        }
        assert_eq!(get(&node, path).await, stored);
        // Webhooks for policies are sent from the audit log.
        let audit = get(&node, &format!("/api/v1/audit?type={event}")).await;
        assert_eq!(audit["items"].as_array().unwrap().len(), 1, "{audit}");
        assert_contains(&node.metrics(), &format!("audit_events_total{{type=\"{event}\"}} 1"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_schema_obeys_versions_and_idempotency_keys() {
    let node = secured().await;
    let body = json!({"schema": true});
    let stored = node.call_idempotent(Method::PUT, SCHEMA, "key", &body).await.expect(201);
    node.call_idempotent(Method::PUT, SCHEMA, "key", &body).await.expect(201);

    let body = json!({"schema": true, "comment": "new", "expected_version": stored["version"]});
    assert_eq!(node.put_as(ROOT, SCHEMA, &body).await.expect(200), stored);
    let reused = node.call_idempotent(Method::PUT, SCHEMA, "key", &body).await;
    assert_contains(&reused.text(), "IDEMPOTENCY_KEY_REUSED");
    for version in [0, 99] {
        let body = json!({"schema": true, "expected_version": version});
        node.put_as(ROOT, SCHEMA, &body).await.problem(409, "VERSION_CONFLICT");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_on_a_follower_does_not_undo_a_later_change() {
    let cluster = secured_cluster().await;
    let leader = cluster.leader().await;
    let follower = cluster.others(leader)[0];
    let body = json!({"schema": true});
    put(leader, SCHEMA, &body).await;
    follower.call_idempotent(Method::PUT, SCHEMA, "key", &body).await.expect(200);
    put(leader, SCHEMA, &json!({"schema": false})).await;
    follower.call_idempotent(Method::PUT, SCHEMA, "key", &body).await.expect(200);
    has(&get(follower, SCHEMA).await, json!({"schema": false, "version": 2}));
}

#[tokio::test(flavor = "multi_thread")]
async fn effective_policy_is_stored_only_if_it_was_edited() {
    let node = secured().await;
    let child = "/api/v1/policies/shop%2Fapp?env=prod";
    put(&node, POLICY, &json!({"approvals": 1})).await;
    put(&node, "/api/v1/policies/*?env=production", &json!({"approvals": 2})).await;
    let before = get(&node, POLICIES).await;
    for path in [POLICY, child, "/api/v1/policies/shop", "/api/v1/policies/shop?env=staging"] {
        put(&node, path, &get(&node, path).await).await;
    }
    let listed = before["items"][1].clone();
    put(&node, POLICY, &listed).await;
    let advisory = merged(listed, &json!({"mode": "advisory"}));
    node.put_as(ROOT, POLICY, &advisory).await.problem(400, "INVALID_ARGUMENT");
    assert_eq!(get(&node, POLICIES).await, before);

    put(&node, child, &merged(get(&node, child).await, &json!({"approvals": 3}))).await;
    assert_eq!(column(&get(&node, POLICIES).await["items"], "approvals"), [2, 1, 3]);
}
