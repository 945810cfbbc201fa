//! Tests how a cluster activates the base format. `tests/upgrade` covers clusters that run 0.6.

use llm_config_domain::BASE_FORMAT;
use llm_config_domain::identity::suspension::SUSPEND_AFTER_MS_DEFAULT;
use llm_config_tests::{Cluster, Node, assert_contains, has, succeed, wait_until};
use serde_json::json;

use super::backup::restore;
use super::recorded;

fn assert_migrated(node: &Node) {
    let upgrade = &node.cluster().unwrap()["upgrade"];
    has(upgrade, json!({"state": "finalized", "active_format": BASE_FORMAT}));
}

#[test]
fn new_cluster_gets_its_defaults_before_the_last_member_starts() {
    let mut cluster = Cluster::new(3);
    for _ in 0..2 {
        cluster.nodes[0].start();
        cluster.nodes[1].serve();
        assert_migrated(&cluster.nodes[1]);
        cluster.nodes[0].stop();
        cluster.nodes[1].stop();
    }
    cluster.serve();
    let suspension = cluster.nodes[2].get("/api/v1/auth/token-suspension").unwrap().json();
    assert_eq!(suspension["after_seconds"], SUSPEND_AFTER_MS_DEFAULT / 1_000);
}

#[test]
fn old_backup_migrates_with_only_a_quorum() {
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        assert_eq!(restore(&recorded::backup(6), node).0, Some(0));
        node.extra_args.push("--auto-finalize-after=off".into());
    }
    cluster.nodes[0].start();
    wait_until("the node responds", || cluster.nodes[0].get("/health/live").is_some());
    assert_eq!(cluster.nodes[0].get("/health/ready").unwrap().status, 503);

    cluster.nodes[1].serve();
    assert_migrated(&cluster.nodes[1]);
    assert_eq!(cluster.nodes[1].put("key", "1").unwrap().status, 201);

    cluster.nodes[2].serve();
    assert_migrated(&cluster.nodes[2]);
    cluster.nodes[2].wait_for_value("key", 1.into());
    succeed(cluster.cli().args(["audit", "verify"]));
    let audit = succeed(cluster.cli().args(["audit", "list", "--type", "cluster.finalize"]));
    assert_contains(&audit, "format 9");
}

#[test]
fn finalize_changes_nothing_at_the_newest_format() {
    let cluster = Cluster::started(1);
    let output = succeed(cluster.cli().args(["cluster", "finalize", "--yes"]));
    assert!(output.contains("finalized") && !output.contains("backup"), "{output}");
}
