//! Tests undos after a job has written the same value more than once.

use super::*;

async fn set_each(user: &User<'_>, values: &[u64]) {
    for value in values {
        user.write("production", json!({"k": value})).await;
    }
}

async fn roll_back(user: &User<'_>) -> TestResponse {
    let rollback = json!({"namespace": "team", "env": "production", "key": "k", "previous": true});
    user.apply(&json!({"rollback": rollback}), json!({})).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollback_skips_repeats_and_withdraws_the_value() {
    let node = secured().await;
    let root = admin(&node);
    set_each(&root, &[1, 2, 2, 2]).await;
    roll_back(&root).await.expect(200);
    assert_eq!(root.served("production").await, json!({"k": 1}));

    assert_contains(detail(&roll_back(&root).await.expect(409)), "withdrawn");
    set_each(&root, &[1]).await;
    assert_contains(detail(&roll_back(&root).await.expect(409)), "withdrawn");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollback_undoes_a_repeated_first_override() {
    let node = secured().await;
    let root = admin(&node);
    root.write("base", json!({"k": 1})).await;
    set_each(&root, &[2, 2]).await;
    roll_back(&root).await.expect(200);
    assert_eq!(root.get("resolve/team?env=production").await["sources"]["k"], "base");
    assert_contains(detail(&roll_back(&root).await.expect(409)), "withdrawn");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_description_is_not_a_repeat() {
    let node = secured().await;
    let root = admin(&node);
    set_each(&root, &[1, 2]).await;
    root.put("k", "production", json!({"value": 2, "description": "d"})).await.expect(200);
    roll_back(&root).await.expect(200);
    assert_eq!(root.served("production").await, json!({"k": 2}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollback_of_a_repeated_secret_needs_the_version() {
    let node = secured().await;
    let root = admin(&node);
    for (value, status) in [("old", 201), ("new", 200), ("new", 200)] {
        root.put("k", "production", secret(value)).await.expect(status);
    }
    assert_contains(detail(&roll_back(&root).await.expect(409)), "earlier secret");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollback_fails_if_only_repeats_are_retained() {
    let node = secured_with(|options| options.history_limit = 2).await;
    let root = admin(&node);
    set_each(&root, &[1, 2, 2]).await;
    assert_contains(detail(&roll_back(&root).await.expect(404)), "no longer retained");

    let last = root.write("base", json!({"other": 1})).await;
    root.post("admin/compact", json!({"revision": last})).await.expect(200);
    assert_contains(detail(&roll_back(&root).await.expect(404)), "no longer retained");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revert_does_not_count_a_repeat_as_a_later_edit() {
    let node = secured().await;
    let root = admin(&node);
    set_each(&root, &[1]).await;
    let first = root.write("production", json!({"k": 2})).await;
    set_each(&root, &[2]).await;
    root.apply(&json!({"revert": {"revision": first}}), json!({})).await.expect(200);
    assert_eq!(root.served("production").await, json!({"k": 1}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeat_by_another_writer_is_not_a_retry() {
    let node = secured().await;
    let root = admin(&node);
    let pipeline = User::new(&node, "pipeline", "read write", "production").await;
    let cases = [
        (json!(1), "the last version that differs is 1; to restore it"),
        (Value::Null, "the last version that differs is 7, a deletion"),
    ];
    for (earlier, message) in cases {
        root.write("production", json!({"k": earlier})).await;
        set_each(&root, &[2]).await;
        set_each(&pipeline, &[2]).await;
        // The author's own repeat doesn't turn the pipeline's into a retry.
        set_each(&root, &[2, 2]).await;
        let notice = roll_back(&root).await.expect(200)["plan"]["notices"][0].take();
        assert_eq!(notice["topic"], "repeat");
        assert_contains(notice["message"].as_str().unwrap(), message);
        assert_eq!(root.served("production").await, json!({"k": 2}));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollback_keeps_an_override_that_another_writer_repeated() {
    let node = secured().await;
    let root = admin(&node);
    root.write("base", json!({"k": 1})).await;
    set_each(&root, &[2]).await;
    set_each(&User::new(&node, "pipeline", "read write", "production").await, &[2]).await;
    let applied = roll_back(&root).await.expect(200);
    assert_contains(&applied["plan"]["notices"].to_string(), "no retained version differs");
    assert_eq!(root.served("production").await, json!({"k": 2}));
}
