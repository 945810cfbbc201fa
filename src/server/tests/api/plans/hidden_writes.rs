//! Tests the notice for a write that an override hides from production.

use super::*;

async fn hidden(user: &User<'_>, intent: &Value) -> Vec<Value> {
    let mut notices = user.plan(intent).await["notices"].as_array().unwrap().clone();
    notices.retain(|notice| notice["topic"] == "hidden");
    column(&notices.into(), "message")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plan_has_one_notice_for_the_keys_that_production_overrides() {
    let node = secured().await;
    let root = admin(&node);
    root.write("base", json!({"a": 1, "b": 1, "same": 1, "trial": 1})).await;
    root.write("production", json!({"a": 2, "b": 2, "same": 3})).await;
    root.write("staging", json!({"trial": 2})).await;
    let intent = write("base", json!({"a": 3, "b": null, "same": 3, "trial": 3}));
    let expected =
        "production keeps its own value of a, b, so applications there don't get this change";
    assert_eq!(hidden(&root, &intent).await, [expected]);

    let tester = User::new(&node, "tester", "read write delete", "base staging").await;
    assert_eq!(hidden(&tester, &intent).await, [""; 0]);

    root.protect("staging").await;
    let notices = hidden(&root, &intent).await;
    assert_eq!(notices.len(), 1);
    assert_contains(
        notices[0].as_str().unwrap(),
        "staging keeps its own value of trial, and production",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotation_rollback_and_rollout_in_base_have_the_notice() {
    let node = secured().await;
    let root = admin(&node);
    for environment in ["base", "production"] {
        root.put("key", environment, secret("sk-1")).await.expect(201);
        root.write(environment, json!({"k": environment})).await;
    }
    let rotated = root.put("key", "base", secret("sk-2")).await.expect(200);
    for intent in [
        json!({"revision": rotated["revision"]}),
        json!({"rollback": {"namespace": "team", "key": "key", "version": 1}}),
        json!({"start_rollout": {"namespace": "team", "key": "k", "request": {"value": "new"}}}),
    ] {
        assert_eq!(hidden(&root, &intent).await.len(), 1, "{intent}");
    }

    let both = ["base", "production"].map(|env| operations(env, &json!({"k": "new"}))[0].take());
    for intent in [json!({"write": {"operations": both}}), write("staging", json!({"k": "new"}))] {
        assert_eq!(hidden(&root, &intent).await, [""; 0], "{intent}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edge_is_unused_until_it_has_an_entry() {
    let node = secured().await;
    let root = admin(&node);
    let unused =
        async |env| root.plan(&write(env, json!({"k": 1}))).await["unused_environments"].take();
    assert_eq!([unused("production").await, unused("edge").await], [json!(["edge"]), json!([])]);
    root.write("edge", json!({"other": 1})).await;
    assert_eq!(unused("production").await, json!([]));
}
