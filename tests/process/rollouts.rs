//! Checks that a rollout advances correctly across leader failovers.

use serde_json::{Value, json};

use llm_config_tests::{Cluster, Node, wait_for};

fn wait_for_step(node: &Node) {
    // Accept 404 as well, since the rollout entry is deleted after the last step.
    let path = "/api/v1/configs/test/rollout%2Fgreet?consistency=linearizable";
    let state = || node.get(path).filter(|reply| reply.status < 500);
    let before = wait_for("the rollout is readable", state).body;
    wait_for("the rollout advances", || state().filter(|reply| reply.body != before));
}

#[test]
fn each_step_runs_once_across_failovers() {
    let mut cluster = Cluster::started(3);
    cluster.nodes[0].put_with_retry("greet", "1");
    let steps: Vec<u64> = (1..=10).map(|step| step * 10).collect();
    let rollout = json!({"value": 2, "from": 1, "share": 10, "steps": steps, "every": 1});
    cluster.nodes[0].put_with_retry("rollout%2Fgreet", &rollout.to_string());
    wait_for_step(&cluster.nodes[0]);
    // After each restart, the next step waits for one client report interval.
    for _ in 0..2 {
        let leader = cluster.leader();
        cluster.nodes[leader].kill();
        cluster.nodes[leader].serve();
        wait_for_step(&cluster.nodes[leader]);
    }
    let node = &cluster.nodes[0];
    node.wait_for_value("greet", json!(2));
    assert_eq!(node.get("/api/v1/configs/test/greet").unwrap().json()["version"], 2);
    let history = node.get("/api/v1/configs/test/rollout%2Fgreet/history").unwrap().json();
    let versions = history["items"].as_array().unwrap();
    let percentages: Vec<_> =
        versions.iter().rev().map(|version| version["value"]["share"].clone()).collect();
    // The last version is the deletion of the rollout.
    let expected: Vec<_> = steps.iter().map(|step| json!(step)).chain([Value::Null]).collect();
    assert_eq!(percentages, expected);
}
