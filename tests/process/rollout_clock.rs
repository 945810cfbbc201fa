//! Checks that timed rollout steps follow the cluster's time, not the leader's clock.

use serde_json::json;

use llm_config_tests::{Clock, Cluster, wait_until};

#[test]
fn fast_clock_on_the_leader_does_not_shorten_steps() {
    let mut cluster = Cluster::new(3);
    let clock = Clock::of(&mut cluster.nodes[0]);
    cluster.serve();
    let node = &cluster.nodes[0];
    clock.set_days_ahead(1);
    wait_until("the clock skew", || node.metric("llm_config_clock_ahead_seconds") > Some(0.0));
    node.request_with_retry("POST", "/api/v1/cluster/transfer-leader", r#"{"to": 1}"#);

    for (key, every_seconds) in [("hourly", 3_600), ("quick", 1)] {
        node.put_with_retry(key, "1");
        let body = json!({"value": 2, "steps": [1, 100], "every_seconds": every_seconds});
        let path = format!("/api/v1/rollouts/test/{key}/start");
        node.request_with_retry("POST", &path, &body.to_string());
    }
    node.wait_for_value("quick", json!(2));
    assert_eq!(node.get("/api/v1/rollouts/test/hourly").unwrap().json()["percent"], 1.0);
}
