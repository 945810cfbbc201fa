//! Tracks cluster time, which is the wall-clock time that a majority of members agree on.
//!
//! Members exchange wall-clock readings in every ping. Between pings, readings are extrapolated
//! using the monotonic clock, so stepping the local wall clock affects neither cluster time nor the
//! readings of peer clocks.
//!
//! A jump in cluster time expires audit records and idempotency keys, which can't be undone. An old
//! reading may come from a clock that has since been corrected, so a jump only counts once a
//! majority confirms it in a later round of pings. For the same reason, a node that hasn't seen a
//! majority since it started uses the earliest plausible clock, which need not be its own. It can win
//! an election before a round of pings ends, so vote responses also carry a reading.
//!
//! A clock is plausible unless it is behind the log, so that guess is only as good as the node's copy
//! of the log. The time is *settled* once a majority has agreed, or once the node has compared clocks
//! after replaying its log. Until then, the service postpones decisions that depend on the time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::platform::wall_clock_ms;

/// Two clocks agree if they differ by less than this. NTP keeps clocks much closer, but a ping
/// response can take up to a second.
const AGREE_MS: u64 = 5_000;

#[derive(Default)]
pub(crate) struct Clocks {
    state: Mutex<State>,
    published: ClusterClock,
}

/// A handle for reading cluster time. Clones share the estimate, and reading it takes no lock.
///
/// The time is not monotonic. Each round of pings can adjust it slightly, and it follows a majority
/// of clocks that step back. Use [`Instant`] to measure durations.
#[derive(Debug, Clone, Default)]
pub struct ClusterClock(Arc<Published>);

#[derive(Debug, Default)]
struct Published {
    estimate: ArcSwap<Estimate>,
    updated: Notify,
}

#[derive(Debug, Default)]
struct Estimate {
    /// `None` until this node has compared clocks for the first time.
    reading: Option<Reading>,
    is_agreed: bool,
    is_settled: bool,
}

impl ClusterClock {
    /// Returns the cluster time in milliseconds since the Unix epoch.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        let reading = self.0.estimate.load().reading;
        reading.map_or_else(wall_clock_ms, |reading| reading.at_instant(Instant::now()))
    }

    /// Returns whether a majority of clocks has agreed since this node started. If not, the time is a
    /// guess, and must not decide anything that can't be undone.
    #[must_use]
    pub fn is_agreed(&self) -> bool {
        self.0.estimate.load().is_agreed
    }

    /// Returns whether this node has used all the evidence that it can get. If not, the node is
    /// starting, and the time may still come from its own clock.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.0.estimate.load().is_settled
    }

    /// Waits until [`Self::is_settled`] returns true.
    pub async fn settled(&self) {
        loop {
            let updated = self.0.updated.notified();
            if self.is_settled() {
                return;
            }
            updated.await;
        }
    }

    fn publish(&self, estimate: Estimate) {
        self.0.estimate.store(Arc::new(estimate));
        self.0.updated.notify_waiters();
    }
}

/// A wall-clock reading and the monotonic instant at which it was taken.
#[derive(Debug, Clone, Copy)]
struct Reading {
    ms: u64,
    at: Instant,
}

impl Reading {
    fn of_local_clock() -> Self {
        Self { ms: wall_clock_ms(), at: Instant::now() }
    }

    /// Extrapolates the reading to `now`, assuming that the clock has not been stepped.
    fn at_instant(self, now: Instant) -> u64 {
        let age = now.saturating_duration_since(self.at);
        self.ms + u64::try_from(age.as_millis()).unwrap_or_default()
    }

    fn ahead_of(self, other: Self) -> i64 {
        self.ms.cast_signed().wrapping_sub(other.at_instant(self.at).cast_signed())
    }
}

/// The evidence for the current cluster time.
#[derive(Default, Clone, Copy, PartialEq)]
enum Basis {
    /// No majority has agreed since this node started.
    #[default]
    Guess,
    Majority,
    /// A majority appears to have jumped. The previous time applies until that is confirmed.
    UnconfirmedJump,
}

