//! RocksDB options. Most are no-ops, since the fake has no levels, caches or background threads.

use std::sync::Arc;

use crate::Error;
use crate::statistics::{StatsLevel, Ticker};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DBRecoveryMode {
    TolerateCorruptedTailRecords,
    PointInTime,
}

#[derive(Debug, Clone, Copy)]
pub enum DBCompressionType {
    None,
    Lz4,
}

#[derive(Clone)]
pub struct Cache(());

impl Cache {
    #[must_use]
    pub fn new_lru_cache(_bytes: usize) -> Self {
        Self(())
    }

    #[must_use]
    pub fn get_usage(&self) -> usize {
        0
    }
}

#[derive(Debug, Clone, Copy)]
pub enum BlockBasedIndexType {
    TwoLevelIndexSearch,
}

#[derive(Default)]
pub struct BlockBasedOptions(());

impl BlockBasedOptions {
    pub fn set_block_cache(&mut self, _cache: &Cache) {}
    pub fn set_bloom_filter(&mut self, _bits: f64, _block_based: bool) {}
    pub fn set_cache_index_and_filter_blocks(&mut self, _cache: bool) {}
    pub fn set_index_type(&mut self, _kind: BlockBasedIndexType) {}
    pub fn set_partition_filters(&mut self, _partition: bool) {}
    pub fn set_pin_l0_filter_and_index_blocks_in_cache(&mut self, _pin: bool) {}
    pub fn set_format_version(&mut self, _version: i32) {}
}

#[derive(Clone, Default)]
pub struct Options {
    pub(crate) create_if_missing: bool,
}

impl Options {
    pub fn create_if_missing(&mut self, create: bool) {
        self.create_if_missing = create;
    }

    pub fn set_paranoid_checks(&mut self, _check: bool) {}
    pub fn set_keep_log_file_num(&mut self, _files: usize) {}
    pub fn set_max_log_file_size(&mut self, _bytes: usize) {}
    pub fn set_max_background_jobs(&mut self, _jobs: i32) {}
    pub fn set_wal_recovery_mode(&mut self, _mode: DBRecoveryMode) {}
    pub fn set_write_buffer_size(&mut self, _bytes: usize) {}
    pub fn set_target_file_size_base(&mut self, _bytes: u64) {}
    pub fn set_target_file_size_multiplier(&mut self, _factor: i32) {}
    pub fn set_max_total_wal_size(&mut self, _bytes: u64) {}
    pub fn set_compression_type(&mut self, _kind: DBCompressionType) {}
    pub fn set_compression_per_level(&mut self, _kinds: &[DBCompressionType]) {}
    pub fn set_level_zero_file_num_compaction_trigger(&mut self, _files: i32) {}
    pub fn set_level_zero_slowdown_writes_trigger(&mut self, _files: i32) {}
    pub fn set_level_zero_stop_writes_trigger(&mut self, _files: i32) {}
    pub fn set_block_based_table_factory(&mut self, _options: &BlockBasedOptions) {}
    pub fn enable_statistics(&mut self) {}
    pub fn set_statistics_level(&mut self, _level: StatsLevel) {}

    pub fn get_options_from_string(&mut self, _options: impl AsRef<str>) -> Result<Self, Error> {
        Ok(self.clone())
    }

    #[must_use]
    pub fn get_ticker_count(&self, _ticker: Ticker) -> u64 {
        0
    }
}

#[derive(Debug, Clone, Copy)]
pub enum ReadTier {
    BlockCache,
}

#[derive(Default)]
pub struct ReadOptions {
    pub(crate) lower: Option<Arc<[u8]>>,
    pub(crate) upper: Option<Arc<[u8]>>,
}

impl ReadOptions {
    pub fn set_iterate_lower_bound(&mut self, key: impl AsRef<[u8]>) {
        self.lower = Some(key.as_ref().into());
    }

    pub fn set_iterate_upper_bound(&mut self, key: impl AsRef<[u8]>) {
        self.upper = Some(key.as_ref().into());
    }

    pub fn set_read_tier(&mut self, _tier: ReadTier) {}
    pub fn fill_cache(&mut self, _fill: bool) {}
    pub fn set_readahead_size(&mut self, _bytes: usize) {}
}

#[derive(Default)]
pub struct WriteOptions {
    pub(crate) sync: bool,
    pub(crate) no_wal: bool,
}

impl WriteOptions {
    pub fn set_sync(&mut self, sync: bool) {
        self.sync = sync;
    }

    pub fn disable_wal(&mut self, disable: bool) {
        self.no_wal = disable;
    }
}
