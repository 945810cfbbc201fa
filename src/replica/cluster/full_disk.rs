//! Pauses replication to a node that is out of space, so that the cluster can keep accepting writes.
//!
//! Every message from the leader says whether a majority of the voters is reachable and has disk
//! space. If so, a full node gives up leadership and rejects entries and snapshots. It still votes
//! and responds to heartbeats, so Raft treats it as a slow follower. If not, the leader rejects new
//! values, and full nodes use their reserve to commit the deletes that free space.
//!
//! A voter also pauses at its quota, if a majority has room in larger quotas. A learner continues past
//! its quota, because it doesn't block writes.

use std::sync::atomic::Ordering;

use crate::fitness::{Evidence, Members};
use crate::node::Node;

/// Updates the decisions that this leader's messages carry.
pub(crate) fn publish(node: &Node, members: &Members) {
    node.local.majority_has_space.store(node.majority_has_space(), Ordering::Relaxed);
    let voters = node.voters();
    let can_pause = |member: &Evidence| {
        let has_room = |id: &u64| members[id].responds && members[id].has_room_beyond(member);
        let majority_has_room =
            voters.is_majority(&members.keys().copied().filter(has_room).collect());
        member.seat.votes() && majority_has_room
    };
    let ids = members.iter().filter(|(_, member)| can_pause(member)).map(|(id, _)| *id);
    *node.local.smaller_quotas.lock() = ids.collect();
}

/// Returns whether this node must not store entries or snapshots from the leader.
pub(crate) fn rejects_entries(node: &Node) -> bool {
    // A former leader has to learn the outcome of the writes that it accepted.
    let can_pause = !node.space.is_handing_over.load(Ordering::Relaxed);
    node.full().is_some()
        && ((can_pause && node.must_pause(node.local.node_id()))
            || node.space.is_exhausted(node.appended_bytes()))
}
