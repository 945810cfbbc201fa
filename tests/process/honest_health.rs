//! Tests what `/health`, the metrics and `status` say about problems that heartbeats don't reveal.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use llm_config_tests::{Cluster, Node, assert_contains, succeed, wait_until};

fn wait_for_check(node: &Node, name: &str, part: &str, status: u16) {
    wait_until(&format!("the {name} check of node {} says {part:?}", node.id), || {
        node.get("/health").is_some_and(|reply| {
            let message = reply.json()["checks"][name].to_string();
            message.contains(part) && reply.status == status
        })
    });
}

#[test]
fn stuck_follower_is_unready_and_stuck_cluster_has_no_quorum() {
    let gates = tempfile::tempdir().unwrap();
    let gate = |node: &Node| gates.path().join(node.id.to_string());
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        let mut command = node.command();
        command.arg("--request-timeout=2s").env("LLM_CONFIG_TEST_APPLY_GATE", gate(node));
        node.start_command(&mut command);
    }
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
    let index = cluster.leader();
    let [leader, stuck, other] = [0, 1, 2].map(|offset| &cluster.nodes[(index + offset) % 3]);
    let wait_for_status = |part: &str| {
        wait_until(part, || succeed(cluster.cli().arg("status")).contains(part));
    };

    fs::write(gate(stuck), "").unwrap();
    leader.put_with_retry("key", "1");
    wait_for_check(stuck, "raft", "this node is missing committed writes", 503);
    assert!(stuck.get_ok("/health/ready").is_none());
    assert!(stuck.metric("llm_config_raft_behind_seconds") > Some(0.0));
    wait_for_status("failure tolerance 0");

    other.wait_for_value("key", 1.into());
    for node in [leader, other] {
        fs::write(gate(node), "").unwrap();
    }
    wait_until("a write is pending", || leader.put("key", "2").is_some_and(|it| it.status == 504));
    wait_for_status("3 of 3 voters reachable, 2 needed: writes are stalled");
    wait_for_check(other, "raft", "writes are stalled", 503);
    assert_eq!(other.metric("llm_config_raft_has_quorum"), Some(0.0));
    wait_until("a current node stays ready", || other.get_ok("/health/ready").is_some());

    cluster.nodes.iter().for_each(|node| fs::remove_file(gate(node)).unwrap());
    wait_for_status("failure tolerance 1");
}

/// Returns the interfaces in which `node` claims to be part of a working cluster.
fn quorum_claims(node: &Node) -> Vec<&'static str> {
    let view = node.cluster().unwrap();
    let claims = [
        ("health", node.get("/health").unwrap().status == 200),
        ("readiness", node.get("/health/ready").unwrap().status == 200),
        ("quorum metric", node.metric("llm_config_raft_has_quorum").unwrap() > 0.0),
        ("leader metric", node.metric("llm_config_raft_has_leader").unwrap() > 0.0),
        ("has_quorum", view["has_quorum"] == true),
        ("leader_id", !view["leader_id"].is_null()),
        ("watch", accepts_watch(node)),
    ];
    claims.into_iter().filter(|(_, is_claimed)| *is_claimed).map(|(name, _)| name).collect()
}

fn accepts_watch(node: &Node) -> bool {
    let mut stream = TcpStream::connect(node.ports.http).unwrap();
    write!(stream, "GET /api/v1/watch HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
    BufReader::new(stream).lines().next().unwrap().unwrap().contains(" 200 ")
}

#[test]
fn minority_of_five_never_claims_a_quorum() {
    let mut cluster = Cluster::started(5);
    let index = cluster.leader();
    cluster.nodes.rotate_left(index);
    let mut learner = Node::joining(6, cluster.dir.path(), &cluster.nodes);
    learner.start();
    learner.wait_until_joinable();
    cluster.nodes[0].request_with_retry("POST", "/api/v1/cluster/members", &learner.description());
    learner.wait_ready();
    cluster.nodes[0].put_with_retry("key", "1");
    let index = cluster.leader();
    cluster.nodes.rotate_left(index);
    let (minority, majority) = cluster.nodes.split_at_mut(2);
    let [leader, follower] = minority else { unreachable!() };
    follower.wait_for_value("key", 1.into());

    majority.iter_mut().for_each(Node::kill);
    for node in [&*leader, &*follower, &learner] {
        wait_until("the node notices the loss", || quorum_claims(node).is_empty());
    }
    // The leader alternates between pausing its heartbeats and sending them, for 3.6 seconds each.
    let quorum_age = || leader.metric("llm_config_raft_quorum_ack_age_seconds").unwrap();
    let observe_two_phases = |nodes: [&Node; 2]| {
        let end = quorum_age() + 7.2;
        wait_until("heartbeats have paused and resumed", || {
            for node in nodes {
                assert_eq!(quorum_claims(node), [""; 0], "node {}", node.id);
            }
            quorum_age() > end
        });
    };
    observe_two_phases([follower, &learner]);

    // A restarted follower has never seen this leader with a quorum.
    follower.stop();
    follower.start();
    let cached_read = "/api/v1/configs/test/key?consistency=cached";
    wait_until("the follower serves cached reads", || follower.get_ok(cached_read).is_some());
    wait_until("the follower's state is old", || !accepts_watch(follower));
    observe_two_phases([follower, &learner]);

    majority[0].start();
    for node in [&*leader, &*follower, &learner] {
        wait_until("the node has a quorum again", || quorum_claims(node).len() == 7);
    }
}

#[test]
fn cluster_can_be_backed_up_after_every_directory_is_deleted() {
    for size in [1, 3] {
        let cluster = Cluster::started(size);
        cluster.nodes[0].put_with_retry("key", "1");
        for node in &cluster.nodes {
            wait_until("the directory is deleted", || fs::remove_dir_all(&node.data_dir).is_ok());
        }
        for node in &cluster.nodes {
            node.wait_for_log("may be the last copy");
            wait_for_check(node, "storage", "llm-config backup create", 503);
            assert_eq!(node.put("key", "2").unwrap().status, 503);
        }
        let store = tempfile::tempdir().unwrap();
        succeed(cluster.cli().args(["backup", "create", "--to"]).arg(store.path()));
        let list = succeed(cluster.cli().args(["backup", "list", "--from"]).arg(store.path()));
        assert_contains(&list, "-r1.backup");
    }
}

#[test]
fn cached_backup_works_after_an_election_without_directories() {
    let mut cluster = Cluster::started(3);
    cluster.nodes[0].put_with_retry("key", "1");
    for node in &cluster.nodes {
        node.wait_for_value("key", 1.into());
    }
    let leader = cluster.leader();
    for node in &cluster.nodes {
        wait_until("the directory is deleted", || fs::remove_dir_all(&node.data_dir).is_ok());
    }
    for node in &cluster.nodes {
        wait_for_check(node, "storage", "--consistency cached", 503);
    }
    let term = |node: &Node| node.cluster()?["term"].as_u64();
    let old_term = term(&cluster.nodes[leader]).unwrap();
    cluster.nodes.remove(leader).kill();
    wait_until("an election starts", || {
        cluster.nodes.iter().all(|node| term(node) > Some(old_term))
    });

    let store = tempfile::tempdir().unwrap();
    let create = ["backup", "create", "--consistency", "cached", "--to"];
    succeed(cluster.cli().args(create).arg(store.path()));
    let list = succeed(cluster.cli().args(["backup", "list", "--from"]).arg(store.path()));
    assert_contains(&list, "-r1.backup");
}
