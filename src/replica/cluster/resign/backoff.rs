//! Limits how often the cluster tries to cure a fault with another leader.
//!
//! If every node has the fault, each new leader would resign in turn. The leader's messages therefore
//! carry the backoff to its successors.

use std::time::{Duration, Instant};

use llm_config_proto::internal as pb;
use parking_lot::Mutex;

/// The wait after each attempt, in progress timeouts. The first successor may have been a bad
/// choice, so the second attempt follows quickly.
const DELAYS: [u32; 4] = [1, 20, 40, 100];
/// The backoff restarts after this many progress timeouts without an attempt.
const RESET_AFTER: u32 = 200;

pub(crate) struct Backoff {
    progress_timeout: Duration,
    /// The time of the last attempt, and the number of attempts.
    last: Mutex<Option<(Instant, u32)>>,
}

impl Backoff {
    pub(crate) fn new(progress_timeout: Duration) -> Self {
        Self { progress_timeout, last: Mutex::default() }
    }

    /// Records an attempt, unless it is too early for one.
    pub(super) fn try_start(&self, now: Instant) -> bool {
        let mut last = self.last.lock();
        let mut count = 0;
        if let Some((at, attempts)) = *last
            && now - at < self.progress_timeout * RESET_AFTER
        {
            let delay = DELAYS[(attempts as usize).clamp(1, DELAYS.len()) - 1];
            if now - at < self.progress_timeout * delay {
                return false;
            }
            count = attempts;
        }
        *last = Some((now, count.saturating_add(1)));
        true
    }

    pub(crate) fn to_proto(&self) -> Option<pb::Yields> {
        let last = *self.last.lock();
        let (at, count) = last?;
        let elapsed = at.elapsed();
        if elapsed >= self.progress_timeout * RESET_AFTER {
            return None;
        }
        Some(pb::Yields { count, since_last_ms: elapsed.as_millis().try_into().ok()? })
    }

    /// Adopts the leader's backoff.
    pub(crate) fn learn(&self, yields: pb::Yields) {
        if let Some(at) = Instant::now().checked_sub(Duration::from_millis(yields.since_last_ms)) {
            let mut last = self.last.lock();
            *last = (*last).max(Some((at, yields.count)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(3);

    #[test]
    fn incurable_fault_causes_four_attempts_in_five_minutes() {
        let backoff = Backoff::new(TIMEOUT);
        let start = Instant::now();
        let yields = |second: &u64| backoff.try_start(start + Duration::from_secs(*second));
        assert_eq!(Vec::from_iter((0..900).filter(yields)), [0, 3, 63, 183, 483, 783]);
        assert_eq!(Vec::from_iter((2_000..2_010).filter(yields)), [2_000, 2_003]);
    }

    #[test]
    fn successor_continues_the_backoff() {
        let leader = Backoff::new(TIMEOUT);
        let successor = Backoff::new(TIMEOUT);
        let start = Instant::now();
        assert!(leader.try_start(start - TIMEOUT) && leader.try_start(start));
        successor.learn(leader.to_proto().unwrap());
        assert!(!successor.try_start(start + TIMEOUT * 19));
    }
}
