//! Tests the rollout API over HTTP.

use crate::support::*;

const ROLLOUT: &str = "/api/v1/rollouts/shop%2Fapp/prompt%2Fgreet";
const ENTRY: &str = "/api/v1/configs/shop%2Fapp/prompt%2Fgreet";
const STORED: &str = "/api/v1/configs/shop%2Fapp/rollout%2Fprompt%2Fgreet";

/// A node on which `prompt/greet` is "Hello" in production.
struct Shop(SingleNode);

impl Shop {
    async fn new() -> Self {
        let shop = Shop(secured().await);
        shop.put(ENTRY, json!("Hello")).await.expect(201);
        shop
    }

    async fn put(&self, path: &str, value: Value) -> TestResponse {
        self.0.put_as(ROOT, path, &json!({"value": value, "env": "production"})).await
    }

    async fn get(&self, path: &str) -> TestResponse {
        let separator = if path.contains('?') { '&' } else { '?' };
        self.0.get_as(ROOT, &format!("{path}{separator}env=production")).await
    }

    async fn post_as(&self, token: &str, action: &str, body: Value) -> TestResponse {
        self.0.post_as(token, &format!("{ROLLOUT}/{action}?env=production"), &body).await
    }

    async fn post(&self, action: &str, body: Value) -> TestResponse {
        self.post_as(ROOT, action, body).await
    }

    /// Performs an action that must succeed, and returns the rollout.
    async fn perform(&self, action: &str, body: Value) -> Value {
        let response = self.post(action, body).await.expect(200);
        let rollout = &response["rollout"];
        has(&response, json!({"proposal": null, "revision": rollout["revision"]}));
        assert_eq!(&self.get(ROLLOUT).await.expect(200), rollout);
        rollout.clone()
    }

    /// Creates a token that has only these permissions.
    async fn token(&self, actions: &[&str]) -> String {
        let (role, body) = (actions.join("-"), json!({"grants": [{"actions": actions}]}));
        self.0.put_as(ROOT, &format!("/api/v1/auth/roles/{role}"), &body).await.expect(200);
        self.0.make_token(&role, json!({})).await.1
    }

