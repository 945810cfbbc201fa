//! Transfers leadership before a leader shuts down, so that writes are delayed by a round trip
//! rather than an election timeout.
//!
//! The target is the voter with the most up-to-date log among those that responded recently. Once a
//! transfer has started, the Raft core stops accepting entries. Later writes are guaranteed not to
//! be appended, so `propose` retries them on the new leader. Earlier entries are part of the log
//! that the new leader must have, so they are committed and acknowledged. If no voter takes over
//! within an election timeout, the Raft core starts an election.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;

use crate::cluster::{election, leader_change};
use crate::node::Node;
use crate::progress;
use crate::types::Types;

/// Timeout for a leadership transfer. When it expires, the node shuts down anyway.
pub(crate) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for forwarded writes to complete after the transfer.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of entries the target may lag behind. It can catch up on this many within its
/// election timeout.
const LAG_MAX: u64 = 1_000;
/// Lag below this threshold is ignored, because under load every voter is missing the in-flight
/// entries.
const LAG_EQUAL: u64 = 100;
const POLL: Duration = Duration::from_millis(5);

/// Transfers leadership to another voter if this node is the leader, trying each voter in turn
/// until `deadline`.
pub(crate) async fn hand_over(node: &Node, reason: &str, deadline: Instant) {
    let mut previous_targets = BTreeSet::new();
    while node.leads() {
        let Some(target) = candidate(node, &previous_targets, deadline).await else {
            let is_only_voter =
                node.raft.metrics().borrow_watched().membership_config.voter_ids().count() < 2;
            if !is_only_voter {
                tracing::warn!("cannot transfer leadership: no other voter is responding");
            }
            return;
        };
        if start(node, target, reason).await.is_err() {
            // The Raft core has stopped. The cause is logged elsewhere.
            return;
        }
        let wait_until = deadline.min(Instant::now() + takeover_timeout(node));
        match other_leader(node, wait_until).await {
            Some(leader) => {
                let term = node.raft.metrics().borrow_watched().current_term;
                tracing::info!(leader, term, "transferred leadership");
            }
            None if Instant::now() >= deadline => {
                tracing::warn!("leadership transfer timed out; falling back to election");
                return;
            }
            None => {
                previous_targets.insert(target);
            }
        }
    }
}

/// Transfers leadership to `target`. Returns `false` if it did not become leader in time.
pub(crate) async fn transfer_to(node: &Node, target: u64, reason: &str, deadline: Instant) -> bool {
    if start(node, target, reason).await.is_err() {
        return false;
    }
    let wait_until = deadline.min(Instant::now() + takeover_timeout(node) * 2);
    other_leader(node, wait_until).await == Some(target)
}

async fn start(node: &Node, target: u64, reason: &str) -> Result<(), Fatal<Types>> {
    tracing::info!(target, reason, "transferring leadership");
    let own_id = node.local.node_id();
    leader_change::expect(node, format!("node {own_id} transferred leadership because {reason}"));
    node.raft.trigger().transfer_leader(target).await
}

/// Returns how long to wait for the target to become leader.
fn takeover_timeout(node: &Node) -> Duration {
    node.local.tuning.election_timeout_max.max(election::duration(node))
}

/// Returns whether another voter is ready to take over immediately.
pub(crate) fn has_responsive_voter(node: &Node) -> bool {
    best_voter(node, &BTreeSet::new()).is_some_and(|best| best.recent)
}

/// Like [`has_responsive_voter`], but also requires that the voter's log is nearly complete.
pub(crate) fn has_caught_up_voter(node: &Node) -> bool {
    best_voter(node, &BTreeSet::new()).is_some_and(|best| best.recent && best.lag <= LAG_MAX)
}

/// Waits for writes forwarded by other nodes to complete.
pub(crate) async fn finish_writes(node: &Node) {
    let deadline = Instant::now() + FINISH_TIMEOUT;
    let idle = || node.slots.available_permits() >= node.local.tuning.proposals_in_flight_max;
    while !idle() && Instant::now() < deadline {
        tokio::time::sleep(POLL).await;
    }
}

/// Waits for another node to become leader and returns its ID.
async fn other_leader(node: &Node, deadline: Instant) -> Option<u64> {
    let own_id = node.local.node_id();
    loop {
        if let Some((leader, _)) = node.leader().filter(|(id, _)| *id != own_id) {
            return Some(leader);
        }
        if Instant::now() >= deadline {
            return None;
        }
        node.wait_for_leader(Some(own_id), deadline).await;
    }
}

