//! A consistent, read-only view of the applied state.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use llm_config_domain::store::DOMAIN_END;
use llm_config_domain::{Order, QueryError, Reader, StoreError, Visit, query};
use rocksdb::{
    DB, ErrorKind, Options, ReadOptions, ReadTier, SnapshotWithThreadMode, WriteOptions,
};
use self_cell::self_cell;
use tokio::sync::Semaphore;

use super::directory::Directory;
use super::engine::Op;
use super::rocks;
use crate::platform::{self, fs};

/// Limits concurrent disk reads across all views. Each read occupies one of tokio's 512 blocking
/// threads, and the runtime stalls if they are exhausted.
static DISK_READS: Semaphore = Semaphore::const_new(256);

/// A state database. Once it has been replaced by a snapshot, its directory is deleted when the
/// last view is dropped.
pub(crate) struct StateDb {
    // This is an `Option` so that `drop` can close the database before deleting the directory.
    db: Option<DB>,
    options: Options,
    path: PathBuf,
    obsolete: AtomicBool,
    // Keeps the directory locked until the database is closed.
    directory: Arc<Directory>,
}

impl StateDb {
    pub(crate) fn open(
        mut options: Options,
        path: &Path,
        directory: &Arc<Directory>,
    ) -> io::Result<Arc<Self>> {
        rocks::stagger(&mut options, directory.node_id);
        let db = rocks::open(&options, path)?;
        Ok(Arc::new(Self {
            db: Some(db),
            options,
            path: path.to_owned(),
            obsolete: AtomicBool::new(false),
            directory: Arc::clone(directory),
        }))
    }

    #[allow(clippy::expect_used, reason = "`db` is only `None` during drop")]
    pub(crate) fn db(&self) -> &DB {
        self.db.as_ref().expect("database should be open until dropped")
    }

    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Passes a read result through, reporting any corruption so that the node stops.
    fn check_corruption<T>(&self, read: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(StoreError::Corrupt(reason)) = &read {
            self.directory.report_corruption(&self.path, reason);
        }
        read
    }

    /// Writes a batch. The state has no WAL, so the batch is not durable until the next flush.
    pub(crate) fn write(&self, ops: &[Op]) -> io::Result<()> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db().write_opt(rocks::write_batch(ops), &options).map_err(rocks::io_error)
    }

    /// Returns whether a view has been open for more than a second, as it is during a backup.
    pub(crate) fn has_long_lived_view(&self) -> bool {
        match self.db().property_int_value("rocksdb.oldest-snapshot-time") {
            Ok(Some(0) | None) | Err(_) => false,
            // RocksDB reads the local clock.
            Ok(Some(opened_at_s)) => opened_at_s + 1 < platform::wall_clock_ms() / 1_000,
        }
    }

    pub(crate) fn retire(&self) {
        self.obsolete.store(true, Ordering::Release);
    }
}

impl Drop for StateDb {
    fn drop(&mut self) {
        // Closing the database blocks on running flushes and compactions.
        platform::block_in_place(|| self.db = None);
        if self.obsolete.load(Ordering::Acquire)
            && let Err(error) = platform::block_in_place(|| fs::remove_dir_all(&self.path))
        {
            tracing::warn!(path = %self.path.display(), reason = %error, "failed to remove old state directory");
        }
    }
}

type DbSnapshot<'a> = SnapshotWithThreadMode<'a, DB>;

/// A RocksDB snapshot bundled with the database it borrows from.
mod pinned {
    #![allow(clippy::mem_forget, reason = "used by the `self_cell!` expansion")]

    use super::{Arc, DbSnapshot, StateDb, self_cell};

    self_cell!(
        pub(super) struct Pinned {
            owner: Arc<StateDb>,
            #[covariant]
            dependent: DbSnapshot,
        }
    );
}
use pinned::Pinned;

/// A consistent read-only view of the state. It is cheap to clone, but pins old versions on disk,
/// so don't hold it for longer than one request.
///
/// Views are safe to use from async tasks. Reads try RocksDB's in-memory data first, and move off
/// the tokio worker if they need the disk.
#[derive(Clone)]
pub struct View {
    pinned: Arc<Pinned>,
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").field("state", &self.pinned.borrow_owner().path()).finish()
    }
}

impl View {
    pub(crate) fn new(state: Arc<StateDb>) -> Self {
        Self { pinned: Arc::new(Pinned::new(state, |state| state.db().snapshot())) }
    }

    /// Returns the revision of this view.
    ///
    /// # Errors
    /// Returns an error if storage cannot be read.
    pub fn revision(&self) -> Result<u64, QueryError> {
        query::revision(self)
    }

