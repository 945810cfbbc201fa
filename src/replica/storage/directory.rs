//! Data directory layout, ownership, and atomic pointer updates.
//!
//! ```text
//! LOCK              locked while the node is running
//! identity          the node and cluster that own this directory
//! removed           marks the node as removed from the cluster, so it never starts again
//! joining           marks an automatic join as incomplete (see `enrollment`)
//! watermark         the last known durable log position (see `watermark`)
//! confirmed         the durable log positions of other nodes (see `confirmed`)
//! log/              the Raft log (see `segments`)
//! state-<id>/       the applied state in RocksDB; CURRENT-STATE points to the live one
//! snapshot-<id>/    the latest snapshot; CURRENT-SNAPSHOT points to it
//! receive-<id>/     an incoming snapshot; removed on startup if incomplete
//! restore-<id>/     a restore in progress (see `restore`); blocks startup until it completes
//! ```
//!
//! A pointer file contains a directory name and the pointer format version. It is updated with an
//! atomic rename, and only after the target directory is durable. Unreferenced directories are
//! leftovers from a crash and are removed on startup.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use tokio::sync::watch;
use uuid::Uuid;

use crate::error::{StartError, corruption_error, is_corruption};
use crate::failpoint::crash_point;
use crate::format::{DIRECTORY_FORMAT, NewerFormat, POINTER_FORMAT};
use crate::platform;
use crate::platform::fs::{self, File, OpenOptions, TryLockError};
use crate::platform::owner::diagnose_ownership;

pub(crate) const STATE_POINTER: &str = "CURRENT-STATE";
pub(crate) const SNAPSHOT_POINTER: &str = "CURRENT-SNAPSHOT";
/// The name prefix for state directories.
const STATE_PREFIX: &str = "state-";
/// The name prefix for snapshot directories.
const SNAPSHOT_PREFIX: &str = "snapshot-";
/// The name prefix for the staging directory of a restore.
pub(crate) const RESTORE_PREFIX: &str = "restore-";
/// The prefixes of all directories that [`Directory::fresh`] names. The staging directory is last,
/// because it marks the others as leftovers of a restore and must outlive them.
pub(crate) const GENERATED_PREFIXES: [&str; 4] =
    [STATE_PREFIX, SNAPSHOT_PREFIX, "receive-", RESTORE_PREFIX];
/// The prefix of a restored node's bootstrap digest. It prevents the node from bootstrapping a
/// cluster together with nodes that were not restored.
pub(crate) const RESTORED: &str = "restored:";
pub(super) const IDENTITY: &str = "identity";
pub(super) const REMOVED: &str = "removed";
pub(super) const CORRUPTION_MARKER: &str = "damaged";

/// The node and cluster that own a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The directory format version.
    pub(crate) format: u32,
    pub(crate) node_id: u64,
    /// A random ID for this directory, used to distinguish two disks that claim the same node ID.
    pub(crate) incarnation: String,
    /// The cluster ID, or `None` until this node learns of a bootstrapped cluster.
    pub(crate) cluster_id: Option<String>,
    /// A digest of the initial members this node was first started with, used when it restarts
    /// without `--initial-cluster`. Empty if there were none.
    pub(crate) founding: String,
}

/// An open, locked data directory.
#[derive(Debug)]
pub(crate) struct Directory {
    root: PathBuf,
    /// The node ID, or 0 if the directory was only locked and not opened.
    pub(super) node_id: u64,
    /// The first corruption error detected at runtime.
    corruption: watch::Sender<Option<String>>,
    lock: File,
}

impl Drop for Directory {
    /// Unlocks explicitly. Closing the file is not enough, because a newly forked child process
    /// briefly inherits the descriptor.
    fn drop(&mut self) {
        drop(self.lock.unlock());
    }
}

impl Directory {
    /// Returns whether the directory has never been used.
    pub(crate) fn is_new(root: &Path) -> bool {
        !exists(&root.join(IDENTITY)) && !exists(&root.join("log"))
    }

