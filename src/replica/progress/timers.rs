//! Measures how long work has been pending without progress. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::WriteStall;
use crate::peers::voters::Voters;

/// How many timeouts slow progress can excuse. A transfer that keeps restarting also moves bytes.
const SLOW_TIMEOUTS: u32 = 20;

/// A node's log positions at one tick.
#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    pub(super) applied: u64,
    /// The last committed entry in this node's own log.
    pub(super) committed: u64,
    /// The last entry that any node is known to have applied.
    pub(super) cluster_applied: u64,
    pub(super) is_behind: bool,
    /// A counter that changes while entries or a snapshot arrive.
    pub(super) received: u64,
    pub(super) staleness: Option<Duration>,
    pub(super) leadership: Option<Leadership>,
}

impl Observation {
    fn is_missing_writes(&self) -> bool {
        self.applied < self.cluster_applied
    }
}

#[derive(Debug, Clone)]
pub(super) struct Leadership {
    pub(super) term: u64,
    pub(super) last_log: u64,
    /// Whether writes are waiting to enter the log.
    pub(super) holds_writes: bool,
    pub(super) voters: Voters,
    /// All members, including the leader.
    pub(super) followers: BTreeMap<u64, Follower>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Follower {
    pub(super) is_running: bool,
    pub(super) matched: u64,
    /// A counter that changes while the member works. `None` until the member has reported one.
    pub(super) activity: Option<u64>,
}

/// The state of a leader's writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Writes {
    /// An entry was just applied, or none is pending.
    Completing,
    Pending,
    Stuck(WriteStall),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Findings {
    /// Whether the node must apply everything that others have applied before it is ready.
    pub(super) must_catch_up: bool,
    /// How long the node has been behind, once that exceeds the timeout.
    pub(super) behind_for: Option<Duration>,
    pub(super) is_apply_stuck: bool,
    /// `None` unless the node is the leader.
    pub(super) writes: Option<Writes>,
}

/// The time for which a condition has been true at every tick.
#[derive(Debug, Default)]
struct Streak(Duration);

impl Streak {
    fn update(&mut self, condition: bool, tick: Duration) -> Duration {
        self.0 = if condition { self.0 + tick } else { Duration::ZERO };
        self.0
    }
}

/// A leader's wait for its next applied entry.
#[derive(Debug)]
struct Wait {
    term: u64,
    /// The last entry when the wait started. Entries of earlier terms can't commit without it.
    index: u64,
    duration: Duration,
    /// Each member's last activity counter, and how long it has been unchanged.
    activity: BTreeMap<u64, (Option<u64>, Streak)>,
}

#[derive(Debug, Default)]
pub(super) struct Timers {
    tick: Duration,
    applied: u64,
    received: u64,
    not_applying: Streak,
    not_receiving: Streak,
    not_catching_up: Streak,
    behind: Streak,
    wait: Option<Wait>,
}

impl Timers {
    pub(super) fn new(tick: Duration) -> Self {
        Self { tick, ..Self::default() }
    }

    pub(super) fn tick(&mut self, observed: Observation, timeout: Duration) -> Findings {
        let has_applied = observed.applied != self.applied;
        let has_received = observed.received != self.received;
        self.applied = observed.applied;
        self.received = observed.received;

        self.not_applying.update(observed.applied < observed.committed && !has_applied, self.tick);
        self.not_receiving.update(!has_received, self.tick);
        self.not_catching_up.update(observed.is_missing_writes() && !has_applied, self.tick);

        let must_catch_up = self.must_catch_up(&observed, timeout);
        self.behind.update(must_catch_up || observed.is_behind, self.tick);
        if must_catch_up {
            // Include the time that it took to notice.
            self.behind.0 = self.behind.0.max(self.not_catching_up.0);
        }
        let behind_for = Some(self.behind.0).filter(|duration| *duration >= timeout);

        let is_apply_stuck = self.not_applying.0 >= timeout;
        let previous_wait = self.wait.take();
        let writes = observed.leadership.map(|leadership| {
            let is_idle = leadership.last_log <= observed.applied && !leadership.holds_writes;
            if has_applied || is_idle {
                Writes::Completing
            } else if is_apply_stuck {
                Writes::Stuck(WriteStall::Apply)
            } else {
                self.await_replication(previous_wait, &leadership, timeout)
            }
        });
        Findings { must_catch_up, behind_for, is_apply_stuck, writes }
    }

    /// Every node misses the newest writes for a moment. Returns whether this one has missed them
    /// for too long.
    fn must_catch_up(&self, observed: &Observation, timeout: Duration) -> bool {
        if !observed.is_missing_writes() {
            return false;
        }
        // The node can't apply the entries that it already has, so more bytes don't help.
        if self.not_applying.0 >= timeout {
            return true;
        }
        // The missing entries aren't arriving.
        let waited = self.not_catching_up.0;
        if waited >= timeout && self.not_receiving.0 >= timeout {
            return true;
        }
        // The entries are arriving, but so slowly that reads are far out of date.
        let age = observed.staleness.unwrap_or_default().max(waited);
        if age >= timeout * SLOW_TIMEOUTS {
            return true;
        }
        // While a node is far behind, its target must move with the cluster.
        observed.is_behind && observed.staleness.is_none_or(|staleness| staleness > timeout)
    }

