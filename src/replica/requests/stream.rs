//! Forwards writes over one open stream to the leader.
//!
//! A call per batch costs headers, timers and several tasks on both nodes. Writes only use such calls
//! ([`super::forward`]) while no stream is open, so none waits for a stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use futures::task::AtomicWaker;
use futures::{Stream, StreamExt as _};
use llm_config_domain::Operation;
use llm_config_proto::internal as pb;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tonic::{Request, Status, Streaming};

use super::forward;
use crate::batch::write::{Attempt, Write};
use crate::cluster::ping::root_cause;
use crate::network::connections::{Purpose, StreamConnection};
use crate::network::peer_identity;
use crate::node::{Counters, Node};

/// The writes on one stream.
pub(crate) struct Writes {
    leader: u64,
    state: Mutex<State>,
    /// Wakes the request stream.
    sender: AtomicWaker,
}

#[derive(Default)]
struct State {
    /// The writes without a response, by ID. Dropping one reports an unknown outcome.
    pending: BTreeMap<u64, (Write, oneshot::Sender<pb::ForwardReply>)>,
    next_id: u64,
    first_unsent: u64,
    is_closed: bool,
}

/// Returns the open stream to `leader`, if there is one.
pub(super) fn to(node: &Node, leader: u64) -> Option<Arc<Writes>> {
    let writes = node.forward_stream.lock().clone()?;
    let is_usable = writes.leader == leader && !writes.state.lock().is_closed;
    is_usable.then_some(writes)
}

impl Writes {
    /// Sends a write whose command contains `operation`, and waits for the result.
    pub(super) async fn forward(
        &self,
        node: &Node,
        write: Write,
        operation: &Operation,
    ) -> Attempt {
        let deadline = write.deadline;
        let Some(response) = self.add(write) else { return Attempt::NO_LEADER };
        Counters::add(&node.counters.forwarded);
        let result = async {
            let reply = response.await.ok()?;
            let mut attempt = Attempt::from_proto(reply.result?);
            if let Attempt::Completed(applied) = &mut attempt {
                applied.restore_values(operation, &reply.omitted_values);
            }
            Some(attempt)
        };
        Attempt::of(result, deadline).await
    }

    fn add(&self, write: Write) -> Option<oneshot::Receiver<pb::ForwardReply>> {
        let (reply_to, response) = oneshot::channel();
        let mut state = self.state.lock();
        if state.is_closed {
            return None;
        }
        let id = state.next_id;
        state.next_id += 1;
        state.pending.insert(id, (write, reply_to));
        drop(state);
        self.sender.wake();
        Some(response)
    }

    /// Returns the requests to send. tonic puts those that are ready together into one frame.
    fn requests(self: Arc<Self>) -> impl Stream<Item = pb::ForwardRequest> {
        let batches = futures::stream::unfold(self, |writes| async move {
            let in_flight = writes.wait_for_unsent().await?;
            // With concurrent clients, the tasks that are ready to run probably add more writes.
            if in_flight > 1 {
                tokio::task::yield_now().await;
            }
            let source = Arc::clone(&writes);
            let batch = futures::stream::iter(std::iter::from_fn(move || source.next_request()));
            Some((batch, writes))
        });
        batches.flatten()
    }

    /// Returns the number of pending writes, or `None` once the stream is closed.
    async fn wait_for_unsent(&self) -> Option<usize> {
        let ready = std::future::poll_fn(|context| {
            self.sender.register(context.waker());
            let state = self.state.lock();
            if state.is_closed {
                Poll::Ready(None)
            } else if state.pending.contains_key(&state.first_unsent) {
                Poll::Ready(Some(state.pending.len()))
            } else {
                Poll::Pending
            }
        });
        ready.await
    }

    fn next_request(&self) -> Option<pb::ForwardRequest> {
        let mut state = self.state.lock();
        let id = state.first_unsent;
        let (write, _) = state.pending.get(&id)?;
        let write = Some(forward::to_proto(write));
        state.first_unsent += 1;
        Some(pb::ForwardRequest { id, write })
    }

    fn deliver(&self, reply: pb::ForwardReply) {
        let pending = self.state.lock().pending.remove(&reply.id);
        if let Some((_, reply_to)) = pending {
            // The caller may have timed out.
            drop(reply_to.send(reply));
        }
    }

    /// Stops sending. The unsent writes can be retried, and the others can still get a response.
    fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        let first_unsent = state.first_unsent;
        for (id, (_, reply_to)) in state.pending.split_off(&first_unsent) {
            let result = Some(Attempt::NO_LEADER.into_proto());
            drop(reply_to.send(pb::ForwardReply { id, result, omitted_values: Vec::new() }));
        }
        drop(state);
        self.sender.wake();
    }

    fn deadlines(&self) -> Vec<Instant> {
        self.state.lock().pending.values().map(|(write, _)| write.deadline).collect()
    }
}

