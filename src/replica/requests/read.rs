//! Serves linearizable reads on any node using ReadIndex (Ongaro, *Consensus: Bridging Theory and
//! Practice*, section 6.4).
//!
//! The leader confirms its leadership with a quorum and returns its commit index. The node serving
//! the read then waits until it has applied that index. All reads that are queued when a
//! confirmation round starts share that round. A read that arrives later must wait for the next
//! round, because the current one could miss a write acknowledged in the meantime.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use llm_config_proto::internal as pb;
use openraft::ReadPolicy;

use crate::batch::{Batch, respond_to_all, run_worker};
use crate::error::ReadError;
use crate::node::{Counters, Node};

/// Waits until this node's state includes every write that was acknowledged before the call.
pub(crate) async fn linearizable(node: &Arc<Node>, deadline: Instant) -> Result<(), ReadError> {
    loop {
        if let Some(failure) = node.local.failure() {
            return Err(ReadError::Failed(failure.to_string()));
        }
        let confirmation = node
            .reads
            .submit((), || run_worker(Arc::clone(node), |node| &node.reads, confirm_for_node));
        match tokio::time::timeout_at(deadline.into(), confirmation).await {
            Ok(Ok(Some(index))) => return wait_applied(node, index, deadline).await,
            Ok(Ok(None) | Err(_)) if Instant::now() < deadline => {
                node.wait_for_leader(None, deadline).await;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            Ok(Ok(None) | Err(_)) | Err(_) => return Err(ReadError::NoLeader),
        }
    }
}

/// Runs a single ReadIndex round for all reads queued on this node.
async fn confirm_for_node(node: Arc<Node>, (_, reads): Batch<(), Option<u64>>) {
    Counters::add(&node.counters.read_rounds);
    node.counters.read_served.fetch_add(reads.len() as u64, Ordering::Relaxed);
    let started_at = Instant::now();
    let index = confirm_anywhere(&node).await;
    if index.is_some() {
        node.counters.read_index_time.observe(started_at.elapsed());
    } else {
        Counters::add(&node.counters.read_failed);
    }
    respond_to_all(reads, &index);
}

async fn confirm_anywhere(node: &Arc<Node>) -> Option<u64> {
    let (leader, address) = node.leader()?;
    if leader == node.local.node_id() {
        return confirm(node).await;
    }
    let timeout = node.local.tuning.election_timeout_max;
    let mut peer = node.peer(leader, &address).ok()?;
    let request = node.request(leader, pb::ReadIndexRequest {}, timeout);
    tokio::select! {
        reply = tokio::time::timeout(timeout, peer.read_index(request)) => Some(reply.ok()?.ok()?.into_inner().index),
        () = node.another_leader(Some(leader)) => None,
    }
}

/// Confirms this node's leadership and returns the read index. Returns `None` if this node is not
/// the leader or cannot reach a quorum. Each round sends a message to every member, so rounds are
/// shared between reads from all nodes.
pub(crate) async fn confirm(node: &Arc<Node>) -> Option<u64> {
    let worker = || run_worker(Arc::clone(node), |node| &node.confirmations, confirm_all);
    // This waits for at most two timeouts: one for the current round and one for the next.
    node.confirmations.submit((), worker).await.ok()?
}

async fn confirm_all(node: Arc<Node>, (_, reply_to): Batch<(), Option<u64>>) {
    let index = confirm_once(&node).await;
    respond_to_all(reply_to, &index);
}

async fn confirm_once(node: &Node) -> Option<u64> {
    let started_at = Instant::now();
    let confirmation = async {
        // openraft sends the heartbeats, but only `quorum_contact` can determine which responses
        // are newer than this call.
        let linearizer = node.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.ok()?;
        node.local.confirmed_at(started_at).await;
        Some(linearizer.read_log_id().index())
    };
    tokio::select! {
        index = tokio::time::timeout(node.local.tuning.election_timeout_max, confirmation) => index.ok()?,
        () = node.deposed() => None,
    }
}

async fn wait_applied(node: &Node, index: u64, deadline: Instant) -> Result<(), ReadError> {
    wait(node, deadline, 0, |progress| progress.index >= index && !progress.is_restore_pending)
        .await
}

/// Waits until this node has applied a store revision.
pub(crate) async fn wait_revision(
    node: &Node,
    revision: u64,
    deadline: Instant,
) -> Result<(), ReadError> {
    wait(node, deadline, revision, |progress| progress.revision >= revision).await
}

async fn wait(
    node: &Node,
    deadline: Instant,
    wanted: u64,
    reached: impl Fn(&crate::storage::state::Progress) -> bool,
) -> Result<(), ReadError> {
    if reached(&node.local.state.progress()) {
        return Ok(());
    }
    let mut progress = node.local.state.watch_progress();
    let catch_up = progress.wait_for(|progress| reached(progress));
    match tokio::time::timeout_at(deadline.into(), catch_up).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(ReadError::Failed("state machine is closed".into())),
        Err(_) => Err(ReadError::Behind { wanted, applied: node.local.state.progress().revision }),
    }
}
