//! Opens RocksDB for the state. The state has no write-ahead log and is replayed from the Raft log.

use std::io;
use std::path::Path;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DB, DBCompressionType, Options, WriteBatch,
};

use super::directory::named;
use super::engine::Op;
use crate::status::EngineStats;

/// The smallest of the sizes that [`stagger`] gives.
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
    // Inserts are faster while the write buffer fits into the processor's caches. Because it is small, more tables are
    // merged at a time.
    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_level_zero_file_num_compaction_trigger(8);
    // Tables of the first level are soon merged into the next one.
    options.set_compression_per_level(&[DBCompressionType::None, DBCompressionType::Lz4]);
    options.enable_statistics();
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_bloom_filter(10.0, false);
    blocks.set_cache_index_and_filter_blocks(true);
    // In partitions: the whole filter of a large table does not fit into a shard of the cache. Each lookup would read and
    // check it again.
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_format_version(5);
    options.set_block_based_table_factory(&blocks);
    with_named_options(options)
}

/// Gives nodes with neighbouring ids write buffers of different sizes. All nodes have the same state: with the same size they
/// would merge at the same moment, and no majority would be left that is fast. RocksDB rounds the size to whole MiB.
pub(super) fn stagger(options: &mut Options, node_id: u64) {
    options.set_write_buffer_size(WRITE_BUFFER_BYTES + ((node_id % 5) << 20) as usize);
}

/// Adds the options that the crate has no functions for.
fn with_named_options(mut options: Options) -> Options {
    let named = [
        // A memtable starts each insert where the last one into the same table of keys ended. The keys of changes, audit
        // records and singletons arrive in order, so this saves most of the search.
        "memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.1",
        // A table goes to the disk in small pieces, one after the other. A sync of the log waits for all that the disk has
        // been given, and a merged table has some 50 MB.
        "writable_file_max_buffer_size=256k;bytes_per_sync=256k;strict_bytes_per_sync=true",
    ];
    options.get_options_from_string(named.join(";")).unwrap_or_else(|error| {
        // Only speed is lost.
        tracing::warn!(reason = %error, "RocksDB does not accept {named:?}");
        options
    })
}

pub(crate) fn io_error(error: rocksdb::Error) -> io::Error {
    use rocksdb::ErrorKind::{Corruption, IOError, InvalidArgument, NotFound, NotSupported};
    let kind = match error.kind() {
        Corruption | InvalidArgument | NotFound | NotSupported => io::ErrorKind::InvalidData,
        // RocksDB returns the system's error as text only.
        IOError if error.as_ref().contains("No such file") => io::ErrorKind::NotFound,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error.into_string())
}

/// Opens a database. Errors name the folder.
pub(crate) fn open(options: &Options, path: &Path) -> io::Result<DB> {
    DB::open(options, path).map_err(|error| named(path, io_error(error)))
}

/// Opens a database and its write-ahead log for reading. No file changes.
pub(crate) fn open_read_only(options: &Options, path: &Path) -> io::Result<DB> {
    DB::open_for_read_only(options, path, false).map_err(|error| named(path, io_error(error)))
}

/// A range of keys to compact, and the bytes of the tables that begin in it.
pub(crate) struct Piece {
    pub(crate) from: Option<Vec<u8>>,
    pub(crate) to: Option<Vec<u8>>,
    pub(crate) bytes: u64,
}

/// Splits all keys of a database where its lowest tables end.
pub(crate) fn pieces(db: &DB) -> io::Result<Vec<Piece>> {
    let files = db.live_files().map_err(io_error)?;
    let lowest = files.iter().map(|file| file.level).max().unwrap_or(0);
    let mut cuts: Vec<(Vec<u8>, u64)> = files
        .into_iter()
        .filter(|file| file.level == lowest && lowest > 0)
        .filter_map(|file| Some((file.end_key?, file.size as u64)))
        .collect();
    cuts.sort();
    let mut from = None;
    let mut pieces = Vec::with_capacity(cuts.len() + 1);
    for (end, bytes) in cuts {
        pieces.push(Piece { from: from.replace(end.clone()), to: Some(end), bytes });
    }
    pieces.push(Piece { from, to: None, bytes: 0 });
    Ok(pieces)
}

pub(crate) fn write_batch(ops: &[Op]) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for op in ops {
        match op {
            Op::Put(key, value) => batch.put(key, value),
            Op::Delete(key) => batch.delete(key),
            Op::DeleteRange(from, to) => batch.delete_range(from, to),
        }
    }
    batch
}

/// Statistics of a database. Takes the lock of its writers, so it must not run on the thread of a request.
pub(crate) fn stats(db: &DB) -> EngineStats {
    // Properties that this release of RocksDB does not know are 0.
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

    /// With ten bits for each key, the filter is larger than the cache below, and larger than a shard of the real one.
    const KEYS: u32 = 600_000;

    #[test]
    fn neighbours_fill_their_write_buffers_at_different_times() {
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
    fn rocksdb_accepts_the_named_options() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(&state_options(&Cache::new_lru_cache(512 << 10)), dir.path()).unwrap());
        let log = std::fs::read_to_string(dir.path().join("LOG")).unwrap();
        for option in ["Options.bytes_per_sync: 262144", "Options.strict_bytes_per_sync: 1"] {
            assert!(log.contains(option), "{option}");
        }
    }

    #[test]
    fn the_filter_of_a_large_table_is_read_once() {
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
