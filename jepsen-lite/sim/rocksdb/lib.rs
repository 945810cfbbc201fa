//! A fake RocksDB that runs on simulated disks. The replica compiles against it unchanged.
//!
//! It provides the guarantees that the replica relies on:
//!
//! - Batches are atomic.
//! - A synced batch and all earlier batches survive a power failure. Writes that bypass the
//!   write-ahead log are only durable after a flush.
//! - Opening a database tolerates a torn record at the end of the log, but fails on earlier
//!   corruption.
//! - Snapshots and checkpoints are immutable.

pub mod checkpoint;
mod db;
mod files;
mod iterate;
mod options;
pub mod simulated;
pub mod statistics;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;

pub use db::{DB, LiveFile, SnapshotWithThreadMode};
pub use iterate::DBRawIteratorWithThreadMode;
pub use options::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, Options,
    ReadOptions, ReadTier, WriteOptions,
};

type Map = BTreeMap<Arc<[u8]>, Arc<[u8]>>;

#[derive(Debug, Clone)]
enum Op {
    Put(Arc<[u8]>, Arc<[u8]>),
    Delete(Arc<[u8]>),
    DeleteRange(Arc<[u8]>, Arc<[u8]>),
}

impl Op {
    fn apply(&self, map: &mut Map) {
        match self {
            Self::Put(key, value) => {
                map.insert(Arc::clone(key), Arc::clone(value));
            }
            Self::Delete(key) => {
                map.remove(key);
            }
            Self::DeleteRange(from, to) => {
                if from >= to {
                    return;
                }
                let range = map.range::<Arc<[u8]>, _>(from..to);
                let keys: Vec<_> = range.map(|(key, _)| Arc::clone(key)).collect();
                for key in keys {
                    map.remove(&key);
                }
            }
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct WriteBatch {
    ops: Vec<Op>,
}

impl WriteBatch {
    pub fn with_capacity_bytes(_bytes: usize) -> Self {
        Self::default()
    }

    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.ops.push(Op::Put(key.as_ref().into(), value.as_ref().into()));
    }

    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.ops.push(Op::Delete(key.as_ref().into()));
    }

    pub fn delete_range(&mut self, from: impl AsRef<[u8]>, to: impl AsRef<[u8]>) {
        self.ops.push(Op::DeleteRange(from.as_ref().into(), to.as_ref().into()));
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    Corruption,
    Incomplete,
    IOError,
    InvalidArgument,
    NotFound,
    NotSupported,
}

#[derive(Debug, Clone)]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

impl Error {
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    #[must_use]
    pub fn into_string(self) -> String {
        self.message
    }

    fn corruption(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Corruption, message: format!("Corruption: {}", message.into()) }
    }
}

impl AsRef<str> for Error {
    fn as_ref(&self) -> &str {
        &self.message
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self { kind: ErrorKind::IOError, message: format!("IO error: {error}") }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
