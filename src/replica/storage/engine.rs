//! The storage interface beneath the Raft log: an ordered map with atomic batch writes.
//!
//! It is implemented by [`super::segments`], and by [`super::format_1`] for data directories
//! in format 1.

use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;

use bytes::Bytes;

use crate::status::EngineStats;

/// A single operation in a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    Put(Bytes, Bytes),
    Delete(Bytes),
    /// Deletes `from..to`.
    DeleteRange(Bytes, Bytes),
}

impl Op {
    /// Returns the key that is written or deleted, or the start of a deleted range.
    pub fn key(&self) -> &[u8] {
        let (Self::Put(key, _) | Self::Delete(key) | Self::DeleteRange(key, _)) = self;
        key
    }
}

/// A scan callback, invoked for each key-value pair.
pub(crate) type Visit<'v> = &'v mut dyn FnMut(&[u8], &[u8]) -> io::Result<ControlFlow<()>>;

/// An ordered map with atomic batch writes.
pub(crate) trait Engine: Send + Sync + 'static {
    /// Applies the batch atomically, and returns once it is durable.
    fn write(&self, batch: &[Op]) -> io::Result<()>;

    /// Reads a metadata record, such as the vote.
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;

    /// Visits the entries in `from..to` in order until `visit` breaks. Returns the first read
    /// error.
    fn scan(&self, from: &[u8], to: &[u8], visit: Visit<'_>) -> io::Result<()>;

    /// Returns the files that the next start needs, oldest first.
    fn files(&self) -> Vec<PathBuf> {
        Vec::new()
    }

    /// Returns whether a restart would lose new batches, because files were deleted or moved.
    fn is_deleted(&self) -> bool {
        false
    }

    /// Returns engine statistics. This may acquire locks.
    fn stats(&self) -> EngineStats {
        EngineStats::default()
    }
}
