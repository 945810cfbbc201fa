//! A least recently used (LRU) map that tracks the total size of its values.

use std::hash::Hash;

use lru::LruCache;

pub(crate) struct ByteLru<K, V> {
    items: LruCache<K, (V, usize)>,
    bytes: usize,
}

impl<K: Hash + Eq, V> ByteLru<K, V> {
    pub(crate) fn new() -> Self {
        Self { items: LruCache::unbounded(), bytes: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn get(&mut self, key: &K) -> Option<&V> {
        self.items.get(key).map(|(value, _)| value)
    }

    /// Returns a value without marking it as used.
    pub(crate) fn peek(&self, key: &K) -> Option<&V> {
        self.items.peek(key).map(|(value, _)| value)
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let (value, bytes) = self.items.pop(key)?;
        self.bytes -= bytes;
        Some(value)
    }

    /// Stores a value and returns the number of evictions. A value larger than `bytes_max` is not
    /// stored, but still removes the old value.
    pub(crate) fn insert(&mut self, key: K, value: V, bytes: usize, bytes_max: usize) -> u64 {
        if bytes > bytes_max {
            self.remove(&key);
            return 0;
        }
        self.bytes += bytes;
        self.bytes -= self.items.put(key, (value, bytes)).map_or(0, |(_, bytes)| bytes);
        self.shrink(bytes_max)
    }

    /// Evicts the least recently used values until the rest fit, and returns their number.
    pub(crate) fn shrink(&mut self, bytes_max: usize) -> u64 {
        let mut evictions = 0;
        while self.bytes > bytes_max
            && let Some((_, (_, bytes))) = self.items.pop_lru()
        {
            self.bytes -= bytes;
            evictions += 1;
        }
        evictions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_least_recently_used() {
        let mut lru = ByteLru::new();
        for key in ["a", "b", "c"] {
            assert_eq!(lru.insert(key, (), 3, 10), 0);
        }
        assert!(lru.get(&"a").is_some() && lru.peek(&"b").is_some());
        assert_eq!(lru.insert("c", (), 6, 10), 1);
        assert_eq!((lru.peek(&"b"), lru.len(), lru.bytes()), (None, 2, 9));
    }

    #[test]
    fn oversized_value_only_removes_its_old_value() {
        let mut lru = ByteLru::new();
        lru.insert("a", 1, 3, 10);
        lru.insert("b", 2, 4, 10);
        assert_eq!(lru.insert("a", 3, 11, 10), 0);
        assert_eq!((lru.peek(&"a"), lru.peek(&"b"), lru.bytes()), (None, Some(&2), 4));
    }
}
