//! Runs the verdict and the decision together, for every pair of faults.

use std::collections::BTreeSet;

use Problem::{Down, Flaps, FullDisk, Restarts, Slow, SmallQuota, Stuck, WrongClock};
use llm_config_replica::fitness::{Evidence, History, Members, Seat};

use super::swap_tests::{POLICY, voter};
use super::*;
use crate::cluster::observation::state_of;

const TICK: Duration = Duration::from_secs(3);
/// The lasting faults start at the first tick. By this one, the cluster has reacted to them.
const RESTART_AT: u32 = 12;
/// The last step is due here: after the restart, a recovery and a swap delay.
const SETTLED_AT: u32 = 24;
const TICKS: u32 = 32;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Problem {
    Down,
    Stuck,
    Flaps,
    Slow,
    FullDisk,
    SmallQuota,
    WrongClock,
    Restarts,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Node(u64, Problem),
    Link(u64, u64),
}

#[derive(Debug)]
struct World {
    size: u64,
    leader: u64,
    voters: BTreeSet<u64>,
    faults: [Fault; 2],
}

impl World {
    fn has(&self, id: u64, problem: Problem) -> bool {
        self.faults.contains(&Fault::Node(id, problem))
    }

    fn is_link_broken(&self, from: u64, to: u64) -> bool {
        self.faults.contains(&Fault::Link(from, to))
    }

    fn quorum(&self) -> isize {
        (self.voters.len() / 2 + 1).cast_signed()
    }

    /// Returns how many more voters can fail in the long run. A restart and a clock cost nothing.
    fn true_tolerance(&self) -> isize {
        let harmful = [Down, Stuck, Flaps, Slow, FullDisk, SmallQuota];
        let mut healthy = self.voters.clone();
        healthy.retain(|id| !harmful.iter().any(|problem| self.has(*id, *problem)));
        let links = self.faults.iter().filter_map(|fault| match *fault {
            Fault::Link(a, b) if healthy.contains(&a) && healthy.contains(&b) => Some([a, b]),
            _ => None,
        });
        let left_out = match Vec::from_iter(links)[..] {
            [] => 0,
            [first, second] if !first.iter().any(|id| second.contains(id)) => 2,
            _ => 1,
        };
        healthy.len().cast_signed() - left_out - self.quorum()
    }

    fn evidence(&self, id: u64, tick: u32) -> Evidence {
        let has = |problem| tick > 0 && self.has(id, problem);
        let is_full = |id: &&u64| self.has(**id, FullDisk) || self.has(**id, SmallQuota);
        let with_room = self.voters.iter().filter(|id| !is_full(id) && !self.has(**id, Down));
        let can_pause = with_room.count().cast_signed() >= self.quorum();
        let votes = self.voters.contains(&id);
        let is_away = has(Restarts) && tick == RESTART_AT + 1;
        Evidence {
            seat: match id {
                _ if id == self.leader => Seat::Leader,
                _ if votes => Seat::Voter,
                _ => Seat::Standby,
            },
            responds: !(has(Down) || is_away || (has(Flaps) && !tick.is_multiple_of(3))),
            is_paused: can_pause && (has(FullDisk) || (has(SmallQuota) && votes)),
            is_stuck: has(Stuck) || (has(Slow) && tick % 3 == 1),
            is_current: true,
            is_disk_full: has(FullDisk),
            quota_bytes: Some(if has(SmallQuota) { 1 } else { 2 }),
            is_quota_full: has(SmallQuota),
            is_stopping: is_away || (has(Restarts) && tick == RESTART_AT),
            has_wrong_clock: has(WrongClock),
            unreachable: (1..=self.size)
                .filter(|to| tick > 0 && self.is_link_broken(id, *to))
                .collect(),
            ..Evidence::default()
        }
    }

    fn swap(&mut self, old: u64, new: u64) {
        assert!(self.voters.remove(&old) && self.voters.insert(new));
        if self.leader == old {
            self.leader = new;
        }
    }

