//! Finds the clusters at a list of `--join` addresses, and decides whether a node can join one of
//! them or bootstrap another.

use futures::future::join_all;
use llm_config_replica::is_restored_from;

use crate::node_client::{ClusterReport, NodeClient};

pub(crate) struct Survey {
    pub(crate) reports: Vec<ClusterReport>,
    /// Why each of the other addresses reported no cluster.
    pub(crate) failures: Vec<String>,
}

impl Survey {
    /// Waits until every address has responded or timed out.
    pub(crate) async fn run(client: &NodeClient, urls: &[String]) -> Self {
        let results = join_all(urls.iter().map(|url| client.cluster(url))).await;
        let (mut reports, mut failures) = (Vec::new(), Vec::new());
        for (url, result) in urls.iter().zip(results) {
            match result {
                Ok(report) => reports.push(report),
                Err(reason) => failures.push(format!("{url}: {reason}")),
            }
        }
        Self { reports, failures }
    }

    /// Returns the cluster that the addresses agree on, if any. A node without a leader doesn't count
    /// if another address reports a restore of its cluster.
    pub(crate) fn cluster_id(&self) -> Result<Option<String>, String> {
        let was_restored = |id| self.reports.iter().any(|new| is_restored_from(&new.id, id));
        let mut current =
            self.reports.iter().filter(|old| old.has_leader || !was_restored(&old.id));
        let Some(first) = current.next() else { return Ok(None) };
        match current.find(|other| other.id != first.id) {
            None => Ok(Some(first.id.clone())),
            Some(other) => Err(format!(
                "the --join addresses belong to different clusters: {} at {}, and {} at {}; list \
                only one cluster's nodes, or stop the other cluster",
                first.id, first.url, other.id, other.url
            )),
        }
    }

    /// Checks that no cluster exists, other than a predecessor that has lost its quorum.
    pub(crate) fn check_bootstrap(
        &self,
        is_predecessor: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        match self.reports.iter().find(|report| report.has_leader || !is_predecessor(&report.id)) {
            None => Ok(()),
            Some(ClusterReport { id, url, .. }) => Err(format!(
                "no cluster was created, because this node's --join address {url} belongs to cluster \
                {id}. If that cluster has lost its majority, recover from quorum loss. Otherwise, \
                stop that cluster or remove its addresses from this node's --join list"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cluster that was restored from a backup of `old`.
    const RESTORED: &str = "01010101-0101-8101-8101-64b0745ba37f";

    fn survey(nodes: &[(&str, bool)]) -> Survey {
        let reports = nodes.iter().map(|&(id, has_leader)| ClusterReport {
            url: String::new(),
            id: id.to_owned(),
            has_leader,
        });
        Survey { reports: reports.collect(), failures: Vec::new() }
    }

    #[test]
    fn join_ignores_only_leaderless_predecessor() {
        let beside = |node| survey(&[node, (RESTORED, true)]).cluster_id();
        assert_eq!(survey(&[]).cluster_id(), Ok(None));
        for node in [("old", false), (RESTORED, false)] {
            assert_eq!(beside(node), Ok(Some(RESTORED.to_owned())));
        }
        for node in [("old", true), ("other", false), ("other", true)] {
            assert!(beside(node).is_err(), "{node:?}");
        }
    }

    #[test]
    fn bootstrap_ignores_only_leaderless_predecessor() {
        let is_allowed = |node| survey(&[node]).check_bootstrap(|id| id == "old").is_ok();
        let nodes = [("old", false), ("old", true), ("other", false)];
        assert_eq!(nodes.map(is_allowed), [true, false, false]);
    }
}
