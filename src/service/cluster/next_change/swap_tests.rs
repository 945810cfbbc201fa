//! Tests for swaps, zones and the eviction of standbys.

use std::collections::BTreeSet;

use MemberChange::{Promote, Remove, Replace, Swap};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::*;

pub(super) const POLICY: Policy = Policy {
    target: Some(3),
    dead_voter_timeout: Duration::from_secs(300),
    swap_delay: Duration::from_secs(10),
};

/// Describes a member that has had `verdict` for some time.
pub(super) fn assessment(verdict: Verdict, seconds: u64) -> Assessment {
    let time_if = |applies| Duration::from_secs(if applies { seconds } else { 0 });
    Assessment {
        verdict,
        is_stopping: verdict == Verdict::Stopping,
        failed_for: time_if(verdict.has_failed()),
        down_for: time_if(verdict == Verdict::Down),
        fit_for: time_if(verdict == Verdict::Fit),
    }
}

pub(super) fn voter(id: u64) -> Observed {
    Observed {
        id,
        learner: None,
        assessment: assessment(Verdict::Fit, 0),
        is_retired: false,
        is_removed: false,
        is_leader: false,
        is_standby: false,
        zone: None,
    }
}

/// A member's true state, from which the test derives what the leader observes.
#[derive(Debug, Clone)]
struct Machine {
    id: u64,
    role: &'static str,
    condition: &'static str,
    /// How long the machine has been in its condition, in seconds.
    age: u64,
    zone: Option<&'static str>,
}

impl Machine {
    fn votes(&self) -> bool {
        matches!(self.role, "voter" | "leader")
    }

    fn observe(&self) -> Observed {
        let learner = match (self.role, self.condition) {
            ("voter" | "leader", _) => None,
            ("replica", _) => Some(LearnerState::ReadReplica),
            (_, "down" | "stopping") => Some(LearnerState::Unavailable),
            ("manual", _) => Some(LearnerState::Manual),
            (_, "stuck") => Some(LearnerState::CatchingUp),
            _ => Some(LearnerState::Standby),
        };
        let verdict = match self.condition {
            "down" => Verdict::Down,
            "stuck" => Verdict::Stuck,
            "stopping" => Verdict::Stopping,
            "skewed" => Verdict::WrongClock,
            _ => Verdict::Fit,
        };
        Observed {
            learner,
            assessment: assessment(verdict, self.age),
            is_retired: self.condition == "retired",
            is_leader: self.role == "leader",
            is_standby: self.role == "standby",
            zone: self.zone.map(str::to_owned),
            ..voter(self.id)
        }
    }
}

fn decide(machines: &[Machine], policy: Policy) -> Option<MemberChange> {
    next_change(&Vec::from_iter(machines.iter().map(Machine::observe)), policy)
}

/// Parses words of the form `ROLE[:CONDITION[:SECONDS]][@ZONE]`.
fn parse(words: &'static str) -> Vec<Machine> {
    let machine = |(word, id): (&'static str, u64)| {
        let mut parts = word.split('@');
        let mut fields = parts.next().unwrap().split(':');
        Machine {
            id,
            role: fields.next().unwrap(),
            condition: fields.next().unwrap_or("up"),
            age: fields.next().map_or(60, |age| age.parse().unwrap()),
            zone: parts.next(),
        }
    };
    words.split(' ').zip(1..).map(machine).collect()
}

#[track_caller]
fn check(words: &'static str, expected: impl Into<Option<MemberChange>>) {
    assert_eq!(decide(&parse(words), POLICY), expected.into());
}

#[test]
fn standby_takes_vote_of_stopping_or_failed_voter() {
    check("voter voter voter:stopping:0 standby:up:0", Swap { old: 3, new: 4 });
    check("voter voter voter:down:9 standby", None);
    check("voter voter voter:down:10 standby", Swap { old: 3, new: 4 });
    check("voter voter voter:stuck:900 standby", Swap { old: 3, new: 4 });
    check("voter voter:down voter:stopping standby", Swap { old: 3, new: 4 });
    check("voter voter voter voter:stopping standby", Swap { old: 4, new: 5 });
    check("voter voter:stuck voter:down standby", None);
    check("voter voter voter:down standby:stopping standby:retired standby:stuck", None);
    check("voter voter voter:stopping manual replica unmarked", None);
}

#[test]
fn standby_with_a_wrong_clock_replaces_only_a_failed_voter() {
    check("voter voter voter:stopping standby:skewed", None);
    check("voter voter voter:down standby:skewed", Swap { old: 3, new: 4 });
    check("voter voter voter:down standby:skewed standby", Swap { old: 3, new: 5 });
    check("voter voter voter:skewed standby", None);
}

#[test]
fn longer_delay_applies_only_to_failures() {
    let policy = Policy { swap_delay: POLICY.dead_voter_timeout, ..POLICY };
    for (words, expected) in [
        ("voter voter voter:down:299 standby", None),
        ("voter voter voter:down:300 standby", Some(Replace { old: 3, new: 4 })),
        ("voter voter voter:stuck:300 standby", Some(Swap { old: 3, new: 4 })),
        ("voter voter voter:stopping:0 standby", Some(Swap { old: 3, new: 4 })),
    ] {
        assert_eq!(decide(&parse(words), policy), expected, "{words}");
    }
}

#[test]
fn evicts_only_dead_standbys() {
    check("voter voter voter standby:down:300", Remove { id: 4 });
    check("voter voter voter standby:down:299 standby:stuck:900", None);
    check("voter voter voter manual:down:900 replica:down:900 unmarked:down:900", None);
    let impatient = Policy { dead_voter_timeout: Duration::from_secs(1), ..POLICY };
    assert_eq!(decide(&parse("voter voter voter standby:down:9"), impatient), None);
}

