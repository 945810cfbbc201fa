//! Tests reverts and the history of an environment.

use super::*;

fn revert(revision: &Value) -> Value {
    json!({"revert": {"revision": revision}})
}

fn revert_to(revision: &Value) -> Value {
    json!({"revert_to": {"namespace": "team", "env": "production", "revision": revision}})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revert_undoes_a_revision_but_no_later_edit() {
    let node = secured().await;
    let (root, on_call) =
        (admin(&node), User::new(&node, "on-call", "read rollback delete", "base").await);
    root.put("key", "base", secret("first")).await.expect(201);
    root.write("base", json!({"changed": 1, "deleted": 1})).await;
    let before = root.served("base").await;
    let bad =
        root.write("base", json!({"added": 2, "changed": 2, "deleted": null, "key": "x"})).await;
    let later = root.write("base", json!({"changed": 3})).await;

    let problem = on_call.apply(&revert(&bad), json!({})).await.problem(409, "VERSION_CONFLICT");
    assert_contains(detail(&problem), "changed: also undoes a later edit");
    on_call.apply(&revert(&later), json!({})).await.expect(200);
    assert!(
        !on_call.apply(&revert(&bad), json!({})).await.expect(200).to_string().contains("first")
    );
    assert_eq!(root.served("base").await, before);
    assert_eq!(column(&root.get("audit?type=config.rollback").await["items"], "actor").len(), 2);

    let hidden = root.write("production", json!({"changed": 4})).await;
    on_call.post("plan", revert(&hidden)).await.expect(403);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revert_to_a_point_changes_only_that_environment() {
    let node = secured().await;
    let root = admin(&node);
    let point = root.write("base", json!({"a": 1, "b": 1, "c": 1})).await;
    root.write("base", json!({"a": 2, "new": 2})).await;
    root.write("production", json!({"b": 2, "new": 3})).await;
    root.start("c", "production").await;
    let staging = root.served("staging").await;

    assert_eq!(notices(&root.plan(&revert_to(&point)).await, "conflict"), json!(["new"]));
    root.apply(&revert_to(&point), json!({"force": true})).await.expect(200);
    assert_eq!(root.served("production").await, json!({"a": 1, "b": 1, "c": 1, "new": 2}));
    assert_eq!(root.served("staging").await, staging);
    root.post("plan", revert_to(&json!(999))).await.problem(400, "INVALID_ARGUMENT");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revert_fails_without_the_history() {
    for later in [[json!(2), json!(3)], [json!(2), Value::Null]] {
        let node = secured_with(|options| options.history_limit = 2).await;
        let root = admin(&node);
        let point = root.write("base", json!({"k": 1})).await;
        for value in later {
            root.write("base", json!({"k": value})).await;
        }
        let last = root.write("base", json!({"other": 1})).await;
        root.post("admin/compact", json!({"revision": last})).await.expect(200);
        let problem = root.apply(&revert_to(&point), json!({"force": true})).await.expect(404);
        assert_contains(detail(&problem), "doesn't reach back that far");
        root.post("plan", revert(&point)).await.problem(410, "REVISION_COMPACTED");
        assert_eq!(root.get("revisions/team").await["incomplete"], true);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_lists_what_the_environment_served() {
    let node = secured().await;
    let (root, reader) = (admin(&node), User::new(&node, "reader", "read", "production").await);
    let since = root.write("base", json!({"k": 100})).await;
    let inherited = root.write("base", json!({"k": 0})).await;
    let own = root.write("production", json!({"k": 1})).await;
    root.write("base", json!({"k": 2})).await;
    root.write("staging", json!({"k": 3})).await;

    let path = format!("revisions/team?env=production&since={since}&limit=1");
    let page = reader.get(&path).await;
    assert_eq!(column(&page["items"], "revision"), [own]);
    let page =
        reader.get(&format!("{path}&cursor={}", page["next_cursor"].as_str().unwrap())).await;
    assert_eq!(
        (column(&page["items"], "revision"), &page["next_cursor"]),
        (vec![inherited], &Value::Null)
    );
    let effect = &page["items"][0]["effects"][0];
    assert_eq!([&effect["before"]["entry"]["value"], &effect["after"]["entry"]["value"]], [100, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revert_selects_keys_with_their_rollouts() {
    let node = secured().await;
    let root = admin(&node);
    let point = root.write("production", json!({"a": 1, "b": 1})).await;
    let bad = root.write("production", json!({"a": 2, "b": 2})).await;
    root.start("b", "production").await;
    for (name, intent) in [("revert", revert(&bad)), ("revert_to", revert_to(&point))] {
        let with = |filter: Value| json!({name: merged(intent[name].clone(), &filter)});
        for (filter, expected) in
            [(json!({"keys": ["b"]}), &["b", "rollout/b"][..]), (json!({"exclude": ["b"]}), &["a"])]
        {
            let written = column(&root.plan(&with(filter)).await["writes"], "after");
            assert_eq!(column(&written.into(), "key"), expected);
        }
        root.post("plan", with(json!({"exclude": ["typo"]}))).await.problem(404, "NOT_FOUND");
    }
}

/// Stores the secret `key` in `env`, and returns a revert to that state after a deploy that rotates it.
async fn rotate_and_break(root: &User<'_>, env: &str) -> Value {
    root.put("key", env, secret("first")).await.expect(201);
    let point = root.write("production", json!({"model": "good"})).await;
    root.put("key", env, secret("second")).await.expect(200);
    root.write("production", json!({"model": "broken"})).await;
    revert_to(&point)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revert_to_a_point_skips_a_rotated_secret() {
    for env in ["production", "base"] {
        let node = secured().await;
        let root = admin(&node);
        let intent = rotate_and_break(&root, env).await;
        let plan = root.plan(&intent).await;
        assert_eq!(
            [notices(&plan, "skipped"), notices(&plan, "conflict")],
            [json!(["key"]), json!([])]
        );

        // Accepting the conflicts of a reviewed plan must not restore what that plan skipped.
        let reviewed = json!({"force": true, "fingerprint": plan["fingerprint"]});
        root.apply(&intent, reviewed).await.expect(200);
        assert_eq!(root.served("production").await, json!({"key": "second", "model": "good"}));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_force_restores_a_rotated_secret() {
    let node = secured().await;
    let root = admin(&node);
    let intent = rotate_and_break(&root, "production").await;
    let mut restoring = intent.clone();
    restoring["revert_to"]["restore_rotated"] = true.into();
    assert_contains(detail(&root.apply(&restoring, json!({})).await.expect(409)), "it was rotated");

    root.apply(&intent, json!({"force": true})).await.expect(200);
    assert_eq!(root.served("production").await, json!({"key": "first", "model": "good"}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_secret_is_restored_unless_it_was_rotated() {
    let node = secured().await;
    let root = admin(&node);
    root.put("kept", "production", secret("valid")).await.expect(201);
    let intent = rotate_and_break(&root, "production").await;
    root.write("production", json!({"key": null, "kept": null})).await;
    let plan = root.plan(&intent).await;
    assert_eq!(
        [notices(&plan, "conflict"), notices(&plan, "warning")],
        [json!(["key"]), json!(["kept"])]
    );
    root.apply(&intent, json!({})).await.expect(409);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposed_revert_tells_reviewers_about_a_skipped_secret() {
    let node = secured().await;
    let root = admin(&node);
    let intent = rotate_and_break(&root, "production").await;
    let id = root.propose(&intent).await;
    let review = root.plan(&json!({"proposal": {"namespace": "*", "id": id}})).await;
    assert_eq!(notices(&review, "skipped"), json!(["key"]));
}
