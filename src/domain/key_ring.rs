//! Data key storage, and an index of the secrets encrypted with each key.
//!
//! A data key cannot be deleted while the index references it. Key rotation is split into many
//! small idempotent commands, so an interrupted rotation can be resumed.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::feature::Feature;
use crate::keys;
pub use crate::keys::data_key_owner;
use crate::meta::Meta;
use crate::names::Address;
use crate::outcome::Rejection;
use crate::overlay::Overlay;
use crate::query::{self, QueryResult};
use crate::record::Record as _;
use crate::sealed::{DataKey, Sealed};
use crate::store::{self, Order, Reader, StoreError};

/// Rejects a new secret whose data key has been replaced or is due for replacement. This happens
/// if the node that encrypted the secret had not applied the rotation yet.
pub(crate) fn check_current_key<R: Reader + ?Sized>(
    reader: &R,
    meta: &Meta,
    address: &Address,
    sealed: &Sealed,
) -> QueryResult<()> {
    if !meta.supports(Feature::KeyRotation) {
        return check_key(reader, address, sealed);
    }
    let generation = meta.key_rotation.generation;
    match latest(reader, address.namespace.as_str())? {
        Some(key) if key.version == sealed.key_version && !key.is_due(generation) => Ok(()),
        _ => Err(Rejection::UnknownKey { version: sealed.key_version }.into()),
    }
}

/// Rejects a secret whose data key does not exist.
pub(crate) fn check_key<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    sealed: &Sealed,
) -> QueryResult<()> {
    match data_key(reader, address.namespace.as_str(), sealed.key_version)? {
        Some(_) => Ok(()),
        None => Err(Rejection::UnknownKey { version: sealed.key_version }.into()),
    }
}

/// Adds a secret version to the data key index.
pub(crate) fn link<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    address: &Address,
    sealed: &Sealed,
) {
    store.put(keys::sealed(address, sealed.key_version, sealed.version), Bytes::new());
}

/// Removes a secret version from the data key index.
pub(crate) fn unlink<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    address: &Address,
    key_version: u32,
    version: u64,
) {
    store.delete(keys::sealed(address, key_version, version));
}

/// Looks up a data key by owner and version.
pub fn data_key<R: Reader + ?Sized>(
    reader: &R,
    owner: &str,
    version: u32,
) -> Result<Option<DataKey>, StoreError> {
    reader.get(&keys::data_key(owner, version))?.map(DataKey::from_bytes).transpose()
}

/// Returns the owner's latest data key, which is used to encrypt new secrets.
pub fn latest<R: Reader + ?Sized>(reader: &R, owner: &str) -> Result<Option<DataKey>, StoreError> {
    let mut newest = None;
    let (from, to) = keys::data_keys_of(owner);
    reader.scan(&from, &to, Order::Descending, &mut |_, value| {
        newest = Some(DataKey::from_bytes(Bytes::copy_from_slice(value))?);
        Ok(ControlFlow::Break(()))
    })?;
    Ok(newest)
}

/// Returns all data keys, sorted by owner and version.
pub fn data_keys<R: Reader + ?Sized>(reader: &R) -> Result<Vec<DataKey>, StoreError> {
    store::all(reader, keys::all(keys::DATA_KEYS), DataKey::from_bytes)
}

/// Returns an owner's data keys, oldest first.
pub fn data_keys_of<R: Reader + ?Sized>(
    reader: &R,
    owner: &str,
) -> Result<Vec<DataKey>, StoreError> {
    store::all(reader, keys::data_keys_of(owner), DataKey::from_bytes)
}

/// Returns up to `limit` entry versions encrypted with a data key, in index order.
pub fn sealed_with<R: Reader + ?Sized>(
    reader: &R,
    owner: &str,
    key_version: u32,
    limit: usize,
) -> Result<Vec<(Address, u64)>, StoreError> {
    let mut versions = Vec::new();
    let (from, to) = keys::sealed_with(owner, key_version);
    reader.scan(&from, &to, Order::Ascending, &mut |key, _| {
        if versions.len() == limit {
            return Ok(ControlFlow::Break(()));
        }
        versions.push(keys::sealed_version(owner, key)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(versions)
}

/// Returns the encrypted value of a version, even if the version is no longer visible in history.
pub fn sealed_version<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    version: u64,
) -> Result<Option<Sealed>, StoreError> {
    let entry = query::stored_version(reader, address, version)?;
    Ok(entry.and_then(|entry| entry.value?.sealed().cloned()))
}
