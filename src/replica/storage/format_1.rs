//! Reads format 1 data directories, which store the log in RocksDB.
//!
//! A node migrates the log to [`segments`] at startup. The format in the identity file determines
//! which of the two logs is authoritative.
//!
//! RocksDB is configured to fail on open if a record in the middle of its WAL is corrupt, because
//! the default recovery mode would silently drop everything after that record. A torn write at the
//! end of the WAL is truncated before opening.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rocksdb::{DB, DBCompressionType, DBRecoveryMode, Options, ReadOptions, WriteOptions};

use super::directory::{Directory, Identity, is_dir};
use super::engine::{Engine, Op, Visit};
use super::segments::{self, Segments};
use super::watermark::{Position, Watermark};
use super::{keys, log, rocks, wal};
use crate::format::DIRECTORY_FORMAT;
use crate::platform::fs;
use crate::status::EngineStats;

/// A file that is present in every RocksDB directory.
const CURRENT: &str = "CURRENT";
/// The number of entry bytes to copy per batch.
const COPY_BYTES: usize = 1 << 20;

/// Opens the log in a data directory.
pub(crate) fn open_log(
    directory: &Arc<Directory>,
    identity: &mut Identity,
) -> io::Result<Arc<dyn Engine>> {
    let log_dir = directory.log();
    if identity.format < DIRECTORY_FORMAT {
        let old = RocksEngine::open(Arc::clone(directory))?;
        let result = copy(&old, directory);
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull) {
            remove_copy(&log_dir)?;
            tracing::warn!(
                "not enough disk space to migrate the log; keeping it in RocksDB until the next restart"
            );
            return Ok(Arc::new(old));
        }
        result?;
        identity.format = DIRECTORY_FORMAT;
        directory.write_identity(identity)?;
        tracing::info!("migrated log from RocksDB to segment files");
    }
    Ok(Arc::new(Segments::open(&log_dir, Some(Arc::clone(directory)))?))
}

/// Opens a stopped node's log without modifying any files.
pub(crate) fn open_log_read_only(
    directory: &Arc<Directory>,
    identity: &Identity,
) -> io::Result<Arc<dyn Engine>> {
    let directory = Arc::clone(directory);
    Ok(if identity.format < DIRECTORY_FORMAT {
        Arc::new(RocksEngine::open_read_only(directory)?)
    } else {
        Arc::new(Segments::open_read_only(&directory.log(), Some(directory))?)
    })
}

/// Removes the old RocksDB database after the log has been migrated.
pub(crate) fn sweep(directory: &Directory) -> io::Result<()> {
    let log_dir = directory.log();
    if !fs::exists(log_dir.join(CURRENT))? {
        return Ok(());
    }
    for entry in fs::read_dir(&log_dir)? {
        let path = entry?.path();
        if path.file_name().is_some_and(|name| is_database_file(&name.to_string_lossy()))
            && !is_dir(&path)
        {
            fs::remove_file(path)?;
        }
    }
    // Remove this file last, so that an interrupted cleanup is resumed on the next startup.
    fs::remove_file(log_dir.join(CURRENT))
}

/// Returns whether RocksDB generates this file name. `CURRENT` is excluded.
fn is_database_file(name: &str) -> bool {
    let pattern = name.replace(|char: char| char.is_ascii_digit(), "");
    let numbered = [".log", ".sst", ".dbtmp", "MANIFEST-", "OPTIONS-", "LOG.old."];
    numbered.contains(&pattern.as_str()) || ["IDENTITY", "LOCK", "LOG"].contains(&name)
}

fn remove_copy(log_dir: &Path) -> io::Result<()> {
    segments::files(log_dir)?.into_values().try_for_each(fs::remove_file)
}

/// Verifies the log and copies it to segment files. The copy is not used until the identity file is
/// updated to the new format.
fn copy(old: &RocksEngine, directory: &Directory) -> io::Result<()> {
    let log_state = log::inspect(old)?;
    let position = Position { vote: log_state.vote, last_log_id: log_state.last };
    Watermark::open(&directory.watermark())?.check(position, log_state.purged)?;
    let log_dir = directory.log();
    // Clean up after any previously interrupted copy.
    remove_copy(&log_dir)?;
    let new = Segments::open(&log_dir, None)?;
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for key in [keys::VOTE, keys::PURGED, keys::COMMITTED] {
        if let Some(value) = old.get(&key)? {
            batch.push(Op::Put(key, value));
        }
    }
    old.scan(&keys::entry(0), keys::END, &mut |key, value| {
        batch.push(Op::Put(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        bytes += value.len();
        if bytes >= COPY_BYTES {
            new.write(&std::mem::take(&mut batch))?;
            bytes = 0;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    new.write(&batch)
}

fn log_options() -> Options {
    let mut options = rocks::base_options();
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_write_buffer_size(4 << 20);
    // Most entries are purged after the next snapshot, so compacting them early is wasted work.
    options.set_level_zero_file_num_compaction_trigger(16);
    // Keep these well above the compaction trigger, so that large values don't throttle writes
    // during the first compaction.
    options.set_level_zero_slowdown_writes_trigger(48);
    options.set_level_zero_stop_writes_trigger(64);
    options.set_max_total_wal_size(128 << 20);
    options.set_compression_type(DBCompressionType::None);
    options
}

/// A log engine backed by RocksDB.
pub(crate) struct RocksEngine {
    db: DB,
    // Declared after `db` so that the directory stays locked until the database is closed.
    directory: Arc<Directory>,
}

impl RocksEngine {
    pub(crate) fn open(directory: Arc<Directory>) -> io::Result<Self> {
        let path = directory.log();
        for torn_end in wal::torn_ends(&path)? {
            torn_end.truncate()?;
            tracing::warn!("truncated incomplete record at end of log: {torn_end}");
        }
        Ok(Self { db: rocks::open(&log_options(), &path)?, directory })
    }

    /// Opens a stopped node's log without modifying any files.
    fn open_read_only(directory: Arc<Directory>) -> io::Result<Self> {
        let (path, mut options) = (directory.log(), log_options());
        if !wal::torn_ends(&path)?.is_empty() {
            // The WAL is intact up to the torn write, so this mode can't skip any other records.
            options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
        }
        Ok(Self { db: rocks::open_read_only(&options, &path)?, directory })
    }

    /// Converts the error and reports it if it indicates corruption, which stops the node.
    fn fail(&self, error: rocksdb::Error) -> io::Error {
        let error = rocks::io_error(error);
        self.report(&error);
        error
    }

    fn report(&self, error: &io::Error) {
        self.directory.report_if_corruption(&self.directory.log(), error);
    }
}

impl Engine for RocksEngine {
    fn write(&self, batch: &[Op]) -> io::Result<()> {
        let mut options = WriteOptions::default();
        options.set_sync(true);
        self.db.write_opt(rocks::write_batch(batch), &options).map_err(|error| self.fail(error))
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(self.db.get(key).map_err(|error| self.fail(error))?.map(Bytes::from))
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: Visit<'_>) -> io::Result<()> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(to);
        let mut iterator = self.db.raw_iterator_opt(options);
        iterator.seek(from);
        while let Some((key, value)) = iterator.item() {
            if visit(key, value).inspect_err(|error| self.report(error))?.is_break() {
                return Ok(());
            }
            iterator.next();
        }
        iterator.status().map_err(|error| self.fail(error))
    }

    fn stats(&self) -> EngineStats {
        rocks::stats(&self.db)
    }
}
