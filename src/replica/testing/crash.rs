//! Crash tests, which verify that acknowledged writes survive a crash between any two disk writes.
//!
//! Each test re-executes the test binary as a child process with one failpoint armed. The child
//! prints every write it acknowledges until it aborts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::{BootstrapCluster, Command, Operation, Outcome, digest, query};
use openraft::entry::RaftEntry as _;
use openraft::storage::RaftStateMachine as _;
use openraft::vote::RaftLeaderId as _;

use super::child::aborted;
use super::support::{address, set, test_deadline};
use super::{NoopObserver, config, open_state};
use crate::storage::directory::{Directory, SNAPSHOT_POINTER};
use crate::storage::snapshot::{self, SnapshotDir};
use crate::storage::state::{SnapshotBuilder, StateMachine};
use crate::types::{Entry, EntryPayload, LeaderId, LogId, Proposal, SnapshotMeta};
use crate::{Replica, StartError, Tuning};

/// Environment variables that pass the child its data directory and its failpoint configuration.
const ROOT: &str = "LLM_CONFIG_TEST_CRASH_ROOT";
const POINT: &str = "LLM_CONFIG_TEST_CRASH_POINT";
/// The maximum number of writes a child attempts. It normally crashes much earlier.
const WRITES_MAX: u64 = 5_000;
const KEYS: u64 = 7;
/// The name of the child test that writes until it crashes.
pub(super) const WRITES: &str = "crash::child_writes";

