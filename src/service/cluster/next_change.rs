//! Decides the next membership change. This module has no I/O and no clock.
//!
//! Moving a vote is cheap, so a standby takes it as soon as a voter stops or fails. Eviction costs a
//! node its data, so it waits much longer. A swap either gives the vote to a member with a better
//! verdict (see `llm_config_replica::fitness`), or strictly improves the spread across zones. Changes
//! therefore stop when faults stop.
//!
//! The removal of a running member never starts here. Nodes can disagree about the retired addresses
//! for a while, and an outdated list must not evict a node that has just joined.

use std::cmp::Reverse;
use std::time::Duration;

use llm_config_proto::internal::LearnerState;
use llm_config_replica::MemberChange;
use llm_config_replica::fitness::{Assessment, Verdict};

/// How long a retired member must be unreachable before it is removed.
const RETIRED_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a standby must be fit before it takes a working voter's vote. Without this wait, a
/// flapping zone would move a vote back and forth.
const STEADY_TIME: Duration = Duration::from_secs(30);
/// Evicting a standby is never urgent, so even a very short timeout leaves time for a restart.
const RESTART_TIME: Duration = Duration::from_secs(10);

/// What the leader knows about a member.
#[derive(Debug, Clone)]
pub(super) struct Observed {
    pub(super) id: u64,
    /// `None` for a voter.
    pub(super) learner: Option<LearnerState>,
    pub(super) assessment: Assessment,
    pub(super) is_retired: bool,
    /// Whether an interrupted change has marked the member as removed, which can't be undone.
    pub(super) is_removed: bool,
    pub(super) is_leader: bool,
    /// Whether the cluster has stored that this learner is a standby.
    pub(super) is_standby: bool,
    pub(super) zone: Option<String>,
}

impl Observed {
    fn verdict(&self) -> Verdict {
        self.assessment.verdict
    }

    /// Returns whether the member was told to stop, and hasn't exited yet.
    pub(super) fn is_stopping(&self) -> bool {
        self.assessment.is_stopping && self.verdict() != Verdict::Down
    }

    fn has_been_down(&self, time: Duration) -> bool {
        self.verdict() == Verdict::Down && self.assessment.down_for >= time
    }

