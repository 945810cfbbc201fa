//! An in-memory entry cache. A cache hit touches neither the network nor RocksDB.
//!
//! The cache is a sharded LRU with a size limit in bytes. It is updated as changes are applied, so
//! entries never go stale and need no TTL. A miss is filled from storage only if the shard has not
//! changed since the read began, which prevents an old value from overwriting a newer one.
//!
//! Resolved namespaces are cached elsewhere, but count toward the same limit and metrics.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use llm_config_domain::{Address, Change, Entry};
use parking_lot::Mutex;

use crate::util::byte_lru::ByteLru;

const SHARDS: usize = 16;

/// Estimated overhead per slot, covering the map node, the list node and the address.
const SLOT_OVERHEAD_BYTES: usize = 256;

#[derive(Debug, Default)]
pub struct Counters {
    pub hits: AtomicU64,
    pub misses: AtomicU64,
    pub evictions: AtomicU64,
}

#[derive(Debug, Clone)]
pub enum Slot {
    Present(Arc<Entry>),
    /// The entry does not exist, as of this revision.
    Absent {
        revision: u64,
    },
}

impl Slot {
    fn bytes(&self, address: &Address) -> usize {
        let names = address.namespace.as_str().len() + address.key.as_str().len();
        let entry = match self {
            Slot::Absent { .. } => 0,
            Slot::Present(entry) => entry.size(),
        };
        SLOT_OVERHEAD_BYTES + names + entry
    }
}

/// Allows a read to fill a slot after a miss. Any change to the shard invalidates the ticket.
#[derive(Debug)]
pub struct Ticket {
    shard: usize,
    sequence: u64,
}

type Slots = ByteLru<Address, Slot>;

struct Shard {
    slots: Slots,
    sequence: u64,
}

pub struct Cache {
    shards: Vec<Mutex<Shard>>,
    hasher: RandomState,
    bytes_max: usize,
    entries: AtomicUsize,
    bytes: AtomicUsize,
    resolved_items: AtomicUsize,
    resolved_bytes: AtomicUsize,
    counters: Arc<Counters>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CacheSize {
    /// Number of entries, including cached misses and resolved namespaces.
    pub entries: usize,
    pub bytes: usize,
    pub bytes_max: usize,
}

impl Cache {
    pub fn new(bytes_max: usize, counters: Arc<Counters>) -> Self {
        Cache {
            shards: (0..SHARDS)
                .map(|_| Mutex::new(Shard { slots: Slots::new(), sequence: 0 }))
                .collect(),
            hasher: RandomState::new(),
            bytes_max,
            entries: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            resolved_items: AtomicUsize::new(0),
            resolved_bytes: AtomicUsize::new(0),
            counters,
        }
    }

    pub fn lookup(&self, address: &Address) -> Option<Slot> {
        let hit = self.shards[self.index(address)].lock().slots.get(address).cloned();
        self.count(hit.is_some());
        hit
    }