/// Waits until the directory lock is released. Connections can keep a stopped node alive briefly,
/// and a process forked by another test inherits the lock until it calls `exec`.
pub(super) fn wait_unlocked(root: &Path) {
    let Ok(lock) = std::fs::File::open(root.join("LOCK")) else { return };
    let deadline = test_deadline();
    while lock.try_lock().is_err() {
        assert!(Instant::now() < deadline, "timed out waiting for the lock on {}", root.display());
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Runs `test` in a child process that aborts the `hit`-th time it reaches `point`. Returns the
/// writes that the child acknowledged.
pub(super) fn crash(test: &str, root: &Path, point: &str, hit: u32) -> Vec<String> {
    wait_unlocked(root);
    let failpoint = format!("{point}={}*off->return", hit - 1);
    let variables = [(ROOT, root.as_os_str()), (POINT, failpoint.as_ref())];
    let text = aborted(&format!("testing::{test}"), &variables);
    text.lines().filter_map(|line| line.split_once("ack ")).map(|(_, ack)| ack.to_owned()).collect()
}

/// Returns the data directory and a function that arms the failpoint, or `None` if this is not a
/// child process.
pub(super) fn in_child() -> Option<(PathBuf, impl FnOnce())> {
    let (root, point) = (std::env::var(ROOT).ok()?, std::env::var(POINT).ok()?);
    let arm = move || {
        let (name, action) = point.split_once('=').unwrap();
        fail::cfg(name, action).unwrap();
    };
    Some((root.into(), arm))
}

pub(super) async fn start(root: &Path) -> Replica {
    let replica = try_start(root).await.unwrap();
    replica.linearizable(test_deadline()).await.unwrap();
    replica
}

pub(super) async fn try_start(root: &Path) -> Result<Replica, StartError> {
    tokio::task::block_in_place(|| wait_unlocked(root));
    let tuning = Tuning {
        heartbeat_interval: Duration::from_millis(50),
        election_timeout_min: Duration::from_millis(150),
        election_timeout_max: Duration::from_millis(300),
        snapshot_log_entries: 40,
        log_entries_kept: 10,
        ..Tuning::default()
    };
    Replica::start(config(root, BTreeMap::new(), tuning), Arc::new(NoopObserver)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_writes() {
    let Some((root, arm)) = in_child() else { return };
    let replica = start(&root).await;
    arm();
    for number in 0..WRITES_MAX {
        let command = set(&format!("key-{}", number % KEYS), number);
        let response = replica.propose(command, test_deadline()).await.unwrap();
        let Ok(Outcome::Set { entry, .. }) = response.result else {
            panic!("write rejected: {response:?}")
        };
        println!("\nack {} {} {number}", entry.address.key, entry.version);
    }
}

/// Checks that all acknowledged versions are stored with no gaps, plus at most one write that was
/// in flight.
pub(super) async fn check_written(root: &Path, acks: &[String], context: &str) {
    let replica = start(root).await;
    let view = replica.view();
    let mut newest: BTreeMap<String, u64> = BTreeMap::new();
    for ack in acks {
        let [key, version, value] = ack.split(' ').collect::<Vec<_>>()[..] else { panic!("{ack}") };
        let version: u64 = version.parse().unwrap();
        let stored = query::get_version(&view, &address(key), version).unwrap_or_else(|error| {
            panic!("{context}: acknowledged write {ack} was lost: {error}")
        });
        assert_eq!(stored.value.unwrap().json().unwrap().as_str(), value, "{context}: {ack}");
        newest.insert(key.to_owned(), version);
    }
    let total: u64 = (0..KEYS)
        .filter_map(|key| {
            let entry = query::get(&view, &address(&format!("key-{key}"))).unwrap();
            entry.map(|entry| entry.version)
        })
        .sum();
    let ack_count: u64 = newest.values().sum();
    assert!(
        (ack_count..=ack_count + 1).contains(&total),
        "{context}: {ack_count} acknowledged, {total} stored"
    );
    let meta = query::meta(&view).unwrap();
    let expected = (total, total.max(meta.jump_revision()));
    assert_eq!((meta.change_log_entries, meta.revision), expected, "{context}");
    drop(view);
    replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_crash_at_every_failpoint() {
    let every_write = [
        "log.before-write",
        "log.after-sync",
        "log.before-callback",
        "log.after-callback",
        "state.before-write",
        "state.after-write",
        "state.before-response",
    ];
    let snapshots = [
        "snapshot.after-checkpoint",
        "snapshot.before-pointer",
        "snapshot.after-pointer",
        "pointer.before-rename",
        "pointer.after-rename",
    ];
    let runs = every_write
        .into_iter()
        .map(|point| (point, 60))
        .chain(snapshots.into_iter().map(|point| (point, 2)));
    for (point, hit) in runs {
        let root = tempfile::tempdir().unwrap();
        let acks = crash(WRITES, root.path(), point, hit);
        assert!(!acks.is_empty(), "{point}: nothing was acknowledged before the crash");
        check_written(root.path(), &acks, point).await;
        // Verify that the recovered node can crash and recover again.
        let more = crash(WRITES, root.path(), point, hit);
        assert!(!more.is_empty());
    }
}

pub(super) fn log_id(index: u64) -> LogId {
    LogId::new(LeaderId::new(1, 1), index)
}

pub(super) async fn apply(state: &mut StateMachine, from: u64, to: u64, key: &str) {
    let entries = (from..=to).map(|index| {
        let command = if index == 1 {
            let bootstrap = BootstrapCluster { cluster_id: "c".into(), history_limit: 10 };
            Command::new("test", Operation::BootstrapCluster(bootstrap))
        } else {
            set(key, index)
        };
        let proposal = Proposal { time_ms: index, command: command.encode() };
        Ok((Entry::new(log_id(index), EntryPayload::Normal(proposal)), None))
    });
    state.apply(futures::stream::iter(entries.collect::<Vec<_>>())).await.unwrap();
}

/// Creates one node with 10 applied entries and another with a snapshot of 30 entries.
async fn prepare(root: &Path) {
    let (_directory, mut state) = open_state(&root.join("node"));
    apply(&mut state, 1, 10, "old").await;
    // Flush to make the old state durable.
    state.shared().current().db().flush().unwrap();
    let (_directory, mut other) = open_state(&root.join("other"));
    apply(&mut other, 1, 30, "new").await;
    openraft::RaftSnapshotBuilder::build_snapshot(&mut other.get_snapshot_builder().await)
        .await
        .unwrap();
}

/// Simulates receiving the other node's snapshot.
fn receive_snapshot(
    root: &Path,
    directory: &Directory,
    state: &StateMachine,
) -> (SnapshotMeta, SnapshotDir) {
    let (other, _) = Directory::open(&root.join("other"), 1).unwrap();
    let source = SnapshotDir::persistent(other.pointer(SNAPSHOT_POINTER).unwrap().unwrap());
    let dir = SnapshotDir::temporary(directory.fresh("receive"));
    snapshot::unpack(&source, dir.path()).unwrap();
    let meta = snapshot::read_meta(state.shared().current().options(), dir.path()).unwrap();
    (meta, dir)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_installs() {
    let Some((root, arm)) = in_child() else { return };
    let (directory, mut state) = open_state(&root.join("node"));
    let (meta, dir) = receive_snapshot(&root, &directory, &state);
    arm();
    state.install_snapshot(&meta, dir).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_install_is_atomic() {
    let points = [
        ("install.between-files", false),
        ("install.before-snapshot-pointer", false),
        ("install.before-state-pointer", true),
        ("install.after-state-pointer", true),
    ];
    for (point, installed) in points {
        let root = tempfile::tempdir().unwrap();
        prepare(root.path()).await;
        crash("crash::child_installs", root.path(), point, 1);
        let (_directory, mut state) = open_state(&root.path().join("node"));
        // Mimic openraft's startup, which reinstalls the snapshot if it is newer than the state.
        if let Some(snapshot) = state.get_current_snapshot().await.unwrap()
            && snapshot.meta.last_log_id > state.applied_state().await.unwrap().0
        {
            state.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
        }
        let expected = if installed { ("new", 30) } else { ("old", 10) };
        assert_eq!(state.applied_state().await.unwrap().0, Some(log_id(expected.1)), "{point}");
        let (_other, mut reference) = open_state(&root.path().join("reference"));
        apply(&mut reference, 1, expected.1, expected.0).await;
        let state_digest =
            |state: &StateMachine| digest(state.shared().current().as_ref()).unwrap();
        assert_eq!(state_digest(&state), state_digest(&reference), "{point}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removes_old_state_after_last_view_is_dropped() {
    let root = tempfile::tempdir().unwrap();
    prepare(root.path()).await;
    let (directory, mut state) = open_state(&root.path().join("node"));
    let before = state.shared().view();
    let old_path = state.shared().current().path().to_owned();
    let (meta, dir) = receive_snapshot(root.path(), &directory, &state);
    state.install_snapshot(&meta, dir).await.unwrap();
    assert!(
        query::get(&before, &address("old")).unwrap().is_some(),
        "existing view should still see the old state"
    );
    assert!(query::get(&state.shared().view(), &address("old")).unwrap().is_none());
    assert!(old_path.exists());
    drop(before);
    assert!(!old_path.exists(), "old state directory was not removed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_build_does_not_replace_newer_snapshot() {
    let root = tempfile::tempdir().unwrap();
    prepare(root.path()).await;
    let (directory, mut state) = open_state(&root.path().join("node"));
    let older = snapshot::checkpoint(&directory, &state.shared().current()).unwrap();
    let older_path = older.dir.path().to_owned();
    let (meta, dir) = receive_snapshot(root.path(), &directory, &state);
    state.install_snapshot(&meta, dir).await.unwrap();
    let pointer = directory.pointer(SNAPSHOT_POINTER).unwrap();

    let newest = SnapshotBuilder::adopt(&state.shared(), older).unwrap();
    assert_eq!(newest.meta, meta);
    assert_eq!(directory.pointer(SNAPSHOT_POINTER).unwrap(), pointer);
    assert!(!older_path.exists(), "older snapshot was not removed");
    let current = state.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(current.meta, meta);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn detects_snapshot_corrupted_at_source() {
    let root = tempfile::tempdir().unwrap();
    prepare(root.path()).await;
    let (directory, state) = open_state(&root.path().join("node"));
    let (meta, dir) = receive_snapshot(root.path(), &directory, &state);
    snapshot::verify(dir.path(), &meta).unwrap();

    let mut mismatched_meta = meta.clone();
    mismatched_meta.last_log_id = Some(log_id(31));
    assert!(snapshot::verify(dir.path(), &mismatched_meta).is_err());

    let is_table = |name: &String| name.ends_with(".sst");
    let table = dir.files().unwrap().into_iter().map(|(name, _)| name).find(is_table).unwrap();
    let table = dir.path().join(table);
    let mut content = std::fs::read(&table).unwrap();
    content[20] ^= 1;
    // Replace the file instead of modifying it, because it is hard-linked to the source.
    std::fs::remove_file(&table).unwrap();
    std::fs::write(&table, content).unwrap();
    assert!(snapshot::verify(dir.path(), &meta).is_err());
}
