//! Tests for the target size, standbys, read replicas and the replacement of dead voters.

use std::fs;

use llm_config_tests::{
    Cluster, Node, assert_contains, finish, succeed, wait_until, write_master_key,
};
use serde_json::json;

use super::auto_join::{bootstrap, file, started, wait_for_reason, wait_for_voters, waiting_nodes};

/// Bootstraps the first `count` nodes, and leaves the others stopped.
fn start(cluster: &mut Cluster, count: usize, args: &[&str]) -> String {
    for node in &mut cluster.nodes {
        node.extra_args.push("--dead-voter-timeout=1s".into());
    }
    cluster.nodes[..count].iter_mut().for_each(Node::start);
    let output = succeed(bootstrap(&cluster.nodes[..count]).args(args));
    cluster.nodes[..count].iter_mut().for_each(Node::wait_ready);
    output
}

pub(super) fn wait_for_state(node: &Node, id: u64, state: &str) {
    wait_until(&format!("node {id} has the state {state}"), || {
        node.member(id).is_some_and(|member| member["learner_state"] == state)
    });
}

fn run(cluster: &Cluster, line: &str, code: i32) -> String {
    let (status, output, error) = finish(cluster.cli().args(line.split(' ')));
    assert_eq!(status, Some(code), "{line}: {error}");
    output + &error
}

#[test]
fn standby_replaces_dead_leader() {
    let mut cluster = waiting_nodes(4);
    start(&mut cluster, 3, &["--voters=3"]);
    cluster.nodes[3].serve();
    cluster.nodes[3].stop();
    cluster.nodes[3].serve();
    wait_for_state(&cluster.nodes[1], 4, "standby");
    assert_contains(&run(&cluster, "status", 0), "target size 3, current size 3");

    cluster.nodes[0].kill();
    wait_for_voters(&cluster.nodes[1], &[2, 3, 4]);
    assert_eq!(cluster.nodes[1].metric("llm_config_raft_target_voters"), Some(3.0));
    assert_contains(&run(&cluster, "audit list --output json", 0), "node 1 by node 4");
    cluster.nodes[1].kill();
    cluster.nodes[3].put_with_retry("after", "1");
}

#[test]
fn replaced_follower_returns_as_standby() {
    let mut cluster = waiting_nodes(4);
    start(&mut cluster, 3, &["--voters=3"]);
    cluster.nodes[2].kill();
    cluster.nodes[3].serve();
    wait_for_voters(&cluster.nodes[0], &[1, 2, 4]);
    wait_until("the replacement is recorded", || {
        run(&cluster, "audit list --output json", 0).contains("node 3 joins again")
    });
    cluster.nodes[2].start();
    wait_for_state(&cluster.nodes[0], 103, "standby");
}

#[test]
fn promotes_only_with_master_key_and_disk_space() {
    let mut cluster = waiting_nodes(2);
    let keys = [file(&cluster, "key-1"), file(&cluster, "key-2")];
    for ((node, key), seed) in cluster.nodes.iter_mut().zip(&keys).zip(1..) {
        write_master_key(key, seed);
        node.extra_args.push(format!("--master-key-file={}", key.display()));
    }
    start(&mut cluster, 1, &[]);
    cluster.nodes[1].start();
    wait_for_reason(&cluster.nodes[1], "missing the cluster's master key");
    assert_contains(&run(&cluster, "cluster list", 0), "node 2 doesn't vote: wrong_master_key");

    cluster.nodes[1].kill();
    fs::copy(&keys[0], &keys[1]).unwrap();
    cluster.nodes[1].extra_args.push("--disk-reserve=1000000GiB".into());
    cluster.nodes[1].start();
    wait_for_state(&cluster.nodes[0], 2, "disk_full");
    cluster.nodes[0].put_with_retry("during", "1");

    cluster.nodes[1].kill();
    cluster.nodes[1].extra_args.pop();
    cluster.nodes[1].serve();
    wait_for_voters(&cluster.nodes[0], &[1, 2]);
}

