//! Data key rotation: adding, rewrapping and deleting keys, and re-encrypting secrets.

use crate::command::Reseal;
use crate::feature::Feature;
use crate::key_ring::{check_key, data_key, latest, link, sealed_with, unlink};
use crate::keys;
use crate::limits;
use crate::meta::Meta;
use crate::outcome::{Outcome, Rejection};
use crate::query::QueryResult;
use crate::record::{Record as _, Version};
use crate::sealed::{DataKey, KeyRotation};
use crate::store::Reader;
use crate::writer::Writer;

/// Starts a rotation, unless its generation has already started.
pub(crate) fn start(meta: &mut Meta, rotation: &KeyRotation) -> Outcome {
    if rotation.generation > meta.key_rotation.generation {
        meta.key_rotation = KeyRotation { started_at_ms: meta.last_time_ms, ..rotation.clone() };
        meta.keys_revision += 1;
    }
    Outcome::Done
}

/// Adds an owner's next data key. Fails if another node added that version first, in which case the
/// caller should use the existing key.
pub(crate) fn add<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    key: &DataKey,
) -> QueryResult<Outcome> {
    let latest = latest(&*writer.store, &key.owner)?.map_or(0, |newest| newest.version);
    if latest.checked_add(1) != Some(key.version) {
        return Err(Rejection::KeyVersion { latest }.into());
    }
    // A full key ring must still be rotatable, and the old key is deleted only after re-encryption.
    let is_replacement = latest > 0 && writer.meta.supports(Feature::KeyRotation);
    let limit = limits::DATA_KEYS_MAX * if is_replacement { 2 } else { 1 };
    Rejection::check_capacity("number of data keys", writer.meta.data_keys, limit)?;
    let generation = writer.meta.key_rotation.generation;
    let key = DataKey { created_at_ms: writer.meta.last_time_ms, generation, ..key.clone() };
    writer.store.put(keys::data_key(&key.owner, key.version), key.to_bytes());
    writer.meta.data_keys += 1;
    writer.meta.keys_revision += 1;
    Ok(Outcome::Done)
}

/// Replaces data keys with copies wrapped by a different master key. Skips keys that no longer
/// exist.
pub(crate) fn rewrap<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    rewrapped: &[DataKey],
) -> QueryResult<Outcome> {
    for key in rewrapped {
        if let Some(existing) = data_key(&*writer.store, &key.owner, key.version)? {
            let DataKey { created_at_ms, generation, .. } = existing;
            let key = DataKey { created_at_ms, generation, ..key.clone() };
            writer.store.put(keys::data_key(&key.owner, key.version), key.to_bytes());
        }
    }
    writer.meta.keys_revision += 1;
    Ok(Outcome::Done)
}

/// Replaces secrets with copies encrypted with a different data key. Skips versions that have been
/// removed or no longer use the old key.
pub(crate) fn reseal<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    reseal: &Reseal,
) -> QueryResult<Outcome> {
    let address = &reseal.address;
    for resealed in &reseal.versions {
        let storage_key = keys::version(address, resealed.version);
        let Some(bytes) = writer.store.get(&storage_key)? else { continue };
        let mut record = Version::from_bytes(bytes)?;
        let matches = record.key_version() == Some(reseal.from_key_version)
            && resealed.sealed.version == resealed.version;
        if !matches {
            continue;
        }
        check_key(&*writer.store, address, &resealed.sealed)?;
        record.reseal(&resealed.sealed);
        writer.store.put(storage_key, record.to_bytes());
        unlink(writer.store, address, reseal.from_key_version, resealed.version);
        link(writer.store, address, &resealed.sealed);
    }
    Ok(Outcome::Done)
}

/// Deletes a data key. Fails if it is the owner's latest key or still encrypts a secret.
pub(crate) fn drop_key<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    owner: &str,
    version: u32,
) -> QueryResult<Outcome> {
    if data_key(&*writer.store, owner, version)?.is_none() {
        return Ok(Outcome::Done);
    }
    let latest = latest(&*writer.store, owner)?.is_some_and(|latest| latest.version == version);
    if latest || !sealed_with(&*writer.store, owner, version, 1)?.is_empty() {
        return Err(Rejection::KeyInUse.into());
    }
    writer.store.delete(keys::data_key(owner, version));
    writer.meta.data_keys = writer.meta.data_keys.saturating_sub(1);
    writer.meta.keys_revision += 1;
    Ok(Outcome::Done)
}
