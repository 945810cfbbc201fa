//! Tests what `/health`, the metrics and `status` say about problems that heartbeats don't reveal.

use std::fs;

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

#[test]
fn broken_configuration_file_degrades_the_node_without_being_quoted() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config.yaml");
    fs::write(&file, "log-level: info\n").unwrap();
    let cluster = Cluster::started_with(1, &["--config", file.to_str().unwrap()]);
    let node = &cluster.nodes[0];
    fs::write(&file, "hunter2: [\n").unwrap();
    wait_for_check(node, "restart", "degraded: don't restart any node: --config", 200);
    assert!(!node.get("/health").unwrap().json().to_string().contains("hunter2"));
    assert_eq!(node.metric("llm_config_restart_problems"), Some(1.0));
    assert!(node.get_ok("/health/ready").is_some());
    // The running node never reads this file, but its next start would.
    fs::write(&file, "master-key-file: /nonexistent/master-key\n").unwrap();
    wait_for_check(node, "restart", "--master-key-file /nonexistent/master-key", 200);
    fs::write(&file, "log-level: debug\n").unwrap();
    wait_for_check(node, "restart", "healthy", 200);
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
