//! Evaluates every member's lag, disk usage and backups. The thresholds match the alert rules
//! `StorageNearCapacity` and `BackupTooOld`.

use llm_config_domain::{Action, Need};
use llm_config_proto::internal::BackupReport;
use llm_config_replica::{ClusterProgress, Member, Status};

use crate::error::Result;
use crate::{Context, Service};

const HIGH_PERCENT: u128 = 85;
const CRITICAL_PERCENT: u128 = 90;
const BACKUP_AGE_SECONDS_MAX: u64 = 26 * 3_600;

#[derive(Debug, Clone)]
pub struct ClusterHealth {
    pub status: Status,
    pub progress: ClusterProgress,
    pub nodes: Vec<NodeHealth>,
    /// Whether the caller has the `backup` permission. If not, all backup fields are empty.
    pub includes_backups: bool,
    /// The last time that any node created or streamed a backup, in Unix seconds.
    pub latest_backup_s: Option<u64>,
    pub is_backup_overdue: bool,
}

/// A member and its last report. A field is `None` if its value is unknown.
#[derive(Debug, Clone)]
pub struct NodeHealth {
    pub member: Member,
    /// The number of the leader's log entries that the member has yet to receive or apply.
    pub lag_entries: Option<u64>,
    /// Whether the member is unready because it is missing committed writes.
    pub is_behind: bool,
    pub disk: Option<Usage>,
    pub quota: Option<Usage>,
    pub backups: Option<BackupReport>,
}

impl NodeHealth {
    pub fn is_lagging(&self) -> bool {
        // A full disk is reported as such.
        self.is_behind && !self.member.disk_full
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum UsageLevel {
    Normal,
    High,
    Critical,
    /// The node rejects writes.
    Full,
}

#[derive(Debug, Clone, Copy)]
pub struct Usage {
    pub used_bytes: u64,
    /// The limit, or 0 if there is none.
    pub total_bytes: u64,
    pub level: UsageLevel,
}

impl Usage {
    fn new(used_bytes: u64, total_bytes: u64, is_full: bool) -> Self {
        let exceeds = |percent: u128| {
            total_bytes > 0 && u128::from(used_bytes) * 100 > u128::from(total_bytes) * percent
        };
        let level = match is_full {
            true => UsageLevel::Full,
            false if exceeds(CRITICAL_PERCENT) => UsageLevel::Critical,
            false if exceeds(HIGH_PERCENT) => UsageLevel::High,
            false => UsageLevel::Normal,
        };
        Self { used_bytes, total_bytes, level }
    }

    pub fn percent(&self) -> u64 {
        self.used_bytes.saturating_mul(100).checked_div(self.total_bytes).unwrap_or(0)
    }
}

impl Service {
    /// Returns the health of all members without contacting them, so it works without a quorum.
    pub async fn cluster_health(&self, context: &Context) -> Result<ClusterHealth> {
        let (status, reports) = (self.cluster(context).await?, self.replica().node_reports());
        let includes_backups = self.rights(context)?.satisfies(&Need::Everywhere(Action::Backup));
        // A `dev` cluster shares a laptop's disk, and misses backups while the laptop is suspended.
        let is_dev = self.sample_data_enabled();
        let leader = status.leader_id.and_then(|id| reports.get(&id));
        let progress = self.replica().progress();
        let node = |member: &Member| {
            let report = reports.get(&member.id).filter(|_| member.reachable);
            let missing = leader.and_then(|leader| leader.replication_lag.get(&member.id));
            let unapplied = report.map_or(0, |report| report.apply_lag);
            NodeHealth {
                member: member.clone(),
                lag_entries: missing.map(|missing| missing.saturating_add(unapplied)),
                is_behind: progress.behind.contains_key(&member.id),
                disk: report.map(|report| {
                    let disk = Usage::new(
                        report.disk_used_bytes,
                        report.disk_capacity_bytes,
                        report.disk_full,
                    );
                    if is_dev && !report.disk_full {
                        Usage { level: UsageLevel::Normal, ..disk }
                    } else {
                        disk
                    }
                }),
                quota: report.map(|report| {
                    Usage::new(report.used_bytes, report.quota_bytes, report.quota_full)
                }),
                backups: report
                    .filter(|_| includes_backups)
                    .and_then(|report| report.backups.clone()),
            }
        };
        let nodes: Vec<_> = status.members.iter().map(node).collect();
        let backups: Vec<_> = nodes.iter().filter_map(|node| node.backups.as_ref()).collect();
        let latest_backup_s = latest(&backups);
        let is_backup_overdue = !is_dev && is_overdue(&backups, self.now_ms() / 1_000);
        Ok(ClusterHealth {
            status,
            progress,
            nodes,
            includes_backups,
            latest_backup_s,
            is_backup_overdue,
        })
    }
}

fn latest(backups: &[&BackupReport]) -> Option<u64> {
    let times = backups.iter().map(|node| node.created_at_s.max(node.downloaded_at_s));
    times.max().filter(|at_s| *at_s > 0)
}

/// A cluster without backups is measured from the start of its longest-running node.
fn is_overdue(backups: &[&BackupReport], now_s: u64) -> bool {
    let since_s = latest(backups).or(backups.iter().map(|node| node.node_started_at_s).min());
    since_s.is_some_and(|since_s| now_s.saturating_sub(since_s) > BACKUP_AGE_SECONDS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_levels_match_alert_rules() {
        use UsageLevel::{Critical, Full, High, Normal};
        let levels = [850, 851, 900, 901].map(|used| Usage::new(used, 1_000, false).level);
        assert_eq!(levels, [Normal, High, High, Critical]);
        assert_eq!(Usage::new(1, 0, false).level, Normal);
        assert_eq!(Usage::new(1, 1_000, true).level, Full);
    }

    #[test]
    fn first_backup_is_overdue_after_26_hours() {
        let new = BackupReport { node_started_at_s: 100, ..BackupReport::default() };
        let due_s = 100 + BACKUP_AGE_SECONDS_MAX;
        assert!(!is_overdue(&[&new], due_s) && is_overdue(&[&new], due_s + 1));
        let other = BackupReport { created_at_s: 200, ..new.clone() };
        assert!(!is_overdue(&[&new, &other], due_s + 1));
    }
}
