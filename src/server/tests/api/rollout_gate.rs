//! Tests how client reports hold back the steps of a rollout.

use llm_config_service::RolloutAction::{Abort, Advance, Pause, Promote, Resume};
use llm_config_service::RolloutState::{Paused, Promoted, Running};
use llm_config_service::error::ServiceError;
use llm_config_service::{
    DecideRequest, ReportRequest, RolloutAnswer, RolloutScheduler, RolloutState,
    StartRolloutRequest, Target, UpdateRolloutRequest,
};

use crate::support::rollouts::{HOUR, target};
use crate::support::*;

const PROBLEM: &str = "rollout/greet: /messages/0: city has no value";
/// The time within which every live client reports, even if it has to find another node.
const REPORT_TIME: Duration = Duration::from_secs(35);
const SECOND: Duration = Duration::from_secs(1);

fn entry(key: &str) -> Target {
    target("app", key, "production")
}

fn client(problem: &str) -> ReportRequest {
    ReportRequest {
        namespace: "app".into(),
        environment: "production".into(),
        id: "c1".into(),
        name: "checkout-7".into(),
        problem: problem.into(),
        ..Default::default()
    }
}

async fn unscheduled_node() -> SingleNode {
    single_node_with(|options| options.schedules_rollouts = false).await
}

/// Sets the stable value and starts a rollout with the steps 10%, 50% and 100%.
async fn start(node: &Api, key: &str, every: Duration) {
    node.set_value(entry(key), "\"old\"").await;
    let request = StartRolloutRequest {
        target: entry(key),
        value: "\"new\"".into(),
        steps: vec![10.0, 50.0, 100.0],
        every_seconds: Some(every.as_secs()),
        ..Default::default()
    };
    node.service.start_rollout(&node.context(), request).await.unwrap();
}

async fn progress(node: &Api, key: &str) -> (RolloutState, u64) {
    let rollout = node.rollout(&entry(key), None).await;
    (rollout.state, rollout.percent.as_u64().unwrap())
}

async fn reason(node: &Api, key: &str) -> String {
    node.rollout(&entry(key), None).await.reason
}

/// Runs rounds until the rollout of `greet` changes, since a slow peer can postpone a decision.
async fn next_progress(
    leader: &Api,
    scheduler: &mut RolloutScheduler,
    ahead: Duration,
) -> (RolloutState, u64) {
    let before = progress(leader, "greet").await;
    let round = async || {
        leader.run_round(scheduler, ahead).await;
        Some(progress(leader, "greet").await).filter(|after| *after != before)
    };
    wait_for("the scheduler to update the rollout", round).await
}

