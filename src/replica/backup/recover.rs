//! Recovers the data from a single node after permanent loss of quorum.
//!
//! Recovery reads a stopped node's data directory without modifying it. It copies the applied
//! state, replays the entire log onto the copy, and writes the result as a backup that can be
//! restored into a new cluster.
//!
//! The replay includes the tail of the log, which may be uncommitted. Dropping the tail could lose
//! acknowledged writes, whereas replaying it can only revive writes whose outcome was reported to
//! the client as unknown.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use llm_config_archive::Summary;
use llm_config_domain::{Batch, Operation, query};
use openraft::LogIdOptionExt as _;
use rocksdb::Cache;
use uuid::Uuid;

use crate::backup::{self, BackupError};
use crate::error::StartError;
use crate::format::codec::log_id_to_proto;
use crate::storage::directory::{
    Directory, Identity, SNAPSHOT_POINTER, STATE_POINTER, sync_dir, with_path,
};
use crate::storage::engine::Engine;
use crate::storage::format_1::open_log_read_only;
use crate::storage::keys;
use crate::storage::log::{self, Inspection, decode_entry};
use crate::storage::rocks;
use crate::storage::snapshot::{self, link_or_copy};
use crate::storage::state::{decode, with_position};
use crate::storage::view::{ReadOnlyDb, StateDb, View};
use crate::storage::watermark::{Position, Watermark};
use crate::types::{EntryPayload, SnapshotMeta, StoredMembership};

/// The size at which a write batch is flushed during replay.
const BATCH_BYTES_MAX: usize = 2 << 20;
const CACHE_BYTES: usize = 8 << 20;

/// A summary of a stopped node's data directory.
///
/// When comparing nodes, the most complete log is the one with the highest last term. Ties are
/// broken by the highest last index.
#[derive(Debug, Clone)]
pub struct Recovery {
    /// The ID of the node that owns the directory.
    pub node_id: u64,
    /// The ID of the node's cluster.
    pub cluster_id: String,
    /// The highest term the node has seen.
    pub term: u64,
    /// The index of the last entry applied to the on-disk state.
    pub applied_index: u64,
    /// The node's last known commit index.
    pub committed_index: u64,
    /// The term of the last log entry.
    pub last_term: u64,
    /// The index of the last log entry.
    pub last_index: u64,
    /// The number of log entries after the commit index. These entries are included in the backup.
    pub uncommitted: u64,
    /// The revision of the on-disk state. The backup's revision is recorded in its manifest.
    pub revision: u64,
    /// The time of the newest command in the log or the state, in milliseconds since the Unix epoch.
    pub written_at_ms: u64,
    /// The voters recorded in the on-disk state.
    pub voters: BTreeMap<u64, String>,
    /// Non-fatal problems found in the directory.
    pub warnings: Vec<String>,
    /// A summary of the backup, if an output path was specified.
    pub archive: Option<Summary>,
}

/// Inspects a stopped node's data directory and, if `output` is set, writes its data there as a
/// backup. This function blocks.
///
/// A temporary directory is created next to `output`, so that file system needs enough space for a
/// copy of the state. If `node_id` is set, the data directory must belong to that node.
///
/// # Errors
/// See [`StartError`].
pub fn recover(
    data_dir: &Path,
    node_id: Option<u64>,
    output: Option<&Path>,
) -> Result<Recovery, StartError> {
    let data_dir_error =
        |error: io::Error| StartError::DataDir(format!("{}: {error}", data_dir.display()));
    // Check this before locking, because locking creates the directory if it is missing.
    if !data_dir.join("log").is_dir() {
        return Err(StartError::DataDir(format!(
            "{}: not an initialized data directory; check --data-dir",
            data_dir.display()
        )));
    }
    if let Some(output) = output.filter(|output| output.exists()) {
        return Err(StartError::Usage(format!(
            "--output {}: file already exists and will not be overwritten; choose a different path",
            output.display()
        )));
    }
    let directory = Arc::new(Directory::lock(data_dir)?);
    let identity = directory.read_identity()?.ok_or_else(|| {
        data_dir_error(io::Error::other("identity file is missing; restore it or use another node"))
    })?;
    if let Some(expected) = node_id.filter(|expected| *expected != identity.node_id) {
        return Err(StartError::Usage(format!(
            "{} belongs to node {}, not node {expected}; check --node-id and --data-dir",
            data_dir.display(),
            identity.node_id
        )));
    }
    let mut warnings = Vec::new();
    let owned_engine = open_log_read_only(&directory, &identity).map_err(data_dir_error)?;
    let engine = owned_engine.as_ref();
    let log =
        log::inspect(engine).map_err(|error| data_dir_error(with_path(&directory.log(), error)))?;
    check_watermark(&directory, &log, &mut warnings);
    let base = Base::newest(&directory, &mut warnings).map_err(data_dir_error)?;
    let mut recovery = base.report(&identity, engine, &log, warnings).map_err(data_dir_error)?;
    if let Some(output) = output {
        let work_dir = WorkDir::create(output).map_err(|error| {
            StartError::Runtime(format!("--output {}: {error}", output.display()))
        })?;
        recovery.archive =
            Some(save(&directory, engine, &log, &base, &identity, &work_dir, output)?);
    }
    Ok(recovery)
}

