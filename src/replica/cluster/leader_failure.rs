//! Detects a failed leader and starts an election.
//!
//! When a process exits, the operating system closes its connections and resets new ones. A
//! follower whose append stream breaks therefore tries to reconnect to the leader, and reacts
//! immediately if it gets "connection refused". A machine or network failure produces no such
//! error, so in that case the follower waits for the election timeout.
//!
//! In both cases, the follower releases the leader lease and starts a pre-vote. Pre-votes are only
//! granted by nodes that have also lost contact with the leader, so a single partitioned node
//! cannot depose it. Safety does not depend on this mechanism, because the new leader must still
//! win a regular election (Ongaro, *Consensus: Bridging Theory and Practice*, sections 4.2.3 and
//! 9.6).
//!
//! openraft's election timer serves as a fallback. It only fires after the lease plus an election
//! timeout, and the lease cannot be shortened because a leader rejects writes if its followers'
//! disks take longer than the lease.

use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::raft::TransferLeaderRequest;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::MissedTickBehavior;

use crate::cluster::{election, leader_change};
use crate::network::connections::Link;
use crate::node::Node;
use crate::types::{Types, Vote};

/// Maximum number of attempts before falling back to the election timeout.
const ATTEMPTS: u32 = 10;
/// Number of timer ticks per election timeout.
const TICKS: u32 = 25;
/// An unused node ID, which allows releasing the lease without choosing a successor.
const NO_NODE: u64 = 0;

/// Starts an election whenever the leader is silent for the election timeout, until the node stops.
pub(crate) async fn watch_silence(node: &Arc<Node>) {
    let tick = node.local.tuning.election_timeout() / TICKS;
    let mut ticks = tokio::time::interval(tick);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if node.local.leader_silence.is_gone() {
            leader_change::extend(node);
        }
        // A new leader doesn't send heartbeats while it is syncing its vote. Allow for that,
        // assuming that its disk is about as slow as the local one.
        let allowance = election::sync_time(node) * 2 + node.local.progress.allowances.network();
        let extra_ticks = allowance.div_duration_f32(tick) as u32;
        if node.local.leader_silence.tick(TICKS.saturating_add(extra_ticks))
            && let Some((leader, _)) = node.leader()
            && let Some((_, old_vote, successors)) = leader_context(node, leader)
        {
            tracing::warn!(leader, "leader is not responding; starting election");
            let reason = format!("no heartbeat from node {leader} within the election timeout");
            leader_change::expect(node, reason);
            tokio::spawn(elect_successor(Arc::downgrade(node), old_vote, successors));
        }
    }
}

/// A guard that probes the leader when its append stream ends. The probe runs on drop, because the
/// task reading from a broken connection is dropped without being notified.
pub(crate) struct StreamEnd {
    node: Weak<Node>,
    leader: Mutex<Option<u64>>,
}

impl StreamEnd {
    pub(crate) fn new(node: &Arc<Node>) -> Self {
        Self { node: Arc::downgrade(node), leader: Mutex::new(None) }
    }

    /// Records which leader is sending on this stream.
    pub(crate) fn sent_by(&self, leader: u64) {
        *self.leader.lock() = Some(leader);
    }
}

impl Drop for StreamEnd {
    fn drop(&mut self) {
        let leader = *self.leader.lock();
        // If there is no runtime, the node is shutting down.
        if let (Some(leader), Ok(runtime)) = (leader, Handle::try_current()) {
            runtime.spawn(replace_if_gone(self.node.clone(), leader));
        }
    }
}

/// Returns the exponential backoff after `attempt`. Voters take turns campaigning, one delay apart,
/// to avoid split votes. With slow disks, the delay eventually grows long enough for an election to
/// complete.
fn delay(attempt: u32) -> Duration {
    Duration::from_millis(20 << attempt)
}

/// Returns the link to `leader`, this node's vote, and the voters that could succeed it. Returns
/// `None` unless this node is a voter that currently follows `leader`.
fn leader_context(node: &Node, leader: u64) -> Option<(Arc<Link>, Vote, Vec<u64>)> {
    let metrics = node.raft.metrics();
    let metrics = metrics.borrow_watched();
    let own_id = node.local.node_id();
    if leader == own_id || metrics.current_leader != Some(leader) {
        return None;
    }
    let members = &metrics.membership_config;
    let link = node.local.link(leader, &members.get_node(&leader)?.addr);
    let successors: Vec<u64> = members.voter_ids().filter(|voter| *voter != leader).collect();
    successors.contains(&own_id).then_some((link, metrics.vote, successors))
}

/// Returns this node's current vote, or `None` if a new leader has been elected. `old_vote` is the vote
/// for the failed leader.
fn vote_without_leader(node: &Node, old_vote: Vote) -> Option<Vote> {
    let metrics = node.raft.metrics();
    let metrics = metrics.borrow_watched();
    (metrics.vote == old_vote || metrics.current_leader.is_none()).then_some(metrics.vote)
}

/// Returns whether connecting to the leader fails with "connection refused". Retries several times,
/// because an exiting process may close its connections before its listener.
async fn is_connection_refused(node: &Weak<Node>, leader: u64, link: &Link) -> bool {
    for attempt in 0..ATTEMPTS {
        if link.is_refused().await {
            return true;
        }
        tokio::time::sleep(delay(attempt)).await;
        if node.upgrade().is_none_or(|node| leader_context(&node, leader).is_none()) {
            return false;
        }
    }
    false
}

async fn replace_if_gone(node: Weak<Node>, leader: u64) {
    let Some((link, old_vote, successors)) =
        node.upgrade().and_then(|node| leader_context(&node, leader))
    else {
        return;
    };
    if !is_connection_refused(&node, leader, &link).await {
        return;
    }
    tracing::warn!(leader, "leader is unreachable (connection refused); starting election");
    if let Some(node) = node.upgrade().filter(|node| leader_context(node, leader).is_some()) {
        node.local.leader_silence.expire();
        leader_change::expect(&node, format!("node {leader} is down (connection refused)"));
    }
    elect_successor(node, old_vote, successors).await;
}

/// Triggers elections until a message from a leader arrives. One attempt may not be enough, because
/// candidates can split the vote or be missing committed entries.
async fn elect_successor(node: Weak<Node>, old_vote: Vote, successors: Vec<u64>) {
    for attempt in 0..ATTEMPTS {
        let Some(node) = node.upgrade().filter(|node| node.local.leader_silence.is_gone()) else {
            return;
        };
        if !election::is_under_way(&node)
            && let Some(vote) = vote_without_leader(&node, old_vote)
            && release_lease(&node, vote, successors[attempt as usize % successors.len()])
                .await
                .is_err()
        {
            // The Raft core has stopped. The cause is logged elsewhere.
            return;
        }
        let delay = delay(attempt).max(election::duration(&node));
        drop(node);
        tokio::time::sleep(delay).await;
    }
}

/// Releases the leader lease, and starts an election if this node is `candidate`.
async fn release_lease(node: &Node, vote: Vote, candidate: u64) -> Result<(), Fatal<Types>> {
    let request = TransferLeaderRequest::new(vote, NO_NODE, None);
    // Only the transfer target can reject this request, and there is no target.
    drop(node.raft.handle_transfer_leader(request).await?);
    if candidate == node.local.node_id() {
        node.raft.trigger().elect(true).await?;
    }
    Ok(())
}
