//! The Raft log. All entries are stored on disk, and recent entries are also cached in memory.
//!
//! An entry is readable as soon as `append` returns, and durable once its callback runs. Entries
//! are evicted from memory only after they are durable, so readers always find them in memory or on
//! disk.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, ControlFlow, RangeBounds};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _, stream};
use llm_config_proto::internal as pb;
use openraft::LogIdOptionExt as _;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::engine::{Engine, Op};
use super::keys;
use super::watermark::{Position, Watermark};
use super::writer::{Committed, Request, Writer, WriterStats, last_after_purge};
use crate::error::corruption_error;
use crate::format::codec::{
    entry_from_proto, entry_size, log_id_from_proto, log_id_to_proto, seal, unseal,
    vote_from_proto, vote_to_proto,
};
use crate::platform::{self, QueueThread};
use crate::status::EngineStats;
use crate::types::{Entry, EntryPayload, LogId, Types, Vote};

/// The capacity of the writer's request queue. The Raft core blocks while the queue is full.
const QUEUE_REQUESTS_MAX: usize = 16_384;
/// The maximum size of the entries in one append message. A single entry may exceed this limit.
const APPEND_BYTES_MAX: u64 = 1 << 20;

/// The in-memory part of the log.
#[derive(Default)]
struct Recent {
    entries: BTreeMap<u64, Entry>,
    bytes: u64,
    last: Option<LogId>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    voting: Voting,
}

/// The status of this node's most recent vote.
#[derive(Clone, Copy, Default)]
pub(crate) struct Voting {
    /// When the vote was cast, or `None` once a leader has been elected.
    pub(crate) since: Option<Instant>,
    /// Whether the vote is still being persisted.
    pub(crate) saving: bool,
    /// How long it took to persist the vote.
    pub(crate) save_duration: Duration,
}

struct Shared {
    engine: Arc<dyn Engine>,
    recent: Mutex<Recent>,
    committed: Committed,
    cache_bytes: u64,
    queue: SyncSender<Request>,
    stats: Arc<WriterStats>,
    thread: Mutex<Option<QueueThread>>,
}

/// A handle to the log. Clones refer to the same log.
#[derive(Clone)]
pub(crate) struct LogStore {
    shared: Arc<Shared>,
}

impl LogStore {
    /// Loads the log and starts the writer. Fails if any entries are missing or corrupt.
    pub(crate) fn open(
        engine: Arc<dyn Engine>,
        watermark: Option<Watermark>,
        cache_bytes: u64,
    ) -> io::Result<Self> {
        let recent = load(engine.as_ref())?;
        let position = Position { vote: recent.vote, last_log_id: recent.last };
        if let Some(watermark) = &watermark {
            watermark.check(position, recent.purged)?;
        }
        let stats = Arc::new(WriterStats::default());
        let committed = Committed::default();
        let writer = Writer::new(
            Arc::clone(&engine),
            Arc::clone(&committed),
            watermark,
            position,
            Arc::clone(&stats),
        );
        let (queue, requests) = std::sync::mpsc::sync_channel(QUEUE_REQUESTS_MAX);
        let thread = writer.start(requests)?;
        let recent = Mutex::new(recent);
        let thread = Mutex::new(Some(thread));
        let shared = Shared { engine, recent, committed, cache_bytes, queue, stats, thread };
        Ok(Self { shared: Arc::new(shared) })
    }

    pub(crate) fn stats(&self) -> &WriterStats {
        &self.shared.stats
    }

    /// Returns the IDs of the last purged entry and the last entry.
    pub(crate) fn range(&self) -> (Option<LogId>, Option<LogId>) {
        let recent = self.shared.recent.lock();
        (recent.purged, recent.last)
    }

    /// Completes a snapshot installation that a crash interrupted before its purge, if the log ends
    /// before `snapshot` with entries from a later term. openraft 0.10.2 only compares the IDs, so it
    /// would keep those entries, and leave a gap between them and the next one.
    pub(crate) async fn purge_replaced_tail(&mut self, snapshot: LogId) -> io::Result<()> {
        let (_, last) = self.range();
        if last.is_some_and(|last| last > snapshot && last.index < snapshot.index) {
            self.purge(snapshot).await?;
        }
        Ok(())
    }

