//! Tests the guards that follow the effects of a write.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_reviewers_of_a_protected_environment_count_for_it() {
    let node = &secured().await;
    let root = admin(node);
    let contractor = User::new(node, "contractor", "read approve", "base staging").await;
    let ben = User::new(node, "ben", "read approve", "production").await;
    root.write("production", json!({"own": 1})).await;
    root.protect("production").await;

    let id = root.propose(&write("base", json!({"limit": 9}))).await;
    assert_contains(detail(&contractor.decide(&id, "approve").await.expect(403)), "production");
    assert_eq!(ben.decide(&id, "approve").await.expect(200)["state"], "done");
    let id = root.propose(&write("base", json!({"limit": 10}))).await;
    assert_eq!(ben.decide(&id, "decline").await.expect(200)["state"], "declined");

    let id = root.propose(&write("base", json!({"own": 2}))).await;
    ben.decide(&id, "approve").await.expect(403);
    ben.decide(&id, "decline").await.expect(403);
    assert_eq!(contractor.decide(&id, "approve").await.expect(200)["state"], "done");

    root.protect("staging").await;
    let id = root.propose(&write("base", json!({"limit": 11}))).await;
    assert_eq!(ben.decide(&id, "approve").await.expect(200)["state"], "waits");
    assert_eq!(contractor.decide(&id, "approve").await.expect(200)["state"], "done");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_explicit_rotation_by_a_production_writer_is_exempt() {
    let node = &secured().await;
    let root = admin(node);
    let contractor = User::new(node, "contractor", "read write rollback", "base").await;
    let ada = User::new(node, "ada", "read write rollback", "base production").await;
    root.put("key", "base", secret("first")).await.expect(201);
    root.protect("production").await;

    assert_contains(
        detail(&ada.put("key", "base", json!({"value": "x"})).await.expect(403)),
        "--secret",
    );
    contractor.put("key", "base", secret("x")).await.expect(403);
    ada.put("key", "base", secret("second")).await.expect(200);
    contractor.post("configs/team/key/rollback/1", json!({})).await.expect(403);
    ada.post("configs/team/key/rollback/1", json!({})).await.expect(200);
    assert_eq!(root.served("production").await, json!({"key": "first"}));

    let headers = [("authorization", &*format!("Bearer {ROOT}")), ("x-config-bypass", "outage")];
    node.fetch(Method::PUT, "/api/v1/configs/team/key", &headers, r#"{"value":"x"}"#)
        .await
        .expect(200);
    assert_contains(&root.get("audit?type=policy.bypass").await.to_string(), "outage");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn string_that_overrides_a_secret_is_a_secret() {
    let node = &secured().await;
    let root = admin(node);
    root.put("key", "base", secret("live")).await.expect(201);
    for (env, body, is_secret) in [
        ("staging", json!({"value": "x"}), true),
        ("development", json!({"value": 1}), false),
        ("production", json!({"value": "x", "secret": false}), false),
        ("production", json!({"value": "y"}), false),
    ] {
        assert_eq!(root.put("key", env, body).await.json()["secret"], is_secret, "{env}");
    }
    let ops = [("production", json!({"key": null})), ("edge", json!({"key": "x"}))];
    let ops = ops.map(|(env, values)| operations(env, &values)[0].take());
    root.post("txn", json!({"success": ops})).await.expect(200);
    assert_eq!(root.get("configs/team/key?env=edge").await["secret"], true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alerts_and_lists_include_inherited_rollouts() {
    let node = &secured().await;
    let root = admin(node);
    root.write("base", json!({"inherited": 1, "own": 1})).await;
    root.write("production", json!({"own": 2})).await;
    root.start("inherited", "base").await;
    root.start("own", "base").await;
    let list = "rollouts?namespace=team&env=production&include_inherited=true";
    assert_eq!(column(&root.get(list).await["items"], "key"), ["inherited"]);

    let alerts = json!({"alerts": [{"status": "firing", "labels": {"alertname": "Errors"}}]});
    let alertmanager = User::new(node, "alerts", "abort", "production").await;
    let response = alertmanager.post("rollouts/team/alerts?env=production", alerts).await;
    assert_eq!(response.expect(200)["aborted"], json!(["inherited"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollback_aborts_the_rollouts_that_would_hide_it() {
    let node = &secured().await;
    let root = admin(node);
    root.write("base", json!({"k": "good"})).await;
    root.start("k", "base").await;
    root.start("k", "production").await;
    let path = "configs/team/k/rollback/1";
    let denied = User::new(node, "base", "rollback", "base").await.post(path, json!({})).await;
    assert_contains(detail(&denied.expect(403)), "would hide the restored value");

    let on_call = User::new(node, "on-call", "rollback", "base production").await;
    let revision = on_call.post(path, json!({})).await.expect(200)["revision"].take();
    assert_eq!(root.served("production").await, json!({"k": "good"}));
    assert_eq!(
        column(&root.plan(&json!({"revision": revision})).await["writes"], "after").len(),
        3
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_rollout_outdates_a_proposed_rollback() {
    let node = secured().await;
    let (root, ben) = (admin(&node), User::new(&node, "ben", "read approve", "base").await);
    root.write("base", json!({"k": "good"})).await;
    let rollback = json!({"rollback": {"namespace": "team", "key": "k", "version": 1}});
    let id = root.propose(&rollback).await;
    root.start("k", "base").await;
    ben.decide(&id, "approve").await.problem(409, "VERSION_CONFLICT");
    ben.decide(&root.propose(&rollback).await, "approve").await.expect(200);
    assert_eq!(root.served("base").await, json!({"k": "good"}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overwriting_a_hotfix_needs_force_and_is_shown_to_reviewers() {
    let node = secured().await;
    let root = admin(&node);
    root.write("base", json!({"k": "good"})).await;
    root.start("k", "base").await;
    root.write("base", json!({"k": "hotfix"})).await;
    root.post("rollouts/team/k/resume", json!({})).await.problem(409, "ROLLOUT_CONFLICT");
    root.post("rollouts/team/k/resume", json!({"force": true})).await.expect(200);

    root.post("rollouts/team/k/pause", json!({"comment": "do not ship"})).await.expect(200);
    root.post("rollouts/team/k/promote", json!({"force": true, "propose": "go"})).await;
    let id = root.get("changes/team").await["items"][0]["id"].take();
    let plan = root.plan(&json!({"proposal": {"namespace": "team", "id": id}})).await;
    contains_all(&plan["notices"].to_string(), &["forces the promotion", "do not ship"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alert_needs_a_permission_in_production_to_abort_what_production_serves() {
    let node = &secured().await;
    let root = admin(node);
    root.write("base", json!({"a": 1, "b": 1})).await;
    root.write("production", json!({"b": 2})).await;
    root.start("a", "base").await;
    root.start("b", "base").await;
    let alerts = json!({"alerts": [{"status": "firing", "labels": {"alertname": "Errors"}}]});
    for (name, environments, aborted) in [("one", "staging", "b"), ("two", "staging base", "a")] {
        let caller = User::new(node, name, "abort", environments).await;
        let response = caller.post("rollouts/team/alerts?env=staging", alerts.clone()).await;
        assert_eq!(response.expect(200)["aborted"], json!([aborted]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_branch_that_runs_is_guarded() {
    let node = &secured().await;
    let root = admin(node);
    root.put("key", "base", secret("live")).await.expect(201);
    root.protect("production").await;
    let protected = operations("base", &json!({"key": "x"}));
    for (branch, version, status) in
        [("success", 9, 200), ("success", 1, 403), ("failure", 1, 200), ("failure", 9, 403)]
    {
        let compare = json!([{"namespace": "team", "key": "key", "version": version}]);
        root.post("txn", json!({"compare": compare, branch: protected})).await.expect(status);
    }
    assert_eq!(root.served("production").await, json!({"key": "live"}));
}
