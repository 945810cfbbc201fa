//! Tracks which keys have a JSON Schema, and caches compiled schemas. The `llm-config-schema` crate
//! performs the validation.

mod advice;
mod cache;
pub(crate) mod check;
pub(crate) mod manage;
pub(crate) mod references;
pub(crate) mod requests;
mod routes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use llm_config_domain::{Key, Namespace, Reader, Schema, StoreError, schemas};
use llm_config_replica::Op;
use lru::LruCache;
use parking_lot::{Mutex, RwLock};
use serde_json::Value;

pub use advice::BuiltInSchema;
pub use llm_config_schema::{Contract, Element, Ids, Name, VIOLATIONS_MAX, below, too_costly};
pub use routes::Routes;

use crate::error::Violation;
use cache::{CACHED_MAX, Cache};

#[derive(Debug, Default)]
struct Index {
    all: BTreeSet<(Namespace, Key)>,
    /// The schemas that use entry references.
    referencing: HashMap<Namespace, BTreeSet<Key>>,
}

impl Index {
    fn load(state: &dyn Reader) -> Result<Self, StoreError> {
        let mut index = Self::default();
        schemas::for_each(state, |schema| index.insert(schema))?;
        Ok(index)
    }

    fn update(&mut self, state: &dyn Reader, changed: &[Op]) -> Result<(), StoreError> {
        for name in changed.iter().filter_map(|op| schemas::stored_at(op.key())) {
            self.all.remove(&name);
            let (namespace, key) = name;
            if let Some(keys) = self.referencing.get_mut(&namespace)
                && keys.remove(&key)
                && keys.is_empty()
            {
                self.referencing.remove(&namespace);
            }
            if let Some(schema) = schemas::get(state, &namespace, &key)? {
                self.insert(schema);
            }
        }
        Ok(())
    }

    fn insert(&mut self, Schema { namespace, key, schema, .. }: Schema) {
        if schema.as_str().contains("\"x-entry\"") {
            self.referencing.entry(namespace.clone()).or_default().insert(key.clone());
        }
        self.all.insert((namespace, key));
    }
}

/// An index of the schemas on this node, and a cache of compiled schemas.
#[derive(Debug)]
pub struct Schemas {
    /// The index, or the error from the last attempt to load it.
    index: RwLock<Result<Index, StoreError>>,
    /// The latest schema version in the index, or `None` if the index must be rebuilt.
    indexed_version: Mutex<Option<u64>>,
    generation: AtomicU64,
    cache: Mutex<Cache>,
    /// Whether each schema version allows fractions. Reads need this, and must not compile a schema.
    fractions: Mutex<LruCache<u64, bool>>,
}

impl Default for Schemas {
    fn default() -> Self {
        Self {
            index: RwLock::new(Ok(Index::default())),
            indexed_version: Mutex::new(None),
            generation: AtomicU64::new(0),
            cache: Mutex::default(),
            fractions: Mutex::new(LruCache::new(CACHED_MAX)),
        }
    }
}

impl Schemas {
    /// Updates the index for the `changed` records, or rebuilds it if `changed` is `None`.
    pub fn reload(&self, state: &dyn Reader, changed: Option<&[Op]>) {
        let mut indexed_version = self.indexed_version.lock();
        let result = schemas::latest_version(state).and_then(|version| {
            match (*indexed_version, changed) {
                // At startup, log replay can run ahead of the view that the service passes.
                (Some(indexed), _) if indexed >= version => return Ok(indexed),
                (Some(_), Some(changed)) => {
                    if let Ok(index) = &mut *self.index.write() {
                        index.update(state, changed)?;
                    }
                }
                _ => {
                    let index = Index::load(state)?;
                    *self.index.write() = Ok(index);
                }
            }
            self.generation.fetch_add(1, Ordering::SeqCst);
            Ok(version)
        });
        *indexed_version = result.map_err(|error| *self.index.write() = Err(error)).ok();
    }

