use std::time::Duration;

use Verdict::{Down, Fit, QuotaFull, Recovering, Stuck, Unlinked, Unproven};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Node 1 leads, nodes 2 and 3 vote, and node 4 is a standby.
struct Cluster {
    members: Members,
    history: History,
}

impl Cluster {
    fn new() -> Self {
        let member = |seat| Evidence {
            seat,
            responds: true,
            is_current: true,
            quota_bytes: Some(100),
            ..Evidence::default()
        };
        let seats = [Seat::Leader, Seat::Voter, Seat::Voter, Seat::Standby];
        let members = (1..).zip(seats.map(member)).collect();
        let mut cluster = Self { members, history: History::new(3 * SECOND) };
        assert_eq!(cluster.after(1), [Fit; 4]);
        cluster
    }

    fn node(&mut self, id: u64) -> &mut Evidence {
        self.members.get_mut(&id).unwrap()
    }

    fn after(&mut self, seconds: u64) -> Vec<Verdict> {
        for _ in 0..seconds {
            self.history.tick(&self.members, SECOND);
        }
        judge(&self.members, &self.history).into_values().collect()
    }

    fn failed_for(&self, id: u64) -> u64 {
        self.history.assess(&self.members)[&id].failed_for.as_secs()
    }
}

#[test]
fn failure_lasts_until_the_member_has_worked_for_a_while() {
    let mut cluster = Cluster::new();
    cluster.node(3).responds = false;
    assert_eq!(cluster.history.tick(&cluster.members, SECOND), [(3, Down)]);
    assert_eq!(cluster.history.tick(&cluster.members, SECOND), []);
    assert_eq!(cluster.after(2)[2], Down);
    cluster.node(3).responds = true;
    assert_eq!(cluster.after(14)[2], Recovering);
    assert_eq!(cluster.failed_for(3), 4, "one short outage doesn't reach the swap delay");
    cluster.node(3).is_stuck = true;
    assert_eq!(cluster.after(1)[2], Stuck);
    assert_eq!(cluster.failed_for(3), 19);
    cluster.node(3).is_stuck = false;
    assert_eq!(cluster.after(15)[2], Fit);
}

#[test]
fn clean_restart_is_no_failure_even_if_catching_up_takes_long() {
    let mut cluster = Cluster::new();
    cluster.node(3).is_stopping = true;
    cluster.after(1);
    cluster.node(3).responds = false;
    cluster.after(60);
    assert_eq!(cluster.failed_for(3), 60, "a voter that stays away loses its vote");
    *cluster.node(3) = Evidence { responds: true, ..Evidence::default() };
    assert_eq!(cluster.after(1)[2], Unproven);
    cluster.node(3).is_stuck = true;
    assert_eq!(cluster.after(60)[2], Stuck);
    cluster.node(3).is_stuck = false;
    assert_eq!(cluster.after(1)[2], Recovering);
    cluster.node(3).is_current = true;
    assert_eq!(cluster.after(1)[2], Fit);
}

#[test]
fn restart_does_not_erase_a_failure() {
    let mut cluster = Cluster::new();
    cluster.node(3).is_stuck = true;
    cluster.after(1);
    cluster.node(3).is_stopping = true;
    cluster.after(1);
    *cluster.node(3) = cluster.node(2).clone();
    assert_eq!(cluster.after(2)[2], Recovering);
}

#[test]
fn time_without_a_majority_counts_against_no_one() {
    let mut cluster = Cluster::new();
    (2..=4).for_each(|id| cluster.node(id).responds = false);
    cluster.after(600);
    (2..=4).for_each(|id| cluster.node(id).responds = true);
    assert_eq!(cluster.after(1), [Fit, Recovering, Recovering, Recovering]);
    assert_eq!(cluster.failed_for(2), 0);
}

#[test]
fn standby_is_blamed_for_its_link_to_a_voter() {
    let mut cluster = Cluster::new();
    cluster.node(2).unreachable.insert(4);
    assert_eq!(cluster.after(2), [Fit, Fit, Fit, Unproven]);
    assert_eq!(cluster.after(1), [Fit, Fit, Fit, Unlinked]);
}

#[test]
fn voter_that_explains_the_most_links_is_blamed() {
    let mut cluster = Cluster::new();
    cluster.node(1).unreachable.insert(2);
    assert_eq!(cluster.after(100), [Fit, Unlinked, Fit, Fit]);
    cluster.node(4).unreachable.insert(1);
    assert_eq!(cluster.after(100), [Unlinked, Fit, Fit, Fit]);
}

#[test]
fn only_a_smaller_quota_counts_against_a_member() {
    let mut cluster = Cluster::new();
    (1..=4).for_each(|id| cluster.node(id).is_quota_full = true);
    assert_eq!(cluster.after(1), [Fit; 4]);
    cluster.node(1).quota_bytes = Some(200);
    cluster.node(1).is_quota_full = false;
    assert_eq!(cluster.after(10), [Fit, QuotaFull, QuotaFull, QuotaFull]);
    assert_eq!(cluster.failed_for(2), 10);
    (1..=4).for_each(|id| cluster.node(id).is_quota_full = false);
    assert_eq!(cluster.after(0), [Fit; 4]);
}
