//! The `status` command, which queries every endpoint and member and summarizes health and quorum.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use futures::future::{FutureExt as _, join_all};
use llm_config_api_types::{MemberView, OffSiteBackups, UpgradeView};
use llm_config_client::{Client, Error, Options, v1};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::cluster::membership_notes;
use crate::args::{Format, Global, Status};
use crate::output::view::views;
use crate::output::{
    self, Output, Paint, cell, display_or_dash, one_line, or_dash, table, yes_or_no,
};
use crate::session::endpoints::{self, address};
use crate::session::http::Http;
use crate::session::{Session, credentials};

/// The timeout for members that are not in `--endpoints`. It is short so that a dead member does
/// not delay the output.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
/// Statuses older than this are fetched again, because a new leader can be elected while we wait
/// for a hung node.
const STALE_AFTER: Duration = Duration::from_secs(1);
const UNKNOWN: &str = "unknown";
const MEMBERS_MAX: usize = 64;
pub(super) const HEALTH_BYTES_MAX: usize = 64 << 10;
const LOST_VOLUMES_ADVICE: &str = "A waiting node is running without its data, so it can't vote, \
    and restarting it doesn't help. It rejoins once the cluster has a quorum. Start any stopped \
    voters, or reattach the original volumes. If most volumes are lost, recover from quorum loss \
    with `llm-config-manager recover`.";

#[derive(Debug, Serialize)]
pub(crate) struct StatusView {
    pub(crate) cluster: Option<ClusterView>,
    pub(crate) nodes: Vec<NodeRow>,
    pub(crate) endpoints: Vec<EndpointView>,
    members: Vec<MemberView>,
    /// Null if every endpoint runs a release without finalization.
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
    // The 0.3.0 chart's `helm test` expects this field directly after `voters`.
    pub(crate) voters_reachable: usize,
    pub(crate) quorum: usize,
    pub(crate) has_quorum: bool,
    pub(crate) survives_one_more_loss: bool,
    pub(crate) failure_tolerance: usize,
    pub(crate) target_voters: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) critical_zones: Vec<String>,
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

type Responses = Vec<(String, Result<v1::StatusResponse, Error>)>;

