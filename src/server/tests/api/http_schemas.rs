//! Tests schema management and value validation on every write path.

use llm_config_domain::{Command, JsonValue, Key, Namespace, Operation, PutSchema};

use crate::support::*;

const SCHEMA: &str = "/api/v1/schemas/app/limits";
const ENTRY: &str = "/api/v1/configs/app/limits";

fn limits() -> Value {
    json!({
        "type": "object",
        "required": ["max_tokens"],
        "properties": {"max_tokens": {"type": "integer", "minimum": 1}},
    })
}

async fn with_key(node: &SingleNode, path: &str, key: &str, body: &Value) -> TestResponse {
    let headers = [("idempotency-key", key)];
    node.fetch(Method::PUT, path, &headers, &body.to_string()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn manages_schemas() {
    let node = single_node().await;
    node.get(SCHEMA).await.problem(404, "NOT_FOUND");
    let reply = node.put(SCHEMA, json!({"schema": limits(), "comment": "no zeros"})).await;
    let schema = reply.expect(201);
    has(&schema, json!({"schema": limits(), "comment": "no zeros"}));
    assert_eq!(reply.header("etag"), format!("\"{}\"", schema["version"]));
    assert_eq!(node.get(SCHEMA).await.expect(200), schema);

    let stale = json!({"schema": true, "expected_version": 0});
    node.put(SCHEMA, &stale).await.problem(409, "VERSION_CONFLICT");
    let wrong_version = json!({"schema": true, "expected_version": 7});
    let conflict = node.put(SCHEMA, &wrong_version).await.problem(409, "VERSION_CONFLICT");
    assert_eq!(detail(&conflict), "version conflict: expected 7, found 1");
    let new_schema = node.put(SCHEMA, json!({"schema": true})).await.expect(200);
    assert!(new_schema["version"].as_u64() > schema["version"].as_u64());
    assert_eq!(new_schema["created_at"], schema["created_at"]);

    node.put("/api/v1/schemas/app/other", json!({"schema": {}})).await.expect(201);
    let page = node.get("/api/v1/schemas/app?limit=1").await.expect(200);
    assert_eq!(column(&page["items"], "key"), ["limits"]);
    let cursor = page["next_cursor"].as_str().unwrap();
    let next_page =
        node.get(&format!("/api/v1/schemas/app?limit=1&cursor={cursor}")).await.expect(200);
    assert_eq!(
        (&next_page["items"][0]["key"], &next_page["next_cursor"]),
        (&json!("other"), &Value::Null)
    );

    node.delete(SCHEMA).await.expect(204);
    node.delete(SCHEMA).await.problem(404, "NOT_FOUND");
    node.get(SCHEMA).await.problem(404, "NOT_FOUND");
    let audit = node.get("/api/v1/audit?type=schema.put").await.expect(200);
    assert_eq!(audit["items"].as_array().map(Vec::len), Some(3), "{audit}");
}

#[tokio::test(flavor = "multi_thread")]
async fn validates_with_a_draft_7_schema() {
    let node = single_node().await;
    let schema = json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "items": [{"$ref": "#/definitions/model"}, {"type": "integer"}],
        "definitions": {"model": {"x-entry": "model/"}},
    });
    node.put(SCHEMA, json!({"schema": schema})).await.expect(201);
    let model = "/api/v1/configs/app/model%2Fchat";
    node.put(model, json!({"value": 1})).await.expect(201);
    for (value, path) in [(json!(["chat", "x"]), "/1"), (json!(["none", 1]), "/0")] {
        let problem =
            node.put(ENTRY, json!({"value": value})).await.problem(422, "SCHEMA_VIOLATION");
        assert_eq!(column(&problem["violations"], "path"), [path]);
    }
    node.put(ENTRY, json!({"value": ["chat", 1]})).await.expect(201);
    node.delete(model).await.problem(422, "SCHEMA_VIOLATION");
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_schema_past_the_size_limit_rejects_writes_until_it_is_replaced() {
    let node = single_node().await;
    let schema = json!({"type": "number", "x-entry": "model/", "pattern": r"\pL{0}".repeat(3_000)});
    let problem =
        node.put(SCHEMA, json!({"schema": schema})).await.problem(400, "INVALID_ARGUMENT");
    assert!(detail(&problem).contains("the compiled schema exceeds the limit"), "{problem}");
    // Release 0.6 had no such limit.
    let store_schema = async || {
        let put = PutSchema {
            namespace: Namespace::parse("app").unwrap(),
            key: Key::parse("limits").unwrap(),
            schema: JsonValue::parse(schema.to_string().as_bytes()).unwrap(),
            expected_version: None,
            comment: String::new(),
        };
        let command = Command::new("test", Operation::PutSchema(put));
        let applied = node.service.replica().propose(command, node.service.deadline(None)).await;
        applied.unwrap().result.unwrap();
    };
    let model = "/api/v1/configs/app/model%2Fchat";
    for entry in [ENTRY, model] {
        node.put(entry, json!({"value": 1})).await.expect(201);
    }
    store_schema().await;

    assert_eq!(node.get(SCHEMA).await.expect(200)["schema"], schema);
    assert_eq!(node.get(ENTRY).await.expect(200)["value"], 1);
    for response in [node.put(ENTRY, json!({"value": 2})).await, node.delete(model).await] {
        let problem = response.problem(422, "SCHEMA_VIOLATION");
        for part in ["llm-config schema put", "the compiled schema exceeds the limit"] {
            assert!(detail(&problem).contains(part), "{problem}");
        }
    }

    node.put(SCHEMA, json!({"schema": {"type": "number"}})).await.expect(200);
    node.put(ENTRY, json!({"value": 2})).await.expect(200);
    store_schema().await;
    node.delete(SCHEMA).await.expect(204);
    node.put(ENTRY, json!({"value": 3})).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_schema() {
    let node = single_node().await;
    for (schema, part) in [
        (json!({"type": "text"}), "/type"),
        (json!({"$ref": "https://example.org/schema"}), "external reference"),
        (json!({"$ref": "#"}), "reference cycle"),
        (json!([]), "must be an object"),
        (json!({"pattern": "("}), "pattern"),
    ] {
        let problem =
            node.put(SCHEMA, json!({"schema": schema})).await.problem(400, "INVALID_ARGUMENT");
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.starts_with("schema: ") && detail.contains(part), "{detail}");
    }
    let large = json!({"schema": {"description": "x".repeat(65 << 10)}});
    node.put(SCHEMA, &large).await.problem(413, "PAYLOAD_TOO_LARGE");
    node.put(SCHEMA, "{}").await.problem(400, "INVALID_ARGUMENT");
    node.get(SCHEMA).await.problem(404, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_values_in_all_environments() {
    let node = single_node().await;
    node.put(ENTRY, json!({"value": "predates the schema"})).await.expect(201);
    node.put(SCHEMA, json!({"schema": limits()})).await.expect(201);
    for env in ["base", "production"] {
        let body = json!({"value": {"max_tokens": 0}, "env": env});
        let problem = node.put(ENTRY, &body).await.problem(422, "SCHEMA_VIOLATION");
        assert_eq!(problem["violations"][0]["path"], "/max_tokens", "{problem}");
        assert_contains(problem["violations"][0]["message"].as_str().unwrap(), "minimum");
        has(&problem, json!({"retryable": false, "applied": "no"}));
    }
    // Existing invalid values remain readable.
    assert_eq!(node.get(ENTRY).await.expect(200)["version"], 1);
    node.put(ENTRY, json!({"value": {"max_tokens": 5}})).await.expect(200);
    // Rolling back to an invalid value is rejected.
    let rollback = node.post(&format!("{ENTRY}/rollback/1"), "").await;
    rollback.problem(422, "SCHEMA_VIOLATION");
    node.post(&format!("{ENTRY}/rollback/2"), "").await.expect(200);
    // A delete has no value to validate.
    node.delete(ENTRY).await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_value_fails_entire_transaction() {
    let node = single_node().await;
    node.put(SCHEMA, json!({"schema": limits()})).await.expect(201);
    let txn = |limits| {
        let ops = [set_op("free", json!(1)), set_op("limits", limits)];
        node.post("/api/v1/txn", json!({"success": ops}))
    };
    let problem = txn(json!({})).await.problem(422, "SCHEMA_VIOLATION");
    assert_eq!(problem["violations"][0]["path"], "/success/1/value", "{problem}");
    node.get("/api/v1/configs/app/free").await.problem(404, "NOT_FOUND");
    assert_eq!(txn(json!({"max_tokens": 1})).await.expect(200)["succeeded"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_ignores_new_schema() {
    let node = single_node().await;
    let body = json!({"value": "free"});
    let first = with_key(&node, ENTRY, "k-1", &body).await.expect(201);
    node.put(SCHEMA, json!({"schema": limits()})).await.expect(201);
    let retry = with_key(&node, ENTRY, "k-1", &body).await;
    assert_eq!((retry.expect(201), retry.header("idempotency-replayed")), (first, "true"));
    with_key(&node, ENTRY, "k-2", &body).await.problem(422, "SCHEMA_VIOLATION");
    // The rejected write did not consume the idempotency key.
    node.delete(SCHEMA).await.expect(204);
    assert_eq!(with_key(&node, ENTRY, "k-2", &body).await.expect(200)["version"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_validation_cost() {
    let node = single_node().await;
    let doubling = json!({"properties": {"a": {"allOf": [{"$ref": "#"}, {"$ref": "#"}]}}});
    node.put(SCHEMA, json!({"schema": doubling})).await.expect(201);
    let value = (0..60).fold(json!(1), |inner, _| json!({"a": inner}));
    let problem = node.put(ENTRY, json!({"value": value})).await.problem(422, "SCHEMA_VIOLATION");
    assert_contains(problem["violations"][0]["message"].as_str().unwrap(), "steps");
}

#[tokio::test(flavor = "multi_thread")]
async fn validates_secrets_without_leaking_them() {
    let node = secured().await;
    let schema = json!({"schema": {"type": "string", "pattern": "^sk-[a-z0-9]{8,}$"}});
    node.put_as(ROOT, "/api/v1/schemas/app/key", &schema).await.expect(201);
    let entry = "/api/v1/configs/app/key";
    let invalid = json!({"value": "hunter2-hunter2", "secret": true});
    let reply = node.put_as(ROOT, entry, &invalid).await;
    reply.problem(422, "SCHEMA_VIOLATION");
    assert!(!reply.text().contains("hunter2"), "{}", reply.text());
    let valid = json!({"value": "sk-0123456789", "secret": true});
    node.put_as(ROOT, entry, &valid).await.expect(201);
    // Rollbacks of secrets are validated too.
    let stricter = json!({"schema": {"type": "string", "pattern": "^pk-"}});
    node.put_as(ROOT, "/api/v1/schemas/app/key", &stricter).await.expect(200);
    let rollback = node.post_as(ROOT, &format!("{entry}/rollback/1"), &Value::Null).await;
    rollback.problem(422, "SCHEMA_VIOLATION");
    assert!(!rollback.text().contains("0123456789"), "{}", rollback.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_cannot_bypass_new_schema() {
    let node = std::sync::Arc::new(single_node().await);
    let kinds = ["integer", "string"];
    let writers: Vec<_> = (0..8)
        .map(|writer| {
            let node = std::sync::Arc::clone(&node);
            tokio::spawn(async move {
                for round in 0..25 {
                    let value =
                        if (writer + round) % 2 == 0 { json!(round) } else { json!("text") };
                    let response = node.put(ENTRY, json!({"value": value})).await;
                    assert!(
                        [200, 201, 422].contains(&response.status.as_u16()),
                        "{}",
                        response.text()
                    );
                }
            })
        })
        .collect();
    let mut versions = Vec::new();
    for round in 0..20 {
        let kind = kinds[round % 2];
        let put = node.put(SCHEMA, json!({"schema": {"type": kind}})).await;
        assert!([200, 201].contains(&put.status.as_u16()), "{}", put.text());
        // Record the current version. Any later version must match this schema or a newer one.
        versions.push(node.get(ENTRY).await.json()["version"].as_u64().unwrap_or(0));
    }
    for writer in writers {
        writer.await.unwrap();
    }
    // Every value written after the last schema change must match that schema.
    let history = node.get(&format!("{ENTRY}/history?limit=1000")).await.expect(200);
    let last = versions.last().copied().unwrap_or(0);
    for item in history["items"].as_array().unwrap() {
        if item["version"].as_u64().unwrap() > last {
            assert!(item["value"].is_string(), "{item} after version {last}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn supports_large_transactions() {
    let node = single_node().await;
    let ops: Vec<Value> = (0..4_600)
        .map(|index| json!({"op": "set", "namespace": "models", "key": format!("m/{index}"), "value": {"at": index}}))
        .collect();
    let txn = json!({"success": ops}).to_string();
    let response = node.post("/api/v1/txn", &txn).await.expect(200);
    assert_eq!(response["results"].as_array().map(Vec::len), Some(4_600));
    let page = node.get("/api/v1/configs/models?limit=1000").await.expect(200);
    let items = page["items"].as_array().unwrap();
    assert!(
        items.len() == 1000 && items.iter().all(|item| item["revision"] == response["revision"])
    );
    let record = &node.get("/api/v1/audit?type=config.txn").await.expect(200)["items"][0];
    assert_eq!(record["detail"], "4600 set, 0 deleted", "{record}");
    let ops = vec![json!({"op": "get", "namespace": "models", "key": "m/0"}); 10_001];
    let reply = node.post("/api/v1/txn", json!({"success": ops})).await;
    reply.problem(400, "INVALID_ARGUMENT");
}
