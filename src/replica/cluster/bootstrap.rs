//! Bootstraps a cluster exactly once, regardless of the order in which its nodes start.
//!
//! Every initial member writes an identical first log entry containing the membership from
//! `--initial-cluster`, so it is safe for any number of them to write it. The elected leader then
//! proposes the cluster ID. A node that starts late, or restarts before it has any data, queries
//! its peers first. If the cluster already exists, the node waits for the leader. If its ID is
//! registered with a different data directory, the node fails to start, because a voter that has
//! lost its voting record could vote twice in the same term.
//!
//! A cluster restored from a backup already exists before its nodes first connect. It rejects an
//! initial member with an empty data directory, which would otherwise vote without having the
//! restored state.

use std::collections::BTreeMap;

use llm_config_proto::internal as pb;
use openraft::errors::{InitializeError, RaftError};
use openraft::impls::BasicNode;

use crate::cluster::ping::{PingError, ping_node};
use crate::error::StartError;
use crate::node::Node;
use crate::storage::directory::Directory;

/// Returns a canonical string for an initial cluster that is independent of member order.
pub(crate) fn digest(initial_cluster: &BTreeMap<u64, String>) -> String {
    if initial_cluster.is_empty() {
        return String::new();
    }
    let list: Vec<String> =
        initial_cluster.iter().map(|(id, address)| format!("{id}={address}")).collect();
    list.join(",")
}

/// Bootstraps the cluster if it does not exist yet.
pub(crate) async fn create_cluster(
    node: &Node,
    initial_cluster: &BTreeMap<u64, String>,
) -> Result<(), StartError> {
    let is_initialized =
        node.raft.is_initialized().await.map_err(|error| StartError::Runtime(error.to_string()))?;
    // A node with a cluster ID is already a member, even if it just joined and has no data yet.
    if is_initialized || initial_cluster.is_empty() || node.local.cluster_id().is_some() {
        return Ok(());
    }
    let results = ping_all(node, initial_cluster).await;
    let replies: Vec<_> =
        results.iter().filter_map(|(id, result)| Some((id, result.as_ref().ok()?))).collect();
    if let Some(failure) = node.local.failure() {
        return Err(failure);
    }
    // Check every reply before acting on any, because the first one may come from a peer that has
    // not yet applied this node's registration.
    for (id, reply) in &replies {
        let own_id = node.local.node_id();
        if reply.removed {
            let reason = removal_reason(own_id, &reply.cluster_id);
            return Err(StartError::DataDir(format!(
                "{}: node {id} reports: {reason}",
                node.directory.root().display()
            )));
        }
        if let Some(recorded) = reply.incarnations.get(&own_id)
            && *recorded != node.local.identity.incarnation
        {
            return Err(StartError::DataDir(format!(
                "{}: node {id} reports that node {own_id} is registered in cluster {} with a different \
                data directory; a node ID cannot be reused after its data is lost or wiped. \
                Restore the original directory, or add this node with a new ID",
                node.directory.root().display(),
                reply.cluster_id,
            )));
        }
    }
    if let Some((_, reply)) = replies.iter().find(|(_, reply)| !reply.cluster_id.is_empty()) {
        tracing::info!(cluster_id = %reply.cluster_id, "cluster already bootstrapped; waiting for leader");
        return Ok(());
    }
    if results.iter().any(|(_, result)| matches!(result, Err(PingError::ExistingCluster(_)))) {
        tracing::warn!(
            "not bootstrapping, because an --initial-cluster address belongs to an existing \
            cluster; correct the list and restart this node, or use --join"
        );
        return Ok(());
    }
    let members: BTreeMap<u64, BasicNode> =
        initial_cluster.iter().map(|(id, address)| (*id, BasicNode::new(address))).collect();
    match node.raft.initialize(members).await {
        // `NotAllowed` means that an append or vote request from another initial member arrived
        // first, so bootstrap is already in progress.
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(StartError::Runtime(format!("failed to bootstrap cluster: {error}"))),
    }
}

/// Checks the local disk against the last durable position that each peer has recorded for it. See
/// [`super::confirmed::check`]. Peers that time out are checked on their first contact.
pub(crate) async fn check_disk(node: &Node) -> Result<(), StartError> {
    let peers = node.local.state.registry().nodes;
    let peers = peers.into_iter().map(|(id, member)| (id, member.raft)).collect();
    ping_all(node, &peers).await;
    node.local.failure().map_or(Ok(()), Err)
}

/// Stops this node permanently. Otherwise, a removed node would keep starting elections.
pub(crate) fn stop_removed(node: &Node) {
    let cluster_id = node.local.cluster_id().unwrap_or_default();
    node.local.fail(mark_removed(&node.directory, node.local.node_id(), &cluster_id));
}

/// Records on disk that this node was removed, and returns the error that stops it.
pub(crate) fn mark_removed(directory: &Directory, id: u64, cluster_id: &str) -> StartError {
    let reason = removal_reason(id, cluster_id);
    if let Err(error) = directory.mark_removed(&reason) {
        tracing::error!(%error, "failed to write `removed` marker file");
    }
    StartError::DataDir(reason)
}

/// Returns the error message shown on a removed node.
fn removal_reason(id: u64, cluster_id: &str) -> String {
    format!(
        "node {id} was removed from cluster {cluster_id} and cannot rejoin with this ID. To reuse \
        this machine, start it with --join and --join-token-file, or with --join, an empty data \
        directory, and a new node ID"
    )
}

async fn ping_all(
    node: &Node,
    initial_cluster: &BTreeMap<u64, String>,
) -> Vec<(u64, Result<pb::IdentifyReply, PingError>)> {
    let peers = initial_cluster.iter().filter(|(id, _)| **id != node.local.node_id());
    let requests =
        peers.map(|(id, address)| async move { (*id, ping_node(node, *id, address).await) });
    futures::future::join_all(requests).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_ignores_member_order() {
        let one = BTreeMap::from([(1, "a:1".to_owned()), (2, "b:1".to_owned())]);
        let other = BTreeMap::from([(2, "b:1".to_owned()), (1, "a:1".to_owned())]);
        assert_eq!(digest(&one), digest(&other));
        assert_ne!(digest(&one), digest(&BTreeMap::from([(1, "a:1".to_owned())])));
    }
}
