//! Tests the request and response formats of the plan endpoints.

use crate::support::*;

const PLAN: &str = "/api/v1/plan";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plans_applies_and_lists_a_promotion() {
    let node = single_node().await;
    node.create("shop/k", "staging", json!(1)).await;
    let promote = json!({"promote": {"namespace": "shop", "from": "staging", "to": "production"}});
    let plan = node.post(PLAN, &promote).await.expect(200);
    has(&plan["writes"][0]["after"], json!({"env": "production", "value": 1, "updated_at": ""}));
    assert_eq!(plan["effects"][0]["before"], json!({"entry": null, "rollout": null}));

    let body = json!({"plan": promote, "fingerprint": plan["fingerprint"], "comment": "ship"});
    let (body, headers) = (body.to_string(), [("idempotency-key", "once")]);
    let apply = || node.fetch(Method::POST, "/api/v1/plan/apply", &headers, &body);
    has(&apply().await.expect(200), json!({"proposal": null, "revision": 2}));
    assert_eq!(apply().await.header("idempotency-replayed"), "true");

    for (since, count) in [("1", 1), ("2", 0), ("2020-01-01T00:00:00Z", 1)] {
        let list = node.get(&format!("/api/v1/revisions/shop?env=prod&since={since}")).await;
        assert_eq!(column(&list.expect(200)["items"], "comment"), vec![json!("ship"); count]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plans_rollout_requests() {
    let node = single_node().await;
    node.create("shop/k", "base", json!(1)).await;
    let after = async |intent: &str, fields| {
        let body = json!({intent: merged(json!({"namespace": "shop", "key": "k"}), &fields)});
        node.post(PLAN, body).await.expect(200)["effects"][0]["after"].take()
    };
    let started = after("start_rollout", json!({"request": {"value": 2}})).await;
    assert_eq!(started["rollout"]["value"]["value"], 2);
    node.post("/api/v1/rollouts/shop/k/start", json!({"value": 2})).await.expect(200);
    assert_eq!(after("update_rollout", json!({"action": "promote"})).await["entry"]["value"], 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_identify_the_invalid_field() {
    let node = single_node().await;
    for (body, message) in [
        (json!({}), "plan: must have exactly one"),
        (json!({"revision": 1, "revert": {"revision": 1}}), "plan: must have exactly one"),
        (json!({"revert": [1]}), "revert: "),
        (json!({"revert_to": {"namespace": "n"}}), "revert_to: "),
        (json!({"revert_to": {"namespace": "n", "time": "1h"}}), "revert_to.time: "),
        (json!({"write": {"operations": [{"op": "set", "key": "k"}]}}), "operations[0].value: "),
    ] {
        assert_contains(detail(&node.post(PLAN, body).await.expect(400)), message);
    }
    assert_contains(detail(&node.get("/api/v1/revisions/n?since=1h").await.expect(400)), "since: ");
}
