//! The only module that decrypts a stored secret.
//!
//! Any result that depends on a secret's content discloses that content: with enough requests, even
//! "valid" or "invalid" spells it out. A secret therefore leaves this module in only three ways:
//!
//! | Function | Returns | Needs `reveal` | Audit record |
//! |---|---|---|---|
//! | [`Service::reveal`] | The plaintext | Yes | `secret.reveal` |
//! | [`Service::with_comparisons`] | A result that depends on the plaintext | Yes | `secret.compare` |
//! | [`Service::reencrypt`] | Ciphertext | No | None |
//!
//! The first two return only after their audit record is committed. A key rotation never sees a
//! plaintext, because [`llm_config_crypto::reseal`] turns one ciphertext into another.

use std::cell::RefCell;
use std::collections::BTreeMap;

use llm_config_domain::{
    Action, Address, AuditKind, AuditTarget, Entry, Environment, JsonValue, Need, Operation,
    Permissions, Sealed, Txn, Value, key_ring, query, schemas,
};
use llm_config_replica::View;
use llm_config_values::json::same_text;

use super::operations::{sets, sets_mut};
use super::values::{place, seal_version, unreadable};
use super::{DataKey, Plaintext};
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

impl Service {
    /// Decrypts secrets in order. The access is recorded in the audit log before they are returned.
    ///
    /// `resolved_in` is the environment that resolved to these secrets. If that is the caller's own
    /// environment, they aren't resolved again, so a concurrent write can't cause a denial.
    pub(super) async fn reveal(
        &self,
        context: &Context,
        entries: &[(Address, Sealed)],
        resolved_in: Option<Environment>,
    ) -> Result<Vec<Plaintext>> {
        let permissions = self.rights(context)?;
        for (at, sealed) in entries.iter().filter(|(at, _)| permissions.inherits_reveal(at)) {
            let is_own =
                |env| permissions.without_inherited().allow(Action::Reveal, &at.namespace, env);
            if !resolved_in.is_some_and(is_own)
                && !permissions.can_reveal(&self.replica().view(), at, sealed.version)?
            {
                let need = format!(
                    "{}; inherited access doesn't cover overridden secrets or earlier versions",
                    Need::at(Action::Reveal, at)
                );
                let (caller, address) = (&context.caller, Some(at.clone()));
                return Err(self.deny_at(caller, Some(Action::Reveal), need, address).await);
            }
        }
        let needs: Vec<_> = entries.iter().map(|(at, _)| Need::at(Action::Reveal, at)).collect();
        self.authorize(context, &needs).await?;
        // Decrypt first so that the audit log only lists secrets that were actually readable.
        let plaintexts = entries.iter().map(|(address, sealed)| decrypt(self, address, sealed));
        let plaintexts = plaintexts.collect::<Result<Vec<_>, _>>()?;
        let targets: Vec<AuditTarget> = entries
            .iter()
            .map(|(address, sealed)| AuditTarget {
                address: address.clone(),
                version: sealed.version,
            })
            .collect();
        let detail = |count| format!("{count} secrets");
        self.audit_entries_before(context, AuditKind::SecretReveal, &targets, detail).await?;
        for _ in &plaintexts {
            self.metrics.secret_access("reveal");
        }
        Ok(plaintexts)
    }

    /// Runs `read` on a view, and lets it compare the secrets that the caller can reveal. Returns its
    /// result, or its error, only after those comparisons are in the audit log.
    pub(crate) async fn with_comparisons<T: Send + 'static>(
        &self,
        context: &Context,
        read: impl FnOnce(&View, &Comparisons<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let permissions = self.rights(context)?;
        let service = self.clone();
        let work = self.on_view(context, move |view, _| {
            let comparisons = Comparisons {
                service: &service,
                view,
                permissions: &permissions,
                opened: RefCell::default(),
            };
            let result = read(view, &comparisons);
            Ok((result, comparisons.opened.into_inner()))
        });
        let (result, opened) = work.await?;
        if opened.is_empty() {
            return result;
        }

        let target = |(address, version)| AuditTarget { address, version };
        let targets = Vec::from_iter(opened.into_iter().map(target));
        let detail = |count| format!("{count} secrets compared, none returned");
        self.audit_entries_before(context, AuditKind::SecretCompare, &targets, detail).await?;
        result
    }

