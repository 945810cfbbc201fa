//! Scheduled backups. The next backup is scheduled from the age of the newest file, whether that
//! was scheduled or manual.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Backups, files};
use crate::util::ticks::next_round;

/// Maximum time between checks, since the clock can jump, the machine can be suspended and files
/// can be deleted.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before retrying a failed backup.
const RETRY_INTERVAL: Duration = Duration::from_secs(300);
const READY_INTERVAL: Duration = Duration::from_millis(500);
/// A cluster's first backup is nearly empty, so the second one is scheduled early.
const SECOND_INTERVAL: Duration = Duration::from_secs(3_600);

impl Backups {
    /// Deletes incomplete files, then creates backups on schedule. If `interval` is `None`, returns
    /// after the cleanup.
    pub async fn run(self, interval: Option<Duration>, closing: CancellationToken) {
        self.clear().await;
        let Some(interval) = interval else { return };
        let mut wait = Duration::ZERO;
        let mut last_backup = None;
        while next_round(wait, &closing).await {
            wait = self.tick(interval, &mut last_backup).await;
        }
    }

    /// Creates a backup if one is due. Returns the time until the next check.
    async fn tick(&self, interval: Duration, last_backup: &mut Option<Instant>) -> Duration {
        let replica = &self.inner.replica;
        if !replica.recovered() || !replica.clock().is_settled() {
            return READY_INTERVAL;
        }
        let backups = match self.list().await {
            Ok(backups) => backups,
            Err(error) => {
                tracing::warn!(reason = %error, "failed to list backups");
                self.inner.metrics.backup_error(error.to_string());
                return RETRY_INTERVAL.min(interval);
            }
        };
        let since_last_backup = last_backup.map(|last_backup| last_backup.elapsed());
        let ages = backups.iter().map(|backup| backup.created_at_s);
        let due = due_in(ages, replica.cluster_time_ms() / 1_000, since_last_backup, interval);
        if !due.is_zero() {
            return due.min(CHECK_INTERVAL);
        }
        match self.keep().await {
            Ok(_) => {
                *last_backup = Some(Instant::now());
                Duration::ZERO
            }
            // Another backup is running.
            Err(error) if error.code() == "OVERLOADED" => READY_INTERVAL,
            Err(error) => {
                if !self.stopping() {
                    tracing::warn!(reason = %error, "scheduled backup failed");
                }
                RETRY_INTERVAL.min(interval)
            }
        }
    }

    async fn clear(&self) {
        let this = self.clone();
        let result = tokio::task::spawn_blocking(move || files::sweep(&this.inner.dir)).await;
        if let Ok(Err(error)) = result {
            tracing::warn!(folder = %self.inner.dir.display(), reason = %error, "failed to delete incomplete backups");
        }
        if let Ok(backups) = self.list().await
            && let Some(newest) = backups.first()
        {
            self.inner.metrics.backup_found(newest.created_at_s, newest.bytes);
        }
    }
}

/// Returns the time until the next backup is due. `created_s` yields the creation times of existing
/// backups, newest first. If the newest timestamp is in the future, `since_last_backup` is used as
/// its age.
fn due_in(
    mut created_s: impl Iterator<Item = u64>,
    now_s: u64,
    since_last_backup: Option<Duration>,
    interval: Duration,
) -> Duration {
    let Some(newest_s) = created_s.next() else { return Duration::ZERO };
    let interval =
        if created_s.next().is_none() { interval.min(SECOND_INTERVAL) } else { interval };
    let age = match now_s.checked_sub(newest_s) {
        Some(age) => Duration::from_secs(age),
        None => since_last_backup.unwrap_or(interval),
    };
    interval.saturating_sub(age)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_is_due_after_interval() {
        let day = Duration::from_secs(86_400);
        let due = |backups: &[u64], now| due_in(backups.iter().copied(), now, None, day);
        assert_eq!(due(&[], 1_000_000), Duration::ZERO);
        assert_eq!(due(&[1_000_000, 7], 1_000_000), day);
        assert_eq!(due(&[1_000_000, 7], 1_086_399), Duration::from_secs(1));
        assert_eq!(due(&[1_000_000, 7], 1_086_400), Duration::ZERO);
        assert_eq!(due(&[1_000_000], 1_000_000), SECOND_INTERVAL);
    }

    #[test]
    fn future_timestamp_does_not_delay_backup() {
        let day = Duration::from_secs(86_400);
        let due = |since_last_backup| {
            due_in([9_000_000, 7].into_iter(), 1_000_000, since_last_backup, day)
        };
        assert_eq!(due(None), Duration::ZERO);
        assert_eq!(due(Some(Duration::from_secs(1))), day - Duration::from_secs(1));
        assert_eq!(due(Some(day)), Duration::ZERO);
    }
}
