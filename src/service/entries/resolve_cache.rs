//! Keeps the values and the encoded responses of recently resolved namespaces.
//!
//! An item is valid for one [generation](super::summaries) of its scope. Secrets stay encrypted.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::resolve::Resolution;
use super::summaries::Scope;
use crate::cache::Cache;
use crate::util::byte_lru::ByteLru;

/// The estimated size of an item's scope and bookkeeping.
const ITEM_BYTES: usize = 512;

struct Item {
    resolution: Resolution,
    /// The responses, by encoding.
    bodies: Vec<(String, Bytes)>,
}

impl Item {
    fn bytes(&self) -> usize {
        let bodies = self.bodies.iter().map(|(_, body)| body.len()).sum::<usize>();
        ITEM_BYTES + self.resolution.bytes + self.resolution.summary.bytes() + bodies
    }

    fn has_content_of(&self, resolution: &Resolution) -> bool {
        self.resolution.summary.digest == resolution.summary.digest
    }

    fn body(&self, encoding: &str) -> Option<Bytes> {
        self.bodies.iter().find(|(name, _)| name == encoding).map(|(_, body)| body.clone())
    }
}

pub(crate) struct ResolveCache {
    items: Mutex<ByteLru<Scope, Item>>,
    /// The entry cache, which gives up to half of its memory to this cache.
    entries: Arc<Cache>,
}

impl ResolveCache {
    pub(crate) fn new(entries: Arc<Cache>) -> Self {
        Self { items: Mutex::new(ByteLru::new()), entries }
    }

    pub(super) fn values(&self, scope: &Scope, generation: u64) -> Option<Resolution> {
        let mut items = self.items.lock();
        let resolution = &items.get(scope)?.resolution;
        (resolution.summary.generation == generation).then(|| resolution.clone())
    }

    pub(super) fn body(&self, resolution: &Resolution, encoding: &str) -> Option<Bytes> {
        let items = self.items.lock();
        let item = items.peek(resolution.scope.as_ref()?)?;
        item.body(encoding).filter(|_| item.has_content_of(resolution))
    }

    pub(super) fn insert_values(&self, resolution: &Resolution) {
        let generation = resolution.summary.generation;
        self.update(resolution, |old| match old {
            Some(newer) if newer.resolution.summary.generation > generation => Some(newer),
            _ => Some(Item { resolution: resolution.clone(), bodies: Vec::new() }),
        });
    }

    /// Adds a response to the cached values, unless it contains revealed secrets or doesn't fit.
    pub(super) fn insert_body(&self, resolution: &Resolution, encoding: String, body: Bytes) {
        self.update(resolution, |item| {
            let mut item = item?;
            if resolution.summary.secrets.is_empty()
                && item.has_content_of(resolution)
                && item.body(&encoding).is_none()
                && item.bytes() + body.len() <= self.bytes_max()
            {
                item.bodies.push((encoding, body));
            }
            Some(item)
        });
    }

    pub(crate) fn clear(&self) {
        let mut items = self.items.lock();
        *items = ByteLru::new();
        self.entries.set_resolved(0, 0, 0);
    }

    fn bytes_max(&self) -> usize {
        self.entries.size().bytes_max / 2
    }

    /// Replaces the item for the resolution's scope, and evicts other items to make room.
    fn update(&self, resolution: &Resolution, change: impl FnOnce(Option<Item>) -> Option<Item>) {
        let Some(scope) = &resolution.scope else { return };
        let mut items = self.items.lock();
        let Some(item) = change(items.remove(scope)) else { return };
        let (bytes, bytes_max) = (item.bytes(), self.bytes_max());
        // An oversized item counts as an eviction, to show operators that the cache is too small.
        let evictions =
            items.insert(scope.clone(), item, bytes, bytes_max) + u64::from(bytes > bytes_max);
        self.entries.set_resolved(items.len(), items.bytes(), evictions);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use llm_config_domain::{Address, Environment, Layers, Sealed};

    use super::*;
    use crate::cache::Counters;
    use crate::entries::summaries::Summary;
    use crate::testing::change;

    const CACHE_BYTES: usize = 1 << 20;

    fn cache() -> ResolveCache {
        ResolveCache::new(Arc::new(Cache::new(CACHE_BYTES, Arc::default())))
    }

    fn scope(namespace: &str) -> Scope {
        let (layers, environment) = (Layers::parse(namespace).unwrap(), Environment::Base);
        Scope { layers, environment, reveal: false, lists_overridden: false }
    }

    fn resolution(namespace: &str, generation: u64, bytes: usize) -> Resolution {
        let summary = Summary {
            generation,
            revision: generation,
            digest: generation.to_string(),
            secrets: Vec::new(),
            rollouts: 0,
            flags: None.into(),
        };
        Resolution {
            values: Arc::default(),
            overridden: None,
            bytes,
            scope: Some(scope(namespace)),
            summary: Arc::new(summary),
            reservation: None,
        }
    }

    #[test]
    fn slow_request_does_not_replace_newer_content() {
        let (cache, [old, new]) = (cache(), [1, 2].map(|number| resolution("app", number, 10)));
        cache.insert_values(&new);
        cache.insert_values(&old);
        cache.insert_body(&old, "json".into(), "old".into());
        assert_eq!(cache.body(&new, "json"), None);
        cache.insert_body(&new, "json".into(), "new".into());
        assert_eq!(cache.body(&new, "json").unwrap(), "new");
        assert_eq!((cache.body(&old, "json"), cache.body(&new, "grpc")), (None, None));
        let is_cached = |generation| cache.values(&scope("app"), generation).is_some();
        assert_eq!([1, 2, 3].map(is_cached), [false, true, false]);
    }

    #[test]
    fn never_keeps_revealed_secrets() {
        let (cache, mut revealed) = (cache(), resolution("app", 1, 10));
        let secret = (Address::parse("app", "key", "base").unwrap(), Sealed::default());
        Arc::get_mut(&mut revealed.summary).unwrap().secrets.push(secret);
        cache.insert_values(&revealed);
        cache.insert_body(&revealed, "json".into(), "plaintext".into());
        assert_eq!(cache.body(&revealed, "json"), None);
    }

    #[test]
    fn counts_oversized_namespace_as_eviction() {
        let counters = Arc::new(Counters::default());
        let cache = ResolveCache::new(Arc::new(Cache::new(CACHE_BYTES, Arc::clone(&counters))));
        cache.insert_values(&resolution("app", 1, CACHE_BYTES / 2));
        assert_eq!(
            (counters.evictions.load(Ordering::Relaxed), cache.entries.size().bytes),
            (1, 0)
        );
    }

    #[test]
    fn shares_one_limit_with_the_entries() {
        let (cache, value) = (cache(), format!("{:?}", "x".repeat(1_000)));
        for number in 0..1_000 {
            cache.entries.applied(&[change(number, "app", &format!("k{number}"), Some(&value))]);
        }
        for number in 0..20 {
            let resolution = resolution(&format!("app-{number}"), 1, 50_000);
            cache.insert_values(&resolution);
            cache.insert_body(&resolution, "json".into(), vec![0; 50_000].into());
            let bytes = cache.entries.size().bytes;
            assert!((CACHE_BYTES * 9 / 10..=CACHE_BYTES).contains(&bytes), "{number}: {bytes}");
        }
        cache.insert_values(&resolution("too-large", 1, CACHE_BYTES / 2));
        let is_cached = |namespace| cache.values(&scope(namespace), 1).is_some();
        assert_eq!(["app-0", "app-19", "too-large"].map(is_cached), [false, true, false]);
    }
}
