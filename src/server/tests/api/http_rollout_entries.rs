//! Tests rollouts that are written directly to `rollout/KEY`: validation, evaluation, steps and
//! aborts.

use crate::support::*;

const GREET: &str = "/api/v1/configs/app/prompt%2Fgreet";
const ROLLOUT: &str = "/api/v1/configs/app/rollout%2Fprompt%2Fgreet";

async fn put(node: &SingleNode, path: &str, value: Value) -> TestResponse {
    node.put(path, json!({"value": value, "env": "production"})).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_rollouts() {
    let node =
        single_node_with(|options| options.security.master_key_file = Some("key".into())).await;
    put(&node, GREET, json!("Hello")).await.expect(201);
    node.put("/api/v1/configs/app/inherited", r#"{"value": 1}"#).await.expect(201);
    let secret = r#"{"value": "hunter2", "secret": true, "env": "production"}"#;
    node.put("/api/v1/configs/app/key", secret).await.expect(201);
    node.put("/api/v1/configs/app/deleted-secret", r#"{"value": "inherited"}"#).await.expect(201);
    node.put("/api/v1/configs/app/deleted-secret", secret).await.expect(201);
    node.delete("/api/v1/configs/app/deleted-secret?env=production").await.expect(204);
    let schema = r#"{"schema": {"type": "string"}}"#;
    node.put("/api/v1/schemas/app/prompt%2Fgreet", schema).await.expect(201);

    let valid = json!({"value": "Hi", "from": 1, "share": 10});
    for (key, overrides, path) in [
        ("prompt%2Fgreet", json!({"share": 101}), "/share"),
        ("prompt%2Fgreet", json!({"steps": [1, 200]}), "/steps/1"),
        ("prompt%2Fgreet", json!({"every": 0}), "/every"),
        ("prompt%2Fgreet", json!({"from": 2}), "/from"),
        ("prompt%2Fgreet", json!({"from": 1.0}), ""),
        ("prompt%2Fgreet", json!({"value": 7}), "/value"),
        ("prompt%2Fgreet", json!({"color": "red"}), ""),
        ("inherited", json!({}), "/from"),
        ("missing", json!({"from": 0}), ""),
        ("key", json!({}), ""),
        ("deleted-secret", json!({"from": 0}), ""),
        ("rollout%2Fprompt%2Fgreet", json!({}), ""),
    ] {
        let value = merged(valid.clone(), &overrides);
        let entry = format!("/api/v1/configs/app/rollout%2F{key}");
        let problem = put(&node, &entry, value.clone()).await.problem(422, "SCHEMA_VIOLATION");
        assert_eq!(problem["violations"][0]["path"], path, "{value}: {problem}");
        // An idempotency key must not let a new request skip validation.
        let body = json!({"value": value, "env": "production"}).to_string();
        let idempotent_request = request(Method::PUT, &entry, &[("idempotency-key", key)], &body);
        node.call(idempotent_request).await.problem(422, "SCHEMA_VIOLATION");
    }
    for other in [json!({"color": "red"}), json!({"share": 10}), json!({"value": 1, "from": 1})] {
        assert!(put(&node, "/api/v1/configs/app/rollout%2Fold", other).await.status.is_success());
    }
    let rollout = json!({"value": 2, "from": 0, "share": 10});
    put(&node, "/api/v1/configs/app/rollout%2Finherited", rollout).await.expect(201);

    // Retrying a successful write replays the response, even if the rollout is no longer valid.
    let start = async || {
        let body = json!({"value": valid, "env": "production"}).to_string();
        node.fetch(Method::PUT, ROLLOUT, &[("idempotency-key", "start")], &body).await
    };
    let reply = start().await.expect(201);
    put(&node, GREET, json!("Good day")).await.expect(200);
    assert_eq!(start().await.expect(201), reply);
    let rollback = node.post(&format!("{ROLLOUT}/rollback/1?env=production"), "").await;
    rollback.problem(422, "SCHEMA_VIOLATION");
}

#[tokio::test(flavor = "multi_thread")]
async fn alert_aborts_rollout() {
    let node = single_node().await;
    put(&node, GREET, json!("Hello")).await.expect(201);
    let rollout = json!({
        "value": "Hi", "from": 1, "share": 70, "abort_on": [{"alertname": "LlmErrorRateHigh", "app": "assistant"}],
    });
    put(&node, ROLLOUT, rollout).await.expect(201);
    let flag = async |env: &str, target: Option<&str>| {
        let path = format!("/api/v1/openfeature/app/{env}/ofrep/v1/evaluate/flags");
        let context = json!({"context": {"targetingKey": target}}).to_string();
        let json = [("content-type", "application/json")];
        let single = format!("{path}/prompt/greet");
        let single = node.fetch(Method::POST, &single, &json, &context).await.expect(200);
        let all = node.fetch(Method::POST, &path, &json, &context).await.expect(200);
        assert_eq!(all["flags"].as_array().unwrap().len(), 1, "{all}");
        for field in ["key", "value", "reason", "variant"] {
            assert_eq!(all["flags"][0][field], single[field], "{all}");
        }
        single
    };
    let stable = json!({"value": "Hello", "reason": "STATIC", "variant": "production@1"});
    has(&flag("production", None).await, stable.clone());
    let split = json!({"value": "Hello", "reason": "SPLIT", "variant": "production@1"});
    has(&flag("production", Some("user-1")).await, split);
    let candidate = json!({"value": "Hi", "reason": "SPLIT", "variant": "rollout@1"});
    has(&flag("production", Some("user-2")).await, candidate.clone());
    has(&flag("edge", Some("user-2")).await, candidate);
    // The rollout does not apply if a more specific environment overrides the value.
    node.put(GREET, r#"{"value": "Hey", "env": "edge"}"#).await.expect(201);
    has(&flag("edge", Some("user-2")).await, json!({"value": "Hey", "reason": "STATIC"}));

    let alert = async |status: &str, name: &str| {
        let labels = json!({"alertname": name, "app": "assistant", "severity": "critical"});
        let message = json!({"version": "4", "alerts": [{"status": status, "labels": labels}]});
        let path = "/api/v1/rollouts/app/alerts?env=production";
        node.post(path, message).await.expect(200)["aborted"].clone()
    };
    assert_eq!(alert("resolved", "LlmErrorRateHigh").await, json!([]));
    assert_eq!(alert("firing", "HighCPU").await, json!([]));
    assert_eq!(alert("firing", "LlmErrorRateHigh").await, json!(["prompt/greet"]));
    assert_eq!(alert("firing", "LlmErrorRateHigh").await, json!([]));
    has(&flag("production", Some("user-2")).await, stable);
    let history = node.get(&format!("{ROLLOUT}/history?env=production")).await.expect(200);
    let aborted = json!({"deleted": true, "comment": "aborted by the alert LlmErrorRateHigh"});
    has(&history["items"][0], aborted);
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_advances_unless_entry_changes() {
    let node = single_node().await;
    let entry = |key: &str| format!("/api/v1/configs/app/{key}");
    let rollout = json!({"value": 2, "from": 1, "share": 50, "steps": [50, 100], "every": 1});
    for key in ["fixed", "a"] {
        let body = json!({"value": 1, "env": "production", "description": "test entry"});
        node.put(&entry(key), body).await.expect(201);
        put(&node, &entry(&format!("rollout%2F{key}")), rollout.clone()).await.expect(201);
    }
    put(&node, &entry("fixed"), json!(3)).await.expect(200);
    let get = async |key: &str| node.get(&format!("{}?env=production", entry(key))).await;
    wait_until("the promotion", async || get("a").await.json()["value"] == 2).await;
    let new_version = get("a").await.expect(200);
    has(&new_version, json!({"value": 2, "version": 2, "description": "test entry"}));
    has(&new_version, json!({"comment": "rollout by anonymous, for everybody (rollout@1)"}));
    get("rollout%2Fa").await.problem(404, "NOT_FOUND");
    has(&get("fixed").await.expect(200), json!({"value": 3, "version": 2}));
    let paused = node.get("/api/v1/rollouts/app/fixed?env=production").await.expect(200);
    has(&paused, json!({"state": "paused", "percent": 50.0}));
}