    /// Returns a transaction for validation, in which each restored secret that has a schema is
    /// decrypted if the caller can reveal it. Validation skips the secrets that stay encrypted.
    ///
    /// Fails if this node can't decrypt one of the secrets, because it couldn't write it either.
    pub(crate) async fn for_validation(&self, context: &Context, txn: &Txn) -> Result<Operation> {
        let mut operation = Operation::Txn(txn.clone());
        if !sets(&operation).iter().any(|set| set.value.is_secret()) {
            return Ok(operation);
        }
        self.with_comparisons(context, move |view, comparisons| {
            for set in sets_mut(&mut operation) {
                let Value::Sealed(sealed) = &set.value else { continue };
                let address = &set.address;
                decrypt(comparisons.service, address, sealed)?;
                if needs_validation(view, address, sealed)?
                    && let Some(plaintext) = comparisons.open(address, &set.value)
                {
                    set.value = JsonValue::parse(plaintext.expose())?.into();
                }
            }
            Ok(operation)
        })
        .await
    }

    /// Encrypts a restored or proposed secret for another version of its entry.
    pub(super) fn reencrypt(
        &self,
        address: &Address,
        sealed: &Sealed,
        key: &DataKey,
        version: u64,
    ) -> Result<Sealed> {
        seal_version(key, address, version, &decrypt(self, address, sealed)?)
    }
}

/// Returns whether writing an encrypted secret would need a check against a schema.
fn needs_validation(view: &View, address: &Address, sealed: &Sealed) -> Result<bool> {
    // A proposed secret is encrypted for a version that doesn't exist yet. It was validated when it
    // was proposed, and no one can reveal it before it is applied.
    let is_proposed = sealed.version > query::latest_version(view, address)?;
    Ok(!is_proposed && schemas::governing(view, &address.namespace, &address.key)?.is_some())
}

/// The comparisons of one request. Only [`Service::with_comparisons`] creates this type, so none can
/// escape the audit log.
pub(crate) struct Comparisons<'a> {
    service: &'a Service,
    view: &'a View,
    permissions: &'a Permissions,
    /// The first version of each entry that was decrypted.
    opened: RefCell<BTreeMap<Address, u64>>,
}

impl Comparisons<'_> {
    /// Returns whether the secret `stored` equals `value`, which is written to `address`. Returns
    /// `None` if the caller is not allowed to know, or if this node can't decrypt the secret.
    pub(crate) fn is_same(&self, stored: &Entry, address: &Address, value: &Value) -> Option<bool> {
        let old = self.open(&stored.address, stored.value.as_ref()?)?;
        let new = self.open(address, value)?;
        Some(same_text(str::from_utf8(old.expose()).ok()?, str::from_utf8(new.expose()).ok()?))
    }

    /// Returns whether this caller would restore a secret without a check against its schema.
    pub(crate) fn skips_validation(&self, address: &Address, sealed: &Sealed) -> Result<bool> {
        Ok(needs_validation(self.view, address, sealed)? && !self.can_reveal(address, sealed))
    }

    fn can_reveal(&self, address: &Address, sealed: &Sealed) -> bool {
        self.permissions.can_reveal(self.view, address, sealed.version) == Ok(true)
    }

    fn open(&self, address: &Address, value: &Value) -> Option<Plaintext> {
        let sealed = match value {
            Value::Json(json) => return Some(Plaintext::copy_of(json.as_bytes())),
            Value::Sealed(sealed) => sealed,
        };
        if !self.can_reveal(address, sealed) {
            return None;
        }
        let plaintext = decrypt(self.service, address, sealed).ok()?;
        self.opened.borrow_mut().entry(address.clone()).or_insert(sealed.version);
        Some(plaintext)
    }
}

/// Checks no permission, so it must stay private. Its errors don't depend on the secret's content.
#[expect(clippy::disallowed_methods, reason = "this is the one place that decrypts")]
fn decrypt(service: &Service, address: &Address, sealed: &Sealed) -> Result<Plaintext> {
    let owner = address.namespace.as_str();
    let view = service.replica().view();
    let Some(data_key) = key_ring::data_key(&view, owner, sealed.key_version)? else {
        // A rotation has re-encrypted the secret since the caller read it.
        return match key_ring::sealed_version(&view, address, sealed.version)? {
            Some(stored) if stored.key_version > sealed.key_version => {
                decrypt(service, address, &stored)
            }
            _ => Err(ServiceError::internal(format!(
                "data key {} for {owner} not found",
                sealed.key_version
            ))),
        };
    };
    let key = service.unwrapped(&data_key)?;
    llm_config_crypto::open(&key, place(address, sealed.version), &sealed.bytes).map_err(unreadable)
}
