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

use crate::cluster::ping::ping_voters;
use crate::fitness::{self, Members};
use crate::node::Node;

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
        if !is_needed || node.hung_disk().is_some() {
            return;
        }
        let replies = ping_voters(node).await;
        let others = dependable(node, &replies);
        if voters.is_majority(&others) {
            node.local.set_stop_state(StopState::Stopping);
            if voters.is_majority(&dependable(node, &ping_voters(node).await)) {
                return;
            }
            node.local.set_stop_state(StopState::Requested);
        }
        // If every running voter was told to stop, the whole cluster is being shut down.
        let is_any_staying = replies.values().any(|reply| reply.stop_state() == StopState::Running);
        let is_pointless = !is_any_staying || !has_quorum();
        if has_lasted(&mut pointless_since, is_pointless, POINTLESS_FOR)
            || has_lasted(&mut two_members_since, members.len() == 2, TWO_MEMBERS_WAIT)
        {
            return;
        }
        if logged_at.is_none_or(|at: Instant| at.elapsed() >= Duration::from_secs(60)) {
            logged_at = Some(Instant::now());
            let is_unavailable =
                |id: &&u64| **id != own_id && voters.contains(**id) && !others.contains(id);
            let unavailable: Vec<_> = members.keys().filter(is_unavailable).collect();
            tracing::warn!(
                ?unavailable,
                "delaying shutdown because the cluster would lose its quorum; bring the \
                 unavailable nodes back, or send another signal to stop now"
            );
        }
        tokio::time::sleep(Duration::from_millis(rand::random_range(250..1_000))).await;
    }
}

/// Returns the other members on which the quorum can depend, given the latest round of pings.
fn dependable(node: &Node, replies: &Replies) -> BTreeSet<u64> {
    let mut members = fitness::evidence(node);
    discount(&mut members, replies);
    let mut assessments = fitness::assess_others(node, members);
    assessments.retain(|_, assessment| assessment.verdict.is_dependable());
    assessments.into_keys().collect()
}

/// Adapts the evidence to the question whether the quorum survives this node's exit.
fn discount(members: &mut Members, replies: &Replies) {
    for (id, member) in members {
        // Only a response from after this node's announcement shows that the peer will wait.
        let reply = replies.get(id);
        member.responds = reply.is_some();
        member.is_stopping = reply.is_some_and(|reply| reply.stop_state() == StopState::Stopping);
        // A full node that isn't paused keeps the quorum, and adding space needs a restart.
        member.is_disk_full = false;
        member.is_quota_full = false;
    }
}

/// Returns whether `condition` has been true at every call for `duration`.
fn has_lasted(since: &mut Option<Instant>, condition: bool, duration: Duration) -> bool {
    *since = condition.then(|| since.unwrap_or_else(Instant::now));
    since.is_some_and(|since| since.elapsed() >= duration)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::reports::Reports;
    use crate::fitness::{History, judge};
    use crate::peers::voters::Voters;

    fn running(node_id: u64) -> IdentifyReply {
        IdentifyReply { node_id, ..IdentifyReply::default() }
    }

    fn is_safe(voters: u64, replies: impl IntoIterator<Item = IdentifyReply>) -> bool {
        let replies: Replies = replies.into_iter().map(|reply| (reply.node_id, reply)).collect();
        let reports = Reports::default();
        replies.iter().for_each(|(id, reply)| reports.record(*id, reply, false));
        let mut members = (2..=voters).map(|id| (id, reports.evidence(id))).collect();
        discount(&mut members, &replies);
        let verdicts = judge(&members, &History::new(Duration::MAX));
        let dependable = members.into_keys().filter(|id| verdicts[id].is_dependable());
        Voters(vec![(1..=voters).collect()]).is_majority(&dependable.collect())
    }

    #[test]
    fn requires_available_and_connected_majority() {
        assert!(is_safe(3, [running(2), running(3)]));
        assert!(!is_safe(3, [running(2)]));
        assert!(is_safe(5, [running(2), running(3), running(4)]));
        assert!(!is_safe(5, [running(2), running(3)]));
        let requested = IdentifyReply { stop_state: StopState::Requested.into(), ..running(3) };
        assert!(is_safe(3, [running(2), requested]));
        let larger = IdentifyReply { quota_bytes: 2, ..running(2) };
        let full = IdentifyReply { quota_bytes: 1, quota_full: true, ..running(3) };
        assert!(is_safe(3, [larger, full]), "the operator is raising the quota");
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
