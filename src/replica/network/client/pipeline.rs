//! Streams log entries to a peer without waiting for earlier responses.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt as _};
use llm_config_proto::internal as pb;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::oneshot;

use super::{Peer, Responses, append_to_proto, malformed, rpc_error, timed_out, unreachable};
use crate::local::Local;
use crate::network::connections::{Purpose, StreamConnection};
use crate::storage::purge_guard::ReadProgress;
use crate::timings::Rpc;
use crate::types::Types;

/// Minimum assumed bandwidth in bytes per second, used to extend the timeout for large messages. A
/// slower peer must report that the bytes are arriving.
const MIN_BYTES_PER_SECOND: usize = 128 << 10;

impl Peer {
    pub(super) async fn pipeline<'s, S>(
        &'s mut self,
        input: S,
    ) -> Result<Responses<'s>, RPCError<Types>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        // Connect only when there is a message to send.
        let mut input = input;
        let Some(first) = input.next().await else {
            return Ok(futures::stream::empty().boxed());
        };
        let mut client = self.client(Purpose::Append)?;
        let connection = StreamConnection::current(self.link(), Purpose::Append);
        let local = Arc::clone(&self.local);
        let rest = until_replaced(connection.clone(), input)
            .filter(move |message| std::future::ready(!is_redundant(&local, message)));
        let input = futures::stream::iter([first]).chain(rest);
        // Track in-flight messages. Responses arrive in the same order.
        let in_flight = Arc::new(Mutex::new(VecDeque::new()));
        let queue = Arc::clone(&in_flight);
        let local = Arc::clone(&self.local);
        let clock = Arc::clone(&self.clock);
        // Close the request stream when the response stream ends. The Raft core may have nothing to
        // send for a long time, and an open request would keep the stream and the connection alive.
        let (keep_open, request_end) = oneshot::channel::<()>();
        let messages = input
            .enumerate()
            .map(move |(position, message)| {
                let term = message.vote.leader_id.term;
                let sent = Instant::now();
                // The first message may be a probe. A later one without entries only announces a
                // commit, so its response would repeat the previous one.
                let is_reply_optional = position > 0 && message.entries.is_empty();
                let message = append_to_proto(message, &local, &clock);
                let message = pb::AppendRequest { is_reply_optional, ..message };
                let bytes = message.encoded_len();
                queue.lock().push_back(InFlight { term, sent, bytes, is_reply_optional });
                message
            })
            .take_until(request_end);
        let call = client.append(self.request(messages));
        let timeout = self.response_timeout(&VecDeque::new());
        let response = tokio::time::timeout(timeout, call)
            .await
            .map_err(|_| timed_out("append stream setup"))
            .and_then(|response| response.map_err(|status| rpc_error(&status)));
        let peer: &'s Self = self;
        let replies = response.inspect_err(|error| peer.append_failed(error))?.into_inner();
        let reading = peer.local.state.log_guard.reading();
        let initial_state = Some((replies, in_flight, reading, connection, keep_open));
        let responses = futures::stream::unfold(initial_state, move |state| async move {
            let (mut replies, in_flight, mut reading, connection, keep_open) = state?;
            loop {
                let (has_in_flight, timeout) = {
                    let in_flight = in_flight.lock();
                    (awaited(&in_flight).is_some(), peer.response_timeout(&in_flight))
                };
                // The end of the stream may never arrive on that connection.
                if !has_in_flight && connection.is_replaced() {
                    return None;
                }
                let activity = peer.local.progress.activity_of(peer.target);
                let result = tokio::select! {
                    biased;
                    result = tokio::time::timeout(timeout, replies.message()) => Some(result),
                    () = reading.released() => None,
                };
                let result = match result {
                    None => Err(peer.too_slow()),
                    Some(Err(_)) if !has_in_flight => continue,
                    // Sending the message again would discard the part that has arrived.
                    Some(Err(_)) if peer.local.progress.activity_of(peer.target) != activity => {
                        continue;
                    }
                    Some(Err(_)) => Err(timed_out("append request")),
                    Some(Ok(Ok(None))) => return None,
                    Some(Ok(Ok(Some(reply)))) => peer.credit_reply(reply, &mut in_flight.lock()),
                    Some(Ok(Err(status))) => Err(rpc_error(&status)),
                };
                let result = result.and_then(|result| peer.check_progress(result, &mut reading));
                if let Err(error) = &result {
                    peer.append_failed(error);
                }
                let continues = matches!(result, Ok(Ok(_)));
                let next =
                    continues.then_some((replies, in_flight, reading, connection, keep_open));
                return Some((result, next));
            }
        });
        Ok(responses.boxed())
    }

    fn credit_reply(
        &self,
        reply: pb::AppendReply,
        in_flight: &mut VecDeque<InFlight>,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let Some(InFlight { term, sent, .. }) = take_request(in_flight, &reply) else {
            return Err(malformed("no request in flight"));
        };
        self.timings.responded(Rpc::Append, sent.elapsed());
        self.handle_reply(reply, None, (term, sent))
    }

    fn append_failed(&self, error: &RPCError<Types>) {
        self.timings.failed(Rpc::Append);
        self.report(Purpose::Append, error);
    }

    /// Returns the timeout for the next response, which prevents a hung peer from stalling
    /// replication forever. Responses arrive in order, so only the oldest in-flight message
    /// matters.
    ///
    /// A peer only responds once the entries are durable, so the timeout allows for slow disks.
    fn response_timeout(&self, in_flight: &VecDeque<InFlight>) -> Duration {
        let bytes = awaited(in_flight).map_or(0, |in_flight| in_flight.bytes);
        let transfer = Duration::from_secs((bytes / MIN_BYTES_PER_SECOND) as u64);
        self.local.tuning.election_timeout_min * 2
            + transfer
            + self.local.progress.allowances.total()
    }

    /// Fails the stream if it is reading log entries that must be purged to free space. openraft
    /// then falls back to a snapshot.
    fn check_progress(
        &self,
        result: AppendResult<Types>,
        reading: &mut ReadProgress,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let Ok(Some(last)) = &result else { return Ok(result) };
        let state = &self.local.state;
        if !reading.reached(last.index) {
            return Err(self.too_slow());
        }
        if last.index + self.local.tuning.log_entries_kept >= state.progress().index {
            state.log_guard.caught_up(self.target);
        }
        Ok(result)
    }

    fn too_slow(&self) -> RPCError<Types> {
        unreachable(&format!(
            "node {} is too slow; the log entries it needs are being purged",
            self.target
        ))
    }
}