#[test]
fn leader_with_wrong_master_key_promotes_node_with_right_one() {
    let mut cluster = waiting_nodes(3);
    let keys = [file(&cluster, "key-1"), file(&cluster, "key-2"), file(&cluster, "key-3")];
    for (node, key) in cluster.nodes.iter_mut().zip(&keys) {
        write_master_key(key, 1);
        node.extra_args.push(format!("--master-key-file={}", key.display()));
    }
    start(&mut cluster, 2, &[]);
    cluster.nodes[0].kill();
    fs::remove_file(&keys[0]).unwrap();
    write_master_key(&keys[0], 2);
    cluster.nodes[0].serve();
    cluster.nodes[0].request_with_retry("POST", "/api/v1/cluster/transfer-leader", r#"{"to":1}"#);
    cluster.nodes[2].serve();
    wait_for_voters(&cluster.nodes[0], &[1, 2, 3]);
}

#[test]
fn resize_promotes_standbys_but_not_read_replicas() {
    let mut cluster = waiting_nodes(3);
    start(&mut cluster, 3, &["--voters=1"]);
    let first = &cluster.nodes[0];
    let wait_for_intended = |count| {
        wait_until("the metric is updated", || {
            first.metric("llm_config_raft_intended_learners") == Some(count)
        });
    };
    wait_for_intended(2.0);
    assert_contains(&run(&cluster, "cluster demote 2 --read-replica", 0), "is a read replica");
    assert_contains(&finish(cluster.cli().args(["cluster", "resize", "99"])).2, "at most 15");
    run(&cluster, "cluster resize 3", 0);
    cluster.nodes[2].wait_for_log("joined the cluster as a voter");
    cluster.nodes[1].wait_for_log("joined the cluster as a read replica");
    wait_for_intended(1.0);

    first.request_with_retry("POST", "/api/v1/cluster/members/2/promote", "{}");
    wait_until("the mark is cleared", || {
        run(&cluster, "audit list --output json", 0).contains("node 2 is no longer a read replica")
    });
    run(&cluster, "cluster demote 2", 0);
    wait_for_state(first, 2, "manual");
    assert!(!run(&cluster, "cluster resize 0", 0).contains("target size"));
}

#[test]
fn demoted_standby_is_never_promoted() {
    let mut cluster = waiting_nodes(2);
    start(&mut cluster, 2, &["--voters=1"]);
    cluster.nodes.iter().for_each(|node| wait_for_state(node, 2, "standby"));
    run(&cluster, "cluster demote 2", 0);
    cluster.nodes[1].wait_for_log("joined the cluster as a read replica");
    assert_contains(&run(&cluster, "cluster promote 2", 0), "run `llm-config cluster resize 2`");
}

#[test]
fn target_applies_to_old_backup() {
    let mut cluster = waiting_nodes(2);
    let backup = super::recorded::backup(6);
    let output = start(&mut cluster, 2, &["--voters=1", "--from", backup.to_str().unwrap()]);
    assert_contains(&output, "restored the backup of revision ");
    wait_for_state(&cluster.nodes[0], 2, "standby");
    assert_eq!(cluster.nodes[1].cluster().unwrap()["target_voters"], 1);
    wait_until("the target is stored", || {
        run(&cluster, "audit list --output json", 0).contains("target size 1")
    });
}

#[test]
fn rejoins_when_unmounted_volume_returns() {
    let mut cluster = started(3);
    let volume = file(&cluster, "volume");
    cluster.nodes[0].put_with_retry("before", "1");
    let node = &mut cluster.nodes[2];
    node.kill();
    fs::rename(&node.data_dir, &volume).unwrap();
    node.serve();
    wait_for_voters(node, &[1, 2, 103]);
    super::auto_join::wipe(node);
    fs::rename(&volume, &node.data_dir).unwrap();
    node.start();
    wait_for_voters(node, &[1, 2, 203]);
    node.wait_for_value("before", json!(1));
}
