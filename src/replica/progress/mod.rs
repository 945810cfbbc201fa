//! Decides whether writes complete and whether this node keeps up. Readiness, health, the alerts and
//! the members' verdicts (see `fitness`) all use these results.
//!
//! # Overview
//!
//! A heartbeat only proves that one small message arrived on one connection. This module instead
//! looks at pending work. Work is *stuck* if it makes no progress for the progress timeout
//! ([`timers`]). Applying an entry is progress, and so is receiving part of one. An idle cluster has
//! no pending work, so it is healthy without writing anything.
//!
//! **A node is behind** if it is missing writes that another node has applied, and there is reason
//! to think that those writes are not recent: the node is stuck, was paused, or was out of contact.
//! It stays behind, and unready, until it has applied them. If no node can apply anything, no node
//! is behind, so an outage of writes never takes cached reads out of a load balancer.
//!
//! **Writes are stalled** if the leader's pending entries are stuck. The leader says so in every
//! message, so that no node reports a quorum, and it resigns (see `cluster::resign`). The next
//! leader inherits the stall until it applies an entry. A follower also reports a stall if a broken
//! link keeps its writes from reaching the leader.
//!
//! Progress also excuses late heartbeats ([`slowness`]).

mod slowness;
mod timers;
mod tracker;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;

use crate::cluster::{election, full_disk};
use crate::fitness;
use crate::node::Node;
use crate::peers::voters::Voters;
use slowness::{Congestion, Traffic};
use timers::{Follower, Leadership, Observation, Timers};
pub(crate) use tracker::Tracker;

const TICKS_PER_TIMEOUT: u32 = 20;

/// What a node knows about the progress of its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterProgress {
    /// Why writes don't complete although there is a leader.
    pub stall: Option<WriteStall>,
    /// The members that are missing committed writes, and for how long.
    pub behind: BTreeMap<u64, Duration>,
    /// Whether this node has committed entries that it doesn't apply.
    pub is_apply_stuck: bool,
    /// How many more voters can fail before writes stop.
    pub failure_tolerance: usize,
}

/// The step at which writes are stuck.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteStall {
    /// These voters don't store the leader's entries.
    Replication(BTreeSet<u64>),
    /// The leader doesn't apply committed entries.
    Apply,
    /// A broken link keeps this node's writes from reaching the leader.
    Forwarding,
    /// Another node reported the stall, and only that node knows the step.
    Reported,
}

/// Completes a sentence whose subject is the leader.
impl std::fmt::Display for WriteStall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Replication(voters) => {
                let voters: Vec<_> = voters.iter().map(|id| format!("node {id}")).collect();
                write!(f, "cannot store entries on {}", voters.join(" or "))
            }
            Self::Apply => f.write_str("has stopped applying entries"),
            Self::Forwarding => f.write_str("is not receiving this node's writes"),
            Self::Reported => f.write_str("is not completing writes"),
        }
    }
}

/// Updates the node's [`Tracker`] and its history of the members until dropped.
///
/// Time is counted in ticks. A suspended process makes no progress, but that says nothing about its
/// peers or its connections.
pub(crate) async fn watch(node: &Node) {
    let timeout = node.local.tuning.progress_timeout();
    let tick = timeout / TICKS_PER_TIMEOUT;
    let mut timers = Timers::new(tick);
    let mut congestion = Congestion::default();
    let tracker = &node.local.progress;
    loop {
        tokio::time::sleep(tick).await;
        let is_congested = congestion.tick(Traffic {
            received: tracker.received(),
            last_log: node.log.position().last_log_id.map_or(0, |log_id| log_id.index),
            late_responses: tracker.late_responses(),
        });
        // A slow disk delays every step, and is reported separately.
        let disk_allowance = election::disk_allowance(node);
        tracker.allowances.set(if is_congested { timeout } else { Duration::ZERO }, disk_allowance);
        tracker.publish(timers.tick(observe(node), timeout + disk_allowance));
        let members = fitness::evidence(node);
        let new_failures = node.local.history.lock().tick(&members, tick);
        if node.leads() {
            for (id, verdict) in new_failures {
                tracing::warn!(node = id, ?verdict, "a member has failed");
            }
            full_disk::publish(node, &members);
        }
    }
}

/// Records the state in a message from the leader. Call this before the message counts as contact.
pub(crate) fn record_leader(node: &Node, applied: u64, is_stalled: bool) {
    let local = &node.local;
    local.progress.record_leader(applied, is_stalled);
    // The writes that this node missed in the meantime can be of any age, so it must not be ready for
    // even one tick.
    let timeout = local.tuning.progress_timeout().max(local.contact_timeout());
    let was_out_of_contact = local.contacts.leader_quorum_age().is_none_or(|age| age > timeout);
    if was_out_of_contact || node.must_pause(local.node_id()) {
        local.progress.require_catch_up();
    }
}

