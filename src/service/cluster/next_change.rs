//! Decides the next membership change. This module has no I/O and no clock.
//!
//! Moving a vote is cheap, so a standby takes it as soon as a voter stops or fails. Eviction costs a
//! node its data, so it waits much longer. A swap either replaces a voter that is stopping or has
//! failed, or strictly improves the spread across zones. Changes therefore stop when faults stop.
//!
//! The removal of a running member never starts here. Nodes can disagree about the retired addresses
//! for a while, and an outdated list must not evict a node that has just joined.

use std::time::Duration;

use llm_config_proto::internal::LearnerState;
use llm_config_replica::MemberChange;

/// How long a retired member must be unreachable before it is removed.
const RETIRED_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a standby must be steady before it takes a working voter's vote. Without this wait, a
/// flapping zone would move a vote back and forth.
const STEADY_TIME: Duration = Duration::from_secs(30);
/// Evicting a standby is never urgent, so even a very short timeout leaves time for a restart.
const RESTART_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Liveness {
    Running,
    Stopping,
    DownFor(Duration),
}

/// What the leader knows about a member.
#[derive(Debug, Clone)]
pub(super) struct Observed {
    pub(super) id: u64,
    /// `None` for a voter.
    pub(super) learner: Option<LearnerState>,
    pub(super) liveness: Liveness,
    pub(super) is_retired: bool,
    /// Whether an interrupted change has marked the member as removed, which can't be undone.
    pub(super) is_removed: bool,
    pub(super) is_leader: bool,
    /// Whether the cluster has stored that this learner is a standby, which requires format 8.
    pub(super) is_standby: bool,
    /// How long a voter has been down, paused or stuck.
    pub(super) failed_for: Option<Duration>,
    /// How long a learner has been fit to vote and connected to every working voter.
    pub(super) steady_for: Option<Duration>,
    pub(super) zone: Option<String>,
}

impl Observed {
    /// Returns whether a voter acknowledges writes. A stopping voter does until it exits.
    fn is_working(&self) -> bool {
        self.failed_for.is_none() && !matches!(self.liveness, Liveness::DownFor(_))
    }