    /// Returns whether the directory does not belong to a cluster yet. An unreadable identity file
    /// counts as claimed, so that opening the directory reports the error.
    pub(crate) fn is_unclaimed(root: &Path) -> bool {
        match fs::read_to_string(root.join(IDENTITY)) {
            Ok(text) => parse_identity(&text).is_ok_and(|identity| identity.cluster_id.is_none()),
            Err(error) => error.kind() == io::ErrorKind::NotFound && Self::is_new(root),
        }
    }

    /// Opens or creates the data directory for `node_id`. Fails if it is in use or belongs to
    /// another node.
    pub(crate) fn open(root: &Path, node_id: u64) -> Result<(Self, Identity), StartError> {
        let mut directory = Self::lock(root)?;
        directory.node_id = node_id;
        for name in [REMOVED, CORRUPTION_MARKER] {
            let path = root.join(name);
            match fs::read_to_string(&path) {
                Ok(reason) => {
                    return Err(StartError::DataDir(format!("{}: {reason}", path.display())));
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(StartError::storage(&path, &error)),
            }
        }
        let identity = directory.read_or_create_identity(node_id)?;
        directory.make_private();
        Ok((directory, identity))
    }

    /// Locks a directory without checking its identity, creating it if necessary.
    pub(crate) fn lock(root: &Path) -> Result<Self, StartError> {
        let lock_error = |error: io::Error| {
            let hint = diagnose_ownership(root).unwrap_or_else(|| {
                "--data-dir must be a directory that is writable by the current user".into()
            });
            StartError::Runtime(format!("{}: {error}; {hint}", root.display()))
        };
        fs::create_dir_all(root).map_err(lock_error)?;
        let lock = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(root.join("LOCK"))
            .map_err(lock_error)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(StartError::Runtime(format!(
                    "{}: data directory is in use by another process; stop that process or use a different --data-dir",
                    root.display()
                )));
            }
            Err(TryLockError::Error(error)) => return Err(lock_error(error)),
        }
        Ok(Self { root: root.to_owned(), node_id: 0, corruption: watch::Sender::new(None), lock })
    }

    /// Keeps other users from reading the data. A failure is only logged, because some file systems
    /// don't support permissions.
    pub(crate) fn make_private(&self) {
        if let Err(error) = self.restrict_permissions() {
            let data_dir = self.root.display();
            tracing::warn!(%error, %data_dir, "failed to make the data directory private; restrict it with chmod 700");
        }
    }

    fn restrict_permissions(&self) -> io::Result<()> {
        if platform::restrict_to_owner(&self.root)? {
            return Ok(());
        }
        // The directory isn't the node's own, as with `fsGroup` on Kubernetes, so restrict the
        // subdirectories that contain data. The server's umask covers those that it creates later.
        for entry in fs::read_dir(&self.root)? {
            let entry = entry?;
            let name = entry.file_name();
            let name = name.to_string_lossy();
            let is_generated =
                GENERATED_PREFIXES.iter().any(|prefix| is_generated_name(&name, prefix));
            if is_generated || name == "log" || name == "backups" {
                platform::restrict_to_owner(&entry.path())?;
            }
        }
        Ok(())
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Reports corruption in `dir`. This stops the node and prevents it from restarting on this
    /// data directory, since it would otherwise appear healthy until it next read the corrupt data.
    pub(crate) fn report_corruption(&self, dir: &Path, detail: &str) {
        let message = format!(
            "{}: {detail}. This node cannot continue; replace the node, or restore a backup if it is the only node",
            dir.display()
        );
        let is_first = self.corruption.send_if_modified(|reported| {
            let is_first = reported.is_none();
            reported.get_or_insert_with(|| message.clone());
            is_first
        });
        let reason = format!(
            "{message}. If the disk has recovered and the data is intact, delete this file"
        );
        if is_first
            && let Err(error) = write_durably(&self.root, CORRUPTION_MARKER, reason.as_bytes())
        {
            tracing::error!(%error, "failed to write the `damaged` marker file");
        }
    }

    /// Reports `error` if it indicates corruption.
    pub(crate) fn report_if_corruption(&self, dir: &Path, error: &io::Error) {
        if is_corruption(error) && NewerFormat::within(error).is_none() {
            self.report_corruption(dir, &error.to_string());
        }
    }

    /// Returns the first reported corruption error.
    pub(crate) fn corruption(&self) -> Option<String> {
        self.corruption.borrow().clone()
    }

    pub(crate) fn watch_corruption(&self) -> watch::Receiver<Option<String>> {
        self.corruption.subscribe()
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.root.join("log")
    }

    pub(crate) fn watermark(&self) -> PathBuf {
        self.root.join("watermark")
    }

    /// Returns a unique path for a new subdirectory that no pointer references yet.
    pub(crate) fn fresh(&self, prefix: &str) -> PathBuf {
        self.root.join(format!("{prefix}-{}", Uuid::new_v4().simple()))
    }

    pub(crate) fn pointer(&self, name: &str) -> io::Result<Option<PathBuf>> {
        let path = self.root.join(name);
        let content = match fs::read(&path) {
            Ok(content) => content,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(with_path(&path, error)),
        };
        let pointer_error =
            || corruption_error(format!("{}: pointer file is corrupt", path.display()));
        let content = std::str::from_utf8(&content).map_err(|_| pointer_error())?;
        let (target, rest) = content.split_once('\n').unwrap_or((content, ""));
        // The original format had no format line.
        let format = match rest.lines().next() {
            None => POINTER_FORMAT,
            Some(line) => line
                .strip_prefix("format=")
                .and_then(|format| format.parse().ok())
                .ok_or_else(pointer_error)?,
        };
        let form = format!("the pointer file {name}");
        NewerFormat::check(&form, format, POINTER_FORMAT)?;
        // If one pointer file was copied over the other, it references an existing directory of the
        // wrong kind.
        let expected_prefix = if name == STATE_POINTER { STATE_PREFIX } else { SNAPSHOT_PREFIX };
        let id = target.strip_prefix(expected_prefix).ok_or_else(pointer_error)?;
        if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(pointer_error());
        }
        Ok(Some(self.root.join(target)))
    }

    /// Points `name` at `target`, which must already be durable.
    pub(crate) fn point(&self, name: &str, target: &Path) -> io::Result<()> {
        let target = target
            .file_name()
            .and_then(|name| name.to_str())
            .ok_or_else(|| io::Error::other("pointer target must be a directory name"))?;
        let content = format!("{target}\nformat={POINTER_FORMAT}\n");
        write_durably(&self.root, name, content.as_bytes())
    }

    /// Reads a small file, returning `None` if it does not exist.
    pub(crate) fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.root.join(name)) {
            Ok(content) => Ok(Some(content)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Atomically replaces a small file. See [`write_durably`].
    pub(crate) fn write_file(&self, name: &str, content: &[u8]) -> io::Result<()> {
        write_durably(&self.root, name, content)
    }

    /// Returns an error if both pointers are missing but the node has stored data. Starting with an
    /// empty state would delete what may be the only copy.
    pub(crate) fn check_state_is_replaceable(&self) -> io::Result<()> {
        // A new node creates its log only after its initial state.
        if self.pointer(SNAPSHOT_POINTER)?.is_some() || !exists(&self.log()) {
            return Ok(());
        }
        for entry in fs::read_dir(&self.root)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if is_generated_name(&name, STATE_PREFIX) {
                return Err(corruption_error(format!(
                    "{STATE_POINTER} and {SNAPSHOT_POINTER} are missing; to use {name}, write that name to {STATE_POINTER}"
                )));
            }
        }
        Ok(())
    }

    /// Removes directories left behind by a crash.
    pub(crate) fn sweep(&self) -> io::Result<()> {
        let live = [self.pointer(STATE_POINTER)?, self.pointer(SNAPSHOT_POINTER)?];
        for entry in fs::read_dir(&self.root)? {
            let path = entry?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let is_managed =
                GENERATED_PREFIXES.iter().any(|prefix| is_generated_name(name, prefix));
            if is_managed && is_dir(&path) && !live.iter().flatten().any(|live| *live == path) {
                fs::remove_dir_all(&path)?;
            }
        }
        Ok(())
    }

    /// Permanently prevents the node from starting on this directory.
    pub(crate) fn mark_removed(&self, reason: &str) -> io::Result<()> {
        crash_point("members.removed.before-file");
        write_durably(&self.root, REMOVED, reason.as_bytes())?;
        crash_point("members.removed.after-file");
        Ok(())
    }

    pub(crate) fn write_identity(&self, identity: &Identity) -> io::Result<()> {
        let mut text = format!(
            "format={}\nnode_id={}\nincarnation={}\n",
            identity.format, identity.node_id, identity.incarnation
        );
        if !identity.founding.is_empty() {
            text.push_str(&format!("founding={}\n", identity.founding));
        }
        if let Some(cluster_id) = &identity.cluster_id {
            text.push_str(&format!("cluster_id={cluster_id}\n"));
        }
        let crc = crc32fast::hash(text.as_bytes());
        text.push_str(&format!("crc32={crc:08x}\n"));
        write_durably(&self.root, IDENTITY, text.as_bytes())
    }

    /// Reads the identity file, returning `None` if it does not exist.
    pub(crate) fn read_identity(&self) -> Result<Option<Identity>, StartError> {
        identity_in(&self.root)
    }

    fn read_or_create_identity(&self, node_id: u64) -> Result<Identity, StartError> {
        let path = self.root.join(IDENTITY);
        let identity_error =
            |reason: String| StartError::DataDir(format!("{}: {reason}", path.display()));
        let identity = match self.read_identity()? {
            Some(identity) => identity,
            None => {
                let storage_error = |error: io::Error| StartError::storage(&self.root, &error);
                if restore_is_unfinished(&self.root).map_err(storage_error)? {
                    return Err(StartError::DataDir(format!(
                        "{}: a previous restore did not complete; run the restore again",
                        self.root.display()
                    )));
                }
                if exists(&self.log())
                    || self.pointer(STATE_POINTER).is_ok_and(|state| state.is_some())
                {
                    return Err(identity_error(
                        "file is missing, but the directory contains data; restore the file or replace this node".into(),
                    ));
                }
                let identity = Identity {
                    format: DIRECTORY_FORMAT,
                    node_id,
                    incarnation: Uuid::new_v4().simple().to_string(),
                    cluster_id: None,
                    founding: String::new(),
                };
                self.write_identity(&identity).map_err(storage_error)?;
                return Ok(identity);
            }
        };
        if identity.node_id != node_id {
            return Err(identity_error(format!(
                "this data directory belongs to node {}, not node {node_id}; check --node-id and --data-dir",
                identity.node_id
            )));
        }
        Ok(identity)
    }
}