    /// Reads a list one item at a time, and returns `NAMESPACE ENVIRONMENT` for each item.
    async fn pages(&self, token: &str, path: &str) -> Vec<String> {
        let (mut items, mut cursor) = (Vec::new(), String::new());
        loop {
            let page = self.0.get_as(token, &format!("{path}&limit=1{cursor}")).await.expect(200);
            assert!(page["items"][1].is_null(), "{page}");
            for item in page["items"].as_array().unwrap() {
                let environment = item.get("environment").unwrap_or(&item["env"]);
                items.push(format!("{} {environment}", item["namespace"]).replace('"', ""));
            }
            let Some(next) = page["next_cursor"].as_str() else { return items };
            cursor = format!("&cursor={next}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn starts_advances_and_promotes() {
    let shop = Shop::new().await;
    let plan = json!({
        "value": {"text": "Hi"}, "steps": [0.5, 20.0, 100.0], "every_seconds": 600,
        "bake_seconds": 3600, "abort_on": [{"alertname": "Errors"}], "comment": "shorter",
    });
    let started = shop.perform("start", plan.clone()).await;
    has(&started, plan);
    has(&started, json!({"id": 1, "version": 1, "state": "running", "reason": ""}));
    has(&started, json!({"namespace": "shop/app", "key": "prompt/greet"}));
    has(&started, json!({"environment": "production", "percent": 0.5, "next_percent": 20.0}));
    let time = |field: &str| started[field].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    assert_eq!(time("next_at").duration_since(time("started_at")).as_secs(), 600);
    shop.post("start", json!({"value": "Hey"})).await.problem(409, "ROLLOUT_CONFLICT");

    has(&shop.perform("advance", Value::Null).await, json!({"id": 1, "percent": 20.0}));
    let body = json!({"percent": 35, "id": 1, "expected_version": 2});
    has(&shop.perform("advance", body).await, json!({"percent": 35.0, "next_percent": 100.0}));
    has(&shop.perform("advance", json!({})).await, json!({"percent": 100.0, "next_percent": null}));
    shop.post("advance", Value::Null).await.problem(409, "ROLLOUT_CONFLICT");
    has(&shop.get(ENTRY).await.expect(200), json!({"value": "Hello"}));

    let promoted = shop.perform("promote", Value::Null).await;
    has(&promoted, json!({"id": 1, "state": "promoted", "promoted_version": 2, "next_at": null}));
    has(&shop.get(ENTRY).await.expect(200), json!({"value": {"text": "Hi"}, "version": 2}));
    shop.get(STORED).await.problem(404, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_rollout_needs_resume_or_force() {
    let shop = Shop::new().await;
    shop.perform("start", json!({"value": "Hi", "every_seconds": 600})).await;
    shop.post("resume", Value::Null).await.problem(409, "ROLLOUT_CONFLICT");
    let paused = shop.perform("pause", json!({"comment": "release freeze"})).await;
    has(&paused, json!({"state": "paused", "reason": "release freeze", "next_at": null}));
    for action in ["advance", "promote"] {
        let problem = shop.post(action, Value::Null).await.problem(409, "ROLLOUT_CONFLICT");
        contains_all(detail(&problem), &["release freeze", "force"]);
    }
    let advanced = shop.perform("advance", json!({"force": true})).await;
    has(&advanced, json!({"state": "paused", "percent": 10.0}));
    let resumed = shop.perform("resume", Value::Null).await;
    has(&resumed, json!({"id": 1, "state": "running", "reason": "", "percent": 10.0}));
    assert!(resumed["next_at"].is_string(), "{resumed}");
    shop.perform("pause", Value::Null).await;
    has(&shop.perform("promote", json!({"force": true})).await, json!({"state": "promoted"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_rollout_stays_readable_by_id() {
    let shop = Shop::new().await;
    shop.get(ROLLOUT).await.problem(404, "NOT_FOUND");
    shop.post("abort", Value::Null).await.problem(404, "NOT_FOUND");
    shop.perform("start", json!({"value": null})).await;
    let aborted = shop.perform("abort", json!({"comment": "too slow"})).await;
    has(&aborted, json!({"id": 1, "state": "aborted", "reason": "too slow"}));
    for action in ["advance", "pause", "resume", "promote", "abort"] {
        shop.post(action, Value::Null).await.problem(409, "ROLLOUT_CONFLICT");
    }
    has(&shop.get(ENTRY).await.expect(200), json!({"value": "Hello", "version": 1}));

    has(&shop.perform("start", json!({"value": null})).await, json!({"id": 3, "state": "running"}));
    assert_eq!(shop.get(&format!("{ROLLOUT}?id=1")).await.expect(200), aborted);
    shop.get(&format!("{ROLLOUT}?id=2")).await.problem(404, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_start() {
    let shop = Shop::new().await;
    for (body, field) in [
        (Value::Null, "body"),
        (json!({}), "value"),
        (json!({"value": 1, "every": 60}), "every"),
        (json!({"value": 1, "every_seconds": -1}), "every_seconds"),
        (json!({"value": 1, "every_seconds": 0}), "every_seconds"),
        (json!({"value": 1, "propose": " "}), "propose"),
        (json!({"value": 1, "abort_on": ["alertname=Errors"]}), "abort_on[0]"),
        (json!({"value": 1, "steps": [50, 10]}), "steps"),
        (json!({"value": 1, "steps": [0, 10]}), "steps"),
        (json!({"value": 1, "steps": [10, 101]}), "steps"),
    ] {
        let problem = shop.post("start", body).await.problem(400, "INVALID_ARGUMENT");
        has(&problem, json!({"field": field}));
    }
    let schema = json!({"schema": {"type": "string"}});
    shop.0.put_as(ROOT, "/api/v1/schemas/shop%2Fapp/prompt%2Fgreet", &schema).await.expect(201);
    let problem = shop.post("start", json!({"value": 1})).await.problem(422, "SCHEMA_VIOLATION");
    assert_eq!(column(&problem["violations"], "path"), ["/value"]);
    let in_staging = format!("{ROLLOUT}/start?env=staging");
    shop.0.post_as(ROOT, &in_staging, &json!({"value": "Hi"})).await.problem(404, "NOT_FOUND");
    shop.get(ROLLOUT).await.problem(404, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_update() {
    let shop = Shop::new().await;
    let started = shop.perform("start", json!({"value": "Hi", "steps": [10, 100]})).await;
    for (action, body, field) in [
        ("advance", json!({"percent": 10}), "percent"),
        ("advance", json!({"percent": 101}), "percent"),
        ("advance", json!({"percent": "50"}), "percent"),
        ("advance", json!({"share": 50}), "share"),
        ("promote", json!({"percent": 50}), "percent"),
        ("pause", json!({"propose": "why"}), "propose"),
        ("pause", json!({"force": true}), "force"),
        ("abort", json!({"force": true}), "force"),
    ] {
        let problem = shop.post(action, body).await.problem(400, "INVALID_ARGUMENT");
        has(&problem, json!({"field": field}));
    }
    for action in ["advance", "pause", "resume", "promote", "abort"] {
        shop.post(action, json!({"id": 7})).await.problem(409, "ROLLOUT_CONFLICT");
        let outdated = shop.post(action, json!({"expected_version": 7})).await;
        has(&outdated.problem(409, "VERSION_CONFLICT"), json!({"current_version": 1}));
    }
    assert_eq!(shop.get(ROLLOUT).await.expect(200), started);
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_with_idempotency_key_takes_one_step() {
    let shop = Shop::new().await;
    let send = async |action: &str, key: &str, body: &Value| {
        let path = format!("{ROLLOUT}/{action}?env=production");
        shop.0.call_idempotent(Method::POST, &path, key, body).await
    };
    for (action, body) in
        [("start", json!({"value": "Hi"})), ("advance", json!({})), ("promote", json!({}))]
    {
        let (first, retry) = (send(action, action, &body).await, send(action, action, &body).await);
        assert_eq!(retry.expect(200), first.expect(200));
        assert!(!first.headers.contains_key("idempotency-replayed"), "{action}");
        assert_eq!(retry.header("idempotency-replayed"), "true");
    }
    has(&shop.get(ROLLOUT).await.expect(200), json!({"percent": 10.0, "promoted_version": 2}));
    for (action, body) in [("advance", json!({"percent": 50})), ("abort", json!({}))] {
        send(action, "advance", &body).await.problem(409, "IDEMPOTENCY_KEY_REUSED");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn proposed_action_applies_after_approval() {
    let shop = Shop::new().await;
    let author = shop.token(&["read", "propose"]).await;
    for (action, body, expected) in [
        ("start", json!({"value": "Hi"}), json!({"id": 1, "state": "running", "percent": 1.0})),
        ("abort", json!({}), json!({"id": 1, "state": "aborted"})),
        ("start", json!({"value": "Hi"}), json!({"id": 3, "state": "running"})),
        ("advance", json!({}), json!({"id": 3, "percent": 10.0})),
        ("promote", json!({}), json!({"id": 3, "state": "promoted", "promoted_version": 2})),
    ] {
        let before = shop.get(ROLLOUT).await.json();
        shop.post_as(&author, action, body.clone()).await.problem(403, "PERMISSION_DENIED");
        let body = merged(body, &json!({"propose": "looks good"}));
        let response = shop.post_as(&author, action, body).await.expect(200);
        let proposal = &response["proposal"];
        has(&response, json!({"rollout": null, "revision": proposal["revision"]}));
        has(proposal, json!({"state": "waits", "comment": "looks good"}));
        assert_eq!(shop.get(ROLLOUT).await.json()["version"], before["version"]);

        let id = proposal["id"].as_str().unwrap();
        let path = format!("/api/v1/changes/shop%2Fapp/{id}?env=production");
        shop.0.post_as(ROOT, &path, &json!({"decision": "approve"})).await.expect(200);
        has(&shop.get(ROLLOUT).await.expect(200), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_rollouts_and_proposals_that_the_caller_can_read() {
    let shop = Shop::new().await;
    let node = &shop.0;
    let all = ["bank production", "team production", "team staging", "team/app production"];
    for place in all.iter().rev() {
        let place = place.replace('/', "%2F");
        let (namespace, env) = place.split_once(' ').unwrap();
        let entry = format!("/api/v1/configs/{namespace}/limit");
        node.put_as(ROOT, &entry, &json!({"value": 1, "env": env})).await.expect(201);
        let start = format!("/api/v1/rollouts/{namespace}/limit/start?env={env}");
        for body in [json!({"value": 2, "propose": "why"}), json!({"value": 3})] {
            node.post_as(ROOT, &start, &body).await.expect(200);
        }
    }
    let scope = json!({"namespaces": ["team"], "environments": ["production"]});
    let (_, viewer) = node.make_token("viewer", scope).await;
    let sorted = async |token: &str, path: &str| {
        // Proposal IDs are random, so the order within a namespace varies.
        let mut items = shop.pages(token, path).await;
        assert!(items.is_sorted_by_key(|item| item.split(' ').next()), "{items:?}");
        items.sort();
        items
    };
    for list in ["/api/v1/rollouts?", "/api/v1/changes?"] {
        assert_eq!(sorted(ROOT, list).await, all);
        assert_eq!(sorted(ROOT, &format!("{list}env=stage")).await, ["team staging"]);
        assert_eq!(sorted(&viewer, list).await, ["team production", "team/app production"]);
        for (query, field) in [("limit=0", "limit"), ("cursor=x", "cursor"), ("env=qa", "env")] {
            let response = node.get_as(ROOT, &format!("{list}{query}")).await;
            assert_contains(detail(&response.problem(400, "INVALID_ARGUMENT")), field);
        }
    }
    let team = "/api/v1/rollouts?namespace=team";
    assert_eq!(sorted(ROOT, team).await, ["team production", "team staging"]);
    assert_eq!(sorted(&viewer, team).await, ["team production"]);
    node.get_as(&viewer, "/api/v1/rollouts?namespace=bank").await.problem(403, "PERMISSION_DENIED");

    for namespace in ["bank", "team"] {
        let abort = format!("/api/v1/rollouts/{namespace}/limit/abort?env=production");
        node.post_as(ROOT, &abort, &Value::Null).await.expect(200);
    }
    assert_eq!(sorted(ROOT, "/api/v1/rollouts?").await, all[2..]);
    let ended = "/api/v1/rollouts?ended=true";
    assert_eq!(shop.pages(ROOT, ended).await, ["team production", "bank production"]);
    assert_eq!(shop.pages(&viewer, ended).await, ["team production"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn candidate_keeps_its_variant_through_all_steps() {
    let shop = Shop::new().await;
    let resolve = "/api/v1/resolve/shop%2Fapp";
    assert_eq!(shop.get(ENTRY).await.expect(200).get("rollout_id"), None);
    assert_eq!(shop.get(resolve).await.expect(200).get("rollout_ids"), None);
    let flag = async || {
        let path = "/api/v1/openfeature/shop%2Fapp/production/ofrep/v1/evaluate/flags";
        let context = json!({"context": {"targetingKey": "user-2"}});
        let all = shop.0.post_as(ROOT, path, &context).await.expect(200);
        let one = shop.0.post_as(ROOT, &format!("{path}/prompt/greet"), &context).await.expect(200);
        has(&one, all["flags"][0].clone());
        one
    };
    // An earlier rollout makes the ID differ from the first version.
    shop.perform("start", json!({"value": "Hey"})).await;
    shop.perform("abort", Value::Null).await;
    let mut watch = shop.0.watch_as(ROOT, "?namespace=shop%2Fapp").await;
    let start = json!({"value": "Hi", "steps": [70, 80, 100], "comment": "shorter"});
    for (action, body) in [
        ("start", start),
        ("advance", Value::Null),
        ("pause", Value::Null),
        ("resume", Value::Null),
        ("advance", Value::Null),
    ] {
        let version = shop.perform(action, body).await["version"].clone();
        has(&flag().await, json!({"value": "Hi", "variant": "rollout@3"}));
        has(&shop.get(STORED).await.expect(200), json!({"version": version, "rollout_id": 3}));
        let resolved = shop.get(resolve).await.expect(200);
        assert_eq!(resolved["rollout_ids"], json!({"rollout/prompt/greet": 3}));
        let event = read_until(&mut watch, &format!("\"version\":{version},")).await;
        assert_contains(&event, "\"rollout_id\":3");
    }

    shop.perform("promote", Value::Null).await;
    has(&flag().await, json!({"value": "Hi", "variant": "production@2"}));
    assert_eq!(shop.get(resolve).await.expect(200)["rollout_ids"], json!({"prompt/greet": 3}));
    let list = shop.get("/api/v1/configs/shop%2Fapp").await.expect(200);
    assert_eq!(column(&list["items"], "rollout_id"), [3]);
    shop.put(ENTRY, json!("Good day")).await.expect(200);
    let history = shop.get(&format!("{ENTRY}/history")).await.expect(200);
    assert_eq!(column(&history["items"], "rollout_id"), [Value::Null, json!(3), Value::Null]);
    let comment = history["items"][1]["comment"].as_str().unwrap();
    assert_contains(comment, "for everybody (rollout@3): shorter");
}

#[tokio::test(flavor = "multi_thread")]
async fn abort_permission_allows_only_aborting() {
    let shop = Shop::new().await;
    let (node, token) = (&shop.0, shop.token(&["abort"]).await);
    let start = json!({"value": "Hi", "comment": "shorter", "abort_on": [{"alertname": "Errors"}]});
    shop.perform("start", start.clone()).await;
    let ordinary = "/api/v1/configs/shop%2Fapp/rollout%2Fplan";
    shop.put(ordinary, json!({"week": 3})).await.expect(201);

    for path in [ENTRY, STORED, ordinary] {
        let path = format!("{path}?env=production");
        node.get_as(&token, &path).await.problem(403, "PERMISSION_DENIED");
        node.delete_as(&token, &path).await.problem(403, "PERMISSION_DENIED");
    }
    let read = node.get_as(&token, &format!("{ROLLOUT}?env=production")).await;
    read.problem(403, "PERMISSION_DENIED");
    has(&node.get_as(&token, "/api/v1/rollouts").await.expect(200), json!({"items": []}));
    let abort_ordinary = "/api/v1/rollouts/shop%2Fapp/plan/abort?env=production";
    node.post_as(&token, abort_ordinary, &Value::Null).await.problem(404, "NOT_FOUND");

    let response = shop.post_as(&token, "abort", Value::Null).await.expect(200);
    has(&response["rollout"], json!({"id": 1, "state": "aborted", "value": null, "comment": ""}));
    shop.perform("start", start).await;
    let alerts = json!({"alerts": [{"status": "firing", "labels": {"alertname": "Errors"}}]});
    let webhook = "/api/v1/rollouts/shop%2Fapp/alerts?env=production";
    let response = node.post_as(&token, webhook, &alerts).await.expect(200);
    assert_eq!(response, json!({"aborted": ["prompt/greet"]}));
    has(&shop.get(ROLLOUT).await.expect(200), json!({"id": 3, "state": "aborted", "value": "Hi"}));
    has(&shop.get(ordinary).await.expect(200), json!({"version": 1}));
}

#[tokio::test(flavor = "multi_thread")]
async fn webhook_does_not_hide_key_named_alerts() {
    let shop = Shop::new().await;
    shop.put("/api/v1/configs/shop%2Fapp/alerts", json!(false)).await.expect(201);
    let path = "/api/v1/rollouts/shop%2Fapp/alerts";
    let start = format!("{path}/start?env=production");
    let started = shop.0.post_as(ROOT, &start, &json!({"value": true})).await.expect(200);
    has(&started["rollout"], json!({"key": "alerts"}));
    assert_eq!(shop.get(path).await.expect(200), started["rollout"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_applies_description_and_tags() {
    let node = single_node().await;
    node.create("app/model", "base", json!("small")).await;
    let candidate = json!({"value": "large", "description": "Larger", "tags": ["costly"]});
    let oversized = merged(candidate.clone(), &json!({"description": "x".repeat(100_000)}));
    let response = node.post("/api/v1/rollouts/app/model/start", oversized).await;
    assert_eq!(response.problem(400, "INVALID_ARGUMENT")["field"], "description");
    node.post("/api/v1/rollouts/app/model/start", &candidate).await.expect(200);
    node.post("/api/v1/rollouts/app/model/promote", "").await.expect(200);
    has(&node.get("/api/v1/configs/app/model").await.expect(200), candidate);
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_include_inherited_items_on_request() {
    let node = single_node().await;
    node.put("/api/v1/configs/team/limit", json!({"value": 1})).await.expect(201);
    for env in ["base", "staging", "production"] {
        let start = format!("/api/v1/rollouts/team/limit/start?env={env}");
        for body in [json!({"value": 2, "propose": "why"}), json!({"value": 3})] {
            node.post(&start, body).await.expect(200);
        }
    }
    let environments = async |path: String, field: &str| {
        let mut names = column(&node.get(&path).await.expect(200)["items"], field);
        names.sort_by_key(Value::to_string);
        names
    };
    for (list, field) in [("rollouts", "environment"), ("changes", "env"), ("changes/team", "env")]
    {
        let own = format!("/api/v1/{list}?env=staging");
        let all = format!("{own}&include_inherited=true");
        assert_eq!(environments(own, field).await, ["staging"], "{list}");
        assert_eq!(environments(all, field).await, ["base", "staging"], "{list}");
    }
}
