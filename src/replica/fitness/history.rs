//! Remembers each member's recent failures. This module has no I/O, and the caller supplies the time.

use std::collections::BTreeMap;
use std::time::Duration;

use super::verdict::failing_links;
use super::{Evidence, Members, Verdict, judge};

/// How long a member must work after a failure, in link timeouts. A node that fails less often than
/// this either returns before a client gives up, or loses its vote for a single outage.
const RECOVERY_TIMEOUTS: u32 = 5;

/// A member's verdict, and how long it has applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Assessment {
    pub verdict: Verdict,
    /// Whether the member was told to stop. A worse verdict can hide that.
    pub is_stopping: bool,
    /// The time from the start of the member's current series of failures to the latest one.
    pub failed_for: Duration,
    pub down_for: Duration,
    pub fit_for: Duration,
}

#[derive(Debug, Clone)]
pub struct History {
    link_timeout: Duration,
    members: BTreeMap<u64, Record>,
    /// How long each link has been failing.
    links: BTreeMap<(u64, u64), Duration>,
}

#[derive(Debug, Clone, Default)]
struct Record {
    phase: Phase,
    failures: Option<Series>,
    /// A full member needs no time to recover, because it must clear its limit by a margin.
    full_for: Duration,
    down_for: Duration,
    fit_for: Duration,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// The member hasn't been seen yet, or has announced its exit. Its absence is no failure.
    #[default]
    Away,
    /// The member has returned. The time that it needs to catch up is no failure.
    Starting,
    Running,
}

/// Failures that follow each other within the recovery time.
#[derive(Debug, Clone, Copy, Default)]
struct Series {
    age: Duration,
    /// The age at the latest failure.
    failed_for: Duration,
}

impl History {
    /// Creates a history in which a link is broken once it has failed for `link_timeout`.
    #[must_use]
    pub fn new(link_timeout: Duration) -> Self {
        Self { link_timeout, members: BTreeMap::new(), links: BTreeMap::new() }
    }

    /// Records that `members` has been true for another `elapsed`. Returns the running members that
    /// have just failed, with their verdicts.
    pub fn tick(&mut self, members: &Members, elapsed: Duration) -> Vec<(u64, Verdict)> {
        // A node that reaches no majority may be the one that is cut off. Something has failed, but
        // that time must not count toward another member's swap or eviction.
        let voters = || members.values().filter(|member| member.seat.votes());
        let has_majority = voters().filter(|voter| voter.responds).count() * 2 > voters().count();
        let elapsed = if has_majority { elapsed } else { Duration::ZERO };

        let age = |link| self.links.get(&link).copied().unwrap_or_default() + elapsed;
        self.links = failing_links(members).into_iter().map(|link| (link, age(link))).collect();

        self.members.retain(|id, _| members.contains_key(id));
        let recovery_time = self.link_timeout * RECOVERY_TIMEOUTS;
        let mut new_failures = Vec::new();
        for (id, verdict) in judge(members, self) {
            let record = self.members.entry(id).or_default();
            record.update_phase(&members[&id], verdict);
            let was_working = record.phase == Phase::Running && record.failures.is_none();
            record.update_timers(verdict, elapsed, recovery_time);
            if was_working && record.failures.is_some() {
                new_failures.push((id, verdict));
            }
        }
        new_failures
    }

    /// Returns each member's verdict and timers.
    #[must_use]
    pub fn assess(&self, members: &Members) -> BTreeMap<u64, Assessment> {
        let assess = |(id, verdict): (u64, Verdict)| {
            let record = self.members.get(&id).cloned().unwrap_or_default();
            let failed_for = record.failures.unwrap_or_default().failed_for.max(record.full_for);
            let Record { down_for, fit_for, .. } = record;
            let is_stopping = members[&id].is_stopping;
            (id, Assessment { verdict, is_stopping, failed_for, down_for, fit_for })
        };
        judge(members, self).into_iter().map(assess).collect()
    }

    pub(super) fn has_failed_recently(&self, id: u64) -> bool {
        let record = self.members.get(&id);
        record.is_some_and(|record| record.failures.is_some() && record.phase != Phase::Away)
    }

    pub(super) fn is_broken(&self, link: (u64, u64)) -> bool {
        self.links.get(&link).is_some_and(|age| *age >= self.link_timeout)
    }

    pub(super) fn broken_links(&self) -> impl Iterator<Item = (u64, u64)> {
        self.links.keys().copied().filter(|link| self.is_broken(*link))
    }
}

impl Record {
    fn update_phase(&mut self, member: &Evidence, verdict: Verdict) {
        if member.is_stopping {
            // A restart doesn't erase a failure, because the fault may still be there.
            if self.failures.is_none() {
                self.phase = Phase::Away;
            }
            return;
        }
        if self.phase == Phase::Away && member.responds {
            self.phase = Phase::Starting;
            self.failures = None;
        }
        if self.phase == Phase::Starting && verdict == Verdict::Recovering && member.is_current {
            self.failures = None;
        }
        if verdict.is_dependable() {
            self.phase = Phase::Running;
        }
    }

    fn update_timers(&mut self, verdict: Verdict, elapsed: Duration, recovery_time: Duration) {
        let extend =
            |time: Duration, applies| if applies { time + elapsed } else { Duration::ZERO };
        let is_full = matches!(verdict, Verdict::DiskFull | Verdict::QuotaFull);
        self.full_for = extend(self.full_for, is_full);
        self.down_for = extend(self.down_for, verdict == Verdict::Down);
        self.fit_for = extend(self.fit_for, verdict == Verdict::Fit);

        if verdict < Verdict::Recovering && !is_full {
            let series = self.failures.get_or_insert_default();
            series.age += elapsed;
            series.failed_for = series.age;
        } else if let Some(series) = &mut self.failures {
            series.age += elapsed;
            if series.age - series.failed_for >= recovery_time {
                self.failures = None;
            }
        }
    }
}
