//! RocksDB configuration for the state. The WAL is disabled, and the state is recovered by
//! replaying the Raft log.

use std::io;
use std::path::Path;

use rocksdb::statistics::StatsLevel;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DB, DBCompressionType, Options, WriteBatch,
};

use super::directory::with_path;
use super::engine::Op;
use crate::status::EngineStats;

/// The minimum write buffer size. See [`stagger`].
const WRITE_BUFFER_BYTES: usize = 7 << 20;

pub(super) fn base_options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_paranoid_checks(true);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(4 << 20);
    options.set_max_background_jobs(2);
    options
}

pub(crate) fn state_options(cache: &Cache) -> Options {
    let mut options = base_options();
    // Inserts are faster when the write buffer fits in the CPU cache. To compensate for the small
    // buffer, compact more tables at a time.
    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_level_zero_file_num_compaction_trigger(8);
    // On a file system that discards freed blocks, deleting a table blocks the log's fsync for about
    // half a millisecond per MiB. Tables grow with the level, so that a large store has few open files.
    options.set_target_file_size_base(16 << 20);
    options.set_target_file_size_multiplier(2);
    // Don't compress level 0, since its tables are soon compacted into the next level.
    options.set_compression_per_level(&[DBCompressionType::None, DBCompressionType::Lz4]);
    options.enable_statistics();
    // The metrics only use counters. Timers read the clock several times per operation.
    options.set_statistics_level(StatsLevel::ExceptHistogramOrTimers);
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_bloom_filter(10.0, false);
    blocks.set_cache_index_and_filter_blocks(true);
    // Partition the filters. The full filter for a large table doesn't fit in one cache shard, so
    // every lookup would have to reread and verify it.
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    // Every SDK write checks the filter of each level 0 table for its idempotency key.
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    blocks.set_format_version(5);
    options.set_block_based_table_factory(&blocks);
    with_named_options(options)
}

/// Varies the write buffer size by node ID. All nodes have the same state, so with equal sizes they
/// would compact simultaneously and leave no fast quorum. RocksDB rounds the size to a whole MiB.
pub(super) fn stagger(options: &mut Options, node_id: u64) {
    options.set_write_buffer_size(WRITE_BUFFER_BYTES + ((node_id % 5) << 20) as usize);
}

/// Sets options that the `rocksdb` crate has no setters for.
fn with_named_options(mut options: Options) -> Options {
    let named = [
        // Start each memtable insert from the previous insert position for the same key prefix.
        // Keys for changes, audit records, and singletons arrive in order, so this avoids most of
        // the search.
        "memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.1",
        // Every SDK write looks up an idempotency key that doesn't exist yet. A Bloom filter avoids
        // searching the memtable for it.
        "memtable_whole_key_filtering=true;memtable_prefix_bloom_size_ratio=0.02",
        // Write tables to disk incrementally in small chunks. A log fsync has to wait for all
        // outstanding disk writes.
        "writable_file_max_buffer_size=256k;bytes_per_sync=256k;strict_bytes_per_sync=true",
    ];
    options.get_options_from_string(named.join(";")).unwrap_or_else(|error| {
        // These options only affect performance, so continue without them.
        tracing::warn!(reason = %error, "RocksDB rejected options {named:?}");
        options
    })
}

pub(crate) fn io_error(error: rocksdb::Error) -> io::Error {
    use rocksdb::ErrorKind::{Corruption, IOError, InvalidArgument, NotFound, NotSupported};
    let kind = match error.kind() {
        Corruption | InvalidArgument | NotFound | NotSupported => io::ErrorKind::InvalidData,
        // RocksDB only exposes the OS error as a string.
        IOError if error.as_ref().contains("No such file") => io::ErrorKind::NotFound,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error.into_string())
}

/// Opens a database, adding the path to any error.
pub(crate) fn open(options: &Options, path: &Path) -> io::Result<DB> {
    DB::open(options, path).map_err(|error| with_path(path, io_error(error)))
}

/// Opens a database and its WAL in read-only mode, without modifying any files.
pub(crate) fn open_read_only(options: &Options, path: &Path) -> io::Result<DB> {
    DB::open_for_read_only(options, path, false).map_err(|error| with_path(path, io_error(error)))
}

/// A key range to compact, and the total size of the tables that start within it.
pub(crate) struct KeyRange {
    pub(crate) from: Option<Vec<u8>>,
    pub(crate) to: Option<Vec<u8>>,
    pub(crate) bytes: u64,
}

