//! Tests the finalization of an upgrade. `tests/upgrade` covers downgrades to the released binary.

use std::path::Path;

use llm_config_domain::COMMAND_FORMAT;
use llm_config_tests::{Cluster, Node, assert_contains, finish, has, http, succeed, wait_until};
use serde_json::{Value, json};

use super::backup::{create, restore};
use super::data_dirs::{FIXTURES, copy_dir};

fn upgrade(node: &Node) -> Value {
    node.cluster().unwrap()["upgrade"].clone()
}

fn restored(backup: &Path, delays: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(delays.len() as u64);
    for (node, delay) in cluster.nodes.iter_mut().zip(delays) {
        assert_eq!(restore(backup, node).0, Some(0));
        node.env.push(("LLM_CONFIG_AUTO_FINALIZE_AFTER", (*delay).into()));
        node.extra_args.push("--backup-interval=0".into());
    }
    cluster.serve();
    for node in &cluster.nodes {
        wait_until("every member responds", || upgrade(node)["blockers"] == json!([]));
    }
    cluster
}

/// Starts a cluster with the data of an earlier release, and one node for each delay.
pub(super) fn upgraded(delays: &[&str]) -> Cluster {
    let mut old = Cluster::new(1);
    copy_dir(&Path::new(FIXTURES).join("format-4/data"), &old.nodes[0].data_dir);
    old.serve();
    wait_until("format 6 is active", || upgrade(&old.nodes[0])["active_format"] == 6);
    assert!(upgrade(&old.nodes[0])["finalize_in_seconds"].as_u64() > Some(71 * 3_600));
    let backup = old.dir.path().join("backup");
    create(&old, &backup);
    restored(&backup, delays)
}

#[test]
fn new_cluster_is_finalized_even_if_a_member_starts_late() {
    let mut cluster = Cluster::new(3);
    cluster.nodes[0].start();
    cluster.nodes[1].serve();
    cluster.nodes[2].serve();
    wait_until("the newest format is active", || {
        upgrade(&cluster.nodes[2])["state"] == "finalized"
    });
}

#[test]
fn finalize_needs_every_member_and_saves_a_backup_in_the_old_format() {
    let mut cluster = upgraded(&["72h"; 3]);
    let pending = "not finalized (downgrade is possible): automatic finalization in 7";
    assert_contains(&succeed(cluster.cli().arg("status")), pending);
    assert_contains(&cluster.nodes[0].get("/console/cluster").unwrap().body, pending);
    let metrics = http(cluster.nodes[0].ports.metrics, "GET", "/metrics", None).unwrap().body;
    assert_contains(&metrics, "\nllm_config_format_active 6\n");

    let finalize = ["cluster", "finalize", "--yes", "-o", "json"];
    assert_contains(&finish(cluster.cli().args(&finalize[..2])).2, "use --yes");
    cluster.nodes[2].stop();
    let (code, _, errors) = finish(cluster.cli().args(finalize));
    assert!(code == Some(1) && errors.contains("node 3 is unreachable"), "{errors}");
    cluster.nodes[2].serve();
    wait_until("node 3 responds", || {
        cluster.nodes.iter().all(|node| upgrade(node)["blockers"] == json!([]))
    });
    let result: Value = serde_json::from_str(&succeed(cluster.cli().args(finalize))).unwrap();
    has(&result, json!({"state": "finalized", "active_format": COMMAND_FORMAT}));
    assert!(!succeed(cluster.cli().args(finalize)).contains("backup"));
    let audit = succeed(cluster.cli().args(["audit", "list", "--type", "cluster.finalize"]));
    assert_eq!(audit.matches("cluster.finalize").count(), 1, "{audit}");

    let node = cluster.nodes.iter().find(|node| result["node_id"] == node.id).unwrap();
    let backup = node.data_dir.join("backups").join(result["backup"].as_str().unwrap());
    assert_eq!(upgrade(&restored(&backup, &["off"]).nodes[0])["active_format"], 6);
    let verify = || succeed(cluster.cli().args(["backup", "verify", "-o", "yaml"]).arg(&backup));
    assert_contains(&verify(), "record_format: 6");
    std::fs::remove_file(&backup).unwrap();
    create(&cluster, &backup);
    assert_contains(&verify(), &format!("record_format: {COMMAND_FORMAT}"));
}

#[test]
fn timer_finalizes_unless_a_member_has_turned_it_off() {
    let mut cluster = upgraded(&["1s", "1s", "off"]);
    for node in &cluster.nodes {
        has(&upgrade(node), json!({"state": "pending", "finalize_in_seconds": null}));
    }
    cluster.nodes[2].stop();
    cluster.nodes[2].extra_args.push("--auto-finalize-after=2s".into());
    cluster.nodes[2].serve();
    wait_until("the upgrade is finalized", || upgrade(&cluster.nodes[2])["state"] == "finalized");
    assert_contains(&succeed(cluster.cli().args(["backup", "list"])), ".backup");
    wait_until("the audit log lists the backup", || {
        succeed(cluster.cli().args(["audit", "list", "--type", "admin.backup"]))
            .contains("before finalization")
    });
}

#[test]
fn failed_backup_prevents_finalization() {
    let cluster = upgraded(&["off"]);
    std::fs::write(cluster.nodes[0].data_dir.join("backups"), "not a directory").unwrap();
    let (code, _, errors) = finish(cluster.cli().args(["cluster", "finalize", "--yes"]));
    assert!(code == Some(1) && errors.contains("--skip-backup"), "{errors}");
    assert_eq!(upgrade(&cluster.nodes[0])["state"], "pending");
    cluster.nodes[0].request_with_retry(
        "POST",
        "/api/v1/cluster/finalize",
        r#"{"skip_backup": true}"#,
    );
    wait_until("the upgrade is finalized", || upgrade(&cluster.nodes[0])["state"] == "finalized");
}
