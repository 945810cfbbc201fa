//! Prepares a data directory for a node whose ID is assigned by the cluster.
//!
//! The `joining` file exists from the moment that the node gets its ID until the node is a voter.
//! It contains the number of voters that the cluster must have before the node reports ready,
//! followed by the ID of the cluster that assigned the node's ID, if any.
//!
//! The `initial-target` file keeps a new cluster's target size until the cluster has replicated it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::directory::{
    CORRUPTION_MARKER, Directory, GENERATED_PREFIXES, IDENTITY, Identity, REMOVED,
    SNAPSHOT_POINTER, STATE_POINTER, identity_in, is_dir, is_generated_name, restore_is_unfinished,
    sync_dir,
};
use crate::backup::receipt::RECEIPT;
use crate::cluster::bootstrap;
use crate::error::StartError;
use crate::format::DIRECTORY_FORMAT;
use crate::platform::fs;

const JOINING: &str = "joining";
const INITIAL_TARGET: &str = "initial-target";
const CLUSTER_ID_LINE: &str = "\ncluster_id=";

/// What a data directory contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Disk {
    /// The directory has never belonged to a cluster.
    Empty,
    /// The directory belongs to a node.
    Member {
        /// The node's ID.
        node_id: u64,
        /// Whether the node has started to bootstrap a cluster that has no ID yet.
        is_bootstrapping: bool,
    },
    /// The directory belongs to a node that was removed from its cluster.
    Removed {
        /// The node's former cluster, or `None` if the node never received any data.
        cluster_id: Option<String>,
    },
}

impl Disk {
    /// Inspects a data directory without opening it.
    ///
    /// # Errors
    /// Fails if the directory contains data but its identity file is missing or unreadable.
    pub fn inspect(root: &Path) -> Result<Self, StartError> {
        let exists = |name| fs::exists(root.join(name)).unwrap_or(false);
        let Some(identity) = identity_in(root)? else {
            if Directory::is_new(root) || restore_is_unfinished(root).unwrap_or(false) {
                return Ok(Self::Empty);
            }
            return Err(StartError::DataDir(format!(
                "{}: file is missing, but the directory contains data; restore the file or replace \
                 this node",
                root.join(IDENTITY).display()
            )));
        };
        Ok(match identity.cluster_id {
            cluster_id if exists(REMOVED) => Self::Removed { cluster_id },
            None if !exists(JOINING) => Self::Empty,
            cluster_id => Self::Member {
                node_id: identity.node_id,
                is_bootstrapping: cluster_id.is_none() && !identity.founding.is_empty(),
            },
        })
    }

    /// Returns the node ID in a data directory's identity file, if the file exists.
    ///
    /// # Errors
    /// Fails if the file is unreadable.
    pub fn node_id(root: &Path) -> Result<Option<u64>, StartError> {
        Ok(identity_in(root)?.map(|identity| identity.node_id))
    }

    /// Returns the cluster that a data directory belongs to or has started to join.
    ///
    /// # Errors
    /// Fails if the identity file is unreadable.
    pub fn cluster_id(root: &Path) -> Result<Option<String>, StartError> {
        let joining = fs::read_to_string(root.join(JOINING)).unwrap_or_default();
        let claimed = joining.split_once(CLUSTER_ID_LINE).map(|(_, id)| id.to_owned());
        Ok(identity_in(root)?.and_then(|identity| identity.cluster_id.or(claimed)))
    }
}

/// The identity of a node that is about to join or bootstrap a cluster.
#[derive(Debug, Clone)]
pub struct Enrollment {
    /// The node's ID.
    pub node_id: u64,
    /// The random ID of the data directory.
    pub incarnation: String,
    /// The members to bootstrap a cluster with. Empty if the node joins an existing cluster.
    pub initial_cluster: BTreeMap<u64, String>,
    /// The number of voters that the cluster must have before the node reports ready.
    pub voters_min: usize,
    /// The target size of the cluster that this node bootstraps.
    pub target_voters: Option<u32>,
}

