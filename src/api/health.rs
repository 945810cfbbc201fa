//! HTTP endpoints for health, readiness, liveness and leadership checks.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::FutureExt;
use http::StatusCode;
use llm_config_domain::query;
use llm_config_replica::{ClusterProgress, Replica, Role, SpaceStats, Status};
use llm_config_service::Service;
use llm_config_service::metrics::HealthSample;
use serde::Serialize;

const SERVICE: &str = "llm-config-manager";
/// The node is degraded if the cache lags storage by more than this many revisions.
const CACHE_LAG_REVISIONS_MAX: u64 = 1_000;
const DISK_FREE_PERCENT_MIN: u64 = 10;
/// The timeout for the storage read performed by `/health`.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const MIGRATING: &str = "activating the data format; writes are rejected until a quorum is available \
                         and every responding member runs 0.6 or later";

pub fn router(service: Service) -> Router {
    Router::new()
        .route("/health", get(health))
        .route("/health/live", get(live))
        .route("/health/ready", get(ready))
        .route("/health/leader", get(leader))
        .with_state(service)
}

/// The health of a component, ordered by severity. A node is only as healthy as its worst
/// component.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Healthy,
    /// Degraded because a node is running out of space.
    LowSpace(String),
    Degraded(String),
    Unhealthy(String),
}