    fn await_replication(
        &mut self,
        previous: Option<Wait>,
        leadership: &Leadership,
        timeout: Duration,
    ) -> Writes {
        let same_term = previous.filter(|wait| wait.term == leadership.term);
        let wait = self.wait.insert(same_term.unwrap_or(Wait {
            term: leadership.term,
            index: leadership.last_log.max(self.applied + 1),
            duration: Duration::ZERO,
            activity: BTreeMap::new(),
        }));
        wait.duration += self.tick;
        let is_too_slow = wait.duration >= timeout * SLOW_TIMEOUTS;
        let mut working = BTreeSet::new();
        for (&id, follower) in &leadership.followers {
            let (activity, unchanged) = wait.activity.entry(id).or_default();
            let is_unchanged = std::mem::replace(activity, follower.activity) == follower.activity;
            let is_idle = unchanged.update(is_unchanged, self.tick) >= timeout;
            // A member that hasn't responded yet may be receiving a large entry.
            let may_be_receiving = !is_idle || follower.activity.is_none();
            let has_entry = follower.matched >= wait.index;
            if has_entry || (follower.is_running && may_be_receiving && !is_too_slow) {
                working.insert(id);
            }
        }
        if wait.duration < timeout || leadership.voters.is_majority(&working) {
            return Writes::Pending;
        }
        let voters = leadership.voters.0.iter().flatten().copied();
        Writes::Stuck(WriteStall::Replication(voters.filter(|id| !working.contains(id)).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_secs(1);
    const TIMEOUT: Duration = Duration::from_secs(3);

    /// Returns the first of 100 ticks whose findings match.
    fn first(observe: impl Fn(u64) -> Observation, matches: fn(&Findings) -> bool) -> Option<u64> {
        let mut timers = Timers::new(TICK);
        (1..=100).find(|tick| matches(&timers.tick(observe(*tick), TIMEOUT)))
    }

    fn first_behind(observe: impl Fn(u64) -> Observation) -> Option<u64> {
        first(observe, |findings| findings.must_catch_up)
    }

    fn first_stall(observe: impl Fn(u64) -> Observation) -> Option<u64> {
        first(observe, |findings| matches!(findings.writes, Some(Writes::Stuck(_))))
    }

    fn missing_one_write() -> Observation {
        Observation { cluster_applied: 1, ..Observation::default() }
    }

    /// Node 1 leads, and node 3 is idle.
    fn leader(last_log: u64, activity_of_2: Option<u64>) -> Observation {
        let follower = |matched, activity| Follower { is_running: true, matched, activity };
        let followers =
            [follower(last_log, None), follower(0, activity_of_2), follower(0, Some(0))];
        let followers = (1..).zip(followers).collect();
        let voters = Voters(vec![[1, 2, 3].into()]);
        let leadership =
            Some(Leadership { term: 1, last_log, holds_writes: false, voters, followers });
        Observation { leadership, ..Observation::default() }
    }

    #[test]
    fn idle_cluster_is_healthy() {
        assert_eq!(first_behind(|_| Observation::default()), None);
        assert_eq!(first_stall(|_| leader(0, Some(0))), None);
    }

    #[test]
    fn one_stuck_write_is_enough() {
        assert_eq!(first_behind(|_| missing_one_write()), Some(3));
        assert_eq!(first_stall(|_| leader(1, Some(0))), Some(4));
    }

    #[test]
    fn write_that_never_enters_the_log_is_stuck() {
        let mut holding = leader(0, Some(0));
        holding.leadership.as_mut().unwrap().holds_writes = true;
        assert_eq!(first_stall(|_| holding.clone()), Some(4));
    }

    #[test]
    fn received_bytes_are_progress_for_a_limited_time() {
        let receiving = |received| Observation { received, ..missing_one_write() };
        assert_eq!(first_behind(receiving), Some(60));
        assert_eq!(first_stall(|tick| leader(1, Some(tick))), Some(60));
        assert_eq!(first_stall(|_| leader(1, None)), Some(60), "node 2 hasn't responded yet");
    }

    #[test]
    fn received_bytes_do_not_hide_a_stuck_apply() {
        let follower = |received| Observation { received, committed: 1, ..missing_one_write() };
        assert_eq!(first_behind(follower), Some(3));
        let leader = |tick| Observation { committed: 1, ..leader(1, Some(tick)) };
        assert_eq!(first_stall(leader), Some(3));
    }

    #[test]
    fn stall_of_every_node_leaves_no_node_behind() {
        assert_eq!(first_behind(|_| Observation { committed: 1, ..Observation::default() }), None);
    }

    #[test]
    fn lag_is_measured_in_time() {
        let trailing = |applied, seconds| Observation {
            applied,
            cluster_applied: applied + 50_000,
            staleness: Some(Duration::from_secs(seconds)),
            ..Observation::default()
        };
        assert_eq!(first_behind(|tick| trailing(tick, 1)), None);
        assert_eq!(first_behind(|tick| trailing(tick, tick)), Some(60));
    }
}
