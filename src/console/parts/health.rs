//! Describes problems with the cluster's nodes, disks and backups.

use std::time::Duration;

use llm_config_api::health::{Health as Check, components};
use llm_config_api_types::OffSiteBackups;
use llm_config_replica::{Role, Status};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{ClusterHealth, NodeHealth, Usage, UsageLevel};
use llm_config_units::format_size;
use maud::{Markup, html};

use super::attention::{Banner, alert_runbook};
use crate::request::ConsoleCall;
use crate::ui::widgets::{relative_time, text, truncate};

const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// This node's view of the cluster, and the health of its local components.
pub(crate) struct Health {
    pub(crate) cluster: ClusterHealth,
    pub(crate) off_site: OffSiteBackups,
    pub(crate) components: Vec<(&'static str, Check)>,
}

impl Health {
    pub(crate) async fn read(call: &ConsoleCall) -> Result<Self> {
        let (cluster, service) =
            (call.service.cluster_health(&call.context()).await?, call.service.clone());
        // The health check can block on a slow disk.
        let check =
            tokio::task::spawn_blocking(move || components(&service, &service.replica().status()));
        let components = match tokio::time::timeout(CHECK_TIMEOUT, check).await {
            Ok(parts) => parts.map_err(|error| ServiceError::internal(error.to_string()))?,
            Err(_) => vec![("storage", Check::Unhealthy("disk is not responding to reads".into()))],
        };
        let off_site = call.service.off_site_backups(&call.context()).await?.into();
        Ok(Self { cluster, off_site, components })
    }

    /// Returns a banner for each problem, critical problems first.
    pub(crate) fn problems(&self) -> Vec<Banner> {
        let availability = self.availability();
        let disk = self.space(
            "Disk",
            |node| node.disk,
            "Writes need a majority of voters with free space. Free up space or expand the volume.",
        );
        let quota = self.space(
            "Storage quota",
            |node| node.quota,
            "At the quota, the cluster rejects writes, including rollbacks. Delete entries, \
             compact the store or raise --storage-quota.",
        );
        // Omit the local checks that would repeat another banner.
        let unhealthy = self.components.iter().filter(|(component, state)| match *component {
            "disk" => false,
            "raft" if availability.is_some() => false,
            _ if matches!(state, Check::LowSpace(_)) => disk.is_none() && quota.is_none(),
            _ => *state != Check::Healthy,
        });
        let local: Vec<_> = unhealthy
            .map(|(component, state)| Banner {
                is_critical: matches!(state, Check::Unhealthy(_)),
                title: html! { "The " (component) " check is failing on node " (self.cluster.status.node_id) },
                explanation: text(state.message()),
                actions: html! {},
                runbook: "operations/runbooks/common-issues#health-messages".into(),
            })
            .collect();
        let lagging = self.nodes(NodeHealth::is_lagging).map(|nodes| {
            let meaning = text("Reads may return old values. Check the disk and the network.");
            warning(format!("Replication is lagging on {nodes}"), meaning, "ReplicationLag")
        });
        let unknown =
            self.nodes(|node| node.member.reachable && node.disk.is_none()).map(|nodes| Banner {
                is_critical: false,
                title: text(format!("Disk usage and backups are unknown for {nodes}")),
                explanation: text("A node doesn't share these if it has just started."),
                actions: html! {},
                runbook: "operations/runbooks/common-issues#health-checks".into(),
            });
        let banners = [
            availability,
            disk,
            quota,
            lagging,
            self.failed_backup(),
            self.old_backup(),
            self.failed_upload(),
            unknown,
        ];
        let mut banners: Vec<_> = banners.into_iter().flatten().chain(local).collect();
        banners.sort_by_key(|banner| !banner.is_critical);
        banners
    }

    /// Renders the notice for a page without problems. It is only green if everything was checked.
    pub(crate) fn no_problems(&self, title: &str, checked: &str) -> Markup {
        html! {
            p.notice.good[self.cluster.includes_backups] {
                strong { (title) } " " (checked)
                @if !self.cluster.includes_backups { " Backups were not checked, because you don't have the " code { "backup" } " permission." }
            }
        }
    }

    /// Lists the matching nodes, such as "node 2" or "nodes 1, 3".
    fn nodes(&self, matches: impl Fn(&NodeHealth) -> bool) -> Option<String> {
        let nodes = self.cluster.nodes.iter().filter(|node| matches(node));
        let ids: Vec<_> = nodes.map(|node| node.member.id.to_string()).collect();
        let noun = if ids.len() == 1 { "node" } else { "nodes" };
        (!ids.is_empty()).then(|| format!("{noun} {}", ids.join(", ")))
    }