    /// Returns the timestamp of the newest command near the end of the log, if it can be read.
    pub(crate) fn last_command_time_ms(&self) -> Option<u64> {
        /// Elections and membership changes append entries that have no timestamp.
        const ENTRIES_MAX: usize = 64;
        let (purged, last) = self.range();
        for index in (purged.next_index()..last.next_index()).rev().take(ENTRIES_MAX) {
            let entry = self.read(index, index + 1, u64::MAX).ok()?.pop()?;
            if let EntryPayload::Normal(proposal) = entry.payload {
                return Some(proposal.time_ms);
            }
        }
        None
    }

    /// Returns the current vote and last log ID, which may not be durable yet.
    pub(crate) fn position(&self) -> Position {
        let recent = self.shared.recent.lock();
        Position { vote: recent.vote, last_log_id: recent.last }
    }

    /// Checks a leader's log IDs against the committed log. On a conflict, returns the conflicting
    /// ID and the last committed ID. openraft assumes that committed entries always match, and only
    /// verifies this in debug builds.
    pub(crate) fn committed_conflict(
        &self,
        leader: &Vote,
        mut log_ids: impl Iterator<Item = LogId>,
    ) -> Option<(LogId, LogId)> {
        let (vote, committed) = {
            let recent = self.shared.recent.lock();
            (recent.vote?, recent.committed.max(recent.purged)?)
        };
        // A deposed leader may legitimately have entries that were never committed.
        if leader.leader_id < vote.leader_id {
            return None;
        }
        // Within a single log, IDs are ordered the same way as their indexes.
        let conflict = log_ids.find(|id| id.cmp(&committed) != id.index.cmp(&committed.index))?;
        Some((conflict, committed))
    }

    /// Returns the durable vote and last log ID.
    pub(crate) fn durable(&self) -> Position {
        *self.shared.stats.durable.borrow()
    }

    /// Waits until the durable log has reached `log_id` or has been purged past it.
    pub(crate) async fn wait_durable(&self, log_id: Option<LogId>) {
        let mut durable = self.shared.stats.durable.subscribe();
        // This cannot fail, because the log owns the sender.
        drop(durable.wait_for(|position| position.last_log_id >= log_id).await);
    }

    /// Returns whether every committed entry after `applied_index` is in memory.
    pub(crate) fn caches_backlog(&self, applied_index: u64) -> bool {
        let recent = self.shared.recent.lock();
        recent.committed.is_none_or(|committed| committed.index <= applied_index)
            || recent.entries.contains_key(&(applied_index + 1))
    }

