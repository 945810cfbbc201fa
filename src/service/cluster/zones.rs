//! Reports the members' zones, and the zones that the quorum depends on.

use std::collections::{BTreeMap, BTreeSet};

use llm_config_replica::{Role, Status};

use crate::Service;

impl Service {
    /// Returns the zone of each member that has recently reported one.
    pub fn zones(&self) -> BTreeMap<u64, String> {
        let reports = self.replica().node_reports().into_iter();
        reports.filter_map(|(id, report)| Some((id, report.membership?.zone?))).collect()
    }

    /// Returns the zones without which the available voters would no longer be a majority.
    pub fn critical_zones(&self, status: &Status, zones: &BTreeMap<u64, String>) -> Vec<String> {
        let voters = status.members.iter().filter(|member| member.role != Role::Learner).count();
        critical(voters, &self.replica().available_voters(), zones)
    }
}

fn critical(voters: usize, working: &BTreeSet<u64>, zones: &BTreeMap<u64, String>) -> Vec<String> {
    let quorum = voters / 2 + 1;
    // A quorum that is already lost is reported as such.
    let Some(spare) = working.len().checked_sub(quorum) else { return Vec::new() };
    let mut votes: BTreeMap<&String, usize> = BTreeMap::new();
    for zone in working.iter().filter_map(|id| zones.get(id)) {
        *votes.entry(zone).or_default() += 1;
    }
    votes.into_iter().filter(|(_, count)| *count > spare).map(|(zone, _)| zone.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_zones_that_the_quorum_depends_on() {
        // Each character is a voter: its zone, `-` if it has none, or `!` if it has failed.
        for (voters, expected) in [
            ("abc", ""),
            ("aab", "a"),
            ("aabbc", ""),
            ("aabb", "ab"),
            ("---", ""),
            ("a--", ""),
            ("aa-", "a"),
            ("ab!", "ab"),
            ("a!!", ""),
        ] {
            let working = || (1..).zip(voters.chars()).filter(|(_, zone)| *zone != '!');
            let zones = working().filter(|(_, zone)| *zone != '-');
            let zones = zones.map(|(id, zone)| (id, zone.to_string())).collect();
            let working = working().map(|(id, _)| id).collect();
            assert_eq!(critical(voters.len(), &working, &zones).concat(), expected, "{voters}");
        }
    }
}
