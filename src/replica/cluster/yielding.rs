//! Replaces a leader that still sends heartbeats but can't do its job.
//!
//! The leader can't know whether the fault is its own. If every node has it, each new leader would
//! yield in turn, so the attempts back off. The leader's messages carry the backoff to its successors.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use llm_config_proto::internal as pb;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;

use crate::cluster::leader_transfer::{self, TRANSFER_TIMEOUT};
use crate::cluster::{leader_change, lost_files};
use crate::format::codec::vote_to_proto;
use crate::network::connections::Purpose;
use crate::network::peer_identity::should_log;
use crate::node::Node;
use crate::peers::voters::Voters;
use crate::progress::{self, Tracker};

/// The wait after each attempt, in progress timeouts. The first successor may have been a bad
/// choice, so the second attempt follows quickly.
const DELAYS: [u32; 4] = [1, 20, 40, 100];
/// The backoff restarts after this many progress timeouts without an attempt.
const RESET_AFTER: u32 = 200;

pub(crate) struct Backoff {
    progress_timeout: Duration,
    /// The time of the last attempt, and the number of attempts.
    last: Mutex<Option<(Instant, u32)>>,
}

impl Backoff {
    pub(crate) fn new(progress_timeout: Duration) -> Self {
        Self { progress_timeout, last: Mutex::default() }
    }

    /// Records an attempt, unless it is too early for one.
    fn try_start(&self, now: Instant) -> bool {
        let mut last = self.last.lock();
        let mut count = 0;
        if let Some((at, attempts)) = *last
            && now - at < self.progress_timeout * RESET_AFTER
        {
            let delay = DELAYS[(attempts as usize).clamp(1, DELAYS.len()) - 1];
            if now - at < self.progress_timeout * delay {
                return false;
            }
            count = attempts;
        }
        *last = Some((now, count.saturating_add(1)));
        true
    }

    pub(crate) fn to_proto(&self) -> Option<pb::Yields> {
        let last = *self.last.lock();
        let (at, count) = last?;
        let elapsed = at.elapsed();
        if elapsed >= self.progress_timeout * RESET_AFTER {
            return None;
        }
        Some(pb::Yields { count, since_last_ms: elapsed.as_millis().try_into().ok()? })
    }

    /// Adopts the leader's backoff.
    pub(crate) fn learn(&self, yields: pb::Yields) {
        if let Some(at) = Instant::now().checked_sub(Duration::from_millis(yields.since_last_ms)) {
            let mut last = self.last.lock();
            *last = (*last).max(Some((at, yields.count)));
        }
    }
}

/// Yields whenever this leader's writes are stuck. Runs until dropped.
pub(crate) async fn watch(node: &Node) {
    let mut reached_all_at = Instant::now();
    loop {
        tokio::time::sleep(node.local.tuning.heartbeat_interval).await;
        if !node.leads() || reached_only_by_peers(node).is_empty() {
            reached_all_at = Instant::now();
        }
        // Peers take a moment to report that they have lost a voter too.
        let misses_a_voter = reached_all_at.elapsed() > node.local.tuning.progress_timeout();
        // `disk_stall` handles an unresponsive disk, which can block the Raft core.
        if !node.leads() || node.stalled().is_some() {
            continue;
        }
        if lost_files::must_keep_leading(node) {
            continue;
        }
        if let Some(stall) = node.local.progress.own_stall() {
            attempt(node, &format!("it {stall}")).await;
        } else if misses_a_voter
            || cuts_off_a_voter(&node.voters(), broken_links(node), &node.local.progress)
        {
            attempt(node, "its broken links cut off a voter").await;
        }
    }
}

fn broken_links(node: &Node) -> BTreeSet<u64> {
    node.local.connections.link_problems().into_keys().collect()
}

/// Returns whether a broken link keeps a voter from sending writes or receiving entries. This leader
/// may still commit everything that reaches it. If most of its links work, the fault is that voter's.
fn cuts_off_a_voter(voters: &Voters, mut broken: BTreeSet<u64>, reports: &Tracker) -> bool {
    broken.retain(|id| voters.contains(*id));
    let is_cut_off = |id: &u64| reports.cannot_forward(*id) || reports.is_peer_stuck(*id);
    voters.needs_any_of(&broken) && broken.iter().any(is_cut_off)
}

/// Returns the voters that the others reach, but this node doesn't, if it has no working link at all.
/// Behind a firewall, a node keeps its open connections, but loses every peer that restarts.
fn reached_only_by_peers(node: &Node) -> BTreeSet<u64> {
    let local = &node.local;
    let peers = node.voters().0.into_iter().flatten().filter(|id| *id != local.node_id());
    let (reached, missed) = peers.partition(|id| local.reachable(*id));
    lost_to_firewall(&reached, missed, &broken_links(node), &local.progress)
}

fn lost_to_firewall(
    reached: &BTreeSet<u64>,
    mut missed: BTreeSet<u64>,
    broken: &BTreeSet<u64>,
    reports: &Tracker,
) -> BTreeSet<u64> {
    if reached.is_empty() || !reached.is_subset(broken) {
        return BTreeSet::new();
    }
    for id in reached.iter().flat_map(|peer| reports.unreachable_from(*peer)) {
        missed.remove(&id);
    }
    missed
}