/// Splits the key space into ranges at the table boundaries of the bottommost level.
pub(crate) fn key_ranges(db: &DB) -> io::Result<Vec<KeyRange>> {
    let files = db.live_files().map_err(io_error)?;
    let lowest = files.iter().map(|file| file.level).max().unwrap_or(0);
    let mut boundaries: Vec<(Vec<u8>, u64)> = files
        .into_iter()
        .filter(|file| file.level == lowest && lowest > 0)
        .filter_map(|file| Some((file.end_key?, file.size as u64)))
        .collect();
    boundaries.sort();
    let mut from = None;
    let mut key_ranges = Vec::with_capacity(boundaries.len() + 1);
    for (end, bytes) in boundaries {
        key_ranges.push(KeyRange { from: from.replace(end.clone()), to: Some(end), bytes });
    }
    key_ranges.push(KeyRange { from, to: None, bytes: 0 });
    Ok(key_ranges)
}

pub(crate) fn write_batch(ops: &[Op]) -> WriteBatch {
    const RECORD_HEADER_BYTES: usize = 12;
    let size = |op: &Op| match op {
        Op::Put(key, value) | Op::DeleteRange(key, value) => key.len() + value.len(),
        Op::Delete(key) => key.len(),
    };
    let capacity = ops.iter().map(|op| RECORD_HEADER_BYTES + size(op)).sum();
    let mut batch = WriteBatch::with_capacity_bytes(capacity);
    for op in ops {
        match op {
            Op::Put(key, value) => batch.put(key, value),
            Op::Delete(key) => batch.delete(key),
            Op::DeleteRange(from, to) => batch.delete_range(from, to),
        }
    }
    batch
}

/// Returns database statistics. This acquires the writer lock, so don't call it on a request
/// thread.
pub(crate) fn stats(db: &DB) -> EngineStats {
    // Properties that this RocksDB version doesn't support are reported as 0.
    let number = |name: &str| db.property_int_value(name).ok().flatten().unwrap_or(0);
    let level0 = db.property_value("rocksdb.num-files-at-level0").ok().flatten();
    EngineStats {
        memtable_bytes: number("rocksdb.cur-size-all-mem-tables"),
        level0_files: level0.and_then(|text| text.trim().parse().ok()).unwrap_or(0),
        pending_compaction_bytes: number("rocksdb.estimate-pending-compaction-bytes"),
        running_compactions: number("rocksdb.num-running-compactions"),
        running_flushes: number("rocksdb.num-running-flushes"),
        write_stopped: number("rocksdb.is-write-stopped") > 0,
        write_delayed: number("rocksdb.actual-delayed-write-rate") > 0,
        background_errors: number("rocksdb.background-errors"),
        estimated_keys: number("rocksdb.estimate-num-keys"),
        live_data_bytes: number("rocksdb.estimate-live-data-size"),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rocksdb::WriteOptions;
    use rocksdb::statistics::Ticker;

    use super::*;

    /// At 10 bits per key, the filter is larger than both the test cache and one shard of the
    /// production cache.
    const KEYS: u32 = 600_000;

    #[test]
    fn staggers_write_buffer_sizes() {
        let records_until_full = |node_id| {
            let dir = tempfile::tempdir().unwrap();
            let mut options = state_options(&Cache::new_lru_cache(512 << 10));
            stagger(&mut options, node_id);
            let db = open(&options, dir.path()).unwrap();
            let is_in_next_buffer = |count: &u64| {
                db.put(count.to_be_bytes(), [0; 8 << 10]).unwrap();
                db.property_int_value("rocksdb.num-entries-active-mem-table") != Ok(Some(*count))
            };
            (1..).find(is_in_next_buffer).unwrap()
        };
        let mut counts = [1, 2, 3, 4, 5].map(records_until_full);
        counts.sort_unstable();
        assert!(counts.windows(2).all(|pair| pair[1] - pair[0] > 100), "{counts:?}");
    }

    #[test]
    fn applies_named_options() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(&state_options(&Cache::new_lru_cache(512 << 10)), dir.path()).unwrap());
        let log = std::fs::read_to_string(dir.path().join("LOG")).unwrap();
        for option in [
            "Options.bytes_per_sync: 262144",
            "Options.strict_bytes_per_sync: 1",
            "Options.memtable_whole_key_filtering: 1",
        ] {
            assert!(log.contains(option), "{option}");
        }
    }

    #[test]
    fn caches_filter_of_large_table() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = state_options(&Cache::new_lru_cache(512 << 10));
        options.set_write_buffer_size(256 << 20);
        let db = open(&options, dir.path()).unwrap();
        let mut write_options = WriteOptions::default();
        write_options.disable_wal(true);
        for first in (0..KEYS).step_by(10_000) {
            let keys = first..first + 10_000;
            let ops: Vec<Op> = keys
                .map(|key| Op::Put(Bytes::copy_from_slice(&key.to_be_bytes()), Bytes::new()))
                .collect();
            db.write_opt(write_batch(&ops), &write_options).unwrap();
        }
        db.flush().unwrap();
        let misses = || {
            assert!(db.get(7_u32.to_be_bytes()).unwrap().is_some());
            options.get_ticker_count(Ticker::BlockCacheFilterMiss)
        };
        let first = misses();
        assert!(first > 0);
        assert_eq!(misses(), first);
    }
}
