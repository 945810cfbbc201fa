//! The state machine, which applies committed entries and builds and installs snapshots.
//!
//! Each RocksDB batch contains the changes from one or more entries together with the resulting log
//! position, so a crash never leaves the state between two positions. The state has no WAL. Changes
//! lost in a crash are replayed from the Raft log, which is only purged up to a durable snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::iter::Peekable;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::vec::IntoIter;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use llm_config_domain::{
    Applied, Batch, COMMAND_FORMAT, Change, CheckedCommand, DecodeError, IntendedMembership, Node,
    Operation, QueryError, Reader, query,
};
use llm_config_proto::internal as pb;
use openraft::RaftSnapshotBuilder;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use parking_lot::{Mutex, RwLock};
use rocksdb::Cache;
use tokio::sync::watch;

use super::directory::{Directory, SNAPSHOT_POINTER, STATE_POINTER, is_dir, sync_dir};
use super::engine::Op;
use super::head_cache::HeadCache;
use super::purge_guard::PurgeGuard;
use super::rocks;
use super::snapshot::{self, APPLIED_KEY, Complete, Snapshot, SnapshotDir};
use super::view::{StateDb, View};
use crate::error::{corruption_error, is_corruption};
use crate::failpoint::{apply_gate, crash_point};
use crate::format::codec::{log_id_to_proto, seal, stored_membership_to_proto};
use crate::format::{NewerFormat, state_error};
use crate::observer::Observer;
use crate::platform::{self, fs};
use crate::storage::checksum::{self, Checksums};
use crate::storage::hang::Pending;
use crate::timings::{Durations, SnapshotTimings};
use crate::types::{Entry, EntryPayload, LogId, SnapshotMeta, StoredMembership, Types};

/// The maximum number of entries per batch.
const BATCH_ENTRIES_MAX: usize = 1024;
/// The total command size at which a batch stops accepting entries.
const COMMAND_BYTES_MAX: usize = 2 << 20;
/// The total size of writes and responses at which a batch is flushed. A 100-byte command can
/// produce megabytes of either.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// The number of table bytes that compaction rewrites before taking a new snapshot to release the
/// old tables.
const COMPACTED_BYTES_MAX: u64 = 128 << 20;

/// The last applied index and revision. Pending reads watch this value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) index: u64,
    pub(crate) revision: u64,
    /// See [`llm_config_domain::Meta::is_restore_pending`].
    pub(crate) is_restore_pending: bool,
}

/// An in-memory copy of the state metadata that the replica itself needs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Registry {
    pub(crate) cluster_id: Option<String>,
    /// The active command format.
    pub(crate) active_format: u8,
    pub(crate) nodes: BTreeMap<u64, Node>,
    /// The disk IDs of removed nodes, keyed by node ID.
    pub(crate) removed: BTreeMap<u64, String>,
    /// The voters and learners in the applied membership.
    pub(crate) members: BTreeSet<u64>,
    pub(crate) intended: IntendedMembership,
}

#[derive(Debug, Default)]
pub(crate) struct StateStats {
    pub(crate) entries: AtomicU64,
    pub(crate) applies: Durations,
    pub(crate) built: SnapshotTimings,
    pub(crate) installed: SnapshotTimings,
}

pub(crate) struct Shared {
    pub(crate) directory: Arc<Directory>,
    cache: Cache,
    current: RwLock<Arc<StateDb>>,
    /// The current snapshot. The lock is held during pointer updates to serialize snapshot builds
    /// and installs.
    snapshot: Mutex<Option<Complete>>,
    progress: watch::Sender<Progress>,
    registry: RwLock<Registry>,
    observer: Arc<dyn Observer>,
    /// Tracks batches that are currently being applied.
    pub(crate) pending: Pending,
    pub(crate) checksums: Checksums,
    /// The unsupported format that stopped the state machine, if any. It is stored here because
    /// openraft converts errors to strings.
    newer: OnceLock<NewerFormat>,
    pub(crate) stats: StateStats,
    pub(crate) log_guard: PurgeGuard,
}

impl Shared {
    pub(crate) fn view(&self) -> View {
        View::new(self.current())
    }

    pub(crate) fn current(&self) -> Arc<StateDb> {
        Arc::clone(&self.current.read())
    }

