//! The storage interface used by the state machine, and an in-memory implementation for tests and
//! simulations.
//!
//! State machine keys start with a byte from 0x10 to 0xfe. Lower prefixes are reserved for the
//! storage layer.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use sha2::{Digest, Sha256};

/// The order of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Smallest key first.
    Ascending,
    /// Largest key first.
    Descending,
}

/// A local storage failure. The node must stop, because other nodes may have applied a command that
/// it could not.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The storage engine failed to read.
    #[error("failed to read from storage: {0}")]
    Read(String),
    /// The storage engine returned corrupt data.
    #[error("storage is corrupt: {0}")]
    Corrupt(String),
    /// The data was written by a newer release.
    #[error(
        "record in the {table} table has format {found}, but this release only supports up to \
         format {known}"
    )]
    Newer {
        /// The table that contains the record.
        table: &'static str,
        /// The record's format.
        found: u8,
        /// The newest format supported by this release.
        known: u8,
    },
}

/// A callback invoked for each key-value pair in a scan. Return `Break` to stop the scan.
pub type Visit<'v> = &'v mut dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, StoreError>;

/// A consistent view of an ordered key-value store.
pub trait Reader {
    /// Returns the value for `key`, if any.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Visits the keys in `from..to` in order, stopping when `visit` breaks or an error occurs. An
    /// empty or inverted range is a no-op.
    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError>;
}

/// Uncommitted writes. A `None` value deletes the key.
pub type Writes = BTreeMap<Vec<u8>, Option<Bytes>>;

/// The lowest prefix byte of state machine keys.
pub const DOMAIN_FIRST: u8 = 0x10;
/// The exclusive upper bound of state machine keys.
pub const DOMAIN_END: u8 = 0xff;

/// Returns all values in a range, in key order. Only use this for tables that fit in memory.
pub(crate) fn all<R: Reader + ?Sized, T>(
    reader: &R,
    (from, to): (Vec<u8>, Vec<u8>),
    decode: impl Fn(Bytes) -> Result<T, StoreError>,
) -> Result<Vec<T>, StoreError> {
    let mut values = Vec::new();
    reader.scan(&from, &to, Order::Ascending, &mut |_, value| {
        values.push(decode(Bytes::copy_from_slice(value))?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(values)
}

/// Decodes up to `limit` records from the start of a range.
pub(crate) fn first<R: Reader + ?Sized, T>(
    reader: &R,
    (from, to): (Vec<u8>, Vec<u8>),
    limit: usize,
    decode: impl Fn(&[u8], Bytes) -> Result<T, StoreError>,
) -> Result<Vec<T>, StoreError> {
    let mut values = Vec::new();
    reader.scan(&from, &to, Order::Ascending, &mut |key, value| {
        if values.len() == limit {
            return Ok(ControlFlow::Break(()));
        }
        values.push(decode(key, Bytes::copy_from_slice(value))?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(values)
}

/// Computes a SHA-256 digest of all state machine keys and values. Two nodes have the same digest
/// only if their state is identical.
pub fn digest<R: Reader + ?Sized>(reader: &R) -> Result<[u8; 32], StoreError> {
    let mut digest = StateDigest::default();
    reader.scan(&[DOMAIN_FIRST], &[DOMAIN_END], Order::Ascending, &mut |key, value| {
        digest.add(key, value);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(digest.finish())
}

/// Computes a [`digest`] incrementally, across multiple scans.
#[derive(Clone, Debug, Default)]
pub struct StateDigest(Sha256);

impl StateDigest {
    /// Adds the next record.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        for part in [key, value] {
            self.0.update((part.len() as u64).to_be_bytes());
            self.0.update(part);
        }
    }

    /// Returns the digest of the records added so far.
    pub fn finish(self) -> [u8; 32] {
        self.0.finalize().into()
    }
}

/// An in-memory store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryStore(BTreeMap<Vec<u8>, Bytes>);

impl MemoryStore {
    /// Commits a batch of writes.
    pub fn apply_writes(&mut self, writes: Writes) {
        for (key, value) in writes {
            self.replace(key, value);
        }
    }

    /// Sets or deletes a record, and returns its previous value.
    pub(crate) fn replace(&mut self, key: Vec<u8>, value: Option<Bytes>) -> Option<Bytes> {
        match value {
            Some(value) => self.0.insert(key, value),
            None => self.0.remove(&key),
        }
    }

    /// Returns the number of records in the table with the given prefix byte.
    pub fn rows(&self, table: u8) -> u64 {
        self.0.range(vec![table]..vec![table + 1]).count() as u64
    }
}

/// Key bounds, as accepted by `BTreeMap::range`.
type KeyBounds<'k> = (Bound<&'k [u8]>, Bound<&'k [u8]>);

/// Returns the bounds for `from..to`, or `None` if the range is empty or inverted, since
/// `BTreeMap::range` can panic on those.
pub(crate) fn bounds<'k>(from: &'k [u8], to: &'k [u8]) -> Option<KeyBounds<'k>> {
    (from < to).then_some((Bound::Included(from), Bound::Excluded(to)))
}

impl Reader for MemoryStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        let Some(bounds) = bounds(from, to) else { return Ok(()) };
        let mut range = self.0.range::<[u8], _>(bounds);
        while let Some((key, value)) = match order {
            Order::Ascending => range.next(),
            Order::Descending => range.next_back(),
        } {
            if visit(key, value)?.is_break() {
                break;
            }
        }
        Ok(())
    }
}