/// Reads a directory's identity file, returning `None` if it does not exist.
pub(super) fn identity_in(root: &Path) -> Result<Option<Identity>, StartError> {
    let path = root.join(IDENTITY);
    match fs::read(&path) {
        Ok(text) => parse_identity(&String::from_utf8_lossy(&text))
            .map(Some)
            .map_err(|reason| StartError::DataDir(format!("{}: {reason}", path.display()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StartError::storage(&path, &error)),
    }
}

/// Returns whether `name` is `prefix` followed by a random ID. Operators keep their own files in the
/// data directory, so a prefix alone doesn't show that the server created a file.
#[must_use]
pub fn is_generated_name(name: &str, prefix: &str) -> bool {
    let is_id = |id: &str| Uuid::try_parse(id).is_ok_and(|uuid| uuid.simple().to_string() == id);
    name.strip_prefix(prefix).is_some_and(is_id)
}

/// Returns whether a directory contains an incomplete restore.
pub(super) fn restore_is_unfinished(root: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(root)? {
        if is_generated_name(&entry?.file_name().to_string_lossy(), RESTORE_PREFIX) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn parse_identity(text: &str) -> Result<Identity, String> {
    let reason = || "file is corrupt; restore it or replace this node".to_owned();
    let fields: BTreeMap<&str, &str> =
        text.lines().filter_map(|line| line.split_once('=')).collect();
    // Check the format first, because a newer format may use a different checksum.
    let format = fields.get("format").and_then(|format| format.parse().ok()).ok_or_else(reason)?;
    NewerFormat::check("the identity file", format, DIRECTORY_FORMAT)
        .map_err(|newer| newer.to_string())?;
    let (body, _) = text.rsplit_once("crc32=").ok_or_else(reason)?;
    let crc = format!("{:08x}", crc32fast::hash(body.as_bytes()));
    if fields.get("crc32") != Some(&crc.as_str()) {
        return Err(reason());
    }
    let field = |name: &str| fields.get(name).map(|value| (*value).to_owned());
    Ok(Identity {
        format,
        node_id: field("node_id").and_then(|id| id.parse().ok()).ok_or_else(reason)?,
        incarnation: field("incarnation").ok_or_else(reason)?,
        cluster_id: field("cluster_id"),
        founding: field("founding").unwrap_or_default(),
    })
}

/// Atomically replaces a small file. After a power loss, the file has either its old or its new
/// contents.
fn write_durably(dir: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    platform::block_in_place(|| {
        let temporary = dir.join(format!("{name}.new"));
        let mut file = File::create(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        crash_point("pointer.before-rename");
        fs::rename(&temporary, dir.join(name))?;
        sync_dir(dir)?;
        crash_point("pointer.after-rename");
        Ok(())
    })
}

fn exists(path: &Path) -> bool {
    fs::exists(path).unwrap_or(false)
}

pub(crate) fn is_dir(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.is_dir())
}

/// Adds the path to an error message. [`NewerFormat`] errors are returned unchanged, because callers
/// detect them by type.
pub(crate) fn with_path(path: &Path, error: io::Error) -> io::Error {
    if NewerFormat::within(&error).is_some() {
        return error;
    }
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data_dir_error(result: Result<(Directory, Identity), StartError>) -> String {
        match result {
            Err(StartError::DataDir(message)) => message,
            other => panic!("expected a data directory error, got {other:?}"),
        }
    }

    #[test]
    fn open_makes_data_private() {
        use std::os::unix::fs::PermissionsExt as _;

        let set_mode = |path: &Path, mode| {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
        };
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("data");
        let (directory, _) = Directory::open(&root, 1).unwrap();
        let subdirectories = [directory.log(), directory.fresh("state"), root.join("unrelated")];
        drop(directory);
        assert_eq!(mode(&root), 0o700);

        set_mode(&root, 0o755);
        drop(Directory::open(&root, 1).unwrap());
        assert_eq!(mode(&root), 0o700);

        // A shared directory is treated like another user's, which only root could create.
        set_mode(&root, 0o1777);
        for path in &subdirectories {
            fs::create_dir(path).unwrap();
            set_mode(path, 0o755);
        }
        drop(Directory::open(&root, 1).unwrap());
        assert_eq!(mode(&root), 0o777);
        assert_eq!(subdirectories.map(|path| mode(&path)), [0o700, 0o700, 0o755]);
    }

    #[test]
    fn identity_persists_across_reopen() {
        let root = tempfile::tempdir().unwrap();
        let (directory, mut identity) = Directory::open(root.path(), 7).unwrap();
        identity.cluster_id = Some("c".into());
        directory.write_identity(&identity).unwrap();
        drop(directory);
        assert_eq!(Directory::open(root.path(), 7).unwrap().1, identity);
    }

    #[test]
    fn rejects_directory_of_another_node() {
        let root = tempfile::tempdir().unwrap();
        drop(Directory::open(root.path(), 1).unwrap());
        let message = data_dir_error(Directory::open(root.path(), 2));
        assert!(message.contains("belongs to node 1"), "{message}");
    }

    #[test]
    fn rejects_directory_in_use() {
        let root = tempfile::tempdir().unwrap();
        let _locked = Directory::open(root.path(), 1).unwrap();
        // This is a retryable error, because the other process may exit.
        let result = Directory::open(root.path(), 1);
        assert!(
            matches!(result, Err(StartError::Runtime(reason)) if reason.contains("another process"))
        );
    }

    #[test]
    fn drop_unlocks_inherited_lock_file() {
        let root = tempfile::tempdir().unwrap();
        let (directory, _) = Directory::open(root.path(), 1).unwrap();
        let lock_file = directory.lock.try_clone().unwrap();
        drop(directory);
        assert!(Directory::open(root.path(), 1).is_ok());
        drop(lock_file);
    }

    #[test]
    fn rejects_corrupt_or_missing_identity() {
        let root = tempfile::tempdir().unwrap();
        drop(Directory::open(root.path(), 1).unwrap());
        let path = root.path().join(IDENTITY);
        let valid = fs::read_to_string(&path).unwrap();
        fs::write(&path, valid.replace("node_id=1", "node_id=3")).unwrap();
        assert!(data_dir_error(Directory::open(root.path(), 3)).contains("corrupt"));
        fs::write(&path, valid.replace("format=2", "format=9")).unwrap();
        assert!(data_dir_error(Directory::open(root.path(), 1)).contains("has format 9"));
        fs::write(&path, b"format=1\nnode_id=\xff\n").unwrap();
        assert!(data_dir_error(Directory::open(root.path(), 1)).contains("corrupt; restore it"));
        fs::remove_file(&path).unwrap();
        fs::create_dir(root.path().join("log")).unwrap();
        assert!(data_dir_error(Directory::open(root.path(), 1)).contains("contains data"));
    }

    #[test]
    fn rejects_removed_node_with_reason() {
        let root = tempfile::tempdir().unwrap();
        let (directory, _) = Directory::open(root.path(), 1).unwrap();
        directory.mark_removed("node 1 was removed").unwrap();
        drop(directory);
        assert!(data_dir_error(Directory::open(root.path(), 1)).contains("node 1 was removed"));
    }

    #[test]
    fn sweep_removes_only_unreferenced_directories() {
        let root = tempfile::tempdir().unwrap();
        let (directory, _) = Directory::open(root.path(), 1).unwrap();
        let live = directory.fresh("state");
        let leftover = directory.fresh("receive");
        for path in [&live, &leftover] {
            fs::create_dir(path).unwrap();
        }
        directory.point(STATE_POINTER, &live).unwrap();
        directory.sweep().unwrap();
        assert!(live.exists() && !leftover.exists());
    }

    #[test]
    fn reads_old_pointers_and_rejects_newer_formats() {
        let root = tempfile::tempdir().unwrap();
        let (directory, _) = Directory::open(root.path(), 1).unwrap();
        let write = |content: &str| fs::write(root.path().join(STATE_POINTER), content).unwrap();
        for valid in ["state-1\n", "state-1", "state-1\nformat=1\n"] {
            write(valid);
            assert_eq!(
                directory.pointer(STATE_POINTER).unwrap(),
                Some(root.path().join("state-1"))
            );
        }
        write("state-1\nformat=2\nmore\n");
        let error = directory.pointer(STATE_POINTER).unwrap_err();
        assert!(NewerFormat::within(&error).is_some(), "{error}");
        for invalid in [
            "",
            "\n",
            "a/b\n",
            "state-1\nform",
            "state-1\nformat=\n",
            "state-\n",
            "state-1/2\n",
            "state-1\0\n",
            "snapshot-1\n",
        ] {
            write(invalid);
            let error = directory.pointer(STATE_POINTER).unwrap_err();
            assert!(error.to_string().contains("corrupt"), "{invalid:?}: {error}");
        }
        fs::write(root.path().join(STATE_POINTER), b"state-\xff\n").unwrap();
        let error = directory.pointer(STATE_POINTER).unwrap_err().to_string();
        assert!(error.contains("CURRENT-STATE: pointer file is corrupt"), "{error}");
    }
}