    pub(crate) fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    pub(crate) fn watch_progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    pub(crate) fn registry(&self) -> Registry {
        self.registry.read().clone()
    }

    pub(crate) fn intended_membership(&self) -> llm_config_domain::IntendedMembership {
        self.registry.read().intended.clone()
    }

    /// Returns the cluster's active command format.
    pub(crate) fn active_format(&self) -> u8 {
        self.registry.read().active_format
    }

    pub(crate) fn registered(&self, id: u64) -> Option<Node> {
        self.registry.read().nodes.get(&id).cloned()
    }

    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.registry.read().cluster_id.clone()
    }

    pub(crate) fn cache(&self) -> &Cache {
        &self.cache
    }

    pub(crate) fn observer(&self) -> &dyn Observer {
        self.observer.as_ref()
    }

    /// Returns the unsupported format that stopped the state machine, if any.
    pub(crate) fn newer(&self) -> Option<&NewerFormat> {
        self.newer.get()
    }

    /// Records the cause of a fatal state machine error. The exit code depends on the cause, which
    /// would be lost when openraft converts the error to a string.
    fn record_failure<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if let Err(error) = &result {
            match NewerFormat::within(error) {
                Some(newer) => drop(self.newer.get_or_init(|| newer.clone())),
                None => self.directory.report_if_corruption(self.current().path(), error),
            }
        }
        result
    }

    /// Returns the disk ID registered for a current or removed node.
    pub(crate) fn incarnation(&self, id: u64) -> Option<String> {
        let registry = self.registry.read();
        let current_disk = registry.nodes.get(&id).map(|node| &node.incarnation);
        current_disk.or_else(|| registry.removed.get(&id)).filter(|disk| !disk.is_empty()).cloned()
    }

    /// Returns whether a node has been removed from both the registry and the membership. Until
    /// then, it still counts as a member.
    pub(crate) fn is_removed(&self, id: u64) -> bool {
        let registry = self.registry.read();
        registry.removed.contains_key(&id) && !registry.members.contains(&id)
    }

    /// Compacts the state one key range at a time to drop deleted records. This method blocks.
    ///
    /// The current snapshot pins the old tables, so it is rebuilt periodically during compaction.
    /// Compacting everything first would require space for two copies of the state, just when space
    /// is scarce.
    pub(crate) fn compact(&self, stop: &AtomicBool) -> io::Result<()> {
        let state = self.current();
        state.db().flush().map_err(rocks::io_error)?;
        let mut rewritten_bytes = 0;
        for range in rocks::key_ranges(state.db())? {
            if stop.load(Ordering::Acquire) || !Arc::ptr_eq(&state, &self.current()) {
                // The node is shutting down, or the state was replaced by a snapshot.
                return Ok(());
            }
            state.db().compact_range(range.from.as_deref(), range.to.as_deref());
            rewritten_bytes += range.bytes;
            if rewritten_bytes >= COMPACTED_BYTES_MAX {
                rewritten_bytes = 0;
                SnapshotBuilder::build(self, &state)?;
            }
        }
        Ok(())
    }

    fn reload_registry(&self, state: &StateDb, applied: &SnapshotMeta) -> io::Result<()> {
        let meta = query::meta(state).map_err(query_error)?;
        let nodes = query::nodes(state).map_err(query_error)?;
        let removed_nodes = query::removed_nodes(state).map_err(query_error)?;
        let members = applied.last_membership.nodes();
        *self.registry.write() = Registry {
            cluster_id: meta.cluster_id,
            active_format: meta.active_format,
            nodes: nodes.into_iter().map(|node| (node.id, node)).collect(),
            removed: removed_nodes.into_iter().map(|node| (node.id, node.incarnation)).collect(),
            members: members.map(|(id, _)| *id).collect(),
            intended: IntendedMembership::load(state).map_err(|error| query_error(error.into()))?,
        };
        Ok(())
    }

    fn publish(&self, state: &impl Reader, index: u64) -> io::Result<u64> {
        let meta = query::meta(state).map_err(query_error)?;
        let (revision, is_restore_pending) = (meta.revision, meta.is_restore_pending);
        self.progress.send_replace(Progress { index, revision, is_restore_pending });
        Ok(revision)
    }
}

