//! Pings a peer, verifies its identity, and records the status it reports.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::{Duration, Instant};

use llm_config_proto::internal as pb;
use llm_config_proto::internal::identify_reply::StopState;
use thiserror::Error;
use tonic::Status;

use crate::cluster::{confirmed, lineage};
use crate::error::StartError;
use crate::network::connections::{PeerClient, Purpose};
use crate::network::peer_identity;
use crate::node::Node;
use crate::storage::directory::RESTORED;

const PING_TIMEOUT_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
pub(crate) enum PingError {
    #[error("{0}")]
    Unreachable(String),
    /// The address belongs to a different node, or to a node in another cluster.
    #[error("{0}")]
    WrongNode(String),
    /// The cluster IDs match, but one of the two nodes has the other registered with a different
    /// data directory. This happens when a backup is restored twice and a node is left out of the
    /// second restore.
    #[error("peer data directory is from a different restore")]
    OtherHistory,
    #[error("reached cluster {0}, which was restored from a backup of this cluster")]
    Restored(String),
    /// Like `WrongNode`, but that node belongs to a cluster and this node doesn't.
    #[error("{0}")]
    ExistingCluster(String),
}

/// Requests a peer's identity and status. Pings also serve as the liveness check between nodes.
pub(crate) async fn ping_node(
    node: &Node,
    id: u64,
    address: &str,
) -> Result<pb::IdentifyReply, PingError> {
    let link = node.local.link(id, address);
    let sent_at = Instant::now();
    let result = match link.client(Purpose::Control) {
        Ok(client) => identify(node, id, client).await,
        Err(reason) => Err(PingError::Unreachable(reason)),
    };
    let reason = result.as_ref().err().map(PingError::to_string);
    node.local.connections.pinged(&link, reason.as_deref());
    match result {
        Ok(reply) => Ok(record(node, id, sent_at, reply)),
        Err(error @ PingError::Unreachable(_)) => {
            // The connection may have died silently, and the next election needs a working one. A
            // leader keeps the connection, because on a congested link its heartbeats still get
            // through even when responses are late.
            if !node.leads() {
                link.reset(Purpose::Control);
            }
            Err(error)
        }
        Err(error) => {
            link.disconnect();
            if peer_identity::should_log(&format!("{address} {error}")) {
                tracing::warn!(address, expected_node = id, "{error}");
            }
            Err(error)
        }
    }
}

/// Pings the other voters, and returns the responses by node ID.
pub(crate) async fn ping_voters(node: &Node) -> BTreeMap<u64, pb::IdentifyReply> {
    let voters = node.voters();
    let mut peers = node.members();
    peers.retain(|id, _| *id != node.local.node_id() && voters.contains(*id));
    let pings = peers
        .iter()
        .map(|(id, address)| async move { Some((*id, ping_node(node, *id, address).await.ok()?)) });
    futures::future::join_all(pings).await.into_iter().flatten().collect()
}

/// Tells the running members that this node is exiting, so that they don't count that as a failure.
pub(crate) async fn announce_exit(node: &Node) {
    if node.local.failure().is_some() {
        return;
    }
    node.local.set_stop_state(StopState::Stopping);
    let mut peers = node.members();
    peers.retain(|id, _| *id != node.local.node_id() && node.local.reachable(*id));
    let pings = peers.iter().map(|(id, address)| ping_node(node, *id, address));
    // The responses don't matter, so a peer that has just failed must not delay the exit.
    let timeout = node.local.tuning.heartbeat_interval * 2;
    drop(tokio::time::timeout(timeout, futures::future::join_all(pings)).await);
}

pub(crate) fn request(node: &Node) -> pb::IdentifyRequest {
    let is_stopping = node.local.stop_state() != StopState::Running;
    pb::IdentifyRequest {
        address: node.local.addresses.own.clone(),
        is_stopping: Some(is_stopping),
    }
}

async fn identify(
    node: &Node,
    id: u64,
    mut client: PeerClient,
) -> Result<pb::IdentifyReply, PingError> {
    let timeout = PING_TIMEOUT_MIN.max(node.local.tuning.election_timeout_min)
        + node.local.progress.allowances.network();
    let message = request(node);
    let call = client.identify(node.request(id, message, timeout * 2));
    let reply = tokio::time::timeout(timeout, call)
        .await
        .map_err(|_| PingError::Unreachable(format!("no response within {timeout:?}")))?
        .map_err(|status| PingError::Unreachable(root_cause(&status)))?
        .into_inner();
    reject_empty_directory_in_restored_cluster(node, id, &reply);
    verify(node, id, &reply)?;
    Ok(reply)
}

