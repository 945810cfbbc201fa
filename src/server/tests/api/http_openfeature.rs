//! Tests flag evaluation using the requests that OpenFeature providers send.

use crate::support::*;

const FLAGS: &str = "/api/v1/openfeature/shop%2Fapp/production/ofrep/v1/evaluate/flags";
const USER: &str = r#"{"context": {"targetingKey": "user-1", "plan": "pro"}}"#;

#[tokio::test(flavor = "multi_thread")]
async fn evaluates_entries_as_flags() {
    let node = secured().await;
    let entry = |key: &str| format!("/api/v1/configs/shop%2Fapp/{key}");
    let evaluate = async |key: &str, body: &'static str| {
        node.post_as(ROOT, &format!("{FLAGS}/{key}"), &serde_json::from_str(body).unwrap()).await
    };
    for (key, value, env) in [
        ("prompt%2Fgreet", json!("Hello"), "production"),
        ("claude-3:0", json!({"max": 1.5}), "base"),
        ("nothing", Value::Null, "base"),
    ] {
        node.put_as(ROOT, &entry(key), &json!({"value": value, "env": env})).await.expect(201);
    }
    let secret = json!({"value": "sk-0123456789", "secret": true});
    node.put_as(ROOT, &entry("key"), &secret).await.expect(201);

    // The JavaScript provider encodes the slash, but the Python, Go and Rust providers don't.
    for key in ["prompt%2Fgreet", "prompt/greet"] {
        let flag = evaluate(key, USER).await.expect(200);
        has(&flag, json!({"key": "prompt/greet", "value": "Hello", "reason": "STATIC"}));
        has(&flag, json!({"variant": "production@1"}));
        assert_eq!(flag["metadata"]["version"], 1);
    }
    let base_flag = evaluate("claude-3:0", "{}").await.expect(200);
    has(&base_flag, json!({"value": {"max": 1.5}, "variant": "base@1"}));
    let default = evaluate("nothing", USER).await.expect(200);
    assert!(default.get("value").is_none() && default["variant"] == "base@1", "{default}");

    for (key, body, status, code) in [
        ("missing", USER, 404, "FLAG_NOT_FOUND"),
        ("key", USER, 400, "GENERAL"),
        ("prompt/greet", r#"{"context": []}"#, 400, "INVALID_CONTEXT"),
        ("prompt/greet", r#"{"context": {"targetingKey": 7}}"#, 400, "INVALID_CONTEXT"),
    ] {
        let error = evaluate(key, body).await.expect(status);
        has(&error, json!({"key": key, "errorCode": code}));
        assert!(!error.to_string().contains("sk-"), "{error}");
    }
    // For other errors, providers only check the HTTP status.
    node.post_as("", &format!("{FLAGS}/missing"), &json!({})).await.problem(401, "UNAUTHENTICATED");

    let all = node.post_as(ROOT, FLAGS, &json!({})).await;
    let keys = column(&all.expect(200)["flags"], "key");
    assert_eq!(keys, ["claude-3:0", "nothing", "prompt/greet"]);
    let revalidate = async || {
        let token = format!("Bearer {ROOT}");
        let headers = [("authorization", token.as_str()), ("if-none-match", all.header("etag"))];
        node.fetch(Method::POST, FLAGS, &headers, USER).await.status.as_u16()
    };
    assert_eq!(revalidate().await, 304);
    node.put_as(ROOT, "/api/v1/configs/elsewhere/key", &json!({"value": 1})).await.expect(201);
    assert_eq!(revalidate().await, 304, "unrelated writes should not change the ETag");
    let flags = all.expect(200);
    let fields: Vec<_> = flags.as_object().unwrap().keys().collect();
    assert_eq!(fields, ["flags"], "the Kotlin provider rejects unknown fields");
    // A new version changes the variant, even if the value is the same.
    node.put_as(ROOT, &entry("nothing"), &json!({"value": null})).await.expect(200);
    assert_eq!(revalidate().await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn returns_float_for_number_schema() {
    let node = secured().await;
    for (key, kind) in [("temperature", "number"), ("limit", "integer")] {
        let schema = json!({"schema": {"type": kind}});
        node.put_as(ROOT, &format!("/api/v1/schemas/shop%2Fapp/{key}"), &schema).await.expect(201);
    }
    let rollout = json!({"value": 0, "from": 1, "share": 100});
    for (key, value) in
        [("limit", json!(1)), ("temperature", json!(1)), ("rollout%2Ftemperature", rollout)]
    {
        let entry = format!("/api/v1/configs/shop%2Fapp/{key}");
        node.put_as(ROOT, &entry, &json!({"value": value})).await.expect(201);
    }
    for (context, temperature) in [("{}", "1.0"), (USER, "0.0")] {
        let context: Value = serde_json::from_str(context).unwrap();
        let all = node.post_as(ROOT, FLAGS, &context).await.expect(200);
        let flag = node.post_as(ROOT, &format!("{FLAGS}/temperature"), &context).await.expect(200);
        assert_eq!(all["flags"][0]["value"].to_string(), "1");
        assert_eq!(all["flags"][1]["value"].to_string(), temperature);
        assert_eq!(flag["value"].to_string(), temperature);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_json_returns_parse_error() {
    let node = secured().await;
    let token = format!("Bearer {ROOT}");
    let headers = [("authorization", token.as_str()), ("content-type", "application/json")];
    let response = node.fetch(Method::POST, FLAGS, &headers, "{").await;
    has(&response.expect(400), json!({"errorCode": "PARSE_ERROR"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_environment_returns_ofrep_error() {
    let node = secured().await;
    for path in [FLAGS.to_owned(), format!("{FLAGS}/limit")] {
        let response = node.post_as(ROOT, &path.replace("production", "qa"), &json!({})).await;
        let error = response.expect(400);
        has(&error, json!({"errorCode": "GENERAL"}));
        assert!(error["errorDetails"].to_string().contains("staging"), "{error}");
    }
    let path_with_hints =
        format!("{FLAGS}?flagConfigEtag=%22a%22&flagConfigLastModified=1771622898");
    node.post_as(ROOT, &path_with_hints, &json!({})).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn named_user_gets_the_candidate_at_zero_percent() {
    let node = single_node().await;
    node.create("app/tone", "base", json!("formal")).await;
    let start = json!({"value": "casual", "users": ["ada"]});
    assert!(
        node.post("/api/v1/rollouts/app/tone/start", start).await.json()["rollout"].is_object()
    );
    let flags = "/api/v1/openfeature/app/base/ofrep/v1/evaluate/flags";
    for (user, value) in [("ada", "casual"), ("ben", "formal"), ("ada", "casual")] {
        let context = json!({"context": {"targetingKey": user}});
        assert_eq!(node.post(flags, &context).await.expect(200)["flags"][0]["value"], value);
        assert_eq!(node.post(&format!("{flags}/tone"), &context).await.expect(200)["value"], value);
    }
}