/// A committed entry and the responder for its result.
type Committed = (Entry, Option<ApplyResponder<Types>>);

/// The Raft state machine, driven by openraft.
pub(crate) struct StateMachine {
    shared: Arc<Shared>,
    record_cache: HeadCache,
    applied: SnapshotMeta,
    /// The length of each state comparison period.
    period_length: Duration,
    period: u64,
    /// The error from opening the snapshot, deferred until [`Self::reconcile`] determines whether
    /// the snapshot is needed.
    snapshot_error: Option<io::Error>,
}

impl StateMachine {
    pub(crate) fn open(
        directory: Arc<Directory>,
        cache: Cache,
        observer: Arc<dyn Observer>,
        period_length: Duration,
    ) -> io::Result<Self> {
        let path = match directory.pointer(STATE_POINTER)? {
            Some(path) if is_dir(&path) => path,
            Some(path) => {
                return Err(corruption_error(format!(
                    "{}: state directory is missing; replace this node",
                    path.display()
                )));
            }
            None => {
                directory.check_state_is_replaceable()?;
                let path = directory.fresh("state");
                fs::create_dir(&path)?;
                sync_dir(directory.root())?;
                directory.point(STATE_POINTER, &path)?;
                path
            }
        };
        let state = StateDb::open(rocks::state_options(&cache), &path, &directory)?;
        let meta = snapshot::read_applied(|key| {
            Ok(state.db().get(key).map_err(rocks::io_error)?.map(Bytes::from))
        })?;
        let open_snapshot = |path: PathBuf| -> io::Result<Complete> {
            let meta = snapshot::read_meta(state.options(), &path)?;
            Ok(Complete { meta, dir: SnapshotDir::persistent(path) })
        };
        let snapshot = directory.pointer(SNAPSHOT_POINTER);
        let (snapshot, snapshot_error) =
            match snapshot.and_then(|path| path.map(open_snapshot).transpose()) {
                Ok(snapshot) => (snapshot, None),
                Err(error) if is_corruption(&error) && NewerFormat::within(&error).is_none() => {
                    (None, Some(error))
                }
                Err(error) => return Err(error),
            };
        let shared = Shared {
            directory,
            cache,
            current: RwLock::new(Arc::clone(&state)),
            snapshot: Mutex::new(snapshot),
            progress: watch::Sender::new(Progress::default()),
            registry: RwLock::new(Registry::default()),
            observer,
            pending: Pending::default(),
            checksums: Checksums::default(),
            newer: OnceLock::new(),
            stats: StateStats::default(),
            log_guard: PurgeGuard::default(),
        };
        shared.reload_registry(&state, &meta)?;
        shared.publish(state.as_ref(), meta.last_log_id.map_or(0, |id| id.index))?;
        let period = period_of(&state, period_length)?;
        let (shared, record_cache) = (Arc::new(shared), HeadCache::new());
        Ok(Self { shared, record_cache, applied: meta, period_length, period, snapshot_error })
    }

    /// Verifies that the state or the snapshot covers all purged log entries. Only after that check
    /// passes does it remove directories left by a crash and discard a corrupt snapshot, which the
    /// node then rebuilds.
    pub(crate) fn reconcile(&mut self, purged: Option<LogId>) -> io::Result<()> {
        let directory = &self.shared.directory;
        let snapshot =
            self.shared.snapshot.lock().as_ref().and_then(|complete| complete.meta.last_log_id);
        if let Some(purged) =
            purged.filter(|purged| Some(*purged) > snapshot.max(self.applied.last_log_id))
        {
            let missing = format!(
                "log is purged up to entry {purged}, but no state or snapshot includes that entry"
            );
            return Err(self.snapshot_error.take().unwrap_or_else(|| corruption_error(missing)));
        }
        if let Some(error) = self.snapshot_error.take() {
            tracing::warn!(reason = %error, "discarding corrupt snapshot; state and log are intact");
            fs::remove_file(directory.root().join(SNAPSHOT_POINTER))?;
            sync_dir(directory.root())?;
        }
        directory.sweep()
    }

