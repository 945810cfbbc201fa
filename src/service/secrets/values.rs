//! Encrypts secrets before they are submitted, and provides their data keys.
//!
//! A secret is encrypted for the entry's next version. If another write is committed first, the
//! state machine rejects the command and the secret is encrypted again. A node that is missing the
//! master key can still serve everything except secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use futures::future::{FutureExt as _, try_join_all};
use llm_config_domain::{
    Address, Command, DataKey as StoredKey, JsonValue, MASK, Operation, Rejection, RequestId,
    Sealed, key_ring, limits, query,
};

use super::{
    DIGEST_OWNER, DataKey, KeyError, MasterKey, MasterKeyId, Place, Plaintext, SecretError,
    WrappedKey, keyed_digest, seal, wrap,
};
use crate::core::{ATTEMPTS_MAX, SYSTEM_ACTOR};
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

/// The number of key ring updates that are submitted concurrently, so that they share a commit.
pub(super) const COMMANDS_IN_FLIGHT: usize = 256;

impl Service {
    /// Parses a secret's plaintext, which must be a JSON string.
    pub(crate) fn plaintext(value: &[u8]) -> Result<Plaintext> {
        let json = JsonValue::parse(value)?;
        if !json.is_string() {
            let reason = "a secret must be a JSON string; to replace a secret, even a deleted one, with a plaintext \
                          value, pass secret=false";
            return Err(ServiceError::invalid("value", reason));
        }
        // This happens when a client reads a masked entry, edits another field and writes the entry
        // back.
        if is_mask(&json) {
            return Err(ServiceError::invalid(
                "value",
                "is a masked placeholder; send the actual secret value",
            ));
        }
        Ok(Plaintext::copy_of(json.as_bytes()))
    }

    /// Builds the request ID used to detect retries of a request that contains secrets. `parts`
    /// must cover the entire request.
    pub(crate) async fn secret_request_id(
        &self,
        context: &Context,
        idempotency_key: Option<String>,
        parts: &[&[u8]],
    ) -> Result<Option<RequestId>> {
        let Some(key) = idempotency_key else { return Ok(None) };
        let digest_key = self.newest_key(context, DIGEST_OWNER).await?;
        Ok(Some(RequestId { key, digest: keyed_digest(&digest_key, parts) }))
    }

    pub(super) fn unwrapped(&self, stored: &StoredKey) -> Result<Arc<DataKey>> {
        let keys = &self.inner.guards.keys;
        keys.get(&stored.owner, stored.version, &wrapped(stored)?).map_err(unavailable)
    }

    async fn newest_key(&self, context: &Context, owner: &str) -> Result<Arc<DataKey>> {
        let keys = self.current_keys(context.deadline, [owner].into()).await?;
        self.unwrapped(&keys[owner])
    }

    /// Returns the key that encrypts each owner's new secrets. Creates the key if the owner has
    /// none, or if its latest key is due for replacement.
    pub(super) async fn current_keys(
        &self,
        deadline: Instant,
        owners: BTreeSet<&str>,
    ) -> Result<BTreeMap<String, StoredKey>> {
        for _ in 0..ATTEMPTS_MAX {
            let mut current = BTreeMap::new();
            let mut outdated = Vec::new();
            let view = self.replica().view();
            let rotation = query::meta(&view)?.key_rotation;
            for owner in &owners {
                match key_ring::latest(&view, owner)? {
                    Some(key) if !key.is_due(rotation.generation) => {
                        current.insert(key.owner.clone(), key);
                    }
                    latest => outdated.push((*owner, latest)),
                }
                tokio::task::consume_budget().await;
            }
            drop(view);
            if outdated.is_empty() {
                return Ok(current);
            }
            let master = self.wrapping_key(deadline).boxed().await?;
            let mut additions = Vec::new();
            for (owner, latest) in outdated {
                let next = next_key(&master, owner, latest.as_ref().map_or(0, |key| key.version))?;
                // Only the rotation's own master key can replace a key that this node can't read.
                if let Some(latest) = &latest
                    && next.master_id != rotation.master_id
                {
                    self.unwrapped(latest)?;
                }
                additions.push(Operation::AddDataKey(next));
                tokio::task::consume_budget().await;
            }
            self.update_keys(deadline, additions).boxed().await?;
        }
        Err(ServiceError::overloaded("key rotation is in progress"))
    }

