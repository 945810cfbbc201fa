//! Decides the next membership change. This module has no I/O and no clock.
//!
//! The removal of a running member never starts here. Nodes can disagree about the retired addresses
//! for a while, and an outdated list must not evict a node that has just joined.

use std::time::Duration;

use llm_config_proto::internal::LearnerState;
use llm_config_replica::MemberChange;

/// How long a retired member must be unreachable before it is removed.
const RETIRED_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Liveness {
    Running,
    Stopping,
    DownFor(Duration),
}

/// What the leader knows about a member.
#[derive(Debug, Clone, Copy)]
pub(super) struct Observed {
    pub(super) id: u64,
    /// `None` for a voter.
    pub(super) learner: Option<LearnerState>,
    pub(super) liveness: Liveness,
    pub(super) is_retired: bool,
    /// Whether an interrupted change has marked the member as removed, which can't be undone.
    pub(super) is_removed: bool,
}

pub(super) fn next_change(
    members: &[Observed],
    target: Option<u32>,
    dead_voter_timeout: Duration,
) -> Option<MemberChange> {
    let voters = || members.iter().filter(|member| member.learner.is_none());
    let is_running = |member: &&Observed| member.liveness == Liveness::Running;
    let is_removable = |member: &&Observed| match member.liveness {
        Liveness::Running => false,
        Liveness::Stopping => {
            let others = voters().filter(|voter| voter.id != member.id);
            voters().filter(is_running).count() * 2 > others.count()
        }
        // Removing a member that is down can't cost the cluster its quorum.
        Liveness::DownFor(time) => time >= RETIRED_TIMEOUT,
    };
    if let Some(member) = members.iter().filter(|member| member.is_retired).rfind(is_removable) {
        return Some(MemberChange::Remove { id: member.id });
    }
    let dead = voters().filter(|voter| {
        voter.is_removed || voter.liveness >= Liveness::DownFor(dead_voter_timeout)
    });
    let dead = dead.max_by_key(|voter| voter.liveness).map(|voter| voter.id);
    let staying = voters().filter(|voter| !voter.is_retired).count();
    if target.is_some_and(|target| staying > target as usize) {
        return dead.map(|id| MemberChange::Remove { id });
    }
    let standbys = members.iter().filter(|member| member.learner == Some(LearnerState::Standby));
    let new = standbys.min_by_key(|member| member.is_retired)?.id;
    let has_room = match target {
        Some(target) => voters().count() < target as usize,
        // Adding to an even number of voters doesn't enlarge the quorum.
        None => dead.is_none() || voters().count().is_multiple_of(2),
    };
    match has_room {
        true => Some(MemberChange::Promote { id: new }),
        false => dead.map(|old| MemberChange::Replace { old, new }),
    }
}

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
            }
        };
        let members: Vec<_> = members.split(' ').zip(1..).map(member).collect();
        next_change(&members, target, Duration::from_secs(300))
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
