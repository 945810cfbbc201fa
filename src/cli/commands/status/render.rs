//! Formats the status as a summary, a table of nodes and a list of problems.

use llm_config_api_types::{MemberView, NamespaceUsageView};

use super::{ClusterView, EndpointView, StatusView};
use crate::commands::cluster::membership_notes;
use crate::output::{
    Output, Paint, bytes, cell, display_or_dash, one_line, or_dash, table, yes_or_no,
};

const LOST_VOLUMES_ADVICE: &str = "A waiting node is running without its data, so it can't vote, \
    and restarting it doesn't help. It rejoins once the cluster has a quorum. Start any stopped \
    voters, or reattach the original volumes. If most volumes are lost, recover from quorum loss \
    with `llm-config-manager recover`.";

pub(super) fn print(view: &StatusView, output: Output) -> anyhow::Result<()> {
    for endpoint in &view.endpoints {
        if let Some(error) = &endpoint.error
            && !endpoint.waiting
        {
            say!("{}: {error}", endpoint.endpoint);
        } else if let Some((node, cluster)) = endpoint.node.as_ref().zip(view.cluster.as_ref())
            && !node.cluster_id.is_empty()
            && node.cluster_id != cluster.cluster_id
        {
            say!("{}: belongs to a different cluster ({})", endpoint.endpoint, node.cluster_id);
        }
    }
    output.print_text(view, |view| text(view, output.paint))
}

fn largest_namespaces(cluster: &ClusterView) -> Option<String> {
    let describe = |usage: &NamespaceUsageView| {
        format!("{} ({})", cell(&usage.namespace), bytes(usage.bytes as f64))
    };
    let largest = Vec::from_iter(cluster.largest_namespaces.iter().map(describe));
    (!largest.is_empty())
        .then(|| format!("space is short; largest namespaces: {}", largest.join(", ")))
}

pub(crate) fn text(view: &StatusView, paint: Paint) -> String {
    let mut text = String::new();
    let mut line = |content: String| {
        text.push_str(&content);
        text.push('\n');
    };
    if let Some(cluster) = &view.cluster {
        let leader = match cluster.leader_id {
            Some(id) => paint.strong(&format!("node {id} is the leader")),
            None => paint.bad("no leader"),
        };
        line(format!(
            "cluster {}: {leader}, term {}, revision {}{}",
            or_dash(&cluster.cluster_id),
            cluster.term,
            cluster.revision,
            view.upgrade
                .as_ref()
                .map_or_else(String::new, |upgrade| format!(", format {}", upgrade.active_format))
        ));
        line(quorum(cluster, paint));
        membership_notes(cluster.target_voters, &view.members).into_iter().for_each(&mut line);
        zone_tolerance(cluster, &view.members, paint).into_iter().for_each(&mut line);
        largest_namespaces(cluster).iter().for_each(|usage| line(paint.warn(usage)));
        if let Some(upgrade) = view.upgrade.as_ref().filter(|upgrade| !upgrade.is_finalized()) {
            line(paint.warn(&one_line(&upgrade.summary())));
        }
        if let Some(backups) = &view.off_site_backups {
            let labeled = |text: &str| format!("off-site backups: {}", one_line(text));
            line(labeled(&backups.summary));
            backups.problems.iter().for_each(|problem| line(paint.bad(&labeled(problem))));
            backups.notes.iter().for_each(|note| line(paint.warn(&labeled(note))));
        }
        line(String::new());
    }
    line(rows(view).trim_fmt());
    for node in &view.nodes {
        if let Some(error) = &node.error {
            line(paint.bad(&format!("node {}: {}", node.id, one_line(error))));
        }
        let Some(health) = &node.health else { continue };
        for (name, message) in health.checks.iter().filter(|(_, message)| *message != "healthy") {
            line(paint.warn(&format!("node {}: {}: {}", node.id, cell(name), one_line(message))));
        }
        for warning in &health.warnings {
            line(paint.warn(&format!("node {}: {}", node.id, one_line(warning))));
        }
    }
    for EndpointView { endpoint, error, .. } in view.others().filter(|other| other.waiting) {
        line(paint.bad(&format!("{endpoint}: {}", one_line(error.as_deref().unwrap_or_default()))));
    }
    let has_majority =
        view.cluster.as_ref().is_some_and(|cluster| cluster.voters_reachable >= cluster.quorum);
    if !has_majority && view.nodes.iter().any(|node| node.waiting) {
        line(paint.strong(LOST_VOLUMES_ADVICE));
    }
    text
}

