//! Crash tests for restore and recovery. A node must not start from a partially restored directory,
//! and the restore must be retryable. Recovery must find every write that the killed node
//! acknowledged.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use llm_config_domain::query;

use super::crash::{WRITES, check_written, crash, in_child, start, wait_unlocked};
use super::support::{address, set, test_deadline};
use super::{NoopObserver, config};
use crate::storage::directory::RESTORE_PREFIX;
use crate::{Replica, RestoreTarget, StartError, Tuning, recover, restore};

const BACKUP: &str = "backup";
const NODE: &str = "node";
const KEYS: u64 = 20;

fn target(root: &Path) -> RestoreTarget {
    RestoreTarget {
        data_dir: root.join(NODE),
        node_id: 1,
        initial_cluster: BTreeMap::from([(1, "127.0.0.1:1".to_owned())]),
        token: "test".into(),
    }
}

#[test]
fn child_restores() {
    let Some((root, arm)) = in_child() else { return };
    arm();
    restore(&root.join(BACKUP), &target(&root)).unwrap();
}

async fn create_backup(root: &Path) {
    let replica = start(&root.join("source")).await;
    for number in 0..KEYS {
        let command = set(&format!("key-{number}"), number);
        replica.propose(command, test_deadline()).await.unwrap();
    }
    replica.backup(&mut File::create(root.join(BACKUP)).unwrap()).unwrap();
    replica.shutdown().await;
}

/// Starts a node on the directory, as an operator might without knowing that the restore was
/// interrupted.
async fn start_unaware(root: &Path) -> Result<Replica, StartError> {
    let config = config(&root.join(NODE), BTreeMap::new(), Tuning::default());
    Replica::start(config, Arc::new(NoopObserver)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_restore_blocks_startup_and_can_be_retried() {
    let source = tempfile::tempdir().unwrap();
    create_backup(source.path()).await;
    let points = [
        ("restore.after-directory", 1),
        ("snapshot.after-checkpoint", 1),
        ("pointer.before-rename", 1),
        ("restore.after-state", 1),
        ("pointer.before-rename", 3),
        ("restore.after-directory-durable", 1),
        ("restore.after-move", 1),
        ("restore.after-move", 4),
        ("restore.before-identity", 1),
        ("restore.after-identity", 1),
    ];
    for (point, hit) in points {
        let root = tempfile::tempdir().unwrap();
        std::fs::copy(source.path().join(BACKUP), root.path().join(BACKUP)).unwrap();
        crash("restore::child_restores", root.path(), point, hit);
        if point == "restore.after-identity" {
            let error = restore(&root.path().join(BACKUP), &target(root.path())).unwrap_err();
            assert!(error.to_string().contains("not empty"), "{point}: {error}");
        } else {
            match start_unaware(root.path()).await {
                Err(StartError::DataDir(text)) => {
                    assert!(text.contains("run the restore again"), "{point}: {text}");
                }
                other => panic!("{point}, {hit}: node started from a partial restore: {other:?}"),
            }
            wait_unlocked(&root.path().join(NODE));
            restore(&root.path().join(BACKUP), &target(root.path())).unwrap();
        }
        let replica = start(&root.path().join(NODE)).await;
        let view = replica.view();
        for number in 0..KEYS {
            let entry = query::get(&view, &address(&format!("key-{number}"))).unwrap();
            let value = entry.and_then(|entry| entry.value);
            assert_eq!(value.unwrap().json().unwrap().as_str(), number.to_string(), "{point}");
        }
        assert!(view.revision().unwrap() > KEYS, "{point}");
        drop(view);
        replica.shutdown().await;
        let names = std::fs::read_dir(root.path().join(NODE)).unwrap().flatten();
        let mut names = names.map(|entry| entry.file_name().to_string_lossy().into_owned());
        assert!(
            !names.any(|name| name.starts_with(RESTORE_PREFIX)),
            "{point}: staging directory was not removed"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovers_acknowledged_writes_from_killed_node() {
    for (point, hit) in [("log.before-callback", 70), ("state.before-write", 75)] {
        let root = tempfile::tempdir().unwrap();
        let acks = crash(WRITES, &root.path().join("killed"), point, hit);
        assert!(!acks.is_empty());
        let report =
            recover(&root.path().join("killed"), Some(1), Some(&root.path().join(BACKUP))).unwrap();
        assert!(report.warnings.is_empty(), "{point}: {:?}", report.warnings);
        assert!(report.applied_index < report.last_index, "nothing was replayed: {report:?}");
        restore(&root.path().join(BACKUP), &target(root.path())).unwrap();
        check_written(&root.path().join(NODE), &acks, point).await;
    }
}
