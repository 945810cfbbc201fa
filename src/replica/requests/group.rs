//! Groups the leader's writes before they enter openraft.
//!
//! Most of a write's cost is paid per Raft round: the messages, the fsyncs and the task switches.
//! openraft starts a round for whatever is queued, so this module holds writes while the previous
//! batch is under way. A lone write finds no such batch, and never waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use openraft::LogIdOptionExt as _;
use openraft::errors::{ClientWriteError, ForwardToLeader};
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

use crate::batch::write::Write;
use crate::error::ProposeError;
use crate::node::{Counters, Node};
use crate::types::{Proposal, Responder, Types};

/// A batch that takes longer than this, and is on the local disk, is waiting for a distant peer. The
/// next batch then follows it without waiting for the commit.
const NEARBY_COMMIT: Duration = Duration::from_millis(2);

type Response = ClientWriteResult<Types>;
type Held = (Write, oneshot::Sender<Response>);

/// The writes that wait for the next batch. They keep their admission permits.
pub(crate) struct Queue {
    sender: mpsc::Sender<Held>,
    /// [`run`] takes the receiver, so that the queue closes when the node stops.
    receiver: Mutex<Option<mpsc::Receiver<Held>>>,
    /// Whether [`run`] holds a write that has already left the channel.
    is_waiting: AtomicBool,
}

impl Queue {
    pub(crate) fn new(capacity: usize) -> Self {
        let (sender, receiver) = mpsc::channel(capacity.max(1));
        Self { sender, receiver: Mutex::new(Some(receiver)), is_waiting: AtomicBool::new(false) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_waiting.load(Ordering::Relaxed)
            && self.sender.capacity() == self.sender.max_capacity()
    }

    /// Takes the next write, and holds it until `turn` resolves. Returns both results.
    async fn next_in_turn(
        &self,
        receiver: &mut mpsc::Receiver<Held>,
        turn: impl Future<Output = bool>,
    ) -> Option<(Held, bool)> {
        let first = receiver.recv().await?;
        self.is_waiting.store(true, Ordering::Relaxed);
        let is_leader = turn.await;
        self.is_waiting.store(false, Ordering::Relaxed);
        Some((first, is_leader))
    }
}

/// Adds a write to the next batch. Dropping the receiver cancels the write if it is still held.
pub(crate) fn submit(
    node: &Node,
    write: Write,
) -> Result<oneshot::Receiver<Response>, ProposeError> {
    let next_index = node.log.position().last_log_id.next_index();
    let (reply_to, response) = oneshot::channel();
    node.held_writes.sender.try_send((write, reply_to)).map_err(|error| match error {
        TrySendError::Full(_) => ProposeError::Overloaded,
        TrySendError::Closed(_) => ProposeError::Failed("this node is shutting down".into()),
    })?;
    node.local.expected_index.store(next_index, Ordering::Relaxed);
    Ok(response)
}

/// Passes batches to the Raft core until dropped.
pub(crate) async fn run(node: Arc<Node>) {
    let Some(mut queue) = node.held_writes.receiver.lock().take() else { return };
    let mut previous: Option<SentBatch> = None;
    loop {
        let turn = async {
            match previous.take() {
                Some(previous) => previous.wait_for_turn(&node).await,
                None => true,
            }
        };
        let Some((first, is_leader)) = node.held_writes.next_in_turn(&mut queue, turn).await else {
            return;
        };
        let rest = std::iter::from_fn(|| queue.try_recv().ok());
        let writes = std::iter::once(first).chain(rest);
        if is_leader {
            previous = send(&node, writes).await;
            continue;
        }
        // These writes are in no log, so they can be retried on the next leader.
        for (_, reply_to) in writes {
            drop(reply_to.send(Err(ClientWriteError::ForwardToLeader(ForwardToLeader::empty()))));
        }
    }
}

/// Returns `None` if every write was canceled, or if the core has stopped.
async fn send(node: &Node, writes: impl Iterator<Item = Held>) -> Option<SentBatch> {
    let time_ms = node.local.clocks.now_ms();
    let mut batch = Vec::new();
    for (write, reply_to) in writes {
        if reply_to.is_closed() {
            continue;
        }
        Counters::add(&node.counters.proposals);
        let responder = Responder { reply_to, uncommitted: None, _admitted: write.admitted };
        batch.push((Proposal { time_ms, command: write.command }, responder));
    }
    let (uncommitted, committed) = oneshot::channel();
    let (_, last) = batch.last_mut()?;
    last.uncommitted = Some(uncommitted);
    let batch = batch.into_iter().map(|(proposal, responder)| (proposal, Some(responder)));
    node.raft.write_many(batch).await.ok()?;
    Some(SentBatch { sent_at: Instant::now(), committed })
}

struct SentBatch {
    sent_at: Instant,
    /// Closes when the batch is committed or has failed.
    committed: oneshot::Receiver<()>,
}

impl SentBatch {
    /// Waits until the next batch can follow this one. Returns false if leadership ends first.
    async fn wait_for_turn(self, node: &Node) -> bool {
        let is_distant = async {
            let due = self.sent_at + NEARBY_COMMIT;
            // Even a timer that is already due can wait for the next millisecond.
            if Instant::now() < due {
                tokio::time::sleep_until(due.into()).await;
            }
            // On a slow disk, waiting for another round of syncs would make the held writes time
            // out. The log writer still syncs them together.
            if node.log.stats().last_sync() < node.local.tuning.heartbeat_interval {
                node.log.wait_durable(node.log.position().last_log_id).await;
            }
        };
        // A Raft core that is blocked on disk I/O doesn't notice that it has been deposed.
        let is_stalled = async {
            while !node.is_deposed() {
                tokio::time::sleep(node.local.tuning.heartbeat_interval).await;
            }
        };
        tokio::select! {
            biased;
            _ = self.committed => true,
            () = is_distant => true,
            () = node.deposed() => false,
            () = is_stalled => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn lone_write_is_pending_until_its_turn() {
        let queue = Queue::new(4);
        let mut receiver = queue.receiver.lock().take().unwrap();
        let (start_turn, turn) = oneshot::channel();
        let mut next = Box::pin(queue.next_in_turn(&mut receiver, async { turn.await.unwrap() }));
        assert!(next.as_mut().now_or_never().is_none());
        assert!(queue.is_empty());

        let permit = || Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let admitted = Arc::new((permit(), permit()));
        let write = Write { command: "put".into(), deadline: Instant::now(), admitted };
        queue.sender.try_send((write, oneshot::channel().0)).unwrap();
        assert!(!queue.is_empty());
        assert!(next.as_mut().now_or_never().is_none());
        assert!(!queue.is_empty(), "the write has left the channel, but is still held");

        start_turn.send(true).unwrap();
        assert!(next.now_or_never().is_some());
        assert!(queue.is_empty());
    }
}
