//! Tests what happens to a proposed promotion when its source changes.

use super::*;

fn promotion(options: &Value) -> Value {
    let defaults =
        json!({"namespace": "team", "from": "staging", "to": "production", "accept_routine": true});
    json!({"promote": merged(defaults, options)})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promotion_supersedes_only_its_authors_overlapping_promotions() {
    let node = secured().await;
    let root = admin(&node);
    let ci = User::new(&node, "ci", "read propose", "base development staging production").await;
    root.write("base", json!({"k": 1, "other": 1})).await;
    root.write("staging", json!({"k": 2})).await;
    let everything = promotion(&json!({}));
    let first = ci.propose(&everything).await;
    assert_eq!(ci.propose(&everything).await, first);
    root.propose(&everything).await;
    ci.propose(&write("production", json!({"k": 3}))).await;
    root.write("staging", json!({"k": 1})).await;

    for (options, expected) in [
        (json!({"keys": ["k"]}), json!([first])),
        (json!({"prefix": "k"}), json!([first])),
        (json!({"keys": ["other"]}), json!([])),
        (json!({"prefix": "o"}), json!([])),
        (json!({"exclude": ["k"]}), json!([])),
        (json!({"from": "development"}), json!([])),
        (json!({"accept_routine": false}), json!([])),
    ] {
        assert_eq!(ci.plan(&promotion(&options)).await["supersedes"], expected, "{options}");
    }
    let applied = ci.apply(&everything, json!({"propose": "sync"})).await.expect(200);
    assert_eq!(applied["plan"]["supersedes"], json!([first]));
    let pending = column(&root.get("changes/team?env=production").await["items"], "id");
    assert_eq!(pending.len(), 2);
    assert!(!pending.contains(&first));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reviewer_who_can_read_the_source_sees_what_changed_there() {
    let node = secured().await;
    let root = admin(&node);
    let outsider = User::new(&node, "outsider", "read approve", "base production").await;
    root.write("staging", json!({"pruned": 1})).await;
    let prune = promotion(&json!({"prune": true}));
    root.apply(&prune, json!({})).await.expect(200);
    root.write("staging", json!({"deleted": 1, "edited": 1, "pruned": null, "same": 1})).await;
    let id = root.propose(&prune).await;
    let review = json!({"proposal": {"namespace": "*", "id": id}});
    assert_eq!(root.plan(&review).await["notices"], json!([]));
    let unchecked = outsider.plan(&review).await["notices"].take();
    assert_contains(&unchecked.to_string(), "requires the `read` permission");

    root.write("staging", json!({"deleted": null, "edited": 2, "pruned": 1, "same": 1})).await;
    let conflicts = notices(&root.plan(&review).await, "conflict");
    assert_eq!(conflicts, json!(["deleted", "edited", "pruned"]));
    assert_eq!(outsider.plan(&review).await["notices"], unchecked);

    outsider.decide(&id, "approve").await.expect(200);
    assert_eq!(notices(&root.plan(&review).await, "conflict"), json!([]));
}
