//! Metrics for local, downloaded and uploaded backups.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use llm_config_domain::backups::BackupMeta;
use llm_config_proto::internal::{BackupReport, OffSiteReport};
use parking_lot::Mutex;
use prometheus::proto::MetricFamily;

use super::family::{counter, gauge};
use crate::util::clock::time_at;

#[derive(Default)]
pub(super) struct BackupMetrics {
    last_success_s: AtomicU64,
    duration_ms: AtomicU64,
    size_bytes: AtomicU64,
    failures: AtomicU64,
    last_taken_s: AtomicU64,
    last_job_s: AtomicU64,
    off_site_lag_s: Mutex<Option<f64>>,
    /// Converted when it is reported, because a starting node doesn't know the cluster time yet.
    node_started_at: OnceLock<Instant>,
    last_error: Mutex<String>,
    off_site: Mutex<Option<OffSiteReport>>,
}

impl BackupMetrics {
    pub(super) fn families(&self) -> Vec<MetricFamily> {
        let load = |number: &AtomicU64| number.load(Ordering::Relaxed) as f64;
        let off_site = self.off_site.lock().clone().unwrap_or_default();
        let is_failing = off_site.failure.is_some() && !off_site.needs_consent;
        vec![
            gauge("backup_last_success_timestamp_seconds", load(&self.last_success_s)),
            gauge("backup_duration_seconds", load(&self.duration_ms) / 1e3),
            gauge("backup_size_bytes", load(&self.size_bytes)),
            counter("backup_failures_total", load(&self.failures)),
            gauge("backup_last_taken_timestamp_seconds", load(&self.last_taken_s)),
            gauge("backup_off_site_attempt_timestamp_seconds", load(&self.last_job_s)),
            gauge("backup_off_site_lag_seconds", self.off_site_lag_s.lock().unwrap_or(-1.0)),
            gauge("backup_off_site_failing", f64::from(is_failing)),
            gauge("backup_off_site_needs_consent", f64::from(off_site.needs_consent)),
        ]
    }
}

impl super::Metrics {
    pub(crate) fn backup_report(&self) -> BackupReport {
        let load = |number: &AtomicU64| number.load(Ordering::Relaxed);
        let started_at = self.backup.node_started_at.get();
        let started_at_ms = started_at.map(|at| time_at(*at, self.clock.now_ms()));
        BackupReport {
            created_at_s: load(&self.backup.last_success_s),
            bytes: load(&self.backup.size_bytes),
            downloaded_at_s: load(&self.backup.last_taken_s),
            failure: self.backup.last_error.lock().clone(),
            node_started_at_s: started_at_ms.unwrap_or(0) / 1_000,
            off_site: self.backup.off_site.lock().clone(),
        }
    }

    pub(crate) fn report_off_site(&self, report: &OffSiteReport) {
        *self.backup.off_site.lock() = Some(report.clone());
    }

    pub(crate) fn backups_started(&self) {
        self.backup.node_started_at.get_or_init(Instant::now);
    }

    /// Records why backups to the data directory fail, until the next one succeeds.
    pub(crate) fn backup_error(&self, error: String) {
        *self.backup.last_error.lock() = error;
    }

    pub fn backup_found(&self, created_at_s: u64, bytes: u64) {
        self.backup.last_success_s.store(created_at_s, Ordering::Relaxed);
        self.backup.size_bytes.store(bytes, Ordering::Relaxed);
    }

    pub fn backup_made(&self, created_at_s: u64, bytes: u64, elapsed: Duration) {
        self.backup_found(created_at_s, bytes);
        self.backup.last_error.lock().clear();
        let ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        self.backup.duration_ms.store(ms, Ordering::Relaxed);
    }

    pub fn backup_taken(&self, at_s: u64) {
        self.backup.last_taken_s.store(at_s, Ordering::Relaxed);
    }

    pub(crate) fn backup_job_ran(&self, at_s: u64) {
        self.backup.last_job_s.store(at_s, Ordering::Relaxed);
    }

    pub fn sample_backups(&self, state: &BackupMeta) {
        let lag_ms = state.lag_ms(self.clock.now_ms());
        *self.backup.off_site_lag_s.lock() = lag_ms.map(|lag_ms| lag_ms as f64 / 1e3);
    }

    pub fn backup_failed(&self) {
        self.backup.failures.fetch_add(1, Ordering::Relaxed);
    }
}
