//! Queries every endpoint and member, and combines their responses into one view.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::{FutureExt as _, join_all};
use llm_config_api_types::OffSiteBackups;
use llm_config_client::{Client, Error, Options, v1};
use serde_json::Value;

use super::{ClusterView, EndpointView, HEALTH_BYTES_MAX, Health, NodeRow, NodeView, StatusView};
use crate::args::Global;
use crate::output::view::views;
use crate::session::credentials;
use crate::session::endpoints::{self, address};
use crate::session::http::Http;

/// The timeout for members that are not in `--endpoints`. It is short so that a dead member does
/// not delay the output.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
/// Statuses older than this are fetched again, because a new leader can be elected while we wait
/// for a hung node.
const STALE_AFTER: Duration = Duration::from_secs(1);
const UNKNOWN: &str = "unknown";
const MEMBERS_MAX: usize = 64;

type Responses = Vec<(String, Result<v1::StatusResponse, Error>)>;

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
        let backups = off_site_backups(client, limit).await;
        Some(((backups.state != UNKNOWN, rank), backups))
    });
    let (upgrades, uploads) = futures::join!(join_all(upgrades), join_all(uploads));
    // Only an upgraded node knows that there is an upgrade to finalize.
    let upgrades = upgrades.into_iter().flatten();
    let upgrade = upgrades.max_by_key(|(rank, upgrade)| (upgrade.supported_format, *rank));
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

/// Returns the state `unknown` if the request fails.
async fn off_site_backups(client: &Client, timeout: Duration) -> OffSiteBackups {
    let request = client.get_off_site_backups(v1::GetOffSiteBackupsRequest::default());
    let reason = match tokio::time::timeout(timeout, request).await {
        Ok(Ok(backups)) => return backups.into(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {timeout:?}"),
    };
    let summary = format!("{UNKNOWN} ({reason})");
    v1::OffSiteBackups { state: UNKNOWN.into(), summary, ..Default::default() }.into()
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
        largest_namespaces: views(best.largest_namespaces.clone()),
        voters_reachable: reachable,
        quorum,
        has_quorum: reachable >= quorum && !is_stalled,
        survives_one_more_loss: failure_tolerance > 0,
        failure_tolerance,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::status::render::{quorum, text};
    use crate::output::Paint;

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
}