#[derive(Default)]
struct State {
    /// The latest reading of each peer's clock.
    others: BTreeMap<u64, Reading>,
    cluster: Option<Reading>,
    basis: Basis,
    /// The latest timestamp that this node has found in its log.
    log_time_ms: u64,
    /// When this node first saw `log_time_ms`.
    log_seen_at: Option<Instant>,
    /// Whether the last comparison had all the evidence that this node can get.
    is_guess_settled: bool,
    /// How far the local clock is ahead of cluster time, in milliseconds, or 0 if they agree.
    ahead_ms: i64,
}

impl Clocks {
    /// Records the timestamp of a log entry, which the correct time can't be behind.
    pub(crate) fn record_log_time(&self, time_ms: u64) {
        self.state.lock().record_log_time(Reading { ms: time_ms, at: Instant::now() });
    }

    /// Records whether the last comparison had all the evidence that this node can get.
    pub(crate) fn set_guess_settled(&self, is_settled: bool) {
        self.update(|state| state.is_guess_settled = is_settled);
    }

    /// Records the clock reading that node `id` returned for a request sent at `sent_at`.
    pub(crate) fn record(&self, id: u64, sent_at: Instant, clock_ms: u64) {
        let reading = Reading { ms: clock_ms, at: sent_at + sent_at.elapsed() / 2 };
        self.state.lock().others.insert(id, reading);
    }

    /// Records the clock reading in a vote response that has just arrived.
    pub(crate) fn record_vote(&self, clock_ms: u64) {
        self.update(|state| state.record_vote(Reading::of_local_clock(), clock_ms));
    }

    /// Compares the local clock with peer clocks, and updates cluster time.
    pub(crate) fn compare(&self, others: &BTreeSet<u64>) {
        self.update(|state| state.compare(others, Reading::of_local_clock()));
    }

    /// Returns whether a reading that has just arrived differs from the time that a majority agreed on.
    pub(crate) fn is_wrong(&self, clock_ms: u64) -> bool {
        self.published.is_agreed() && self.now_ms().abs_diff(clock_ms) >= AGREE_MS
    }

    /// Returns how far the local clock was ahead of cluster time at the last comparison.
    pub(crate) fn ahead_ms(&self) -> i64 {
        self.state.lock().ahead_ms
    }

    /// Returns the cluster time in milliseconds since the Unix epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        self.published.now_ms()
    }

    pub(crate) fn handle(&self) -> &ClusterClock {
        &self.published
    }

    /// Changes the state and publishes the new estimate. The lock keeps the estimates in order.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        self.published.publish(state.estimate());
        result
    }
}

impl State {
    fn record_log_time(&mut self, entry: Reading) {
        if entry.ms > self.log_time_ms {
            self.log_time_ms = entry.ms;
            self.log_seen_at = Some(entry.at);
        }
    }

    fn estimate(&self) -> Estimate {
        let is_agreed = self.basis != Basis::Guess;
        Estimate { reading: self.time(), is_agreed, is_settled: is_agreed || self.is_guess_settled }
    }

    /// Returns the cluster time. If even the best guess is behind the log, the time continues from
    /// the log instead, so that an expired token doesn't become valid again.
    fn time(&self) -> Option<Reading> {
        let cluster = self.cluster?;
        if self.basis == Basis::Guess
            && let Some(at) = self.log_seen_at
        {
            let log = Reading { ms: self.log_time_ms, at };
            if cluster.ahead_of(log) <= -AGREE_MS.cast_signed() {
                return Some(log);
            }
        }
        Some(cluster)
    }

    fn record_vote(&mut self, own: Reading, clock_ms: u64) {
        // The reading isn't corrected for the network delay, so it only replaces a clock that differs.
        if self.basis == Basis::Guess && own.ms.abs_diff(clock_ms) >= AGREE_MS {
            self.cluster = Some(self.guess(own, &[clock_ms]));
        }
    }

