//! Tests reports that identify the rejected rollouts and the prompts that fail to render.

use llm_config_service::RolloutAction::Abort;
use llm_config_service::RolloutState::{Paused, Running};
use llm_config_service::{RolloutScheduler, StartRolloutRequest, Target};

use crate::support::rollouts::{HOUR, applied, target};
use crate::support::*;

async fn node() -> SingleNode {
    secured_with(|options| options.schedules_rollouts = false).await
}

/// Starts a timed rollout at 1%, and returns the item with which a client would reject it.
async fn start(node: &Api, target: &Target) -> Value {
    node.set_value(target.clone(), "1").await;
    let request = StartRolloutRequest {
        target: target.clone(),
        value: "2".into(),
        every_seconds: Some(HOUR.as_secs()),
        ..Default::default()
    };
    let id = applied(node.service.start_rollout(&node.context(), request).await.unwrap()).id;
    json!({
        "namespace": target.namespace, "environment": target.environment, "key": target.key,
        "id": id, "problem": "any wording",
    })
}

async fn report(node: &Api, layers: &str, fields: Value) -> TestResponse {
    let replica = node.service.replica();
    let revision = replica.view().revision().unwrap();
    let body = json!({"name": "laptop", "cluster": replica.cluster_id(), "revision": revision});
    let path = format!("/api/v1/clients/{layers}/1?env=production");
    node.put_as(ROOT, &path, &merged(body, &fields)).await
}

/// Runs a round in which every step is due, and returns whether each rollout was paused instead.
async fn are_paused(node: &Api, targets: &[Target]) -> Vec<bool> {
    node.run_round(&mut RolloutScheduler::default(), 2 * HOUR).await;
    let mut paused = Vec::new();
    for target in targets {
        let rollout = node.rollout(target, None).await;
        let progress = (rollout.state, rollout.percent.as_u64().unwrap());
        assert!([(Paused, 1), (Running, 10)].contains(&progress), "{target:?}: {progress:?}");
        paused.push(rollout.state == Paused);
    }
    paused
}

#[tokio::test(flavor = "multi_thread")]
async fn pauses_only_the_rejected_rollouts() {
    let (node, targets) = (node().await, ["a", "b", "c"].map(|key| target("app", key, "base")));
    let rejected = [start(&node, &targets[0]).await, start(&node, &targets[2]).await];
    start(&node, &targets[1]).await;
    report(&node, "app", json!({"rejected_rollouts": rejected})).await.expect(200);
    assert_eq!(are_paused(&node, &targets).await, [true, false, true]);
    assert_eq!(
        node.rollout(&targets[0], None).await.reason,
        "client laptop rejects any wording (credentials: bootstrap)"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn late_rejection_does_not_pause_the_next_rollout_of_its_key() {
    let (node, entry) = (node().await, target("app", "a", "production"));
    let rejected = start(&node, &entry).await;
    node.update_rollout(entry.clone(), Abort, false).await.unwrap();
    start(&node, &entry).await;
    report(&node, "app", json!({"rejected_rollouts": [rejected]})).await.expect(200);
    assert_eq!(are_paused(&node, &[entry]).await, [false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_list_confirms_no_rollout() {
    let (node, targets) = (node().await, ["a", "b"].map(|key| target("app", key, "base")));
    start(&node, &targets[0]).await;
    let rejected = vec![start(&node, &targets[1]).await; 65];
    report(&node, "app", json!({"rejected_rollouts": rejected})).await.expect(200);
    assert_eq!(are_paused(&node, &targets).await, [true, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn client_cannot_reject_a_rollout_that_it_does_not_read() {
    let node = node().await;
    for entry in [target("other", "a", "base"), target("app", "a", "staging")] {
        let fields = json!({"rejected_rollouts": [start(&node, &entry).await]});
        report(&node, "app", fields).await.problem(400, "INVALID_ARGUMENT");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_problems_neither_affect_nor_reach_other_tenants() {
    let (node, targets) = (node().await, ["t/a", "t/b"].map(|name| target(name, "k", "base")));
    start(&node, &targets[1]).await;
    let fields = json!({
        "rejected_rollouts": [start(&node, &targets[0]).await],
        "rejections": [{"tenant": "a", "problem": "rollout/k: any wording", "revision": 1}],
        "render_failures": [{"namespace": "t/c", "key": "p", "problem": "any wording"}],
    });
    report(&node, "t%2F*,shop", fields).await.expect(200);
    let all = node.get_as(ROOT, "/api/v1/clients").await.expect(200);
    assert_eq!(column(&all["items"][0]["render_failures"], "namespace"), ["t/c"]);
    let (_, token) = node.make_token("viewer", json!({"namespaces": ["t/b", "shop"]})).await;
    for namespace in ["t/b", "shop"] {
        let list = node.get_as(&token, &format!("/api/v1/clients?namespace={namespace}")).await;
        let item = list.expect(200)["items"][0].to_string();
        assert!(
            item.contains("shop") && !item.contains("t/a") && !item.contains("wording"),
            "{item}"
        );
    }
    assert_eq!(are_paused(&node, &targets).await, [true, false]);
    contains_all(&node.rollout(&targets[0], None).await.reason, &["laptop", "bootstrap"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn render_failure_is_listed_but_pauses_nothing() {
    let (node, entry) = (node().await, target("app", "p", "base"));
    start(&node, &entry).await;
    let failure = |key| json!({"namespace": "app", "key": key, "problem": "city has no value"});
    report(&node, "app", json!({"render_failures": [failure("p"), failure("")]})).await.expect(200);
    let list = node.get_as(ROOT, "/api/v1/clients").await.expect(200);
    assert_eq!(list["items"][0]["state"], "current");
    assert_eq!(list["items"][0]["render_failures"], json!([failure("p")]));
    assert_eq!(are_paused(&node, &[entry]).await, [false]);
}
