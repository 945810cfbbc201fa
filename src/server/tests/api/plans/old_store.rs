//! Tests a quiet team's plans after another team has overflowed the change log.

use llm_config_domain::{Action, Grant, Namespace, Permissions, Scope, query, search};

use super::*;

async fn start(history_limit: u64) -> SingleNode {
    secured_with(|options| {
        options.history_limit = history_limit;
        options.tuning.change_log_entries_max = Some(100);
    })
    .await
}

/// Writes to another namespace until all earlier changes have left the change log.
async fn overflow(node: &Api) {
    let meta = || query::meta(&node.service.replica().view()).unwrap();
    let revision = meta().revision;
    let operation = json!({"op": "set", "namespace": "busy", "key": "k", "value": 1});
    wait_until("the change log overflows", async || {
        admin(node).post("txn", json!({"success": vec![&operation; 100]})).await.expect(200);
        meta().change_log_start > revision
    })
    .await;
}

fn promotion() -> Value {
    json!({"promote": {"namespace": "team", "from": "staging", "to": "production", "accept_routine": true}})
}

fn revert_to(point: &Value, keys: &[&str]) -> Value {
    json!({"revert_to": {"namespace": "team", "env": "production", "revision": point, "keys": keys}})
}

async fn abort_a_canary(user: &User<'_>, key: &str) {
    user.start(key, "production").await;
    user.post(&format!("rollouts/team/{key}/abort?env=production"), json!({})).await.expect(200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promotion_still_knows_what_was_withdrawn() {
    let node = start(100).await;
    let root = admin(&node);
    root.write("base", json!({"reverted": "good"})).await;
    root.write("staging", json!({"reverted": "bad", "deleted": 1})).await;
    let promoted = root.apply(&promotion(), json!({})).await.expect(200)["revision"].take();
    let revert = json!({"revert": {"revision": promoted, "keys": ["reverted"]}});
    root.apply(&revert, json!({})).await.expect(200);
    root.write("production", json!({"deleted": null})).await;
    root.write("base", json!({"aborted": "good"})).await;
    root.write("staging", json!({"aborted": "bad"})).await;
    abort_a_canary(&root, "aborted").await;

    let before = root.plan(&promotion()).await;
    assert_eq!(notices(&before, "conflict").as_array().unwrap().len(), 3, "{before}");
    overflow(&node).await;
    assert_eq!(root.plan(&promotion()).await["notices"], before["notices"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_secret_stays_a_secret_and_can_be_erased() {
    let node = start(100).await;
    let root = admin(&node);
    for key in ["recreated", "erased"] {
        root.put(key, "production", secret("old")).await.expect(201);
        root.write("production", json!({key: null})).await;
    }
    overflow(&node).await;

    let entry = root.put("recreated", "production", json!({"value": "new"})).await.expect(201);
    assert_eq!(entry["secret"], true);
    let erasure =
        root.post("configs/team/erased/erase?env=production", json!({"reason": "leaked"}));
    assert_eq!(erasure.await.expect(200)["versions"], 1);
    let path = "/api/v1/configs/team/erased?env=production&version=1&reveal=true";
    node.get_as(ROOT, path).await.expect(410);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_reverts_and_the_history_need_only_the_versions() {
    let node = start(100).await;
    let root = admin(&node);
    let good = json!({"a": 1, "b": 1, "removed": 1});
    root.write("production", good.clone()).await;
    abort_a_canary(&root, "a").await;
    let point = root.write("production", json!({"a": 1})).await;

    for is_to_point in [false, true] {
        let import = root.write("production", json!({"a": 2, "b": 2, "removed": null})).await;
        overflow(&node).await;
        let history = root.get(&format!("revisions/team?env=production&since={point}")).await;
        assert_eq!(
            (&history["items"][0]["revision"], &history["incomplete"]),
            (&import, &json!(false))
        );
        let by_revision = json!({"revert": {"revision": import}});
        let revert = if is_to_point { revert_to(&point, &[]) } else { by_revision };
        assert_eq!(root.plan(&revert).await["notices"], json!([]));
        root.apply(&revert, json!({})).await.expect(200);
        assert_eq!(root.served("production").await, good);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plans_say_when_their_history_was_cut() {
    let node = start(3).await;
    let root = admin(&node);
    root.write("staging", json!({"busy": "old"})).await;
    let point = root.write("production", json!({"quiet": 1, "busy": 1})).await;
    let import = root.write("production", json!({"quiet": 2, "busy": 2})).await;
    for value in 3..=5 {
        root.write("production", json!({"busy": value})).await;
    }
    overflow(&node).await;

    for intent in [promotion(), json!({"revert": {"revision": import}})] {
        let topics = column(&root.plan(&intent).await["notices"], "topic");
        assert!(topics.contains(&json!("incomplete")), "{intent}: {topics:?}");
    }

    // A purged entry only prevents reverting the keys that it might have been.
    root.write("production", json!({"purged": 1})).await;
    root.write("production", json!({"purged": null})).await;
    let last = root.write("production", json!({"added": 1})).await;
    root.post("admin/compact", json!({"revision": last})).await.expect(200);
    let is_purged = async || root.post("plan", revert_to(&point, &["added"])).await.status == 404;
    wait_until("the purge", is_purged).await;
    let problem = root.post("plan", revert_to(&point, &["purged"])).await.expect(404);
    assert_contains(detail(&problem), "history of purged doesn't reach back");
    assert_eq!(
        root.plan(&revert_to(&point, &["quiet"])).await["writes"].as_array().unwrap().len(),
        1
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recent_changes_do_not_need_the_change_log() {
    let node = start(100).await;
    let root = admin(&node);
    let created = root.write("production", json!({"a": 1, "b": 1})).await;
    let deleted = root.write("production", json!({"a": null})).await;
    overflow(&node).await;

    let recent = |namespaces: &[&str]| {
        let namespaces = namespaces.iter().map(|name| Namespace::parse(name).unwrap()).collect();
        let scope = Scope { namespaces, ..Scope::default() };
        let read = Grant { actions: vec![Action::Read], scope };
        let permissions = Permissions::new(vec![read], Scope::default());
        search::recent(&node.service.replica().view(), &permissions, 10).unwrap()
    };
    let team = recent(&["team"]);
    let revisions = team.revisions.iter().map(|(entry, others)| (json!(entry.revision), *others));
    assert_eq!(Vec::from_iter(revisions), [(deleted, 0), (created, 1)]);
    assert!(!team.is_incomplete && recent(&[]).is_incomplete);
}