/// Returns whether a message only announces a commit that releases more writes. Their append follows
/// immediately, with the same commit. If they are all canceled, the next heartbeat carries it.
fn is_redundant(local: &Local, message: &AppendEntriesRequest<Types>) -> bool {
    let Some(last_sent) = message.prev_log_id else { return false };
    message.entries.is_empty()
        && message.leader_commit == Some(last_sent)
        && local.expected_index.load(Ordering::Relaxed) > last_sent.index
}

/// Ends `input` once the link check has replaced the connection. The messages in flight complete or
/// time out, and openraft then opens a stream on the new connection.
///
/// A connection can deliver requests but lose their responses. More requests would then keep the
/// peer active, which would postpone the timeout indefinitely.
fn until_replaced<S: Stream + Unpin>(
    connection: StreamConnection,
    mut input: S,
) -> impl Stream<Item = S::Item> {
    futures::stream::poll_fn(move |cx| {
        if connection.is_replaced() { Poll::Ready(None) } else { input.poll_next_unpin(cx) }
    })
}

/// A sent message that is awaiting a response.
struct InFlight {
    term: u64,
    sent: Instant,
    bytes: usize,
    is_reply_optional: bool,
}

/// Returns the oldest message that must get a response.
fn awaited(in_flight: &VecDeque<InFlight>) -> Option<&InFlight> {
    in_flight.iter().find(|message| !message.is_reply_optional)
}

/// Removes the message that `reply` responds to, and the earlier ones whose responses were omitted.
fn take_request(in_flight: &mut VecDeque<InFlight>, reply: &pb::AppendReply) -> Option<InFlight> {
    for _ in 0..reply.omitted_replies {
        in_flight.pop_front_if(|message| message.is_reply_optional)?;
    }
    in_flight.pop_front()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_is_credited_to_its_own_request() {
        let credited = |omitted_replies| {
            let message = |(term, is_reply_optional)| InFlight {
                term,
                sent: Instant::now(),
                bytes: 0,
                is_reply_optional,
            };
            let mut in_flight = [(1, true), (2, false), (3, false)].map(message).into();
            let reply = pb::AppendReply { omitted_replies, ..Default::default() };
            take_request(&mut in_flight, &reply).map(|request| request.term)
        };
        assert_eq!(credited(0), Some(1), "an optional response can be sent");
        assert_eq!(credited(1), Some(2));
        assert_eq!(credited(2), None, "a required response cannot be omitted");
    }
}
