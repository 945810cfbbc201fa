//! Tests that backup jobs and file syncs follow a cluster across a restore.

use std::fs;
use std::path::Path;

use llm_config_tests::{Cluster, Process, succeed, wait_until};
use serde_json::{Value, json};

use super::backup::{create, restore};

fn restore_single_node(cluster: &mut Cluster, backup: &Path) {
    let node = &mut cluster.nodes[0];
    node.kill();
    fs::remove_dir_all(&node.data_dir).unwrap();
    let (code, _, stderr) = restore(backup, node);
    assert_eq!(code, Some(0), "{stderr}");
    node.serve();
}

fn run(cluster: &Cluster, line: &str) -> String {
    succeed(cluster.cli().args(line.split(' ')).current_dir(cluster.dir.path()))
}

/// Adds a backup to the directory `store`, and returns its description.
fn create_in_store(cluster: &Cluster) -> Value {
    serde_json::from_str(&run(cluster, "backup create --to store --output json")).unwrap()
}

#[test]
fn latest_backup_is_from_the_last_restore() {
    let mut cluster = Cluster::started(1);
    let dir = cluster.dir.path().to_owned();
    fs::create_dir(dir.join("store")).unwrap();
    cluster.nodes[0].put_with_retry("model", "0");
    create(&cluster, &dir.join("original"));

    // Both restores have the same cluster ID, and the first one gets more writes.
    restore_single_node(&mut cluster, &dir.join("original"));
    for _ in 0..5 {
        cluster.nodes[0].put_with_retry("model", "1");
    }
    let first = create_in_store(&cluster);
    restore_single_node(&mut cluster, &dir.join("original"));
    cluster.nodes[0].put_with_retry("model", "2");
    let second = create_in_store(&cluster);
    assert_eq!(first["cluster_id"], second["cluster_id"]);

    run(&cluster, "backup download --from store latest copy");
    let expected = dir.join("store").join(second["name"].as_str().unwrap());
    assert_eq!(fs::read(dir.join("copy")).unwrap(), fs::read(expected).unwrap());
}

#[test]
fn file_sync_reloads_after_a_restore_from_another_cluster() {
    let production = Cluster::started(1);
    for value in 0..5 {
        production.nodes[0].put_with_retry("model", &value.to_string());
    }
    let backup = production.dir.path().join("backup");
    create(&production, &backup);

    // The watch starts from a revision that production's change log also has.
    let mut staging = Cluster::started(1);
    staging.nodes[0].put_with_retry("staging-only", "true");
    let dir = staging.dir.path().to_owned();
    let wait_for_file = |expected: Value| {
        wait_until(&format!("the file contains {expected}"), || {
            let text = fs::read_to_string(dir.join("app.json")).unwrap_or_default();
            serde_json::from_str::<Value>(&text).is_ok_and(|values| values == expected)
        });
    };

    // The command is still running during the restore, so the watch hasn't connected yet.
    fs::write(dir.join("restarting"), "").unwrap();
    let mut command = staging.cli();
    command.args(["export", "test", "--follow", "app.json"]).current_dir(&dir);
    command.arg("--run=while [ -e restarting ]; do sleep 0.1; done");
    let _file_sync = Process::spawn(&mut command);
    wait_for_file(json!({"staging-only": true}));
    restore_single_node(&mut staging, &backup);
    fs::remove_file(dir.join("restarting")).unwrap();
    wait_for_file(json!({"model": 4}));
}
