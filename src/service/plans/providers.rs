//! Notices a LiteLLM model that would send a key to another provider. A model only references its
//! keys, and promotions and rollbacks move the references without the secrets.

use std::collections::BTreeSet;

use llm_config_domain::effects::{Effect, Point, State};
use llm_config_domain::{Address, Entry, Key, Permissions, ValueOrigin};
use llm_config_replica::View;
use llm_config_values::providers::{self, Reference};

use super::can_read;
use super::draft::plaintext;
use super::notices::{Finding, NoticeKind, Topic};
use crate::error::Result;

pub(super) fn references(model: Option<&Entry>) -> Vec<Reference> {
    model.and_then(plaintext).map(providers::references).unwrap_or_default()
}

/// Returns the address of a referenced secret, unless the variable's name can't be a key.
pub(super) fn secret_address(model: &Address, reference: &Reference) -> Option<Address> {
    Some(Address { key: Key::parse(&reference.variable).ok()?, ..model.clone() })
}

/// Returns a notice of this `kind` for each reference that moves. `state` precedes the `effects`.
pub(super) fn findings(
    view: &View,
    state: &State<'_, View>,
    permissions: &Permissions,
    effects: &[Effect],
    kind: NoticeKind,
    origin: ValueOrigin,
) -> Result<Vec<Finding>> {
    let replaced_secrets: BTreeSet<_> =
        effects.iter().filter(|effect| effect.is_secret).flat_map(addresses).collect();
    let mut findings = Vec::new();
    for effect in effects {
        let current = references(effect.before.entry.as_deref());
        for new in references(effect.after.entry.as_deref()) {
            let is_same =
                |old: &Reference| old.variable == new.variable && old.provider == new.provider;
            if current.iter().any(is_same) {
                continue;
            }
            for model in addresses(effect) {
                let Some(address) = secret_address(&model, &new) else { continue };
                let Some(secret) = state.served(&address)?.entry else { continue };
                if !secret.is_secret() || replaced_secrets.contains(&address) {
                    continue;
                }
                // An undo returns the key to a provider that has already received it.
                if origin == ValueOrigin::Undo
                    && let Some(latest) = &effect.before.entry
                    && was_sent_before(view, permissions, &model, latest, &secret, is_same)?
                {
                    continue;
                }
                // The key also belongs to the provider that it was stored for, which may be gone by now.
                let original =
                    State::at(view, Point::Revision(secret.revision)).served(&model)?.entry;
                let original = original.filter(|entry| can_read(permissions, &entry.address));
                let known = [references(original.as_deref()), current.clone()].concat();
                if let Some(owner) = known.iter().find(|old| old.variable == new.variable)
                    && !known.iter().any(is_same)
                {
                    findings.push(describe(kind, &model, owner, &new));
                }
            }
        }
    }
    Ok(findings)
}

/// Returns whether a model before `latest` was served with this version of `secret`, and had a
/// matching reference.
fn was_sent_before(
    view: &View,
    permissions: &Permissions,
    model: &Address,
    latest: &Entry,
    secret: &Entry,
    is_match: impl Fn(&Reference) -> bool,
) -> Result<bool> {
    let served_at = secret.address.in_environment(model.environment);
    let mut revision = latest.revision;
    while revision > secret.revision {
        let state = State::at(view, Point::Revision(revision - 1));
        let Some(earlier) = state.served(model)?.entry else { break };
        let has_same_secret = state.served(&served_at)?.entry.as_deref() == Some(secret);
        if has_same_secret
            && can_read(permissions, &earlier.address)
            && references(Some(earlier.as_ref())).iter().any(&is_match)
        {
            return Ok(true);
        }
        revision = earlier.revision;
    }
    Ok(false)
}

fn addresses(effect: &Effect) -> impl Iterator<Item = Address> {
    effect.environments.iter().map(|&environment| Address {
        namespace: effect.namespace.clone(),
        key: effect.key.clone(),
        environment,
    })
}

fn describe(kind: NoticeKind, model: &Address, owner: &Reference, new: &Reference) -> Finding {
    let recipient = if owner.provider.name == new.provider.name {
        "another `api_base`"
    } else {
        &new.provider.name
    };
    let phrase = format!("sends {} to {recipient},", new.variable);
    let message = format!(
        "{phrase} but in {} that secret is the key for {}; store the new key under another name",
        model.environment, owner.provider.name
    );
    Finding { notice: kind.at(model, message).about(Topic::Provider), phrase }
}
