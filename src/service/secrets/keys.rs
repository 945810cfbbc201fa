//! Requests that inspect the key ring or start a rotation.

use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::{
    AuditKind, DataKey as StoredKey, KeyRotation, Meta, Operation, Rejection, RequestId, key_ring,
    limits, query,
};
use llm_config_replica::View;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use utoipa::ToSchema;

use super::index::KeyStatus;
use super::values::{master_id, next_key, stored, unavailable, wrapped};
use super::wrapping::key_problem;
use super::{DIGEST_OWNER, KeyError, MasterKeys, name_of};
use crate::auth::manage::AUTH;
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

const REWRAP_BATCH: usize = 1024;
/// How long a repeated request continues an unfinished rotation instead of starting a new one.
const RETRY_WINDOW: Duration = Duration::from_millis(limits::IDEMPOTENCY_WINDOW_MS);

#[derive(Debug, Clone)]
pub struct KeyRing {
    /// This node's master key IDs, starting with the current key.
    pub master_ids: Vec<String>,
    pub keys: Vec<KeyState>,
    pub revision: u64,
}

#[derive(Debug, Clone)]
pub struct KeyState {
    /// The namespace that owns the key. Empty for the request digest key.
    pub owner: String,
    pub version: u32,
    pub master_id: String,
    pub created_at_ms: u64,
    pub newest: bool,
    pub usable: bool,
}

/// The keys to rotate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = RotationTarget)]
pub enum Rotation {
    /// Generate new data keys and re-encrypt all secrets.
    Data,
    /// Rewrap the data keys with this node's current master key.
    Master,
}

impl Service {
    /// Returns a description of the problem if this node's master key file is invalid or is missing
    /// a required key.
    pub fn problem_of_master_keys(&self) -> Option<String> {
        let masters = self.inner.guards.keys.masters();
        if let Some(problem) = masters.and_then(|masters| masters.problem()) {
            return Some(format!("{problem}; restore the file before restarting this node"));
        }
        self.missing_master_key(masters.map(Arc::as_ref))
    }

    /// Describes a master key that the stored data needs, if `masters` doesn't have it.
    pub fn missing_master_key(&self, masters: Option<&MasterKeys>) -> Option<String> {
        let present = masters.map_or_else(Vec::new, MasterKeys::ids);
        let index = self.inner.shared.key_index.lock();
        let (id, owner) = index.needed_masters().find(|(id, _)| !present.contains(id))?;
        let owner = name_of(&owner);
        Some(format!(
            "the data key for {owner} requires master key {id}, which is missing from --master-key-file"
        ))
    }

    /// Returns whether a peer with these master keys can decrypt every data key. It must also share
    /// a key with a voter, because a cluster without secrets has no data keys yet.
    pub(crate) fn accepts_master_keys(&self, names: &[String], voter_keys: &[String]) -> bool {
        // A key that no voter has may be lost, and must not block every promotion.
        let is_missing = |name: String| voter_keys.contains(&name) && !names.contains(&name);
        let index = self.inner.shared.key_index.lock();
        (voter_keys.is_empty() || voter_keys.iter().any(|name| names.contains(name)))
            && !index.needed_masters().any(|(id, _)| is_missing(id.to_string()))
    }

    pub async fn key_ring(&self, context: &Context) -> Result<KeyRing> {
        let work = async {
            self.authorize(context, &[AUTH]).await?;
            let service = self.clone();
            self.on_view(context, move |view, revision| {
                let data_keys = key_ring::data_keys(view)?;
                let keys = data_keys.iter().enumerate().map(|(index, key)| KeyState {
                    owner: key.owner.clone(),
                    version: key.version,
                    master_id: master_id(key).map_or_else(|_| "?".into(), |id| id.to_string()),
                    created_at_ms: key.created_at_ms,
                    newest: is_newest(&data_keys, index),
                    usable: service.unwrapped(key).is_ok(),
                });
                Ok(KeyRing {
                    master_ids: service.inner.guards.keys.names_of_masters(),
                    keys: keys.collect(),
                    revision,
                })
            })
            .await
        };
        self.counted(context, "keys", work).await
    }

    /// Returns the progress of key rotations, including all that started before the call.
    pub async fn key_status(&self, context: &Context) -> Result<KeyStatus> {
        let work = async {
            self.authorize(context, &[AUTH]).await?;
            self.catch_up(context.deadline).await?;
            Ok(self.local_key_status())
        };
        self.counted(context, "keys", work).await
    }

    fn local_key_status(&self) -> KeyStatus {
        let present = self.inner.guards.keys.masters().map(|masters| masters.ids());
        self.inner.shared.key_index.lock().status(&present.unwrap_or_default())
    }

