//! The progress state that the networking code and the timers share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use llm_config_proto::internal as pb;
use parking_lot::Mutex;

use super::WriteStall;
use super::slowness::Allowances;
use super::timers::{Verdict, Writes};

#[derive(Default)]
pub(crate) struct Tracker {
    /// The last entry that any node is known to have applied.
    cluster_applied: AtomicU64,
    /// The node is behind until it has applied this entry.
    required: AtomicU64,
    /// See `service::meter`.
    pub(crate) received: Arc<AtomicU64>,
    late_responses: AtomicU64,
    pub(crate) allowances: Allowances,
    is_stalled: AtomicBool,
    verdict: Mutex<Verdict>,
    /// The voters that don't count, because of their broken links.
    unlinked: Mutex<BTreeSet<u64>>,
    peers: Mutex<BTreeMap<u64, Peer>>,
}

/// What a peer last reported.
#[derive(Default)]
struct Peer {
    activity: Option<u64>,
    progress: pb::ProgressReport,
    is_disk_stalled: bool,
    cannot_forward: bool,
    unreachable: Vec<u64>,
}

impl Tracker {
    pub(super) fn publish(&self, verdict: Verdict, unlinked: BTreeSet<u64>) {
        if verdict.must_catch_up {
            self.require_catch_up();
        }
        match verdict.writes {
            Some(Writes::Completing) => self.is_stalled.store(false, Ordering::Relaxed),
            Some(Writes::Stuck(_)) => self.is_stalled.store(true, Ordering::Relaxed),
            // Only a completed write ends a stall, even after an election.
            Some(Writes::Pending) | None => {}
        }
        *self.verdict.lock() = verdict;
        *self.unlinked.lock() = unlinked;
    }

    /// Keeps the node unready until it has applied every entry that it has heard of.
    pub(crate) fn require_catch_up(&self) {
        self.required.fetch_max(self.cluster_applied(), Ordering::Relaxed);
    }

    pub(crate) fn record_leader(&self, applied: u64, is_stalled: bool) {
        self.cluster_applied.fetch_max(applied, Ordering::Relaxed);
        self.is_stalled.store(is_stalled, Ordering::Relaxed);
    }

    pub(crate) fn record_activity(&self, id: u64, activity: Option<u64>) {
        self.peers.lock().entry(id).or_default().activity = activity;
    }

    /// Records a heartbeat response that missed its deadline. Returns whether it shows new work.
    pub(crate) fn record_late_response(&self, id: u64, activity: Option<u64>) -> bool {
        let is_working = self.activity_of(id) != activity;
        self.record_activity(id, activity);
        self.late_responses.fetch_add(is_working.into(), Ordering::Relaxed);
        is_working
    }

    pub(super) fn late_responses(&self) -> u64 {
        self.late_responses.load(Ordering::Relaxed)
    }

    pub(crate) fn record_ping(&self, id: u64, reply: &pb::IdentifyReply) {
        // An older release sends no report, which is not a failure.
        let progress = reply.progress.unwrap_or_default();
        self.cluster_applied.fetch_max(progress.applied_index, Ordering::Relaxed);
        let mut peers = self.peers.lock();
        let peer = peers.entry(id).or_default();
        peer.progress = progress;
        peer.is_disk_stalled = reply.disk_stalled;
        peer.cannot_forward = reply.cannot_forward_to_you;
        peer.unreachable.clone_from(&reply.unreachable);
    }

    /// Removes all nodes that are not in `members`.
    pub(crate) fn keep(&self, members: &BTreeSet<u64>) {
        self.peers.lock().retain(|id, _| members.contains(id));
    }

    pub(crate) fn is_behind(&self, applied: u64) -> bool {
        applied < self.required.load(Ordering::Relaxed)
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    /// Returns the stall that this node has observed as the leader.
    pub(crate) fn own_stall(&self) -> Option<WriteStall> {
        match &self.verdict.lock().writes {
            Some(Writes::Stuck(stall)) => Some(stall.clone()),
            Some(Writes::Completing | Writes::Pending) | None => None,
        }
    }

    pub(super) fn stall(&self) -> Option<WriteStall> {
        self.is_stalled().then(|| self.own_stall().unwrap_or(WriteStall::Reported))
    }

    pub(crate) fn report(&self, applied_index: u64) -> pb::ProgressReport {
        let verdict = self.verdict.lock();
        let mut behind_ms = None;
        // The node may have caught up since the last tick.
        if self.is_behind(applied_index) {
            behind_ms = verdict.behind_for.and_then(|time| time.as_millis().try_into().ok());
        }
        pb::ProgressReport { applied_index, behind_ms, is_apply_stuck: verdict.is_apply_stuck }
    }

    pub(crate) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    pub(super) fn cluster_applied(&self) -> u64 {
        self.cluster_applied.load(Ordering::Relaxed)
    }

    pub(super) fn unlinked(&self) -> BTreeSet<u64> {
        self.unlinked.lock().clone()
    }

    pub(super) fn activity_of(&self, id: u64) -> Option<u64> {
        self.peers.lock().get(&id)?.activity
    }

    pub(crate) fn unreachable_from(&self, id: u64) -> Vec<u64> {
        self.peers.lock().get(&id).map(|peer| peer.unreachable.clone()).unwrap_or_default()
    }

    /// Returns whether the writes of peer `id` fail on their way to this node.
    pub(crate) fn cannot_forward(&self, id: u64) -> bool {
        self.peers.lock().get(&id).is_some_and(|peer| peer.cannot_forward)
    }

    pub(crate) fn is_peer_stuck(&self, id: u64) -> bool {
        self.peers.lock().get(&id).is_some_and(|peer| {
            peer.progress.behind_ms.is_some()
                || peer.progress.is_apply_stuck
                || peer.is_disk_stalled
        })
    }

    pub(super) fn peers_behind(&self) -> BTreeMap<u64, Duration> {
        let behind = |(id, peer): (&u64, &Peer)| {
            Some((*id, Duration::from_millis(peer.progress.behind_ms?)))
        };
        self.peers.lock().iter().filter_map(behind).collect()
    }
}