/// Describes whether the quorum survives the loss of a zone. Says nothing if that is unknown.
fn zone_tolerance(cluster: &ClusterView, members: &[MemberView], paint: Paint) -> Option<String> {
    if !cluster.critical_zones.is_empty() {
        let zones = one_line(&cluster.critical_zones.join(" or "));
        return Some(paint.warn(&format!("warning: losing zone {zones} would end the quorum")));
    }
    let mut voters = members.iter().filter(|member| member.role != "learner");
    let has_all_zones = voters.all(|voter| voter.zone.is_some());
    // The CLI can notice a failed node before the cluster does.
    let is_intact = cluster.survives_one_more_loss && cluster.voters_reachable == cluster.voters;
    (has_all_zones && is_intact).then(|| paint.good("the quorum survives the loss of any one zone"))
}

pub(super) fn quorum(cluster: &ClusterView, paint: Paint) -> String {
    let ClusterView { voters, voters_reachable, quorum, .. } = cluster;
    let summary = format!("{voters_reachable} of {voters} voters reachable, {quorum} needed: ");
    if cluster.has_quorum && cluster.leader_id.is_none() {
        return summary + &paint.bad("no leader, writes will fail");
    }
    if cluster.survives_one_more_loss {
        let spare = cluster.failure_tolerance;
        return summary + &paint.good(&format!("failure tolerance {spare}"));
    }
    if cluster.has_quorum {
        return summary + &paint.warn("failure tolerance 0");
    }
    if voters_reachable >= quorum {
        return summary + &paint.bad("writes are stalled");
    }
    summary + &paint.bad("no quorum, writes will fail")
}

fn rows(view: &StatusView) -> comfy_table::Table {
    let header = [
        "NODE",
        "ROLE",
        "HEALTH",
        "TERM",
        "LAG",
        "REVISION",
        "VERSION",
        "UPTIME",
        "REACHABLE",
        "HTTP",
        "GRPC",
    ];
    let members =
        view.nodes.iter().map(|node| {
            let health = node.health.as_ref();
            [
                node.id.to_string(),
                cell(&node.role),
                cell(health.map_or(if node.waiting { "waiting" } else { "unknown" }, |health| {
                    &health.status
                })),
                display_or_dash(node.term),
                display_or_dash(node.lag_entries),
                display_or_dash(node.revision),
                or_dash(&node.version),
                display_or_dash(health.map(|health| uptime(health.uptime_seconds))),
                yes_or_no(node.reachable),
                or_dash(&node.http),
                or_dash(&node.grpc),
            ]
        });
    let others = view.others().map(|EndpointView { endpoint, node, rejected, waiting, .. }| {
        let node = node.as_ref();
        let without_status = match (rejected, waiting) {
            (true, _) => "rejected",
            (_, true) => "waiting",
            _ => "no response",
        };
        [
            display_or_dash(node.map(|node| node.node_id)),
            node.map_or_else(|| without_status.to_owned(), |node| cell(&node.role)),
            "unknown".to_owned(),
            display_or_dash(node.map(|node| node.term)),
            or_dash(""),
            display_or_dash(node.map(|node| node.revision)),
            display_or_dash(node.map(|node| or_dash(&node.version))),
            or_dash(""),
            yes_or_no(node.is_some() || *rejected || *waiting),
            or_dash(""),
            cell(endpoint),
        ]
    });
    table(header, members.chain(others), |row| row)
}

/// Formats an uptime using its two most significant units.
fn uptime(seconds: u64) -> String {
    let days = seconds / 86_400;
    let hours = seconds / 3_600 % 24;
    let minutes = seconds / 60 % 60;
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m{}s", seconds % 60),
        (0, _, _) => format!("{hours}h{minutes}m"),
        _ => format!("{days}d{hours}h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_uptime() {
        let formatted = [59, 61, 3_700, 90_000].map(uptime);
        assert_eq!(formatted, ["59s", "1m1s", "1h1m", "1d1h"]);
    }
}
