//! Tests wildcard schemas, references between entries, and dry runs.

use llm_config_values::schemas::{PROMPT, ROUTER};

use crate::support::*;

fn path(key: &str) -> String {
    format!("/api/v1/configs/app/{}", key.replace('/', "%2F"))
}

fn prompt(model: &str) -> Value {
    json!({"messages": [{"role": "user", "content": "hi"}], "model": model})
}

fn delete(key: &str) -> Value {
    json!({"op": "delete", "namespace": "app", "key": key})
}

async fn put(node: &SingleNode, key: &str, value: &Value) -> TestResponse {
    node.put(&path(key), json!({"value": value})).await
}

async fn txn(node: &SingleNode, query: &str, ops: &[Value]) -> TestResponse {
    node.post(&format!("/api/v1/txn{query}"), json!({"success": ops})).await
}

/// Stores a schema, first waiting for the latest command format, which wildcards require.
async fn schema(node: &SingleNode, key: &str, text: &str) {
    let schema: Value = serde_json::from_str(text).unwrap();
    let (path, body) = (path(key).replace("configs", "schemas"), json!({"schema": schema}));
    node.put(&path, body).await.expect(201);
}

/// Starts a node with the prompt and router schemas and one model.
async fn node_with_schemas() -> SingleNode {
    let node = single_node().await;
    schema(&node, "prompt/*", PROMPT).await;
    schema(&node, "router_settings", ROUTER).await;
    put(&node, "model/chat", &json!([])).await.expect(201);
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn wildcard_schema_applies_to_all_writes() {
    let node = node_with_schemas().await;
    put(&node, "prompt/free", &json!(1)).await.problem(422, "SCHEMA_VIOLATION");
    let ops = [set_op("prompt/a", prompt("chat")), set_op("prompt/b", json!(1))];
    let problem = txn(&node, "", &ops).await.problem(422, "SCHEMA_VIOLATION");
    assert_eq!(problem["violations"][0]["path"], "/success/1/value", "{problem}");
    // A more specific schema takes precedence.
    schema(&node, "prompt/free", "true").await;
    put(&node, "prompt/free", &json!(1)).await.expect(201);
    put(&node, "prompt/free", &prompt("chat")).await.expect(200);
    node.delete("/api/v1/schemas/app/prompt%2Ffree").await.expect(204);
    let rollback = node.post(&format!("{}/rollback/1", path("prompt/free")), "").await;
    rollback.problem(422, "SCHEMA_VIOLATION");
    put(&node, "prompts", &json!(1)).await.expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn references_must_resolve() {
    let node = node_with_schemas().await;
    let problem = put(&node, "prompt/a", &prompt("chta")).await.problem(422, "SCHEMA_VIOLATION");
    let message = "model/chta not found in base; check the name, or create an entry under model/";
    let expected = json!([{"path": "/model", "message": message}]);
    assert_eq!(problem["violations"], expected);
    let fallbacks = json!({"fallbacks": [{"chat": ["small"]}]});
    let problem = put(&node, "router_settings", &fallbacks).await;
    let problem = problem.problem(422, "SCHEMA_VIOLATION");
    assert_eq!(problem["violations"][0]["path"], "/fallbacks/0/chat/0", "{problem}");

    // An entry and its target can be created in one transaction, in either order.
    let both = [set_op("prompt/a", prompt("new")), set_op("model/new", json!([]))];
    txn(&node, "", &both).await.expect(200);
    // References are resolved using environment fallbacks and wildcards.
    node.create("app/prompt%2Fa", "edge", prompt("chat")).await;
    node.create("app/model%2Fanthropic%2F*", "staging", json!([])).await;
    put(&node, "prompt/b", &prompt("anthropic/claude")).await.problem(422, "SCHEMA_VIOLATION");
    node.create("app/prompt%2Fb", "staging", prompt("anthropic/claude")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn model_entry_is_only_required_if_the_namespace_has_models() {
    let node = node_with_schemas().await;
    let plain = || set_op("prompt/a", prompt("gpt-4o-mini"));
    txn(&node, "", &[plain(), delete("model/chat")]).await.expect(200);
    txn(&node, "", &[plain()]).await.expect(200);
    txn(&node, "", &[plain(), set_op("model/chat", json!([]))])
        .await
        .problem(422, "SCHEMA_VIOLATION");
    // A schema without `x-entry-optional` always requires the entry.
    schema(&node, "default_model", r#"{"x-entry": "model/"}"#).await;
    put(&node, "default_model", &json!("gpt-4o-mini")).await.problem(422, "SCHEMA_VIOLATION");
    // Production inherits the prompt, so its models count too.
    node.create("app/model%2Fchat", "production", json!([])).await;
    txn(&node, "", &[plain()]).await.problem(422, "SCHEMA_VIOLATION");
}

#[tokio::test(flavor = "multi_thread")]
async fn fallback_can_reference_deployment_id() {
    let node = node_with_schemas().await;
    let deployment = |id: &str| json!([{"litellm_params": {}, "model_info": {"id": id}}]);
    let router = json!({"fallbacks": [{"chat": ["eu-1"]}]});
    put(&node, "router_settings", &router).await.problem(422, "SCHEMA_VIOLATION");
    // Write both entries in one transaction, as an import does.
    let ops = [set_op("router_settings", router.clone()), set_op("model/chat", deployment("eu-1"))];
    txn(&node, "", &ops).await.expect(200);
    put(&node, "router_settings", &router).await.expect(200);
    let ops = [set_op("router_settings", router), set_op("model/chat", deployment("eu-2"))];
    txn(&node, "", &ops).await.problem(422, "SCHEMA_VIOLATION");
}

/// LiteLLM also routes aliases, a deployment's ID or provider model, and names that match a wildcard.
#[tokio::test(flavor = "multi_thread")]
async fn references_can_use_any_name_that_litellm_routes() {
    let node = node_with_schemas().await;
    let deployment = json!([{"litellm_params": {"model": "azure/x"}, "model_info": {"id": "eu"}}]);
    let router = json!({"model_group_alias": {"fast": "chat"}, "fallbacks": [{"*": ["fast"]}]});
    let ops = [
        set_op("router_settings", router),
        set_op("litellm_settings", json!({"model_alias_map": {"old": "chat"}})),
        set_op("model/chat", deployment),
    ];
    txn(&node, "", &ops).await.expect(200);
    for name in ["fast", "old", "eu", "azure/x"] {
        put(&node, &format!("prompt/{name}"), &prompt(name)).await.expect(201);
    }
    put(&node, "prompt/a", &prompt("gpt-4o")).await.problem(422, "SCHEMA_VIOLATION");
    // A schema without `x-entry-litellm` still requires the entry.
    schema(&node, "default_model", r#"{"x-entry": "model/"}"#).await;
    put(&node, "default_model", &json!("fast")).await.problem(422, "SCHEMA_VIOLATION");

    // An environment's settings replace the inherited aliases.
    node.create("app/router_settings", "staging", json!({})).await;
    let in_staging = json!({"value": prompt("fast"), "env": "staging"});
    node.put(&path("prompt/a"), in_staging).await.problem(422, "SCHEMA_VIOLATION");

    put(&node, "model/openai/*", &json!([])).await.expect(201);
    put(&node, "prompt/a", &prompt("gpt-4o")).await.expect(201);
}

/// LiteLLM's `model_group_alias` keeps the old name of a renamed model working.
#[tokio::test(flavor = "multi_thread")]
async fn alias_can_replace_a_referenced_model() {
    let node = node_with_schemas().await;
    put(&node, "prompt/a", &prompt("chat")).await.expect(201);
    put(&node, "model/openai/*", &json!([])).await.expect(201);
    node.delete(&path("model/chat")).await.problem(422, "SCHEMA_VIOLATION");
    let alias = set_op("router_settings", json!({"model_group_alias": {"chat": "new"}}));
    txn(&node, "", &[delete("model/chat"), set_op("model/new", json!([])), alias])
        .await
        .expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn referenced_entries_cannot_be_deleted() {
    let node = node_with_schemas().await;
    put(&node, "prompt/a", &prompt("chat")).await.expect(201);
    let problem = node.delete(&path("model/chat")).await.problem(422, "SCHEMA_VIOLATION");
    let message = problem["violations"][0]["message"].as_str().unwrap();
    assert!(
        message.starts_with("cannot delete model/chat: prompt/a in base references it"),
        "{message}"
    );
    let problem = txn(&node, "", &[set_op("x", json!(1)), delete("model/chat")]).await;
    let problem = problem.problem(422, "SCHEMA_VIOLATION");
    assert_eq!(problem["violations"][0]["path"], "/success/1", "{problem}");
    node.get(&path("x")).await.problem(404, "NOT_FOUND");

    // The delete succeeds if a wildcard still matches, or if the referrer is deleted too.
    put(&node, "model/*", &json!([])).await.expect(201);
    node.delete(&path("model/chat")).await.expect(204);
    node.delete(&path("model/*")).await.problem(422, "SCHEMA_VIOLATION");
    txn(&node, "", &[delete("model/*"), delete("prompt/a")]).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_delete_ignores_new_references() {
    let node = node_with_schemas().await;
    let chat = path("model/chat");
    let delete =
        async |key| node.fetch(Method::DELETE, &chat, &[("idempotency-key", key)], "").await;
    delete("k-1").await.expect(204);
    put(&node, "model/chat", &json!([])).await.expect(201);
    put(&node, "prompt/a", &prompt("chat")).await.expect(201);
    let retry = delete("k-1").await;
    retry.expect(204);
    assert_eq!(retry.header("idempotency-replayed"), "true");
    delete("k-2").await.problem(422, "SCHEMA_VIOLATION");
    node.get(&path("model/chat")).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_reports_errors_without_writing() {
    let node = node_with_schemas().await;
    let ops = [set_op("model/new", json!([])), set_op("prompt/a", prompt("new"))];
    let before = node.get(&path("model/chat")).await.expect(200);
    let response = txn(&node, "?dry_run=true", &ops).await.expect(200);
    assert_eq!((&response["succeeded"], &response["results"]), (&json!(true), &json!([])));
    let stale = merged(delete("model/chat"), &json!({"expected_version": 7}));
    for (op, status, code) in [
        (set_op("prompt/a", prompt("none")), 422, "SCHEMA_VIOLATION"),
        (delete("absent"), 404, "NOT_FOUND"),
        (stale, 409, "VERSION_CONFLICT"),
    ] {
        txn(&node, "?dry_run=true", &[op]).await.problem(status, code);
    }
    node.get(&path("model/new")).await.problem(404, "NOT_FOUND");
    let compare = json!({"compare": [{"namespace": "app", "key": "model/chat", "version": 9}]});
    let response = node.post("/api/v1/txn?dry_run=true", compare).await.expect(200);
    assert_eq!(response["succeeded"], false);
    let next = put(&node, "other", &json!(1)).await.expect(201);
    assert_eq!(next["revision"].as_u64(), before["revision"].as_u64().map(|last| last + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_delete_names_only_the_entries_that_the_caller_can_read() {
    let node = secured().await;
    let schema = json!({"schema": {"x-entry": "model/"}});
    node.put_as(ROOT, "/api/v1/schemas/app/tenant%2F*", &schema).await.expect(201);
    node.put_as(ROOT, &path("model/chat"), &json!({"value": []})).await.expect(201);
    for key in ["tenant/acme", "tenant/globex"] {
        let body = json!({"value": "chat", "env": "production"});
        node.put_as(ROOT, &path(key), &body).await.expect(201);
    }
    let (_, staging) =
        node.make_token("editor", json!({"environments": ["base", "staging"]})).await;
    node.wait_until_token_accepted(&staging).await;

    let problem = node.delete_as(&staging, &path("model/chat")).await.expect(422);
    assert_contains(detail(&problem), "an entry in production references it");
    assert_eq!(problem["violations"].as_array().unwrap().len(), 1);
    assert_contains(&node.delete_as(ROOT, &path("model/chat")).await.text(), "tenant/acme");
}
