//! Tests that a restored cluster never takes an old version, ETag or revision for a new one.

use std::path::Path;

use llm_config_tests::{Cluster, assert_contains, finish, http_with, succeed, wait_until};
use serde_json::Value;

use super::backup::{create, restore};
use super::data_dirs::{FIXTURES, copy_dir};

const MODEL: &str = "/api/v1/configs/test/model";

/// Replaces the data of all nodes, and returns the output of `restore`.
fn restore_in_place(cluster: &mut Cluster, backup: &Path) -> String {
    let mut output = String::new();
    for node in &mut cluster.nodes {
        node.kill();
        std::fs::remove_dir_all(&node.data_dir).unwrap();
        output = restore(backup, node).1;
    }
    cluster.serve();
    output
}

fn run(cluster: &Cluster, line: &str) -> String {
    succeed(cluster.cli().args(line.split(' ')))
}

fn set(cluster: &Cluster, value: &str) -> Value {
    run(cluster, &format!("set test model --string {value}"));
    cluster.nodes[0].get(MODEL).unwrap().json()
}

fn status(cluster: &Cluster, method: &str, path: &str, header: &str) -> u16 {
    let body = (method == "PUT").then_some(r#"{"value":"stale"}"#);
    http_with(cluster.nodes[0].ports.http, method, path, &[header], body).unwrap().status
}

fn poll(cluster: &Cluster, entry: &Value) -> u16 {
    status(cluster, "GET", MODEL, &format!("if-none-match: \"{}\"", entry["version"]))
}

fn assert_readers_notice(cluster: &Cluster, lost: &Value) {
    assert_eq!(poll(cluster, lost), 200);
    let revision = lost["revision"].to_string();
    assert_eq!(status(cluster, "GET", "/api/v1/watch", &format!("last-event-id: {revision}")), 410);
    let errors = finish(cluster.cli().args(["revert", "test", "--to", &revision])).2;
    assert_contains(&errors, "not in the backup");
}

#[test]
fn repeated_restores_reuse_no_identifier() {
    let mut cluster = Cluster::started(3);
    let (kept, backup) = (set(&cluster, "kept"), cluster.dir.path().join("backup"));
    create(&cluster, &backup);
    let mut lost = set(&cluster, "undone");
    for value in ["first", "second"] {
        assert!(!restore_in_place(&mut cluster, &backup).contains("warning"));
        assert_eq!(poll(&cluster, &kept), 304);
        assert_readers_notice(&cluster, &lost);
        let fixed = set(&cluster, value);
        assert_eq!(poll(&cluster, &fixed), 304);
        assert_readers_notice(&cluster, &lost);
        let condition = format!("if-match: \"{}\"", lost["version"]);
        assert_eq!(status(&cluster, "PUT", MODEL, &condition), 412);
        lost = fixed;
    }
    let page = cluster.nodes[0].get("/console/rollback/test/model").unwrap();
    assert_contains(&page.body, "Roll back to version 1<");
    run(&cluster, &format!("revert --revision {}", lost["revision"]));
    cluster.nodes[0].wait_for_value("model", "kept".into());
}

#[test]
fn older_backup_protects_readers_and_versions_jump_after_finalization() {
    let mut cluster = Cluster::new(1);
    copy_dir(&Path::new(FIXTURES).join("format-4/data"), &cluster.nodes[0].data_dir);
    cluster.serve();
    wait_until("format 6 is active", || {
        cluster.nodes[0].cluster().unwrap()["upgrade"]["active_format"] == 6
    });
    let backup = cluster.dir.path().join("backup");
    create(&cluster, &backup);
    let mut lost = set(&cluster, "undone");
    for value in ["first", "second"] {
        assert_contains(&restore_in_place(&mut cluster, &backup), "cluster finalize");
        let fixed = set(&cluster, value);
        assert_readers_notice(&cluster, &lost);
        lost = fixed;
    }
    run(&cluster, "cluster finalize --yes --skip-backup");
    assert_eq!(poll(&cluster, &set(&cluster, "unique")), 304);
}