    pub(crate) fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.shared)
    }

    /// Applies entries in a blocking context. RocksDB stalls writes while its buffers are full, and
    /// any read may hit the disk.
    fn apply_blocking(&mut self, entries: Vec<Committed>) -> io::Result<()> {
        let result = platform::block_in_place(|| self.apply_all(entries));
        self.shared.record_failure(result)
    }

    /// Applies entries, splitting them into batches as needed. The domain layer guarantees that
    /// batch boundaries don't affect the result.
    fn apply_all(&mut self, entries: Vec<Committed>) -> io::Result<()> {
        apply_gate();
        let mut entries = entries.into_iter().peekable();
        while let Some((next, _)) = entries.peek() {
            if let Some(period) = self.new_period(next) {
                self.period = period;
                let index = self.applied.last_log_id.map_or(0, |id| id.index);
                self.shared.checksums.begin(index, self.shared.view());
            }
            self.apply_batch(&mut entries)?;
        }
        Ok(())
    }

    /// Returns the new comparison period if `entry` starts one.
    fn new_period(&self, entry: &Entry) -> Option<u64> {
        let EntryPayload::Normal(proposal) = &entry.payload else { return None };
        let period = checksum::period(proposal.time_ms, self.period_length);
        (period != self.period).then_some(period)
    }

    fn apply_batch(&mut self, entries: &mut Peekable<IntoIter<Committed>>) -> io::Result<()> {
        let started_at = Instant::now();
        self.shared.pending.begin();
        let state = self.shared.current();
        let cached_state = self.record_cache.reader(&state);
        let mut domain_batch = Batch::new(&cached_state);
        let mut responses = Vec::with_capacity(entries.len());
        let mut response_bytes = 0;
        let mut revisions: Vec<(u64, Vec<Change>)> = Vec::new();
        let mut registry_changed = false;
        // The first command after a restore suspends personal tokens.
        let mut access_changed = self.shared.progress().is_restore_pending;
        let mut has_erased = false;
        let mut voters_changed = false;
        let previous_membership = *self.applied.last_membership.log_id();
        let mut count = 0;
        while domain_batch.bytes() + response_bytes < BATCH_BYTES_MAX
            && let Some((entry, responder)) =
                entries.next_if(|(entry, _)| count == 0 || self.new_period(entry).is_none())
        {
            count += 1;
            self.applied.last_log_id = Some(entry.log_id);
            let response = match entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Membership(membership) => {
                    let voters = self.applied.last_membership.membership().get_joint_config();
                    voters_changed |= !voters.is_empty() && voters != membership.get_joint_config();
                    self.applied.last_membership =
                        StoredMembership::new(Some(entry.log_id), membership);
                    registry_changed = true;
                    None
                }
                EntryPayload::Normal(proposal) => {
                    let command = decode(&entry.log_id, proposal.command)?;
                    registry_changed |= matches!(
                        command.operation,
                        Operation::BootstrapCluster(_)
                            | Operation::RegisterNode(_)
                            | Operation::AddNode(_)
                            | Operation::RemoveNode(_)
                            | Operation::UpdateMembership(_)
                            | Operation::Upgrade(_)
                    );
                    access_changed |= command.operation.invalidates_caches();
                    has_erased |= matches!(command.operation, Operation::Erase(_));
                    let (response, changes) = domain_batch
                        .apply_checked(proposal.time_ms, &command)
                        .map_err(state_error)?;
                    if !changes.is_empty() {
                        revisions.push((response.revision, changes));
                    }
                    Some(response)
                }
            };
            // There is no responder on followers or during log replay.
            if let Some(responder) = responder {
                response_bytes += response.as_ref().map_or(0, Applied::size);
                responses.push((responder, response));
            }
        }
        let ops = with_position(domain_batch, &self.applied)?;
        let index = self.applied.last_log_id.map_or(0, |id| id.index);
        crash_point("state.before-write");
        state.write(&ops)?;
        self.shared.pending.end(1);
        crash_point("state.after-write");
        for op in &ops {
            match op {
                Op::Put(key, value) => self.record_cache.update(key, Some(value)),
                Op::Delete(key) => self.record_cache.update(key, None),
                Op::DeleteRange(..) => {}
            }
        }
        if voters_changed {
            // A change of a single voter has no joint configuration, so this is its only step.
            crash_point("members.joint");
        }
        if registry_changed {
            self.shared.reload_registry(&state, &self.applied)?;
        }
        // Notify the observer before any change in this batch becomes visible.
        if access_changed {
            self.shared.observer.access_changed(state.as_ref(), Some(&ops));
        }
        if self.shared.progress().is_restore_pending {
            // The revision jumps without a change to any entry.
            let meta = query::meta(state.as_ref()).map_err(query_error)?;
            self.shared.observer.reset(meta.restored_revision);
        }
        for (revision, changes) in &revisions {
            self.shared.observer.applied(*revision, changes);
        }
        if has_erased {
            self.shared.observer.erased();
        }
        if *self.applied.last_membership.log_id() != previous_membership {
            self.shared.observer.members_changed();
        }
        self.shared.publish(&self.record_cache.reader(&state), index)?;
        self.shared.stats.entries.fetch_add(count, Ordering::Relaxed);
        self.shared.stats.applies.observe(started_at.elapsed());
        crash_point("state.before-response");
        for (responder, response) in responses {
            responder.send(response);
        }
        Ok(())
    }

    fn install(&mut self, meta: &SnapshotMeta, dir: &SnapshotDir) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let directory = &shared.directory;
        let path = directory.fresh("state");
        snapshot::unpack(dir, &path)?;
        let state = StateDb::open(rocks::state_options(&shared.cache), &path, directory)?;
        let state_meta = snapshot::read_applied(|key| {
            Ok(state.db().get(key).map_err(rocks::io_error)?.map(Bytes::from))
        })?;
        if state_meta.last_log_id != meta.last_log_id {
            return Err(corruption_error(format!(
                "snapshot position mismatch: expected {meta}, found {state_meta}"
            )));
        }
        sync_dir(directory.root())?;
        crash_point("install.before-snapshot-pointer");
        // Hold the lock across both pointer updates, so that a concurrent snapshot build can't run
        // between them.
        let mut current = shared.snapshot.lock();
        let in_place = current.as_ref().is_some_and(|prior| prior.dir.path() == dir.path());
        if !in_place {
            let snapshot_path = directory.fresh("snapshot");
            fs::rename(dir.path(), &snapshot_path)?;
            dir.keep();
            sync_dir(directory.root())?;
            // Update the snapshot pointer first. If the node crashes before updating the state
            // pointer, the snapshot is reinstalled on startup.
            directory.point(SNAPSHOT_POINTER, &snapshot_path)?;
            let complete =
                Complete { meta: state_meta.clone(), dir: SnapshotDir::persistent(snapshot_path) };
            if let Some(previous) = current.replace(complete) {
                previous.dir.retire();
            }
        }
        crash_point("install.before-state-pointer");
        directory.point(STATE_POINTER, &path)?;
        crash_point("install.after-state-pointer");
        drop(current);
        let old = std::mem::replace(&mut *shared.current.write(), Arc::clone(&state));
        old.retire();
        self.record_cache.clear();
        shared.checksums.reset();
        let members_changed = self.applied.last_membership != state_meta.last_membership;
        self.applied = state_meta;
        self.period = period_of(&state, self.period_length)?;
        shared.reload_registry(&state, &self.applied)?;
        let revision = query::revision(state.as_ref()).map_err(query_error)?;
        shared.observer.access_changed(state.as_ref(), None);
        shared.observer.reset(revision);
        if members_changed {
            shared.observer.members_changed();
        }
        shared.publish(state.as_ref(), self.applied.last_log_id.map_or(0, |id| id.index))?;
        Ok(())
    }
}