/// Warns if the log has lost durable entries. Those entries may have been acknowledged, but the
/// remaining data can still be recovered.
fn check_watermark(directory: &Directory, log: &Inspection, warnings: &mut Vec<String>) {
    let log_end = Position { vote: log.vote, last_log_id: log.last };
    let result = Watermark::open_read_only(&directory.watermark())
        .and_then(|watermark| watermark.check(log_end, log.purged));
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => warnings.push(error.to_string()),
        Ok(()) | Err(_) => {}
    }
}

/// The starting point for log replay. This is the current state, or the latest snapshot if the
/// snapshot is newer or the state is unreadable.
struct Base {
    path: PathBuf,
    meta: SnapshotMeta,
    revision: u64,
    last_time_ms: u64,
    cluster_id: Option<String>,
}

impl Base {
    fn newest(directory: &Directory, warnings: &mut Vec<String>) -> io::Result<Self> {
        let mut newest: Option<Self> = None;
        for pointer in [STATE_POINTER, SNAPSHOT_POINTER] {
            let Some(path) = directory.pointer(pointer)? else { continue };
            match Self::read(path) {
                Ok(base) => {
                    let newer = newest
                        .as_ref()
                        .is_none_or(|best| best.meta.last_log_id < base.meta.last_log_id);
                    if newer {
                        newest = Some(base);
                    }
                }
                Err(error) => warnings.push(format!("failed to read {pointer}: {error}")),
            }
        }
        newest.ok_or_else(|| {
            io::Error::other(format!(
                "no readable state or snapshot found; use another node. {}",
                warnings.join("; ")
            ))
        })
    }

    fn read(path: PathBuf) -> io::Result<Self> {
        let cache = Cache::new_lru_cache(CACHE_BYTES);
        let db = rocks::open_read_only(&rocks::state_options(&cache), &path)?;
        let get = |key: &[u8]| Ok(db.get(key).map_err(rocks::io_error)?.map(Bytes::from));
        let meta = snapshot::read_applied(get)?;
        let store = query::meta(&ReadOnlyDb(&db)).map_err(io::Error::other)?;
        Ok(Self {
            path,
            meta,
            revision: store.revision,
            last_time_ms: store.last_time_ms,
            cluster_id: store.cluster_id,
        })
    }

    fn index(&self) -> u64 {
        self.meta.last_log_id.map_or(0, |id| id.index)
    }

    fn next_index(&self) -> u64 {
        self.meta.last_log_id.next_index()
    }

    fn report(
        &self,
        identity: &Identity,
        engine: &dyn Engine,
        log: &Inspection,
        mut warnings: Vec<String>,
    ) -> io::Result<Recovery> {
        let stored_id = self.cluster_id.clone().or_else(|| identity.cluster_id.clone());
        let cluster_id = match stored_id {
            Some(cluster_id) => Some(cluster_id),
            None => cluster_id_in_log(engine, self)?,
        };
        let cluster_id = cluster_id.ok_or_else(|| {
            io::Error::other("the node was never part of a bootstrapped cluster; use another node")
        })?;
        let applied_index = self.index();
        let last = log.last.max(self.meta.last_log_id);
        let last_index = last.map_or(0, |id| id.index);
        let last_term = last.map_or(0, |id| log_id_to_proto(&id).term);
        let committed_index = log.committed.map_or(0, |id| id.index).max(applied_index);
        let vote_term = log.vote.map_or(0, |vote| crate::format::codec::vote_to_proto(&vote).term);
        Ok(Recovery {
            node_id: identity.node_id,
            cluster_id,
            term: vote_term.max(last_term),
            applied_index,
            committed_index,
            last_term,
            last_index,
            uncommitted: last_index.saturating_sub(committed_index),
            revision: self.revision,
            written_at_ms: last_command_time_ms(engine, self, &mut warnings),
            voters: backup::voters(&self.meta),
            warnings,
            archive: None,
        })
    }
}

/// Returns the time of the newest readable command. The state is flushed rarely, so the log is often
/// much newer.
fn last_command_time_ms(engine: &dyn Engine, base: &Base, warnings: &mut Vec<String>) -> u64 {
    let mut time_ms = base.last_time_ms;
    let result = engine.scan(&keys::entry(base.next_index()), keys::END, &mut |key, value| {
        if let EntryPayload::Normal(proposal) = decode_entry(key, value)?.payload {
            time_ms = proposal.time_ms;
        }
        Ok(ControlFlow::Continue(()))
    });
    if let Err(error) = result {
        warnings.push(format!("failed to read the log: {error}"));
    }
    time_ms
}

