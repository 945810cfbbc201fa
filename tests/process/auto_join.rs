//! Tests for automatic membership: bootstrap, joins, retirement and delayed shutdown.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use llm_config_tests::{
    Cluster, Node, assert_contains, finish, http_with, server, succeed, wait_for, wait_until,
};
use serde_json::json;

const JOIN_TOKEN: &str = "join-token-0123456789-0123456789-0123456789";
const ADMIN_TOKEN: &str = "admin-token-0123456789-0123456789-0123456789";

pub(super) fn file(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.dir.path().join(name)
}

pub(super) fn urls(nodes: &[Node]) -> String {
    nodes.iter().map(|node| format!("http://{}", node.ports.http)).collect::<Vec<_>>().join(",")
}

/// Creates nodes that join automatically, without starting them.
pub(super) fn waiting_nodes(size: u64) -> Cluster {
    let mut cluster = Cluster::new(size);
    fs::write(file(&cluster, "join-token"), format!("\u{feff}{JOIN_TOKEN}\r\n")).unwrap();
    let join = urls(&cluster.nodes);
    let args = vec![
        format!("--join-token-file={}", file(&cluster, "join-token").display()),
        format!("--retired-members-file={}", file(&cluster, "retired").display()),
        "--shutdown-quorum-wait=1h".to_owned(),
    ];
    for node in &mut cluster.nodes {
        (node.join, node.extra_args) = (join.clone(), args.clone());
    }
    cluster
}

pub(super) fn bootstrap(nodes: &[Node]) -> Command {
    let mut command = server();
    command.args(["bootstrap", "--join", &urls(nodes)]);
    command
}

pub(super) fn started(size: u64) -> Cluster {
    let mut cluster = waiting_nodes(size);
    cluster.nodes.iter_mut().for_each(Node::start);
    assert_contains(&succeed(&mut bootstrap(&cluster.nodes)), "created cluster");
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
    cluster
}

pub(super) fn wait_for_voters(node: &Node, expected: &[u64]) {
    wait_for(&format!("the members are the voters {expected:?}"), || {
        let members = node.cluster()?["members"].as_array()?.clone();
        let ids: Vec<_> = members.iter().filter_map(|member| member["id"].as_u64()).collect();
        (ids == expected && members.iter().all(|member| member["role"] != "learner")).then_some(())
    });
}

pub(super) fn wipe(node: &mut Node) {
    node.kill();
    fs::remove_dir_all(&node.data_dir).unwrap();
}

pub(super) fn wait_for_reason(node: &Node, text: &str) {
    wait_until(&format!("node {} reports {text:?}", node.id), || {
        node.get("/health").is_some_and(|reply| reply.status == 503 && reply.body.contains(text))
    });
    assert_eq!(node.get("/health/ready").unwrap().status, 503);
}

fn retire(cluster: &Cluster, nodes: &[Node]) {
    let lines: Vec<_> = nodes.iter().map(|node| node.ports.raft.to_string()).collect();
    fs::write(file(cluster, "retired"), lines.join("\n")).unwrap();
}

#[test]
fn replaces_lost_disk_and_audits_each_change() {
    let mut cluster = started(3);
    wait_for_voters(&cluster.nodes[0], &[1, 2, 3]);
    cluster.nodes[0].put_with_retry("before", "1");
    assert_contains(&succeed(&mut bootstrap(&cluster.nodes)), "already exists");

    wipe(&mut cluster.nodes[0]);
    cluster.nodes[0].serve();
    wait_for_voters(&cluster.nodes[0], &[2, 3, 101]);
    cluster.nodes[0].wait_for_value("before", json!(1));
    let audit = wait_for("the audit log", || {
        cluster.nodes[0].get_ok("/api/v1/audit?actor=join-token&limit=100")
    });
    let records = audit.json()["items"].as_array().unwrap().clone();
    for (kind, detail) in [("remove", "node 1"), ("add", "node 101 at"), ("promote", "node 101")] {
        let is_match = |record: &serde_json::Value| {
            record["type"].as_str().unwrap().ends_with(kind)
                && record["detail"].as_str().unwrap().starts_with(detail)
        };
        assert!(records.iter().any(is_match), "no {kind} in {}", audit.body);
    }

    // The ID on the disk wins over --node-id, and a manual demotion survives a restart.
    cluster.nodes[1].request_with_retry("POST", "/api/v1/cluster/members/101/demote", "{}");
    cluster.nodes[0].stop();
    cluster.nodes[0].serve();
    assert_eq!(cluster.nodes[0].member(101).unwrap()["role"], "learner");
}