/// Makes another voter the leader, if that could help and the backoff allows it.
pub(crate) async fn attempt(node: &Node, reason: &str) {
    let local = &node.local;
    let mut candidates = progress::working_voters(node);
    candidates.retain(|id| *id != local.node_id() && !local.comparison.has_diverged(*id));
    if candidates.is_empty() || !has_other_majority(node) {
        if should_log(reason) {
            tracing::error!("no other voter can take over from this leader, although {reason}");
        }
        return;
    }
    if !local.yields.try_start(Instant::now()) {
        return;
    }
    let errors = local.connections.errors();
    tracing::error!(?errors, "transferring leadership away from this node, because {reason}");
    let last_index = node.raft.metrics().borrow_watched().last_log_index;
    // Let heartbeats deliver the backoff first.
    tokio::time::sleep(local.tuning.heartbeat_interval * 3).await;

    let metrics = node.raft.metrics().borrow_watched().clone();
    let Some(replication) = &metrics.replication else { return };
    let matched = |id: &u64| Some(replication.get(id)?.as_ref()?.index);
    // Only the longest log is sure to win. Among equals, rotate so that every voter gets a turn.
    let rank = |id: &u64| (matched(id), *id < local.node_id());
    let Some(successor) = candidates.into_iter().max_by_key(rank) else { return };
    if matched(&successor) >= last_index {
        leader_transfer::hand_over(node, reason, Instant::now() + TRANSFER_TIMEOUT).await;
        return;
    }
    leader_change::expect(node, format!("node {} yielded because {reason}", local.node_id()));
    if let Err(error) = request_election(node, successor, metrics.vote).await {
        tracing::warn!(successor, reason = error, "failed to request an election");
    }
}

/// Returns whether a successor could commit without this node. Voters that are behind count, because
/// this node may be the reason.
fn has_other_majority(node: &Node) -> bool {
    let reached_by_peers = reached_only_by_peers(node);
    let can_store = |id: &u64| {
        let is_running = node.local.reachable(*id) || reached_by_peers.contains(id);
        *id != node.local.node_id() && is_running && !node.is_disk_full(*id)
    };
    node.voters().is_majority(&node.members().into_keys().filter(can_store).collect())
}

/// Asks `successor` to campaign with the log that it has.
///
/// A regular transfer waits until the successor has this node's last entry, which may never arrive.
/// Skipping the wait is safe, because the successor still needs a majority's votes, and therefore
/// every committed entry.
async fn request_election(
    node: &Node,
    successor: u64,
    vote: crate::types::Vote,
) -> Result<(), String> {
    let address = node.members().remove(&successor).ok_or("the node was removed")?;
    let mut client = node.local.link(successor, &address).client(Purpose::Control)?;
    let from = Some(vote_to_proto(&vote));
    let message = pb::TransferLeaderRequest { from, to: successor, last_log_id: None };
    let timeout = node.local.tuning.election_timeout_max;
    let call = client.transfer_leader(node.request(successor, message, timeout));
    let response = tokio::time::timeout(timeout, call).await.map_err(|error| error.to_string())?;
    response.map(drop).map_err(|status| status.message().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(3);

    #[test]
    fn incurable_fault_causes_four_attempts_in_five_minutes() {
        let backoff = Backoff::new(TIMEOUT);
        let start = Instant::now();
        let yields = |second: &u64| backoff.try_start(start + Duration::from_secs(*second));
        assert_eq!(Vec::from_iter((0..900).filter(yields)), [0, 3, 63, 183, 483, 783]);
        assert_eq!(Vec::from_iter((2_000..2_010).filter(yields)), [2_000, 2_003]);
    }

    #[test]
    fn successor_continues_the_backoff() {
        let leader = Backoff::new(TIMEOUT);
        let successor = Backoff::new(TIMEOUT);
        let start = Instant::now();
        assert!(leader.try_start(start - TIMEOUT) && leader.try_start(start));
        successor.learn(leader.to_proto().unwrap());
        assert!(!successor.try_start(start + TIMEOUT * 19));
    }

    #[test]
    fn yields_for_a_cut_off_voter_only_if_most_links_are_broken() {
        let voters = Voters(vec![[1, 2, 3].into()]);
        let behind = pb::ProgressReport { behind_ms: Some(5_000), ..Default::default() };
        for reply in [
            pb::IdentifyReply { cannot_forward_to_you: true, ..Default::default() },
            pb::IdentifyReply { progress: Some(behind), ..Default::default() },
        ] {
            let reports = Tracker::default();
            reports.record_ping(4, &reply);
            assert!(!cuts_off_a_voter(&voters, [2, 3, 4].into(), &reports), "4 is a learner");
            reports.record_ping(3, &reply);
            assert!(cuts_off_a_voter(&voters, [2, 3].into(), &reports));
            assert!(!cuts_off_a_voter(&voters, [3].into(), &reports), "the fault is node 3's");
        }
    }

    #[test]
    fn blames_its_firewall_only_if_peers_reach_the_missing_voter() {
        let reports = Tracker::default();
        let lost =
            |broken: BTreeSet<u64>| lost_to_firewall(&[2].into(), [3].into(), &broken, &reports);
        assert_eq!(lost([2].into()), BTreeSet::from([3]));
        assert!(lost(BTreeSet::new()).is_empty(), "new connections to node 2 work");
        reports.record_ping(2, &pb::IdentifyReply { unreachable: vec![3], ..Default::default() });
        assert!(lost([2].into()).is_empty(), "node 3 is down");
    }
}