impl Enrollment {
    /// Replaces the contents of an empty or removed node's directory with this identity. Backups
    /// and unknown files are kept. After a crash, the directory is still empty or removed.
    ///
    /// # Errors
    /// Fails if the directory belongs to a member, is in use, or cannot be written.
    pub fn write(&self, root: &Path) -> Result<(), StartError> {
        self.write_with(root, &self.voters_min.to_string())
    }

    /// Like [`Self::write`], but also stores the only cluster that the node is allowed to join.
    ///
    /// # Errors
    /// See [`Self::write`].
    pub fn join(&self, root: &Path, cluster_id: &str) -> Result<(), StartError> {
        self.write_with(root, &format!("{}{CLUSTER_ID_LINE}{cluster_id}", self.voters_min))
    }

    fn write_with(&self, root: &Path, joining: &str) -> Result<(), StartError> {
        let directory = lock_unless_member(root)?;
        let identity = Identity {
            format: DIRECTORY_FORMAT,
            node_id: self.node_id,
            incarnation: self.incarnation.clone(),
            cluster_id: None,
            founding: bootstrap::digest(&self.initial_cluster),
        };
        let write = || {
            remove_data(root)?;
            directory.write_identity(&identity)?;
            self.write_markers(&directory, joining)?;
            remove(root, REMOVED)
        };
        write().map_err(|error| StartError::storage(root, &error))
    }

    fn write_markers(&self, directory: &Directory, joining: &str) -> io::Result<()> {
        if let Some(voters) = self.target_voters {
            directory.write_file(INITIAL_TARGET, voters.to_string().as_bytes())?;
        }
        directory.write_file(JOINING, joining.as_bytes())
    }

    /// Creates the directory if necessary, checks that it can be locked and written, and makes it
    /// private.
    ///
    /// # Errors
    /// Fails if the directory is in use or is not writable.
    pub fn check_writable(root: &Path) -> Result<(), StartError> {
        Directory::lock(root)?.make_private();
        Ok(())
    }

    /// Restores `backup` into an empty node's directory, as the only member of a new cluster.
    ///
    /// # Errors
    /// See [`crate::restore`].
    pub fn restore(&self, root: &Path, backup: &Path) -> Result<crate::Restored, StartError> {
        let storage_error = |error| StartError::storage(root, &error);
        let directory = lock_unless_member(root)?;
        remove_data(root).and_then(|()| remove(root, IDENTITY)).map_err(storage_error)?;
        drop(directory);
        let target = crate::RestoreTarget {
            data_dir: root.to_owned(),
            node_id: self.node_id,
            initial_cluster: self.initial_cluster.clone(),
            token: self.incarnation.clone(),
        };
        let restored = crate::restore(backup, &target)?;
        let joining = self.voters_min.to_string();
        self.write_markers(&Directory::lock(root)?, &joining).map_err(storage_error)?;
        Ok(restored)
    }

    /// Returns the required number of voters if the directory's node has not finished joining.
    #[must_use]
    pub fn pending(root: &Path) -> Option<usize> {
        let text = fs::read_to_string(root.join(JOINING)).ok()?;
        Some(text.lines().next().and_then(|line| line.parse().ok()).unwrap_or(1))
    }

    /// Records that the node has finished joining.
    ///
    /// # Errors
    /// Fails if the directory cannot be written.
    pub fn finish(root: &Path) -> io::Result<()> {
        remove(root, JOINING)
    }

    /// Returns the target size that the directory's node bootstrapped its cluster with.
    #[must_use]
    pub fn initial_target(root: &Path) -> Option<u32> {
        fs::read_to_string(root.join(INITIAL_TARGET)).ok()?.parse().ok()
    }

    /// Records that the cluster has replicated its target size.
    ///
    /// # Errors
    /// Fails if the directory cannot be written.
    pub fn clear_initial_target(root: &Path) -> io::Result<()> {
        remove(root, INITIAL_TARGET)
    }
}

