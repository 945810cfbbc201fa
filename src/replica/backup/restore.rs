//! Creates a data directory from a backup.
//!
//! Every initial member of the new cluster restores the same backup with the same member list. The
//! cluster ID is derived from those two inputs, so the nodes form a single cluster without
//! coordinating first. Each data directory starts out with the state from the backup, a snapshot of
//! that state, a log purged up to the snapshot, and the initial members as its membership.
//!
//! The files are built in a staging directory and moved into place once they are durable. The
//! identity file is moved last. A node cannot start until it is in place, and retrying an
//! interrupted restore starts over from scratch.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use llm_config_archive::{ArchiveError, Reader, Summary, verify_restorable};
use llm_config_domain::query;
use llm_config_domain::restore::{adopt, target_voters};
use openraft::impls::BasicNode;
use openraft::vote::RaftLeaderId as _;
use prost::Message as _;
use rocksdb::Cache;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::receipt::{RECEIPT, RestoreReceipt};
use crate::cluster::{bootstrap, lineage};
use crate::error::StartError;
use crate::failpoint::crash_point;
use crate::format::DIRECTORY_FORMAT;
use crate::platform::owner::chown_to_owner_of;
use crate::storage::directory::{
    Directory, GENERATED_PREFIXES, Identity, RESTORE_PREFIX, RESTORED, SNAPSHOT_POINTER,
    STATE_POINTER, is_generated_name, sync_dir,
};
use crate::storage::engine::Op;
use crate::storage::log;
use crate::storage::rocks;
use crate::storage::segments::Segments;
use crate::storage::snapshot::{self, APPLIED_KEY};
use crate::storage::state::applied_record;
use crate::storage::view::StateDb;
use crate::storage::watermark::{Position, Watermark};
use crate::types::{LeaderId, LogId, Membership, SnapshotMeta, StoredMembership, Vote};

/// The destination of a restore: a data directory and the new cluster's configuration.
#[derive(Debug, Clone)]
pub struct RestoreTarget {
    /// The node's data directory. It must be empty or not exist.
    pub data_dir: PathBuf,
    /// The ID of the node that will use the directory.
    pub node_id: u64,
    /// The initial members of the new cluster, as a map from node ID to peer address (`host:port`).
    /// Must be identical on all initial members.
    pub initial_cluster: BTreeMap<u64, String>,
    /// A token that distinguishes clusters restored from the same backup with the same members.
    /// Must be identical on all initial members, and may be empty.
    pub token: String,
}

/// The result of a restore.
#[derive(Debug, Clone)]
pub struct Restored {
    /// The ID of the new cluster.
    pub cluster_id: String,
    /// The ID of the node that owns the directory.
    pub node_id: u64,
    /// The backup's revision. The new cluster starts at a higher one.
    pub revision: u64,
    /// A summary of the restored backup.
    pub source: Summary,
    /// The old cluster's target size, which the new cluster doesn't inherit.
    pub dropped_target: Option<u32>,
}

/// The initial term of a restored cluster.
const FIRST_TERM: u64 = 1;
/// The size of each write batch used to populate the state.
const BATCH_BYTES: usize = 4 << 20;
const CACHE_BYTES: usize = 8 << 20;
/// Entries that are ignored when checking that a directory is empty: the lock file, the previous
/// node's backups, and the file system's `lost+found`.
const IGNORED_ENTRIES: [&str; 3] = ["LOCK", "backups", "lost+found"];
const LOG: &str = "log";
const WATERMARK: &str = "watermark";
const IDENTITY: &str = "identity";

