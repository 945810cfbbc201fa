//! Delays a shutdown while the cluster needs this node for its quorum.
//!
//! Orchestrators restart nodes without regard to the quorum. A node that is told to stop therefore
//! checks that the other voters can continue without it. It announces that it is stopping, checks
//! again, and backs off if another node has announced the same. Two nodes never both rely on the
//! other one to stay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use llm_config_proto::internal::IdentifyReply;
use llm_config_proto::internal::identify_reply::StopState;

use crate::cluster::leader_transfer::{self, TRANSFER_TIMEOUT};
use crate::cluster::ping::ping_voters;
use crate::node::Node;
use crate::peers::voters::Voters;

/// How long waiting must appear pointless before the node stops. This outlasts an election and a
/// lost ping.
const POINTLESS_FOR: Duration = Duration::from_secs(5);
/// Neither of two members can stop without an outage, so they only wait long enough for one of them
/// to be retired.
const TWO_MEMBERS_WAIT: Duration = Duration::from_secs(180);

type Replies = BTreeMap<u64, IdentifyReply>;

/// Returns when this node can stop without costing the cluster its quorum, or when waiting cannot
/// help.
pub(crate) async fn wait(node: &Node, has_quorum: impl Fn() -> bool) {
    let own_id = node.local.node_id();
    let (mut pointless_since, mut two_members_since, mut logged_at) = (None, None, None);
    loop {
        node.local.set_stop_state(StopState::Requested);
        let voters = node.voters();
        let members = node.members();
        let is_needed = voters.contains(own_id) && !voters.is_majority(&BTreeSet::from([own_id]));
        if !is_needed || node.stalled().is_some() {
            return;
        }
        let replies = ping_voters(node).await;
        if keeps_quorum(&voters, &replies) {
            node.local.set_stop_state(StopState::Stopping);
            if keeps_quorum(&voters, &ping_voters(node).await) {
                return;
            }
            node.local.set_stop_state(StopState::Requested);
        }
        // If every running voter was told to stop, the whole cluster is being shut down.
        let mut staying = replies.values().filter(|reply| reply.stop_state() == StopState::Running);
        let is_pointless = staying.clone().next().is_none() || !has_quorum();
        if has_lasted(&mut pointless_since, is_pointless, POINTLESS_FOR)
            || has_lasted(&mut two_members_since, members.len() == 2, TWO_MEMBERS_WAIT)
        {
            return;
        }
        if logged_at.is_none_or(|at: Instant| at.elapsed() >= Duration::from_secs(60)) {
            logged_at = Some(Instant::now());
            let available = available(&replies);
            let is_unavailable =
                |id: &&u64| **id != own_id && voters.contains(**id) && !available.contains(id);
            let unavailable: Vec<_> = members.keys().filter(is_unavailable).collect();
            tracing::warn!(
                ?unavailable,
                "delaying shutdown because the cluster would lose its quorum; bring the \
                 unavailable nodes back, or send another signal to stop now"
            );
        }
        // An orchestrator may stop updating a terminating node's files, so another node has to
        // decide which members to retire.
        if let Some(successor) = staying.find(|reply| !reply.lagging).filter(|_| node.leads()) {
            let deadline = Instant::now() + TRANSFER_TIMEOUT;
            leader_transfer::transfer_to(node, successor.node_id, "it is shutting down", deadline)
                .await;
        }
        tokio::time::sleep(Duration::from_millis(rand::random_range(250..1_000))).await;
    }
}

fn available(replies: &Replies) -> BTreeSet<u64> {
    let is_available = |reply: &&IdentifyReply| {
        reply.stop_state() != StopState::Stopping && !reply.lagging && !reply.disk_stalled
    };
    replies.values().filter(is_available).map(|reply| reply.node_id).collect()
}

/// Returns whether the other voters include a majority that is up to date, stays running, and is
/// connected.
fn keeps_quorum(voters: &Voters, replies: &Replies) -> bool {
    let available = available(replies);
    let reaches_majority = |id: &u64| {
        let is_reachable = |peer: &u64| !replies[id].unreachable.contains(peer);
        voters.is_majority(&available.iter().copied().filter(is_reachable).collect())
    };
    voters.is_majority(&available.iter().copied().filter(reaches_majority).collect())
}

/// Returns whether `condition` has been true at every call for `duration`.
fn has_lasted(since: &mut Option<Instant>, condition: bool, duration: Duration) -> bool {
    *since = condition.then(|| since.unwrap_or_else(Instant::now));
    since.is_some_and(|since| since.elapsed() >= duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(node_id: u64) -> IdentifyReply {
        IdentifyReply { node_id, ..IdentifyReply::default() }
    }

    fn is_safe(voters: u64, replies: impl IntoIterator<Item = IdentifyReply>) -> bool {
        let replies = replies.into_iter().map(|reply| (reply.node_id, reply)).collect();
        keeps_quorum(&Voters(vec![(1..=voters).collect()]), &replies)
    }

    #[test]
    fn requires_available_and_connected_majority() {
        assert!(is_safe(3, [running(2), running(3)]));
        assert!(!is_safe(3, [running(2)]));
        assert!(is_safe(5, [running(2), running(3), running(4)]));
        assert!(!is_safe(5, [running(2), running(3)]));
        let requested = IdentifyReply { stop_state: StopState::Requested.into(), ..running(3) };
        assert!(is_safe(3, [running(2), requested]));
        for third in [
            IdentifyReply { stop_state: StopState::Stopping.into(), ..running(3) },
            IdentifyReply { lagging: true, ..running(3) },
            IdentifyReply { disk_stalled: true, ..running(3) },
            IdentifyReply { unreachable: vec![2], ..running(3) },
        ] {
            assert!(!is_safe(3, [running(2), third.clone()]), "{third:?}");
        }
    }
}