    /// Rotates keys and returns their number. Afterward, new secrets use new data keys, and existing
    /// secrets are re-encrypted in the background. A master key rotation is complete on return,
    /// because the operator's next step is to remove the old key.
    ///
    /// With `force`, secrets whose master key is lost are discarded, and nodes that are missing the
    /// new master key are ignored.
    pub async fn rotate_keys_once(
        &self,
        context: &Context,
        rotation: Rotation,
        namespace: Option<String>,
        idempotency_key: Option<String>,
    ) -> Result<usize> {
        let work = async {
            self.authorize(context, &[AUTH]).await?;
            if self.inner.guards.keys.masters().is_none() {
                return Err(unavailable(KeyError::NoMasterKey));
            }
            self.catch_up(context.deadline).await?;
            let meta = query::meta(&self.replica().view())?;
            let latest = namespace.as_deref().map(|name| self.latest_key(name)).transpose()?;
            let what = match rotation {
                Rotation::Data => "data keys",
                Rotation::Master => {
                    self.check_new_master(context, meta.data_keys > 0).await?;
                    "master key"
                }
            };
            let scope = namespace.as_deref().unwrap_or("every namespace");
            let detail =
                format!("{what} of {scope}{}", if context.force { ", forced" } else { "" });
            let key = idempotency_key.unwrap_or_else(|| uuid::Uuid::now_v7().to_string());
            let request = RequestId { key, digest: Sha256::digest(&detail).into() };
            self.audit_before(context, AuditKind::AdminKeysRotate, Vec::new(), detail).await?;
            match (rotation, latest) {
                (Rotation::Master, _) => self.rewrap_data_keys(context, namespace).await,
                (Rotation::Data, None) => self.rotate_all(context, meta, request).await,
                (Rotation::Data, Some(key)) => {
                    if !self.is_discarded(context, &key).await? && key.owner == DIGEST_OWNER {
                        return Ok(0);
                    }
                    let master = self.wrapping_key(context.deadline).await?;
                    let next = next_key(&master, &key.owner, key.version)?;
                    self.submit_once(context, Operation::AddDataKey(next), request)
                        .await
                        .map(|()| 1)
                }
            }
        };
        self.counted(context, "keys_rotate", work).await
    }

    fn latest_key(&self, owner: &str) -> Result<StoredKey> {
        let (view, revision) = self.view()?;
        let key = key_ring::latest(&view, owner)?.filter(|key| key.owner == owner);
        let what = format!("namespace {owner} has no secrets");
        key.ok_or(ServiceError::NotFound { what, revision: Some(revision) })
    }

    async fn rotate_all(&self, context: &Context, meta: Meta, request: RequestId) -> Result<usize> {
        let needed: Vec<_> = self.inner.shared.key_index.lock().needed_masters().collect();
        for (_, owner) in needed {
            self.is_discarded(context, &self.latest_key(&owner)?).await?;
        }
        let master = self.wrapping_key(context.deadline).await?;
        let mut count = self.local_key_status().namespaces;
        let digest_key = key_ring::latest(&self.replica().view(), DIGEST_OWNER)?;
        if let Some(key) = digest_key
            && self.is_discarded(context, &key).await?
        {
            let next = next_key(&master, DIGEST_OWNER, key.version)?;
            self.update_keys(context.deadline, vec![Operation::AddDataKey(next)]).await?;
            count += 1;
        }
        let last = meta.key_rotation;
        let master_id = master.id().to_bytes().to_vec();
        let now_ms = query::meta(&self.replica().view())?.last_time_ms;
        let is_retry = self.has_due_keys(last.generation)?
            && last.master_id == master_id
            && Duration::from_millis(now_ms.abs_diff(last.started_at_ms)) < RETRY_WINDOW;
        let generation = last.generation + u64::from(!is_retry);
        let rotation = KeyRotation { generation, master_id: master_id.into(), started_at_ms: 0 };
        self.submit_once(context, Operation::StartKeyRotation(rotation), request).await?;
        // Scripts expect to see the new keys of a small store as soon as the request returns. If this
        // step fails or times out, the leader repeats it.
        let now = Instant::now();
        let deadline = now + context.deadline.saturating_duration_since(now) / 2;
        if self.catch_up(deadline).await.is_ok() {
            drop(self.rotation_step(deadline, self.pending_owners(None)).await);
        }
        Ok(count)
    }

    /// Returns whether the rotation to `generation` is unfinished. Discarded keys don't count, and
    /// neither do keys that a later rotation of one namespace has replaced.
    fn has_due_keys(&self, generation: u64) -> Result<bool> {
        let view = self.replica().view();
        for owner in self.pending_owners(None) {
            let keys = key_ring::data_keys_of(&view, &owner)?;
            if keys.iter().any(|key| key.is_due(generation) && self.unwrapped(key).is_ok()) {
                return Ok(true);
            }
        }
        Ok(self.inner.shared.key_index.lock().has_due_owners())
    }