/// Creates an initial member's data directory from a backup. This function blocks.
///
/// The entire backup is verified before anything is written. A node cannot start from the directory
/// until the final step completes, so it is safe to retry an interrupted restore.
///
/// # Errors
/// See [`StartError`].
pub fn restore(archive: &Path, target: &RestoreTarget) -> Result<Restored, StartError> {
    check(target)?;
    check_empty(&target.data_dir, archive)?;
    let (source, _) = verify_restorable(archive).map_err(|error| archive_error(archive, &error))?;
    let plan = Plan::new(archive, source, target)?;
    let directory = Directory::lock(&target.data_dir)?;
    // Check again now that the lock keeps other processes from writing to the directory.
    check_empty(&target.data_dir, archive)?;
    directory.make_private();
    let start_error = |error: RestoreError| match error {
        RestoreError::Archive(error) => archive_error(archive, &error),
        RestoreError::Io(error) => StartError::Runtime(format!(
            "{}: {error}; the restore did not complete, so run it again",
            target.data_dir.display()
        )),
    };
    remove_leftovers(directory.root()).map_err(|error| start_error(error.into()))?;
    let staging_path = directory.fresh(RESTORE_PREFIX.trim_end_matches('-'));
    let staging = Arc::new(Directory::lock(&staging_path)?);
    let dropped_target = build(&staging, &plan).map_err(start_error)?;
    drop(staging);
    for path in [&staging_path, &directory.root().join("LOCK")] {
        chown_to_owner_of(directory.root(), path).map_err(|error| start_error(error.into()))?;
    }
    move_into_place(&staging_path, directory.root()).map_err(|error| start_error(error.into()))?;
    Ok(Restored {
        cluster_id: plan.cluster_id,
        node_id: target.node_id,
        revision: plan.source.manifest.revision,
        source: plan.source,
        dropped_target,
    })
}

/// An error caused by either the backup file or the destination disk.
enum RestoreError {
    Archive(ArchiveError),
    Io(io::Error),
}

impl From<io::Error> for RestoreError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<ArchiveError> for RestoreError {
    fn from(error: ArchiveError) -> Self {
        match error {
            ArchiveError::Io(error) => Self::Io(error),
            other => Self::Archive(other),
        }
    }
}

fn archive_error(archive: &Path, error: &ArchiveError) -> StartError {
    let text = format!("{}: {error}", archive.display());
    match error {
        ArchiveError::Io(error) if error.kind() == io::ErrorKind::NotFound => {
            StartError::Usage(text)
        }
        ArchiveError::Io(_) => StartError::Runtime(text),
        _ => StartError::DataDir(text),
    }
}

fn check(target: &RestoreTarget) -> Result<(), StartError> {
    let usage = |message: String| Err(StartError::Usage(message));
    let list = &target.initial_cluster;
    if target.node_id == 0 || list.contains_key(&0) {
        return usage("--node-id, --initial-cluster: node ID 0 is not allowed".into());
    }
    if !list.contains_key(&target.node_id) {
        return usage(format!(
            "--initial-cluster does not include this node ({}); restore every initial member with the same, complete list",
            target.node_id
        ));
    }
    let addresses: BTreeSet<&str> = list.values().map(String::as_str).collect();
    if addresses.len() < list.len() || addresses.contains("") {
        return usage("--initial-cluster: each node must have a unique address".into());
    }
    Ok(())
}

/// Returns an error if the directory contains anything other than the backup itself and leftovers
/// from an interrupted restore.
fn check_empty(root: &Path, archive: &Path) -> Result<(), StartError> {
    let names = match names(root) {
        Ok(names) => names,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(StartError::DataDir(format!("{}: {error}", root.display()))),
    };
    // A node cannot start while a restore is in progress, so any files next to the staging
    // directory came from that restore.
    let has_staging = names.iter().any(|name| is_generated_name(name, RESTORE_PREFIX));
    let has_partial_restore = has_staging && !names.contains(IDENTITY);
    let archive = archive.canonicalize().unwrap_or_default();
    let is_expected = |name: &str| {
        let has_archive =
            root.join(name).canonicalize().is_ok_and(|path| archive.starts_with(path));
        match is_restore_file(name) {
            true => has_partial_restore && !has_archive,
            false => has_archive,
        }
    };
    let unexpected: Vec<&str> =
        names.iter().map(String::as_str).filter(|name| !is_expected(name)).collect();
    match unexpected.first() {
        None => Ok(()),
        // The identity file is moved last, so this restore completed. The node removes the staging
        // directory on startup.
        Some(_) if has_staging && !has_partial_restore => Err(StartError::DataDir(format!(
            "{}: directory is not empty: a restore has already completed here; start the node, or use a different \
                 --data-dir",
            root.display()
        ))),
        Some(first) => Err(StartError::DataDir(format!(
            "{}: directory is not empty (found {first}); a restore requires an empty directory, so move the \
             contents elsewhere or use a different --data-dir",
            root.display()
        ))),
    }
}

