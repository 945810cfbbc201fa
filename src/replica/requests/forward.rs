//! Forwards writes to the leader: over the open [`stream`], or else with one call per batch.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use llm_config_domain::Operation;
use llm_config_proto::internal as pb;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::stream;
use crate::batch::Batch;
use crate::batch::write::{Attempt, Write};
use crate::cluster::ping::root_cause;
use crate::network::connections::Purpose;
use crate::node::Node;

/// How long to wait for the old leader's response after a leader change. A hung leader never
/// responds.
const OLD_LEADER_TIMEOUT: Duration = Duration::from_millis(500);
/// Time reserved for the response to a forwarded write to reach this node.
const REPLY_MARGIN: Duration = Duration::from_millis(20);

/// Returns the time remaining until the write's deadline.
fn time_left(write: &Write) -> Duration {
    write.deadline.saturating_duration_since(Instant::now())
}

/// Returns whether a response could still arrive before the deadline. Sending a write any later
/// could only result in an unknown outcome.
fn has_time_left(write: &Write) -> bool {
    time_left(write) > REPLY_MARGIN
}

pub(super) fn to_proto(write: &Write) -> pb::propose_request::Write {
    let timeout = time_left(write).saturating_sub(REPLY_MARGIN);
    let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    pb::propose_request::Write { command: write.command.clone(), timeout_ms }
}

/// Forwards a write whose command contains `operation`.
pub(crate) async fn forward(
    node: &Arc<Node>,
    leader: u64,
    write: Write,
    operation: &Operation,
) -> Attempt {
    // Sending a write to an unresponsive leader could only result in an unknown outcome.
    if !has_time_left(&write) || node.local.leader_silence.is_gone() {
        return Attempt::NO_LEADER;
    }
    if let Some(stream) = stream::to(node, leader) {
        return stream.forward(node, write, operation).await;
    }
    let (deadline, bytes) = (write.deadline, write.command.len());
    let response = node.forwards.submit(write, bytes, |batch| send(Arc::clone(node), batch));
    Attempt::of(async { response.await.ok() }, deadline).await
}

/// Sends a batch. If a write's reply channel is dropped without a response, its outcome is unknown.
async fn send(node: Arc<Node>, batch: Batch<Write, Attempt>) {
    let (mut writes, mut reply_to) = (Vec::new(), VecDeque::new());
    for (write, reply) in batch.close().await {
        if has_time_left(&write) {
            writes.push(write);
            reply_to.push_back(reply);
        } else {
            // Ignore send errors here and below, since the caller may have timed out.
            drop(reply.send(Attempt::NO_LEADER));
        }
    }
    let Some(max_timeout) = writes.iter().map(time_left).max() else { return };
    let leader = node.leader_id();
    let proposal = timeout(max_timeout, propose(&node, &writes, max_timeout, &mut reply_to));
    let outcome = tokio::select! {
        outcome = proposal => outcome.unwrap_or_else(|_| timed_out(&node)),
        () = superseded(&node, leader) => NoResponse::Unknown,
    };
    if let NoResponse::NotProposed = outcome {
        for reply_to in reply_to {
            drop(reply_to.send(Attempt::NO_LEADER));
        }
    }
}

/// Resolves when `leader` has been replaced, and has had time to respond.
pub(super) async fn superseded(node: &Node, leader: Option<u64>) {
    node.another_leader(leader).await;
    tokio::time::sleep(OLD_LEADER_TIMEOUT).await;
}

pub(super) fn log_unknown_outcome(leader: u64, status: &Status) {
    tracing::warn!(
        reason = status.message(),
        leader,
        "request to leader failed; outcome of forwarded writes is unknown"
    );
}

fn timed_out(node: &Node) -> NoResponse {
    if let Some((leader, address)) = node.leader() {
        let link = node.local.link(leader, &address);
        node.local.connections.call_failed(&link, Purpose::Request, "write timed out");
    }
    NoResponse::Unknown
}

/// The outcome of writes that did not receive a response.
enum NoResponse {
    /// The writes were definitely not appended to any log.
    NotProposed,
    Unknown,
}

/// Sends the writes to the leader with a timeout of `max_timeout`, and delivers each response as it
/// arrives.
async fn propose(
    node: &Node,
    writes: &[Write],
    max_timeout: Duration,
    reply_to: &mut VecDeque<oneshot::Sender<Attempt>>,
) -> NoResponse {
    let Some((leader, address)) = node.leader().filter(|(id, _)| *id != node.local.node_id())
    else {
        return NoResponse::NotProposed;
    };
    let Ok(mut peer) = node.peer(leader, &address) else { return NoResponse::NotProposed };
    node.counters.forwarded.fetch_add(writes.len() as u64, Ordering::Relaxed);
    let writes = writes.iter().map(to_proto).collect();
    let request = node.request(leader, pb::ProposeRequest { writes }, max_timeout);
    let report = |status: &Status| {
        let link = node.local.link(leader, &address);
        node.local.connections.call_failed(&link, Purpose::Request, &root_cause(status));
    };
    let unknown = |status: &Status| {
        log_unknown_outcome(leader, status);
        NoResponse::Unknown
    };
    let mut responses = match peer.propose(request).await.inspect_err(report) {
        Ok(responses) => responses.into_inner(),
        Err(status) if was_not_executed(&status) => return NoResponse::NotProposed,
        Err(status) => return unknown(&status),
    };
    // Read to the end. Dropping the stream earlier resets it, and too many resets close the
    // connection.
    loop {
        match responses.message().await.inspect_err(report) {
            Ok(Some(reply)) => {
                drop(reply_to.pop_front().map(|client| client.send(Attempt::from_proto(reply))));
            }
            Ok(None) => return NoResponse::Unknown,
            Err(status) => return unknown(&status),
        }
    }
}

/// Returns whether a failed request definitely had no effect, either because it failed the identity
/// check, which runs first, or because no connection could be established.
pub(crate) fn was_not_executed(status: &Status) -> bool {
    if status.code() == Code::FailedPrecondition {
        return true;
    }
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}
