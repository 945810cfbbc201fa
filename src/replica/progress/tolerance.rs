//! Counts the voters that the cluster can lose.
//!
//! Two followers exchange no entries until one of them leads, so a broken link between them has no
//! effect until the leader fails. Only voters that can all connect to each other count.

use std::collections::{BTreeMap, BTreeSet};

use crate::peers::voters::Voters;

/// The number of consecutive ticks for which each link has been failing.
#[derive(Default)]
pub(super) struct BrokenLinks(BTreeMap<(u64, u64), u32>);

impl BrokenLinks {
    /// Returns the voters to leave out, so that the others are fully connected. A link must fail for
    /// `limit` ticks, because a peer takes a moment to notice that a node has started.
    pub(super) fn tick(&mut self, failing: &BTreeSet<(u64, u64)>, limit: u32) -> BTreeSet<u64> {
        self.0.retain(|link, _| failing.contains(link));
        let mut broken = Vec::new();
        for &(from, to) in failing {
            let ticks = self.0.entry((from, to)).or_default();
            *ticks = ticks.saturating_add(1);
            if *ticks >= limit {
                broken.push([from, to]);
            }
        }
        let mut unlinked = BTreeSet::new();
        loop {
            // The node with the most broken links is the likely cause.
            let links_of = |id: &u64| broken.iter().filter(|link| link.contains(id)).count();
            let Some(worst) = broken.iter().flatten().copied().max_by_key(links_of) else {
                return unlinked;
            };
            broken.retain(|link| !link.contains(&worst));
            unlinked.insert(worst);
        }
    }
}

/// Returns how many of the `available` voters no majority needs.
pub(super) fn spare_voters(voters: &Voters, available: &BTreeSet<u64>) -> usize {
    let spare =
        |set: &BTreeSet<u64>| set.intersection(available).count().saturating_sub(set.len() / 2 + 1);
    voters.0.iter().map(spare).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaves_out_the_node_that_explains_lasting_failures() {
        let mut links = BrokenLinks::default();
        let failing = BTreeSet::from([(1, 2), (2, 3), (4, 2), (5, 2)]);
        assert_eq!(links.tick(&failing, 2), BTreeSet::new());
        assert_eq!(links.tick(&failing, 2), BTreeSet::from([2]));
        assert_eq!(links.tick(&BTreeSet::new(), 2), BTreeSet::new());
        assert_eq!(links.tick(&failing, 2), BTreeSet::new());
    }

    #[test]
    fn joint_consensus_has_the_tolerance_of_its_weaker_half() {
        let voters = Voters(vec![[1, 2, 3].into(), [1, 2, 4].into()]);
        assert_eq!(spare_voters(&voters, &[1, 2, 3, 4].into()), 1);
        assert_eq!(spare_voters(&voters, &[1, 2, 4].into()), 0);
    }
}
