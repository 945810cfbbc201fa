//! Serves linearizable reads on any node using ReadIndex (Ongaro, *Consensus: Bridging Theory and
//! Practice*, section 6.4).
//!
//! The leader confirms its leadership with a quorum and returns its commit index. The node serving
//! the read then waits until it has applied that index. Reads that arrive together share a round. A
//! read that arrives later starts another round, because the current one could miss a write
//! acknowledged in the meantime.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use llm_config_proto::internal as pb;
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver as _;

use crate::batch::Batch;
use crate::error::ReadError;
use crate::format::codec::vote_to_proto;
use crate::node::{Counters, Node};
use crate::peers::voters::Voters;
use crate::types::Vote;

/// Waits until this node's state includes every write that was acknowledged before the call.
pub(crate) async fn linearizable(node: &Arc<Node>, deadline: Instant) -> Result<(), ReadError> {
    let index = read_index(node, deadline).await?;
    wait_applied(node, index, deadline).await
}

/// Like [`linearizable`], but doesn't wait for the first command of a restored cluster.
pub(crate) async fn apply_committed(node: &Arc<Node>, deadline: Instant) -> Result<(), ReadError> {
    let index = read_index(node, deadline).await?;
    wait(node, deadline, 0, |progress| progress.index >= index).await
}

/// Returns an index that covers every acknowledged write.
async fn read_index(node: &Arc<Node>, deadline: Instant) -> Result<u64, ReadError> {
    loop {
        if let Some(failure) = node.local.failure() {
            return Err(ReadError::Failed(failure.to_string()));
        }
        let confirmation = node.reads.submit((), 0, |batch| run_round(Arc::clone(node), batch));
        match tokio::time::timeout_at(deadline.into(), confirmation).await {
            Ok(Ok(Some(index))) => return Ok(index),
            Ok(Ok(None) | Err(_)) if Instant::now() < deadline => {
                node.wait_for_leader(None, deadline).await;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            Ok(Ok(None) | Err(_)) | Err(_) => return Err(ReadError::NoLeader),
        }
    }
}

/// Runs a single ReadIndex round for a batch of reads.
async fn run_round(node: Arc<Node>, batch: Batch<(), Option<u64>>) {
    let reads = batch.close().await;
    Counters::add(&node.counters.read_rounds);
    node.counters.read_served.fetch_add(reads.len() as u64, Ordering::Relaxed);
    let started_at = Instant::now();
    let index = confirm_anywhere(&node).await;
    if index.is_some() {
        node.counters.read_index_time.observe(started_at.elapsed());
    } else {
        Counters::add(&node.counters.read_failed);
    }
    for ((), reply_to) in reads {
        // The client may have stopped waiting.
        let _ = reply_to.send(index);
    }
}

async fn confirm_anywhere(node: &Node) -> Option<u64> {
    let (leader, address) = node.leader()?;
    if leader == node.local.node_id() {
        return confirm(node, None).await;
    }
    let timeout = node.local.tuning.election_timeout_max;
    let mut peer = node.peer(leader, &address).ok()?;
    let vote = node.log.position().vote.as_ref().map(vote_to_proto);
    let request = node.request(leader, pb::ReadIndexRequest { vote }, timeout);
    tokio::select! {
        reply = tokio::time::timeout(timeout, peer.read_index(request)) => Some(reply.ok()?.ok()?.into_inner().index),
        () = node.another_leader(Some(leader)) => None,
    }
}

/// Confirms this node's leadership and returns the read index. Returns `None` if this node is not
/// the leader or cannot reach a quorum.
///
/// `follower` is the ID of the requesting node, and its vote after the reads arrived.
pub(crate) async fn confirm(node: &Node, follower: Option<(u64, Vote)>) -> Option<u64> {
    let confirmation = async {
        if let Some((id, vote)) = follower
            && let Some(index) = confirm_with_follower(node, id, vote).await
        {
            return Some(index);
        }
        let linearizer = node.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.ok()?;
        Some(linearizer.read_log_id().index())
    };
    tokio::select! {
        index = tokio::time::timeout(node.local.tuning.election_timeout_max, confirmation) => index.ok()?,
        () = node.deposed() => None,
    }
}

/// Returns the read index without a round of heartbeats, if this node and the follower are a quorum.
/// Both still voted for this leader after the reads arrived, so no later leader existed before then.
async fn confirm_with_follower(node: &Node, id: u64, vote: Vote) -> Option<u64> {
    // This policy returns the index without sending messages. Safety doesn't depend on its lease.
    let linearizer = node.raft.get_read_linearizer(ReadPolicy::LeaseRead).await.ok()?;
    let (read, metrics) = (linearizer.read_log_id(), node.raft.metrics());
    let metrics = metrics.borrow_watched();
    // The index and the voters must both belong to the leadership that the follower voted for.
    let is_same_leader =
        [*read.committed_leader_id(), metrics.vote.leader_id] == [vote.leader_id; 2];
    let voters = Voters::of(&metrics);
    (is_same_leader && voters.is_majority(&[id, node.local.node_id()].into())).then(|| read.index())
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
