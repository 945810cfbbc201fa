//! Compares the members' quotas, so that one mistyped quota discards nothing.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver as _;

use crate::cluster::ping::ping_node;
use crate::fitness::{self, Seat};
use crate::node::Node;

/// Returns whether writes resume once this node, which is at its quota, has paused or lost its vote.
pub(super) fn can_continue_without_this_node(node: &Node) -> bool {
    let members = fitness::evidence(node);
    let Some(own) = members.get(&node.local.node_id()) else { return false };
    let assessments = fitness::assess(node, &members);
    let has_room = |id: &&u64| {
        let member = &members[id];
        match member.seat {
            // An absent voter doesn't count as full, because it may be restarting with a larger quota.
            Seat::Leader | Seat::Voter => {
                !member.responds || member.quota_bytes.is_none() || member.has_room_beyond(own)
            }
            Seat::Standby => assessments[id].verdict.is_available() && member.has_room_beyond(own),
            Seat::Learner => false,
        }
    };
    let voters = members.values().filter(|member| member.seat.votes()).count();
    members.keys().filter(has_room).count() * 2 > voters
}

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