fn observe(node: &Node) -> Observation {
    let local = &node.local;
    let has_lease = local.unconfirmed().is_some_and(|age| age <= local.contact_timeout());
    let metrics = node.raft.metrics().borrow_watched().clone();
    let applied = local.state.progress().index;
    // Without the lease, the node already reports that it has no quorum.
    let leadership = (metrics.state == ServerState::Leader && has_lease).then(|| {
        let follower = |(&id, matched): (&u64, &Option<crate::types::LogId>)| {
            let is_local = id == local.node_id();
            let is_running =
                if is_local { node.hung_disk().is_none() } else { local.reachable(id) };
            let matched = matched.map_or(0, |log_id| log_id.index);
            (id, Follower { is_running, matched, activity: local.progress.activity_of(id) })
        };
        Leadership {
            term: metrics.current_term,
            last_log: metrics.last_log_index.unwrap_or(0),
            holds_writes: !node.held_writes.is_empty(),
            voters: Voters::of(&metrics),
            followers: metrics.replication.iter().flatten().map(follower).collect(),
        }
    });
    Observation {
        applied,
        committed: metrics.local_committed.map_or(0, |log_id| log_id.index),
        cluster_applied: local.progress.cluster_applied(),
        is_behind: local.progress.is_behind(applied),
        received: local.progress.received(),
        staleness: local.contacts.staleness(applied),
        leadership,
    }
}

/// Returns whether this node is known to be behind, or to have stopped storing or applying entries.
pub(crate) fn is_stuck(node: &Node) -> bool {
    let report = node.local.progress.report(node.local.state.progress().index);
    report.behind_ms.is_some() || report.is_apply_stuck || node.hung_disk().is_some()
}

/// Returns whether this node has evidence that it would acknowledge a write promptly. Decisions that
/// rely on the node, such as stopping another one, don't wait for it to be stuck.
pub(crate) fn is_current(node: &Node) -> bool {
    let local = &node.local;
    let applied = local.state.progress().index;
    let staleness = local.contacts.staleness(applied);
    let is_fresh = staleness.is_some_and(|age| age <= local.tuning.election_timeout_max * 2);
    let is_following = is_fresh && !node.is_paused() && !local.progress.is_behind(applied);
    !is_stuck(node) && (node.leads() || is_following)
}

/// Returns why `leader` doesn't complete this node's writes.
pub(crate) fn stall(node: &Node, leader: u64) -> Option<WriteStall> {
    if node.local.connections.cannot_forward_to(leader) {
        return Some(WriteStall::Forwarding);
    }
    node.local.progress.stall().or_else(|| large_write_stall(node, leader))
}

/// Reports a stall if writes are being lost on links that drop large messages, and this node's next
/// write would need such a link. Those writes are pending nowhere, and a new leader's small first
/// entry commits, so with few clients the node would otherwise look healthy after every election.
fn large_write_stall(node: &Node, leader: u64) -> Option<WriteStall> {
    let local = &node.local;
    let mut broken = local.connections.dropping_large_messages();
    broken.retain(|id| local.is_voter(*id));
    let has_lost_write =
        |id: &u64| local.connections.cannot_forward_to(*id) || local.reports.cannot_forward(*id);
    if !broken.iter().any(has_lost_write) {
        return None;
    }
    stall_behind_links(broken, local.node_id(), leader, &node.voters())
}

/// Returns the step at which a write from node `own_id` would need a link to a `broken` voter.
fn stall_behind_links(
    broken: BTreeSet<u64>,
    own_id: u64,
    leader: u64,
    voters: &Voters,
) -> Option<WriteStall> {
    if leader == own_id {
        return voters.needs_any_of(&broken).then_some(WriteStall::Replication(broken));
    }
    broken.contains(&leader).then_some(WriteStall::Forwarding)
}

pub(crate) fn summarize(node: &Node, leader: Option<u64>) -> ClusterProgress {
    let tracker = &node.local.progress;
    let mut behind = node.local.reports.behind();
    behind.retain(|id, _| node.local.reachable(*id));
    let report = tracker.report(node.local.state.progress().index);
    if let Some(behind_ms) = report.behind_ms {
        behind.insert(node.local.node_id(), Duration::from_millis(behind_ms));
    }
    let stall = leader.and_then(|leader| stall(node, leader));
    let mut failure_tolerance = 0;
    if leader.is_some() && stall.is_none() {
        failure_tolerance = node.voters().spare(&fitness::available_voters(node));
    }
    ClusterProgress { stall, behind, is_apply_stuck: report.is_apply_stuck, failure_tolerance }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_mtu_stalls_writes_under_every_leader_that_needs_the_link() {
        let voters = Voters(vec![[1, 2, 3].into()]);
        let by_leader = |broken: BTreeSet<u64>| {
            [1, 2, 3].map(|leader| stall_behind_links(broken.clone(), 1, leader, &voters))
        };
        let forwarding = || Some(WriteStall::Forwarding);
        let replication = Some(WriteStall::Replication([2, 3].into()));
        assert_eq!(by_leader([2, 3].into()), [replication, forwarding(), forwarding()]);
        assert_eq!(by_leader([3].into()), [None, None, forwarding()]);
    }
}
