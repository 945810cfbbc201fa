//! Reclaims disk space by taking snapshots, purging the log, and compacting the state database.
//!
//! Each node cleans up its local files independently, which loses no data. If the node is still full
//! afterward, [`super::discard`] decides whether to delete history.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use openraft::async_runtime::watch::WatchReceiver as _;

use crate::cluster::discard::Discard;
use crate::node::Node;
use crate::platform;
use crate::storage::space::Measurement;
use crate::storage::{rocks, usage};

const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// Cleanup interval for a nearly full node that is still receiving writes.
const NEARLY_FULL_INTERVAL: Duration = Duration::from_secs(60);
/// Timeout for a single Raft core operation, such as a snapshot or a purge that is waiting for a
/// follower.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const PURGE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(10);
/// Maximum number of entries a new member should have to replay. Beyond that, the leader waits up
/// to `REFRESH_TIMEOUT` for a fresh snapshot.
const REPLAYED_MAX: u64 = 1_000;
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// When space is low, the log is shrunk to `1 / KEEP_DIVISOR` of its size after a snapshot.
const KEEP_DIVISOR: u64 = 16;

/// Measures the node's disk usage, which determines whether writes are accepted.
pub(crate) async fn measure(node: &Arc<Node>) {
    let (root, log) = (node.directory.root().to_owned(), node.directory.log());
    // Read the counter first, so that bytes appended during the measurement are counted twice
    // rather than missed.
    let appended_bytes = node.appended_bytes();
    let this = Arc::clone(node);
    let task = platform::spawn_blocking(move || {
        let engines = [this.log.engine_stats(), rocks::stats(this.local.state.current().db())];
        *this.engines.lock() = engines;
        let usage = usage::measure(&root, &log);
        let mut measurement = Measurement {
            used_bytes: usage.total,
            log_bytes: usage.log,
            appended_bytes,
            ..Measurement::default()
        };
        match platform::disk_space(&root) {
            Ok((capacity, free)) => {
                measurement.disk_capacity_bytes = capacity;
                measurement.disk_free_bytes = free;
            }
            Err(error) => tracing::error!(%error, "failed to get disk capacity"),
        }
        measurement
    });
    match task.await {
        Ok(measurement) => node.space.record(measurement),
        Err(error) => tracing::error!(%error, "failed to measure storage usage"),
    }
}

/// Runs the measurement and cleanup loops until dropped. They run concurrently, so a long cleanup
/// doesn't delay measurements.
pub(crate) async fn watch(node: &Arc<Node>) {
    let measuring = async {
        loop {
            tokio::time::sleep(MEASURE_INTERVAL).await;
            measure(node).await;
        }
    };
    let cleaning = async {
        let mut cleanup = Cleanup::default();
        loop {
            tokio::time::sleep(MEASURE_INTERVAL).await;
            cleanup.round(node).await;
        }
    };
    futures::future::join(measuring, cleaning).await;
}

/// State of the cleanup loop: when the last cleanup finished, the applied index at that time, and
/// the retry backoff for an idle node.
#[derive(Default)]
struct Cleanup {
    since: Option<Instant>,
    index: u64,
    backoff: Duration,
    /// The applied index in the previous round.
    last_applied: u64,
    was_full: bool,
    discard: Discard,
    /// Set when any node is full. Once writes stop, a final cleanup reclaims the space of data
    /// deleted in the meantime.
    cleanup_due: bool,
}

impl Cleanup {
    async fn round(&mut self, node: &Arc<Node>) {
        let full = node.full().is_some();
        if !full {
            self.discard.record_space();
        }
        let any_full = full || node.full_peer().is_some();
        self.cleanup_due |= any_full;
        let index = node.local.state.progress().index;
        let quiet = std::mem::replace(&mut self.last_applied, index) == index;
        // Run an extra cleanup when space becomes available and another when writes stop, since
        // more can be reclaimed at those points.
        let space_recovered = std::mem::replace(&mut self.was_full, any_full) && !any_full;
        let final_round = space_recovered || (self.cleanup_due && !any_full && quiet);
        let idle = index == self.index;
        if !idle {
            self.backoff = MEASURE_INTERVAL;
        }
        let backoff_elapsed = |backoff| self.since.is_none_or(|since| since.elapsed() >= backoff);
        // A full node retries even when idle, because a reader may have pinned files or a follower
        // may have pinned the log.
        let retry = full && backoff_elapsed(self.backoff);
        let near = !idle && node.space.near() && backoff_elapsed(NEARLY_FULL_INTERVAL);
        if retry || near || final_round {
            self.backoff = (self.backoff * 2).min(NEARLY_FULL_INTERVAL);
            self.cleanup_due &= any_full || !quiet;
            compact_state(node).await;
            shrink_log(node, node.space.measured().log_bytes / KEEP_DIVISOR).await;
            (self.since, self.index) = (Some(Instant::now()), index);
            measure(node).await;
            let used_bytes = node.space.measured().used_bytes;
            let shortfall_bytes = node.space.shortfall_bytes();
            tracing::info!(used_bytes, shortfall_bytes, "cleaned up storage due to low disk space");
            self.discard.after_cleanup(node).await;
        } else if !idle && node.space.measured().log_bytes > node.local.tuning.log_bytes_max {
            shrink_log(node, node.local.tuning.log_bytes_max / 4).await;
            self.index = index;
            measure(node).await;
        }
    }
}