fn names(root: &Path) -> io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(root)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !IGNORED_ENTRIES.contains(&name.as_str()) {
            names.insert(name);
        }
    }
    Ok(names)
}

fn is_restore_file(name: &str) -> bool {
    GENERATED_PREFIXES.iter().any(|prefix| is_generated_name(name, prefix))
        || [LOG, WATERMARK, IDENTITY, STATE_POINTER, SNAPSHOT_POINTER, RECEIPT].contains(&name)
}

/// Removes the files left by an interrupted restore. The staging directory is removed last, because
/// its presence marks the restore as incomplete.
fn remove_leftovers(root: &Path) -> io::Result<()> {
    let (staging_dirs, moved): (Vec<String>, Vec<String>) = names(root)?
        .into_iter()
        .filter(|name| is_restore_file(name))
        .partition(|name| is_generated_name(name, RESTORE_PREFIX));
    for name in moved.into_iter().chain(staging_dirs) {
        let path = root.join(&name);
        if path.is_dir() {
            fs::remove_dir_all(&path)?
        } else {
            fs::remove_file(&path)?
        }
        sync_dir(root)?;
    }
    Ok(())
}

/// The restore parameters derived from the backup and the target.
struct Plan<'a> {
    archive: &'a Path,
    source: Summary,
    cluster_id: String,
    node_id: u64,
    position: SnapshotMeta,
    log_id: LogId,
    vote: Vote,
}

impl<'a> Plan<'a> {
    fn new(archive: &'a Path, source: Summary, target: &RestoreTarget) -> Result<Self, StartError> {
        let list = &target.initial_cluster;
        let first = list.keys().next().copied().unwrap_or(target.node_id);
        // Every initial member starts with the same position and vote, as if the first member had
        // been leader when the backup was taken. No node ever leads in that term, because nodes
        // start without a leader and the first election increments the term.
        let leader = LeaderId::new(FIRST_TERM, first);
        let log_id = LogId::new(leader, source.manifest.applied_index);
        let members = list.iter().map(|(id, address)| (*id, BasicNode::new(address)));
        let membership = Membership::new(
            vec![list.keys().copied().collect()],
            members.collect::<BTreeMap<_, _>>(),
        )
        .map_err(|error| StartError::Usage(format!("--initial-cluster: {error}")))?;
        Ok(Self {
            archive,
            cluster_id: cluster_id(&source, target),
            source,
            node_id: target.node_id,
            position: SnapshotMeta {
                last_log_id: Some(log_id),
                last_membership: StoredMembership::new(Some(log_id), membership),
            },
            log_id,
            vote: Vote { leader_id: leader, committed: true },
        })
    }
}

