//! Keeps what each peer last said about itself. Reports are part of ping responses, so reading them
//! never waits for a peer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use llm_config_proto::internal::identify_reply::StopState;
use llm_config_proto::internal::{IdentifyReply, NodeReport};
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;

use crate::fitness::{self, Evidence};
use crate::node::Node;

/// How long a [`NodeReport`] is shown. Peers are pinged every second, or less often while one hangs.
const TTL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Reports(Mutex<BTreeMap<u64, Peer>>);

#[derive(Default)]
struct Peer {
    evidence: Evidence,
    behind_for: Option<Duration>,
    cannot_forward: bool,
    cannot_reach_us: bool,
    /// The status for display, and when it arrived.
    report: Option<(Instant, NodeReport)>,
}

impl Reports {
    /// Records the response to a ping.
    pub(crate) fn record(&self, id: u64, reply: &IdentifyReply, has_wrong_clock: bool) {
        let progress = reply.progress.unwrap_or_default();
        let evidence = Evidence {
            is_corrupt: reply.has_lost_files,
            is_stuck: progress.behind_ms.is_some() || progress.is_apply_stuck || reply.disk_stalled,
            is_current: !reply.lagging,
            quota_bytes: Some(fitness::quota_limit(reply.quota_bytes)),
            is_quota_full: reply.quota_full,
            is_stopping: reply.stop_state() != StopState::Running,
            has_wrong_clock,
            unreachable: reply.unreachable.iter().copied().collect(),
            ..Evidence::default()
        };
        let peer = Peer {
            evidence,
            behind_for: progress.behind_ms.map(Duration::from_millis),
            cannot_forward: reply.cannot_forward_to_you,
            cannot_reach_us: reply.cannot_reach_you,
            report: reply.report.clone().map(|report| (Instant::now(), report)),
        };
        self.0.lock().insert(id, peer);
    }

    /// Records what a ping from a peer says. A node can exit between two of this node's own pings.
    pub(crate) fn record_stopping(&self, id: u64, is_stopping: bool) {
        let mut peers = self.0.lock();
        let Some(peer) = peers.get_mut(&id) else { return };
        if peer.evidence.is_stopping && !is_stopping {
            // The peer has restarted, and the old process's report proves nothing about the new one.
            peer.evidence.is_current = false;
        }
        peer.evidence.is_stopping = is_stopping;
    }

    /// Removes all nodes that are not in `members`.
    pub(crate) fn keep(&self, members: &BTreeSet<u64>) {
        self.0.lock().retain(|id, _| members.contains(id));
    }

    fn read<T: Default>(&self, id: u64, field: impl Fn(&Peer) -> T) -> T {
        self.0.lock().get(&id).map(field).unwrap_or_default()
    }

    /// Returns the part of the evidence that the peer has reported.
    pub(crate) fn evidence(&self, id: u64) -> Evidence {
        self.read(id, |peer| peer.evidence.clone())
    }

    /// Returns whether the writes of peer `id` fail on their way to this node.
    pub(crate) fn cannot_forward(&self, id: u64) -> bool {
        self.read(id, |peer| peer.cannot_forward)
    }

    pub(crate) fn cannot_reach_us(&self, id: u64) -> bool {
        self.read(id, |peer| peer.cannot_reach_us)
    }

    pub(crate) fn is_disk_full(&self, id: u64) -> bool {
        self.read(id, |peer| peer.report.as_ref().is_some_and(|(_, report)| report.disk_full))
    }

    /// Returns the peers that are missing committed writes, and for how long.
    pub(crate) fn behind(&self) -> BTreeMap<u64, Duration> {
        self.0.lock().iter().filter_map(|(id, peer)| Some((*id, peer.behind_for?))).collect()
    }
}

pub(crate) fn own(node: &Node) -> NodeReport {
    let (space, backups) = (node.space.stats(), node.local.state.observer().backups());
    let metrics = node.raft.metrics();
    let metrics = metrics.borrow_watched();
    let last_index = metrics.last_log_index.unwrap_or(0);
    let lag = metrics.replication.iter().flatten().filter_map(|(id, matched)| {
        let matched =
            if *id == node.local.node_id() { last_index } else { matched.as_ref()?.index };
        Some((*id, last_index.saturating_sub(matched)))
    });
    let [committed, applied] =
        [metrics.local_committed, metrics.last_applied].map(|id| id.map_or(0, |id| id.index));
    NodeReport {
        used_bytes: space.used_bytes,
        quota_bytes: space.quota_bytes,
        disk_capacity_bytes: space.disk_capacity_bytes,
        disk_used_bytes: space.disk_capacity_bytes.saturating_sub(space.disk_free_bytes),
        quota_full: space.quota_full,
        disk_full: space.disk_full,
        replication_lag: lag.collect(),
        apply_lag: committed.saturating_sub(applied),
        backups,
        membership: node.local.state.observer().membership(),
    }
}

pub(crate) fn all(node: &Node) -> BTreeMap<u64, NodeReport> {
    let recent = |(id, peer): (&u64, &Peer)| {
        let (at, report) = peer.report.as_ref()?;
        (at.elapsed() <= TTL).then(|| (*id, report.clone()))
    };
    let mut reports: BTreeMap<_, _> =
        node.local.reports.0.lock().iter().filter_map(recent).collect();
    reports.insert(node.local.node_id(), own(node));
    reports
}