    async fn submit_once(
        &self,
        context: &Context,
        operation: Operation,
        request: RequestId,
    ) -> Result<()> {
        match self.submit(context, self.valid_command(context, operation, Some(request))?).await? {
            Ok(_) | Err(Rejection::KeyVersion { .. }) => Ok(()),
            Err(rejection) => Err(self.rejected(context, rejection, String::new()).await),
        }
    }

    /// Returns whether a rotation discards the key's secrets, which requires `force`.
    async fn is_discarded(&self, context: &Context, key: &StoredKey) -> Result<bool> {
        match self.unwrapped(key) {
            Err(ServiceError::SecretsUnavailable { .. }) if context.force => {
                self.check_lost(key).await.map(|()| true)
            }
            result => result.map(|_| false),
        }
    }

    /// Verifies that no other node can decrypt a data key before it is discarded.
    async fn check_lost(&self, key: &StoredKey) -> Result<()> {
        let needed = master_id(key)?.to_string();
        for (id, names) in self.replica().master_keys_of_others().await {
            if names.is_some_and(|names| names.contains(&needed)) {
                let reason = format!(
                    "master key {needed} is still available on node {id}; add it to this node's --master-key-file"
                );
                return Err(ServiceError::SecretsUnavailable { reason });
            }
        }
        Ok(())
    }

    /// Verifies that a new master key exists and that every node has it. A node without the key
    /// would be unable to read secrets after the rotation.
    async fn check_new_master(&self, context: &Context, has_data_keys: bool) -> Result<()> {
        let names = self.inner.guards.keys.names_of_masters();
        let Some(current) = names.first() else { return Ok(()) };
        let mut problems = Vec::new();
        for (id, names) in self.replica().master_keys_of_others().await {
            problems.extend(key_problem(id, names.as_deref(), current));
        }
        let hint = "add the new key as the first line of --master-key-file on every node, and \
                    restart any nodes run by systemd or a container runtime, which still see the \
                    old file";
        if names.len() == 1 && has_data_keys {
            let reason = format!(
                "this node only has master key {current}, but a rotation needs both the old key and \
                 the new one; keep the old key in the file, {hint}"
            );
            return Err(ServiceError::invalid("target", reason));
        }
        if !problems.is_empty() && !context.force {
            let reason = format!(
                "master key {current} is not available on all nodes: {}; {hint}; after a forced \
                 rotation, only the nodes that have this key can read secrets",
                problems.join(", ")
            );
            return Err(ServiceError::AccessAtRisk { reason });
        }
        Ok(())
    }

    /// Rewraps and commits one batch at a time, so that a retry continues where the request stopped.
    async fn rewrap_data_keys(&self, context: &Context, owner: Option<String>) -> Result<usize> {
        let keys = self.read_key_ring(|service, view| service.keys_to_rewrap(view, owner)).await?;
        for batch in keys.chunks(REWRAP_BATCH) {
            let mut rewrapped = Vec::new();
            for key in batch {
                let record = self.inner.guards.keys.rewrap(&key.owner, key.version, &wrapped(key)?);
                let record = record.map_err(unavailable)?;
                rewrapped.extend(record.map(|record| stored(&key.owner, key.version, record)));
                tokio::task::consume_budget().await;
            }
            self.update_keys(context.deadline, vec![Operation::RewrapDataKeys(rewrapped)]).await?;
        }
        Ok(keys.len())
    }

    fn keys_to_rewrap(&self, view: &View, owner: Option<String>) -> Result<Vec<StoredKey>> {
        let data_keys = match owner {
            Some(owner) => key_ring::data_keys_of(view, &owner)?,
            None => key_ring::data_keys(view)?,
        };
        let present = self.inner.guards.keys.masters().map_or_else(Vec::new, |keys| keys.ids());
        let mut outdated = Vec::new();
        for (index, key) in data_keys.iter().enumerate() {
            let master = master_id(key)?;
            if !present.contains(&master) {
                // A missing master key is an error, unless a forced rotation discarded the data key.
                if !is_newest(&data_keys, index) {
                    continue;
                }
                self.unwrapped(key)?;
            }
            if present.first() != Some(&master) {
                outdated.push(key.clone());
            }
        }
        Ok(outdated)
    }
}

/// Returns whether the key at `index` is its owner's latest key. `data_keys` must be sorted.
fn is_newest(data_keys: &[StoredKey], index: usize) -> bool {
    data_keys.get(index + 1).is_none_or(|next| next.owner != data_keys[index].owner)
}
