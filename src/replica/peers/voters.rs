//! The cluster's voter set, used for majority decisions made outside of Raft.

use std::collections::BTreeSet;

use openraft::RaftMetrics;

use crate::types::Types;

/// The current voter set, or both sets during joint consensus.
#[derive(Debug, Clone)]
pub(crate) struct Voters(pub(crate) Vec<BTreeSet<u64>>);

impl Voters {
    pub(crate) fn of(metrics: &RaftMetrics<Types>) -> Self {
        Self(metrics.membership_config.membership().get_joint_config().clone())
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        self.0.iter().any(|voters| voters.contains(&id))
    }

    /// Returns whether `nodes` contains a majority of each voter set. Returns `false` if this node
    /// has no membership yet.
    pub(crate) fn is_majority(&self, nodes: &BTreeSet<u64>) -> bool {
        let has_majority =
            |voters: &BTreeSet<u64>| voters.intersection(nodes).count() * 2 > voters.len();
        !self.0.is_empty() && self.0.iter().all(has_majority)
    }

    /// Returns whether the other voters can't form a majority without `nodes`.
    pub(crate) fn needs_any_of(&self, nodes: &BTreeSet<u64>) -> bool {
        let others = self.0.iter().flat_map(|voters| voters.difference(nodes)).copied().collect();
        nodes.iter().any(|id| self.contains(*id)) && !self.is_majority(&others)
    }
}