    /// Flushes queued requests and stops the writer thread. Subsequent requests fail.
    pub(crate) fn close(&self) {
        // Sending fails only if the writer has already exited.
        drop(self.shared.queue.send(Request::Stop));
        if let Some(thread) = self.shared.thread.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("log writer panicked");
        }
    }

    /// Returns the entries in `start..end`. Used by the simulator.
    #[cfg(feature = "simulation")]
    pub(crate) fn entries(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, u64::MAX)
    }

    /// Returns storage engine statistics. This method may block.
    pub(crate) fn engine_stats(&self) -> EngineStats {
        self.shared.engine.stats()
    }

    pub(crate) fn files(&self) -> Vec<std::path::PathBuf> {
        self.shared.engine.files()
    }

    pub(crate) fn voting(&self) -> Voting {
        self.shared.recent.lock().voting
    }

    fn send(&self, request: Request) -> io::Result<()> {
        self.shared.stats.pending.begin();
        let queue = &self.shared.queue;
        let result = match queue.try_send(request) {
            Err(TrySendError::Full(request)) => {
                platform::block_in_place(|| queue.send(request).map_err(drop))
            }
            result => result.map_err(drop),
        };
        result.map_err(|()| io::Error::other("log writer has stopped due to an error or shutdown"))
    }

    async fn send_and_wait(
        &self,
        request: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Request,
    ) -> io::Result<()> {
        let (done, outcome) = oneshot::channel();
        self.send(request(done))?;
        outcome.await.map_err(|_| io::Error::other("log writer has stopped"))?
    }

    /// Reads the entries in `start..end`, from memory where possible. The result is limited to
    /// `bytes_max`, except that the first entry is always included.
    fn read(&self, start: u64, end: u64, bytes_max: u64) -> io::Result<Vec<Entry>> {
        let (first_in_memory, recent) = {
            let recent = self.shared.recent.lock();
            let first = recent.entries.first_key_value().map_or(u64::MAX, |(index, _)| *index);
            let mut bytes = 0;
            let cache_entries: Vec<Entry> = if start >= end || start < first {
                Vec::new()
            } else {
                recent
                    .entries
                    .range(start..end)
                    .map(|(_, entry)| entry)
                    .take_while(|entry| take_within(&mut bytes, bytes_max, entry))
                    .cloned()
                    .collect()
            };
            (first, cache_entries)
        };
        if start >= end || start >= first_in_memory {
            return Ok(recent);
        }
        let read_stored = || self.read_stored(start, end.min(first_in_memory), bytes_max);
        let (mut entries, is_complete) = platform::block_in_place(read_stored)?;
        let used_bytes: u64 = entries.iter().map(entry_size).sum();
        if is_complete && first_in_memory < end && used_bytes < bytes_max {
            entries.extend(self.read(first_in_memory, end, bytes_max - used_bytes)?);
        }
        Ok(entries)
    }

    /// Like [`Self::read`], but fails if `start` has been purged, because replication and apply must
    /// not skip entries.
    fn read_from(&self, start: u64, end: u64, bytes_max: u64) -> io::Result<Vec<Entry>> {
        let entries = self.read(start, end, bytes_max)?;
        match entries.first() {
            Some(first) if first.log_id.index != start => Err(io::Error::other(format!(
                "log entry {start} has been purged; the log starts at {}",
                first.log_id
            ))),
            _ => Ok(entries),
        }
    }

    /// Reads entries from disk, and returns them along with whether the entire range was read.
    fn read_stored(&self, start: u64, end: u64, bytes_max: u64) -> io::Result<(Vec<Entry>, bool)> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut is_complete = true;
        self.shared.engine.scan(&keys::entry(start), &keys::entry(end), &mut |key, value| {
            let entry = decode_entry(key, value)?;
            if !take_within(&mut bytes, bytes_max, &entry) {
                is_complete = false;
                return Ok(ControlFlow::Break(()));
            }
            let follows = entries
                .last()
                .is_none_or(|last: &Entry| last.log_id.index + 1 == entry.log_id.index);
            if !follows {
                return Err(corruption_error(format!(
                    "log has a gap before entry {}",
                    entry.log_id
                )));
            }
            entries.push(entry);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((entries, is_complete))
    }
}

/// Converts a range to an inclusive start index and an exclusive end index.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

/// Returns whether an entry fits within the size limit. The first entry always fits.
fn take_within(bytes: &mut u64, bytes_max: u64, entry: &Entry) -> bool {
    let first = *bytes == 0;
    *bytes = bytes.saturating_add(entry_size(entry));
    first || *bytes <= bytes_max
}

pub(crate) fn decode_entry(key: &[u8], value: &[u8]) -> io::Result<Entry> {
    let index = keys::index(key)
        .ok_or_else(|| corruption_error(format!("malformed log key {key:02x?}")))?;
    let what = format!("log entry {index}");
    let record: pb::LogEntry = unseal(&what, &Bytes::copy_from_slice(value))?;
    let entry = entry_from_proto(record)?;
    if entry.log_id.index != index {
        return Err(corruption_error(format!(
            "{what} has mismatched index {}",
            entry.log_id.index
        )));
    }
    Ok(entry)
}

/// The vote and log positions of a stopped node.
pub(crate) struct Inspection {
    pub(crate) vote: Option<Vote>,
    pub(crate) purged: Option<LogId>,
    pub(crate) committed: Option<LogId>,
    pub(crate) last: Option<LogId>,
}

/// Reads a log without modifying it. Fails if any entries are missing or corrupt.
pub(crate) fn inspect(engine: &dyn Engine) -> io::Result<Inspection> {
    let Recent { vote, purged, committed, last, .. } = load(engine)?;
    Ok(Inspection { vote, purged, committed, last })
}

/// Durably initializes an empty log that starts after `position`.
pub(crate) fn begin_at(engine: &dyn Engine, vote: Vote, position: LogId) -> io::Result<()> {
    let position = seal(&log_id_to_proto(&position));
    let ops = [
        Op::Put(keys::VOTE, seal(&vote_to_proto(&vote))),
        Op::Put(keys::PURGED, position.clone()),
        Op::Put(keys::COMMITTED, position),
    ];
    engine.write(&ops)
}

