//! Shares each node's lag, disk usage and backup status. Reports are part of ping responses, so
//! reading them never waits for a peer.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use llm_config_proto::internal::NodeReport;
use openraft::async_runtime::watch::WatchReceiver as _;

use crate::node::Node;

/// How long a report remains valid. Peers are pinged every second, or less often while one hangs.
const TTL: Duration = Duration::from_secs(10);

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

pub(crate) fn record(node: &Node, id: u64, sent_at: Instant, report: Option<NodeReport>) {
    let mut reports = node.local.reports.lock();
    reports.retain(|_, (at, _)| at.elapsed() <= TTL);
    reports.extend(report.map(|report| (id, (sent_at, report))));
}

pub(crate) fn all(node: &Node) -> BTreeMap<u64, NodeReport> {
    let peers = node.local.reports.lock().clone();
    let recent = peers.into_iter().filter(|(_, (at, _))| at.elapsed() <= TTL);
    recent
        .map(|(id, (_, report))| (id, report))
        .chain([(node.local.node_id(), own(node))])
        .collect()
}
