//! Transfers leadership when the disk stalls, and stops the node if the stall persists.
//!
//! Heartbeats don't touch the disk, so a leader with a stalled disk would otherwise remain leader
//! indefinitely.

use std::time::{Duration, Instant};

use crate::cluster::leader_transfer;
use crate::error::StartError;
use crate::node::Node;
use crate::storage::stall::{ROUND, Rounds, STALL_TIMEOUT, stall_error};

/// Monitors the disk for stalls until the node stops.
pub(crate) async fn watch(node: &Node) {
    let (mut log, mut state) = (Rounds::default(), Rounds::default());
    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    // Duration of the current stall, or zero if no stall has been logged.
    let mut stall_duration = Duration::ZERO;
    let mut is_stuck = false;
    loop {
        rounds.tick().await;
        let age = log.next(&node.log.stats().pending).max(state.next(&node.local.state.pending));
        node.stall.set(age);
        if age >= STALL_TIMEOUT {
            node.local.fail(stall_error(node.directory.root(), age));
            return std::future::pending().await;
        }
        if age >= node.disk_wait_max() {
            if stall_duration.is_zero() {
                tracing::error!(waited = ?age, "disk is not responding");
            }
            stall_duration = age;
            if is_stuck && is_active_leader(node) {
                // Stop the node, because its heartbeats prevent peers from electing a new leader.
                node.local.fail(StartError::Runtime(format!(
                    "{}: disk is not responding and leadership transfer failed; check the disk, \
                    then restart the node",
                    node.directory.root().display(),
                )));
                return std::future::pending().await;
            }
            // The disk may recover during the transfer, so check again on the next tick before
            // failing the node.
            is_stuck = yield_leadership(node).await;
        } else if !stall_duration.is_zero() {
            tracing::info!(waited = ?stall_duration, "disk is responding again");
            (stall_duration, is_stuck) = (Duration::ZERO, false);
        }
    }
}

fn is_active_leader(node: &Node) -> bool {
    let contact = node.local.unconfirmed();
    node.leads() && contact.is_some_and(|age| age < node.local.tuning.election_timeout_min)
}

/// Transfers leadership if another voter has a responsive disk. If all disks are slow, an election
/// would only make things worse. Returns `true` if the transfer was attempted and failed.
async fn yield_leadership(node: &Node) -> bool {
    if !node.leads() || node.is_deposed() || !leader_transfer::has_responsive_voter(node) {
        return false;
    }
    let timeout = node.local.tuning.election_timeout_max;
    // The Raft core may also be blocked on the disk, so the transfer needs an outer timeout.
    let transfer =
        leader_transfer::hand_over(node, "its disk is not responding", Instant::now() + timeout);
    drop(tokio::time::timeout(timeout * 2, transfer).await);
    is_active_leader(node)
}