#[test]
fn spreads_votes_across_zones() {
    check("voter@a voter@b standby@a standby standby@c", Promote { id: 5 });
    check("voter@a voter@b voter:stopping@c standby@a standby@c", Swap { old: 3, new: 5 });
    check("voter@a voter@b voter:down@c standby@a", Swap { old: 3, new: 4 });
    check("voter@a leader@a voter@b standby:up:30@c", Swap { old: 1, new: 4 });
    check("voter@a voter@a voter@b standby:up:29@c", None);
    check("voter@a voter@a voter:down:1@b standby@c", None);
    check("voter@a voter@a voter@b standby@b standby", None);
    check("voter voter voter standby@c", None);
}

/// Returns how many more voters can fail if only those in one of the `conditions` work.
fn tolerance(machines: &[Machine], conditions: &[&str]) -> isize {
    let voters = || machines.iter().filter(|machine| machine.votes());
    let working = voters().filter(|voter| conditions.contains(&voter.condition)).count();
    working.cast_signed() - (voters().count() / 2 + 1).cast_signed()
}

/// Makes the next change and checks it. Returns `None` if no change is needed.
fn step(machines: &mut Vec<Machine>, policy: Policy) -> Option<MemberChange> {
    let change = decide(machines, policy)?;
    let before = machines.clone();
    let position = |id| before.iter().position(|machine| machine.id == id).unwrap();
    match change {
        Promote { id } => machines[position(id)].role = "voter",
        Remove { id } => {
            let removed = machines.remove(position(id));
            assert!(removed.condition == "down" && removed.age >= 300, "{before:?}");
            assert!(removed.votes() || removed.role == "standby", "{before:?}");
        }
        Replace { old, new } => {
            machines[position(new)].role = "voter";
            machines.remove(position(old));
        }
        Swap { old, new } => {
            let successor = &before[position(new)];
            assert_eq!((successor.role, successor.condition), ("standby", "up"), "{before:?}");
            machines[position(new)].role = "voter";
            machines[position(old)].role = "standby";
            let now = ["up", "retired", "stopping"];
            assert!(tolerance(&before, &now) >= 0, "{change:?} can't commit in {before:?}");
            // Check both the present, and the time after the stopping voters have exited.
            for working in [&now[..], &["up", "retired"]] {
                let is_kept = tolerance(machines, working) >= tolerance(&before, working);
                assert!(is_kept, "{change:?} lowers the tolerance of {before:?}");
            }
        }
        _ => panic!("unexpected {change:?}"),
    }
    Some(change)
}

/// Lets every timer expire without a new fault, and checks that no vote then moves back.
fn settle(machines: &mut Vec<Machine>, policy: Policy) {
    for age in [60, 600] {
        machines.iter_mut().for_each(|machine| machine.age += age);
        let mut layouts = BTreeSet::new();
        while step(machines, policy).is_some() {
            assert!(layouts.insert(format!("{machines:?}")), "changes repeat: {machines:?}");
        }
    }
    machines.iter_mut().for_each(|machine| machine.age += 100_000);
    assert_eq!(decide(machines, policy), None, "{machines:?}");
}

#[test]
fn swaps_keep_failure_tolerance_and_stop_when_faults_stop() {
    let mut swaps = 0;
    let mut three_zone_clusters = 0;
    for seed in 0..2_000 {
        let mut rng = StdRng::seed_from_u64(seed);
        let size: u32 = rng.random_range(1..=5);
        let target = *[Some(size), Some(size), Some(3), None].choose(&mut rng).unwrap();
        let policy = Policy { target, ..POLICY };
        let zones = &[Some("a"), Some("b"), Some("c"), None][..rng.random_range(2..=4)];
        let mut machines = Vec::new();
        for id in 1..=u64::from(size) + rng.random_range(0..5) {
            let learner = ["standby", "standby", "manual", "replica"].choose(&mut rng).unwrap();
            let role = if id <= size.into() { "voter" } else { learner };
            let zone = *zones.choose(&mut rng).unwrap();
            machines.push(Machine { id, role, condition: "up", age: 0, zone });
        }
        for _ in 0..30 {
            let conditions = ["up", "up", "up", "up", "down", "stuck", "stopping", "retired"];
            let victim = rng.random_range(0..machines.len());
            machines[victim].condition = conditions.choose(&mut rng).unwrap();
            machines[victim].age = 0;
            let elapsed = rng.random_range(0..20);
            machines.iter_mut().for_each(|machine| machine.age += elapsed);
            swaps += usize::from(matches!(step(&mut machines, policy), Some(Swap { .. })));
        }
        // Faults can stop by becoming permanent, or by healing.
        settle(&mut machines.clone(), policy);
        machines.iter_mut().for_each(|machine| machine.condition = "up");
        settle(&mut machines, policy);

        let eligible = machines.iter().filter(|it| it.votes() || it.role == "standby");
        let available: BTreeSet<_> = eligible.map(|machine| machine.zone).collect();
        let used: Vec<_> = machines.iter().filter(|it| it.votes()).map(|it| it.zone).collect();
        if used.len() == 3 && available == [Some("a"), Some("b"), Some("c")].into() {
            assert_eq!(BTreeSet::from_iter(used), available, "seed {seed}: {machines:?}");
            three_zone_clusters += 1;
        }
    }
    assert!(swaps > 1_000 && three_zone_clusters > 50, "{swaps}, {three_zone_clusters}");
}
