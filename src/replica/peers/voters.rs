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

    /// Returns how many of the `available` voters no majority needs.
    pub(crate) fn spare(&self, available: &BTreeSet<u64>) -> usize {
        let spare = |voters: &BTreeSet<u64>| {
            voters.intersection(available).count().saturating_sub(voters.len() / 2 + 1)
        };
        self.0.iter().map(spare).min().unwrap_or(0)
    }

    /// Returns whether the other voters can't form a majority without `nodes`.
    pub(crate) fn needs_any_of(&self, nodes: &BTreeSet<u64>) -> bool {
        let others = self.0.iter().flat_map(|voters| voters.difference(nodes)).copied().collect();
        nodes.iter().any(|id| self.contains(*id)) && !self.is_majority(&others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joint_consensus_has_the_tolerance_of_its_weaker_half() {
        let voters = Voters(vec![[1, 2, 3].into(), [1, 2, 4].into()]);
        assert_eq!(voters.spare(&[1, 2, 3, 4].into()), 1);
        assert_eq!(voters.spare(&[1, 2, 4].into()), 0);
    }
}