/// Returns the comparison period of the last write to `state`.
fn period_of(state: &StateDb, length: Duration) -> io::Result<u64> {
    let meta = query::meta(state).map_err(query_error)?;
    Ok(checksum::period(meta.last_time_ms, length))
}

pub(crate) fn decode(log_id: &LogId, command: Bytes) -> io::Result<CheckedCommand> {
    CheckedCommand::decode_appended(command).map_err(|error| match error {
        DecodeError::Format(found) if found > COMMAND_FORMAT => NewerFormat {
            form: format!("the command in log entry {log_id}"),
            found: found.into(),
            known: COMMAND_FORMAT.into(),
        }
        .into(),
        error => {
            corruption_error(format!("failed to decode command in log entry {log_id}: {error}"))
        }
    })
}

/// Returns the batch's writes plus the resulting log position, which must be written atomically.
pub(crate) fn with_position<R: Reader + ?Sized>(
    mut batch: Batch<'_, R>,
    applied: &SnapshotMeta,
) -> io::Result<Vec<Op>> {
    let format = batch.meta().map_err(state_error)?.record_format();
    let writes = batch.into_writes().into_iter().map(|(key, value)| match value {
        Some(value) => Op::Put(Bytes::from(key), value),
        None => Op::Delete(Bytes::from(key)),
    });
    let position = Op::Put(Bytes::from_static(APPLIED_KEY), applied_record(applied, format));
    Ok(writes.chain([position]).collect())
}

