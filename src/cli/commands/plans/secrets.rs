//! Checks secrets before they are written. The server's plan knows which values become secrets,
//! including those that override an inherited secret or replace a deleted one.

use std::collections::BTreeMap;

use anyhow::ensure;
use llm_config_client::v1::txn_op::{Op, Set};
use llm_config_client::{Client, v1};
use llm_config_values::import::{self, Current, Detected};

use super::fallback;
use crate::args::Format;
use crate::error::{Usage, rejection};
use crate::output::{self, confirm, effects};
use crate::session::Session;
use crate::session::dry_run::EntryAddress;

/// The number of keys that one plan asks about.
const KEYS_PER_PLAN: usize = 1_000;

/// The keys whose new value is a secret even without the `secret` flag, and the reason for each.
pub(crate) type Implied = BTreeMap<String, Current<'static>>;

/// Finds the implied secrets among `keys`, by planning to empty them.
pub(crate) async fn implied(
    client: &Client,
    namespace: &str,
    environment: &str,
    keys: &[&str],
) -> anyhow::Result<Implied> {
    let blank = |key: &&str| {
        let set = Set {
            namespace: namespace.to_owned(),
            key: (*key).to_owned(),
            environment: environment.to_owned(),
            value: "\"\"".into(),
            ..Default::default()
        };
        v1::TxnOp { op: Some(Op::Set(set)) }
    };
    let mut secrets = Implied::new();
    for keys in keys.chunks(KEYS_PER_PLAN) {
        let operations = Vec::from_iter(keys.iter().map(blank));
        let result = match super::try_get(client, super::write(operations.clone())).await {
            Ok(Some(plan)) => Ok(plan),
            Ok(None) => fallback::plan(client, &operations).await,
            Err(error) => Err(error),
        };
        let plan = match result {
            Err(error) if is_left_to_write(&error) => continue,
            result => result?,
        };
        // A caller who can't read gets only the notices, and a fallback plan has only the writes.
        let notices = plan.notices.into_iter().filter(|notice| notice.topic == "empty");
        secrets.extend(notices.map(|notice| (notice.key, Current::DeletedSecret)));
        let versions = plan.writes.into_iter().filter_map(|write| write.after);
        secrets.extend(
            versions.filter(|entry| entry.secret).map(|entry| (entry.key, Current::DeletedSecret)),
        );
        // Only an effect proves that a secret is still served.
        for effect in &plan.effects {
            let [served, _] = effects::stable(effect);
            if served.is_some_and(|entry| entry.secret) {
                secrets.insert(effect.key.clone(), Current::Secret);
            }
        }
    }
    Ok(secrets)
}

/// Returns whether the write itself would get the same error, and can describe it better.
pub(crate) fn is_left_to_write(error: &anyhow::Error) -> bool {
    rejection(error).is_some_and(|rejection| {
        matches!(&*rejection.code, "INVALID_ARGUMENT" | "PERMISSION_DENIED")
    })
}

/// `flag` is the write's `secret` flag.
async fn is_secret(
    client: &Client,
    address: &EntryAddress,
    flag: Option<bool>,
) -> anyhow::Result<bool> {
    let (namespace, key, environment) = address;
    match flag {
        Some(is_secret) => Ok(is_secret),
        None => Ok(implied(client, namespace, environment, &[key]).await?.contains_key(key)),
    }
}

/// Fails if the value would be an empty secret. `flag` is the write's `secret` flag.
pub(crate) async fn reject_empty(
    client: &Client,
    address: &EntryAddress,
    json: &str,
    flag: Option<bool>,
) -> anyhow::Result<()> {
    if import::is_blank(json) && is_secret(client, address, flag).await? {
        return Err(empty_error(&format!("{:?}", address.1)).into());
    }
    Ok(())
}

pub(crate) fn empty_error(keys: &str) -> Usage {
    Usage(format!(
        "the secret {keys} would be empty, so nothing was written; check for an unset variable, or use --allow-empty"
    ))
}

/// Offers a terminal user to encrypt a recognized credential, and returns whether they accept.
pub(crate) async fn offer_encryption(
    session: &Session,
    address: &EntryAddress,
    json: &str,
) -> anyhow::Result<bool> {
    let is_person = output::is_interactive() && session.output.format == Format::Table;
    if !is_person || import::detect(&address.1, json) != Detected::Secret {
        return Ok(false);
    }
    if is_secret(&session.client, address, None).await? {
        return Ok(false);
    }
    say!("{:?} looks like a credential", address.1);
    if confirm("encrypt it as a secret?")? {
        return Ok(true);
    }
    ensure!(
        confirm("store it in plaintext, visible to anyone with read access?")?,
        "nothing was written"
    );
    Ok(false)
}
