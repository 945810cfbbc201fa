//! Decides when a client that prefers linearizable reads switches to cached reads.
//!
//! A slow read is no reason to switch, because the slow node is the one that is most likely stale.
//! The client switches only if the nodes report that they have no leader.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The time between quorum checks. Two checks must fail in a row, so that a routine election doesn't
/// cause a stale read.
const CHECK_INTERVAL: Duration = Duration::from_millis(750);
/// How long reads stay cached, so that a command with many reads waits and warns once.
const ACTIVE_FOR: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct CacheFallback {
    interval: Duration,
    warn: fn(),
    activated_at: Mutex<Option<Instant>>,
}

impl CacheFallback {
    pub(crate) fn new(call_timeout: Duration, warn: fn()) -> Self {
        Self {
            interval: CHECK_INTERVAL.min(call_timeout / 8),
            warn,
            activated_at: Mutex::default(),
        }
    }

    pub(crate) fn is_active(&self) -> bool {
        let activated_at = self.activated_at.lock().unwrap_or_else(PoisonError::into_inner);
        activated_at.is_some_and(|time| time.elapsed() < ACTIVE_FOR)
    }

    /// Returns once the quorum is lost. `has_lost_quorum` receives the timeout for each node.
    pub(crate) async fn activate_when<F: Future<Output = bool>>(
        &self,
        has_lost_quorum: impl Fn(Duration) -> F,
    ) {
        let (mut failed_checks, mut next_check) = (0, Instant::now());
        while failed_checks < 2 {
            next_check += self.interval;
            tokio::time::sleep_until(next_check.into()).await;
            failed_checks =
                if has_lost_quorum(self.interval).await { failed_checks + 1 } else { 0 };
        }
        if !self.is_active() {
            *self.activated_at.lock().unwrap_or_else(PoisonError::into_inner) =
                Some(Instant::now());
            (self.warn)();
        }
    }
}
