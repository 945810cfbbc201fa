//! Tests that votes move to standbys when voters stop or fail, and that they spread across zones.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use llm_config_tests::{
    Cluster, Node, assert_contains, finish, succeed, wait_until, write_master_key,
};
use serde_json::json;

use super::auto_join::{bootstrap, file, wait_for_voters, waiting_nodes};
use super::target_size::wait_for_state;

/// Creates nodes that stop as they do by default, without waiting for the quorum.
fn machines(count: u64, args: &[&str]) -> Cluster {
    let mut cluster = waiting_nodes(count);
    for node in &mut cluster.nodes {
        node.extra_args.retain(|arg| !arg.starts_with("--shutdown-quorum-wait"));
        node.extra_args.extend(args.iter().map(|arg| (*arg).to_owned()));
    }
    cluster
}

/// Bootstraps the first `voters` nodes, and starts the next one as a standby.
fn start(cluster: &mut Cluster, voters: usize, args: &[&str]) {
    cluster.nodes[..voters].iter_mut().for_each(Node::start);
    succeed(bootstrap(&cluster.nodes[..voters]).arg(format!("--voters={voters}")).args(args));
    cluster.nodes[..voters].iter_mut().for_each(Node::wait_ready);
    cluster.nodes[voters].serve();
}

fn voters(node: &Node) -> Vec<u64> {
    let status = node.cluster().unwrap_or_default();
    let members = status["members"].as_array().into_iter().flatten();
    members.filter(|it| it["role"] != "learner").filter_map(|it| it["id"].as_u64()).collect()
}

fn wait_for_votes(node: &Node, expected: &[u64]) {
    wait_until(&format!("the voters are {expected:?}"), || voters(node) == expected);
}

fn output(cluster: &Cluster, line: &str) -> String {
    finish(cluster.cli().args(line.split(' '))).1
}

#[test]
fn quorum_survives_replacing_every_machine() {
    // The timeout rules out a swap after the node has exited.
    let mut cluster = machines(6, &["--dead-voter-timeout=1h"]);
    start(&mut cluster, 3, &[]);
    for old in 0..3 {
        if old > 0 {
            cluster.nodes[old + 3].serve();
        }
        cluster.nodes[old].put_with_retry(&format!("key-{old}"), "1");
        cluster.nodes[old].stop();
        fs::remove_dir_all(&cluster.nodes[old].data_dir).unwrap();
    }
    let newest = &cluster.nodes[5];
    wait_for_votes(newest, &[4, 5, 6]);
    newest.put_with_retry("key-3", "1");
    (0..4).for_each(|number| newest.wait_for_value(&format!("key-{number}"), json!(1)));
    let audit = output(&cluster, "audit list --output json");
    assert_contains(&audit, "node 1 by node 4; node 1 becomes a standby");
}

#[test]
fn voter_with_wrong_master_key_hands_over() {
    let mut cluster = machines(4, &["--dead-voter-timeout=1h"]);
    let keys = [1, 2, 3, 4].map(|id| file(&cluster, &format!("key-{id}")));
    for (node, key) in cluster.nodes.iter_mut().zip(&keys) {
        write_master_key(key, 1);
        node.extra_args.push(format!("--master-key-file={}", key.display()));
    }
    start(&mut cluster, 3, &[]);
    cluster.nodes[0].kill();
    fs::remove_file(&keys[0]).unwrap();
    write_master_key(&keys[0], 2);
    cluster.nodes[0].serve();
    cluster.nodes[0].stop();
    wait_for_votes(&cluster.nodes[1], &[2, 3, 4]);
}