    /// Estimates the uncompressed size of all records.
    pub(crate) fn estimate_bytes(&self) -> u64 {
        const COMPRESSION: u64 = 4;
        let db = self.state().db();
        let property = |name: &str| db.property_int_value(name).ok().flatten().unwrap_or_default();
        property("rocksdb.estimate-live-data-size").saturating_mul(COMPRESSION)
            + property("rocksdb.cur-size-all-mem-tables")
    }

    /// Visits all domain records in order, starting at `from`. The scan bypasses the block cache to
    /// avoid evicting frequently read records.
    pub(crate) fn scan_domain(&self, from: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        const READAHEAD_BYTES: usize = 1 << 20;
        let mut options = bounds(from, &[DOMAIN_END]);
        options.fill_cache(false);
        options.set_readahead_size(READAHEAD_BYTES);
        let mut iterator = self.snapshot().raw_iterator_opt(options);
        self.state().check_corruption(scan_raw(&mut iterator, Order::Ascending, visit))
    }

    fn state(&self) -> &StateDb {
        self.pinned.borrow_owner()
    }

    fn snapshot(&self) -> &DbSnapshot<'_> {
        self.pinned.borrow_dependent()
    }
}

impl Reader for View {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let value = match self.snapshot().get_opt(key, memory_only(ReadOptions::default())) {
            // RocksDB returns an empty value if the key might be in a table that isn't open yet.
            Ok(value) if value.as_ref().is_none_or(|value| !value.is_empty()) => Ok(value),
            Ok(_) | Err(_) => from_disk(|| self.snapshot().get(key).map_err(store_error)),
        };
        self.state().check_corruption(value.map(|value| value.map(Bytes::from)))
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        let mut last_key: Option<Vec<u8>> = None;
        let mut iterator = self.snapshot().raw_iterator_opt(memory_only(bounds(from, to)));
        let result = scan_raw(&mut iterator, order, &mut |key, value| {
            key.clone_into(last_key.get_or_insert_default());
            visit(key, value)
        });
        if iterator.status().err().is_none_or(|error| error.kind() != ErrorKind::Incomplete) {
            return self.state().check_corruption(result);
        }
        let remaining = match (last_key, order) {
            (None, _) => bounds(from, to),
            (Some(last), Order::Ascending) => bounds(&[&last[..], &[0]].concat(), to),
            (Some(last), Order::Descending) => bounds(from, &last),
        };
        let result =
            from_disk(|| scan_raw(&mut self.snapshot().raw_iterator_opt(remaining), order, visit));
        self.state().check_corruption(result)
    }
}

fn memory_only(mut options: ReadOptions) -> ReadOptions {
    options.set_read_tier(ReadTier::BlockCache);
    options
}

fn from_disk<T>(read: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    let _permit = DISK_READS
        .try_acquire()
        .map_err(|_| StoreError::Read("too many concurrent disk reads".into()))?;
    platform::block_in_place(read)
}

impl Reader for StateDb {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let value = self.db().get(key).map(|value| value.map(Bytes::from));
        self.check_corruption(value.map_err(store_error))
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        self.check_corruption(scan_raw(
            &mut self.db().raw_iterator_opt(bounds(from, to)),
            order,
            visit,
        ))
    }
}

/// A database opened in read-only mode.
pub(crate) struct ReadOnlyDb<'a>(pub(crate) &'a DB);

impl Reader for ReadOnlyDb<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.0.get(key).map(|value| value.map(Bytes::from)).map_err(store_error)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        scan_raw(&mut self.0.raw_iterator_opt(bounds(from, to)), order, visit)
    }
}

fn bounds(from: &[u8], to: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(from);
    options.set_iterate_upper_bound(to);
    options
}

fn scan_raw(
    iterator: &mut rocksdb::DBRawIteratorWithThreadMode<'_, DB>,
    order: Order,
    visit: Visit<'_>,
) -> Result<(), StoreError> {
    match order {
        Order::Ascending => iterator.seek_to_first(),
        Order::Descending => iterator.seek_to_last(),
    }
    while let Some((key, value)) = iterator.item() {
        if visit(key, value)?.is_break() {
            return Ok(());
        }
        match order {
            Order::Ascending => iterator.next(),
            Order::Descending => iterator.prev(),
        }
    }
    // Iteration also stops on a read error. Without this check, a corrupt table would silently
    // truncate the scan.
    iterator.status().map_err(store_error)
}

fn store_error(error: rocksdb::Error) -> StoreError {
    match error.kind() {
        ErrorKind::Corruption => StoreError::Corrupt(error.into_string()),
        _ => StoreError::Read(error.into_string()),
    }
}
