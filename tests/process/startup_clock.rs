//! Checks a node that starts with a wrong clock while no majority of clocks can correct it.

use serde_json::Value;

use llm_config_tests::{Clock, Cluster, Node, wait_for, wait_until};

fn audit_records(node: &Node) -> Vec<Value> {
    let path = "/api/v1/audit?limit=100&consistency=linearizable";
    let page = wait_for("the audit log", || node.get_ok(path)).json();
    page["items"].as_array().unwrap().clone()
}

#[test]
fn leader_that_starts_with_a_fast_clock_keeps_the_audit_log() {
    let mut cluster = Cluster::started(3);
    let [skewed, correct, silent] = &mut cluster.nodes[..] else { unreachable!() };
    // Node 2 misses a write, so that only node 1 can win the next election.
    correct.kill();
    skewed.put_with_retry("before", "1");
    let records = audit_records(skewed);
    assert!(!records.is_empty());
    // Each round of pings now waits for node 3, so the election can end before the round does.
    silent.pause();
    skewed.kill();

    // This exceeds the default retention of the audit log.
    Clock::of(skewed).set_days_ahead(500);
    skewed.start();
    wait_for("node 1 starts", || skewed.get_ok("/health/live"));
    correct.start();
    skewed.put_with_retry("after", "2");

    let kept = audit_records(skewed);
    assert!(records.iter().all(|record| kept.contains(record)), "{records:?} became {kept:?}");
    wait_until("node 1 reports its clock", || {
        skewed.metric("llm_config_clock_ahead_seconds") > Some(0.0)
    });
}
