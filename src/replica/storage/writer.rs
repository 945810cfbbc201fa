//! The log writer, a dedicated thread that writes all queued requests with a single fsync.
//!
//! Votes, appends, truncations, and purges share one queue, so the durable requests always form a
//! prefix of the submitted requests. Callbacks run in request order, after the fsync that covers
//! them. A failed write terminates the thread and stops the node, because the kernel may have
//! dropped the dirty pages and later writes can't be trusted.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::engine::{Engine, Op};
use super::keys;
use super::watermark::{Position, Watermark};
use crate::failpoint::crash_point;
use crate::format::codec::{entry_to_proto, log_id_to_proto, seal, vote_to_proto};
use crate::platform::{self, QueueThread};
use crate::storage::hang::Pending;
use crate::timings::Durations;
use crate::types::{Entry, LogId, Types, Vote};

/// The maximum number of requests per batch.
const BATCH_REQUESTS_MAX: u64 = 4096;
/// The size at which a batch stops accepting requests.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// The maximum time by which the watermark can lag the log.
const WATERMARK_INTERVAL: Duration = Duration::from_secs(1);

/// A request to the log writer. Requests become durable in the order they are submitted.
pub(crate) enum Request {
    Append {
        entries: Vec<Entry>,
        callback: IOFlushed<Types>,
    },
    SaveVote {
        vote: Vote,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Deletes the entries in `from..=to`. `last` is the new last log ID.
    Truncate {
        from: u64,
        to: u64,
        last: Option<LogId>,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Purges entries up to `upto`. There is no response, because the Raft core must not block on a
    /// hung disk.
    Purge {
        upto: LogId,
    },
    Stop,
}

/// Returns the last log ID after a purge. Only the indexes matter, because a snapshot can replace a
/// shorter, uncommitted tail from a later term, whose ID is greater than the snapshot's.
pub(crate) fn last_after_purge(last: Option<LogId>, upto: LogId) -> LogId {
    match last {
        Some(last) if last.index > upto.index => last,
        _ => upto,
    }
}

/// Log writer statistics.
#[derive(Debug, Default)]
pub(crate) struct WriterStats {
    pub(crate) fsyncs: Durations,
    pub(crate) entries: AtomicU64,
    pub(crate) bytes: AtomicU64,
    /// The vote and last log ID that are durable on this node.
    pub(crate) durable: watch::Sender<Position>,
    /// Tracks requests that have not completed yet.
    pub(crate) pending: Pending,
    last_sync_micros: AtomicU64,
    is_deleted: AtomicBool,
}

impl WriterStats {
    /// See [`Engine::is_deleted`]. This is updated before a batch is reported as durable, and while
    /// the writer is idle.
    pub(crate) fn is_deleted(&self) -> bool {
        self.is_deleted.load(Ordering::Acquire)
    }

    /// Returns the time taken to write and fsync the last batch.
    pub(crate) fn last_sync(&self) -> Duration {
        Duration::from_micros(self.last_sync_micros.load(Ordering::Relaxed))
    }
}

enum Completion {
    Flushed(IOFlushed<Types>),
    Done(oneshot::Sender<io::Result<()>>),
}

impl Completion {
    fn complete(self, result: &Result<(), String>) {
        let result = result.clone().map_err(io::Error::other);
        match self {
            Self::Flushed(callback) => callback.io_completed(result),
            // The caller may have stopped waiting, which doesn't affect the write.
            Self::Done(done) => drop(done.send(result)),
        }
    }
}

/// A batch of requests under construction.
#[derive(Default)]
struct Batch {
    ops: Vec<Op>,
    bytes: usize,
    completions: Vec<Completion>,
    requests: u64,
    entries: u64,
    vote_changed: bool,
    truncates: bool,
    stop: bool,
}

/// A commit position that has not been persisted yet. It is written with the next batch, or when
/// the writer is idle. Persisting it lazily is safe, because a restarted node learns the commit
/// index from the leader.
pub(crate) type Committed = Arc<Mutex<Option<LogId>>>;

pub(crate) struct Writer {
    engine: Arc<dyn Engine>,
    committed: Committed,
    watermark: Option<Watermark>,
    position: Position,
    stats: Arc<WriterStats>,
    watermark_due: Instant,
}

impl Writer {
    /// Creates a writer. `watermark` is only `None` in tests that exercise the log in isolation.
    pub(crate) fn new(
        engine: Arc<dyn Engine>,
        committed: Committed,
        watermark: Option<Watermark>,
        position: Position,
        stats: Arc<WriterStats>,
    ) -> Self {
        stats.durable.send_replace(position);
        Self { engine, committed, watermark, position, stats, watermark_due: Instant::now() }
    }

    /// Spawns the writer thread, which runs until it is stopped or a write fails.
    pub(crate) fn start(mut self, requests: Receiver<Request>) -> io::Result<QueueThread> {
        platform::serve_queue("raft-log", requests, WATERMARK_INTERVAL, move |first, requests| {
            self.write_batch(first, requests)
        })
    }

    /// Writes `first` and any requests queued behind it. Returns false if the thread must exit.
    fn write_batch(
        &mut self,
        first: Result<Request, RecvTimeoutError>,
        requests: &Receiver<Request>,
    ) -> bool {
        let mut batch = Batch::default();
        match first {
            Ok(request) => self.add(request, &mut batch),
            Err(RecvTimeoutError::Timeout) if self.committed.lock().is_none() => {
                self.check_files();
                let watermark_result = self.store_watermark();
                if let Err(error) = &watermark_result {
                    tracing::error!(%error, "failed to write watermark; stopping node");
                }
                return watermark_result.is_ok();
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => batch.stop = true,
        }
        while !batch.stop && batch.requests < BATCH_REQUESTS_MAX && batch.bytes < BATCH_BYTES_MAX {
            let Ok(request) = requests.try_recv() else { break };
            self.add(request, &mut batch);
        }
        let stop = batch.stop;
        if !self.commit(batch) {
            return false;
        }
        if stop && let Err(error) = self.store_watermark() {
            tracing::error!(%error, "failed to write watermark during shutdown");
        }
        !stop
    }

    fn add(&mut self, request: Request, batch: &mut Batch) {
        batch.requests += 1;
        match request {
            Request::Append { entries, callback } => {
                for entry in entries {
                    let record = seal(&entry_to_proto(&entry));
                    batch.bytes += record.len();
                    batch.ops.push(Op::Put(keys::entry(entry.log_id.index), record));
                    batch.entries += 1;
                    self.position.last_log_id = Some(entry.log_id);
                }
                batch.completions.push(Completion::Flushed(callback));
            }
            Request::SaveVote { vote, done } => {
                batch.ops.push(Op::Put(keys::VOTE, seal(&vote_to_proto(&vote))));
                batch.vote_changed |= self.position.vote != Some(vote);
                self.position.vote = Some(vote);
                batch.completions.push(Completion::Done(done));
            }
            Request::Truncate { from, to, last, done } => {
                batch.ops.extend((from..=to).map(|index| Op::Delete(keys::entry(index))));
                self.position.last_log_id = last;
                batch.truncates = true;
                batch.completions.push(Completion::Done(done));
            }
            Request::Purge { upto } => {
                batch.ops.push(Op::Put(keys::PURGED, seal(&log_id_to_proto(&upto))));
                batch.ops.push(Op::DeleteRange(
                    keys::entry(0),
                    keys::entry(upto.index.saturating_add(1)),
                ));
                self.position.last_log_id = Some(last_after_purge(self.position.last_log_id, upto));
            }
            Request::Stop => batch.stop = true,
        }
    }

    /// Persists a batch and runs its callbacks. Returns false if a write failed and the node must
    /// stop.
    fn commit(&mut self, mut batch: Batch) -> bool {
        // The committed entries may still be queued, so only persist a position that the log has
        // reached. The ID alone doesn't show that while the purge of a later term's tail is queued.
        let last = self.position.last_log_id;
        let is_written = |committed: &mut LogId| {
            last.is_some_and(|last| *committed <= last && committed.index <= last.index)
        };
        if let Some(committed) = self.committed.lock().take_if(is_written) {
            batch.ops.push(Op::Put(keys::COMMITTED, seal(&log_id_to_proto(&committed))));
        }
        let result = self.write(&batch);
        if let Err(error) = &result {
            tracing::error!(%error, "failed to write log; stopping node");
        }
        let result = result.map_err(|error| error.to_string());
        crash_point("log.before-callback");
        for completion in batch.completions {
            completion.complete(&result);
        }
        self.stats.pending.end(batch.requests);
        crash_point("log.after-callback");
        // Update the watermark after the callbacks, so that votes and entries don't wait for a
        // second fsync.
        let due = batch.vote_changed || Instant::now() >= self.watermark_due;
        if result.is_ok() && due {
            if let Err(error) = self.store_watermark() {
                tracing::error!(%error, "failed to write watermark; stopping node");
                return false;
            }
            crash_point("log.after-watermark");
        }
        result.is_ok()
    }

    fn write(&mut self, batch: &Batch) -> io::Result<()> {
        if batch.truncates {
            // Truncation shortens the log, so move the watermark back first.
            self.store_watermark()?;
        }
        crash_point("log.before-write");
        let started_at = Instant::now();
        if !batch.ops.is_empty() {
            self.engine.write(&batch.ops)?;
            crash_point("log.after-sync");
            let sync_time = started_at.elapsed();
            self.stats.fsyncs.observe(sync_time);
            let micros = u64::try_from(sync_time.as_micros()).unwrap_or(u64::MAX);
            self.stats.last_sync_micros.store(micros, Ordering::Relaxed);
            self.stats.entries.fetch_add(batch.entries, Ordering::Relaxed);
            self.stats.bytes.fetch_add(batch.bytes as u64, Ordering::Relaxed);
            self.check_files();
            self.stats.durable.send_replace(self.position);
        }
        Ok(())
    }

    fn check_files(&self) {
        self.stats.is_deleted.store(self.engine.is_deleted(), Ordering::Release);
    }

    fn store_watermark(&mut self) -> io::Result<()> {
        self.watermark_due = Instant::now() + WATERMARK_INTERVAL;
        match &mut self.watermark {
            Some(watermark) => watermark.store(self.position),
            None => Ok(()),
        }
    }
}