/// Encodes the applied record. `format` is the newest record format used in the state.
pub(crate) fn applied_record(applied: &SnapshotMeta, format: u8) -> Bytes {
    seal(&pb::AppliedState {
        last_applied: applied.last_log_id.as_ref().map(log_id_to_proto),
        membership: Some(stored_membership_to_proto(&applied.last_membership)),
        state_format: format.into(),
    })
}

fn query_error(error: QueryError) -> io::Error {
    match error {
        QueryError::Store(error) => state_error(error),
        rejection @ QueryError::Rejected(_) => corruption_error(rejection.to_string()),
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotDir;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + Send,
    {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            if let EntryPayload::Normal(proposal) = &entry.payload {
                bytes += proposal.command.len();
            }
            batch.push((entry, responder));
            if batch.len() >= BATCH_ENTRIES_MAX || bytes >= COMMAND_BYTES_MAX {
                self.apply_blocking(std::mem::take(&mut batch))?;
                bytes = 0;
            }
        }
        self.apply_blocking(batch)
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let is_allowed = force || self.shared.log_guard.allows();
        is_allowed.then(|| SnapshotBuilder { shared: Arc::clone(&self.shared) })
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { shared: Arc::clone(&self.shared) }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotDir,
    ) -> io::Result<()> {
        // Installing links, copies, fsyncs, and opens files, which must not block heartbeats on
        // this thread.
        let started_at = Instant::now();
        let result = platform::block_in_place(|| self.install(meta, &snapshot));
        self.shared.stats.installed.record(result.is_ok(), started_at.elapsed());
        self.shared.record_failure(result)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        // This can block, because the lock is held while a pointer file is fsynced.
        let current = platform::block_in_place(|| self.shared.snapshot.lock().clone());
        Ok(current.map(|complete| Snapshot { meta: complete.meta, snapshot: complete.dir }))
    }
}

/// Builds snapshots concurrently with the state machine.
pub(crate) struct SnapshotBuilder {
    shared: Arc<Shared>,
}

impl SnapshotBuilder {
    fn build(shared: &Shared, state: &Arc<StateDb>) -> io::Result<Snapshot> {
        let started_at = Instant::now();
        let checkpoint = snapshot::checkpoint(&shared.directory, state);
        let result = checkpoint.and_then(|built| Self::adopt(shared, built));
        shared.stats.built.record(result.is_ok(), started_at.elapsed());
        result
    }

    /// Makes a completed checkpoint the current snapshot.
    pub(crate) fn adopt(shared: &Shared, checkpoint: Complete) -> io::Result<Snapshot> {
        let mut current = shared.snapshot.lock();
        // Don't replace a newer snapshot that was installed in the meantime. A snapshot at the same
        // position is replaced, which releases the files made obsolete by compaction.
        if let Some(newer) = current.as_ref()
            && newer.meta.last_log_id > checkpoint.meta.last_log_id
        {
            return Ok(Snapshot { meta: newer.meta.clone(), snapshot: newer.dir.clone() });
        }
        crash_point("snapshot.before-pointer");
        shared.directory.point(SNAPSHOT_POINTER, checkpoint.dir.path())?;
        checkpoint.dir.keep();
        crash_point("snapshot.after-pointer");
        if let Some(previous) = current.replace(checkpoint.clone()) {
            previous.dir.retire();
        }
        Ok(Snapshot { meta: checkpoint.meta, snapshot: checkpoint.dir })
    }
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotDir;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let shared = Arc::clone(&self.shared);
        platform::spawn_blocking(move || Self::build(&shared, &shared.current()))
            .await
            .map_err(io::Error::other)?
    }
}
