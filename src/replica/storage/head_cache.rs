//! A cache for the records that apply reads again and again, present or not. RocksDB memtable
//! lookups traverse a skip list and mostly miss the CPU cache. Without this cache, they accounted
//! for 20% of the time to apply a write.
//!
//! The cache is never stale, because apply is the only writer to the state, runs one batch at a
//! time, and updates the cache itself. All other readers go directly to RocksDB.

use std::num::NonZeroUsize;

use bytes::Bytes;
use llm_config_domain::{Order, Reader, StoreError, Visit, should_cache};
use lru::LruCache;
use parking_lot::Mutex;

use super::view::StateDb;

/// The maximum number of cached records. The least recently used record is evicted first.
const RECORDS_MAX: usize = 16_384;
/// Records larger than this are not cached. Most are under 100 bytes, and the state metadata is
/// slightly larger.
const RECORD_BYTES_MAX: usize = 512;

/// The record cache for a single state database.
pub(super) struct HeadCache {
    /// `None` means that the record doesn't exist. The lock is uncontended, since only apply uses it.
    records: Mutex<LruCache<Vec<u8>, Option<Bytes>>>,
}

impl HeadCache {
    pub(super) fn new() -> Self {
        let records = NonZeroUsize::new(RECORDS_MAX).unwrap_or(NonZeroUsize::MIN);
        Self { records: Mutex::new(LruCache::new(records)) }
    }

    /// Returns a reader for `state` that checks the cache first.
    pub(super) fn reader<'a>(&'a self, state: &'a StateDb) -> CachedState<'a> {
        CachedState { cache: self, state }
    }

    /// Updates the cache after a record is written or deleted.
    pub(super) fn update(&self, key: &[u8], value: Option<&Bytes>) {
        if !should_cache(key) {
            return;
        }
        let mut records = self.records.lock();
        if value.is_some_and(|value| value.len() > RECORD_BYTES_MAX) {
            records.pop(key);
        } else if let Some(cached) = records.get_mut(key) {
            *cached = value.cloned();
        } else {
            records.put(key.to_vec(), value.cloned());
        }
    }

    /// Clears the cache. Must be called whenever the state is replaced.
    pub(super) fn clear(&self) {
        self.records.lock().clear();
    }
}

/// A state reader backed by the cache.
pub(super) struct CachedState<'a> {
    cache: &'a HeadCache,
    state: &'a StateDb,
}

impl Reader for CachedState<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        if !should_cache(key) {
            return self.state.get(key);
        }
        if let Some(record) = self.cache.records.lock().get(key) {
            return Ok(record.clone());
        }
        let stored = self.state.get(key)?;
        self.cache.update(key, stored.as_ref());
        Ok(stored)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        self.state.scan(from, to, order, visit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peek(cache: &HeadCache, key: &[u8]) -> Option<Bytes> {
        cache.records.lock().get(key).cloned().flatten()
    }

    #[test]
    fn reflects_writes_and_deletes() {
        let cache = HeadCache::new();
        let head = [0x10, b'k'];
        assert!(should_cache(&head) && !should_cache(&[0x11, b'k']));
        cache.update(&head, Some(&Bytes::from_static(b"one")));
        cache.update(&head, Some(&Bytes::from_static(b"two")));
        assert_eq!(peek(&cache, &head).unwrap(), "two");
        cache.update(&[0x11, b'k'], Some(&Bytes::from_static(b"a version")));
        assert_eq!(peek(&cache, &[0x11, b'k']), None, "version records should not be cached");
        cache.update(&head, Some(&Bytes::from(vec![0; RECORD_BYTES_MAX + 1])));
        assert_eq!(peek(&cache, &head), None, "an oversized record should evict the old value");
        cache.update(&head, Some(&Bytes::from_static(b"three")));
        cache.update(&head, None);
        assert_eq!(peek(&cache, &head), None);
        cache.update(&head, Some(&Bytes::from_static(b"four")));
        cache.clear();
        assert_eq!(peek(&cache, &head), None);
    }
}