    fn keeps_working(&self) -> bool {
        self.is_working() && self.liveness == Liveness::Running && !self.is_retired
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Policy {
    pub(super) target: Option<u32>,
    pub(super) dead_voter_timeout: Duration,
    pub(super) swap_delay: Duration,
}

/// Returns the most urgent change, if any is needed.
pub(super) fn next_change(members: &[Observed], policy: Policy) -> Option<MemberChange> {
    remove_retired(members)
        .or_else(|| reach_target(members, policy))
        .or_else(|| relieve_voter(members, policy))
        .or_else(|| spread_votes(members))
        .or_else(|| evict_standby(members, policy))
}

fn voters(members: &[Observed]) -> impl Iterator<Item = &Observed> {
    members.iter().filter(|member| member.learner.is_none())
}

fn fit_learners(members: &[Observed]) -> impl Iterator<Item = &Observed> {
    members.iter().filter(|member| member.learner == Some(LearnerState::Standby))
}

/// Returns the learners that are allowed to take a vote in a swap.
fn successors(members: &[Observed]) -> impl Iterator<Item = &Observed> {
    fit_learners(members).filter(|member| member.is_standby && !member.is_retired)
}

/// Counts the dependable votes in a member's zone. Returns `None` if the member has no zone.
fn votes_in_zone(members: &[Observed], member: &Observed) -> Option<usize> {
    let zone = member.zone.as_ref()?;
    let is_neighbor = |voter: &&Observed| voter.zone.as_ref() == Some(zone);
    Some(voters(members).filter(is_neighbor).filter(|voter| voter.keeps_working()).count())
}

/// Ranks a learner for a promotion, lowest first: a zone without votes, no zone, then fuller zones.
fn crowding(members: &[Observed], learner: &Observed) -> (usize, bool) {
    (votes_in_zone(members, learner).unwrap_or(0), learner.zone.is_none())
}

fn remove_retired(members: &[Observed]) -> Option<MemberChange> {
    let is_running = |member: &&Observed| member.liveness == Liveness::Running;
    let is_removable = |member: &&Observed| match member.liveness {
        Liveness::Running => false,
        Liveness::Stopping => {
            let others = voters(members).filter(|voter| voter.id != member.id);
            voters(members).filter(is_running).count() * 2 > others.count()
        }
        // Removing a member that is down can't cost the cluster its quorum.
        Liveness::DownFor(time) => time >= RETIRED_TIMEOUT,
    };
    let member = members.iter().filter(|member| member.is_retired).rfind(is_removable)?;
    Some(MemberChange::Remove { id: member.id })
}

/// Promotes learners while there is room, and replaces or removes dead voters.
fn reach_target(members: &[Observed], policy: Policy) -> Option<MemberChange> {
    let Policy { target, dead_voter_timeout, .. } = policy;
    let dead = voters(members).filter(|voter| {
        voter.is_removed || voter.liveness >= Liveness::DownFor(dead_voter_timeout)
    });
    let dead = dead.max_by_key(|voter| voter.liveness).map(|voter| voter.id);
    let staying = voters(members).filter(|voter| !voter.is_retired).count();
    if target.is_some_and(|target| staying > target as usize) {
        return dead.map(|id| MemberChange::Remove { id });
    }
    let rank = |learner: &&Observed| (learner.is_retired, crowding(members, learner));
    let new = fit_learners(members).min_by_key(rank)?.id;
    let has_room = match target {
        Some(target) => voters(members).count() < target as usize,
        // Adding to an even number of voters doesn't enlarge the quorum.
        None => dead.is_none() || voters(members).count().is_multiple_of(2),
    };
    if has_room {
        return Some(MemberChange::Promote { id: new });
    }
    dead.map(|old| MemberChange::Replace { old, new })
}

/// Moves the vote of a voter that is stopping or has failed.
fn relieve_voter(members: &[Observed], policy: Policy) -> Option<MemberChange> {
    // A fit standby can only add to the working voters, so this check covers both majorities.
    let working = voters(members).filter(|voter| voter.is_working()).count();
    if working * 2 <= voters(members).count() {
        return None;
    }
    // A stopping voter comes first, because it only waits for a few seconds.
    let stopping = voters(members).find(|voter| voter.liveness == Liveness::Stopping);
    let failed = voters(members).filter(|voter| voter.failed_for >= Some(policy.swap_delay));
    let old = stopping.or_else(|| failed.max_by_key(|voter| voter.failed_for))?;
    let new = successors(members).min_by_key(|standby| crowding(members, standby))?;
    Some(MemberChange::Swap { old: old.id, new: new.id })
}

/// Moves a vote from the fullest zone to the emptiest one.
fn spread_votes(members: &[Observed]) -> Option<MemberChange> {
    // A voter that is in trouble may need the standby soon.
    if !voters(members).all(Observed::keeps_working) {
        return None;
    }
    let with_votes = |member| Some((votes_in_zone(members, member)?, member));
    let steady = successors(members).filter(|standby| standby.steady_for >= Some(STEADY_TIME));
    let (fewest, new) = steady.filter_map(with_votes).min_by_key(|(votes, _)| *votes)?;
    // A crowded zone always has a follower, so no election is needed.
    let followers = voters(members).filter(|voter| !voter.is_leader);
    let (most, old) = followers.filter_map(with_votes).max_by_key(|(votes, _)| *votes)?;
    // With a difference of one, the two zones would only trade places.
    (most >= fewest + 2).then_some(MemberChange::Swap { old: old.id, new: new.id })
}

fn evict_standby(members: &[Observed], policy: Policy) -> Option<MemberChange> {
    let dead = Liveness::DownFor(policy.dead_voter_timeout.max(RESTART_TIME));
    let standby = members.iter().find(|member| member.is_standby && member.liveness >= dead)?;
    Some(MemberChange::Remove { id: standby.id })
}

#[cfg(test)]
mod swap_tests;

#[cfg(test)]
mod tests {
    use MemberChange::{Promote, Remove, Replace};

    use super::*;

    /// Parses one word for each member. The prefix `retired-` lists the member's address as retired.
    fn decide(members: &str, target: Option<u32>) -> Option<MemberChange> {
        let down = |seconds| Liveness::DownFor(Duration::from_secs(seconds));
        let member = |(word, id): (&str, u64)| {
            let (learner, liveness) = match word.trim_start_matches("retired-") {
                "up" | "removed" => (None, Liveness::Running),
                "stopping" => (None, Liveness::Stopping),
                "late" => (None, down(0)),
                "down" => (None, down(299)),
                "dead" => (None, down(300)),
                state => {
                    let name = format!("LEARNER_STATE_{}", state.to_uppercase());
                    (Some(LearnerState::from_str_name(&name).unwrap()), Liveness::Running)
                }
            };
            Observed {
                id,
                learner,
                liveness,
                is_retired: word.starts_with("retired-"),
                is_removed: word == "removed",
                ..swap_tests::voter(id)
            }
        };
        let members: Vec<_> = members.split(' ').zip(1..).map(member).collect();
        next_change(&members, Policy { target, ..swap_tests::POLICY })
    }

    #[test]
    fn promotes_standbys_up_to_target() {
        assert_eq!(decide("up up retired-standby standby", Some(3)), Some(Promote { id: 4 }));
        assert_eq!(decide("up up up standby", Some(3)), None);
        assert_eq!(decide("up up up standby", None), Some(Promote { id: 4 }));
        assert_eq!(decide("up up dead standby", Some(5)), Some(Promote { id: 4 }));
        // One of five nodes lost its disk while another one is down.
        assert_eq!(decide("up up up dead standby", None), Some(Promote { id: 5 }));
    }

    #[test]
    fn replaces_dead_voter_only_with_standby() {
        assert_eq!(decide("up up late standby", Some(3)), None);
        assert_eq!(decide("up up down standby standby", Some(3)), None);
        assert_eq!(decide("up up down standby", None), Some(Promote { id: 4 }));
        for target in [None, Some(3)] {
            assert_eq!(decide("up up dead standby", target), Some(Replace { old: 3, new: 4 }));
            let others = "up up dead manual read_replica catching_up disk_full wrong_master_key";
            assert_eq!(decide(others, target), None);
        }
    }

    #[test]
    fn completes_interrupted_replacement_after_voter_returns() {
        for target in [None, Some(3)] {
            assert_eq!(decide("up up removed standby", target), Some(Replace { old: 3, new: 4 }));
            assert_eq!(decide("up up removed", target), None);
        }
        assert_eq!(decide("up dead removed standby", Some(3)), Some(Replace { old: 2, new: 4 }));
    }

    #[test]
    fn shrinks_only_to_target() {
        assert_eq!(decide("up up up dead dead", None), None);
        assert_eq!(decide("up up up dead dead", Some(5)), None);
        assert_eq!(decide("up up up stopping down", Some(3)), None);
        assert_eq!(decide("up up up dead standby", Some(3)), Some(Remove { id: 4 }));
        assert_eq!(decide("dead up up retired-up retired-up", Some(3)), None);
    }

    #[test]
    fn removes_retired_members_without_losing_quorum() {
        assert_eq!(decide("up retired-up retired-late", None), None);
        assert_eq!(decide("up up retired-down", None), Some(Remove { id: 3 }));
        assert_eq!(decide("up retired-stopping", Some(1)), Some(Remove { id: 2 }));
        assert_eq!(decide("up down retired-stopping", None), None);
    }
}
