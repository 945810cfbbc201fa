//! Tests that clusters never mix, even if they share addresses, a join token or a backup.

use std::path::PathBuf;
use std::process::Command;

use llm_config_tests::{Cluster, Node, assert_contains, finish, succeed, wait_until};
use serde_json::json;

use super::auto_join::{
    bootstrap, file, started, urls, wait_for_reason, wait_for_voters, waiting_nodes, wipe,
};

/// Returns three nodes where `key` is 2, and a backup where it is 1.
fn source_with_backup() -> (Cluster, PathBuf) {
    let cluster = started(3);
    wait_for_voters(&cluster.nodes[0], &[1, 2, 3]);
    cluster.nodes[0].put_with_retry("key", "1");
    let backup = file(&cluster, "backup");
    succeed(cluster.cli().args(["backup", "create"]).arg(&backup));
    cluster.nodes[0].put_with_retry("key", "2");
    cluster.nodes[0].wait_for_value("key", json!(2));
    (cluster, backup)
}

#[track_caller]
fn assert_fails(command: &mut Command, reason: &str) {
    let (code, _, error) = finish(command);
    assert_eq!(code, Some(1), "{error}");
    assert_contains(&error, reason);
}

#[test]
fn only_a_restore_replaces_a_surviving_node() {
    let (mut cluster, backup) = source_with_backup();
    cluster.nodes[1..].iter_mut().for_each(wipe);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    let survivor = format!("{} belongs to cluster", urls(&cluster.nodes[..1]));
    assert_fails(&mut bootstrap(&cluster.nodes[1..2]), &survivor);
    let survivor = format!("has data at {};", urls(&cluster.nodes[..1]));
    assert_fails(bootstrap(&cluster.nodes).arg("--from").arg(&backup), &survivor);

    succeed(bootstrap(&cluster.nodes[1..]).arg("--from").arg(&backup));
    cluster.nodes[1..].iter_mut().for_each(Node::wait_ready);
    cluster.nodes[2].wait_for_value("key", json!(1));
    let leftover = &mut cluster.nodes[0];
    leftover.expect_exit(3);
    assert_contains(&leftover.log(), "restored from a backup without this node");
    leftover.start();
    leftover.expect_exit(3);

    // The node still has the write that the backup is missing.
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    cluster.nodes[0].start();
    wait_until("the leftover node serves its own data", || {
        let reply = cluster.nodes[0].get_ok("/api/v1/configs/test/key?consistency=cached");
        reply.is_some_and(|reply| reply.json()["value"] == 2)
    });
}

#[test]
fn status_names_the_endpoint_of_another_cluster() {
    let clusters = [Cluster::started(1), Cluster::started(1)];
    let endpoints = clusters.each_ref().map(Cluster::grpc_addresses);
    let (_, output, error) =
        finish(llm_config_tests::cli().args(["status", "--endpoints", &endpoints.join(",")]));
    assert!(!output.contains("different cluster"), "{output}");
    let other = endpoints.iter().find(|endpoint| !output.contains(*endpoint)).unwrap();
    assert_contains(&error, &format!("{other}: belongs to a different cluster"));
}

#[test]
fn drill_never_affects_its_source() {
    let (mut source, backup) = source_with_backup();
    // The drill has the source's join token, and takes over a failed member's address.
    wipe(&mut source.nodes[2]);
    source.nodes[2].join = urls(&source.nodes[2..]);
    source.nodes[2].start();
    succeed(bootstrap(&source.nodes[2..]).arg("--from").arg(&backup));
    source.nodes[2].wait_ready();
    source.nodes[2].put_with_retry("key", "3");

    let mut undecided = waiting_nodes(1);
    undecided.nodes[0].join = urls(&source.nodes);
    source.nodes[0].put_with_retry("during", "1");
    undecided.nodes[0].start();
    wait_for_reason(&undecided.nodes[0], "different clusters");
    assert_fails(&mut bootstrap(&source.nodes), "different clusters");
    assert_fails(bootstrap(&undecided.nodes).arg("--from").arg(&backup), "no cluster was created");
    drop(undecided);

    // The source also survives a loss of quorum during the drill.
    source.nodes[..2].iter_mut().for_each(Node::kill);
    source.nodes[0].start();
    source.nodes[0].wait_for_log("no leader since startup");
    wait_for_reason(&source.nodes[0], "restored from a backup of this cluster");
    source.nodes[1].serve();
    source.nodes[0].put_with_retry("after", "1");
    source.nodes[0].wait_for_value("key", json!(2));
    wait_for_voters(&source.nodes[0], &[1, 2, 3]);
}

#[test]
fn initial_members_do_not_bootstrap_beside_a_cluster() {
    let existing = Cluster::started(1);
    let mut cluster = Cluster::new(2);
    for node in &mut cluster.nodes {
        node.initial_cluster += &format!(",3={}", existing.nodes[0].ports.raft);
        node.start();
        node.wait_for_log("not bootstrapping");
        wait_for_reason(node, "not bootstrapped yet");
    }
}