fn lock_unless_member(root: &Path) -> Result<Directory, StartError> {
    let directory = Directory::lock(root)?;
    match Disk::inspect(root)? {
        Disk::Member { node_id, .. } => Err(StartError::DataDir(format!(
            "{}: this data directory already belongs to node {node_id}",
            root.display()
        ))),
        Disk::Empty | Disk::Removed { .. } => Ok(directory),
    }
}

/// Deletes the log and the state.
fn remove_data(root: &Path) -> io::Result<()> {
    let files =
        [STATE_POINTER, SNAPSHOT_POINTER, CORRUPTION_MARKER, JOINING, INITIAL_TARGET, RECEIPT];
    for name in files.into_iter().chain(["log", "watermark", "confirmed"]) {
        remove(root, name)?;
    }
    for prefix in GENERATED_PREFIXES {
        for entry in fs::read_dir(root)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if is_generated_name(&name, prefix) {
                remove(root, &name)?;
            }
        }
    }
    Ok(())
}

fn remove(root: &Path, name: &str) -> io::Result<()> {
    let path = root.join(name);
    match if is_dir(&path) { fs::remove_dir_all(&path) } else { fs::remove_file(&path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.and_then(|()| sync_dir(root)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enrollment(node_id: u64) -> Enrollment {
        let incarnation = format!("disk{node_id}");
        Enrollment {
            node_id,
            incarnation,
            initial_cluster: BTreeMap::new(),
            voters_min: 2,
            target_voters: None,
        }
    }

    #[test]
    fn replaces_only_empty_or_removed_directories() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        assert_eq!(Disk::inspect(root).unwrap(), Disk::Empty);
        enrollment(4).write(root).unwrap();
        assert_eq!(Enrollment::pending(root), Some(2));
        let state = format!("state-{}", uuid::Uuid::new_v4().simple());
        let names = ["log", &state, "backups", "notes", "state-1", "restore-monday"];
        for name in names {
            std::fs::create_dir(root.join(name)).unwrap();
        }
        let error = enrollment(5).write(root).unwrap_err();
        assert!(error.to_string().contains("already belongs to node 4"), "{error}");
        assert!(root.join("log").exists());

        Directory::lock(root).unwrap().mark_removed("removed").unwrap();
        assert_eq!(Disk::inspect(root).unwrap(), Disk::Removed { cluster_id: None });
        enrollment(5).write(root).unwrap();
        let member = Disk::Member { node_id: 5, is_bootstrapping: false };
        assert_eq!(Disk::inspect(root).unwrap(), member);
        let kept = names.map(|name| root.join(name).exists());
        assert_eq!(kept, [false, false, true, true, true, true]);
    }

    #[test]
    fn remembers_the_cluster_that_assigned_the_id() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Disk::cluster_id(dir.path()).unwrap(), None);
        enrollment(4).join(dir.path(), "c-1").unwrap();
        assert_eq!(Disk::cluster_id(dir.path()).unwrap().as_deref(), Some("c-1"));
        assert_eq!(Enrollment::pending(dir.path()), Some(2));
    }

    #[test]
    fn initial_target_does_not_outlive_the_member() {
        let dir = tempfile::tempdir().unwrap();
        Enrollment { target_voters: Some(3), ..enrollment(1) }.write(dir.path()).unwrap();
        assert_eq!(Enrollment::initial_target(dir.path()), Some(3));
        Directory::lock(dir.path()).unwrap().mark_removed("removed").unwrap();
        enrollment(4).join(dir.path(), "c-1").unwrap();
        assert_eq!(Enrollment::initial_target(dir.path()), None);
    }

    #[test]
    fn data_without_identity_is_not_empty() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("log")).unwrap();
        let error = enrollment(4).write(dir.path()).unwrap_err();
        assert!(error.to_string().contains("contains data"), "{error}");
        assert!(dir.path().join("log").exists());
    }
}