    pub fn count(&self, is_hit: bool) {
        let counter = if is_hit { &self.counters.hits } else { &self.counters.misses };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a ticket for filling the slot of `address`, whether or not it is cached.
    pub fn ticket(&self, address: &Address) -> Ticket {
        let shard = self.index(address);
        Ticket { shard, sequence: self.shards[shard].lock().sequence }
    }

    /// Records the size and the evictions of the resolved namespaces, and evicts entries to make
    /// room for them.
    pub fn set_resolved(&self, items: usize, bytes: usize, mut evictions: u64) {
        self.resolved_items.store(items, Ordering::Relaxed);
        self.resolved_bytes.store(bytes, Ordering::Relaxed);
        for shard in &self.shards {
            evictions +=
                self.change(&mut shard.lock(), |slots| slots.shrink(self.shard_bytes_max()));
        }
        self.counters.evictions.fetch_add(evictions, Ordering::Relaxed);
    }

    fn shard_bytes_max(&self) -> usize {
        self.bytes_max.saturating_sub(self.resolved_bytes.load(Ordering::Relaxed)) / SHARDS
    }

    /// Looks up an address without counting a read or updating the LRU order.
    pub fn peek(&self, address: &Address) -> Option<Slot> {
        self.shards[self.index(address)].lock().slots.peek(address).cloned()
    }

    pub fn fill(&self, ticket: &Ticket, address: Address, slot: Slot) {
        let mut shard = self.shards[ticket.shard].lock();
        if shard.sequence == ticket.sequence {
            self.store(&mut shard, address, slot);
        }
    }

    pub fn applied(&self, changes: &[Change]) {
        for change in changes {
            let entry = &change.entry;
            let slot = if entry.deleted() {
                Slot::Absent { revision: entry.revision }
            } else {
                Slot::Present(Arc::clone(entry))
            };
            let mut shard = self.shards[self.index(&entry.address)].lock();
            shard.sequence += 1;
            self.store(&mut shard, entry.address.clone(), slot);
        }
    }

    fn store(&self, shard: &mut Shard, address: Address, slot: Slot) {
        let (bytes, bytes_max) = (slot.bytes(&address), self.shard_bytes_max());
        let evictions = self.change(shard, |slots| slots.insert(address, slot, bytes, bytes_max));
        self.counters.evictions.fetch_add(evictions, Ordering::Relaxed);
    }

    /// Clears the cache and invalidates all tickets. Called when the entire state is replaced.
    pub fn reset(&self) {
        for shard in &self.shards {
            let mut shard = shard.lock();
            self.change(&mut shard, |slots| *slots = Slots::new());
            shard.sequence += 1;
        }
    }

    /// Returns the cache size. This takes no lock, so the result is approximate during concurrent
    /// updates.
    pub fn size(&self) -> CacheSize {
        let load = |count: &AtomicUsize| count.load(Ordering::Relaxed);
        CacheSize {
            entries: load(&self.entries) + load(&self.resolved_items),
            bytes: load(&self.bytes) + load(&self.resolved_bytes),
            bytes_max: self.bytes_max,
        }
    }

    fn change<T>(&self, shard: &mut Shard, change: impl FnOnce(&mut Slots) -> T) -> T {
        let (entries, bytes) = (shard.slots.len(), shard.slots.bytes());
        let result = change(&mut shard.slots);
        // The delta may be negative, which wrapping arithmetic handles correctly.
        let add = |total: &AtomicUsize, now: usize, before: usize| {
            total.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
        };
        add(&self.entries, shard.slots.len(), entries);
        add(&self.bytes, shard.slots.bytes(), bytes);
        result
    }

    fn index(&self, address: &Address) -> usize {
        (self.hasher.hash_one(address) % SHARDS as u64) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::change;

    fn address(key: &str) -> Address {
        Address::parse("app", key, "base").unwrap()
    }

    fn set(key: &str, revision: u64) -> Change {
        change(revision, "app", key, Some("1"))
    }

    fn delete(key: &str, revision: u64) -> Change {
        change(revision, "app", key, None)
    }

    fn cache(bytes: usize) -> Cache {
        Cache::new(bytes, Arc::default())
    }

    fn miss(cache: &Cache, key: &str) -> Ticket {
        assert!(cache.lookup(&address(key)).is_none(), "unexpected hit for {key}");
        cache.ticket(&address(key))
    }

    fn revision(cache: &Cache, key: &str) -> u64 {
        match cache.lookup(&address(key)) {
            Some(Slot::Present(entry)) => entry.revision,
            other => panic!("not present: {other:?}"),
        }
    }

    #[test]
    fn applied_entries_are_cached() {
        let cache = cache(1 << 20);
        cache.applied(&[set("a", 1)]);
        assert_eq!(revision(&cache, "a"), 1);
        cache.applied(&[set("a", 2)]);
        assert_eq!(revision(&cache, "a"), 2);
    }

    #[test]
    fn deletes_are_cached() {
        let cache = cache(1 << 20);
        cache.applied(&[set("a", 1)]);
        cache.applied(&[delete("a", 2)]);
        assert!(matches!(cache.lookup(&address("a")), Some(Slot::Absent { revision: 2 })));
    }

    #[test]
    fn peek_does_not_count_as_a_read() {
        let cache = cache(1 << 20);
        cache.applied(&[set("a", 1), delete("b", 2)]);
        assert!(matches!(cache.peek(&address("a")), Some(Slot::Present(_))));
        assert!(matches!(cache.peek(&address("b")), Some(Slot::Absent { revision: 2 })));
        assert!(cache.peek(&address("c")).is_none());
        let counters = [&cache.counters.hits, &cache.counters.misses];
        assert_eq!(counters.map(|count| count.load(Ordering::Relaxed)), [0, 0]);
    }

    #[test]
    fn fills_miss() {
        let cache = cache(1 << 20);
        let ticket = miss(&cache, "a");
        cache.fill(&ticket, address("a"), Slot::Present(set("a", 1).entry));
        assert_eq!(revision(&cache, "a"), 1);
    }

    #[test]
    fn slow_read_does_not_overwrite_newer_change() {
        let cache = cache(1 << 20);
        let ticket = miss(&cache, "a");
        cache.applied(&[set("a", 2)]);
        cache.fill(&ticket, address("a"), Slot::Present(set("a", 1).entry));
        assert_eq!(revision(&cache, "a"), 2);
    }

    #[test]
    fn slow_read_does_not_restore_evicted_entry() {
        // Each shard fits one slot, so the new entry can be evicted before the slow read completes.
        let cache = cache(SHARDS * (2 * SLOT_OVERHEAD_BYTES + size_of::<Entry>()));
        let ticket = miss(&cache, "a");
        cache.applied(&[set("a", 2)]);
        let shard = cache.index(&address("a"));
        let neighbor =
            (0..).map(|n| format!("n{n}")).find(|key| cache.index(&address(key)) == shard).unwrap();
        cache.applied(&[set(&neighbor, 3)]);
        cache.fill(&ticket, address("a"), Slot::Present(set("a", 1).entry));
        miss(&cache, "a");
    }

    #[test]
    fn reset_clears_cache_and_invalidates_tickets() {
        let cache = cache(1 << 20);
        cache.applied(&[set("a", 1)]);
        let ticket = miss(&cache, "b");
        cache.reset();
        miss(&cache, "a");
        cache.fill(&ticket, address("b"), Slot::Absent { revision: 1 });
        miss(&cache, "b");
        assert_eq!(cache.size().bytes, 0);
    }

    #[test]
    fn hits_misses_and_evictions_are_counted() {
        let cache = cache(SHARDS * (2 * SLOT_OVERHEAD_BYTES + size_of::<Entry>()));
        miss(&cache, "a");
        cache.applied(&[set("a", 1)]);
        revision(&cache, "a");
        revision(&cache, "a");
        for n in 0..4 * SHARDS {
            cache.applied(&[set(&format!("n{n}"), 2)]);
        }
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let Counters { hits, misses, evictions } = cache.counters.as_ref();
        assert_eq!((load(hits), load(misses)), (2, 1));
        assert_eq!(load(evictions) as usize, 1 + 4 * SHARDS - cache.size().entries);
    }

    #[test]
    fn stays_within_size_limit() {
        let bytes_max = 256 << 10;
        let cache = cache(bytes_max);
        for n in 0..2_000u64 {
            let text = format!("\"{}\"", "x".repeat((n as usize * 37) % 4_000));
            let change = change(n + 1, "app", &format!("k{}", n % 700), Some(&text));
            cache.applied(&[change]);
            assert!(cache.size().bytes <= bytes_max, "{} bytes after {n}", cache.size().bytes);
        }
        assert!(cache.size().bytes > bytes_max / 2, "cache should be at least half full");
    }

    #[test]
    fn skips_oversized_entry() {
        let cache = cache(SHARDS * 2_048);
        cache.applied(&[set("a", 1)]);
        let large = format!("\"{}\"", "x".repeat(4_096));
        cache.applied(&[change(2, "app", "a", Some(&large))]);
        miss(&cache, "a");
        assert_eq!(cache.size().bytes, 0);
    }
}