#[test]
fn empty_disks_wait_without_quorum() {
    let mut cluster = started(3);
    wait_for_voters(&cluster.nodes[0], &[1, 2, 3]);
    cluster.nodes[0].kill();
    cluster.nodes[1..].iter_mut().for_each(wipe);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    wait_for_reason(&cluster.nodes[1], "data directory is empty");
    let (code, _, error) = finish(bootstrap(&cluster.nodes).arg("--timeout=1s"));
    assert_eq!(code, Some(1));
    assert_contains(&error, &format!("timed out waiting for {}", urls(&cluster.nodes[..1])));

    cluster.nodes[0].start();
    wait_for_reason(&cluster.nodes[1], "majority of voters");
    assert_contains(&succeed(&mut bootstrap(&cluster.nodes)), "already exists");
    assert!(!cluster.nodes[1].data_dir.join("identity").exists());
    cluster.nodes[1].stop();
}

#[test]
fn first_node_is_not_ready_until_second_voter_joins() {
    let mut cluster = waiting_nodes(2);
    let wrong = file(&cluster, "wrong-token");
    fs::write(&wrong, ADMIN_TOKEN).unwrap();
    cluster.nodes[1].extra_args[0] = format!("--join-token-file={}", wrong.display());
    cluster.nodes.iter_mut().for_each(Node::start);
    succeed(&mut bootstrap(&cluster.nodes));
    wait_for_reason(&cluster.nodes[1], "invalid join token");
    wait_for_reason(&cluster.nodes[0], "waiting for a second node");
    assert!(!cluster.nodes[1].log().contains(ADMIN_TOKEN));

    cluster.nodes[1].kill();
    fs::write(&wrong, JOIN_TOKEN).unwrap();
    cluster.nodes[1].serve();
    cluster.nodes[0].wait_ready();
}

#[test]
fn join_token_allows_nothing_else() {
    let mut cluster = waiting_nodes(1);
    let (admin, join) = (file(&cluster, "admin-token"), file(&cluster, "join-token"));
    fs::write(&admin, ADMIN_TOKEN).unwrap();
    cluster.nodes[0].auth = true;
    cluster.nodes[0].extra_args.push(format!("--bootstrap-token-file={}", admin.display()));
    cluster.nodes[0].start();
    let (code, _, error) =
        finish(bootstrap(&cluster.nodes).arg("--bootstrap-token-file").arg(&join));
    assert_eq!(code, Some(2), "{error}");
    succeed(bootstrap(&cluster.nodes).arg("--bootstrap-token-file").arg(&admin));
    cluster.nodes[0].wait_ready();

    let ports = &cluster.nodes[0].ports;
    let send = |token: &str, method, path, body: Option<&str>| {
        let header = format!("authorization: Bearer {token}");
        http_with(ports.http, method, path, &[&header], body).unwrap()
    };
    assert_eq!(send(JOIN_TOKEN, "GET", "/api/v1/cluster", None).status, 401);
    assert_eq!(send(JOIN_TOKEN, "DELETE", "/api/v1/cluster/members/1", None).status, 401);
    let join_at_used_address = |token, step| {
        let body = json!({
            "step": step, "node_id": 7, "incarnation": "disk",
            "raft": ports.raft, "http": ports.http, "grpc": ports.grpc,
        });
        send(token, "POST", "/internal/v1/join", Some(&body.to_string()))
    };
    assert_eq!(join_at_used_address(ADMIN_TOKEN, "claim").status, 401);
    assert_eq!(join_at_used_address(JOIN_TOKEN, "claim").json()["node_id"], 7);
    // A running member is not removed for a node that merely claims its address.
    assert_eq!(join_at_used_address(JOIN_TOKEN, "add").json()["code"], "MEMBERSHIP_CONFLICT");
}

#[test]
fn restores_backup_into_waiting_nodes() {
    let mut cluster = started(2);
    cluster.nodes[0].put_with_retry("before", "1");
    let (backup, corrupt) = (file(&cluster, "backup"), file(&cluster, "corrupt"));
    succeed(cluster.cli().args(["backup", "create"]).arg(&backup));
    let (code, _, error) = finish(bootstrap(&cluster.nodes).arg("--from").arg(&backup));
    assert_eq!(code, Some(1));
    assert_contains(&error, "nothing was restored");

    cluster.nodes.iter_mut().for_each(wipe);
    cluster.nodes.iter_mut().for_each(Node::start);
    let bytes = fs::read(&backup).unwrap();
    for length in [0, bytes.len() - 1] {
        fs::write(&corrupt, &bytes[..length]).unwrap();
        assert_eq!(finish(bootstrap(&cluster.nodes).arg("--from").arg(&corrupt)).0, Some(1));
    }
    succeed(bootstrap(&cluster.nodes).arg("--from").arg(&backup));
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
    cluster.nodes[1].wait_for_value("before", json!(1));
}

