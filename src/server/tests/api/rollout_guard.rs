//! Tests guarded rollouts, with reports that are spread over the nodes as a load balancer would.

use llm_config_service::RolloutScheduler;

use crate::support::rollouts::HOUR;
use crate::support::*;

const ROLLOUT: &str = "/api/v1/rollouts/shop/model";

/// The uses and failures of the stable value, and those of the candidate.
type Counts = [u64; 4];
const GOOD: Counts = [100, 2, 10, 0];
const BAD: Counts = [100, 2, 10, 10];

struct World {
    cluster: Cluster,
    /// The environment of the rollout.
    environment: &'static str,
    /// The secret of a service token.
    service: String,
}

impl World {
    async fn start(environment: &'static str) -> Self {
        let cluster = secured_cluster_with(|options| options.schedules_rollouts = false).await;
        let leader = cluster.leader().await;
        leader
            .put_as(ROOT, "/api/v1/configs/shop/model", &json!({"value": "old"}))
            .await
            .expect(201);
        let (_, service) =
            leader.make_token("viewer", json!({"name": "shop", "service": true})).await;
        let world = Self { cluster, environment, service };
        let body =
            json!({"value": "new", "steps": [10, 100], "every_seconds": 60, "guarded": true});
        world.act("start", body).await.expect(200);
        world
    }

    async fn act(&self, action: &str, body: Value) -> TestResponse {
        let path = format!("{ROLLOUT}/{action}?env={}", self.environment);
        let response = self.cluster.leader().await.post_as(ROOT, &path, &body).await;
        self.catch_up().await;
        response
    }

    async fn catch_up(&self) {
        for node in &self.cluster.nodes {
            node.active_rollouts().await;
        }
    }

    /// Sends one report to each node.
    async fn report_as(&self, token: &str, environment: &str, counts: Counts) {
        for node in 0..3 {
            self.send(node, token, &format!("web?env={environment}"), counts, json!({})).await;
        }
    }

    async fn report(&self, counts: Counts) {
        self.report_as(&self.service, "production", counts).await;
    }

    async fn send(&self, node: usize, token: &str, client: &str, counts: Counts, more: Value) {
        let replica = self.cluster.nodes[node].service.replica();
        let outcomes = json!([{
            "namespace": "shop", "environment": self.environment, "key": "model", "id": 1,
            "stable_uses": counts[0], "stable_failures": counts[1],
            "candidate_uses": counts[2], "candidate_failures": counts[3],
        }]);
        let body = json!({
            "name": "web/pod", "cluster": replica.cluster_id(), "revision": replica.applied_revision(),
            "outcomes": outcomes,
        });
        let (path, body) = (format!("/api/v1/clients/shop/{client}"), merged(body, &more));
        let accepted = async || {
            let response = self.cluster.nodes[node].put_as(token, &path, &body).await;
            (response.status != 503).then(|| response.expect(200))
        };
        let response = wait_for("the node to accept a report", accepted).await;
        assert!(response["interval_ms"].as_u64().unwrap() <= 2_000, "{response}");
    }

    /// Runs the round of a new leader in which a step is due, and returns the rollout as a follower
    /// shows it.
    async fn after_round(&self) -> Value {
        let leader = self.cluster.leader().await;
        leader.run_round(&mut RolloutScheduler::default(), HOUR).await;
        self.catch_up().await;
        let path = format!("{ROLLOUT}?env={}", self.environment);
        self.cluster.others(leader)[0].get_as(ROOT, &path).await.expect(200)
    }

    async fn assert_waits_for(&self, text: &str) -> Value {
        let rollout = self.after_round().await;
        assert_eq!(rollout["state"], "running", "{rollout}");
        assert_contains(rollout["waiting_for"].as_str().unwrap_or_default(), text);
        rollout
    }