/// Keeps a stream to the current leader open, until dropped.
pub(crate) async fn maintain(node: Arc<Node>) {
    let mut closing = JoinSet::new();
    let mut leader_changed = node.leader_changed.subscribe();
    loop {
        while closing.try_join_next().is_some() {}
        leader_changed.mark_unchanged();
        let leader = node.leader().filter(|(leader, _)| *leader != node.local.node_id());
        let is_follower = leader.is_some();
        if let Some((leader, address)) = leader
            && let Ok(mut session) = Session::open(&node, leader, address).await
        {
            session.serve().await;
            closing.spawn(session.finish());
        }
        tokio::select! {
            _ = leader_changed.changed() => {}
            () = tokio::time::sleep(node.local.tuning.election_timeout()), if is_follower => {}
        }
    }
}

/// An open stream. Dropping it ends every write that is still pending.
struct Session {
    node: Arc<Node>,
    writes: Arc<Writes>,
    replies: Streaming<pb::ForwardReply>,
    connection: StreamConnection,
}

impl Session {
    async fn open(node: &Arc<Node>, leader: u64, address: String) -> Result<Self, Status> {
        let link = node.local.link(leader, &address);
        let mut client = link.client(Purpose::Request).map_err(Status::unavailable)?;
        let connection = StreamConnection::current(link, Purpose::Request);
        let writes =
            Arc::new(Writes { leader, state: Mutex::default(), sender: AtomicWaker::new() });
        let mut request = Request::new(Arc::clone(&writes).requests());
        peer_identity::stamp(&node.local, leader, &mut request);
        let call =
            tokio::time::timeout(node.local.tuning.progress_timeout(), client.forward(request));
        let response = call.await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")));
        let replies = response.inspect_err(|_| writes.close())?.into_inner();
        Ok(Self { node: Arc::clone(node), writes, replies, connection })
    }

    /// Accepts writes until the stream ends or should be replaced.
    async fn serve(&mut self) {
        let node = Arc::clone(&self.node);
        *node.forward_stream.lock() = Some(Arc::clone(&self.writes));
        let mut checks = tokio::time::interval(node.local.tuning.heartbeat_interval);
        checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = checks.tick() => {}
                () = node.another_leader(Some(self.writes.leader)) => break,
                () = self.receive() => break,
            }
            if !self.check() {
                break;
            }
        }
        self.writes.close();
    }

    /// Returns whether the stream should still be used. A stream can die without an error.
    fn check(&self) -> bool {
        // The leader responds before the deadline, even if the write doesn't commit.
        let earliest = self.writes.deadlines().into_iter().min();
        if earliest.is_some_and(|deadline| deadline < Instant::now()) {
            self.report("write timed out");
            return false;
        }
        let Some((leader, address)) = self.node.leader() else { return true };
        let current_link = self.node.local.link(leader, &address);
        let has_moved = !Arc::ptr_eq(self.connection.link(), &current_link);
        // The link check replaces a connection that doesn't respond.
        !has_moved && !self.connection.is_replaced()
    }

    /// Delivers responses until the stream ends.
    async fn receive(&mut self) {
        let status = loop {
            match self.replies.message().await {
                Ok(Some(reply)) => self.writes.deliver(reply),
                Ok(None) => return,
                Err(status) => break status,
            }
        };
        if !self.writes.deadlines().is_empty() {
            self.report(&root_cause(&status));
            forward::log_unknown_outcome(self.writes.leader, &status);
        }
    }

    fn report(&self, error: &str) {
        self.node.local.connections.call_failed(self.connection.link(), Purpose::Request, error);
    }

    /// Waits for the responses to the writes that were already sent.
    async fn finish(mut self) {
        let Some(deadline) = self.writes.deadlines().into_iter().max() else { return };
        let node = Arc::clone(&self.node);
        let leader = self.writes.leader;
        tokio::select! {
            () = self.receive() => {}
            () = forward::superseded(&node, Some(leader)) => {}
            () = tokio::time::sleep_until(deadline.into()) => self.report("write timed out"),
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.writes.close();
        self.writes.state.lock().pending.clear();
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;
    use crate::error::ProposeError;

    #[test]
    fn closing_makes_only_unsent_writes_retryable() {
        let permits = Arc::new(Semaphore::new(6));
        let permit = || Arc::clone(&permits).try_acquire_owned().unwrap();
        let write = || {
            let admitted = Arc::new((permit(), permit()));
            Write { command: "command".into(), deadline: Instant::now(), admitted }
        };
        let writes = Writes { leader: 1, state: Mutex::default(), sender: AtomicWaker::new() };
        let mut sent = writes.add(write()).unwrap();
        let mut unsent = writes.add(write()).unwrap();
        let id = writes.next_request().unwrap().id;

        writes.close();
        assert!(writes.add(write()).is_none() && writes.next_request().is_none());
        let attempt = Attempt::from_proto(unsent.try_recv().unwrap().result.unwrap());
        assert!(matches!(attempt, Attempt::NotProposed(ProposeError::NoLeader)));
        assert_eq!(permits.available_permits(), 4, "the sent write keeps its permits");
        assert!(sent.try_recv().is_err());
        writes.deliver(pb::ForwardReply { id, ..Default::default() });
        assert!(sent.try_recv().is_ok());
    }
}