#[track_caller]
fn assert_conflict<T: std::fmt::Debug>(result: Result<T, ServiceError>, parts: &[&str]) {
    match result {
        Err(ServiceError::RolloutConflict { reason }) => contains_all(&reason, parts),
        other => panic!("expected a rollout conflict, found {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejection_reported_to_follower_pauses_before_step_is_due() {
    let cluster = Cluster::unscheduled().await;
    let (leader, scheduler) = (cluster.leader().await, &mut RolloutScheduler::default());
    start(leader, "greet", HOUR).await;
    leader.run_round(scheduler, Duration::ZERO).await;
    assert_eq!(progress(leader, "greet").await, (Running, 10));

    cluster.others(leader)[0].report_now(client(PROBLEM)).await;
    assert_eq!(next_progress(leader, scheduler, Duration::ZERO).await, (Paused, 10));
    assert_eq!(reason(leader, "greet").await, format!("client checkout-7 rejects {PROBLEM}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn new_leader_pauses_instead_of_taking_due_step() {
    let cluster = Cluster::unscheduled().await;
    let old = cluster.leader().await;
    start(old, "greet", HOUR).await;
    old.report_now(client(PROBLEM)).await;
    let (leader, scheduler) = (cluster.change_leader().await, &mut RolloutScheduler::default());
    assert_eq!(next_progress(leader, scheduler, 2 * HOUR).await, (Paused, 10));
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_steps_need_force_while_client_rejects() {
    let node = unscheduled_node().await;
    start(&node, "greet", HOUR).await;
    node.report_now(client(PROBLEM)).await;
    for action in [Advance, Promote] {
        let result = node.update_rollout(entry("greet"), action, false).await;
        assert_conflict(result, &["checkout-7", PROBLEM, "force"]);
    }
    assert_eq!(progress(&node, "greet").await, (Running, 10));
    for action in [Advance, Promote] {
        node.update_rollout(entry("greet"), action, true).await.unwrap();
    }
    assert_eq!(progress(&node, "greet").await, (Promoted, 50));
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_counts_running_and_paused_rollouts() {
    let (node, mut scheduler) = (unscheduled_node().await, RolloutScheduler::default());
    start(&node, "greet", HOUR).await;
    start(&node, "other", HOUR).await;
    let mut counts_after = async |action| {
        node.update_rollout(entry("greet"), action, false).await.unwrap();
        node.run_round(&mut scheduler, Duration::ZERO).await;
        let page = node.service.metrics().render().unwrap();
        let lines = page.lines().filter_map(|line| line.strip_prefix("llm_config_rollouts"));
        lines.collect::<String>()
    };
    assert_eq!(counts_after(Pause).await, r#"{state="paused"} 1{state="running"} 1"#);
    assert_eq!(counts_after(Abort).await, r#"{state="paused"} 0{state="running"} 1"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn resume_is_rejected_until_client_accepts() {
    let (node, scheduler) = (unscheduled_node().await, &mut RolloutScheduler::default());
    start(&node, "greet", HOUR).await;
    node.report_now(client(PROBLEM)).await;
    node.run_round(scheduler, Duration::ZERO).await;
    let update = |action| node.update_rollout(entry("greet"), action, false);
    assert_conflict(update(Resume).await, &["cannot resume", "checkout-7", PROBLEM]);

    node.report_now(client("")).await;
    node.run_round(scheduler, 2 * HOUR).await;
    assert_eq!(progress(&node, "greet").await, (Paused, 10));
    assert_conflict(update(Promote).await, &["is paused", "force"]);
    update(Resume).await.unwrap();
    node.run_round(scheduler, 2 * HOUR).await;
    assert_eq!(progress(&node, "greet").await, (Running, 50));
}

/// Reports a rejection and deregisters, like a short job.
async fn run_rejecting_job(node: &Api) {
    node.report_now(client(PROBLEM)).await;
    node.service.leave(&node.context(), "c1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn departed_client_pauses_once_across_leader_changes() {
    let cluster = Cluster::unscheduled().await;
    let first = cluster.leader().await;
    start(first, "greet", HOUR).await;
    run_rejecting_job(first).await;
    let leader = cluster.change_leader().await;
    let scheduler = &mut RolloutScheduler::default();
    assert_eq!(next_progress(leader, scheduler, Duration::ZERO).await, (Paused, 10));
    assert_eq!(reason(leader, "greet").await, format!("client checkout-7 rejects {PROBLEM}"));

    // Jobs keep running until the fix is deployed.
    run_rejecting_job(leader).await;
    leader.update_rollout(entry("greet"), Resume, false).await.unwrap();
    let leader = cluster.change_leader().await;
    let scheduler = &mut RolloutScheduler::default();
    assert_eq!(next_progress(leader, scheduler, 2 * HOUR).await, (Running, 50));

    run_rejecting_job(first).await;
    assert_eq!(next_progress(leader, scheduler, 2 * HOUR).await, (Paused, 50));
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_pause_does_not_hide_departed_rejection() {
    let node = unscheduled_node().await;
    let update = |action| node.update_rollout(entry("greet"), action, false);
    start(&node, "greet", HOUR).await;
    update(Pause).await.unwrap();
    run_rejecting_job(&node).await;
    update(Resume).await.unwrap();
    assert_conflict(update(Promote).await, &["checkout-7", PROBLEM]);
    node.run_round(&mut RolloutScheduler::default(), Duration::ZERO).await;
    assert_eq!(progress(&node, "greet").await, (Paused, 10));
    update(Resume).await.unwrap();
    update(Promote).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn departed_client_affects_no_other_rollout() {
    let node = unscheduled_node().await;
    for key in ["greet", "other"] {
        start(&node, key, HOUR).await;
    }
    run_rejecting_job(&node).await;
    node.update_rollout(entry("greet"), Abort, false).await.unwrap();
    start(&node, "greet", HOUR).await;
    node.run_round(&mut RolloutScheduler::default(), 2 * HOUR).await;
    for key in ["greet", "other"] {
        assert_eq!(progress(&node, key).await, (Running, 50));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_report_on_another_node_withdraws_rejection() {
    let cluster = Cluster::unscheduled().await;
    let (leader, scheduler) = (cluster.leader().await, &mut RolloutScheduler::default());
    start(leader, "greet", HOUR).await;
    cluster.others(leader)[0].report_now(client(PROBLEM)).await;
    assert_eq!(next_progress(leader, scheduler, Duration::ZERO).await, (Paused, 10));

    leader.report_now(client("")).await;
    leader.update_rollout(entry("greet"), Resume, false).await.unwrap();
    leader.run_round(scheduler, Duration::ZERO).await;
    assert_eq!(progress(leader, "greet").await, (Running, 10));
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_wait_for_clients_of_stopped_node() {
    for (reports_again, expected) in [(true, (Paused, 10)), (false, (Running, 50))] {
        let cluster = Cluster::unscheduled().await;
        let (leader, scheduler) = (cluster.leader().await, &mut RolloutScheduler::default());
        let followers = cluster.others(leader);
        start(leader, "greet", HOUR).await;
        followers[0].report_now(client(PROBLEM)).await;
        followers[0].stop().await;

        let due = 2 * HOUR;
        for ahead in [due, due + 10 * SECOND] {
            leader.run_round(scheduler, ahead).await;
            assert_eq!(progress(leader, "greet").await, (Running, 10));
        }
        if reports_again {
            followers[1].report_now(client(PROBLEM)).await;
        }
        assert_eq!(next_progress(leader, scheduler, due + REPORT_TIME).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn step_waits_until_clients_have_seen_candidate() {
    let (node, scheduler) = (unscheduled_node().await, &mut RolloutScheduler::default());
    node.report_now(client("")).await;
    start(&node, "greet", SECOND).await;
    node.run_round(scheduler, 2 * SECOND).await;
    assert_eq!(progress(&node, "greet").await, (Running, 10));
    node.report_now(client("")).await;
    node.run_round(scheduler, 2 * SECOND).await;
    assert_eq!(progress(&node, "greet").await, (Running, 50));

    // A client that stays silent has exited.
    start(&node, "model", SECOND).await;
    node.run_round(scheduler, REPORT_TIME + SECOND).await;
    assert_eq!(progress(&node, "model").await, (Running, 50));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejection_of_previous_rollout_does_not_pause_next() {
    let (node, scheduler) = (unscheduled_node().await, &mut RolloutScheduler::default());
    start(&node, "greet", HOUR).await;
    node.report_now(client(PROBLEM)).await;
    node.update_rollout(entry("greet"), Abort, false).await.unwrap();
    start(&node, "greet", HOUR).await;
    // The client may reject the new candidate too, so the step waits for its next report.
    for ahead in [Duration::ZERO, 2 * HOUR] {
        node.run_round(scheduler, ahead).await;
        assert_eq!(progress(&node, "greet").await, (Running, 10));
    }
    node.report_now(client("")).await;
    node.run_round(scheduler, 2 * HOUR).await;
    assert_eq!(progress(&node, "greet").await, (Running, 50));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejection_pauses_other_rollout_when_its_step_is_due() {
    let (node, scheduler) = (unscheduled_node().await, &mut RolloutScheduler::default());
    for key in ["greet", "greeting"] {
        start(&node, key, HOUR).await;
    }
    node.report_now(client(PROBLEM)).await;
    node.run_round(scheduler, Duration::ZERO).await;
    assert_eq!(progress(&node, "greet").await, (Paused, 10));
    assert_eq!(progress(&node, "greeting").await, (Running, 10));

    // The pause was a change, so the client reports again.
    node.report_now(client(PROBLEM)).await;
    node.run_round(scheduler, 2 * HOUR).await;
    assert_eq!(progress(&node, "greeting").await, (Paused, 10));
    contains_all(&reason(&node, "greeting").await, &[PROBLEM, "may also reject this candidate"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn ignores_clients_that_do_not_receive_candidate() {
    let (node, scheduler) = (unscheduled_node().await, &mut RolloutScheduler::default());
    start(&node, "greet", HOUR).await;
    node.set_value(target("team", "greet", "base"), "\"team\"").await;
    node.set_value(target("app", "greet", "edge"), "\"edge\"").await;
    for (namespace, environment) in
        [("team,app", "production"), ("app", "edge"), ("app", "staging"), ("shop", "production")]
    {
        let id = format!("{namespace} {environment}");
        let (namespace, environment) = (namespace.into(), environment.into());
        node.report_now(ReportRequest { id, namespace, environment, ..client(PROBLEM) }).await;
    }
    node.run_round(scheduler, 2 * HOUR).await;
    assert_eq!(progress(&node, "greet").await, (Running, 50));

    // Without its override, the client in edge inherits the rollout.
    node.delete("/api/v1/configs/app/greet?env=edge").await.expect(204);
    node.run_round(scheduler, 2 * HOUR).await;
    assert_eq!(progress(&node, "greet").await, (Paused, 50));
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_reason_omits_name_and_problem_of_layered_client() {
    let node = unscheduled_node().await;
    start(&node, "greet", HOUR).await;
    node.report_now(ReportRequest { namespace: "acme,app".into(), ..client(PROBLEM) }).await;
    node.run_round(&mut RolloutScheduler::default(), Duration::ZERO).await;
    let reason = reason(&node, "greet").await;
    contains_all(&reason, &["client c1 rejects", "llm-config clients"]);
    for private in ["checkout-7", "acme", "city"] {
        assert!(!reason.contains(private), "{reason}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_makes_promotion_proposal_outdated() {
    let node = unscheduled_node().await;
    let propose_then = async |key, action| {
        start(&node, key, HOUR).await;
        let propose = Some("evals pass".into());
        let request = UpdateRolloutRequest { target: entry(key), propose, ..Default::default() };
        let response = node.service.update_rollout(&node.context(), Promote, request).await;
        let RolloutAnswer::Proposed(proposal) = response.unwrap() else {
            panic!("expected a proposal")
        };
        node.update_rollout(entry(key), action, false).await.unwrap();
        let (change, decision) = (entry(proposal.id()), "approve".into());
        let approval = DecideRequest { change, decision, ..Default::default() };
        node.service.decide(&node.context(), approval).await
    };
    propose_then("model", Advance).await.unwrap();
    assert_eq!(progress(&node, "model").await, (Promoted, 50));
    let result = propose_then("greet", Pause).await;
    assert!(matches!(result, Err(ServiceError::Outdated { .. })), "{result:?}");
    assert_eq!(progress(&node, "greet").await, (Paused, 10));
}
