//! Finds out whether the leader's own links keep it from doing its job.

use std::collections::BTreeSet;

use crate::cluster::reports::Reports;
use crate::node::Node;
use crate::peers::voters::Voters;

fn broken_links(node: &Node) -> BTreeSet<u64> {
    node.local.connections.link_problems().into_keys().collect()
}

fn other_voters(node: &Node) -> BTreeSet<u64> {
    node.voters().0.into_iter().flatten().filter(|id| *id != node.local.node_id()).collect()
}

/// Returns whether a broken link keeps a voter from sending writes or receiving entries. This leader
/// may still commit everything that reaches it.
pub(super) fn cuts_off_a_voter(node: &Node) -> bool {
    is_cause_of_cut(&node.voters(), broken_links(node), &node.local.reports)
}

/// If most of the leader's links work, the fault is the other voter's.
fn is_cause_of_cut(voters: &Voters, mut broken: BTreeSet<u64>, reports: &Reports) -> bool {
    broken.retain(|id| voters.contains(*id));
    let is_cut_off = |id: &u64| reports.cannot_forward(*id) || reports.evidence(*id).is_stuck;
    voters.needs_any_of(&broken) && broken.iter().any(is_cut_off)
}

/// Returns whether most of the other voters report that they can't reach this node. Learners have no
/// say, because their own network may be the problem.
pub(super) fn is_unreachable_from_most(node: &Node) -> bool {
    let local = &node.local;
    let peers = other_voters(node);
    let is_failing = |id: &&u64| local.reachable(**id) && local.reports.cannot_reach_us(**id);
    peers.iter().filter(is_failing).count() * 2 > peers.len()
}

/// Returns the voters that the others reach, but this node doesn't, if it has no working link at all.
/// Behind a firewall, a node keeps its open connections, but loses every peer that restarts.
pub(super) fn reached_only_by_peers(node: &Node) -> BTreeSet<u64> {
    let local = &node.local;
    let (reached, missed) = other_voters(node).into_iter().partition(|id| local.reachable(*id));
    lost_to_firewall(&reached, missed, &broken_links(node), &local.reports)
}

fn lost_to_firewall(
    reached: &BTreeSet<u64>,
    mut missed: BTreeSet<u64>,
    broken: &BTreeSet<u64>,
    reports: &Reports,
) -> BTreeSet<u64> {
    if reached.is_empty() || !reached.is_subset(broken) {
        return BTreeSet::new();
    }
    for id in reached.iter().flat_map(|peer| reports.evidence(*peer).unreachable) {
        missed.remove(&id);
    }
    missed
}

#[cfg(test)]
mod tests {
    use llm_config_proto::internal as pb;

    use super::*;

    #[test]
    fn resigns_for_a_cut_off_voter_only_if_most_links_are_broken() {
        let voters = Voters(vec![[1, 2, 3].into()]);
        let behind = pb::ProgressReport { behind_ms: Some(5_000), ..Default::default() };
        for reply in [
            pb::IdentifyReply { cannot_forward_to_you: true, ..Default::default() },
            pb::IdentifyReply { progress: Some(behind), ..Default::default() },
        ] {
            let reports = Reports::default();
            reports.record(4, &reply, false);
            assert!(!is_cause_of_cut(&voters, [2, 3, 4].into(), &reports), "4 is a learner");
            reports.record(3, &reply, false);
            assert!(is_cause_of_cut(&voters, [2, 3].into(), &reports));
            assert!(!is_cause_of_cut(&voters, [3].into(), &reports), "the fault is node 3's");
        }
    }

    #[test]
    fn blames_its_firewall_only_if_peers_reach_the_missing_voter() {
        let reports = Reports::default();
        let lost =
            |broken: BTreeSet<u64>| lost_to_firewall(&[2].into(), [3].into(), &broken, &reports);
        assert_eq!(lost([2].into()), BTreeSet::from([3]));
        assert!(lost(BTreeSet::new()).is_empty(), "new connections to node 2 work");
        reports.record(2, &pb::IdentifyReply { unreachable: vec![3], ..Default::default() }, false);
        assert!(lost([2].into()).is_empty(), "node 3 is down");
    }
}
