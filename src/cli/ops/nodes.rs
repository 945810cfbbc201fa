//! Checks leadership, quorum and node health.

use llm_config_api_types::OffSiteBackups;
use llm_config_client::Options;

use super::check::{Check, Outcome};
use super::source::{Reading, Source};
use crate::args::Global;
use crate::commands::status::{self, ClusterView, NodeRow};

const CLUSTER: &str = "cluster";
const HEALTH: &str = "health";
const NOT_RESPONDING: &str =
    "/health is not responding; if the node was replaced, run `llm-config cluster remove ID`";

pub(crate) async fn check(global: &Global, options: &Options) -> Vec<Check> {
    let view = match status::collect_status(global, options).await {
        Ok(view) => view,
        Err(error) => return vec![Check::from_error(CLUSTER, &error)],
    };
    let first = match &view.cluster {
        Some(cluster_view) => cluster(cluster_view),
        None => {
            let errors = view.endpoints.iter().filter_map(|endpoint| {
                Some(format!("{}: {}", endpoint.endpoint, endpoint.error.as_ref()?))
            });
            let errors: Vec<_> = errors.collect();
            let detail = format!("all endpoints are unreachable: {}", errors.join("; "));
            Check::new(CLUSTER, "", Outcome::Failed, detail)
        }
    };
    let uploads = view.off_site_backups.as_ref().map(uploads);
    std::iter::once(first).chain(view.nodes.iter().map(node)).chain(uploads).collect()
}

fn uploads(backups: &OffSiteBackups) -> Check {
    let result = if backups.is_ok() { Outcome::Ok } else { Outcome::Attention };
    let lines = backups.problems.iter().chain([&backups.summary]).chain(&backups.notes);
    Check::new("off-site uploads", "", result, Vec::from_iter(lines.cloned()).join("; "))
}

fn cluster(view: &ClusterView) -> Check {
    let ClusterView { voters, voters_reachable, quorum, .. } = view;
    let summary = format!("{voters_reachable} of {voters} voters reachable, {quorum} needed");
    let (result, detail) = match view.leader_id {
        None => (Outcome::Failed, format!("no leader; {summary}")),
        Some(_) if !view.has_quorum => (Outcome::Failed, format!("no quorum; {summary}")),
        // Don't flag single-node clusters, which can never tolerate a failure.
        Some(id) if !view.survives_one_more_loss && *voters > 1 => {
            (Outcome::Attention, format!("leader {id}; cannot tolerate a node failure: {summary}"))
        }
        Some(id) => (Outcome::Ok, format!("leader {id}; {summary}")),
    };
    Check::new(CLUSTER, "", result, detail)
}

fn node(node: &NodeRow) -> Check {
    let subject = format!("node {}", node.id);
    let Some(health) = &node.health else {
        let reason = node.error.as_deref().filter(|_| node.waiting);
        return Check::new(HEALTH, subject, Outcome::Failed, reason.unwrap_or(NOT_RESPONDING));
    };
    let problems = health.checks.iter().filter(|(_, state)| *state != "healthy");
    let problems: Vec<String> = problems.map(|(part, state)| format!("{part}: {state}")).collect();
    let result = match health.status.as_str() {
        "healthy" => Outcome::Ok,
        "degraded" => Outcome::Attention,
        _ => Outcome::Failed,
    };
    let detail = if problems.is_empty() { health.status.clone() } else { problems.join("; ") };
    Check::new(HEALTH, subject, result, detail)
}

/// Checks that Prometheus is scraping every node.
pub(crate) async fn targets(source: &Source) -> Vec<Check> {
    if !matches!(source, Source::Prometheus(..)) {
        return Vec::new();
    }
    let row = |reading: Reading| {
        let (result, detail) = match reading.value == 1.0 {
            true => (Outcome::Ok, "target is up"),
            false => (Outcome::Failed, "target is down"),
        };
        Check::new("scrape", reading.instance, result, detail)
    };
    source.checks("scrape", "up", (Outcome::Failed, "no scrape targets found"), row).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_check_requires_leader_and_spare_voter() {
        let result = |leader_id, voters: usize, reachable| {
            let quorum = voters / 2 + 1;
            let view = ClusterView {
                leader_id,
                voters,
                voters_reachable: reachable,
                quorum,
                has_quorum: reachable >= quorum,
                survives_one_more_loss: reachable > quorum,
                ..ClusterView::default()
            };
            cluster(&view).result
        };
        assert_eq!(result(Some(1), 3, 3), Outcome::Ok);
        assert_eq!(result(Some(1), 3, 2), Outcome::Attention);
        assert_eq!(result(Some(1), 3, 1), Outcome::Failed);
        assert_eq!(result(None, 3, 3), Outcome::Failed);
        assert_eq!(result(Some(1), 1, 1), Outcome::Ok);
    }
}