/// Returns the innermost error message, since the outer ones are just "transport error".
pub(crate) fn root_cause(status: &Status) -> String {
    let causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.last().map_or_else(|| status.message().to_owned(), ToString::to_string)
}

fn verify(node: &Node, id: u64, reply: &pb::IdentifyReply) -> Result<(), PingError> {
    let local = &node.local;
    let is_same_cluster = match local.cluster_id() {
        Some(cluster_id) if !reply.cluster_id.is_empty() => cluster_id == reply.cluster_id,
        Some(_) => reply.awaits || reply.founding == local.identity.founding,
        None => true,
    };
    if local.cluster_id().is_some_and(|own| lineage::is_restored_from(&reply.cluster_id, &own)) {
        return Err(PingError::Restored(reply.cluster_id.clone()));
    }
    if reply.node_id != id {
        let reason = format!(
            "reached node {} instead of node {id}; check DNS and --initial-cluster",
            reply.node_id
        );
        return Err(match local.cluster_id() {
            None if !reply.cluster_id.is_empty() => PingError::ExistingCluster(reason),
            _ => PingError::WrongNode(reason),
        });
    }
    if !is_same_cluster {
        return Err(PingError::WrongNode(format!(
            "reached a node in another cluster; check DNS and --initial-cluster{}",
            peer_identity::restored_hint(&local.identity.founding)
        )));
    }
    let differs = |registered: Option<&String>, actual: &str| {
        registered.is_some_and(|registered| !actual.is_empty() && registered != actual)
    };
    let has_other_history = differs(local.state.incarnation(id).as_ref(), &reply.incarnation)
        || differs(reply.incarnations.get(&local.node_id()), &local.identity.incarnation);
    // A node without data must accept the response, because bootstrap uses it to decide whether the
    // node can join.
    match (has_other_history && local.cluster_id().is_some(), reply.cluster_id.is_empty()) {
        (false, _) => Ok(()),
        (true, true) => Err(PingError::WrongNode("peer data directory was wiped".into())),
        (true, false) => Err(PingError::OtherHistory),
    }
}

fn record(
    node: &Node,
    id: u64,
    sent_at: Instant,
    mut reply: pb::IdentifyReply,
) -> pb::IdentifyReply {
    if reply.wall_clock_ms > 0 {
        node.local.clocks.record(id, sent_at, reply.wall_clock_ms);
    }
    // A node with a hung disk cannot participate in a quorum.
    if !reply.disk_stalled {
        node.local.contacts.record_contact(id);
    }
    // A new data directory has nothing to compare yet. Bootstrap decides whether it is allowed to
    // replace a previous one.
    if node.local.cluster_id().is_some() {
        node.local.progress.record_applied(reply.progress.unwrap_or_default().applied_index);
        confirmed::check(node, id, &reply);
        confirmed::learn(node, reply.disks.take().unwrap_or_default());
    }
    let has_wrong_clock =
        reply.wall_clock_ms > 0 && node.local.clocks.is_wrong(reply.wall_clock_ms);
    node.local.reports.record(id, &reply, has_wrong_clock);
    node.space.record_peer(id, reply.storage_full, reply.disk_full);
    node.local.comparison.record(id, std::mem::take(&mut reply.checksums));
    reply
}

/// Stops an initial member with an empty data directory if the cluster was restored from a backup.
fn reject_empty_directory_in_restored_cluster(node: &Node, id: u64, reply: &pb::IdentifyReply) {
    let local = &node.local;
    let is_new_member = local.cluster_id().is_none() && !local.identity.founding.is_empty();
    if reply.node_id == id && is_new_member && reply.founding.starts_with(RESTORED) {
        local.fail(StartError::DataDir(format!(
            "{}: data directory is empty, but node {id} belongs to cluster {}, which was restored \
            from a backup; restore the same backup here with the same --initial-cluster before \
            starting this node",
            node.directory.root().display(),
            reply.cluster_id,
        )));
    }
}
