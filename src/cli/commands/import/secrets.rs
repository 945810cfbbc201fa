//! Asks the server what a snapshot doesn't show: which keys inherit a secret, and which secrets are
//! unchanged.

use std::collections::HashSet;

use llm_config_client::v1::plan_request::{Intent, Write};
use llm_config_client::{Client, v1};
use llm_config_formats::warnings::AmbiguousValues;
use llm_config_values::import::{is_blank, is_reference_json};
use llm_config_values::json::MASK;

use super::plan::{Plan, parts};
use crate::args::Import;
use crate::commands::export::Snapshot;
use crate::commands::plans::{self, secrets};
use crate::error::is_too_large;
use crate::formats::document::Entries;
use crate::session::Session;

/// Returns the keys that have no entry, but whose value would be a secret. The server encrypts those
/// values anyway, so this only asks about the ones for which a rule needs to know.
pub(super) async fn implied(
    session: &Session,
    entries: &Entries,
    ambiguous: &AmbiguousValues,
    stored: &Snapshot,
    import: &Import,
) -> anyhow::Result<secrets::Implied> {
    let declares_secrets = import.propose.why.is_some() && import.detect_secrets == Some(true);
    let mut keys = Vec::new();
    for (key, value) in entries {
        let json = value.get();
        let is_relevant = json == MASK
            || is_blank(json)
            || is_reference_json(key, json)
            || ambiguous.contains(key)
            || declares_secrets && json.starts_with('"');
        if is_relevant && !stored.entries.contains_key(key) {
            keys.push(key.as_str());
        }
    }
    secrets::implied(
        &session.client,
        &import.namespace(),
        &session.global.environment_name(),
        &keys,
    )
    .await
}

/// Removes the steps that would write a secret's current value. Returns the server's plans for the
/// other secrets, which warn about stale values.
pub(super) async fn skip_unchanged(
    client: &Client,
    plan: &mut Plan,
) -> anyhow::Result<Vec<v1::Plan>> {
    let secret_keys: HashSet<_> = plan.secrets().collect();
    let steps = plan.steps.iter().filter(|step| secret_keys.contains(step.key.as_str()));
    // The empty secrets that remain were allowed.
    let import = Some(v1::ImportRules { allow_empty: true, ..Default::default() });

    let mut unchanged = HashSet::new();
    let mut compared = Vec::new();
    for part in parts(steps.cloned().collect()) {
        let operations = part.iter().map(|step| step.op.clone()).collect();
        let intent = Intent::Write(Write { operations, import, ..Default::default() });
        let result = match plans::get(client, intent).await {
            // Without a comparison, the secrets are written again.
            Err(error) if is_too_large(&error) || secrets::is_left_to_write(&error) => continue,
            result => result?,
        };
        let written: HashSet<_> =
            result.writes.iter().flat_map(|write| &write.after).map(|entry| &entry.key).collect();
        unchanged
            .extend(part.into_iter().map(|step| step.key).filter(|key| !written.contains(key)));
        compared.push(result);
    }
    plan.steps.retain(|step| !unchanged.contains(&step.key));
    plan.preview.changes.retain(|change| !unchanged.contains(&change.key));
    plan.preview.unchanged += unchanged.len() as u64;
    Ok(compared)
}
