//! Recognizes a link or a disk that is slow but working, so that late heartbeats don't count as a
//! failure.
//!
//! A large transfer fills the queues of a thin link, which delays and drops heartbeats on the other
//! connections. An election would only restart the transfer.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::TICKS_PER_TIMEOUT;

/// The time that is currently added to the deadlines for hearing from a peer.
#[derive(Default)]
pub(crate) struct Allowances {
    network_ms: AtomicU64,
    disk_ms: AtomicU64,
    congested_since: Mutex<Option<Instant>>,
}

impl Allowances {
    pub(super) fn set(&self, network: Duration, disk: Duration) {
        if network.is_zero() {
            *self.congested_since.lock() = None;
        } else {
            self.congested_since.lock().get_or_insert_with(Instant::now);
        }
        for (millis, time) in [(&self.network_ms, network), (&self.disk_ms, disk)] {
            millis.store(time.as_millis().try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }

    /// Returns zero unless a slow transfer is under way.
    pub(crate) fn network(&self) -> Duration {
        Duration::from_millis(self.network_ms.load(Ordering::Relaxed))
    }

    /// Returns how much of a peer's silence a slow transfer explains. That excludes the time before
    /// the transfer, so a peer that was already unreachable doesn't count as reachable again.
    pub(crate) fn excused_silence(&self) -> Duration {
        let since = *self.congested_since.lock();
        since.map_or(Duration::ZERO, |since| since.elapsed().min(self.network()))
    }

    pub(crate) fn total(&self) -> Duration {
        self.network() + Duration::from_millis(self.disk_ms.load(Ordering::Relaxed))
    }
}

/// Counters that show whether data is moving.
#[derive(Clone, Copy, Default)]
pub(super) struct Traffic {
    pub(super) received: u64,
    pub(super) last_log: u64,
    /// The number of heartbeat responses that were late, but showed that the follower is working.
    pub(super) late_responses: u64,
}

#[derive(Default)]
pub(super) struct Congestion {
    previous: Traffic,
    /// Whether the previous tick brought bytes, but no complete entry.
    was_partial: bool,
    remaining_ticks: u32,
}

impl Congestion {
    /// Returns whether a slow transfer has moved within the last progress timeout.
    pub(super) fn tick(&mut self, now: Traffic) -> bool {
        let previous = std::mem::replace(&mut self.previous, now);
        let is_partial = now.received != previous.received && now.last_log == previous.last_log;
        // On a fast link, an entry can straddle one tick by chance.
        let is_receiving_slowly = is_partial && self.was_partial;
        self.was_partial = is_partial;
        if is_receiving_slowly || now.late_responses != previous.late_responses {
            self.remaining_ticks = TICKS_PER_TIMEOUT;
        } else {
            self.remaining_ticks = self.remaining_ticks.saturating_sub(1);
        }
        self.remaining_ticks > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn congested_ticks(traffic: fn(u64) -> (u64, u64)) -> Vec<u64> {
        let mut congestion = Congestion::default();
        let is_congested = |tick: &u64| {
            let (received, last_log) = traffic(*tick);
            congestion.tick(Traffic { received, last_log, late_responses: 0 })
        };
        (1..1_000).filter(is_congested).collect()
    }

    #[test]
    fn congestion_does_not_excuse_earlier_silence() {
        let allowances = Allowances::default();
        let before = Instant::now();
        allowances.set(Duration::from_secs(3_600), Duration::ZERO);
        assert!(allowances.excused_silence() <= before.elapsed());

        let limit = Duration::from_secs(1);
        *allowances.congested_since.lock() = Some(before - limit * 2);
        allowances.set(limit, Duration::ZERO);
        assert_eq!(allowances.excused_silence(), limit);
    }

    #[test]
    fn only_a_slow_transfer_delays_failover() {
        assert_eq!(congested_ticks(|tick| (tick.min(10), 0)), Vec::from_iter(2..30));
        assert!(congested_ticks(|tick| (tick, tick / 2)).is_empty(), "busy");
        assert!(congested_ticks(|tick| (tick / 100, 0)).is_empty(), "pings add up on an idle link");
    }
}
