//! Compares secrets without returning them. Equality confirms a guess, so a comparison requires the
//! `reveal` permission, and is audited.

use std::cell::RefCell;
use std::collections::BTreeMap;

use llm_config_domain::{
    Address, AuditKind, AuditTarget, Entry, Feature, Permissions, Value, limits,
};
use llm_config_replica::View;
use llm_config_values::json::same_text;

use super::Plaintext;
use crate::error::Result;
use crate::{Context, Service};

/// The comparisons of one request. Pass [`Self::into_targets`] to [`Service::audit_comparisons`]
/// before the caller sees anything that depends on them.
pub(crate) struct Comparisons<'a> {
    service: &'a Service,
    view: &'a View,
    permissions: &'a Permissions,
    /// The first version of each entry that was decrypted.
    opened: RefCell<BTreeMap<Address, u64>>,
}

impl<'a> Comparisons<'a> {
    pub(crate) fn new(service: &'a Service, view: &'a View, permissions: &'a Permissions) -> Self {
        Self { service, view, permissions, opened: RefCell::default() }
    }

    /// Returns whether the secret `stored` equals `value`, which is written to `address`. Returns
    /// `None` if the caller is not allowed to know, or if this node can't decrypt the secret.
    pub(crate) fn is_same(&self, stored: &Entry, address: &Address, value: &Value) -> Option<bool> {
        let old = self.open(&stored.address, stored.value.as_ref()?)?;
        let new = self.open(address, value)?;
        Some(same_text(str::from_utf8(old.expose()).ok()?, str::from_utf8(new.expose()).ok()?))
    }

    fn open(&self, address: &Address, value: &Value) -> Option<Plaintext> {
        let sealed = match value {
            Value::Json(json) => return Some(Plaintext::copy_of(json.as_bytes())),
            Value::Sealed(sealed) => sealed,
        };
        if self.permissions.can_reveal(self.view, address, sealed.version) != Ok(true) {
            return None;
        }
        let plaintext = self.service.open(address, sealed).ok()?;
        self.opened.borrow_mut().entry(address.clone()).or_insert(sealed.version);
        Some(plaintext)
    }

    pub(crate) fn into_targets(self) -> Vec<AuditTarget> {
        let opened = self.opened.into_inner().into_iter();
        opened.map(|(address, version)| AuditTarget { address, version }).collect()
    }
}

impl Service {
    pub(crate) async fn audit_comparisons(
        &self,
        context: &Context,
        targets: &[AuditTarget],
    ) -> Result<()> {
        for targets in targets.chunks(limits::AUDIT_TARGETS_MAX) {
            // Older members can't decode the new event type.
            let kind = if self.supports(Feature::SecretComparisons)? {
                AuditKind::SecretCompare
            } else {
                AuditKind::SecretReveal
            };
            let detail = format!("{} secrets compared, none returned", targets.len());
            self.audit_before(context, kind, targets.to_vec(), detail).await?;
        }
        Ok(())
    }
}
