//! Warns about a plaintext string whose key is a secret in another environment.
//!
//! A write inherits its secrecy only from the environments above it. A user who rotates production's
//! key and forgets the environment would otherwise publish the new key in base without a word.

use llm_config_domain::effects::Write;
use llm_config_domain::{Address, Environment, Permissions, Value, key_ring, query};
use llm_config_replica::View;

use super::can_read;
use super::notices::{Notice, NoticeKind, Topic};
use crate::error::Result;

pub(super) fn notices(
    view: &View,
    permissions: &Permissions,
    writes: &[Write],
) -> Result<Vec<Notice>> {
    let mut notices = Vec::new();
    for group in writes.chunk_by(|a, b| a.after.address.namespace == b.after.address.namespace) {
        let namespace = &group[0].after.address.namespace;
        // A namespace without a data key has no secrets, so a large import needs no lookups.
        if key_ring::latest(view, namespace.as_str())?.is_none() {
            continue;
        }
        let mut environments = query::counts(view, namespace)?;
        environments.retain(|environment, count| {
            *count > 0 && can_read(permissions, &namespace.any_key(*environment))
        });
        for Write { after, .. } in group {
            let json = after.value.as_ref().and_then(Value::json);
            if after.is_erased || !json.is_some_and(|json| json.is_string()) {
                continue;
            }
            let address = &after.address;
            if let Some(other) = find_secret(view, address, environments.keys().copied())? {
                let message = format!(
                    "is a secret in {other}, but is stored in plaintext in {}; a real key needs \
                     `--secret`, and must be rotated once it is stored without it",
                    address.environment
                );
                notices.push(NoticeKind::Warning.at(address, message).about(Topic::Plaintext));
            }
        }
    }
    Ok(notices)
}

/// Returns another one of `environments` in which the key of `address` is a secret.
fn find_secret(
    view: &View,
    address: &Address,
    environments: impl Iterator<Item = Environment>,
) -> Result<Option<Environment>> {
    for environment in environments.filter(|other| *other != address.environment) {
        let other = address.in_environment(environment);
        if query::is_secret(view, &other)? && query::current_version(view, &other)? > 0 {
            return Ok(Some(environment));
        }
    }
    Ok(None)
}
