//! Writes denied requests to the audit log in batches, so that a flood of bad requests does not
//! turn into a flood of Raft entries.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use llm_config_domain::{AuditEvent, AuditKind, Command, Operation, limits};
use llm_config_replica::{ProposeError, Replica};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use uuid::Uuid;

use super::SYSTEM_ACTOR;
use crate::metrics::Metrics;

const QUEUE_MAX: usize = 1_024;
/// The timeout for submitting one batch. New events are queued in the meantime.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay between retries while there is no leader.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a response waits for its audit event to be recorded before it is sent anyway.
const WAIT_MAX: Duration = Duration::from_secs(1);

struct PendingEvent {
    event: AuditEvent,
    recorded: oneshot::Sender<()>,
}

#[derive(Default)]
struct Queue {
    pending: VecDeque<PendingEvent>,
    /// Whether the writer task is running. The task exits when the queue is empty, so it does not
    /// outlive the node.
    writing: bool,
}

pub(crate) struct Recorder {
    writer: Arc<Writer>,
}

impl Recorder {
    pub(crate) fn new(replica: Replica, metrics: Arc<Metrics>) -> Self {
        let (queue, dropped) = (Mutex::default(), AtomicU64::new(0));
        Recorder { writer: Arc::new(Writer { replica, metrics, queue, dropped }) }
    }

    /// Queues an event and waits up to `WAIT_MAX` for it to be recorded.
    pub(crate) async fn record(&self, event: AuditEvent) {
        let (recorded, wait) = oneshot::channel();
        match self.writer.push(PendingEvent { event, recorded }) {
            Pushed::Full => {
                self.writer.metrics.audit_dropped();
                return;
            }
            Pushed::First => drop(tokio::spawn(Arc::clone(&self.writer).run())),
            Pushed::Queued => {}
        }
        // Ignore errors, which only mean that the event was not recorded in time.
        drop(tokio::time::timeout(WAIT_MAX, wait).await);
    }
}

enum Pushed {
    /// The writer task is not running, and the caller must spawn it.
    First,
    Queued,
    Full,
}

struct Writer {
    replica: Replica,
    metrics: Arc<Metrics>,
    queue: Mutex<Queue>,
    dropped: AtomicU64,
}

impl Writer {
    fn push(&self, item: PendingEvent) -> Pushed {
        let mut queue = self.queue.lock();
        if queue.pending.len() >= QUEUE_MAX {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return Pushed::Full;
        }
        queue.pending.push_back(item);
        if std::mem::replace(&mut queue.writing, true) { Pushed::Queued } else { Pushed::First }
    }

    fn take(&self) -> Option<(Vec<AuditEvent>, Vec<oneshot::Sender<()>>)> {
        let mut queue = self.queue.lock();
        let batch_size = queue.pending.len().min(limits::AUDIT_EVENTS_PER_COMMAND_MAX - 1);
        queue.writing = batch_size > 0;
        let batch = queue.pending.drain(..batch_size).map(|item| (item.event, item.recorded));
        (batch_size > 0).then(|| batch.unzip())
    }

    async fn run(self: Arc<Self>) {
        while let Some((mut events, waiters)) = self.take() {
            let overflow = self.dropped.swap(0, Ordering::Relaxed);
            if overflow > 0 {
                events.push(self.summary(overflow));
            }
            self.write(events).await;
            for waiter in waiters {
                // The receiver may have timed out already.
                let _timed_out = waiter.send(());
            }
        }
    }

    /// Writes a batch, retrying until it is recorded. Events that overflow the queue in the
    /// meantime are counted and dropped.
    async fn write(&self, events: Vec<AuditEvent>) {
        let key = Uuid::now_v7().to_string();
        let count = events.len();
        let kinds: Vec<_> = events.iter().map(|event| event.kind).collect();
        let command = Command::new(SYSTEM_ACTOR, Operation::Record(events)).with_request_id(key);
        loop {
            let submission = self.replica.propose(command.clone(), Instant::now() + SUBMIT_TIMEOUT);
            match submission.await {
                Ok(reply) => {
                    match reply.result {
                        Ok(_) => {
                            kinds.iter().for_each(|kind| self.metrics.audit_event(kind.as_str()));
                        }
                        Err(rejection) => {
                            tracing::error!(%rejection, count, "audit events were rejected");
                        }
                    }
                    return;
                }
                // The node is shutting down.
                Err(error @ ProposeError::Failed(_)) => {
                    tracing::warn!(reason = %error, count, "failed to record audit events");
                    return;
                }
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    fn summary(&self, overflow: u64) -> AuditEvent {
        AuditEvent {
            kind: AuditKind::AccessDenied,
            actor: SYSTEM_ACTOR.into(),
            principal: String::new(),
            source: String::new(),
            request_id: String::new(),
            node: self.replica.node_id(),
            targets: Vec::new(),
            comment: String::new(),
            detail: format!("{overflow} more refusals, which did not fit into the queue"),
        }
    }
}
