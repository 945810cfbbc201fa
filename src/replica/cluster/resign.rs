//! Replaces a leader that still sends heartbeats, but can't do its job or has been told to stop.
//!
//! One loop collects the reasons. Each reason implies a verdict on the leader (see `fitness`), and the
//! successor must have a better one. If the leader knows that the fault is its own, and the successor
//! is available, it hands over immediately. Otherwise, the handover is a guess, and backs off.

mod backoff;
mod links;

use std::fmt;
use std::sync::atomic::Ordering;
use std::time::Instant;

use llm_config_proto::internal as pb;
use llm_config_proto::internal::identify_reply::StopState;
use openraft::async_runtime::watch::WatchReceiver as _;

use crate::cluster::leader_transfer::{self, Successor, TRANSFER_TIMEOUT};
use crate::cluster::{leader_change, lost_files};
use crate::error::StartError;
use crate::fitness::{self, Verdict};
use crate::format::codec::vote_to_proto;
use crate::network::connections::Purpose;
use crate::network::peer_identity::should_log;
use crate::node::Node;
use crate::progress::WriteStall;
pub(crate) use backoff::Backoff;

#[derive(Debug, PartialEq, Eq)]
enum Reason {
    /// Heartbeats don't touch the disk, so they would keep this node in the lead.
    HungDisk,
    /// A full node may have won the election because no other node had the latest entries.
    OutOfSpace,
    /// An orchestrator may stop updating a terminating node's files, so another node has to decide
    /// which members to retire.
    Stopping,
    /// A leader can't verify its own new address, so it can't register it.
    NewAddress,
    Stall(WriteStall),
    BrokenLinks,
    /// Followers must reach the leader to forward writes and to serve linearizable reads.
    Unreachable,
}

impl Reason {
    fn verdict(&self) -> Verdict {
        match self {
            Self::HungDisk | Self::OutOfSpace | Self::Stall(_) => Verdict::Stuck,
            Self::NewAddress | Self::BrokenLinks | Self::Unreachable => Verdict::Unlinked,
            Self::Stopping => Verdict::Stopping,
        }
    }

    /// Returns whether the other voters' verdicts would show it if they had the same problem.
    fn is_certain(&self) -> bool {
        matches!(self, Self::HungDisk | Self::OutOfSpace | Self::Stopping)
    }

    /// Returns whether this node may be unable to deliver its last entries.
    fn affects_replication(&self) -> bool {
        matches!(self, Self::Stall(_) | Self::BrokenLinks | Self::Unreachable)
    }

    fn is_fault(&self) -> bool {
        !matches!(self, Self::Stopping | Self::NewAddress)
    }
}

/// Completes the clause "because ...".
impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HungDisk => f.write_str("its disk is not responding"),
            Self::OutOfSpace => f.write_str("it is out of space"),
            Self::Stopping => f.write_str("it is shutting down"),
            Self::NewAddress => f.write_str("its address changed"),
            Self::Stall(stall) => write!(f, "it {stall}"),
            Self::BrokenLinks => f.write_str("its links to other voters are broken"),
            Self::Unreachable => {
                f.write_str("most peers cannot reach it; check --advertise-raft and the firewall")
            }
        }
    }
}

/// Resigns whenever this node leads and has a reason to. Runs until dropped.
pub(crate) async fn watch(node: &Node) {
    let mut connected_at = Instant::now();
    // A successor that can't win would otherwise be tried again without a pause.
    let mut has_failed = false;
    loop {
        tokio::time::sleep(node.local.tuning.heartbeat_interval).await;
        let is_leader = node.leads();
        let lost_link = if is_leader { lost_link(node) } else { None };
        if lost_link.is_none() {
            connected_at = Instant::now();
        }
        if !is_leader {
            continue;
        }
        // A peer that has just started hasn't reached any node yet.
        let is_lasting = connected_at.elapsed() > fitness::link_timeout(&node.local.tuning);
        let Some(reason) = find_reason(node, if is_lasting { lost_link } else { None }) else {
            has_failed = false;
            continue;
        };
        let Some(successor) = choose_successor(node, &reason) else {
            if reason.affects_replication() && should_log(&reason.to_string()) {
                tracing::error!("no other voter can take over from this leader, although {reason}");
            }
            continue;
        };
        // A stopping node isn't chosen as a successor, so its handover can't start a cycle either.
        let is_urgent = reason.is_certain() || is_waiting_to_stop(node);
        if is_urgent && successor.assessment.verdict.is_available() && !has_failed {
            has_failed = !hand_over(node, &reason, &successor).await;
        } else if node.local.yields.try_start(Instant::now()) {
            // Let heartbeats deliver the backoff first.
            tokio::time::sleep(node.local.tuning.heartbeat_interval * 3).await;
            if let Some(successor) = choose_successor(node, &reason) {
                hand_over(node, &reason, &successor).await;
            }
        }
    }
}

/// Hands over before this node exits. Any voter that stores entries is better than an election timeout.
pub(crate) async fn before_exit(node: &Node) {
    let deadline = Instant::now() + TRANSFER_TIMEOUT;
    leader_transfer::hand_over(node, &Reason::Stopping.to_string(), deadline).await;
}

fn lost_link(node: &Node) -> Option<Reason> {
    if links::is_unreachable_from_most(node) {
        return Some(Reason::Unreachable);
    }
    (!links::reached_only_by_peers(node).is_empty()).then_some(Reason::BrokenLinks)
}

