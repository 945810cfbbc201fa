//! Checks that a read replica's clock doesn't count toward the cluster time.

use jiff::Timestamp;

use llm_config_tests::{Clock, Cluster, Node, finish, wait_until};

/// Returns whether the node reports that its own clock is wrong.
fn reports_clock(node: &Node) -> Option<bool> {
    node.metric("llm_config_clock_ahead_seconds").map(|seconds| seconds != 0.0)
}

#[test]
fn read_replica_does_not_break_a_tie_between_two_voters() {
    let mut cluster = Cluster::started(3);
    wait_until("node 3 is a read replica", || {
        finish(cluster.cli().args(["cluster", "demote", "3", "--read-replica"])).0 == Some(0)
    });
    cluster.nodes.iter_mut().for_each(Node::kill);
    Clock::of(&mut cluster.nodes[0]).set_hours_ahead(2);
    Clock::of(&mut cluster.nodes[2]).set_hours_ahead(2);
    cluster.serve();

    // Without a majority, the voters use the earlier of their two clocks.
    let [skewed, correct, _] = &cluster.nodes[..] else { unreachable!() };
    wait_until("only the fast voter reports its clock", || {
        reports_clock(skewed) == Some(true) && reports_clock(correct) == Some(false)
    });
    let reply = skewed.request_with_retry("PUT", "/api/v1/configs/test/key", r#"{"value":1}"#);
    let written_at: Timestamp = reply.json()["updated_at"].as_str().unwrap().parse().unwrap();
    let skew_seconds = written_at.as_second().abs_diff(Timestamp::now().as_second());
    assert!(skew_seconds < 3_600, "{written_at}");
}
