//! Compares state across nodes and stops any node that has diverged.
//!
//! All nodes apply the same log, so their states must be identical at any given log index. Ping
//! responses carry the digests computed by `storage::checksum`, and each node compares them with
//! its local digests.
//!
//! A node has *diverged* if a majority of voters agree on a digest that differs from the node's. A
//! diverged node stops permanently. Its peers also reject its vote requests and snapshots, in case
//! it has not stopped yet. If no majority agrees, the mismatch is *undecided*.
//! The affected nodes keep running but don't send snapshots, because copying the incorrect state
//! could create a majority that outvotes the correct one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use llm_config_domain::{Command, Compact, Operation, query};
use llm_config_proto::internal as pb;
use parking_lot::Mutex;

use crate::node::Node;
use crate::peers::voters::Voters;
use crate::requests::propose;
use crate::storage::checksum::{self, DIGESTS_MAX};

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The store is considered idle if no entry is applied for a tenth of the comparison period.
const IDLE_CHECKS_PER_PERIOD: u32 = 10;

#[derive(Default)]
pub(crate) struct Comparison {
    /// The latest digests reported by each peer.
    reported: Mutex<BTreeMap<u64, Vec<pb::StateChecksum>>>,
    outcome: Mutex<Outcome>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Outcome {
    /// Nodes with a state mismatch, mapped to the log index at which it was detected.
    pub(crate) differing: BTreeMap<u64, u64>,
    /// The subset of `differing` that disagrees with a majority of voters.
    pub(crate) diverged: BTreeSet<u64>,
    /// The last log index at which this node matched a majority, and the time of that comparison in
    /// Unix milliseconds.
    pub(crate) last_agreement: Option<(u64, u64)>,
}

impl Comparison {
    /// Stores the digests from a ping response.
    pub(crate) fn record(&self, id: u64, mut checksums: Vec<pb::StateChecksum>) {
        checksums.truncate(DIGESTS_MAX);
        self.reported.lock().insert(id, checksums);
    }

    pub(crate) fn outcome(&self) -> Outcome {
        self.outcome.lock().clone()
    }

    pub(crate) fn has_diverged(&self, id: u64) -> bool {
        self.outcome.lock().diverged.contains(&id)
    }

