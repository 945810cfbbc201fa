//! Decides which backups to delete.

use std::time::Duration;

use llm_config_archive::Manifest;

use crate::catalog::{DAY_SECONDS, Stored, now_s};

/// The number of backups that `--max-age` keeps at any age, including the new one.
const MINIMUM_COUNT: usize = 3;
const RECENT_COUNT: usize = 30;

/// Selects which of a cluster's backups to keep.
#[derive(Debug, Clone, Copy)]
pub enum Retention {
    /// The newest backups. Frequent backups don't count.
    Count(usize),
    Age(Duration),
    /// Thins out frequent backups to one a day, and never deletes the others.
    Days(usize),
}

/// Returns the backups to delete after the backup with `manifest` is complete. `backups` is sorted
/// newest first and excludes that backup.
pub(crate) fn expired<'a>(
    mut backups: impl Iterator<Item = &'a Stored>,
    manifest: &Manifest,
    retention: Retention,
) -> Vec<&'a Stored> {
    let created_at_s = manifest.created_at_ms / 1_000;
    match retention {
        Retention::Days(days) => {
            let mut keeps = thinning(days);
            keeps(created_at_s);
            // The other backups may belong to a job with a longer retention.
            backups.filter(|backup| backup.is_frequent() && !keeps(backup.created_at_s)).collect()
        }
        Retention::Age(age) => {
            // A backup must be old by both the cluster's clock and this machine's.
            let oldest_s = created_at_s.min(now_s()).saturating_sub(age.as_secs());
            backups
                .skip(MINIMUM_COUNT - 1)
                .filter(|backup| backup.created_at_s < oldest_s)
                .collect()
        }
        Retention::Count(count) => {
            let kept = count.saturating_sub(1);
            backups.by_ref().filter(|backup| !backup.is_frequent()).take(kept).for_each(drop);
            backups.collect()
        }
    }
}

/// Returns a function that takes creation times, newest first, and decides whether to keep each backup.
/// Only periods that have a backup count, so neither an outage nor a wrong clock expires the history.
fn thinning(days: usize) -> impl FnMut(u64) -> bool {
    // Today is incomplete, and the oldest day is only represented by its last backup.
    let tiers = [(3_600, 25), (DAY_SECONDS, days.saturating_add(2))];
    let mut tiers = tiers.map(|(seconds, count)| (seconds, count, None));
    let mut recent = 0..RECENT_COUNT;
    move |time_s| {
        let mut is_kept = recent.next().is_some();
        for (seconds, remaining, last_period) in &mut tiers {
            let period = time_s / *seconds;
            if *remaining > 0 && last_period.replace(period) != Some(period) {
                *remaining -= 1;
                is_kept = true;
            }
        }
        is_kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_recent_backups_from_the_same_second() {
        assert!([7; RECENT_COUNT].into_iter().all(thinning(1)));
    }

    #[test]
    fn frequent_backups_cover_the_whole_period() {
        let mut times = Vec::from_iter((0..15).rev().map(|day| day * DAY_SECONDS));
        let mut add = |now_s| {
            let mut keeps = thinning(14);
            times.insert(0, now_s);
            times.retain(|time_s| keeps(*time_s));
            times.clone()
        };
        for now_s in (15 * DAY_SECONDS..35 * DAY_SECONDS).step_by(120) {
            let times = add(now_s);
            assert!(times.len() <= 70 && now_s - times.last().unwrap() >= 14 * DAY_SECONDS);
            assert!(times.windows(2).all(|pair| pair[0] - pair[1] < 2 * DAY_SECONDS));
        }
        let after_clock_jump = add(400 * DAY_SECONDS);
        assert!(
            after_clock_jump.len() > 60 && *after_clock_jump.last().unwrap() < 21 * DAY_SECONDS
        );
    }
}