/// Compacts the state database to reclaim the space of deleted records.
async fn compact_state(node: &Arc<Node>) {
    let state = Arc::clone(&node.local.state);
    blocking(node, "state compaction", move |stop| state.compact(stop)).await;
}

/// Takes a snapshot of the applied state, or waits for a snapshot in progress. Returns `false` if
/// the Raft core has stopped, in which case `background` reports the cause.
async fn snapshot(node: &Node, timeout: Duration) -> bool {
    let target = node.local.state.progress().index;
    let newest = || metric(node, |metrics| metrics.snapshot);
    let before = newest();
    node.local.state.log_guard.force_snapshot();
    let is_running = node.raft.trigger().snapshot().await.is_ok();
    if is_running {
        wait(timeout, || newest() > before || newest() >= target).await;
    }
    is_running
}

/// Takes a snapshot if the latest one is outdated, so that a new member has few entries to replay.
/// Replaying an entry is slower than copying its result. This is unnecessary until the log has been
/// purged, because a new member then receives the log instead of a snapshot.
pub(crate) async fn refresh_snapshot(node: &Node) {
    let applied_index = node.local.state.progress().index;
    if applied_index <= node.local.tuning.log_entries_kept {
        return;
    }
    let behind = applied_index.saturating_sub(metric(node, |metrics| metrics.snapshot));
    if behind > REPLAYED_MAX {
        // Ignore timeouts, since an older snapshot is better than none.
        snapshot(node, REFRESH_TIMEOUT).await;
    }
}

/// Takes a snapshot and purges the log up to it, retaining about `keep_bytes`.
async fn shrink_log(node: &Arc<Node>, keep_bytes: u64) {
    if !snapshot(node, STEP_TIMEOUT).await {
        return;
    }
    let purged_index = metric(node, |metrics| metrics.purged);
    let snapshot = metric(node, |metrics| metrics.snapshot);
    let entries = snapshot.saturating_sub(purged_index).max(1);
    let mean_entry_bytes = (node.space.measured().log_bytes / entries).max(1);
    let keep = (keep_bytes / mean_entry_bytes).min(node.local.tuning.log_entries_kept);
    let upto = snapshot.saturating_sub(keep);
    if upto > purged_index {
        node.local.state.log_guard.release(upto);
        if node.raft.trigger().purge_log(upto).await.is_err() {
            return;
        }
        // A follower that is still reading these entries is disconnected on its next response.
        wait(PURGE_TIMEOUT, || metric(node, |metrics| metrics.purged) >= upto).await;
    }
}

/// Returns the index of a log ID from openraft's metrics, or 0 if it is unset.
fn metric(
    node: &Node,
    pick: impl FnOnce(&openraft::RaftMetrics<crate::types::Types>) -> Option<crate::types::LogId>,
) -> u64 {
    let metrics = node.raft.metrics();
    let metrics = metrics.borrow_watched();
    pick(&metrics).map_or(0, |id| id.index)
}

async fn wait(timeout: Duration, reached: impl Fn() -> bool) {
    let deadline = Instant::now() + timeout;
    while !reached() && Instant::now() < deadline {
        tokio::time::sleep(POLL).await;
    }
}

/// Runs a blocking task that keeps the storage open. On shutdown, the node signals the task to stop
/// and waits for it.
async fn blocking(
    node: &Arc<Node>,
    task_name: &str,
    work: impl FnOnce(&AtomicBool) -> std::io::Result<()> + Send + 'static,
) {
    let Ok(busy) = Arc::clone(&node.maintenance.busy).acquire_owned().await else { return };
    let stop = Arc::clone(&node.maintenance.stop);
    let task = platform::spawn_blocking(move || {
        // The storage must be released before the permit.
        let result = work(&stop);
        drop(busy);
        result
    });
    match task.await {
        Ok(Ok(())) => {}
        // A later round will retry. If the disk is not writable, the node stops anyway.
        Ok(Err(error)) => tracing::warn!(reason = %error, "{task_name} failed"),
        Err(error) => tracing::error!(%error, "{task_name} was interrupted"),
    }
}
