//! Serves the leader's stream of append requests.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use llm_config_proto::internal as pb;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use openraft::vote::RaftLeaderId as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Status, Streaming};

use super::{append_reply, decode_append, proof, stopped, unavailable};
use crate::cluster::leader_failure::StreamEnd;
use crate::cluster::{full_disk, lost_files};
use crate::local::Proof;
use crate::node::Node;
use crate::types::Types;

/// What the responses need to know about the requests.
#[derive(Default)]
struct State {
    /// The proof from the latest request. When used for the response to an older request, it may be
    /// weaker than necessary, but is never too strong.
    proof: Option<Proof>,
    /// One element for each request that the Raft core is working on.
    is_reply_optional: VecDeque<bool>,
    omitted_replies: u32,
}

pub(super) fn serve(
    node: Arc<Node>,
    messages: Streaming<pb::AppendRequest>,
    stop: watch::Receiver<bool>,
) -> impl Stream<Item = Result<pb::AppendReply, Status>> + Send {
    let state = Arc::new(Mutex::default());
    let requests = decode_all(Arc::clone(&node), messages, Arc::clone(&state));
    let results = node.raft.stream_append(requests.take_until(stopped(stop.clone()))).boxed();
    results
        .map_err(unavailable)
        .try_filter_map(move |result| std::future::ready(respond(&node, &mut state.lock(), result)))
        .take_until(stopped(stop))
}

#[allow(clippy::result_large_err, reason = "tonic's error type is large by design")]
fn respond(
    node: &Node,
    state: &mut State,
    result: AppendResult<Types>,
) -> Result<Option<pb::AppendReply>, Status> {
    if let Some(problem) = lost_files::data_loss(node) {
        return Err(unavailable(problem));
    }
    let is_optional = state.is_reply_optional.pop_front().unwrap_or_default();
    if result.is_ok() {
        node.record_leader_contact(state.proof);
        if is_optional {
            state.omitted_replies += 1;
            return Ok(None);
        }
    }
    let omitted_replies = std::mem::take(&mut state.omitted_replies);
    Ok(Some(pb::AppendReply { omitted_replies, ..append_reply(result, &node.local) }))
}

/// Decodes append requests until the first error.
fn decode_all(
    node: Arc<Node>,
    messages: Streaming<pb::AppendRequest>,
    state: Arc<Mutex<State>>,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send {
    let end = StreamEnd::new(&node);
    let parts = (node, messages, state, end);
    futures::stream::unfold(parts, |(node, mut messages, state, end)| async move {
        let message = match messages.message().await {
            Ok(Some(message)) => message,
            // The sender closed the stream or disconnected. It will open a new stream.
            Ok(None) | Err(_) => return None,
        };
        // openraft loads committed entries into memory before it applies them. Stop accepting entries
        // while that backlog exceeds the log cache.
        let mut progress = node.local.state.watch_progress();
        progress.wait_for(|applied| node.log.caches_backlog(applied.index)).await.ok()?;
        let proof = proof(&message);
        let is_reply_optional = message.is_reply_optional;
        match decode_append(&node, message) {
            Ok(_) if full_disk::rejects_entries(&node) => None,
            Ok(message) => {
                state.lock().proof = proof;
                state.lock().is_reply_optional.push_back(is_reply_optional);
                end.sent_by(*message.vote.leader_id.node_id());
                Some((message, (node, messages, state, end)))
            }
            Err(error) => {
                tracing::error!(reason = error.message(), "rejected append request");
                None
            }
        }
    })
}