    /// Returns a counter that increases after each change to the index. It never waits for a reload.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    /// Returns whether a schema may apply to this key.
    pub fn may_govern(&self, namespace: &Namespace, key: &Key) -> Result<bool, StoreError> {
        let index = self.index.read();
        let index = index.as_ref().map_err(StoreError::clone)?;
        let has_schema = |key: Key| {
            namespace.schema_scopes().any(|scope| index.all.contains(&(scope, key.clone())))
        };
        Ok(!index.all.is_empty()
            && (has_schema(key.clone()) || schemas::shared_key(key).is_some_and(has_schema)))
    }

    /// Returns the keys of a scope's schemas that use entry references.
    pub fn naming(&self, namespace: &Namespace) -> Result<Vec<Key>, StoreError> {
        let index = self.index.read();
        let index = index.as_ref().map_err(StoreError::clone)?;
        Ok(index.referencing.get(namespace).into_iter().flatten().cloned().collect())
    }

    /// Returns the compiled schema, compiling and caching it on first use, which blocks the thread.
    /// A schema that an older release stored can fail, because it may be past a limit.
    pub fn contract(&self, schema: &Schema) -> Result<Arc<Contract>, String> {
        let source = schema.schema.as_str();
        if let Some(compiled) = self.cache.lock().get(source) {
            return compiled;
        }
        let compiled = Contract::read(source.as_bytes()).map(Arc::new);
        self.cache.lock().insert(source.into(), compiled.clone());
        compiled
    }

    /// Returns the compiled schema if it is cached, and can validate `value` quickly enough for an
    /// async runtime thread.
    fn inline_contract(&self, schema: &Schema, value: &Value) -> Option<Arc<Contract>> {
        let contract = self.cache.lock().get(schema.schema.as_str())?.ok()?;
        contract.can_run_inline(value).then_some(contract)
    }

    /// Validates a value with the compiled form of `schema`, and accounts for its growth.
    fn judge(
        &self,
        schema: &Schema,
        contract: &Contract,
        value: &Value,
    ) -> (Vec<Violation>, Vec<Name>) {
        let result = contract.judge(value);
        self.cache.lock().resize(schema.schema.as_str());
        result
    }

    /// Returns whether a schema allows non-integer numbers.
    pub(crate) fn takes_fractions(&self, schema: &Schema) -> bool {
        if let Some(takes_fractions) = self.fractions.lock().get(&schema.version) {
            return *takes_fractions;
        }
        let takes_fractions = llm_config_schema::takes_fractions(schema.schema.as_bytes());
        self.fractions.lock().put(schema.version, takes_fractions);
        takes_fractions
    }
}

/// Explains why a stored schema that fails to compile rejects a write.
fn unusable(schema: &Schema, reason: &str) -> String {
    let Schema { namespace, key, .. } = schema;
    format!(
        "the schema for {key} in {namespace} can't be used, so replace it with `llm-config schema put`, \
         or remove it with `llm-config schema delete`: {reason}"
    )
}

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing {
    use super::Contract;

    /// The input is a schema and a value, separated by a zero byte. Any accepted schema must be
    /// able to validate any value within the limits, and errors must be short.
    pub fn schema(data: &[u8]) {
        let mut parts = data.splitn(2, |byte| *byte == 0);
        let (Some(schema), value) = (parts.next(), parts.next().unwrap_or(b"null")) else { return };
        // Apply the same limits as the state machine.
        let parse = |text: &[u8]| llm_config_domain::JsonValue::parse(text).ok();
        let (Some(schema), Some(value)) = (parse(schema), parse(value)) else { return };
        if schema.as_bytes().len() > llm_config_domain::limits::SCHEMA_BYTES_MAX {
            return;
        }
        let contract = match Contract::read(schema.as_bytes()) {
            Ok(contract) => contract,
            Err(reason) => return assert!(reason.len() <= 1024, "{} bytes", reason.len()),
        };
        for violation in contract.violations(&value.to_json()) {
            assert!(violation.path.len() + violation.message.len() < 600);
        }
    }
}