pub(crate) async fn run(session: &Session, args: Status) -> anyhow::Result<()> {
    let Some(interval) = args.watch else {
        let view = collect_status(&session.global, &session.options).await?;
        print(&view, session.output)?;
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
    let (output, paint) = (session.output, session.output.paint);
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

fn print(view: &StatusView, output: Output) -> anyhow::Result<()> {
    for endpoint in &view.endpoints {
        if let Some(error) = endpoint.error.as_ref().filter(|_| !endpoint.waiting) {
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

/// Queries all endpoints and members.
pub(crate) async fn collect_status(
    global: &Global,
    options: &Options,
) -> anyhow::Result<StatusView> {
    let clients = endpoints::each(global, options)?;
    let (scheme, limit) = (endpoints::scheme(global, options), options.timeout.min(MEMBER_TIMEOUT));
    let http = &Http::new(options.tls.as_ref(), scheme == "https", limit);
    let get_health = async |address: &str| {
        let url = format!("{scheme}://{address}/health");
        Some(http.as_ref().ok()?.get(&url, HEALTH_BYTES_MAX).await.ok()?.1)
    };
    let waiting = RefCell::new(BTreeSet::new());
    // The SDK would retry `NOT_READY` until it times out, and then report only the message.
    let get_status = async |client: &Client, address: &str| {
        let health = async { serde_json::from_slice::<Value>(&get_health(address).await?).ok() };
        let health = health.shared();
        let reason = tokio::select! {
            status = client.status() => match status {
                Err(error) if error.is_outage() => {
                    health.await.as_ref().and_then(starting_reason).ok_or(error)?
                }
                status => return status,
            },
            Some(reason) = async { waiting_reason(&health.clone().await?) } => reason,
        };
        waiting.borrow_mut().insert(address.to_owned());
        Err(Error::NotSent { reason })
    };
    let (get_health, get_status) = (&get_health, &get_status);
    let start = Instant::now();
    let mut responses: Responses = join_all(clients.iter().map(|(endpoint, client)| async move {
        ((*endpoint).clone(), get_status(client, address(endpoint)).await)
    }))
    .await;
    for (_, result) in &mut responses {
        credentials::add_token_hint(result.as_mut().err(), global);
    }
    let members = most_up_to_date(&responses).map_or_else(Vec::new, |best| best.members.clone());
    let node_ids: BTreeSet<u64> = in_cluster(&responses).map(|status| status.node_id).collect();
    let details = members.iter().take(MEMBERS_MAX).map(|member| {
        let has_responded = node_ids.contains(&member.id);
        async move {
            let status = async {
                if has_responded || member.grpc.is_empty() {
                    return None;
                }
                let options = options.clone().timeout(limit).attempt_timeout(limit);
                let client = Client::with_options([format!("{scheme}://{}", member.grpc)], options);
                Some(get_status(&client.ok()?, &member.grpc).await)
            };
            let health = async { serde_json::from_slice(&get_health(&member.http).await?).ok() };
            (member.id, futures::join!(status, health))
        }
    });
    let details: BTreeMap<u64, Detail> = join_all(details).await.into_iter().collect();
    if start.elapsed() > STALE_AFTER {
        let refreshes =
            clients.iter().zip(&mut responses).map(|((_, client), (_, response))| async move {
                if response.is_ok()
                    && let Ok(Ok(now)) = tokio::time::timeout(limit, client.status()).await
                {
                    *response = Ok(now);
                }
            });
        join_all(refreshes).await;
    }
    let upgrades = clients.iter().zip(&responses).map(|((_, client), (_, response))| async move {
        let rank = rank(response.as_ref().ok()?);
        let upgrade = tokio::time::timeout(limit, client.get_upgrade(v1::GetUpgradeRequest {}));
        Some((rank, upgrade.await.ok()?.ok()?))
    });
    let uploads = clients.iter().zip(&responses).map(|((_, client), (_, response))| async move {
        let rank = rank(response.as_ref().ok()?);
        let backups = off_site_backups(client, limit).await?;
        Some(((backups.state != UNKNOWN, rank), backups))
    });
    let (upgrades, uploads) = futures::join!(join_all(upgrades), join_all(uploads));
    let upgrade = upgrades.into_iter().flatten().max_by_key(|(rank, _)| *rank);
    let uploads = uploads.into_iter().flatten().max_by_key(|(rank, _)| *rank);
    let (mut view, waiting) = (view(responses, &details), waiting.borrow());
    view.upgrade = upgrade.map(|(_, upgrade)| upgrade.into());
    view.off_site_backups = uploads.map(|(_, backups)| backups).filter(OffSiteBackups::is_enabled);
    for endpoint in &mut view.endpoints {
        endpoint.waiting = waiting.contains(address(&endpoint.endpoint));
    }
    for node in &mut view.nodes {
        node.waiting = waiting.contains(&node.grpc);
    }
    Ok(view)
}

/// Returns `None` if the node's release has no uploads.
async fn off_site_backups(client: &Client, timeout: Duration) -> Option<OffSiteBackups> {
    let request = client.get_off_site_backups(v1::GetOffSiteBackupsRequest::default());
    let reason = match tokio::time::timeout(timeout, request).await {
        Ok(Ok(backups)) => return Some(backups.into()),
        Ok(Err(Error::Rejected(rejection))) if rejection.code == "UNIMPLEMENTED" => return None,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {timeout:?}"),
    };
    let summary = format!("{UNKNOWN} ({reason})");
    Some(v1::OffSiteBackups { state: UNKNOWN.into(), summary, ..Default::default() }.into())
}

/// Returns why a node without data is waiting. Its `/health` response is an API error.
fn waiting_reason(health: &Value) -> Option<String> {
    health["detail"].as_str().filter(|_| health["code"] == "NOT_READY").map(str::to_owned)
}

/// Returns why a node that has started has no cluster yet. Until then, it can't verify a token.
fn starting_reason(health: &Value) -> Option<String> {
    health["checks"]["raft"]
        .as_str()
        .filter(|_| health.get("cluster_id") == Some(&Value::Null))
        .map(str::to_owned)
}

/// A member's status and health responses.
type Detail = (Option<Result<v1::StatusResponse, Error>>, Option<Health>);

fn view(responses: Responses, details: &BTreeMap<u64, Detail>) -> StatusView {
    let statuses = details.values().filter_map(|(status, _)| status.as_ref()?.as_ref().ok());
    let self_reported: BTreeMap<u64, v1::StatusResponse> = in_cluster(&responses)
        .chain(statuses)
        .map(|status| (status.node_id, status.clone()))
        .collect();
    // Ignore nodes from other clusters. A leftover node at a member's address can have a higher
    // term.
    let cluster_id = most_up_to_date(&responses).map(|status| status.cluster_id.clone());
    let is_same_cluster =
        |status: &&v1::StatusResponse| Some(&status.cluster_id) == cluster_id.as_ref();
    let best =
        self_reported.values().filter(is_same_cluster).max_by_key(|status| rank(status)).cloned();
    let unresponsive: Vec<&str> = responses
        .iter()
        .filter(|(_, response)| response.is_err())
        .map(|(endpoint, _)| address(endpoint))
        .collect();
    let nodes: Vec<NodeRow> = best
        .iter()
        .flat_map(|best| {
            best.members.iter().map(|member| {
                node_row(member, best, &self_reported, details.get(&member.id), &unresponsive)
            })
        })
        .collect();
    let cluster = best.as_ref().map(|best| cluster(best, &nodes));
    let members = best.map_or_else(Vec::new, |best| views(best.members));
    let endpoints = responses
        .into_iter()
        .map(|(endpoint, response)| EndpointView {
            endpoint,
            error: response.as_ref().err().map(Error::to_string),
            rejected: response.as_ref().is_err_and(|error| error.rejection().is_some()),
            waiting: false,
            node: response.ok().map(NodeView::from),
        })
        .collect();
    StatusView { cluster, nodes, endpoints, members, upgrade: None, off_site_backups: None }
}

/// Ranks statuses by freshness, preferring a node that knows the leader, then the highest term,
/// then the leader itself.
fn rank(status: &v1::StatusResponse) -> (bool, u64, bool, u64) {
    (status.leader_id.is_some(), status.term, status.role == "leader", status.applied_index)
}

fn most_up_to_date(responses: &Responses) -> Option<&v1::StatusResponse> {
    responses
        .iter()
        .filter_map(|(_, response)| response.as_ref().ok())
        .max_by_key(|status| rank(status))
}

/// Skips the endpoints of other clusters, whose node IDs can be the same as a member's.
fn in_cluster(responses: &Responses) -> impl Iterator<Item = &v1::StatusResponse> {
    let cluster_id = most_up_to_date(responses).map(|status| &status.cluster_id);
    let statuses = responses.iter().filter_map(|(_, response)| response.as_ref().ok());
    statuses.filter(move |status| Some(&status.cluster_id) == cluster_id)
}

fn node_row(
    member: &v1::Member,
    best: &v1::StatusResponse,
    self_reported: &BTreeMap<u64, v1::StatusResponse>,
    detail: Option<&Detail>,
    unresponsive: &[&str],
) -> NodeRow {
    let response = self_reported.get(&member.id);
    let status = response.filter(|response| response.cluster_id == best.cluster_id);
    let cluster_mismatch = response
        .filter(|_| status.is_none())
        .map(|response| format!("belongs to a different cluster ({})", response.cluster_id));
    // Peers take a few seconds to detect a dead node, and a one-way partition can hide the failure
    // from them, so use our own observations too.
    let is_unresponsive = status.is_none()
        && [&member.grpc, &member.http]
            .iter()
            .any(|own_address| unresponsive.contains(&own_address.as_str()));
    let is_partitioned =
        status.is_some_and(|status| status.leader_id.is_none()) && best.leader_id.is_some();
    let position = status.map(|status| status.applied_index).or(member.matched_index);
    let error = detail.and_then(|(status, _)| status.as_ref()?.as_ref().err());
    NodeRow {
        id: member.id,
        role: status.map_or_else(|| member.role.clone(), |status| status.role.clone()),
        reachable: member.reachable && !is_unresponsive && !is_partitioned,
        term: status.map(|status| status.term),
        lag_entries: position.map(|position| best.committed_index.saturating_sub(position)),
        revision: status.map(|status| status.revision),
        version: status.map_or_else(|| member.version.clone(), |status| status.version.clone()),
        http: member.http.clone(),
        grpc: member.grpc.clone(),
        health: detail.and_then(|(_, health)| health.clone()),
        waiting: false,
        error: cluster_mismatch.or_else(|| error.map(Error::to_string)),
    }
}

fn cluster(best: &v1::StatusResponse, nodes: &[NodeRow]) -> ClusterView {
    let voters: Vec<&NodeRow> = nodes.iter().filter(|node| node.role != "learner").collect();
    let reachable = voters.iter().filter(|node| node.reachable).count();
    let quorum = voters.len() / 2 + 1;
    // The CLI can notice a failed node before the leader does.
    let spare = best.leader_id.map_or(0, |_| reachable.saturating_sub(quorum));
    let failure_tolerance = best.failure_tolerance.map_or(spare, |count| spare.min(count as usize));
    let is_stalled = best.leader_id.is_some() && best.has_quorum == Some(false);
    ClusterView {
        cluster_id: best.cluster_id.clone(),
        leader_id: best.leader_id,
        term: best.term,
        revision: best.revision,
        committed_index: best.committed_index,
        voters: voters.len(),
        target_voters: best.target_voters,
        critical_zones: best.critical_zones.clone(),
        voters_reachable: reachable,
        quorum,
        has_quorum: reachable >= quorum && !is_stalled,
        survives_one_more_loss: failure_tolerance > 0,
        failure_tolerance,
    }
}

pub(super) fn text(view: &StatusView, paint: Paint) -> String {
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

fn quorum(cluster: &ClusterView, paint: Paint) -> String {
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
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60);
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

    fn status(node_id: u64, term: u64, role: &str) -> v1::StatusResponse {
        v1::StatusResponse {
            node_id,
            term,
            role: role.into(),
            leader_id: Some(1),
            committed_index: 100,
            applied_index: 90,
            members: (1..=3)
                .map(|id| v1::Member {
                    id,
                    grpc: format!("10.0.0.{id}:50051"),
                    http: format!("10.0.0.{id}:8080"),
                    role: "follower".into(),
                    version: format!("9.9.{id}"),
                    reachable: id < 3,
                    matched_index: Some(70),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        }
    }

    fn unsent() -> Error {
        Error::NotSent { reason: "connection refused".into() }
    }

    #[test]
    fn prefers_leader_with_highest_term() {
        let responses = vec![
            ("a:1".to_owned(), Ok(status(1, 4, "leader"))),
            ("b:1".to_owned(), Ok(status(2, 5, "follower"))),
            ("c:1".to_owned(), Ok(status(3, 5, "leader"))),
        ];
        assert_eq!(most_up_to_date(&responses).unwrap().node_id, 3);
    }

    #[test]
    fn shows_unresponsive_nodes() {
        let responses =
            vec![("a:1".to_owned(), Ok(status(1, 5, "leader"))), ("b:1".to_owned(), Err(unsent()))];
        let health = Health {
            status: "degraded".into(),
            uptime_seconds: 90_000,
            warnings: vec!["slow disk".into()],
            checks: [
                ("disk".to_owned(), "degraded: 5% free".to_owned()),
                ("raft".to_owned(), "healthy".to_owned()),
            ]
            .into(),
        };
        let details = BTreeMap::from([
            (1, (None, Some(health))),
            (2, (Some(Ok(status(2, 5, "follower"))), None)),
            (3, (Some(Err(unsent())), None)),
        ]);
        let view = view(responses, &details);
        let text = text(&view, Paint(false));
        for expected in [
            "node 1 is the leader",
            "2 of 3 voters reachable, 2 needed: failure tolerance 0",
            "no response",
            "10.0.0.3:50051",
            "9.9.3",
            "1d1h",
            "node 1: disk: degraded: 5% free",
            "node 1: slow disk",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert!(!text.contains("raft: healthy"), "{text}");
        let json = serde_json::to_value(&view).unwrap();
        assert_eq!(json["endpoints"][0]["node_id"], 1);
        assert!(json["endpoints"][1]["error"].is_string());
        assert_eq!(
            (&json["nodes"][1]["lag_entries"], &json["nodes"][2]["lag_entries"]),
            (&10.into(), &30.into())
        );
        assert_eq!(json["cluster"]["survives_one_more_loss"], false);
        assert_eq!(json["nodes"][2]["reachable"], false);
    }

    #[test]
    fn partitioned_node_is_unreachable() {
        let partitioned = v1::StatusResponse { leader_id: None, ..status(2, 5, "follower") };
        let leader = || ("a:1".to_owned(), Ok(status(1, 5, "leader")));
        let reachable =
            |responses| view(responses, &BTreeMap::new()).cluster.unwrap().voters_reachable;
        assert_eq!(reachable(vec![leader()]), 2);
        assert_eq!(reachable(vec![leader(), ("b:1".to_owned(), Ok(partitioned))]), 1);
        for endpoint in ["http://10.0.0.2:50051", "10.0.0.2:8080"] {
            let responses = || vec![leader(), (endpoint.to_owned(), Err(unsent()))];
            assert_eq!(reachable(responses()), 1);
            let text = text(&view(responses(), &BTreeMap::new()), Paint(false));
            assert_eq!(text.matches("10.0.0.2:8080").count(), 1, "{text}");
        }
    }

    #[test]
    fn learners_do_not_count_toward_quorum() {
        let row = |role: &str, reachable| {
            let member = v1::Member { id: 9, role: role.into(), reachable, ..Default::default() };
            node_row(&member, &v1::StatusResponse::default(), &BTreeMap::new(), None, &[])
        };
        let best = v1::StatusResponse { leader_id: Some(1), ..Default::default() };
        let of = |nodes: &[NodeRow]| cluster(&best, nodes);
        let all = of(&[
            row("leader", true),
            row("follower", true),
            row("follower", true),
            row("learner", true),
        ]);
        assert_eq!((all.voters, all.quorum, all.survives_one_more_loss), (3, 2, true));
        let one = of(&[row("follower", true), row("follower", false), row("learner", true)]);
        assert!(!one.has_quorum);
        assert!(quorum(&one, Paint(false)).contains("no quorum"));
        let five: Vec<NodeRow> = (0..5).map(|_| row("follower", true)).collect();
        assert!(quorum(&of(&five), Paint(false)).ends_with("failure tolerance 2"));
    }

    #[test]
    fn formats_uptime() {
        let formatted = [59, 61, 3_700, 90_000].map(uptime);
        assert_eq!(formatted, ["59s", "1m1s", "1h1m", "1d1h"]);
    }
}