fn load(engine: &dyn Engine) -> io::Result<Recent> {
    let log_id = |key: Bytes, what: &str| -> io::Result<Option<LogId>> {
        let Some(record) = engine.get(&key)? else { return Ok(None) };
        Ok(Some(log_id_from_proto(&unseal(what, &record)?)))
    };
    let vote = match engine.get(&keys::VOTE)? {
        Some(record) => Some(vote_from_proto(&unseal("vote", &record)?)),
        None => None,
    };
    let purged = log_id(keys::PURGED, "purged position")?;
    let committed = log_id(keys::COMMITTED, "committed position")?;
    let mut next = purged.next_index();
    let mut last = purged;
    engine.scan(&keys::entry(next), keys::END, &mut |key, value| {
        let entry = decode_entry(key, value)?;
        if entry.log_id.index != next || Some(entry.log_id) <= last {
            return Err(corruption_error(format!(
                "log has a gap: expected entry {next}, found {}; replace this node",
                entry.log_id
            )));
        }
        last = Some(entry.log_id);
        next += 1;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(Recent { last, purged, vote, committed, ..Recent::default() })
}

impl RaftLogReader<Types> for LogStore {
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (start, end) = bounds(&range);
        let entries = self.read_from(start, end, u64::MAX);
        let entries = entries.map(|entries| stream::iter(entries.into_iter().map(Ok)));
        stream::iter([entries]).try_flatten()
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (start, end) = bounds(&range);
        self.read(start, end, u64::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read_from(start, end, APPEND_BYTES_MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.recent.lock().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let recent = self.shared.recent.lock();
        Ok(LogState { last_purged_log_id: recent.purged, last_log_id: recent.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (vote, started_at) = (*vote, Instant::now());
        {
            let mut recent = self.shared.recent.lock();
            // Update the in-memory vote before writing it. Peers can observe the durable vote
            // before this task resumes, and a node that appears to be behind what its peers
            // recorded is treated as a stale copy and stops.
            recent.vote = Some(vote);
            recent.voting.since = (!vote.committed).then_some(started_at);
            recent.voting.saving = true;
        }
        self.send_and_wait(|done| Request::SaveVote { vote, done }).await?;
        let mut recent = self.shared.recent.lock();
        recent.voting.saving = false;
        recent.voting.save_duration = started_at.elapsed();
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed else { return Ok(()) };
        self.shared.recent.lock().committed = Some(committed);
        *self.shared.committed.lock() = Some(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.shared.recent.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let durable_end = self.durable().last_log_id.next_index();
        {
            let mut recent = self.shared.recent.lock();
            for entry in &entries {
                recent.bytes += entry_size(entry);
                recent.last = Some(entry.log_id);
                recent.entries.insert(entry.log_id.index, entry.clone());
            }
            recent.shrink(self.shared.cache_bytes, durable_end);
        }
        self.send(Request::Append { entries, callback })
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let (from, to) = {
            let mut recent = self.shared.recent.lock();
            let from = last_log_id.next_index();
            let Some(to) = recent.last.map(|id| id.index).filter(|to| *to >= from) else {
                return Ok(());
            };
            let tail = recent.entries.split_off(&from);
            recent.bytes -= tail.values().map(entry_size).sum::<u64>();
            recent.last = last_log_id.max(recent.purged);
            (from, to)
        };
        // Wait for the truncation, so that a queued append can't report entries as durable after a
        // later append has replaced them. Truncation is rare, so the cost is acceptable.
        self.send_and_wait(|done| Request::Truncate { from, to, last: last_log_id, done }).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        {
            let mut recent = self.shared.recent.lock();
            let remaining = recent.entries.split_off(&(log_id.index + 1));
            let old_entries = std::mem::replace(&mut recent.entries, remaining);
            recent.bytes -= old_entries.values().map(entry_size).sum::<u64>();
            recent.purged = recent.purged.max(Some(log_id));
            recent.last = Some(last_after_purge(recent.last, log_id));
        }
        self.send(Request::Purge { upto: log_id })
    }
}

impl Recent {
    /// Evicts the oldest entries until the cache fits within the limit. Entries that are not yet
    /// durable are never evicted.
    fn shrink(&mut self, bytes_max: u64, durable_end: u64) {
        while self.bytes > bytes_max {
            let Some(oldest) =
                self.entries.first_entry().filter(|oldest| *oldest.key() < durable_end)
            else {
                return;
            };
            self.bytes -= entry_size(&oldest.remove());
        }
    }
}