    fn availability(&self) -> Option<Banner> {
        let (status, down) = (&self.cluster.status, self.nodes(|node| !node.member.reachable));
        let tolerance = tolerance(status, self.cluster.progress.failure_tolerance);
        if status.has_quorum {
            let meaning = html! { (tolerance) " Check the process and the network, and leave the other nodes running." };
            return Some(warning(format!("Cannot reach {}", down?), meaning, "NodeDown"));
        }
        let meaning = html! {
            "Writes fail, and applications keep their current values. " (tolerance)
            @if let Some(stall) = &self.cluster.progress.stall { " The leader " (stall) "." }
            @if let Some(down) = down { " Start or reconnect " (down) "." }
        };
        Some(Banner { is_critical: true, ..warning("No quorum".into(), meaning, "QuorumLost") })
    }

    fn space(
        &self,
        name: &str,
        usage: fn(&NodeHealth) -> Option<Usage>,
        advice: &str,
    ) -> Option<Banner> {
        let high = |node: &NodeHealth| usage(node).filter(|usage| usage.level > UsageLevel::Normal);
        let worst = self
            .cluster
            .nodes
            .iter()
            .filter_map(high)
            .max_by_key(|usage| (usage.level, usage.percent()))?;
        let is_full = worst.level == UsageLevel::Full;
        let nodes = self
            .nodes(|node| high(node).is_some_and(|usage| !is_full || usage.level == worst.level))?;
        let state = if is_full { "full" } else { "filling up" };
        let meaning = html! { (worst.percent()) "% of " (format_size(worst.total_bytes)) " is used. " (advice) };
        let banner =
            warning(format!("{name} is {state} on {nodes}"), meaning, "StorageNearCapacity");
        Some(Banner { is_critical: worst.level >= UsageLevel::Critical, ..banner })
    }

    fn failed_backup(&self) -> Option<Banner> {
        let failure = |node: &NodeHealth| {
            Some(node.backups.as_ref()?.failure.clone()).filter(|error| !error.is_empty())
        };
        let error = self.cluster.nodes.iter().find_map(failure)?;
        let nodes = self.nodes(|node| failure(node).is_some())?;
        let meaning = html! {
            code { (text(truncate(&error, 200))) }
            small { "Recent changes may not be backed up. Fix the cause, then run " code { "llm-config backup keep" } "." }
        };
        Some(warning(format!("The last backup failed on {nodes}"), meaning, "BackupTooOld"))
    }

    fn failed_upload(&self) -> Option<Banner> {
        let (title, alert) = match self.off_site.state.as_str() {
            "failing" => ("Off-site backups are failing", "OffSiteBackupFailing"),
            "needs_consent" => ("Off-site backups are paused", "OffSiteBackupNeedsConsent"),
            _ => return None,
        };
        let meaning = html! {
            "If all nodes are lost, recent changes may be unrecoverable."
            @for problem in &self.off_site.problems { small { (text(problem)) } }
        };
        Some(warning(title.into(), meaning, alert))
    }

    fn old_backup(&self) -> Option<Banner> {
        let meaning = html! {
            @match self.cluster.latest_backup_s {
                Some(at_s) => { "The latest backup was created " (relative_time(at_s * 1_000)) ". A restore would lose all later changes." }
                None => "No reachable node has a backup to restore.",
            }
            " Run " code { "llm-config backup keep" } ", and check the schedule."
        };
        self.cluster
            .is_backup_overdue
            .then(|| warning("No recent backup".into(), meaning, "BackupTooOld"))
    }
}

fn warning(title: String, explanation: Markup, alert: &str) -> Banner {
    Banner {
        is_critical: false,
        title: text(title),
        explanation,
        actions: html! {},
        runbook: alert_runbook(alert),
    }
}

pub(crate) fn tolerance(status: &Status, spare_voters: usize) -> String {
    let voters = || status.members.iter().filter(|member| member.role != Role::Learner);
    let (all, reachable) = (voters().count(), voters().filter(|member| member.reachable).count());
    let verdict = if status.has_quorum && reachable > all / 2 {
        format!("Failure tolerance: {spare_voters}")
    } else {
        format!("Quorum requires {}", all / 2 + 1)
    };
    format!("Voters reachable: {reachable} of {all}. {verdict}.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use llm_config_replica::Member;
    use llm_config_service::testing::status;

    #[test]
    fn failure_tolerance_is_shown_only_with_a_quorum() {
        let cluster = |voters: u64, reached: u64| {
            let any = &status().members[1];
            let member = |id| Member { id, reachable: id <= reached, ..any.clone() };
            let members = (1..=voters).map(member).collect();
            Status { has_quorum: reached > voters / 2, members, ..status() }
        };
        assert_eq!(tolerance(&cluster(5, 4), 1), "Voters reachable: 4 of 5. Failure tolerance: 1.");
        assert_eq!(tolerance(&cluster(3, 1), 0), "Voters reachable: 1 of 3. Quorum requires 2.");
    }
}
