//! Storage for the JSON Schemas that constrain entry values.
//!
//! Schema validation is slow and its behavior depends on a library, so it does not run in `apply`.
//! Instead, the node that receives a request validates each value and records the schema version in
//! the command. `apply` only checks that this version is still current, which is deterministic.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::command::{DeleteSchema, PutSchema, Schema};
use crate::feature::Feature;
use crate::keys;
use crate::limits;
use crate::meta::Meta;
use crate::names::{Key, Namespace};
use crate::outcome::{Outcome, Rejection};
use crate::overlay::Overlay;
use crate::query::{Page, QueryResult};
use crate::record::Record as _;
use crate::replay;
use crate::store::{Order, Reader, StoreError};
use crate::wire;

pub(crate) fn put<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    actor: &str,
    put: &PutSchema,
) -> QueryResult<Outcome> {
    let existing = get(store, &put.namespace, &put.key)?;
    let current_version = existing.as_ref().map_or(0, |schema| schema.version);
    Rejection::check_version(current_version, put.expected_version)?;
    let is_new = existing.is_none();
    if is_new {
        let limit = if meta.supports(Feature::LargeTables) {
            limits::SCHEMAS_MAX
        } else {
            replay::SCHEMA_LIMIT
        };
        Rejection::check_capacity("number of schemas", meta.schemas, limit)?;
        meta.schemas += 1;
    }
    meta.schemas_version += 1;
    let version = meta.schemas_version;
    let (now_ms, actor) = (meta.last_time_ms, actor.to_owned());
    let (created_at_ms, created_by) = match existing {
        Some(existing) => (existing.created_at_ms, existing.created_by),
        None => (now_ms, actor.clone()),
    };
    let schema = Schema {
        namespace: put.namespace.clone(),
        key: put.key.clone(),
        schema: put.schema.clone(),
        // Schemas created before format 3 only apply to their exact key.
        shared: meta.supports(Feature::WildcardSchemas) && is_shared(&put.key),
        version,
        created_at_ms,
        created_by,
        updated_at_ms: now_ms,
        updated_by: actor,
        comment: put.comment.clone(),
    };
    let key = keys::schema(&put.namespace, put.key.as_str());
    store.put(key, wire::Schema::from(&schema).to_bytes());
    Ok(Outcome::SchemaPut { version, created: is_new })
}

pub(crate) fn delete<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    delete: &DeleteSchema,
) -> QueryResult<Outcome> {
    let existing = get(store, &delete.namespace, &delete.key)?.ok_or(Rejection::NotFound)?;
    Rejection::check_version(existing.version, delete.expected_version)?;
    store.delete(keys::schema(&delete.namespace, delete.key.as_str()));
    meta.schemas = meta.schemas.saturating_sub(1);
    // Versions are never reused.
    meta.schemas_version += 1;
    Ok(Outcome::SchemaDeleted { version: existing.version })
}

/// Returns the schema stored under exactly this key.
pub fn get<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
    key: &Key,
) -> Result<Option<Schema>, StoreError> {
    reader.get(&keys::schema(namespace, key.as_str()))?.map(wire::Schema::read).transpose()
}

/// Returns the wildcard schema key for the first segment of `key`. For example, both `model/chat`
/// and `model/*` map to `model/*`.
pub fn shared_key(key: &Key) -> Option<Key> {
    let (segment, _) = key.as_str().split_once('/')?;
    Key::parse(&format!("{segment}/*")).ok()
}

/// Returns whether `key` is a wildcard, whose schema applies to all keys with the same first
/// segment.
pub fn is_shared(key: &Key) -> bool {
    shared_key(key).as_ref() == Some(key)
}

/// Returns the schema that applies to `key`. The nearest scope wins, and within a scope an exact key
/// wins over a wildcard.
pub fn governing<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
    key: &Key,
) -> Result<Option<Schema>, StoreError> {
    for scope in namespace.schema_scopes() {
        let exact = get(reader, &scope, key)?;
        let found = match shared_key(key) {
            Some(shared) if exact.is_none() => {
                get(reader, &scope, &shared)?.filter(|schema| schema.shared)
            }
            _ => exact,
        };
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Returns one page of a namespace's schemas, sorted by key.
pub fn list<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
    prefix: &str,
    after: Option<&Key>,
    limit: usize,
) -> Result<Page<Schema>, StoreError> {
    let (from, to) = keys::schema_range(namespace, prefix, after);
    let mut page = Page::empty();
    reader.scan(&from, &to, Order::Ascending, &mut |_, value| {
        page.add(limit, || wire::Schema::read(Bytes::copy_from_slice(value)))
    })?;
    Ok(page)
}

/// Returns a counter that increases whenever a schema is written or deleted.
pub fn latest_version<R: Reader + ?Sized>(reader: &R) -> Result<u64, StoreError> {
    Ok(Meta::from_record(reader.get(&keys::meta())?)?.schemas_version)
}

/// Visits every schema in namespace and key order. Schemas are loaded one at a time to limit memory
/// usage.
pub fn for_each<R: Reader + ?Sized>(
    reader: &R,
    mut visit: impl FnMut(Schema),
) -> Result<(), StoreError> {
    let (from, to) = keys::all(keys::SCHEMAS);
    reader.scan(&from, &to, Order::Ascending, &mut |_, value| {
        visit(wire::Schema::read(Bytes::copy_from_slice(value))?);
        Ok(ControlFlow::Continue(()))
    })
}

/// Returns the namespace and key of the schema at a storage key, or `None` for any other record.
pub fn stored_at(storage_key: &[u8]) -> Option<(Namespace, Key)> {
    let name = str::from_utf8(storage_key.strip_prefix(&[keys::SCHEMAS])?).ok()?;
    let (namespace, key) = name.split_once('\0')?;
    Some((Namespace::parse_schema_scope(namespace).ok()?, Key::parse(key).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{JsonValue, MemoryStore};

    #[test]
    fn limit_rises_with_format_6() {
        let request = PutSchema {
            namespace: Namespace::parse("app").unwrap(),
            key: Key::parse("k").unwrap(),
            schema: JsonValue::parse(b"true").unwrap(),
            expected_version: None,
            comment: String::new(),
        };
        for (active_format, limit) in [(5, 10_000), (6, 100_000)] {
            let accepts = |schemas| {
                let mut meta = Meta { active_format, schemas, ..Meta::from_record(None).unwrap() };
                put(&mut Overlay::new(&MemoryStore::default()), &mut meta, "ada", &request).is_ok()
            };
            assert!(accepts(limit - 1) && !accepts(limit), "format {active_format}");
        }
    }
}