    /// Checks every step and the final state, and returns the number of swaps.
    fn run(&mut self) -> usize {
        let policy = Policy { target: self.voters.len().try_into().ok(), ..POLICY };
        let mut history = History::new(TICK);
        let mut swaps = 0;
        for tick in 0..TICKS {
            let members: Members =
                (1..=self.size).map(|id| (id, self.evidence(id, tick))).collect();
            history.tick(&members, TICK);
            let observe = |(id, assessment): (u64, Assessment)| {
                let is_standby = !self.voters.contains(&id);
                Observed {
                    learner: is_standby.then(|| state_of(assessment.verdict)),
                    assessment,
                    is_leader: id == self.leader,
                    is_standby,
                    ..voter(id)
                }
            };
            let observed = Vec::from_iter(history.assess(&members).into_iter().map(observe));
            let before = self.true_tolerance();
            let available =
                voters(&observed).filter(|voter| voter.verdict().is_available()).count();
            let reported = available.cast_signed() - self.quorum();
            assert!(tick == 0 || reported <= before.max(0), "tick {tick}: too high: {self:?}");
            assert!(tick < SETTLED_AT || reported.max(0) == before.max(0), "too low: {self:?}");
            match next_change(&observed, policy) {
                None => {}
                Some(MemberChange::Swap { old, new }) => {
                    self.swap(old, new);
                    assert!(self.true_tolerance() >= before, "{old} to {new} is worse: {self:?}");
                    assert!(tick < SETTLED_AT, "the swaps don't end: {self:?}");
                    swaps += 1;
                }
                Some(change) => panic!("unexpected {change:?}: {self:?}"),
            }
        }
        swaps
    }

    /// Returns whether the voters can commit a swap that would raise the true tolerance.
    fn has_better_swap(&self) -> bool {
        let standbys = || (1..=self.size).filter(|id| !self.voters.contains(id));
        let is_better = |old: u64, new: u64| {
            let mut other = World { voters: self.voters.clone(), ..*self };
            other.swap(old, new);
            other.true_tolerance() > self.true_tolerance()
        };
        let has_gain = self.voters.iter().any(|old| standbys().any(|new| is_better(*old, new)));
        has_gain && self.true_tolerance() >= 0
    }
}

/// Two faults involve at most four nodes, so a fifth voter would only repeat the cases.
fn faults(voters: u64, size: u64) -> Vec<Fault> {
    let ids = Vec::from_iter((1..=size).filter(|id| *id > voters || *id < 5));
    let problems = [Down, Stuck, Flaps, Slow, FullDisk, SmallQuota, WrongClock, Restarts];
    // A leader with one of these problems resigns, and then has it as a follower.
    let of_nodes = ids[1..].iter().flat_map(|id| problems.map(|problem| Fault::Node(*id, problem)));
    let links = ids.iter().flat_map(|to| (1..*to).map(|from| (from, *to)));
    let links =
        links.filter(|(from, _)| ids.contains(from)).map(|(from, to)| Fault::Link(from, to));
    of_nodes.chain(links).collect()
}

fn check_pairs(voters: u64) {
    for standbys in 0..=2 {
        let size = voters + standbys;
        let faults = faults(voters, size);
        let mut swaps = 0;
        // A fault that is paired with itself is a single fault.
        for (position, first) in faults.iter().enumerate() {
            for second in &faults[position..] {
                let voters = (1..=voters).collect();
                let mut world = World { size, leader: 1, voters, faults: [*first, *second] };
                swaps += world.run();
                assert!(!world.has_better_swap(), "a standby stays unused: {world:?}");
            }
        }
        assert_eq!(swaps > 0, standbys > 0);
    }
}

#[test]
fn no_step_harms_three_voters_and_the_steps_end() {
    check_pairs(3);
}

#[test]
fn no_step_harms_five_voters_and_the_steps_end() {
    check_pairs(5);
}
