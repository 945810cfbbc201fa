//! Chooses a leader's successor and transfers leadership to it, so that writes are delayed by a round
//! trip rather than an election timeout.
//!
//! Once a transfer has started, the Raft core stops accepting entries. Later writes are guaranteed not to
//! be appended, so `propose` retries them on the new leader. Earlier entries are part of the log
//! that the new leader must have, so they are committed and acknowledged. If no voter takes over
//! within an election timeout, the Raft core starts an election.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;

use crate::cluster::{election, leader_change};
use crate::fitness::{self, Assessment, Verdict};
use crate::node::Node;
use crate::types::Types;

/// Timeout for a leadership transfer. When it expires, the node shuts down anyway.
pub(crate) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for forwarded writes to complete after the transfer.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of entries the target may lag behind. It can catch up on this many within its
/// election timeout.
pub(crate) const LAG_MAX: u64 = 1_000;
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
        let best = successors(node).into_iter().find(|voter| !previous_targets.contains(&voter.id));
        let must_wait = match &best {
            Some(best) => !best.is_caught_up(),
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

/// A voter that could take over the lead.
pub(crate) struct Successor {
    pub(crate) id: u64,
    pub(crate) assessment: Assessment,
    /// The number of this node's entries that the voter is missing.
    pub(crate) lag: u64,
    /// Whether the voter responded within the minimum election timeout.
    pub(crate) is_responsive: bool,
}

impl Successor {
    /// Returns whether the voter can receive its missing entries before its election times out.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.lag <= LAG_MAX
    }

    /// Returns a sort key in which higher is better.
    fn rank(&self, own_id: u64) -> impl Ord + use<> {
        let verdict = match self.assessment.verdict {
            // The voter's report may be a second old, and its lag is better proof.
            Verdict::Unproven => Verdict::Fit,
            verdict => verdict,
        };
        let lag = Reverse(self.lag.max(LAG_EQUAL));
        // Among equals, the lead moves to the next lower ID, and wraps around to the highest.
        let rotation = (self.id < own_id, self.id);
        (self.is_responsive, verdict.is_available(), lag, verdict, rotation)
    }
}

/// Returns the other voters that store entries and have recently accepted this leader, best first.
pub(crate) fn successors(node: &Node) -> Vec<Successor> {
    let assessments = fitness::assess_others(node, fitness::evidence(node));
    let metrics = node.raft.metrics();
    let metrics = metrics.borrow_watched();
    let tuning = &node.local.tuning;
    let describe = |id: u64| {
        let assessment = *assessments.get(&id)?;
        let silence = node.local.followers.accepted(id, metrics.current_term)?.elapsed();
        if !assessment.verdict.stores_entries() || silence > tuning.election_timeout_max * 2 {
            return None;
        }
        let match_index = metrics.replication.as_ref()?.get(&id)?.map_or(0, |id| id.index);
        let lag = metrics.last_log_index.unwrap_or_default().saturating_sub(match_index);
        let is_responsive = silence <= tuning.election_timeout_min;
        Some(Successor { id, assessment, lag, is_responsive })
    };
    let mut successors: Vec<_> =
        metrics.membership_config.voter_ids().filter_map(describe).collect();
    successors.sort_by_key(|successor| Reverse(successor.rank(node.local.node_id())));
    successors
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each voter has an ID, a match index out of 10,000, and whether it is responsive.
    fn choose(own_id: u64, others: &[(u64, u64, bool)]) -> Option<u64> {
        let successor = |&(id, matched, is_responsive): &(u64, u64, bool)| Successor {
            lag: 10_000 - matched,
            is_responsive,
            ..with_verdict(id, Verdict::Fit)
        };
        others.iter().map(successor).max_by_key(|it| it.rank(own_id)).map(|it| it.id)
    }

    fn with_verdict(id: u64, verdict: Verdict) -> Successor {
        let [failed_for, down_for, fit_for] = [Duration::ZERO; 3];
        let assessment = Assessment { verdict, is_stopping: false, failed_for, down_for, fit_for };
        Successor { id, assessment, lag: 0, is_responsive: true }
    }

    #[test]
    fn prefers_the_better_verdict() {
        for worse in
            [Verdict::Unlinked, Verdict::Recovering, Verdict::Stopping, Verdict::WrongClock]
        {
            assert!(with_verdict(2, Verdict::Fit).rank(1) > with_verdict(3, worse).rank(1));
        }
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
