//! Tests which replacements a promotion treats as routine.

use super::*;

/// A history, in which production ends up with the value 1, and whether replacing it is routine.
const HISTORIES: [(&str, bool); 21] = [
    ("staging 1; promote", true),
    ("production 1", false),
    ("staging 1; production 1", true),
    ("production 1; staging 1", true),
    ("base 1; production 1", true),
    ("staging 1; staging 2; production 1", false),
    ("base 1; staging 2; production 1", false),
    ("staging 1; canary 1; finish", true),
    ("canary 1; finish", false),
    // A canary or a proposal counts from its start.
    ("staging 1; canary 1; staging 2; finish", true),
    ("staging 1; staging 2; canary 1; finish", false),
    ("staging 1; propose 1; staging 2; approve", true),
    ("staging 1; propose 1; decline; staging 2; propose 1; approve", false),
    ("staging 1; propose-canary 1; staging 2; approve; finish", true),
    // A value that staging tried and undid doesn't count, whichever environment had it first.
    ("staging 2; production 1; staging 1; undo", false),
    ("staging 2; staging 1; production 1; undo", false),
    ("staging 1; staging 2; production 1; staging 1; undo", false),
    ("staging 2; production 1; staging 1; staging 3; restore 1", false),
    // These undos keep the value.
    ("production 1; staging 1; staging 2; undo", true),
    ("staging 1; staging 2; production 1; undo", true),
    ("staging 2; production 1; staging 1; undo; staging 1", true),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacement_is_routine_if_staging_has_served_the_value_since_and_kept_it() {
    let node = secured().await;
    let root = admin(&node);
    for (index, (history, is_routine)) in HISTORIES.into_iter().enumerate() {
        let key = format!("k{index}");
        let mut intent = promotion();
        intent["promote"]["keys"] = json!([key]);
        let steps = format!("base 0; {history}; staging 9");
        replay(&root, &key, &intent, &steps).await;

        assert_eq!(root.served("production").await[&key], 1, "{history}");
        let conflicts = Vec::from_iter((!is_routine).then(|| format!("conflict override {key}")));
        assert_eq!(topics(&root.plan(&intent).await), conflicts, "{history}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fix_that_was_copied_to_base_is_routine_once_staging_inherits_it() {
    let node = secured().await;
    let root = admin(&node);
    replay(&root, "k", &promotion(), "staging 5; production 1; base 1; base 2").await;
    assert_eq!(topics(&root.plan(&promotion()).await), ["conflict override k"]);
    root.write("staging", json!({"k": null})).await;
    assert_eq!(topics(&root.plan(&promotion()).await), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn canary_in_base_counts_from_its_start() {
    let node = secured().await;
    let root = admin(&node);
    replay(&root, "k", &promotion(), "base 0; staging 1").await;
    root.post("rollouts/team/k/start", json!({"value": 1, "steps": [50]})).await.expect(200);
    root.write("staging", json!({"k": 2})).await;
    root.post("rollouts/team/k/promote", json!({})).await.expect(200);
    assert_eq!(topics(&root.plan(&promotion()).await), [""; 0]);
}

async fn replay(root: &User<'_>, key: &str, promotion: &Value, steps: &str) {
    let rollout = async |action: &str, body: Value| {
        let path = format!("rollouts/team/{key}/{action}?env=production");
        let response = root.post(&path, body).await;
        assert!(response.status.is_success(), "{steps}: {}", response.text());
        response.json()
    };
    let roll_back = |version: Value| {
        let target = json!({"namespace": "team", "env": "staging", "key": key});
        json!({"rollback": merged(target, &version)})
    };
    let author =
        User::new(root.0, &format!("author-{key}"), "read propose", "base production").await;
    let mut proposal = Value::Null;
    for step in steps.split("; ") {
        let (action, value) = step.split_once(' ').unwrap_or((step, "0"));
        let value: u64 = value.parse().unwrap();
        let candidate = json!({"value": value, "steps": [50]});
        match action {
            "promote" => drop(root.apply(promotion, json!({})).await.expect(200)),
            "canary" => drop(rollout("start", candidate).await),
            "finish" => drop(rollout("promote", json!({})).await),
            "propose" => proposal = author.propose(&write("production", json!({key: value}))).await,
            "propose-canary" => {
                let path = format!("rollouts/team/{key}/start?env=production");
                let response = author.post(&path, merged(candidate, &json!({"propose": "why"})));
                proposal = response.await.json()["proposal"]["id"].take();
            }
            "approve" | "decline" => drop(root.decide(&proposal, action).await.expect(200)),
            "undo" | "restore" => {
                let version = if action == "undo" {
                    json!({"previous": true})
                } else {
                    json!({"version": value})
                };
                root.apply(&roll_back(version), json!({})).await.expect(200);
            }
            environment => drop(root.write(environment, json!({key: value})).await),
        }
    }
}