/// Returns the reason that implies the worst verdict.
fn find_reason(node: &Node, lost_link: Option<Reason>) -> Option<Reason> {
    let local = &node.local;
    if node.hung_disk().is_some() {
        return (!node.is_deposed()).then_some(Reason::HungDisk);
    }
    if lost_files::must_keep_leading(node) {
        return None;
    }
    if node.must_pause(local.node_id()) {
        return Some(Reason::OutOfSpace);
    }
    if let Some(stall) = local.progress.own_stall() {
        return Some(Reason::Stall(stall));
    }
    if local.addresses.has_moved(local.node_id()) {
        return Some(Reason::NewAddress);
    }
    // A leader that only has its open connections would lose every node that restarts. If writes
    // already fail, it doesn't wait for the verdict.
    let is_unlinked = fitness::verdicts(node).get(&local.node_id()) == Some(&Verdict::Unlinked);
    if is_unlinked || links::cuts_off_a_voter(node) {
        return Some(Reason::BrokenLinks);
    }
    lost_link.or(is_waiting_to_stop(node).then_some(Reason::Stopping))
}

/// Once the node no longer waits, [`before_exit`] takes over.
fn is_waiting_to_stop(node: &Node) -> bool {
    node.local.stop_state() == StopState::Requested
}

fn choose_successor(node: &Node, reason: &Reason) -> Option<Successor> {
    let mut successors = leader_transfer::successors(node);
    successors.retain(|successor| successor.assessment.verdict > reason.verdict());
    if !reason.is_certain() {
        // A stopping successor would hand the lead back, since this node's verdict may be good.
        successors.retain(|successor| !successor.assessment.is_stopping);
    }
    if reason.affects_replication() {
        // Only the longest log is sure to win.
        let longest = successors.into_iter().min_by_key(|successor| successor.lag);
        return longest.filter(|_| has_other_majority(node));
    }
    // A hung disk can't supply the entries that a successor is missing, so waiting wouldn't help.
    let can_wait = *reason != Reason::HungDisk;
    successors
        .into_iter()
        .find(|successor| successor.is_responsive && (!can_wait || successor.is_caught_up()))
}

/// Returns whether a successor could commit without this node. Voters that are stuck count, because
/// this node may be the reason.
fn has_other_majority(node: &Node) -> bool {
    let mut verdicts = fitness::verdicts(node);
    verdicts.retain(|id, verdict| *id != node.local.node_id() && *verdict >= Verdict::Stuck);
    let running = verdicts.into_keys().chain(links::reached_only_by_peers(node));
    node.voters().is_majority(&running.collect())
}

/// Returns whether the successor is known to have taken over.
async fn hand_over(node: &Node, reason: &Reason, successor: &Successor) -> bool {
    if reason.is_fault() {
        let errors = node.local.connections.errors();
        tracing::error!(?errors, "transferring leadership away from this node, because {reason}");
    }
    if reason.affects_replication() && successor.lag > 0 {
        let own_id = node.local.node_id();
        leader_change::expect(node, format!("node {own_id} yielded because {reason}"));
        if let Err(error) = request_election(node, successor.id).await {
            tracing::warn!(
                successor = successor.id,
                reason = error,
                "failed to request an election"
            );
        }
        return false;
    }

    let is_disk_hung = *reason == Reason::HungDisk;
    let timeout =
        if is_disk_hung { node.local.tuning.election_timeout_max } else { TRANSFER_TIMEOUT };
    let text = reason.to_string();
    let transfer =
        leader_transfer::transfer_to(node, successor.id, &text, Instant::now() + timeout);
    // A full node keeps storing entries until it has learned the outcome of its writes.
    let is_full = *reason == Reason::OutOfSpace;
    node.space.is_handing_over.store(is_full, Ordering::Relaxed);
    // The Raft core may be blocked on the disk, so the transfer needs an outer timeout.
    let has_succeeded = tokio::time::timeout(timeout * 2, transfer).await.unwrap_or(false);
    if is_full {
        leader_transfer::finish_writes(node).await;
        node.space.is_handing_over.store(false, Ordering::Relaxed);
    }
    if is_disk_hung && !has_succeeded {
        stop_if_still_leading(node).await;
    }
    has_succeeded
}

/// Stops a leader whose disk hangs, because its heartbeats keep the others from electing a new one.
async fn stop_if_still_leading(node: &Node) {
    let tuning = &node.local.tuning;
    // The disk may have recovered during the transfer.
    tokio::time::sleep(tuning.heartbeat_interval * 2).await;
    let has_lease = node.local.unconfirmed().is_some_and(|age| age < tuning.election_timeout_min);
    if node.hung_disk().is_some() && node.leads() && has_lease {
        node.local.fail(StartError::Runtime(format!(
            "{}: disk is not responding and leadership transfer failed; check the disk, then \
            restart the node",
            node.directory.root().display(),
        )));
    }
}

/// Asks `successor` to campaign with the log that it has.
///
/// A regular transfer waits until the successor has this node's last entry, which may never arrive.
/// Skipping the wait is safe, because the successor still needs a majority's votes, and therefore
/// every committed entry.
async fn request_election(node: &Node, successor: u64) -> Result<(), String> {
    let vote = node.raft.metrics().borrow_watched().vote;
    let address = node.members().remove(&successor).ok_or("the node was removed")?;
    let mut client = node.local.link(successor, &address).client(Purpose::Control)?;
    let from = Some(vote_to_proto(&vote));
    let message = pb::TransferLeaderRequest { from, to: successor, last_log_id: None };
    let timeout = node.local.tuning.election_timeout_max;
    let call = client.transfer_leader(node.request(successor, message, timeout));
    let response = tokio::time::timeout(timeout, call).await.map_err(|error| error.to_string())?;
    response.map(drop).map_err(|status| status.message().to_owned())
}
