//! Gives each member one verdict, on which every vote and every handover depends.
//!
//! # The verdict
//!
//! Every node pings every member once per second. From the responses and from its own state, it
//! collects the [`Evidence`] about each member: whether it responds, keeps up, has space, has the right
//! time, is stopping, and can connect to the others. The pure function [`judge`] turns that into a
//! [`Verdict`]. Verdicts are ordered from worst to best, and a member gets the worst one that applies:
//!
//! | Verdict | Stores entries | Available | Dependable |
//! |---|---|---|---|
//! | `Down`, `Corrupt`, `Paused`, `Stuck` | | | |
//! | `DiskFull`, `QuotaFull`, `Unlinked`, `Recovering`, `Stopping` | Yes | | |
//! | `Unproven` | Yes | Yes | |
//! | `WrongClock`, `Fit` | Yes | Yes | Yes |
//!
//! A member that *stores entries* helps the current leader to commit. An *available* member would also
//! do so under the next leader. A *dependable* member has shown that it is ready right now.
//!
//! One good sample proves little about a node that fails most of the time, so each node keeps a
//! [`History`]. A member that has failed is `Recovering` until it has worked for 15 seconds. Joining
//! or restarting after a clean stop is no failure.
//!
//! The verdicts are not replicated. Each node has its own, and only the leader's move anything.
//!
//! # Who relies on it
//!
//! - The **failure tolerance** and the **zone warning** count the available voters.
//! - A node that **waits to stop** needs a dependable majority (`cluster::safe_stop`). It counts the
//!   nodes that are waiting too, and the full ones, because restarts are how a full cluster is fixed.
//! - The **membership guards** only ask who stores entries (`cluster::membership`). They keep a change
//!   from stopping writes now, and must not keep an operator from replacing a flapping node.
//!
//! # Who moves a vote
//!
//! Only an operator and the leader's reconciliation loop do (`next_change` in the service crate). The
//! loop swaps a voter with a standby in three cases:
//!
//! 1. The voter is stopping, and the standby is `Fit`.
//! 2. The voter has been failing for the swap delay, and the standby is dependable.
//! 3. The standby has been `Fit` for a while, and its zone has fewer votes.
//!
//! The old voter becomes a standby, so the same rules can move the vote back. Swaps end when faults
//! stop changing, because each one replaces a worse verdict with a better one, or evens out the zones.
//! The service also requires the standby to have the master key, which the replica knows nothing about.
//!
//! # Who moves the lead
//!
//! Followers elect a leader if the current one is silent. A running leader gives way in three cases:
//! an operator or a demotion asks it to, it is about to exit, or `cluster::resign` finds a reason. That
//! loop only resigns to a voter with a better verdict, so the successor has no reason to resign in turn.
//! All three take the successor from one ranking (`cluster::leader_transfer`).
//!
//! # Words
//!
//! A disk *hangs* if a write to it doesn't return. A member is *behind* if it is missing writes that
//! others have applied, and *stuck* if it is behind, has stopped applying entries, or has a hung disk.
//! Writes are *stalled* if the leader can't complete them (see `progress`).

mod history;
#[cfg(test)]
mod tests;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use llm_config_proto::internal::identify_reply::StopState;

use crate::cluster::background::PING_INTERVAL;
use crate::cluster::links;
use crate::config::Tuning;
use crate::node::Node;
use crate::progress;
pub use history::{Assessment, History};
pub use verdict::{Evidence, Members, Seat, Verdict, judge};

/// Returns how long a link must fail before it counts as broken. Its two ends take a few rounds of
/// pings to notice that a node has started or stopped.
pub(crate) fn link_timeout(tuning: &Tuning) -> Duration {
    tuning.progress_timeout().max(PING_INTERVAL * 3)
}

/// Collects what this node knows about each member, without contacting any.
pub(crate) fn evidence(node: &Node) -> Members {
    let local = &node.local;
    let voters = node.voters();
    let leader = node.leader_id();
    let intended = local.state.intended_membership();
    let describe = |id: u64| {
        let seat = if !voters.contains(id) {
            if intended.is_standby(id) { Seat::Standby } else { Seat::Learner }
        } else if leader == Some(id) {
            Seat::Leader
        } else {
            Seat::Voter
        };
        let reported = if id == local.node_id() { of_this_node(node) } else { of_peer(node, id) };
        let evidence = Evidence {
            seat,
            is_corrupt: reported.is_corrupt || local.comparison.has_diverged(id),
            is_paused: node.must_pause(id),
            is_disk_full: node.is_disk_full(id),
            ..reported
        };
        (id, evidence)
    };
    node.members().into_keys().map(describe).collect()
}

fn of_this_node(node: &Node) -> Evidence {
    let space = node.space.stats();
    Evidence {
        responds: true,
        is_corrupt: node.log.stats().is_deleted(),
        is_stuck: progress::is_stuck(node),
        is_current: progress::is_current(node),
        quota_bytes: Some(quota_limit(space.quota_bytes)),
        is_quota_full: space.quota_full,
        is_stopping: node.local.stop_state() != StopState::Running,
        has_wrong_clock: node.local.clocks.ahead_ms() != 0,
        unreachable: links::unreachable(node).into_iter().collect(),
        ..Evidence::default()
    }
}

fn of_peer(node: &Node, id: u64) -> Evidence {
    Evidence { responds: node.local.reachable(id), ..node.local.reports.evidence(id) }
}

/// Converts the value of `--storage-quota`, in which 0 is unlimited.
pub(crate) fn quota_limit(option_bytes: u64) -> u64 {
    if option_bytes == 0 { u64::MAX } else { option_bytes }
}

/// Judges the members by `members`, which a caller may have edited to ask what a change would bring.
pub(crate) fn assess(node: &Node, members: &Members) -> BTreeMap<u64, Assessment> {
    node.local.history.lock().assess(members)
}

/// Judges the members as if this node had left, so that none is blamed for a link to this node.
pub(crate) fn assess_others(node: &Node, mut members: Members) -> BTreeMap<u64, Assessment> {
    members.remove(&node.local.node_id());
    assess(node, &members)
}

pub(crate) fn verdicts(node: &Node) -> BTreeMap<u64, Verdict> {
    let members = evidence(node);
    judge(&members, &node.local.history.lock())
}

/// Returns the voters that count toward the failure tolerance.
pub(crate) fn available_voters(node: &Node) -> BTreeSet<u64> {
    let voters = node.voters();
    let mut verdicts = verdicts(node);
    verdicts.retain(|id, verdict| voters.contains(*id) && verdict.is_available());
    verdicts.into_keys().collect()
}

/// Describes the faults that only the verdict reveals. Each of these members looks healthy by itself.
pub(crate) fn warnings(node: &Node) -> Vec<String> {
    let members = evidence(node);
    let history = node.local.history.lock();
    let mut warnings = Vec::new();
    for (id, verdict) in judge(&members, &history) {
        let seat = members[&id].seat;
        if verdict == Verdict::Recovering && seat.votes() {
            warnings.push(format!(
                "node {id} failed recently, and doesn't count toward the failure tolerance yet"
            ));
        }
        if verdict == Verdict::Unlinked && seat != Seat::Learner {
            let links = history.broken_links().filter(|(from, to)| *from == id || *to == id);
            let describe = |(from, to)| {
                format!("node {from} cannot connect to node {to}; check the network between them")
            };
            warnings.extend(links.map(describe));
        }
    }
    warnings.sort();
    warnings.dedup();
    warnings
}