impl Health {
    fn as_str(&self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::LowSpace(_) | Self::Degraded(_) => "degraded",
            Self::Unhealthy(_) => "unhealthy",
        }
    }

    pub fn message(&self) -> String {
        match self {
            Self::Healthy => self.as_str().to_owned(),
            Self::LowSpace(reason) | Self::Degraded(reason) | Self::Unhealthy(reason) => {
                format!("{}: {reason}", self.as_str())
            }
        }
    }

    fn level(&self) -> u8 {
        match self {
            Self::Healthy => 2,
            Self::LowSpace(_) | Self::Degraded(_) => 1,
            Self::Unhealthy(_) => 0,
        }
    }

    fn status(&self) -> StatusCode {
        match self {
            Self::Healthy | Self::LowSpace(_) | Self::Degraded(_) => StatusCode::OK,
            Self::Unhealthy(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

#[derive(Debug, Serialize)]
struct Body {
    status: &'static str,
    service: &'static str,
    version: &'static str,
    node_id: u64,
    /// Null until the node has bootstrapped or joined a cluster.
    cluster_id: Option<String>,
    role: &'static str,
    leader_id: Option<u64>,
    term: u64,
    applied_index: u64,
    uptime_seconds: u64,
    checks: Checks,
    /// The last connection error for each member that has one, keyed by node ID.
    connection_errors: BTreeMap<u64, String>,
    /// Why the node is slow. This doesn't affect `status`, because the node still serves requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Checks {
    raft: String,
    storage: String,
    cache: String,
    disk: String,
    secrets: String,
    restart: String,
    clock: String,
}

async fn health(State(service): State<Service>) -> Response {
    // The checks read disk usage and storage, so they can block on I/O.
    let task = tokio::task::spawn_blocking(move || report(&service));
    let problem = match tokio::time::timeout(CHECK_TIMEOUT, task).await {
        Ok(Ok((status, body))) => return (status, Json(body)).into_response(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "disk is not responding to reads".to_owned(),
    };
    let body = serde_json::json!({"status": "unhealthy", "checks": {"storage": format!("unhealthy: {problem}")}});
    (StatusCode::SERVICE_UNAVAILABLE, Json(body)).into_response()
}

/// Runs every check that `/health` reports. May block on disk I/O.
pub fn components(service: &Service, status: &Status) -> Vec<(&'static str, Health)> {
    every_check(service, status).into()
}

fn every_check(service: &Service, status: &Status) -> [(&'static str, Health); 7] {
    let replica = service.replica();
    let space = replica.stats().space;
    let mut raft = match service.joining() {
        Some(reason) => Health::Unhealthy(reason),
        None => with_progress(raft(status, replica.awaits_cluster()), status, &replica.progress()),
    };
    if raft == Health::Healthy && replica.is_migrating() {
        raft = Health::Degraded(MIGRATING.to_owned());
    }
    [
        ("raft", with_connection_errors(raft, &replica.connection_errors())),
        ("storage", storage(replica, status.role, &space)),
        ("cache", cache(service)),
        ("disk", if replica.is_paused() { paused(&space) } else { disk(&space) }),
        ("secrets", secrets(service)),
        ("restart", restart(service)),
        ("clock", clock(replica.stats().clock_ahead_ms)),
    ]
}

/// Returns the health levels to export as metrics, along with each component's problem, if any.
pub fn look(service: &Service) -> (HealthSample, Vec<(&'static str, Option<String>)>) {
    let checks = every_check(service, &service.replica().status());
    let levels = checks.each_ref().map(|(part, check)| (*part, check.level()));
    let whole = levels.into_iter().map(|(_, level)| level).min().unwrap_or(2);
    // The restart and clock checks have their own metrics.
    let [parts @ .., _, _] = levels;
    let problems = checks.map(|(part, check)| match check {
        Health::Healthy => (part, None),
        Health::LowSpace(problem) | Health::Degraded(problem) | Health::Unhealthy(problem) => {
            (part, Some(problem))
        }
    });
    (HealthSample { whole, parts }, problems.into())
}

fn report(service: &Service) -> (StatusCode, Body) {
    let status = service.replica().status();
    let checks = every_check(service, &status).map(|(_, check)| check);
    let worst = checks.iter().max().cloned().unwrap_or(Health::Healthy);
    let [raft, storage, cache, disk, secrets, restart, clock] = checks.map(|check| check.message());
    let mut warnings = service.slowness();
    // Only the leader's verdicts move votes, and `status` would repeat them for every node.
    if status.role == Role::Leader {
        warnings.extend(service.replica().member_warnings());
    }
    let body = Body {
        status: worst.as_str(),
        service: SERVICE,
        version: env!("CARGO_PKG_VERSION"),
        node_id: status.node_id,
        cluster_id: status.cluster_id,
        role: status.role.as_str(),
        leader_id: status.leader_id,
        term: status.term,
        applied_index: status.applied_index,
        uptime_seconds: service.started().elapsed().as_secs(),
        checks: Checks { raft, storage, cache, disk, secrets, restart, clock },
        connection_errors: service.replica().connection_errors(),
        warnings,
    };
    (worst.status(), body)
}

/// Checks Raft health. Without a quorum the cluster can't accept writes, so every node reports
/// unhealthy.
fn raft(status: &Status, is_joining: bool) -> Health {
    if is_joining {
        return Health::Unhealthy(format!(
            "waiting to be added to the cluster; run `llm-config cluster add --id {} …` (see the \
             log for the full command)",
            status.node_id
        ));
    }
    if status.cluster_id.is_none() {
        return Health::Unhealthy(
            "cluster is not bootstrapped yet; start the other initial members or check \
             --initial-cluster"
                .to_owned(),
        );
    }
    if status.leader_id.is_none() {
        return Health::Unhealthy(format!("no leader available{}", no_leader_hint(status)));
    }
    if !status.has_quorum {
        return Health::Unhealthy("cannot reach a quorum".to_owned());
    }
    if let Some(leader) = status.unreachable_leader() {
        return Health::Degraded(format!(
            "leader (node {leader}) is not responding; writes and linearizable reads will fail on \
             this node"
        ));
    }
    let unreachable_ids: Vec<_> = status
        .members
        .iter()
        .filter(|m| m.id != status.node_id && !m.reachable)
        .map(|m| m.id.to_string())
        .collect();
    // Followers only talk to the leader, so they can't tell whether other members are reachable.
    if status.role == Role::Leader && !unreachable_ids.is_empty() {
        return Health::Degraded(format!("cannot reach node {}", unreachable_ids.join(", ")));
    }
    Health::Healthy
}

/// Adds the problems that heartbeats don't reveal to `contact`, the result of [`raft`].
fn with_progress(contact: Health, status: &Status, progress: &ClusterProgress) -> Health {
    let Some(leader) = status.leader_id else { return contact };
    // On the leader, the stall already says this.
    let is_stuck_follower = progress.is_apply_stuck && leader != status.node_id;
    let cause = if is_stuck_follower { "; this node has stopped applying entries" } else { "" };
    if let Some(stall) = &progress.stall {
        return Health::Unhealthy(format!(
            "writes are stalled: the leader (node {leader}) {stall}{cause}"
        ));
    }
    let mut health = contact;
    // The disk check explains a paused node.
    for member in status.members.iter().filter(|member| !member.disk_full) {
        let Some(duration) = progress.behind.get(&member.id) else { continue };
        let problem = format!("is missing committed writes (for {}s)", duration.as_secs());
        if member.id == status.node_id {
            return Health::Unhealthy(format!("this node {problem}, and serves old values{cause}"));
        }
        // Only the leader knows why its entries don't arrive.
        if status.role == Role::Leader && member.role != Role::Learner && health == Health::Healthy
        {
            health = Health::Degraded(format!("node {} {problem}", member.id));
        }
    }
    health
}

/// Appends peer connection errors to the health message so that they are also logged.
fn with_connection_errors(mut health: Health, connection_errors: &BTreeMap<u64, String>) -> Health {
    if let Health::Degraded(problem) | Health::Unhealthy(problem) = &mut health {
        for (id, error) in connection_errors {
            problem.push_str(&format!("; node {id} at {error}"));
        }
    }
    health
}

fn no_leader_hint(status: &Status) -> String {
    let (local, peers): (Vec<_>, Vec<_>) =
        status.members.iter().partition(|member| member.id == status.node_id);
    if local.iter().any(|member| !member.reachable) {
        return ": disk is not responding".to_owned();
    }
    if peers.is_empty() || peers.iter().any(|member| member.reachable) {
        return String::new();
    }
    let addresses: Vec<_> = peers.iter().map(|member| member.addresses.raft.as_str()).collect();
    format!(
        ": no peers are reachable at {}; start them if they are down, or set --peer-addresses if \
         they have moved",
        addresses.join(", ")
    )
}

fn storage(replica: &Replica, role: Role, space: &SpaceStats) -> Health {
    if let Some(error) = replica.failure().now_or_never() {
        return Health::Unhealthy(error.to_string());
    }
    if let Some(problem) = replica.data_loss() {
        return Health::Unhealthy(problem);
    }
    if let Some(age) = replica.hung_disk() {
        // Return before reading from storage, since the read would block too.
        return Health::Degraded(format!("disk has not responded for {}s", age.as_secs()));
    }
    match query::meta(&replica.view()) {
        // The disk check explains a paused node, which doesn't block writes.
        Ok(_) if replica.is_paused() => divergence(replica),
        Ok(_) if role == Role::Learner && space.quota_full => {
            divergence(replica).max(learner_quota(space))
        }
        Ok(_) => divergence(replica).max(quota(space)),
        Err(error) => Health::Unhealthy(error.to_string()),
    }
}

/// Checks whether the state has diverged between nodes.
fn divergence(replica: &Replica) -> Health {
    let differing = replica.differing();
    let Some(index) = differing.values().max() else { return Health::Healthy };
    let list = |ids: Vec<u64>| ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let diverged = replica.diverged();
    Health::Degraded(if diverged.is_empty() {
        let nodes = list(differing.keys().copied().collect());
        format!("state mismatch between nodes {nodes} at log index {index}; no majority yet")
    } else {
        let nodes = list(diverged.into_iter().collect());
        format!(
            "state of node {nodes} has diverged from the majority at log index {index}; replace \
             the node"
        )
    })
}

/// Checks the storage quota. A full store still serves reads and deletes, so it is degraded rather
/// than unhealthy.
fn quota(space: &SpaceStats) -> Health {
    let usage = format!("{} of {} bytes used", space.used_bytes, space.quota_bytes);
    if space.quota_full {
        return Health::LowSpace(format!(
            "storage quota exceeded, rejecting writes: {usage}; delete entries or raise \
             --storage-quota"
        ));
    }
    match space.full_peer {
        Some(peer) => {
            Health::LowSpace(format!("rejecting writes because node {peer} is out of space"))
        }
        None if space.quota_near => Health::LowSpace(format!("approaching storage quota: {usage}")),
        None => Health::Healthy,
    }
}

/// A learner continues past its quota, and doesn't block writes.
fn learner_quota(space: &SpaceStats) -> Health {
    Health::LowSpace(format!(
        "storage quota exceeded: {} of {} bytes used; raise --storage-quota, so that this node can \
         take a vote",
        space.used_bytes, space.quota_bytes
    ))
}

/// Checks cache lag. A lagging cache is bypassed, so reads are slower but still correct. Brief lag
/// is normal.
fn cache(service: &Service) -> Health {
    match service.cache_lag() {
        0..=CACHE_LAG_REVISIONS_MAX => Health::Healthy,
        lag => Health::Degraded(format!(
            "cache is {lag} revisions behind storage and is being bypassed"
        )),
    }
}

fn paused(space: &SpaceStats) -> Health {
    if !space.disk_full {
        return Health::Unhealthy(format!(
            "storage quota exceeded, replication to this node is paused: {} of {} bytes used; \
             raise --storage-quota to match the other nodes",
            space.used_bytes, space.quota_bytes
        ));
    }
    Health::Unhealthy(format!(
        "disk is full, replication to this node is paused: {} bytes free, --disk-reserve is {} bytes; \
         free up disk space",
        space.disk_free_bytes, space.disk_reserve_bytes
    ))
}

fn disk(space: &SpaceStats) -> Health {
    let free = space.disk_free_bytes;
    if space.disk_full {
        return Health::Degraded(format!(
            "disk is full, rejecting writes: {free} bytes free, {} bytes reserved; free up disk \
             space",
            space.disk_reserve_bytes
        ));
    }
    let percent = free.saturating_mul(100).checked_div(space.disk_capacity_bytes).unwrap_or(100);
    if percent < DISK_FREE_PERCENT_MIN {
        return Health::Degraded(format!("low disk space: {percent}% free ({free} bytes)"));
    }
    Health::Healthy
}

/// Checks the master keys. A missing key only affects secrets, so the node is degraded rather than
/// unhealthy.
fn secrets(service: &Service) -> Health {
    service.problem_of_master_keys().map_or(Health::Healthy, Health::Degraded)
}

/// Checks whether the node would survive a restart. Until then it works, so it is only degraded.
fn restart(service: &Service) -> Health {
    let problems = service.restart_problems();
    if problems.is_empty() {
        return Health::Healthy;
    }
    Health::Degraded(format!("don't restart any node: {}", problems.join("; ")))
}

/// Checks the local clock. Requests use the cluster's time, so a wrong clock only degrades the node.
fn clock(ahead_ms: i64) -> Health {
    if ahead_ms == 0 {
        return Health::Healthy;
    }
    let seconds = ahead_ms.unsigned_abs().saturating_add(500) / 1_000;
    let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
    Health::Degraded(format!(
        "this node's clock is {seconds}s {direction} the cluster's time; check time synchronization (NTP)"
    ))
}

#[derive(Serialize)]
pub(crate) struct Probe {
    status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
}

pub(crate) async fn live() -> Json<Probe> {
    Json(Probe { status: "alive", reason: None })
}

async fn ready(State(service): State<Service>) -> Response {
    if service.ready() {
        return Json(Probe { status: "ready", reason: None }).into_response();
    }
    let reason = if service.replica().is_paused() {
        if service.replica().stats().space.disk_full {
            "disk is full; free up disk space"
        } else {
            "storage quota exceeded; raise --storage-quota"
        }
    } else if service.joining().is_some() {
        "joining the cluster; see /health for the progress"
    } else if service.replica().awaits_cluster() {
        "waiting to be added to the cluster; run `llm-config cluster add`"
    } else if service.replica().is_migrating() && service.replica().status().leader_id.is_some() {
        MIGRATING
    } else {
        "node has no leader, is still catching up, or has not loaded any tokens yet"
    };
    (StatusCode::SERVICE_UNAVAILABLE, Json(Probe { status: "not_ready", reason: Some(reason) }))
        .into_response()
}

#[derive(Serialize)]
struct Leadership {
    role: &'static str,
    node_id: u64,
    leader_id: Option<u64>,
    term: u64,
}

/// Returns 200 only on the leader. A leader that has lost quorum returns 503, since it is about to
/// step down.
async fn leader(State(service): State<Service>) -> Response {
    let status = service.replica().status();
    let is_leader = status.role == Role::Leader && status.has_quorum;
    let code = if is_leader { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = Leadership {
        role: status.role.as_str(),
        node_id: status.node_id,
        leader_id: status.leader_id,
        term: status.term,
    };
    (code, Json(body)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use llm_config_service::testing::status;

    #[test]
    fn unhealthy_without_quorum() {
        assert_eq!(raft(&status(), false), Health::Healthy);
        assert_eq!(raft(&status(), true).as_str(), "unhealthy");
        for broken in [
            Status { has_quorum: false, ..status() },
            Status { leader_id: None, ..status() },
            Status { cluster_id: None, ..status() },
        ] {
            assert_eq!(
                raft(&broken, false).status(),
                StatusCode::SERVICE_UNAVAILABLE,
                "{broken:?}"
            );
        }
    }

    #[test]
    fn leader_degraded_when_peer_unreachable() {
        let mut status = status();
        status.members[2].reachable = false;
        assert_eq!(raft(&status, false), Health::Degraded("cannot reach node 3".to_owned()));
        assert_eq!(raft(&status, false).status(), StatusCode::OK);
    }

    #[test]
    fn follower_degraded_when_leader_unreachable() {
        let mut status = Status { role: Role::Follower, leader_id: Some(3), ..status() };
        assert_eq!(raft(&status, false), Health::Healthy);
        status.members[2].reachable = false;
        assert_eq!(raft(&status, false).as_str(), "degraded");
    }

    #[test]
    fn degraded_on_low_disk_space() {
        let space = |disk_free_bytes| SpaceStats {
            disk_capacity_bytes: 1000,
            disk_free_bytes,
            ..SpaceStats::default()
        };
        assert_eq!(disk(&space(100)), Health::Healthy);
        assert_eq!(disk(&space(99)).as_str(), "degraded");
        assert_eq!(disk(&SpaceStats::default()), Health::Healthy);
        let full = SpaceStats { disk_full: true, ..space(500) };
        assert!(disk(&full).message().contains("rejecting writes"));
    }

    #[test]
    fn degraded_on_wrong_clock() {
        assert_eq!(clock(0), Health::Healthy);
        assert!(clock(7_000).message().starts_with("degraded: this node's clock is 7s ahead of"));
        assert!(clock(-3_599_998).message().contains("3600s behind"));
    }

    #[test]
    fn degraded_on_storage_quota() {
        let space = SpaceStats { used_bytes: 95, quota_bytes: 100, ..SpaceStats::default() };
        assert_eq!(quota(&space), Health::Healthy);
        let near = SpaceStats { quota_near: true, ..space };
        assert!(
            quota(&near).message().starts_with("degraded: approaching storage quota: 95 of 100")
        );
        let full = SpaceStats { quota_full: true, ..near };
        assert!(quota(&full).message().contains("--storage-quota"));
        assert_eq!(quota(&full).status(), StatusCode::OK);
        let other = SpaceStats { full_peer: Some(3), ..space };
        assert!(quota(&other).message().contains("node 3"));
    }

    #[test]
    fn isolated_node_reports_peer_addresses() {
        let mut isolated = Status { leader_id: None, ..status() };
        for member in &mut isolated.members {
            member.addresses.raft = format!("node{}:50061", member.id);
            member.reachable = member.id == isolated.node_id;
        }
        let message = raft(&isolated, false).message();
        assert!(
            message.contains("node2:50061") && message.contains("--peer-addresses"),
            "{message}"
        );
    }

    #[test]
    fn worst_component_determines_health() {
        let parts =
            [Health::Degraded("z".to_owned()), Health::Unhealthy("a".to_owned()), Health::Healthy];
        assert_eq!(parts.iter().max().unwrap().as_str(), "unhealthy");
    }
}
