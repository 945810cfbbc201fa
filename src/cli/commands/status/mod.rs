//! The `status` command, which queries every endpoint and member and summarizes health and quorum.

mod collect;
mod render;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};

use llm_config_api_types::{MemberView, NamespaceUsageView, OffSiteBackups, UpgradeView};
use llm_config_client::v1;
use serde::{Deserialize, Serialize};

pub(crate) use self::collect::collect_status;
pub(super) use self::render::text;
use crate::args::{Format, Status};
use crate::output;
use crate::session::Session;
use crate::session::endpoints::address;

pub(super) const HEALTH_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Serialize)]
pub(crate) struct StatusView {
    pub(crate) cluster: Option<ClusterView>,
    pub(crate) nodes: Vec<NodeRow>,
    pub(crate) endpoints: Vec<EndpointView>,
    members: Vec<MemberView>,
    /// Null if no endpoint responded.
    upgrade: Option<UpgradeView>,
    /// Omitted if no node has `--off-site-location`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) off_site_backups: Option<OffSiteBackups>,
}

/// The cluster state according to the most up-to-date node.
#[derive(Debug, Default, Serialize)]
pub(crate) struct ClusterView {
    pub(crate) cluster_id: String,
    pub(crate) leader_id: Option<u64>,
    pub(crate) term: u64,
    pub(crate) revision: u64,
    pub(crate) committed_index: u64,
    pub(crate) voters: usize,
    pub(crate) voters_reachable: usize,
    pub(crate) quorum: usize,
    pub(crate) has_quorum: bool,
    pub(crate) survives_one_more_loss: bool,
    pub(crate) failure_tolerance: usize,
    pub(crate) target_voters: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) critical_zones: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) largest_namespaces: Vec<NamespaceUsageView>,
}

/// A node's self-reported state, or the most up-to-date node's view of it if it did not respond.
#[derive(Debug, Serialize)]
pub(crate) struct NodeRow {
    pub(crate) id: u64,
    role: String,
    reachable: bool,
    term: Option<u64>,
    /// The number of committed log entries that the node is behind by.
    lag_entries: Option<u64>,
    revision: Option<u64>,
    version: String,
    http: String,
    pub(super) grpc: String,
    pub(crate) health: Option<Health>,
    /// Whether the node at this member's address is waiting for a cluster. `error` has the reason.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) waiting: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}

/// The `GET /health` response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Health {
    /// One of `healthy`, `degraded` or `unhealthy`.
    pub(crate) status: String,
    #[serde(default)]
    uptime_seconds: u64,
    /// The result for each component, either `healthy` or a description of the problem.
    #[serde(default)]
    pub(crate) checks: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct EndpointView {
    pub(crate) endpoint: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    /// Whether the node responded with an error, for example because of an invalid token.
    #[serde(skip)]
    rejected: bool,
    /// Whether the node is waiting for a cluster. `error` has the reason.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    waiting: bool,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    node: Option<NodeView>,
}

#[derive(Debug, Serialize)]
struct NodeView {
    cluster_id: String,
    node_id: u64,
    role: String,
    leader_id: Option<u64>,
    term: u64,
    last_log_index: u64,
    committed_index: u64,
    applied_index: u64,
    revision: u64,
    version: String,
}

impl From<v1::StatusResponse> for NodeView {
    fn from(status: v1::StatusResponse) -> Self {
        Self {
            cluster_id: status.cluster_id,
            node_id: status.node_id,
            role: status.role,
            leader_id: status.leader_id,
            term: status.term,
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            revision: status.revision,
            version: status.version,
        }
    }
}

pub(crate) async fn run(session: &Session, args: Status) -> anyhow::Result<()> {
    let Some(interval) = args.watch else {
        let view = collect_status(&session.global, &session.options).await?;
        render::print(&view, session.output)?;
        let rejected = view.endpoints.iter().any(|endpoint| endpoint.rejected);
        anyhow::ensure!(
            view.has_response() || !rejected,
            "the nodes are reachable but rejected the request"
        );
        let is_waiting = view.endpoints.iter().any(|endpoint| endpoint.waiting);
        anyhow::ensure!(
            view.has_response() || !is_waiting,
            "the nodes that responded are waiting for a cluster"
        );
        anyhow::ensure!(view.has_response(), "no endpoint responded");
        if view.endpoints.iter().all(|endpoint| endpoint.error.is_none()) {
            super::tokens::mention_inactive_owners(session).await;
        }
        return Ok(());
    };
    let output = session.output;
    let paint = output.paint;
    let redraws = output.format == Format::Table && io::stdout().is_terminal();
    loop {
        let view = collect_status(&session.global, &session.options).await?;
        if redraws {
            // Redraw with a single write to avoid flicker.
            let text = text(&view, paint);
            output::write(&format!(
                "\u{1b}[H\u{1b}[2J{text}\nevery {interval:?}; press Ctrl-C to stop\n"
            ))?;
        } else {
            output.print_one_of_many(&view, |view| text(view, paint))?;
        }
        tokio::time::sleep(interval).await;
    }
}

impl StatusView {
    fn has_response(&self) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.node.is_some())
    }

    /// Returns the endpoints that are not members, such as nodes that are waiting to join.
    fn others(&self) -> impl Iterator<Item = &EndpointView> {
        self.endpoints.iter().filter(|other| {
            !self.nodes.iter().any(|member| match &other.node {
                Some(node) => node.node_id == member.id,
                None => member.has_address(address(&other.endpoint)),
            })
        })
    }
}

impl NodeRow {
    pub(super) fn has_address(&self, address: &str) -> bool {
        self.grpc == address || self.http == address
    }
}
