//! Public error types, grouped by how the caller can handle them.
//!
//! When the state machine rejects a command, that is a normal response rather than an error. See
//! [`llm_config_domain::Rejection`].

use std::io;
use std::path::Path;

use thiserror::Error;

use crate::format::NewerFormat;
use crate::platform::owner::diagnose_ownership;

/// An error that prevented a node from starting or forced it to stop. Each variant maps to a
/// process exit code.
#[derive(Debug, Clone, Error)]
pub enum StartError {
    /// The configuration is invalid (exit code 2).
    #[error("{0}")]
    Usage(String),
    /// The data directory is corrupt or belongs to another node or cluster. Retrying will not help
    /// (exit code 3).
    #[error("{0}")]
    DataDir(String),
    /// A system or network error that may be transient (exit code 1).
    #[error("{0}")]
    Runtime(String),
}

impl StartError {
    /// Classifies an I/O error from opening, reading, or writing the data directory at `path`.
    pub(crate) fn storage(path: &Path, error: &io::Error) -> Self {
        let root = path.display();
        if let Some(newer) = NewerFormat::within(error) {
            return Self::DataDir(format!("{root}: {newer}"));
        }
        if is_corruption(error) {
            return Self::DataDir(format!(
                "{root}: {error}. This node cannot start from this directory; replace the node, or restore a backup if it is the only node"
            ));
        }
        let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
        let cause = is_denied.then(|| diagnose_ownership(path)).flatten();
        let cause = cause.map_or_else(String::new, |cause| format!(": {cause}"));
        Self::Runtime(format!(
            "{root}: {error}{cause}. The data is not corrupt; fix the problem and restart the node"
        ))
    }
}

/// The node cannot run on files that were written by a newer release.
impl From<&NewerFormat> for StartError {
    fn from(newer: &NewerFormat) -> Self {
        Self::DataDir(newer.to_string())
    }
}

/// Returns whether the error indicates missing or corrupt files. A full disk, a permission error,
/// or too many open files does not count as corruption.
pub(crate) fn is_corruption(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, IsADirectory, NotADirectory, NotFound, UnexpectedEof};
    matches!(error.kind(), InvalidData | IsADirectory | NotADirectory | NotFound | UnexpectedEof)
}

/// Creates an I/O error that reports corruption.
pub(crate) fn corruption_error(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

/// An error returned when a write did not produce a result.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// No leader was found before the deadline; nothing was proposed.
    #[error("no leader available; the write was not applied")]
    NoLeader,
    /// This node has not joined a bootstrapped cluster yet; nothing was proposed.
    #[error("node is not ready yet; the write was not applied")]
    NotReady,
    /// The cluster has not activated the base format yet; nothing was proposed.
    #[error(
        "the cluster is migrating its data, which needs a quorum and no running member older than 0.6; the write was not applied"
    )]
    Migrating,
    /// The command needs a format that is only activated by finalization; nothing was proposed.
    #[error("the upgrade is not finalized; the write was not applied")]
    NotFinalized,
    /// Too many proposals are in flight; nothing was proposed.
    #[error("too many writes in flight; the write was not applied")]
    Overloaded,
    /// A voter has reached its quota or is low on disk space; nothing was proposed. The message
    /// identifies the node and the limit.
    #[error("storage is full ({0}); the write was not applied")]
    StorageFull(String),
    /// The command failed domain validation; nothing was proposed.
    #[error("invalid command: {0}")]
    Invalid(String),
    /// The write was proposed but timed out. It may have been applied, or may be applied later.
    #[error("the write was submitted, but its outcome is unknown")]
    OutcomeUnknown,
    /// The node is shutting down; nothing was proposed.
    #[error("node is shutting down: {0}")]
    Failed(String),
}

/// An error returned when a read's consistency requirement could not be met.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReadError {
    /// No leader confirmed the read before the deadline.
    #[error("no leader available")]
    NoLeader,
    /// The node has not finished replaying its log.
    #[error("node has not finished replaying its log")]
    NotReady,
    /// The node did not apply the required revision before the deadline.
    #[error("node has applied revision {applied}, but revision {wanted} is required")]
    Behind {
        /// The requested revision, or 0 if the read was waiting for a log index.
        wanted: u64,
        /// The revision this node has applied.
        applied: u64,
    },
    /// The node is shutting down.
    #[error("node is shutting down: {0}")]
    Failed(String),
}
