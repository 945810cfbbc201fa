//! Tests the pause for a client's prediction, which ends by itself once the prediction is withdrawn.

use llm_config_proto::v1::RejectedRollout;
use llm_config_service::RolloutAction::{Pause, Resume};
use llm_config_service::RolloutState::{Paused, Running};
use llm_config_service::{
    ReportRequest, RolloutScheduler, RolloutState, StartRolloutRequest, Target,
};

use crate::support::rollouts::{HOUR, target};
use crate::support::*;

#[derive(Clone, Copy, PartialEq)]
enum Says {
    Nothing,
    Predicted,
    Failed,
}

fn entry() -> Target {
    target("app", "greet", "production")
}

async fn start(node: &Api) {
    node.set_value(target("app", "greet", "base"), "\"old\"").await;
    let request = StartRolloutRequest {
        target: entry(),
        value: "\"new\"".into(),
        steps: vec![10.0, 100.0],
        every_seconds: Some(HOUR.as_secs()),
        ..Default::default()
    };
    node.service.start_rollout(&node.context(), request).await.unwrap();
}

async fn report(node: &Api, name: &str, says: Says) {
    let mut report = ReportRequest {
        namespace: "app".into(),
        environment: "production".into(),
        id: name.into(),
        name: name.into(),
        ..Default::default()
    };
    if says != Says::Nothing {
        report.rejected_rollouts.push(RejectedRollout {
            namespace: "app".into(),
            environment: "production".into(),
            key: "greet".into(),
            id: 1,
            problem: "rollout/greet: missing value for variable context".into(),
        });
    }
    if says == Says::Predicted {
        report.predicted_rejections.push(0);
    }
    node.report_now(report).await;
}

/// Runs the round of a new leader, in which no step is due.
async fn after_round(node: &Api) -> (RolloutState, String) {
    node.run_round(&mut RolloutScheduler::default(), Duration::ZERO).await;
    let rollout = node.rollout(&entry(), None).await;
    (rollout.state, rollout.reason)
}

async fn assert_paused(node: &Api, cause: &str) {
    let (state, reason) = after_round(node).await;
    assert_eq!(state, Paused);
    assert_contains(&reason, cause);
}

/// Returns a node whose rollout is held for the client `web`.
async fn held() -> SingleNode {
    let node = single_node_with(|options| options.schedules_rollouts = false).await;
    start(&node).await;
    report(&node, "web", Says::Predicted).await;
    assert_paused(&node, "client web rejects").await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn hold_ends_when_every_prediction_is_withdrawn() {
    let node = held().await;
    report(&node, "idle", Says::Predicted).await;
    let version = node.rollout(&entry(), None).await.version;
    node.run_round(&mut RolloutScheduler::default(), 100 * HOUR).await;
    assert_eq!(node.rollout(&entry(), None).await.version, version);

    report(&node, "web", Says::Nothing).await;
    assert_paused(&node, "client idle rejects").await;
    report(&node, "idle", Says::Nothing).await;
    assert_eq!(after_round(&node).await.0, Running);
}

#[tokio::test(flavor = "multi_thread")]
async fn hold_ends_when_the_withdrawal_reaches_another_node() {
    let cluster = Cluster::unscheduled().await;
    let leader = cluster.leader().await;
    start(leader).await;
    report(leader, "web", Says::Predicted).await;
    assert_paused(leader, "client web rejects").await;
    report(cluster.others(leader)[0], "web", Says::Nothing).await;
    wait_until("the hold to end", async || after_round(leader).await.0 == Running).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hold_ends_under_a_new_leader() {
    let cluster = Cluster::unscheduled().await;
    let old = cluster.leader().await;
    let scheduler = &mut RolloutScheduler::default();
    start(old).await;
    report(old, "web", Says::Predicted).await;
    wait_for("the hold", async || (after_round(old).await.0 == Paused).then_some(())).await;

    let leader = cluster.change_leader().await;
    leader.run_round(scheduler, Duration::ZERO).await;
    report(old, "web", Says::Nothing).await;
    let release = async || {
        leader.run_round(scheduler, Duration::ZERO).await;
        (leader.rollout(&entry(), None).await.state == Running).then_some(())
    };
    wait_for("the end of the hold", release).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn real_failure_outlasts_the_hold() {
    let node = held().await;
    report(&node, "digest", Says::Failed).await;
    assert_paused(&node, "client digest rejects").await;
    for client in ["web", "digest"] {
        report(&node, client, Says::Nothing).await;
    }
    assert_paused(&node, "client digest rejects").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_that_exits_during_a_hold_leaves_the_decision_to_a_user() {
    for (name, says) in [("web", Says::Predicted), ("job", Says::Predicted), ("job", Says::Failed)]
    {
        let node = held().await;
        report(&node, "web", Says::Nothing).await;
        report(&node, name, says).await;
        node.service.leave(&node.context(), name).await;
        for _ in 0..2 {
            assert_paused(&node, &format!("client {name} rejects")).await;
        }
        node.update_rollout(entry(), Resume, false).await.unwrap();
        assert_eq!(after_round(&node).await.0, Running);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_client_cannot_end_the_hold_of_a_missing_one() {
    let node = held().await;
    // A node that fails loses its reports without a trace, as this sequence does.
    report(&node, "web", Says::Nothing).await;
    node.service.leave(&node.context(), "web").await;
    report(&node, "other", Says::Nothing).await;
    assert_paused(&node, "client web rejects").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_pause_outlasts_the_hold() {
    let node = held().await;
    node.update_rollout(entry(), Pause, false).await.unwrap();
    report(&node, "web", Says::Nothing).await;
    assert_paused(&node, "paused by").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hotfix_outlasts_the_hold() {
    let node = held().await;
    node.set_value(target("app", "greet", "base"), "\"hotfix\"").await;
    report(&node, "web", Says::Nothing).await;
    assert_paused(&node, "the stable value changed in base").await;
    assert!(node.update_rollout(entry(), Resume, false).await.is_err());
}
