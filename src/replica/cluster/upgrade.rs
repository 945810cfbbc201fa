//! Tracks whether the cluster can switch to this release's format, and when it does so by itself.
//!
//! Until an upgrade is finalized, the previous release can read everything on disk. The timer is
//! therefore neither stored nor replicated. Each node counts the time during which every member
//! responded with the new release, and shares that count in its ping responses. A restarted node
//! continues from its peers' counts, and a member with an older release resets them. If all nodes stop
//! together, the timer starts over, because an older release could have run in the meantime.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use llm_config_domain::COMMAND_FORMAT;
use llm_config_proto::internal::identify_reply::StopState;
use llm_config_proto::internal::{IdentifyReply, UpgradeTimer};

/// Rounds that are further apart than this don't count, because the node saw nothing in between.
const ROUND_GAP: Duration = Duration::from_secs(10);

/// Each peer's ping response, or `None` if it didn't respond.
pub(crate) type Replies<'r> = BTreeMap<u64, Option<&'r IdentifyReply>>;

/// A node's view of an upgrade.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UpgradeStatus {
    /// The command format that the cluster uses.
    pub active_format: u8,
    /// The members that prevent finalization, each with the reason.
    pub blockers: Vec<String>,
    /// The time until automatic finalization, or `None` if the timer is off or paused.
    pub finalize_in: Option<Duration>,
}

impl UpgradeStatus {
    /// Returns whether the cluster uses this release's newest format.
    #[must_use]
    pub fn is_finalized(&self) -> bool {
        self.active_format >= COMMAND_FORMAT
    }
}

#[derive(Debug)]
pub(crate) struct Upgrade {
    delay: Option<Duration>,
    /// How long every member has run this release, or `None` until the peers have reported theirs.
    elapsed: Option<Duration>,
    /// The time of the previous round, if it had no blockers.
    last_round: Option<Instant>,
    blockers: Vec<String>,
    finalize_in: Option<Duration>,
}

impl Upgrade {
    pub(crate) fn new(delay: Option<Duration>) -> Self {
        let blockers = vec!["this node has not contacted the other members yet".into()];
        Self { delay, elapsed: None, last_round: None, blockers, finalize_in: None }
    }

    /// Records a round of pings.
    pub(crate) fn observe(&mut self, replies: &Replies<'_>, now: Instant) {
        let responses = || replies.values().flatten();
        let timers = || responses().filter_map(|reply| reply.upgrade_timer);
        let lowest = timers().filter_map(|timer| timer.elapsed_ms).min().map(Duration::from_millis);
        self.elapsed = self.elapsed.or(lowest);
        if responses().any(|reply| reply.command_format < COMMAND_FORMAT.into()) {
            self.elapsed = Some(Duration::ZERO);
        }
        self.blockers = blockers(replies);
        if !self.blockers.is_empty() {
            (self.last_round, self.finalize_in) = (None, None);
            return;
        }
        let gap =
            self.last_round.replace(now).map(|last| now - last).filter(|gap| *gap <= ROUND_GAP);
        let own = *self.elapsed.insert(self.elapsed.unwrap_or_default() + gap.unwrap_or_default());
        // Use the most cautious member's delay and count, so that it doesn't matter which one leads.
        let delay = self.delay.and_then(|own| {
            timers().try_fold(own, |longest, timer| {
                Some(longest.max(Duration::from_millis(timer.delay_ms?)))
            })
        });
        self.finalize_in = delay.map(|delay| delay.saturating_sub(lowest.unwrap_or(own).min(own)));
    }

    pub(crate) fn timer(&self) -> UpgradeTimer {
        let millis = |time: Duration| time.as_millis().try_into().unwrap_or(u64::MAX);
        UpgradeTimer { elapsed_ms: self.elapsed.map(millis), delay_ms: self.delay.map(millis) }
    }

    pub(crate) fn status(&self, active_format: u8) -> UpgradeStatus {
        let status = UpgradeStatus { active_format, ..UpgradeStatus::default() };
        match status.is_finalized() {
            true => status,
            false => UpgradeStatus {
                blockers: self.blockers.clone(),
                finalize_in: self.finalize_in,
                ..status
            },
        }
    }
}

pub(crate) fn blockers(replies: &Replies<'_>) -> Vec<String> {
    let blocker = |(id, reply): (&u64, &Option<&IdentifyReply>)| {
        let reason = match reply {
            None => "is unreachable",
            Some(reply) if reply.command_format < COMMAND_FORMAT.into() => "runs an older release",
            // The node may be about to start again with the previous release.
            Some(reply) if reply.stop_state() != StopState::Running => "is stopping",
            Some(reply) if reply.disk_stalled => "has a stalled disk",
            Some(_) => return None,
        };
        Some(format!("node {id} {reason}"))
    };
    replies.iter().filter_map(blocker).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Option<Duration> = Some(Duration::from_secs(100));

    fn peer(format: u8, elapsed_s: u64, delay_s: Option<u64>) -> IdentifyReply {
        let timer = UpgradeTimer {
            elapsed_ms: Some(elapsed_s * 1_000),
            delay_ms: delay_s.map(|s| s * 1_000),
        };
        IdentifyReply {
            command_format: format.into(),
            upgrade_timer: Some(timer),
            ..Default::default()
        }
    }

    #[test]
    fn timer_counts_only_while_every_member_runs_this_release() {
        let (mut upgrade, start) = (Upgrade::new(DELAY), Instant::now());
        let current = |elapsed_s, delay_s| Some(peer(COMMAND_FORMAT, elapsed_s, delay_s));
        for (case, time_s, reply, remaining_s) in [
            ("continues after a restart", 0, current(60, Some(100)), Some(40)),
            ("counts", 5, current(99, Some(100)), Some(35)),
            ("pauses", 6, None, None),
            ("resumes", 10, current(99, Some(100)), Some(35)),
            ("ignores a suspension", 900, current(99, Some(100)), Some(35)),
            ("uses the longest delay", 900, current(99, Some(200)), Some(135)),
            ("uses the lowest count", 900, current(1, Some(1)), Some(99)),
            ("is off on one member", 900, current(99, None), None),
            ("sees a downgrade", 901, Some(peer(COMMAND_FORMAT - 1, 0, None)), None),
            ("starts over", 902, current(99, Some(100)), Some(100)),
        ] {
            upgrade.observe(&[(2, reply.as_ref())].into(), start + Duration::from_secs(time_s));
            assert_eq!(
                upgrade.status(COMMAND_FORMAT - 1).finalize_in,
                remaining_s.map(Duration::from_secs),
                "{case}"
            );
        }
    }
}
