//! Asks the voters for their quotas, so that one mistyped quota discards nothing.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver as _;

use crate::cluster::ping::ping_node;
use crate::node::Node;

/// Returns each responding voter's quota in bytes, and whether the voter has reached it. Returns `None`
/// unless a majority responds.
pub(super) async fn voter_quotas(node: &Node) -> Option<Vec<(u64, bool)>> {
    let voters = node.voters();
    let own_id = node.local.node_id();
    let membership = Arc::clone(&node.raft.metrics().borrow_watched().membership_config);
    let peers = membership.nodes().filter(|(id, _)| **id != own_id && voters.contains(**id));
    let pings = peers.map(|(id, peer)| ping_node(node, *id, &peer.addr));
    let replies = futures::future::join_all(pings.collect::<Vec<_>>()).await;
    let responded = replies.iter().flatten().map(|reply| reply.node_id).chain([own_id]).collect();
    if !voters.is_majority(&responded) {
        return None;
    }
    let own = node.space.stats();
    let quotas = replies.iter().flatten().map(|reply| (reply.quota_bytes, reply.quota_full));
    Some(quotas.chain([(own.quota_bytes, own.quota_full)]).collect())
}
