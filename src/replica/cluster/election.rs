//! Adapts election timing to disk latency.
//!
//! A candidate syncs its vote to disk before requesting votes, and each voter syncs its vote before
//! responding. If each sync takes 500 ms, an election outlasts the election timeout, and a new
//! candidate would interrupt every election before it could complete.

use std::time::Duration;

use crate::node::Node;

const INTERVAL: Duration = Duration::from_millis(250);
/// Number of sequential syncs per election: one on the candidate and one on a voter, each of which
/// may be queued behind a sync already in progress.
const SYNCS: u32 = 4;
/// Upper bound on the estimated election duration, in election timeouts. A slow vote may have been
/// caused by a network partition rather than a slow disk.
const TIMEOUTS_MAX: u32 = 5;

/// Prevents this node from campaigning while an election is in progress. Runs until the node stops.
pub(crate) async fn watch(node: &Node) {
    loop {
        node.raft.runtime_config().elect(!is_under_way(node));
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Estimates local disk latency as the duration of the last log sync or the last vote write,
/// whichever is longer.
pub(crate) fn sync_time(node: &Node) -> Duration {
    node.log.stats().last_sync().max(node.log.voting().save_duration)
}

/// Estimates the duration of an election from the local disk latency and the latency of the last
/// vote request.
pub(crate) fn duration(node: &Node) -> Duration {
    consecutive_syncs(node, sync_time(node).max(node.local.last_vote()))
}

/// Returns the extra time that a write may need if all disks are as slow as the local one. Like a
/// vote, it can wait for several syncs in a row.
pub(crate) fn disk_allowance(node: &Node) -> Duration {
    consecutive_syncs(node, node.log.stats().last_sync())
}

fn consecutive_syncs(node: &Node, sync_time: Duration) -> Duration {
    (sync_time * SYNCS).min(node.local.tuning.election_timeout_max * TIMEOUTS_MAX)
}

/// Returns whether this node has voted in an election that may still be in progress.
pub(crate) fn is_under_way(node: &Node) -> bool {
    let voting = node.log.voting();
    voting.saving || voting.since.is_some_and(|since| since.elapsed() < duration(node))
}