    /// Submits key ring updates in any order, and waits until this node has applied them.
    pub(super) async fn update_keys(
        &self,
        deadline: Instant,
        updates: Vec<Operation>,
    ) -> Result<()> {
        if updates.is_empty() {
            return Ok(());
        }
        for batch in updates.chunks(COMMANDS_IN_FLIGHT) {
            try_join_all(batch.iter().map(|update| self.update_key(deadline, update))).await?;
        }
        self.catch_up(deadline).await
    }

    async fn update_key(&self, deadline: Instant, update: &Operation) -> Result<()> {
        let command = Command::new(SYSTEM_ACTOR, update.clone())
            .with_request_id(uuid::Uuid::now_v7().to_string());
        let result = self.replica().propose(command, deadline).await;
        match result.map_err(|error| ServiceError::from_propose_error(error, true))?.result {
            // After a version conflict, the key that another request added is used instead.
            Ok(_) | Err(Rejection::KeyVersion { .. }) => Ok(()),
            Err(rejection) => Err(rejection.into()),
        }
    }
}

/// Generates the key that follows version `latest`. `master` must come from `wrapping_key`.
pub(super) fn next_key(master: &MasterKey, owner: &str, latest: u32) -> Result<StoredKey> {
    let version = latest.checked_add(1);
    let version = version.ok_or_else(|| ServiceError::internal("data key version overflow"))?;
    let record = DataKey::random(version).and_then(|key| wrap(master, owner, &key));
    Ok(stored(owner, version, record.map_err(|fault| unavailable(fault.into()))?))
}

/// Encrypts a value for a specific entry version.
pub(super) fn seal_version(
    key: &DataKey,
    address: &Address,
    version: u64,
    plaintext: &Plaintext,
) -> Result<Sealed> {
    let bytes = seal(key, place(address, version), plaintext).map_err(unreadable)?;
    Ok(Sealed { key_version: key.version(), version, bytes: bytes.into() })
}

/// Returns the entry's next version number, based on this node's local state.
pub(crate) fn next_version(service: &Service, address: &Address) -> Result<u64> {
    let view = service.replica().view();
    let latest = query::latest_version(&view, address)?;
    Ok(query::meta(&view)?.version_after(latest))
}

pub(crate) fn is_mask(json: &JsonValue) -> bool {
    json.as_str().trim_matches('"') == MASK
}

pub(crate) fn place(address: &Address, version: u64) -> Place<'_> {
    Place {
        namespace: address.namespace.as_str(),
        environment: address.environment.code(),
        custom_environment: address.environment.custom_name(),
        key: address.key.as_str(),
        version,
    }
}

pub(crate) fn master_id(key: &StoredKey) -> Result<MasterKeyId> {
    let bytes = key.master_id.as_ref().try_into();
    let bytes = bytes.map_err(|_| {
        ServiceError::internal(format!("data key for {} has an invalid master key ID", key.owner))
    })?;
    Ok(MasterKeyId::from_bytes(bytes))
}

pub(super) fn stored(owner: &str, version: u32, record: WrappedKey) -> StoredKey {
    let (master_id, wrapped) = (record.master_id.to_bytes().to_vec().into(), record.bytes.into());
    StoredKey { owner: owner.to_owned(), version, master_id, wrapped, ..StoredKey::default() }
}

pub(crate) fn wrapped(key: &StoredKey) -> Result<WrappedKey> {
    Ok(WrappedKey { master_id: master_id(key)?, bytes: key.wrapped.to_vec() })
}

pub(crate) fn unavailable(error: KeyError) -> ServiceError {
    match error {
        KeyError::NoMasterKey | KeyError::OtherMasterKey { .. } => {
            ServiceError::SecretsUnavailable { reason: error.to_string() }
        }
        KeyError::NotAuthentic { .. } | KeyError::Newer { .. } | KeyError::Fault(_) => {
            ServiceError::internal(error.to_string())
        }
    }
}

pub(crate) fn unreadable(error: SecretError) -> ServiceError {
    match error {
        SecretError::TooLarge { .. } => ServiceError::too_large("value", limits::VALUE_BYTES_MAX),
        other => ServiceError::internal(other.to_string()),
    }
}
