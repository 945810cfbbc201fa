//! Stubs for RocksDB statistics. All counters are always zero.

#[derive(Debug, Clone, Copy)]
pub enum Ticker {
    BlockCacheHit,
    BlockCacheMiss,
    BlockCacheAdd,
    BlockCacheBytesWrite,
}

#[derive(Debug, Clone, Copy)]
pub enum StatsLevel {
    ExceptHistogramOrTimers,
}
