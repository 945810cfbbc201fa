//! Opens the killed directories and the backups in `tests/recorded`, which old commits wrote.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use llm_config_archive::Reader;
use llm_config_domain::StateDigest;
use llm_config_tests::{Cluster, succeed};
use serde_json::{Value, json};

use super::backup::restore;
use super::data_dirs::copy_dir;

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/recorded");
const FORMATS: [u8; 7] = [2, 3, 4, 6, 7, 8, 9];

fn path(format: u8, name: &str) -> PathBuf {
    Path::new(RECORDED).join(format!("format-{format}/{name}"))
}

pub(super) fn backup(format: u8) -> PathBuf {
    path(format, "online.backup")
}

fn records(backup: &Path) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (_, mut reader) = Reader::open(File::open(backup).unwrap()).unwrap();
    let mut records = Vec::new();
    while let Some(pair) = reader.next_pair().unwrap() {
        records.push((pair.key.to_vec(), pair.value.to_vec()));
    }
    records
}

fn digest(records: &[(Vec<u8>, Vec<u8>)]) -> [u8; 32] {
    let mut digest = StateDigest::default();
    for (key, value) in records {
        digest.add(key, value);
    }
    digest.finish()
}

#[test]
fn replay_computes_the_recorded_state() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let output = dir.path().join("replayed.backup");
        copy_dir(&path(format, "data"), &data);
        let recovery = llm_config_replica::recover(&data, None, Some(&output)).unwrap();
        assert!(recovery.last_index > recovery.applied_index + 50, "{format}: {recovery:?}");

        let replayed = records(&output);
        let recorded = records(&path(format, "replayed.backup"));
        let first_difference = replayed.iter().zip(&recorded).find(|(new, old)| new != old);
        assert_eq!(digest(&replayed), digest(&recorded), "{format}: {first_difference:02x?}");
    }
}

/// Starts a node whose data directory has been prepared, and compares it with the recording.
fn assert_opens_whole(mut cluster: Cluster, format: u8) {
    let master_key = cluster.dir.path().join("master-key");
    fs::copy(Path::new(RECORDED).join("master-key"), &master_key).unwrap();
    fs::set_permissions(&master_key, fs::Permissions::from_mode(0o600)).unwrap();
    cluster.nodes[0].extra_args.push(format!("--master-key-file={}", master_key.display()));
    cluster.serve();
    let node = &cluster.nodes[0];

    let histories = fs::read(path(format, "histories.json")).unwrap();
    let histories: BTreeMap<String, Vec<Value>> = serde_json::from_slice(&histories).unwrap();
    assert!(!histories.is_empty());
    for (path, recorded) in histories {
        let response = node.get(&format!("/api/v1/{path}")).unwrap().json();
        // A revealed secret is a single version.
        let items =
            response["items"].as_array().map_or(std::slice::from_ref(&response), Vec::as_slice);
        let mut versions =
            Vec::from_iter(items.iter().map(|it| json!([it["version"], it["value"]])));
        // After a restore, the leader pauses each running rollout, which can add a version at any time.
        if path.contains("rollout%2F") && versions.len() == recorded.len() + 1 {
            versions.remove(0);
        }
        assert_eq!(versions, recorded, "format {format}: {path}");
    }
    assert_eq!(node.put("key", "1").unwrap().status, 201);
    succeed(cluster.cli().args(["audit", "verify"]));
}

#[test]
fn killed_directories_open_whole() {
    for format in FORMATS {
        let cluster = Cluster::new(1);
        copy_dir(&path(format, "data"), &cluster.nodes[0].data_dir);
        assert_opens_whole(cluster, format);
    }
}

#[test]
fn backups_restore_whole() {
    for format in FORMATS {
        let cluster = Cluster::new(1);
        let (code, _, errors) = restore(&backup(format), &cluster.nodes[0]);
        assert_eq!(code, Some(0), "format {format}: {errors}");
        assert_opens_whole(cluster, format);
    }
}
