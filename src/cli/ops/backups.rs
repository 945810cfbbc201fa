//! Checks the age of the latest backups and the off-site lag, and verifies backup files.

use std::path::{Path, PathBuf};

use llm_config_domain::backups::lag_limit_seconds;

use super::check::{Check, Outcome, WEEK_SECONDS};
use super::source::{Reading, Source};
use crate::error::Usage;
use crate::output::span;

const BACKUP: &str = "backup";
const FILE: &str = "backup file";
const OFF_SITE: &str = "off-site backup";
/// Attention and failure thresholds for backup age, assuming daily backups.
const AGE_HOURS: (f64, f64) = (26.0, 50.0);
/// The number of most recent files to verify.
const FILES_MAX: usize = 5;
const NAMES_MAX: usize = 10_000;

pub(crate) async fn freshness(source: &Source, now: u64) -> Vec<Check> {
    let metric = "backup_last_success_timestamp_seconds";
    let absent = (Outcome::Failed, "no backup metrics found");
    let newest = |value: f64| match value > 0.0 {
        true => age(now as f64 - value),
        false => (Outcome::Failed, "no successful backup".to_owned()),
    };
    let row = |reading: Reading| {
        let (result, detail) = newest(reading.value);
        Check::new(BACKUP, reading.instance, result, detail)
    };
    source.checks(BACKUP, metric, absent, row).await
}

fn age(seconds: f64) -> (Outcome, String) {
    let hours = (seconds / 3_600.0).max(0.0);
    (Outcome::at(hours, AGE_HOURS), format!("latest backup is {hours:.0} h old"))
}

/// Checks the age of the oldest change without an off-site backup, as OffSiteBackupBehind does.
pub(crate) async fn off_site(source: &Source, now: u64) -> Check {
    if let Source::Missing(reason) = source {
        return reason.skip(OFF_SITE);
    }
    check_off_site(source, now).await.unwrap_or_else(|error| Check::from_error(OFF_SITE, &error))
}

async fn check_off_site(source: &Source, now: u64) -> anyhow::Result<Check> {
    let Some(lag) = off_site_lag(source).await? else {
        return Ok(Check::skipped(OFF_SITE, "no off-site backup metrics found"));
    };
    if lag < 0.0 {
        return Ok(Check::skipped(OFF_SITE, "the cluster doesn't track off-site lag yet"));
    }
    if lag <= 0.0 {
        return Ok(Check::new(OFF_SITE, "", Outcome::Ok, "no changes are waiting for upload"));
    }
    let is_frequent = has_frequent_job(source, now).await?;
    let limit = lag_limit_seconds(is_frequent);
    let mut result = if lag > limit as f64 { Outcome::Attention } else { Outcome::Ok };
    // The lag also grows in a cluster that was never meant to have off-site backups.
    let is_overdue = age(lag).0 == Outcome::Failed;
    if is_overdue && (is_frequent || has_blocked_uploads(source).await?) {
        result = Outcome::Failed;
    }
    let age = if lag < 7_200.0 {
        format!("{:.0}m", lag / 60.0)
    } else {
        format!("{:.0}h", lag / 3_600.0)
    };
    let detail = format!("a change has had no off-site backup for {age}; limit: {}", span(limit));
    Ok(Check::new(OFF_SITE, "", result, detail))
}

/// Returns the leader's lag, because a follower can be out of date. Without a leader, returns the
/// highest lag of any node.
async fn off_site_lag(source: &Source) -> anyhow::Result<Option<f64>> {
    let mut lags = source.readings("backup_off_site_lag_seconds").await?;
    let roles = source.readings("llm_config_raft_is_leader").await?;
    let on_any_node = highest(&lags);
    lags.retain(|lag| roles.iter().any(|role| role.instance == lag.instance && role.value > 0.0));
    Ok(highest(&lags).or(on_any_node))
}

/// Returns whether a node has an off-site location that it can't upload to.
async fn has_blocked_uploads(source: &Source) -> anyhow::Result<bool> {
    let mut readings = source.readings("backup_off_site_failing").await?;
    readings.extend(source.readings("backup_off_site_needs_consent").await?);
    Ok(highest(&readings) > Some(0.0))
}

