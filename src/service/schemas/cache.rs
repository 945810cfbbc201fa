//! Caches compiled schemas, within a limit on their memory.

use std::num::NonZeroUsize;
use std::sync::Arc;

use llm_config_schema::{COMPILED_BYTES_MAX, Contract};
use lru::LruCache;

/// Cache limits: the number of schemas and their total compiled size.
pub(super) const CACHED_MAX: NonZeroUsize = NonZeroUsize::new(1_000).unwrap();
const CACHED_BYTES_MAX: usize = 128 << 20;
/// A schema grows as its regexes fill their caches. At this size, it is compiled again.
const GROWN_BYTES_MAX: usize = 2 * COMPILED_BYTES_MAX;

/// A compiled schema, or the reason that it was rejected. Rejections are cached too, because it can
/// take a while to reach a limit.
pub(super) type Compiled = Result<Arc<Contract>, String>;

#[derive(Debug)]
pub(super) struct Cache {
    /// Keyed by source text, so that tenants with the same schema share one compiled copy.
    entries: LruCache<Box<str>, Entry>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    compiled: Compiled,
    /// The size that is included in [`Cache::bytes`].
    bytes: usize,
}

impl Default for Cache {
    fn default() -> Self {
        Self { entries: LruCache::new(CACHED_MAX), bytes: 0 }
    }
}

impl Cache {
    pub(super) fn get(&mut self, source: &str) -> Option<Compiled> {
        self.entries.get(source).map(|entry| entry.compiled.clone())
    }

    pub(super) fn insert(&mut self, source: Box<str>, compiled: Compiled) {
        let bytes =
            source.len() + compiled.as_ref().map_or_else(String::len, |it| it.memory_bytes());
        if bytes > GROWN_BYTES_MAX {
            return;
        }
        self.bytes += bytes;
        if let Some((_, evicted)) = self.entries.push(source, Entry { compiled, bytes }) {
            self.bytes -= evicted.bytes;
        }
        while self.bytes > CACHED_BYTES_MAX
            && let Some((_, evicted)) = self.entries.pop_lru()
        {
            self.bytes -= evicted.bytes;
        }
    }

    /// Updates the size of a schema that has validated a value.
    pub(super) fn resize(&mut self, source: &str) {
        if let Some((source, entry)) = self.entries.pop_entry(source) {
            self.bytes -= entry.bytes;
            self.insert(source, entry.compiled);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn add(cache: &mut Cache, source: &str) -> Arc<Contract> {
        let contract = Arc::new(Contract::read(source.as_bytes()).unwrap());
        cache.insert(source.into(), Ok(Arc::clone(&contract)));
        contract
    }

    #[test]
    fn counts_compiled_size() {
        let mut cache = Cache::default();
        // Each location repeats the long name.
        let source = |number: usize| {
            let name = number.to_string().repeat(10_000);
            json!({"properties": {name: {"allOf": vec![true; 500]}}}).to_string()
        };
        for number in 0..10 {
            add(&mut cache, &source(number));
        }
        assert!(cache.get(&source(0)).is_none() && cache.get(&source(9)).is_some());
        assert!(cache.bytes <= CACHED_BYTES_MAX);
        assert_eq!(cache.bytes, cache.entries.iter().map(|(_, entry)| entry.bytes).sum::<usize>());
    }

    #[test]
    fn evicts_a_schema_whose_regexes_have_grown() {
        let mut cache = Cache::default();
        let source = r#"{"pattern": "x[ab]{20}a[ab]*$"}"#;
        let contract = add(&mut cache, source);
        let value = json!("a".repeat(20_000));
        let mut validate = || {
            assert_eq!(contract.violations(&value).len(), 1);
            cache.resize(source);
            cache.bytes
        };
        assert!(validate() > 1 << 20);
        assert!((0..100).any(|_| validate() == 0));
        assert!(cache.get(source).is_none());
    }
}
