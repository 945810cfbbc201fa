//! Errors from reading and writing backup files.

use std::io;

use thiserror::Error;

use crate::format::COMPRESSED_FORMAT;

/// A backup file error. Messages don't include the path, so callers should add it.
#[derive(Debug, Error)]
pub enum ArchiveError {
    /// A disk or network error. The file itself may be intact.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The file is not a backup.
    #[error("not an LLM Config Manager backup (unrecognized file header); check the file path")]
    NotABackup,
    /// The file was written by a newer release.
    #[error(
        "unsupported backup format {format} (this release supports up to {COMPRESSED_FORMAT}); use the release that wrote it or a newer one"
    )]
    Newer {
        /// The file's format version.
        format: u32,
    },
    /// The checksums match, but this release can't read a record.
    #[error("cannot restore this backup ({reason}); use {release}")]
    Unsupported {
        /// Why the record is unreadable.
        reason: String,
        /// The release that is needed.
        release: String,
    },
    /// The file is truncated.
    #[error(
        "backup is truncated after {bytes} bytes, probably by an interrupted write or copy; copy it again or use another backup"
    )]
    Truncated {
        /// The file size in bytes.
        bytes: u64,
    },
    /// The file is corrupt.
    #[error(
        "backup is corrupt near byte {offset} ({what}); copy it again from the source or use another backup"
    )]
    Corrupt {
        /// The offset at which the corruption was detected.
        offset: u64,
        /// A description of the failed check.
        what: String,
    },
    /// The data can't be represented in the backup format.
    #[error("cannot write backup: {0}")]
    InvalidInput(String),
}