/// Returns whether the leader's uploads or `backup create --if-changed` ran in the last week.
async fn has_frequent_job(source: &Source, now: u64) -> anyhow::Result<bool> {
    let metric = "backup_off_site_attempt_timestamp_seconds";
    let last_attempt = if let Source::Prometheus(prometheus, selector) = source {
        // A restart resets the metric, so use its history.
        let expression = format!("max(max_over_time({}[1w]))", selector.of(metric, ""));
        prometheus.number(&expression).await?
    } else {
        highest(&source.readings(metric).await?)
    };
    let week_ago = now.saturating_sub(WEEK_SECONDS) as f64;
    Ok(last_attempt.is_some_and(|time| time > week_ago))
}

fn highest(readings: &[Reading]) -> Option<f64> {
    readings.iter().map(|reading| reading.value).reduce(f64::max)
}

/// Verifies the most recent backup files in a data directory.
pub(crate) fn check(data_dir: &Path, now: u64) -> Result<Vec<Check>, Usage> {
    let dir = data_dir.join("backups");
    let dir_path = dir.display();
    let read_error = |error| Usage(format!("--data-dir: {dir_path}: {error}"));
    let mut names: Vec<PathBuf> = Vec::new();
    for entry in std::fs::read_dir(&dir).map_err(read_error)?.take(NAMES_MAX) {
        let path = entry.map_err(read_error)?.path();
        if path.extension().is_some_and(|extension| extension == "backup") {
            names.push(path);
        }
    }
    // File names start with a descending number, so the newest backup sorts first.
    names.sort();
    if names.is_empty() {
        return Ok(vec![Check::new(
            FILE,
            "",
            Outcome::Failed,
            format!("no backups in {dir_path}"),
        )]);
    }
    let newest = names.iter().take(FILES_MAX).enumerate();
    Ok(newest.map(|(index, path)| file(path, index == 0, now)).collect())
}

fn file(path: &Path, newest: bool, now: u64) -> Check {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let (result, detail) = match llm_config_archive::verify(path) {
        Err(error) => (Outcome::Failed, error.to_string()),
        Ok(summary) => {
            let (revision, bytes) = (summary.manifest.revision, summary.file_bytes);
            let intact = format!("intact: revision {revision}, {bytes} bytes");
            if newest {
                let created_at = summary.manifest.created_at_ms / 1_000;
                let (result, age) = age(now as f64 - created_at as f64);
                (result, format!("{intact}; {age}"))
            } else {
                (Outcome::Ok, intact)
            }
        }
    };
    Check::new(FILE, name, result, detail)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use llm_config_archive::{Manifest, Writer};

    use super::*;

    const NOW: u64 = 1_769_860_800;

    fn write_backup(dir: &Path, name: &str, age_hours: u64) -> PathBuf {
        let manifest = Manifest {
            product_version: "0.1.0".into(),
            cluster_id: "c".into(),
            node_id: 1,
            revision: 7,
            applied_term: 1,
            applied_index: 9,
            created_at_ms: (NOW - age_hours * 3_600) * 1_000,
            history_limit: 10,
            voters: BTreeMap::from([(1, "a:1".to_owned())]),
            master_keys: Vec::new(),
        };
        let path = dir.join(name);
        let file = std::fs::File::create(&path).unwrap();
        Writer::new(file, &manifest).unwrap().finish().unwrap();
        path
    }

    #[test]
    fn verifies_latest_files() {
        let data = tempfile::tempdir().unwrap();
        let dir = data.path().join("backups");
        std::fs::create_dir(&dir).unwrap();
        assert_eq!(check(data.path(), NOW).unwrap()[0].result, Outcome::Failed);
        for age in 1..=7 {
            write_backup(&dir, &format!("{age}-x.backup"), age);
        }
        std::fs::write(dir.join(".tmp-1"), "half").unwrap();
        let checks = check(data.path(), NOW).unwrap();
        assert_eq!(checks.len(), 5);
        assert!(checks.iter().all(|check| check.result == Outcome::Ok), "{checks:?}");
        assert!(checks[0].found.contains("revision 7") && checks[0].found.contains("1 h old"));
        let third = dir.join("3-x.backup");
        let bytes = std::fs::read(&third).unwrap();
        std::fs::write(&third, &bytes[..bytes.len() - 1]).unwrap();
        assert_eq!(check(data.path(), NOW).unwrap()[2].result, Outcome::Failed);
    }

    #[test]
    fn old_backups_need_attention() {
        let results = [25.0, 26.0, 49.0, 50.0].map(|hours| age(hours * 3_600.0).0);
        let expected = [Outcome::Ok, Outcome::Attention, Outcome::Attention, Outcome::Failed];
        assert_eq!(results, expected);
    }
}