    /// Updates the outcome and returns its previous and new values.
    fn update(
        &self,
        (own_id, own_checksums): (u64, Vec<pb::StateChecksum>),
        members: &BTreeSet<u64>,
        voters: &Voters,
        now_ms: u64,
    ) -> (Outcome, Outcome) {
        let mut reported = self.reported.lock();
        reported.retain(|id, _| members.contains(id));
        let mut outcome = self.outcome.lock();
        let previous = outcome.clone();
        outcome.differing.retain(|id, _| members.contains(id));
        outcome.diverged.retain(|id| members.contains(id));
        for pb::StateChecksum { index, digest } in own_checksums {
            let at_index = |(id, checksums): (&u64, &Vec<pb::StateChecksum>)| {
                Some((*id, checksums.iter().find(|other| other.index == index)?.digest.clone()))
            };
            let digests = reported.iter().filter_map(at_index).chain([(own_id, digest)]).collect();
            let majority = outcome.evaluate(index, &digests, voters);
            if majority.contains(&own_id) && outcome.last_agreement.is_none_or(|(at, _)| at < index)
            {
                outcome.last_agreement = Some((index, now_ms));
            }
        }
        (previous, outcome.clone())
    }
}

impl Outcome {
    /// Evaluates the digests for one log index. Returns the nodes whose digest matches a majority
    /// of voters.
    fn evaluate(
        &mut self,
        index: u64,
        digests: &BTreeMap<u64, Bytes>,
        voters: &Voters,
    ) -> BTreeSet<u64> {
        let mut groups = BTreeMap::<&Bytes, BTreeSet<u64>>::new();
        for (id, digest) in digests {
            groups.entry(digest).or_default().insert(*id);
        }
        let majority = groups.values().find(|group| voters.is_majority(group));
        let majority = majority.cloned().unwrap_or_default();
        for id in digests.keys() {
            if majority.contains(id) {
                self.differing.remove(id);
                self.diverged.remove(id);
            } else if groups.len() > 1 {
                self.differing.insert(*id, index);
                self.diverged.extend((!majority.is_empty()).then_some(id));
            }
        }
        majority
    }
}

/// Compares local digests with those reported by peers, and stops this node if it has diverged.
pub(crate) fn compare(node: &Node, members: &BTreeSet<u64>) {
    let local = &node.local;
    let own = (local.node_id(), local.state.checksums.to_proto());
    let (previous, outcome) =
        local.comparison.update(own, members, &node.voters(), local.clocks.now_ms());
    for (&id, &index) in &outcome.differing {
        if !outcome.diverged.contains(&id) {
            if !previous.differing.contains_key(&id) {
                tracing::warn!(node = id, index, "state mismatch detected; no majority yet");
            }
        } else if id == local.node_id() {
            let problem =
                format!("local state has diverged from the majority at log entry {index}");
            node.directory.report_corruption(local.state.current().path(), &problem);
        } else if !previous.diverged.contains(&id) {
            tracing::error!(
                node = id,
                index,
                "peer state has diverged from the majority; replace the node with \
                `llm-config cluster replace`"
            );
        }
    }
    for id in previous.differing.keys().filter(|id| !outcome.differing.contains_key(id)) {
        tracing::info!(node = id, "state mismatch resolved");
    }
}

/// Computes digests periodically, even when the store is idle. Runs until the node stops.
pub(crate) async fn watch(node: &Arc<Node>) {
    let interval = node.local.tuning.comparison_interval;
    if interval.is_zero() {
        return std::future::pending().await;
    }
    let digests = node.local.state.checksums.run(interval, || node.full().is_some());
    futures::future::join(digests, start_idle_periods(node, interval)).await;
}

/// Proposes a no-op on the leader when the store is idle, because a new comparison period only
/// starts when a log entry is applied.
async fn start_idle_periods(node: &Arc<Node>, interval: Duration) {
    let state = &node.local.state;
    loop {
        let applied_index = state.progress().index;
        tokio::time::sleep(interval / IDLE_CHECKS_PER_PERIOD).await;
        if !node.leads() || state.progress().index != applied_index {
            continue;
        }
        let Ok(meta) = query::meta(&state.view()) else { continue };
        let period = |time_ms| checksum::period(time_ms, interval);
        if meta.cluster_id.is_some()
            && period(node.local.clocks.now_ms()) > period(meta.last_time_ms)
        {
            // Compacting to revision 0 is a no-op . Errors are retried
            // on the next iteration.
            let command = Command::new("system", Operation::Compact(Compact { revision: 0 }));
            drop(propose::propose(node, &command.into(), Instant::now() + PROPOSE_TIMEOUT).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: [u64; 0] = [];

    /// Runs `comparisons` with voters `1..=voters` and returns the differing and diverged nodes.
    fn outcome(voters: u64, comparisons: &[&[(u64, u8)]]) -> (Vec<u64>, Vec<u64>) {
        let (mut outcome, voters) = (Outcome::default(), Voters(vec![(1..=voters).collect()]));
        for (index, digests) in comparisons.iter().enumerate() {
            let digests = digests.iter().map(|(id, digest)| (*id, vec![*digest].into())).collect();
            outcome.evaluate(index as u64, &digests, &voters);
        }
        (outcome.differing.into_keys().collect(), outcome.diverged.into_iter().collect())
    }

    #[test]
    fn divergence_requires_voter_majority() {
        assert_eq!(outcome(3, &[&[(1, 7), (2, 7), (3, 7)]]).0, NONE);
        assert_eq!(outcome(3, &[&[(1, 7), (2, 7)]]).0, NONE, "node 3 has not reported");
        assert_eq!(outcome(3, &[&[(1, 7), (2, 7), (3, 8)]]), (vec![3], vec![3]));
        assert_eq!(outcome(5, &[&[(1, 7), (2, 7), (3, 8), (4, 7), (5, 8)]]).1, [3, 5]);
        assert_eq!(outcome(1, &[&[(1, 7), (2, 8), (3, 8)]]).1, [2, 3], "learners do not count");
        for voters in [2, 3, 5] {
            assert_eq!(outcome(voters, &[&[(1, 7), (2, 8)]]), (vec![1, 2], vec![]));
        }
        assert_eq!(outcome(3, &[&[(1, 7), (2, 8), (3, 9)]]), (vec![1, 2, 3], vec![]));
        assert_eq!(outcome(3, &[&[(1, 7), (2, 8), (4, 8), (5, 8)]]).1, NONE);
    }

    #[test]
    fn mismatch_persists_until_node_matches_majority() {
        let split: &[_] = &[(1, 7), (2, 7), (3, 8)];
        assert_eq!(outcome(3, &[split, &[(1, 5), (2, 5)]]).1, [3], "node 3 has not reported again");
        assert_eq!(outcome(3, &[split, &[(3, 5)]]).1, [3], "no other node matches node 3");
        assert_eq!(outcome(3, &[split, &[(1, 5), (2, 5), (3, 5)]]), (vec![], vec![]));
    }
}
