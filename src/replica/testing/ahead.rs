//! Tests for a state that is ahead of the log, which can happen after a failed fsync, a power loss
//! or the installation of a snapshot.

use std::path::Path;
use std::sync::Arc;

use openraft::RaftSnapshotBuilder as _;
use openraft::entry::RaftEntry as _;
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _, StorageHelper};

use super::NoopObserver;
use super::crash::{apply, log_id};
use super::log::{durable, entry, vote};
use crate::Tuning;
use crate::lifecycle::open_storage;
use crate::storage::directory::Directory;
use crate::storage::log::LogStore;
use crate::storage::state::StateMachine;
use crate::storage::watermark::{Position, Watermark};
use crate::types::{Entry, EntryPayload};

async fn open(root: &Path) -> (StateMachine, LogStore) {
    let (directory, mut identity) = Directory::open(root, 1).unwrap();
    let directory = Arc::new(directory);
    open_storage(&directory, &Tuning::default(), Arc::new(NoopObserver), &mut identity)
        .await
        .unwrap()
}

/// Returns the last log index in the current snapshot.
async fn snapshot(state: &mut StateMachine) -> Option<u64> {
    let snapshot = state.get_current_snapshot().await.unwrap();
    snapshot.and_then(|snapshot| snapshot.meta.last_log_id).map(|id| id.index)
}

/// Creates a log up to index 7, a state up to `applied`, and a snapshot up to index 5.
async fn prepare(root: &Path, applied: u64) {
    let (mut state, mut log) = open(root).await;
    let blanks = (0..=7).map(|index| Entry::new(log_id(index), EntryPayload::Blank));
    durable(&mut log, blanks.collect()).await;
    apply(&mut state, 1, 5, "k").await;
    state.get_snapshot_builder().await.build_snapshot().await.unwrap();
    apply(&mut state, 6, applied, "k").await;
    state.shared().current().db().flush().unwrap();
    log.close();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn builds_snapshot_when_state_is_ahead_of_log() {
    let root = tempfile::tempdir().unwrap();
    prepare(root.path(), 10).await;
    let (mut state, mut log) = open(root.path()).await;
    assert_eq!(log.range(), (None, Some(log_id(7))));
    let raft = StorageHelper::new(&mut log, &mut state).with_id(1).get_initial_state().await;
    assert_eq!(raft.unwrap().snapshot_meta.last_log_id, Some(log_id(10)));
    assert_eq!(log.range(), (Some(log_id(10)), Some(log_id(10))));
    assert_eq!(snapshot(&mut state).await, Some(10));
    log.close();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn builds_snapshot_after_crash_that_follows_the_purge() {
    let root = tempfile::tempdir().unwrap();
    prepare(root.path(), 10).await;
    {
        let (_state, mut log) = open(root.path()).await;
        log.purge(log_id(10)).await.unwrap();
        log.close();
    }
    let (mut state, mut log) = open(root.path()).await;
    StorageHelper::new(&mut log, &mut state).with_id(1).get_initial_state().await.unwrap();
    assert_eq!(snapshot(&mut state).await, Some(10));
    log.close();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_snapshot_when_state_is_not_ahead() {
    let root = tempfile::tempdir().unwrap();
    prepare(root.path(), 7).await;
    let (mut state, mut log) = open(root.path()).await;
    StorageHelper::new(&mut log, &mut state).with_id(1).get_initial_state().await.unwrap();
    assert_eq!(snapshot(&mut state).await, Some(5));
    log.close();
}

/// Creates a snapshot up to index 5, and a log that ends at index 2 with an entry from a later term.
async fn prepare_tail_from_later_term(root: &Path) -> (StateMachine, LogStore) {
    let (mut state, mut log) = open(root).await;
    durable(&mut log, vec![entry(1, 0, 10), entry(1, 1, 10), entry(3, 2, 10)]).await;
    // The vote for the snapshot's sender also moves the watermark to the tail.
    log.save_vote(&vote(4)).await.unwrap();
    apply(&mut state, 1, 5, "k").await;
    state.get_snapshot_builder().await.build_snapshot().await.unwrap();
    (state, log)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_replaces_shorter_tail_from_later_term() {
    let root = tempfile::tempdir().unwrap();
    let watermark = root.path().join("watermark");
    {
        let (_state, mut log) = prepare_tail_from_later_term(root.path()).await;
        log.purge(log_id(5)).await.unwrap();
        assert_eq!(log.range(), (Some(log_id(5)), Some(log_id(5))));
        log.close();
    }
    assert_eq!(Watermark::open(&watermark).unwrap().position().last_log_id, Some(log_id(5)));

    // The watermark can lag the log, so a crash can leave it at the tail.
    let tail = Position { vote: Some(vote(4)), last_log_id: Some(entry(3, 2, 0).log_id) };
    Watermark::open(&watermark).unwrap().store(tail).unwrap();
    let (_state, log) = open(root.path()).await;
    assert_eq!(log.range(), (Some(log_id(5)), Some(log_id(5))));
    log.close();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removes_tail_from_later_term_after_crash_before_the_purge() {
    let root = tempfile::tempdir().unwrap();
    prepare_tail_from_later_term(root.path()).await.1.close();
    {
        let (mut state, mut log) = open(root.path()).await;
        StorageHelper::new(&mut log, &mut state).with_id(1).get_initial_state().await.unwrap();
        assert_eq!(log.range(), (Some(log_id(5)), Some(log_id(5))));
        durable(&mut log, vec![entry(1, 6, 10)]).await;
        log.close();
    }
    let (_state, log) = open(root.path()).await;
    assert_eq!(log.range(), (Some(log_id(5)), Some(log_id(6))));
    log.close();
}
