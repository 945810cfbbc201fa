//! Tests that every plan warns when it replaces a value that was written with a bypass.

use super::*;

async fn with_hotfix(node: &Api, environment: &str, value: Value) -> Value {
    let root = admin(node);
    root.write("base", json!({"k": 1})).await;
    root.write("staging", json!({"k": 2})).await;
    let before = root.write(environment, json!({"k": 3})).await;
    root.protect("production").await;
    root.bypass(&write(environment, json!({"k": value}))).await;
    before
}

fn overrides(plan: &Value) -> Vec<String> {
    let notices = plan["notices"].as_array().unwrap().iter();
    let notices = notices.filter(|notice| notice["topic"] == "override");
    notices.map(|notice| notice["message"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_plan_warns_with_the_text_of_the_promotions_conflict() {
    let node = secured().await;
    let root = admin(&node);
    let before = with_hotfix(&node, "production", json!(4)).await;
    let conflict = root.plan(&promotion()).await;
    assert_eq!(topics(&conflict), ["conflict override k"]);
    assert_contains(&overrides(&conflict)[0], "bypass \"outage\"");

    let edit = write("production", json!({"k": 5}));
    let mut import = edit.clone();
    import["write"]["import"] = json!({});
    let target = json!({"namespace": "team", "env": "production"});
    let start = json!({"key": "k", "request": {"value": 5, "steps": [10]}});
    for intent in [
        edit.clone(),
        import,
        undo("k"),
        json!({"revert_to": merged(target.clone(), &json!({"revision": before}))}),
        json!({"start_rollout": merged(target, &start)}),
    ] {
        let plan = root.plan(&intent).await;
        assert_eq!(topics(&plan), ["warning override k"], "{intent}");
        assert_eq!(overrides(&plan), overrides(&conflict), "{intent}");
    }
    assert_eq!(topics(&root.plan(&write("production", json!({"k": 4}))).await), [""; 0]);

    // The warning needs no `force`, and both the reviewer and the history have it once.
    let id = User::new(&node, "ci", "read propose", "production").await.propose(&edit).await;
    let review = root.plan(&json!({"proposal": {"namespace": "*", "id": id}})).await;
    assert_eq!(overrides(&review), overrides(&conflict));
    root.decide(&id, "approve").await.expect(200);
    let revision = root.get("configs/team/k?env=production").await["revision"].take();
    assert_eq!(overrides(&root.plan(&json!({"revision": revision})).await), overrides(&conflict));
    assert_eq!(topics(&root.plan(&write("production", json!({"k": 6}))).await), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hotfix_that_staging_adopted_is_routine_but_still_has_a_warning() {
    let node = secured().await;
    let root = admin(&node);
    with_hotfix(&node, "production", json!(4)).await;
    root.write("staging", json!({"k": 4})).await;
    root.write("staging", json!({"k": 5})).await;
    assert_eq!(topics(&root.bypass(&promotion()).await["plan"]), ["warning override k"]);

    // A promotion is the usual path, even with a bypass.
    root.write("staging", json!({"k": 6})).await;
    assert_eq!(topics(&root.plan(&promotion()).await), [""; 0]);
    let edit = root.plan(&write("production", json!({"k": 7}))).await;
    assert_eq!(topics(&edit), ["warning override k"]);

    // A rollback with a bypass is a hotfix, even if it restores a promoted value.
    root.bypass(&promotion()).await;
    root.bypass(&undo("k")).await;
    root.write("staging", json!({"k": 8})).await;
    assert_eq!(topics(&root.plan(&promotion()).await), ["warning override k"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hotfix_in_base_matters_only_to_writes_that_reach_production() {
    let node = secured().await;
    let root = admin(&node);
    with_hotfix(&node, "base", json!(4)).await;
    root.write("staging", json!({"k": 5})).await;
    assert_contains(
        &overrides(&root.plan(&promotion()).await)[0],
        "overrides the value that is set in base",
    );
    let trial = root.plan(&write("development", json!({"k": 5}))).await;
    assert_eq!(topics(&trial), ["warning expected k"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletion_is_a_hotfix_too() {
    let node = secured().await;
    with_hotfix(&node, "production", Value::Null).await;
    let plan = admin(&node).plan(&write("production", json!({"k": 3}))).await;
    assert_contains(&overrides(&plan)[0], "was deleted from production by");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_way_to_bring_back_a_deleted_key_has_a_warning() {
    let node = secured().await;
    let root = admin(&node);
    root.write("base", json!({"in-base": 1, "inherited": 0})).await;
    root.write("production", json!({"own": 1, "inherited": 1})).await;
    root.protect("production").await;
    root.bypass(&write("base", json!({"in-base": null}))).await;
    root.bypass(&write("production", json!({"own": null, "inherited": null}))).await;
    let request = json!({"value": 5, "steps": [10]});
    let start =
        json!({"namespace": "team", "env": "production", "key": "inherited", "request": request});
    for (intent, environment) in [
        (write("production", json!({"in-base": 2})), "base"),
        (write("base", json!({"own": 2})), "production"),
        (json!({"start_rollout": start}), "production"),
    ] {
        let warnings = overrides(&root.plan(&intent).await).concat();
        assert_contains(&warnings, &format!("was deleted from {environment} by"));
    }
    assert_eq!(overrides(&root.plan(&write("staging", json!({"in-base": 2}))).await), [""; 0]);

    // An undo restores the deletion as a hotfix.
    root.bypass(&write("production", json!({"own": 3}))).await;
    root.bypass(&undo("own")).await;
    let plan = root.plan(&write("production", json!({"own": 4}))).await;
    assert_contains(&overrides(&plan).concat(), "was deleted from production by");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conflict_with_a_rollout_does_not_hide_a_hotfix() {
    let node = secured().await;
    let root = admin(&node);
    root.write("base", json!({"k": 1})).await;
    root.write("production", json!({"k": 2})).await;
    root.start("k", "production").await;
    root.protect("production").await;
    root.bypass(&write("production", json!({"k": null}))).await;
    root.write("staging", json!({"k": 6})).await;
    let messages = overrides(&root.plan(&promotion()).await);
    assert_eq!(messages.len(), 2, "{messages:?}");
    assert_contains(&messages[0], "interrupts rollout");
    assert_contains(&messages[1], "was deleted from production by");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_hotfix_of_a_key_has_one_notice() {
    let node = secured().await;
    let root = admin(&node);
    with_hotfix(&node, "production", Value::Null).await;
    root.bypass(&write("base", json!({"k": 4}))).await;
    let edit = write("production", json!({"k": 5}));
    let id = User::new(&node, "ci", "read propose", "production").await.propose(&edit).await;
    for intent in [edit, promotion(), json!({"proposal": {"namespace": "*", "id": id}})] {
        let messages = overrides(&root.plan(&intent).await);
        assert_eq!(messages.len(), 2, "{intent}: {messages:?}");
        assert_contains(&messages.concat(), "deleted");
        assert_contains(&messages.concat(), "set in base");
    }
}