    fn compare(&mut self, others: &BTreeSet<u64>, own: Reading) {
        self.others.retain(|id, _| others.contains(id));
        let others_now = self.others.values().map(|reading| reading.at_instant(own.at));
        let clocks: Vec<u64> = std::iter::once(own.ms).chain(others_now).collect();
        let agreed = majority(others.len() + 1, &clocks).map(|ms| Reading { ms, ..own });
        match agreed {
            Some(agreed) if self.basis == Basis::Majority && self.is_jump(agreed) => {
                self.basis = Basis::UnconfirmedJump;
            }
            Some(agreed) => {
                self.cluster = Some(agreed);
                self.basis = Basis::Majority;
            }
            None if self.basis == Basis::Guess => self.cluster = Some(self.guess(own, &clocks)),
            // Without a majority, keep extrapolating the previous cluster time.
            None => {}
        }
        // The next majority can move cluster time, so all of its readings must be new.
        if self.basis != Basis::Majority {
            self.others.clear();
        }
        // Report the offset even without a majority, or clocks that all differ would raise no alert.
        let ahead_ms = self.time().map_or(0, |cluster| own.ahead_of(cluster));
        self.ahead_ms = if ahead_ms.unsigned_abs() < AGREE_MS { 0 } else { ahead_ms };
    }

    /// Returns the earliest of `clocks` and the previous guess, because a time that is too late
    /// expires records. A clock that is behind the log is also wrong, so it doesn't count.
    fn guess(&self, own: Reading, clocks: &[u64]) -> Reading {
        let previous_ms = self.cluster.unwrap_or(own).at_instant(own.at);
        let candidates = clocks.iter().copied().chain([previous_ms]);
        let plausible = candidates.filter(|ms| ms.saturating_add(AGREE_MS) > self.log_time_ms);
        Reading { ms: plausible.min().unwrap_or(previous_ms), ..own }
    }

    fn is_jump(&self, agreed: Reading) -> bool {
        self.cluster.is_some_and(|cluster| agreed.ahead_of(cluster).unsigned_abs() >= AGREE_MS)
    }
}