#[test]
fn sole_voter_hands_over_and_tells_its_watchers() {
    let mut cluster = machines(2, &[]);
    start(&mut cluster, 1, &[]);
    let address = cluster.nodes[0].ports.http;
    let mut watch = TcpStream::connect(address).unwrap();
    write!(watch, "GET /api/v1/watch?namespace=test HTTP/1.0\r\nHost: {address}\r\n\r\n").unwrap();
    let mut lines = BufReader::new(watch).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == "event: bookmark"));

    cluster.nodes[0].stop();
    assert!(lines.any(|line| line.ends_with(r#","members_changed":true}"#)));
    cluster.nodes[1].put_with_retry("after", "1");
    cluster.nodes[0].serve();
    wait_for_state(&cluster.nodes[1], 1, "standby");
    cluster.nodes[1].stop();
    cluster.nodes[0].put_with_retry("after", "2");
}

#[test]
fn all_nodes_stop_together_and_start_again() {
    let mut cluster = machines(4, &[]);
    start(&mut cluster, 3, &[]);
    for stops_during_handover in [true, false] {
        cluster.nodes[0].signal("TERM");
        if stops_during_handover {
            cluster.nodes[0].wait_for_log("handing this node's vote to a standby");
        }
        cluster.nodes[1..].iter().for_each(|node| node.signal("TERM"));
        cluster.nodes.iter_mut().for_each(|node| node.expect_exit(0));
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.nodes.iter_mut().for_each(Node::wait_ready);
        cluster.nodes[0].put_with_retry("after", "1");
        wait_until("there are three voters and a standby", || {
            let status = output(&cluster, "status");
            status.contains("current size 3") && status.contains("doesn't vote: standby")
        });
    }
}

#[test]
fn paused_voter_loses_its_vote_and_demoted_voter_stays_manual() {
    let mut cluster = machines(4, &["--vote-swap-delay=2s"]);
    start(&mut cluster, 3, &[]);
    cluster.nodes[2].kill();
    cluster.nodes[2].extra_args.push("--disk-reserve=1000000GiB".into());
    cluster.nodes[2].start();
    wait_for_state(&cluster.nodes[0], 3, "disk_full");
    wait_for_votes(&cluster.nodes[0], &[1, 2, 4]);

    cluster.nodes[3].wait_for_log("joined the cluster as a voter");
    cluster.nodes[0].request_with_retry("POST", "/api/v1/cluster/members/4/demote", "{}");
    wait_for_state(&cluster.nodes[0], 4, "manual");
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "only a debug server can block its state machine")]
fn stuck_voter_loses_its_vote_and_recovers_as_a_standby() {
    let mut cluster = machines(4, &["--vote-swap-delay=2s"]);
    let gate = file(&cluster, "gate");
    cluster.nodes[2].env.push(("LLM_CONFIG_TEST_APPLY_GATE", gate.display().to_string()));
    start(&mut cluster, 3, &[]);
    fs::write(&gate, "").unwrap();
    cluster.nodes[0].put_with_retry("missed", "1");
    wait_for_votes(&cluster.nodes[0], &[1, 2, 4]);

    fs::remove_file(&gate).unwrap();
    wait_for_state(&cluster.nodes[0], 3, "standby");
    cluster.nodes[2].wait_for_value("missed", json!(1));
}

#[test]
fn dead_standby_is_evicted_and_joins_again() {
    let mut cluster = machines(2, &["--dead-voter-timeout=1s"]);
    start(&mut cluster, 1, &[]);
    // A restarted leader only knows about the standby from the replicated state.
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[0].serve();
    wait_for_voters(&cluster.nodes[0], &[1]);
    wait_until("the eviction is recorded", || {
        output(&cluster, "audit list --output json").contains("node 2 joins again")
    });
    cluster.nodes[1].start();
    wait_for_state(&cluster.nodes[0], 102, "standby");
}

#[test]
fn survives_loss_of_any_zone_after_one_has_failed_and_returned() {
    let zones = ["a", "b", "c", "A"];
    let mut cluster = machines(4, &[]);
    for (node, zone) in cluster.nodes.iter_mut().zip(zones) {
        node.extra_args.push(format!("--zone={zone}"));
    }
    start(&mut cluster, 3, &[]);
    cluster.nodes[2].kill();
    wait_for_votes(&cluster.nodes[0], &[1, 2, 4]);
    cluster.nodes[2].serve();
    wait_until("`status` warns", || {
        output(&cluster, "status").contains("losing zone a would end the quorum")
    });

    let is_spread = |node: &Node| [vec![1, 2, 3], vec![2, 3, 4]].contains(&voters(node));
    // On a busy machine, one late ping restarts the 30 seconds for which node 3 must be steady.
    let deadline = Instant::now() + Duration::from_secs(180);
    while !cluster.nodes.iter().all(is_spread) {
        assert!(Instant::now() < deadline, "zone c didn't get its vote back");
        std::thread::sleep(Duration::from_millis(250));
    }
    wait_until("the warning is gone", || {
        let status = output(&cluster, "status");
        status.contains("node 3 in c") && status.contains("survives the loss of any one zone")
    });
    for (lost, survivor) in [(&[0, 3][..], 1), (&[1], 2), (&[2], 0)] {
        lost.iter().for_each(|index| cluster.nodes[*index].kill());
        cluster.nodes[survivor].put_with_retry("during", "1");
        lost.iter().for_each(|index| cluster.nodes[*index].serve());
    }
}