/// Reads the cluster ID from the log. The node may have been killed before the ID was written to
/// its state or identity file.
fn cluster_id_in_log(engine: &dyn Engine, base: &Base) -> io::Result<Option<String>> {
    let mut cluster_id = None;
    engine.scan(&keys::entry(base.next_index()), keys::END, &mut |key, value| {
        let entry = decode_entry(key, value)?;
        if let EntryPayload::Normal(proposal) = entry.payload
            && let Operation::BootstrapCluster(bootstrap) =
                &decode(&entry.log_id, proposal.command)?.operation
        {
            cluster_id = Some(bootstrap.cluster_id.clone());
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(cluster_id)
}

/// A temporary directory next to the output file that is removed on drop.
struct WorkDir {
    path: PathBuf,
}

impl WorkDir {
    fn create(output: &Path) -> io::Result<Self> {
        let path = parent(output).join(format!("recover-{}", Uuid::new_v4().simple()));
        fs::create_dir(&path)?;
        Ok(Self { path })
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            tracing::warn!(path = %self.path.display(), reason = %error, "failed to remove temporary directory");
        }
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Replays the log onto a copy of the state and writes the result as a backup.
fn save(
    directory: &Arc<Directory>,
    engine: &dyn Engine,
    log: &Inspection,
    base: &Base,
    identity: &Identity,
    work_dir: &WorkDir,
    output: &Path,
) -> Result<Summary, StartError> {
    let data_dir_error =
        |error: io::Error| StartError::DataDir(format!("{}: {error}", directory.root().display()));
    let output_error =
        |error: io::Error| StartError::Runtime(format!("--output {}: {error}", output.display()));
    if log.purged.is_some_and(|purged| purged.index >= base.next_index()) {
        return Err(data_dir_error(io::Error::other(format!(
            "the log is purged through entry {}, but the state ends at entry {}; the entries in between are lost, so use another node",
            log.purged.map_or(0, |id| id.index),
            base.index()
        ))));
    }
    let copy = work_dir.path.join("state");
    copy_state(&base.path, &copy).map_err(output_error)?;
    let cache = Cache::new_lru_cache(CACHE_BYTES);
    let state =
        StateDb::open(rocks::state_options(&cache), &copy, directory).map_err(output_error)?;
    replay(engine, &state, base).map_err(data_dir_error)?;
    let partial = work_dir.path.join("backup");
    let mut file = owner_only().open(&partial).map_err(output_error)?;
    // The cluster is stopped, so the local clock is the only one.
    let now_ms = crate::wall_clock_ms();
    let summary = backup::write(&View::new(state), identity.node_id, now_ms, true, &mut file)
        .map_err(|error| match error {
            BackupError::Output(_) => output_error(io::Error::other(error)),
            BackupError::NotReady | BackupError::Storage(_) => {
                data_dir_error(io::Error::other(error))
            }
        })?;
    file.sync_all().map_err(output_error)?;
    publish(&partial, output).map_err(output_error)?;
    sync_dir(parent(output)).map_err(output_error)?;
    Ok(summary)
}

/// Returns options for creating an owner-only file, since a backup contains all of the data.
fn owner_only() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    options
}

/// Links the finished backup to its final path. Never overwrites a file that was created there in
/// the meantime.
fn publish(complete: &Path, output: &Path) -> io::Result<()> {
    match fs::hard_link(complete, output) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            // The file system doesn't support hard links, so fall back to copying.
            let mut copy = owner_only().open(output)?;
            io::copy(&mut File::open(complete)?, &mut copy)?;
            copy.sync_all()
        }
        linked => linked,
    }
}

fn copy_state(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        let text = name.to_string_lossy();
        if text == "LOCK" || text.starts_with("LOG") || !entry.file_type()?.is_file() {
            continue;
        }
        link_or_copy(&entry.path(), &to.join(&name))?;
    }
    Ok(())
}

/// Applies every log entry that is not yet reflected in the state.
fn replay(engine: &dyn Engine, state: &StateDb, base: &Base) -> io::Result<()> {
    let mut meta = base.meta.clone();
    let mut batch = Batch::new(state);
    engine.scan(&keys::entry(base.next_index()), keys::END, &mut |key, value| {
        let entry = decode_entry(key, value)?;
        meta.last_log_id = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                meta.last_membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            EntryPayload::Normal(proposal) => {
                let command = decode(&entry.log_id, proposal.command)?;
                batch.apply_checked(proposal.time_ms, &command).map_err(io::Error::other)?;
            }
        }
        if batch.bytes() >= BATCH_BYTES_MAX {
            let full = std::mem::replace(&mut batch, Batch::new(state));
            state.write(&with_position(full, &meta)?)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    state.write(&with_position(batch, &meta)?)
}
