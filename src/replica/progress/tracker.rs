//! The progress state that the networking code and the timers share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use llm_config_proto::internal as pb;
use parking_lot::Mutex;

use super::WriteStall;
use super::slowness::Allowances;
use super::timers::{Findings, Writes};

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
    findings: Mutex<Findings>,
    /// For each follower, a counter that changes while it works.
    activity: Mutex<BTreeMap<u64, Option<u64>>>,
}

impl Tracker {
    pub(super) fn publish(&self, findings: Findings) {
        if findings.must_catch_up {
            self.require_catch_up();
        }
        match findings.writes {
            Some(Writes::Completing) => self.is_stalled.store(false, Ordering::Relaxed),
            Some(Writes::Stuck(_)) => self.is_stalled.store(true, Ordering::Relaxed),
            // Only a completed write ends a stall, even after an election.
            Some(Writes::Pending) | None => {}
        }
        *self.findings.lock() = findings;
    }

    /// Keeps the node unready until it has applied every entry that it has heard of.
    pub(crate) fn require_catch_up(&self) {
        self.required.fetch_max(self.cluster_applied(), Ordering::Relaxed);
    }

    pub(crate) fn record_leader(&self, applied: u64, is_stalled: bool) {
        self.record_applied(applied);
        self.is_stalled.store(is_stalled, Ordering::Relaxed);
    }

    pub(crate) fn record_activity(&self, id: u64, activity: Option<u64>) {
        self.activity.lock().insert(id, activity);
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

    /// Records an entry that a peer has applied.
    pub(crate) fn record_applied(&self, index: u64) {
        self.cluster_applied.fetch_max(index, Ordering::Relaxed);
    }

    /// Removes all nodes that are not in `members`.
    pub(crate) fn keep(&self, members: &BTreeSet<u64>) {
        self.activity.lock().retain(|id, _| members.contains(id));
    }

    pub(crate) fn is_behind(&self, applied: u64) -> bool {
        applied < self.required.load(Ordering::Relaxed)
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    /// Returns the stall that this node has observed as the leader.
    pub(crate) fn own_stall(&self) -> Option<WriteStall> {
        match &self.findings.lock().writes {
            Some(Writes::Stuck(stall)) => Some(stall.clone()),
            Some(Writes::Completing | Writes::Pending) | None => None,
        }
    }

    pub(super) fn stall(&self) -> Option<WriteStall> {
        self.is_stalled().then(|| self.own_stall().unwrap_or(WriteStall::Reported))
    }

    pub(crate) fn report(&self, applied_index: u64) -> pb::ProgressReport {
        let findings = self.findings.lock();
        let mut behind_ms = None;
        // The node may have caught up since the last tick.
        if self.is_behind(applied_index) {
            behind_ms = findings.behind_for.and_then(|time| time.as_millis().try_into().ok());
        }
        pb::ProgressReport { applied_index, behind_ms, is_apply_stuck: findings.is_apply_stuck }
    }

    pub(crate) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    pub(super) fn cluster_applied(&self) -> u64 {
        self.cluster_applied.load(Ordering::Relaxed)
    }

    pub(crate) fn activity_of(&self, id: u64) -> Option<u64> {
        *self.activity.lock().get(&id)?
    }
}
