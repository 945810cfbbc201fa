//! Tests which rollouts the overview shows, and how many it reads to find them.

use llm_config_service::RolloutAction::{Abort, Pause, Resume};
use llm_config_service::{StartRolloutRequest, Target};

use super::*;
use crate::support::rollouts::target;

fn entry(app: usize) -> Target {
    target(&format!("app-{app:02}"), "choice", "production")
}

async fn start(node: &Api, app: usize, every_seconds: Option<u64>) {
    node.set_value(Target { environment: "base".into(), ..entry(app) }, "\"old\"").await;
    let (target, value) = (entry(app), "\"new\"".into());
    let request = StartRolloutRequest { target, value, every_seconds, ..Default::default() };
    node.service.start_rollout(&node.context(), request).await.unwrap();
}

async fn start_timed(node: &Api, apps: std::ops::Range<usize>) {
    for app in apps {
        start(node, app, Some(3_600)).await;
    }
}

/// Returns the namespaces of the first paused rollout, if any, and of the first running rollout.
async fn most_urgent(node: &Api) -> Vec<String> {
    let overview = node.service.rollout_overview(&node.context(), 1).await.unwrap();
    let shown = overview.paused.iter().chain(&overview.running);
    shown.map(|status| status.address.namespace.to_string()).collect()
}

async fn overview_reads(node: &Api) -> u64 {
    let scans = || {
        let series = "storage_operation_duration_seconds_count{operation=\"scan\"} ";
        let count = |line: &str| line.strip_prefix(series)?.parse::<u64>().ok();
        node.metrics().lines().find_map(count).unwrap()
    };
    let before = scans();
    most_urgent(node).await;
    scans() - before
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_only_shown_and_changed_rollouts() {
    let node = single_node().await;
    start_timed(&node, 0..30).await;
    assert_eq!(overview_reads(&node).await, 31);
    assert_eq!(overview_reads(&node).await, 1);
    for namespace in ["app-07", "unrelated"] {
        node.set_value(target(namespace, "other", "base"), "1").await;
    }
    assert_eq!(overview_reads(&node).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn notices_pauses_that_do_not_write_to_the_rollout() {
    let node = single_node().await;
    start_timed(&node, 0..2).await;
    start(&node, 2, None).await;
    assert_eq!(most_urgent(&node).await, ["app-02"]);

    node.set_value(target("app-01", "choice", "base"), "\"fixed\"").await;
    assert_eq!(most_urgent(&node).await, ["app-01", "app-02"]);
    node.update_rollout(entry(1), Resume, true).await.unwrap();
    node.set_value(target("app-01", "option/fixed", "base"), "1").await;
    assert_eq!(most_urgent(&node).await, ["app-02"]);

    let schema = json!({"schema": {"x-entry": "option/"}});
    node.put("/api/v1/schemas/app-01/choice", schema).await.expect(201);
    assert_eq!(most_urgent(&node).await, ["app-01", "app-02"]);
    node.set_value(target("app-01", "option/new", "base"), "1").await;
    assert_eq!(most_urgent(&node).await, ["app-02"]);

    node.update_rollout(entry(2), Abort, false).await.unwrap();
    assert_eq!(most_urgent(&node).await, ["app-00"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_only_readable_rollouts() {
    let node = secured().await;
    start_timed(&node, 0..7).await;
    for app in 0..7 {
        node.update_rollout(entry(app), Pause, false).await.unwrap();
    }
    let page = User::signed_in(&node, ROOT).await.open("/console/").await;
    assert_contains(&page, "4 more paused rollouts");

    let (_, token) = node.make_token("viewer", json!({"namespaces": ["app-06"]})).await;
    let page = User::signed_in(&node, &token).await.open("/console/").await;
    assert_eq!(page.matches(">View rollout<").count(), 1);
    assert!(!page.contains("more paused") && !page.contains("app-00"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn guards_rollout_by_default_and_compares_the_variants() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.create("app/greeting", "base", json!("hello")).await;
    let page = user.open("/console/edit/app/greeting").await;
    let review = user.review(&page, &[("whole-text", "hi")]).await;
    let cleared = [("rollout-steps", "50, 5"), ("rollout-guarded", "")];
    let rejected = user.press(&review, "do=roll-out", &cleared).await.text();
    assert_contains(&rejected, r#"name="rollout-guarded" value="1">"#);
    let address = user.press(&review, "do=roll-out", &[]).await.header("location").to_owned();

    let outcomes = json!([{
        "namespace": "app", "environment": "base", "key": "greeting", "id": 1,
        "stable_uses": 200, "stable_failures": 3, "candidate_uses": 4,
    }]);
    let report = json!({"name": "web", "cluster": "", "revision": 0, "outcomes": outcomes});
    node.put("/api/v1/clients/app/web", report).await.expect(200);
    let with_evidence =
        async || Some(user.open(&address).await).filter(|page| page.contains("1.5%"));
    let page = wait_for("the evidence", with_evidence).await;
    contains_all(&page, &["Guarded: ", ">200<", "0.0%", "Waiting for 20 successful uses"]);
}