/// Derives the cluster ID. It is identical on all initial members, and changes if the backup, the
/// member list, or the token changes.
fn cluster_id(source: &Summary, target: &RestoreTarget) -> String {
    let mut hash = Sha256::new();
    let members_digest = bootstrap::digest(&target.initial_cluster);
    for part in [&source.digest[..], members_digest.as_bytes(), target.token.as_bytes()] {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    lineage::restored_id(&hash.finalize().into(), &source.manifest.cluster_id)
}

/// Creates all files in the staging directory and syncs them to disk. Returns the old cluster's
/// target size.
fn build(staging: &Arc<Directory>, plan: &Plan<'_>) -> Result<Option<u32>, RestoreError> {
    crash_point("restore.after-directory");
    let cache = Cache::new_lru_cache(CACHE_BYTES);
    let path = staging.fresh("state");
    fs::create_dir(&path)?;
    let state = StateDb::open(rocks::state_options(&cache), &path, staging)?;
    let dropped_target = populate_state(&state, plan)?;
    let meta = query::meta(state.as_ref()).map_err(io::Error::other)?;
    let receipt = RestoreReceipt {
        previous_cluster_id: plan.source.manifest.cluster_id.clone(),
        revision: plan.source.manifest.revision,
        last_audit_record: meta.audit.next.saturating_sub(1),
    };
    staging.write_file(RECEIPT, &receipt.encode_to_vec())?;
    let snapshot = snapshot::checkpoint(staging, &state)?;
    staging.point(SNAPSHOT_POINTER, snapshot.dir.path())?;
    snapshot.dir.keep();
    staging.point(STATE_POINTER, &path)?;
    drop(state);
    crash_point("restore.after-state");
    log::begin_at(&Segments::open(&staging.log(), None)?, plan.vote, plan.log_id)?;
    Watermark::open(&staging.watermark())?
        .store(Position { vote: Some(plan.vote), last_log_id: Some(plan.log_id) })?;
    staging.write_identity(&Identity {
        format: DIRECTORY_FORMAT,
        node_id: plan.node_id,
        incarnation: Uuid::new_v4().simple().to_string(),
        cluster_id: Some(plan.cluster_id.clone()),
        founding: format!("{RESTORED}{}", plan.cluster_id),
    })?;
    sync_tree(staging.root())?;
    crash_point("restore.after-directory-durable");
    Ok(dropped_target)
}

/// Populates the state from the backup. Returns the old cluster's target size.
fn populate_state(state: &StateDb, plan: &Plan<'_>) -> Result<Option<u32>, RestoreError> {
    let file = BufReader::with_capacity(1 << 20, File::open(plan.archive)?);
    let (_, mut reader) = Reader::open(file)?;
    let mut batch = Batch { state, ops: Vec::new(), bytes: 0 };
    let mismatch = |what: String| ArchiveError::Corrupt { offset: 0, what };
    let mut dropped_target = None;
    while let Some(pair) = reader.next_pair()? {
        dropped_target = dropped_target.or(target_voters(pair.key, pair.value));
        let new_value = adopt(pair.key, pair.value, &plan.cluster_id)
            .map_err(|error| mismatch(error.to_string()))?;
        if let Some(value) = new_value {
            batch.put(Bytes::copy_from_slice(pair.key), value)?;
        }
    }
    if reader.into_summary()? != plan.source {
        return Err(mismatch("the file changed while it was being read".into()).into());
    }
    batch.write()?;
    let meta = query::meta(state).map_err(|error| mismatch(error.to_string()))?;
    let record = applied_record(&plan.position, meta.record_format());
    batch.put(Bytes::from_static(APPLIED_KEY), record)?;
    batch.write()?;
    state.db().flush().map_err(rocks::io_error)?;
    Ok(dropped_target)
}

/// A writer that applies changes to the state in size-limited batches.
struct Batch<'a> {
    state: &'a StateDb,
    ops: Vec<Op>,
    bytes: usize,
}

impl Batch<'_> {
    fn put(&mut self, key: Bytes, value: Bytes) -> io::Result<()> {
        self.bytes += key.len() + value.len();
        self.ops.push(Op::Put(key, value));
        if self.bytes >= BATCH_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> io::Result<()> {
        self.state.write(&self.ops)?;
        self.ops.clear();
        self.bytes = 0;
        Ok(())
    }
}

fn sync_tree(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() { sync_tree(&path)? } else { File::open(&path)?.sync_all()? }
    }
    sync_dir(dir)
}

/// Moves the staged files into the data directory. The log is moved first so that the directory is
/// no longer considered new. The identity file is moved last so that a node cannot start from a
/// partial restore.
fn move_into_place(staging_path: &Path, root: &Path) -> io::Result<()> {
    sync_dir(root)?;
    let rank = |name: &String| match name.as_str() {
        LOG => 0,
        IDENTITY => 2,
        _ => 1,
    };
    let mut names: Vec<String> = names(staging_path)?.into_iter().collect();
    names.sort_by_key(rank);
    for name in names {
        if name == IDENTITY {
            sync_dir(root)?;
            crash_point("restore.before-identity");
        }
        fs::rename(staging_path.join(&name), root.join(&name))?;
        crash_point("restore.after-move");
    }
    sync_dir(root)?;
    crash_point("restore.after-identity");
    fs::remove_dir_all(staging_path)?;
    sync_dir(root)
}