    async fn last_audit_comment(&self) -> String {
        let path = "/api/v1/audit?type=config.txn&limit=1";
        let page = self.cluster.leader().await.get_as(ROOT, path).await.expect(200);
        page["items"][0]["comment"].as_str().unwrap().to_owned()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_timed_step_needs_successful_uses() {
    let world = World::start("production").await;
    world.assert_waits_for("a service token (`token create --app`) in production").await;
    world.report([0; 4]).await;
    world.assert_waits_for("no application has reported `track` with model and a user").await;
    world.report([100, 0, 5, 1]).await;
    world.assert_waits_for("20 successful uses of the candidate at this step (12 so far)").await;

    // The counts are on the nodes, so a new leader has them.
    world.cluster.change_leader().await;
    world.report(GOOD).await;
    assert_eq!(world.after_round().await["percent"], 100.0);
    assert_contains(
        &world.last_audit_comment().await,
        "step 100 % after 3 of 45 candidate uses and 6 of 600 stable uses failed",
    );

    world.assert_waits_for("(0 so far)").await;
    world.report([0, 0, 10, 0]).await;
    let promoted = world.after_round().await;
    assert_eq!(promoted["state"], "promoted");
    assert_eq!(promoted["evidence"]["candidate_uses"], 75);
    let leader = world.cluster.leader().await;
    let entry = leader.get_as(ROOT, "/api/v1/configs/shop/model?env=production").await.expect(200);
    assert_eq!((&entry["value"], entry.get("rollout_guarded")), (&json!("new"), None));
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_candidate_is_aborted_even_while_paused() {
    let world = World::start("production").await;
    let paused = world.act("pause", json!({"comment": "lunch"})).await.expect(200);
    assert_eq!(paused["rollout"]["pause_kind"], "manual");
    assert_contains(&world.last_audit_comment().await, "paused (lunch)");
    let leader = world.cluster.leader().await.service.replica();
    let revision = leader.applied_revision();
    world.report(BAD).await;
    assert_eq!(leader.applied_revision(), revision);

    let rollout = world.after_round().await;
    let reason = "aborted by the guard: the candidate fails more often than the stable value; 30 of 30 \
        candidate uses and 6 of 300 stable uses failed";
    assert_eq!((&rollout["state"], &rollout["reason"]), (&json!("aborted"), &json!(reason)));
    assert_eq!(rollout["evidence"]["candidate_failures"], 30);
    assert_eq!(world.last_audit_comment().await, reason);

    // The same candidate starts without the old evidence, and reports about the old rollout don't count.
    world
        .act("start", json!({"value": "new", "every_seconds": 60, "guarded": true}))
        .await
        .expect(200);
    world.report(BAD).await;
    world.assert_waits_for("none so far").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_at_100_percent_only_delay_the_promotion() {
    let world = World::start("production").await;
    world.report(GOOD).await;
    assert_eq!(world.after_round().await["percent"], 100.0);
    world.report([0, 0, 100, 90]).await;
    world.assert_waits_for("the candidate to stop failing").await;
    assert_eq!(world.act("promote", json!({})).await.expect(200)["rollout"]["state"], "promoted");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_services_that_read_in_production_count() {
    let world = World::start("base").await;
    let (_, person) = world.cluster.leader().await.make_token("viewer", json!({})).await;
    world.catch_up().await;
    for counts in [GOOD, BAD] {
        world.report_as(&person, "production", counts).await;
        world.report_as(ROOT, "production", counts).await;
        world.report_as(&world.service, "staging", counts).await;
        world.report_as(&world.service, "base", counts).await;
        world.assert_waits_for("none so far").await;
    }
    world.report(BAD).await;
    assert_eq!(world.after_round().await["state"], "aborted");
}

#[tokio::test(flavor = "multi_thread")]
async fn any_service_counts_if_production_does_not_serve_the_rollout() {
    let world = World::start("staging").await;
    world.report_as(&world.service, "production", BAD).await;
    world.assert_waits_for("no running application").await;
    world.report_as(&world.service, "staging", BAD).await;
    assert_eq!(world.after_round().await["state"], "aborted");
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_holds_the_step_and_a_crash_loop_aborts() {
    let world = World::start("production").await;
    let crash = async |number: usize| {
        let client = format!("p{number}?env=production");
        world.send(1, &world.service, &client, [100, 0, 30, 0], json!({})).await;
        world.send(1, &world.service, &client, [0; 4], json!({"exit": "crash"})).await;
        // Reports have their age in milliseconds, and a replacement has to start after the crash.
        let crashed_at = std::time::Instant::now();
        wait_until("time to pass", async || crashed_at.elapsed() > Duration::from_millis(2)).await;
    };
    crash(0).await;
    let rollout = world.assert_waits_for("no process of web (token shop) dies").await;
    assert_eq!(rollout["evidence"]["crashes"], 1);
    crash(1).await;
    crash(2).await;
    let rollout = world.after_round().await;
    assert_eq!(rollout["state"], "aborted");
    assert_contains(
        rollout["reason"].as_str().unwrap(),
        "web (token shop) keeps dying: 3 processes",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn resume_can_overrule_a_token_for_the_rest_of_the_rollout() {
    let world = World::start("production").await;
    let leader = world.cluster.leader().await;
    let (id, notebook) = leader.make_token("viewer", json!({"service": true})).await;
    world.catch_up().await;
    let rollout =
        json!({"namespace": "shop", "environment": "production", "key": "model", "id": 1});
    let rejection = json!({"rejected_rollouts": [merged(rollout, &json!({"problem": "invalid"}))]});
    world.send(0, &notebook, "nb?env=production", [0; 4], rejection.clone()).await;
    assert_eq!(world.after_round().await["pause_kind"], "rejection");
    for body in [json!({"force": true}), json!({"ignored_tokens": ["shop"]})] {
        world.act("resume", body).await.problem(409, "ROLLOUT_CONFLICT");
    }
    world.act("abort", json!({"ignored_tokens": [id]})).await.problem(400, "INVALID_ARGUMENT");

    // Reviewers approved a rollout that its clients can stop.
    let policy = json!({"approvals": 1});
    leader.put_as(ROOT, "/api/v1/policies/shop?env=production", &policy).await.expect(204);
    let body = json!({"ignored_tokens": [id]});
    assert_contains(&world.act("resume", body.clone()).await.text(), "--bypass REASON");
    let headers = [
        ("authorization", &*format!("Bearer {ROOT}")),
        ("content-type", "application/json"),
        ("x-config-bypass", "idle notebook"),
    ];
    let path = format!("{ROLLOUT}/resume?env=production");
    leader.call(request(Method::POST, &path, &headers, &body.to_string())).await.expect(200);
    world.catch_up().await;

    world.send(0, &notebook, "nb?env=production", [0; 4], rejection).await;
    world.report(GOOD).await;
    let rollout = world.after_round().await;
    assert_eq!((&rollout["percent"], &rollout["ignored_tokens"]), (&json!(100.0), &json!([id])));

    // The application can have the same token as the notebook, and must keep its guard.
    world.report_as(&notebook, "production", BAD).await;
    assert_eq!(world.after_round().await["state"], "aborted");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_client_counts_without_authentication() {
    let node = single_node_with(|options| options.schedules_rollouts = false).await;
    node.create("shop/model", "base", json!("old")).await;
    node.post(&format!("{ROLLOUT}/start"), json!({"value": 2, "guarded": true})).await.expect(200);
    let resolved = node.get("/api/v1/resolve/shop?env=development").await.expect(200);
    assert_eq!(resolved["guarded_rollouts"], json!(["rollout/model"]));

    let outcomes = json!({"namespace": "shop", "environment": "base", "key": "model", "id": 1});
    let report = async |counts: Value| {
        let outcomes = [merged(outcomes.clone(), &counts)];
        let body = json!({"name": "a", "cluster": "", "revision": 0, "outcomes": outcomes});
        node.put("/api/v1/clients/shop/a?env=development", body).await
    };
    report(json!({"candidate_failures": 1})).await.problem(400, "INVALID_ARGUMENT");
    report(json!({"stable_uses": u64::MAX})).await.problem(400, "INVALID_ARGUMENT");
    report(json!({"stable_uses": 99, "candidate_uses": 10, "candidate_failures": 10}))
        .await
        .expect(200);
    node.run_round(&mut RolloutScheduler::default(), Duration::ZERO).await;
    assert_eq!(node.get(ROLLOUT).await.expect(200)["state"], "aborted");
}

#[tokio::test(flavor = "multi_thread")]
async fn start_needs_a_stable_value_to_compare_with() {
    let node = single_node().await;
    node.create("shop/model", "base", json!(1)).await;
    let body = json!({"value": 2, "guarded": true, "steps": [100]});
    let response = node.post(&format!("{ROLLOUT}/start"), body).await;
    assert_contains(&response.text(), "must start below 100");
    node.get(ROLLOUT).await.problem(404, "NOT_FOUND");
}
