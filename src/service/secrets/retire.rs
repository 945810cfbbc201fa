//! Retires old data keys in the background.
//!
//! The leader processes the owners in batches. It replaces the keys that are due, re-encrypts the
//! secrets, and deletes the old keys. Every command is idempotent, so the work can be interrupted at
//! any point, and can overlap with the same work on another node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::{
    DataKey as StoredKey, DropDataKey, Operation, Reseal, ResealedVersion, Sealed, key_ring, limits,
};
use llm_config_replica::{Role, View};
use tokio_util::sync::CancellationToken;

use super::values::{COMMANDS_IN_FLIGHT, place, unreadable};
use super::{name_of, reseal};
use crate::Service;
use crate::error::{Result, ServiceError};
use crate::util::ticks::next_round;

/// The maximum number of secrets to re-encrypt per step.
const STEP_SECRETS: usize = 1024;
/// The ciphertext size at which a step ends, which also keeps each command under its size limit.
const STEP_BYTES: usize = limits::COMMAND_BYTES_MAX / 2;
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_secs(1);

/// A bounded amount of rotation work.
#[derive(Default)]
struct Step {
    reseals: Vec<Reseal>,
    /// The keys that are unused once `reseals` are applied.
    unused: Vec<DropDataKey>,
    secrets: usize,
    bytes: usize,
    /// The first error. A corrupt secret doesn't block the rotation of other keys.
    error: Option<ServiceError>,
}

impl Step {
    fn is_full(&self) -> bool {
        self.secrets >= STEP_SECRETS || self.bytes >= STEP_BYTES
    }
}

impl Service {
    /// Runs the background rotation loop, which is only active on the leader.
    pub async fn run_rotation(self, closing: CancellationToken) {
        let keys = &self.inner.guards.keys;
        // Keys whose master key is lost stay pending, so remember which work has been attempted.
        let mut finished = None;
        while next_round(INTERVAL, &closing).await {
            let work_revision = self.inner.shared.key_index.lock().work_revision;
            let work = Some((work_revision, keys.names_of_masters()));
            if work == finished || keys.masters().is_none() {
                continue;
            }
            match closing.run_until_cancelled(self.retire_all_keys()).await {
                Some(Ok(true)) => finished = work,
                Some(Err(error)) => {
                    tracing::warn!(reason = %error, "key rotation failed; retrying")
                }
                Some(Ok(false)) | None => {}
            }
        }
    }

    /// Processes every pending owner once. Returns `false` if this node is not the leader.
    async fn retire_all_keys(&self) -> Result<bool> {
        let (mut after, mut result) = (None, Ok(true));
        while self.replica().status().role == Role::Leader {
            let owners = self.pending_owners(after.as_deref());
            let Some(last) = owners.last().cloned() else { return result };
            match self.rotation_step(Instant::now() + STEP_TIMEOUT, owners).await {
                Ok(true) => {}
                Ok(false) => after = Some(last),
                Err(error) => (after, result) = (Some(last), Err(error)),
            }
        }
        Ok(false)
    }

    pub(super) fn pending_owners(&self, after: Option<&str>) -> Vec<Arc<str>> {
        self.inner.shared.key_index.lock().pending(after, COMMANDS_IN_FLIGHT)
    }

    /// Performs one step for `owners`. Returns whether they need another step.
    pub(super) async fn rotation_step(
        &self,
        deadline: Instant,
        owners: Vec<Arc<str>>,
    ) -> Result<bool> {
        self.current_keys(deadline, owners.iter().map(AsRef::as_ref).collect()).await?;
        let step =
            self.read_key_ring(move |service, view| service.plan_step(view, &owners)).await?;
        let is_full = step.is_full();
        self.update_keys(deadline, step.reseals.into_iter().map(Operation::Reseal).collect())
            .await?;
        let deletes = step.unused.into_iter().map(Operation::DropDataKey).collect();
        self.update_keys(deadline, deletes).await?;
        step.error.filter(|_| !is_full).map_or(Ok(is_full), Err)
    }

    /// Runs `read` on a blocking thread.
    pub(super) async fn read_key_ring<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Service, &View) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let service = self.clone();
        let task = tokio::task::spawn_blocking(move || read(&service, &service.replica().view()));
        task.await.map_err(|error| ServiceError::internal(error.to_string()))?
    }

    fn plan_step(&self, view: &View, owners: &[Arc<str>]) -> Result<Step> {
        let mut step = Step::default();
        for owner in owners {
            let keys = key_ring::data_keys_of(view, owner)?;
            let Some((latest, replaced)) = keys.split_last() else { continue };
            for key in replaced {
                match self.plan_key(view, key, latest, &mut step) {
                    // The key status reports keys whose master key is missing.
                    Ok(()) | Err(ServiceError::SecretsUnavailable { .. }) => {}
                    Err(error) => {
                        let reason = format!("{}: {error}", name_of(owner));
                        step.error.get_or_insert(ServiceError::internal(reason));
                    }
                }
                if step.is_full() {
                    return Ok(step);
                }
            }
        }
        Ok(step)
    }

    /// Re-encrypts the secrets that use `old` until the step is full.
    fn plan_key(
        &self,
        view: &View,
        old: &StoredKey,
        new: &StoredKey,
        step: &mut Step,
    ) -> Result<()> {
        let from_key_version = old.version;
        let limit = STEP_SECRETS - step.secrets;
        for (address, version) in key_ring::sealed_with(view, &old.owner, old.version, limit)? {
            let (old, new) = (self.unwrapped(old)?, self.unwrapped(new)?);
            let Some(secret) = key_ring::sealed_version(view, &address, version)? else { continue };
            let (place, key_version) = (place(&address, version), secret.key_version);
            let secret = super::Sealed { place, key_version, bytes: &secret.bytes };
            let Some(bytes) = reseal(&old, &new, secret).map_err(unreadable)? else { continue };
            step.secrets += 1;
            step.bytes += bytes.len();
            let sealed = Sealed { key_version: new.version(), version, bytes: bytes.into() };
            let resealed = ResealedVersion { version, sealed };
            let command = step.reseals.last_mut().filter(|last| {
                (&last.address, last.from_key_version) == (&address, from_key_version)
                    && last.versions.len() < limits::RESEALS_PER_COMMAND_MAX
            });
            match command {
                Some(command) => command.versions.push(resealed),
                None => step.reseals.push(Reseal {
                    address,
                    from_key_version,
                    versions: vec![resealed],
                }),
            }
            if step.is_full() {
                return Ok(());
            }
        }
        step.unused.push(DropDataKey { owner: old.owner.clone(), version: old.version });
        Ok(())
    }
}