#[test]
fn restore_names_a_missing_master_key() {
    let mut cluster = waiting_nodes(1);
    let key = file(&cluster, "master-key");
    let backup = file(&cluster, "backup");
    llm_config_tests::write_master_key(&key, 1);
    cluster.nodes[0].extra_args.push(format!("--master-key-file={}", key.display()));
    cluster.nodes[0].start();
    succeed(&mut bootstrap(&cluster.nodes));
    cluster.nodes[0].wait_ready();
    succeed(cluster.cli().args(["set", "test", "key", "--string", "sk-1", "--secret"]));
    succeed(cluster.cli().args(["backup", "create"]).arg(&backup));

    for (seed, is_missing) in [(1, false), (2, true)] {
        wipe(&mut cluster.nodes[0]);
        fs::remove_file(&key).unwrap();
        llm_config_tests::write_master_key(&key, seed);
        cluster.nodes[0].start();
        let output = succeed(bootstrap(&cluster.nodes).arg("--from").arg(&backup));
        assert_eq!(output.contains("secrets need master key"), is_missing, "{output}");
    }
}

#[test]
fn scales_down_to_one_node_and_up_again() {
    let mut cluster = started(3);
    wait_for_voters(&cluster.nodes[0], &[1, 2, 3]);
    cluster.nodes[0].request_with_retry("POST", "/api/v1/cluster/transfer-leader", r#"{"to": 2}"#);
    cluster.nodes[2].stop();
    cluster.nodes[1].signal("TERM");
    cluster.nodes[1].wait_for_log("delaying shutdown");
    retire(&cluster, &cluster.nodes[1..]);
    cluster.nodes[1].expect_exit(0);
    wait_for_voters(&cluster.nodes[0], &[1]);
    cluster.nodes[0].put_with_retry("alone", "1");

    // The nodes rejoin although the file still lists them, because they are running.
    for node in &mut cluster.nodes[1..] {
        if !node.data_dir.join("removed").exists() {
            node.start();
            node.expect_exit(3);
        }
        node.serve();
    }
    wait_for_voters(&cluster.nodes[0], &[1, 102, 103]);
    cluster.nodes[2].wait_for_value("alone", json!(1));
}

#[test]
fn removed_node_keeps_its_data_from_another_cluster() {
    let mut cluster = started(2);
    cluster.nodes[0].request_with_retry("DELETE", "/api/v1/cluster/members/2", "");
    cluster.nodes[1].expect_exit(3);
    wipe(&mut cluster.nodes[0]);
    cluster.nodes[0].start();
    succeed(&mut bootstrap(&cluster.nodes[..1]));
    cluster.nodes[1].start();
    wait_for_reason(&cluster.nodes[1], "data belongs to cluster");
    assert!(cluster.nodes[1].data_dir.join("log").exists());
}

#[test]
fn delays_shutdown_until_quorum_is_safe() {
    let mut cluster = started(3);
    wait_for_voters(&cluster.nodes[0], &[1, 2, 3]);
    cluster.nodes[0].kill();
    cluster.nodes[2].signal("TERM");
    cluster.nodes[2].wait_for_log("delaying shutdown");
    cluster.nodes[1].put_with_retry("during", "1");
    assert!(cluster.nodes[2].running());
    cluster.nodes[0].serve();
    cluster.nodes[2].expect_exit(0);

    // Stopping every node doesn't wait for anything.
    cluster.nodes[..2].iter().for_each(|node| node.signal("TERM"));
    cluster.nodes[..2].iter_mut().for_each(|node| node.expect_exit(0));
}

#[test]
fn node_id_defaults_to_disk() {
    let mut cluster = Cluster::started(1);
    let node = &mut cluster.nodes[0];
    node.stop();
    let mut command = server();
    command.args(["serve", "--auth=off", "--data-dir"]).arg(&node.data_dir).args(node.ports.args());
    node.start_command(&mut command);
    node.wait_ready();
}