/// Selects the best transfer target. Waits briefly if that voter is lagging, since it could not win
/// an election yet, or if no voter has responded yet, as happens right after an election.
async fn candidate(
    node: &Node,
    previous_targets: &BTreeSet<u64>,
    deadline: Instant,
) -> Option<u64> {
    let wait_until = deadline.min(Instant::now() + node.local.tuning.election_timeout_max);
    loop {
        let best = best_voter(node, previous_targets);
        let must_wait = match &best {
            Some(best) => best.lag > LAG_MAX,
            None => has_untried(node, previous_targets),
        };
        if !must_wait || Instant::now() >= wait_until {
            return best.map(|best| best.id);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Returns whether any other voter has not been tried yet.
fn has_untried(node: &Node, previous_targets: &BTreeSet<u64>) -> bool {
    let metrics = node.raft.metrics();
    let metrics = metrics.borrow_watched();
    let own_id = node.local.node_id();
    metrics.membership_config.voter_ids().any(|id| id != own_id && !previous_targets.contains(&id))
}

/// A sort key that ranks voters as transfer targets. Higher is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Whether the voter responded within the minimum election timeout.
    recent: bool,
    /// The voter's match index, capped so that the last [`LAG_EQUAL`] entries are ignored.
    matched: u64,
    /// Tie-breaker that rotates leadership to the next lower ID, wrapping around to the highest.
    rotation: (bool, u64),
}

struct Target {
    id: u64,
    lag: u64,
    /// See [`Rank::recent`].
    recent: bool,
}

impl Rank {
    fn new(own_id: u64, id: u64, last: u64, match_index: u64, recent: bool) -> Self {
        Self {
            recent,
            matched: match_index.min(last.saturating_sub(LAG_EQUAL)),
            rotation: (id < own_id, id),
        }
    }
}

/// Returns the highest-ranked voter that responded recently, excluding this node.
fn best_voter(node: &Node, previous_targets: &BTreeSet<u64>) -> Option<Target> {
    let avoids_full_disks = node.majority_has_space();
    let metrics = node.raft.metrics();
    let metrics = metrics.borrow_watched();
    let own_id = node.local.node_id();
    let tuning = &node.local.tuning;
    let last = metrics.last_log_index.unwrap_or_default();
    let replication = metrics.replication.as_ref()?;
    metrics
        .membership_config
        .voter_ids()
        .filter(|id| *id != own_id && !previous_targets.contains(id))
        .filter(|id| !node.local.comparison.has_diverged(*id) && !progress::is_stuck(node, *id))
        .filter(|id| !(avoids_full_disks && node.space.is_peer_disk_full(*id)))
        .filter_map(|id| {
            let age = node.local.followers.accepted(id, metrics.current_term)?.elapsed();
            let match_index = replication.get(&id)?.map_or(0, |id| id.index);
            let rank = Rank::new(own_id, id, last, match_index, age <= tuning.election_timeout_min);
            let best = Target { id, lag: last.saturating_sub(match_index), recent: rank.recent };
            (age <= tuning.election_timeout_max * 2).then_some((rank, best))
        })
        .max_by_key(|(rank, _)| *rank)
        .map(|(_, best)| best)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(own_id: u64, others: &[(u64, u64, bool)]) -> Option<u64> {
        let last = 10_000;
        let rank = |(id, matched, recent): &(u64, u64, bool)| {
            (Rank::new(own_id, *id, last, *matched, *recent), *id)
        };
        others.iter().map(rank).max().map(|(_, id)| id)
    }

    #[test]
    fn prefers_responsive_voter_with_longest_log() {
        assert_eq!(choose(1, &[(2, 9_000, true), (3, 5_000, true)]), Some(2));
        assert_eq!(choose(1, &[(2, 9_000, false), (3, 5_000, true)]), Some(3));
        assert_eq!(choose(1, &[]), None);
    }

    #[test]
    fn rotates_between_equal_voters() {
        assert_eq!(choose(3, &[(1, 10_000, true), (2, 9_990, true)]), Some(2));
        assert_eq!(choose(2, &[(1, 9_990, true), (3, 10_000, true)]), Some(1));
        assert_eq!(choose(1, &[(2, 10_000, true), (3, 10_000, true)]), Some(3));
    }
}