/// Returns the first clock reading that a majority of members agree with.
fn majority(members: usize, clocks: &[u64]) -> Option<u64> {
    let agree = |ms: u64| clocks.iter().filter(|other| ms.abs_diff(**other) < AGREE_MS).count();
    clocks.iter().copied().find(|ms| agree(*ms) > members / 2)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;

    use super::*;

    const NOW: u64 = 1_700_000_000_000;
    const HOUR: u64 = 3_600_000;

    #[test]
    fn majority_overrides_skewed_clock() {
        let (early, late) = (NOW - HOUR, NOW + HOUR);
        for (members, others, expected) in [
            (1, &[][..], Some(NOW)),
            (3, &[NOW + 12, NOW - 7], Some(NOW)),
            (3, &[early, early + 40], Some(early)),
            (3, &[late, late], Some(late)),
            (3, &[NOW, late], Some(NOW)),
            // With only two clocks, it is impossible to determine which one is wrong.
            (2, &[late], None),
            (3, &[late], None),
            (3, &[late, early], None),
            (5, &[late, late, NOW, NOW], Some(NOW)),
            (5, &[late, late, late], Some(late)),
            (5, &[late, late], None),
        ] {
            let clocks: Vec<u64> = std::iter::once(NOW).chain(others.iter().copied()).collect();
            assert_eq!(majority(members, &clocks), expected, "{members}: {others:?}");
        }
    }

    #[test]
    fn cluster_time_follows_majority() {
        let clocks = Clocks::default();
        let (local_ms, sent_at) = (wall_clock_ms(), Instant::now());
        assert!(clocks.now_ms() >= local_ms);
        for id in [2, 3] {
            clocks.record(id, sent_at, local_ms - HOUR);
        }
        clocks.compare(&BTreeSet::from([2, 3]));
        assert!(clocks.ahead_ms() > 3_590_000 && clocks.is_wrong(local_ms));
        assert!(clocks.now_ms() < local_ms - 3_590_000);
    }

    #[test]
    fn ignores_clock_jump_while_peers_are_unreachable() {
        let (start, members) = (Instant::now(), BTreeSet::from([2, 3]));
        let reading = |seconds: u64, ahead_ms| Reading {
            ms: NOW + seconds * 1000 + ahead_ms,
            at: start + Duration::from_secs(seconds),
        };
        let time = |state: &State, seconds| {
            state.cluster.unwrap().at_instant(start + Duration::from_secs(seconds))
        };
        let mut state = State::default();
        for id in [2, 3] {
            state.others.insert(id, reading(0, 0));
        }
        state.compare(&members, reading(0, 0));
        assert_eq!(state.ahead_ms, 0);
        // Node 3 is down, and the local clock jumps after node 2 responds.
        state.others.insert(2, reading(60, 0));
        state.compare(&members, reading(61, HOUR));
        assert_eq!(state.ahead_ms, HOUR.cast_signed());
        assert_eq!(time(&state, 62), NOW + 62_000);
        // Nodes 2 and 3 were replaced, and the new members have not responded yet.
        state.compare(&BTreeSet::from([4, 5]), reading(63, HOUR));
        assert_eq!(time(&state, 64), NOW + 64_000);
    }

    /// Compares the clocks of a three-node cluster `seconds` after `start`. Each clock is an offset
    /// from the correct time, and a peer that is not in `responses` didn't respond. Returns the
    /// offset of cluster time.
    fn ping_round(
        state: &mut State,
        start: Instant,
        seconds: u64,
        own_offset_ms: i64,
        responses: &[(u64, i64)],
    ) -> i64 {
        let at = start + Duration::from_secs(seconds);
        let correct_ms = NOW + seconds * 1000;
        let reading = |offset_ms| Reading { ms: correct_ms.saturating_add_signed(offset_ms), at };
        for (id, offset_ms) in responses {
            state.others.insert(*id, reading(*offset_ms));
        }
        state.compare(&BTreeSet::from([2, 3]), reading(own_offset_ms));
        state.cluster.unwrap().at_instant(at).cast_signed() - correct_ms.cast_signed()
    }

    #[test]
    fn old_reading_of_a_skewed_clock_does_not_move_cluster_time() {
        for skew in [HOUR.cast_signed(), -HOUR.cast_signed()] {
            let start = Instant::now();
            let mut state = State::default();
            assert_eq!(ping_round(&mut state, start, 0, 0, &[(2, skew), (3, 0)]), 0);
            // Node 2 stops responding, and the local clock later makes the same jump.
            for seconds in 1..5 {
                assert_eq!(ping_round(&mut state, start, seconds, skew, &[(3, 0)]), 0);
            }
            // The two clocks take turns being wrong, but never in the same round.
            assert_eq!(ping_round(&mut state, start, 5, 0, &[(2, skew)]), 0);
            assert_eq!(ping_round(&mut state, start, 6, skew, &[]), 0);
        }
    }

    #[test]
    fn cluster_time_follows_a_jump_that_the_next_round_confirms() {
        let start = Instant::now();
        let jump = HOUR.cast_signed();
        let mut state = State::default();
        assert_eq!(ping_round(&mut state, start, 0, 0, &[(2, 0), (3, 0)]), 0);
        assert_eq!(ping_round(&mut state, start, 1, jump, &[(2, jump)]), 0);
        assert_eq!(ping_round(&mut state, start, 2, jump, &[(2, jump)]), jump);
    }

    #[test]
    fn first_majority_corrects_a_starting_node_immediately() {
        let start = Instant::now();
        let skew = HOUR.cast_signed();
        let mut state = State::default();
        assert_eq!(ping_round(&mut state, start, 0, skew, &[]), skew);
        assert_eq!(ping_round(&mut state, start, 1, skew, &[(2, 0), (3, 0)]), 0);
    }

    #[test]
    fn vote_corrects_a_starting_node_until_a_majority_agrees() {
        let start = Instant::now();
        for (own_ms, voter_ms) in [(NOW + HOUR, NOW), (NOW, NOW + HOUR), (NOW - HOUR, NOW)] {
            let mut state = State { log_time_ms: NOW - 60_000, ..State::default() };
            state.record_vote(Reading { ms: own_ms, at: start }, voter_ms);
            assert_eq!(state.cluster.unwrap().at_instant(start), NOW, "{own_ms} {voter_ms}");
        }
        let mut state = State::default();
        assert_eq!(ping_round(&mut state, start, 0, 0, &[(2, 0)]), 0);
        state.record_vote(Reading { ms: NOW, at: start }, NOW - HOUR);
        assert_eq!(state.cluster.unwrap().at_instant(start), NOW);
    }

    #[test]
    fn starting_node_without_a_majority_uses_the_earliest_plausible_clock() {
        let hour = HOUR.cast_signed();
        for (own, peer) in [(hour, 0), (0, hour), (-hour, 0), (0, -hour)] {
            let start = Instant::now();
            let mut state = State { log_time_ms: NOW - 60_000, ..State::default() };
            assert_eq!(ping_round(&mut state, start, 0, own, &[]), own);
            // Node 3 is down, so the two clocks can't form a majority.
            assert_eq!(ping_round(&mut state, start, 1, own, &[(2, peer)]), 0, "{own} {peer}");
            assert_eq!(ping_round(&mut state, start, 2, own, &[]), 0, "{own} {peer}");
            assert_eq!(state.ahead_ms, own, "the wrong clock is reported");
        }
    }

    #[test]
    fn isolated_node_with_a_slow_clock_continues_from_the_log() {
        let (start, hour) = (Instant::now(), HOUR.cast_signed());
        let time = |state: &State, seconds| {
            state.time().unwrap().at_instant(start + Duration::from_secs(seconds))
        };
        let mut state = State::default();
        state.record_log_time(Reading { ms: NOW - 60_000, at: start });
        for seconds in [0, 30] {
            ping_round(&mut state, start, seconds, -hour, &[]);
            assert_eq!(time(&state, seconds), NOW - 60_000 + seconds * 1000);
            assert_eq!(state.ahead_ms, 60_000 - hour);
        }
        ping_round(&mut state, start, 31, -hour, &[(2, 0)]);
        assert_eq!(time(&state, 31), NOW + 31_000, "a plausible clock replaces the log");
        ping_round(&mut state, start, 32, -hour, &[(2, -hour)]);
        assert_eq!(time(&state, 32), NOW + 32_000 - HOUR, "a majority overrides the log");
    }

    #[test]
    fn newer_log_entry_exposes_a_slow_clock() {
        let (start, hour) = (Instant::now(), HOUR.cast_signed());
        let mut state = State::default();
        state.record_log_time(Reading { ms: NOW - 2 * HOUR, at: start });
        assert_eq!(ping_round(&mut state, start, 0, -hour, &[(2, 0)]), -hour);
        state.record_log_time(Reading { ms: NOW, at: start });
        assert_eq!(ping_round(&mut state, start, 1, -hour, &[(2, 0)]), 0);
    }

    #[test]
    fn majority_settles_the_time_for_good() {
        let clocks = Clocks::default();
        let (clock, members) = (clocks.handle().clone(), BTreeSet::from([2, 3]));
        let mut settled = Box::pin(clock.settled());
        clocks.compare(&members);
        assert!(settled.as_mut().now_or_never().is_none());
        clocks.set_guess_settled(true);
        assert!(settled.now_or_never().is_some() && !clock.is_agreed());

        clocks.record(2, Instant::now(), wall_clock_ms());
        clocks.compare(&members);
        clocks.set_guess_settled(false);
        assert!(clock.is_settled() && clock.is_agreed());
    }
}