    fn stays_available(&self) -> bool {
        self.verdict().is_available() && !self.is_retired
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

/// Counts the available votes in a member's zone. Returns `None` if the member has no zone.
fn votes_in_zone(members: &[Observed], member: &Observed) -> Option<usize> {
    let zone = member.zone.as_ref()?;
    let is_neighbor = |voter: &&Observed| voter.zone.as_ref() == Some(zone);
    Some(voters(members).filter(is_neighbor).filter(|voter| voter.stays_available()).count())
}

/// Ranks a learner for a promotion, lowest first: a zone without votes, no zone, then fuller zones.
fn crowding(members: &[Observed], learner: &Observed) -> (usize, bool) {
    (votes_in_zone(members, learner).unwrap_or(0), learner.zone.is_none())
}

fn remove_retired(members: &[Observed]) -> Option<MemberChange> {
    let keeps_running =
        |voter: &&Observed| voter.verdict().stores_entries() && !voter.is_stopping();
    let is_removable = |member: &&Observed| {
        // A stopping leader's own list of addresses may be outdated, so its successor decides.
        if member.is_stopping() && !member.is_leader {
            let others = voters(members).filter(|voter| voter.id != member.id);
            return voters(members).filter(keeps_running).count() * 2 > others.count();
        }
        // Removing a member that is down can't cost the cluster its quorum.
        member.has_been_down(RETIRED_TIMEOUT)
    };
    let member = members.iter().filter(|member| member.is_retired).rfind(is_removable)?;
    Some(MemberChange::Remove { id: member.id })
}

/// Promotes learners while there is room, and replaces or removes dead voters.
fn reach_target(members: &[Observed], policy: Policy) -> Option<MemberChange> {
    let Policy { target, dead_voter_timeout, .. } = policy;
    let dead =
        voters(members).filter(|voter| voter.is_removed || voter.has_been_down(dead_voter_timeout));
    let dead = dead.max_by_key(|voter| voter.assessment.down_for).map(|voter| voter.id);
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
    // A swap and an eviction need a marked standby. A cluster has none without a target.
    dead.map(|old| MemberChange::Replace { old, new })
}

/// Moves the vote of a voter that is stopping or has failed to a standby with a better verdict.
fn relieve_voter(members: &[Observed], policy: Policy) -> Option<MemberChange> {
    // The standby stores entries too, so this check covers both majorities of the joint consensus.
    let storing = voters(members).filter(|voter| voter.verdict().stores_entries()).count();
    if storing * 2 <= voters(members).count() {
        return None;
    }
    let rank = |standby: &&Observed| (Reverse(standby.verdict()), crowding(members, standby));
    let new = successors(members).min_by_key(rank)?;
    // A stopping voter comes first, because it only waits for a few seconds. It is likely to return,
    // so the standby must be as good as it will be then.
    if let Some(old) = voters(members).find(|voter| voter.is_stopping())
        && new.verdict() == Verdict::Fit
    {
        return Some(MemberChange::Swap { old: old.id, new: new.id });
    }
    let is_overdue = |voter: &&Observed| {
        voter.verdict().has_failed() && voter.assessment.failed_for >= policy.swap_delay
    };
    let urgency = |voter: &&Observed| (Reverse(voter.verdict()), voter.assessment.failed_for);
    let old = voters(members).filter(is_overdue).max_by_key(urgency)?;
    Some(MemberChange::Swap { old: old.id, new: new.id })
}

/// Moves a vote from the fullest zone to the emptiest one.
fn spread_votes(members: &[Observed]) -> Option<MemberChange> {
    // A voter that is in trouble may need the standby soon.
    if !voters(members).all(Observed::stays_available) {
        return None;
    }
    let with_votes = |member| Some((votes_in_zone(members, member)?, member));
    let steady = successors(members).filter(|standby| standby.assessment.fit_for >= STEADY_TIME);
    let (fewest, new) = steady.filter_map(with_votes).min_by_key(|(votes, _)| *votes)?;
    // A crowded zone always has a follower, so no election is needed.
    let followers = voters(members).filter(|voter| !voter.is_leader);
    let (most, old) = followers.filter_map(with_votes).max_by_key(|(votes, _)| *votes)?;
    // With a difference of one, the two zones would only trade places.
    (most >= fewest + 2).then_some(MemberChange::Swap { old: old.id, new: new.id })
}

fn evict_standby(members: &[Observed], policy: Policy) -> Option<MemberChange> {
    let timeout = policy.dead_voter_timeout.max(RESTART_TIME);
    let standby =
        members.iter().find(|member| member.is_standby && member.has_been_down(timeout))?;
    Some(MemberChange::Remove { id: standby.id })
}

#[cfg(test)]
mod pair_tests;
#[cfg(test)]
mod swap_tests;

#[cfg(test)]
mod tests {
    use MemberChange::{Promote, Remove, Replace};

    use super::swap_tests::assessment;
    use super::*;

    /// Parses one word for each member. The prefix `retired-` lists the member's address as retired.
    fn decide(members: &str, target: Option<u32>) -> Option<MemberChange> {
        let down = |seconds| assessment(Verdict::Down, seconds);
        let fit = assessment(Verdict::Fit, 0);
        let member = |(word, id): (&str, u64)| {
            let (learner, assessment) = match word.trim_start_matches("retired-") {
                "up" | "removed" => (None, fit),
                "stopping" => (None, assessment(Verdict::Stopping, 0)),
                "late" => (None, down(0)),
                "down" => (None, down(299)),
                "dead" => (None, down(300)),
                state => {
                    let name = format!("LEARNER_STATE_{}", state.to_uppercase());
                    (Some(LearnerState::from_str_name(&name).unwrap()), fit)
                }
            };
            Observed {
                id,
                learner,
                assessment,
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
