//! Finds the credentials in an imported file, and turns them into secrets or warns about them.

use std::collections::{BTreeSet, HashSet};

use anyhow::ensure;
use llm_config_formats::credentials::{self, Stored};
use llm_config_values::credentials::credential_paths;
use llm_config_values::import::STAYS_PLAINTEXT;
use llm_config_values::json::RawValue;

use super::list;
use crate::args::{FileFormat, Import};
use crate::commands::export::Snapshot;
use crate::formats::document::Entries;
use crate::output::{self, confirm};

/// Removes and returns the entries that `--detect-secrets` leaves in plaintext, and warns about them.
pub(super) fn take_unchanged_guesses(
    entries: &mut Entries,
    own: &Snapshot,
    import: &Import,
) -> Entries {
    if import.detect_secrets != Some(true) || import.secret {
        return Entries::new();
    }
    let guesses = credentials::take_unchanged_guesses(entries, &values(own));
    for (key, _) in &guesses {
        say!("warning: {} {STAYS_PLAINTEXT}", output::name(key));
    }
    guesses
}

/// Returns the keys to store as secrets. Without `--detect-secrets`, asks a terminal user first.
pub(super) fn encrypt(
    entries: &mut Entries,
    stored: &Snapshot,
    import: &Import,
) -> anyhow::Result<BTreeSet<String>> {
    let is_litellm = import.format == Some(FileFormat::Litellm);
    let is_secret = |key: &str| stored.entries.get(key).is_some_and(|entry| entry.secret);
    let all_secrets = |entries: &mut Entries| {
        let mut secrets = credentials::extract(entries, is_litellm, &values(stored))?;
        secrets.extend(entries.iter().map(|(key, _)| key.clone()).filter(|key| is_secret(key)));
        anyhow::Ok(secrets)
    };
    if import.detect_secrets == Some(true) {
        return all_secrets(entries);
    }
    let is_decided = import.detect_secrets.is_some() || import.secret || import.yes;
    if is_decided || import.dry_run || !output::is_interactive() {
        return Ok(BTreeSet::new());
    }
    let plaintext = entries.iter().filter(|(key, _)| !is_secret(key));
    let paths: Vec<String> =
        plaintext.flat_map(|(key, value)| credential_paths(key, value)).collect();
    if paths.is_empty() {
        return Ok(BTreeSet::new());
    }
    say!("the file contains credentials: {}", list(paths.iter().map(String::as_str)));
    if confirm("encrypt them as secrets?")? {
        return all_secrets(entries);
    }
    ensure!(
        confirm("store them in plaintext, visible to anyone with read access?")?,
        "nothing was written"
    );
    Ok(BTreeSet::new())
}

fn values(snapshot: &Snapshot) -> Stored<'_> {
    let mut values = Stored::new();
    for (key, entry) in &snapshot.entries {
        let json = if entry.secret { None } else { str::from_utf8(&entry.value).ok() };
        values.insert(key, json);
    }
    values
}

/// Lists the new secrets, and warns about the plaintext credentials that an import leaves behind.
pub(super) fn report_secrets(
    entries: &[(String, Box<RawValue>)],
    secrets: &BTreeSet<String>,
    before: &Snapshot,
) {
    if secrets.is_empty() {
        return;
    }
    say!("secrets in the file: {}", list(secrets.iter().map(String::as_str)));
    let replaced = entries.iter().filter_map(|(key, _)| before.entries.get(key));
    let leaked: Vec<&str> = replaced
        .filter(|old| !old.secret)
        .filter(|old| {
            let value = serde_json::from_slice::<&RawValue>(&old.value);
            value.is_ok_and(|value| !credential_paths(&old.key, value).is_empty())
        })
        .map(|old| old.key.as_str())
        .collect();
    if !leaked.is_empty() {
        say!(
            "warning: older versions of {} contain credentials in plaintext; rotate them, and see `llm-config erase`",
            list(leaked.into_iter())
        );
    }
}

pub(super) fn warn_about_plaintext(
    import: &Import,
    entries: &[(String, Box<RawValue>)],
    secrets: &HashSet<String>,
) {
    let is_credential = |(key, value): &&(String, Box<RawValue>)| {
        // The LiteLLM reader has already warned about nested credentials.
        (value.get().starts_with('"') || import.format != Some(FileFormat::Litellm))
            && !credential_paths(key, value).is_empty()
    };
    let keys = entries.iter().filter(is_credential).map(|(key, _)| key.as_str());
    let keys: Vec<_> = keys.filter(|key| !secrets.contains(*key)).collect();
    if !keys.is_empty() {
        say!("{}", plaintext_warning(&keys));
    }
}

/// Returns the warning for credentials that are imported without `--secret`.
fn plaintext_warning(keys: &[&str]) -> String {
    format!(
        "warning: these credentials are stored in plaintext and visible to anyone with read \
         access, including in the history: {}; rotate them and import them with --detect-secrets",
        list(keys.iter().copied())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plaintext_warning_says_how_to_recover() {
        let warning = plaintext_warning(&["OPENAI_API_KEY"]);
        assert!(warning.contains("\"OPENAI_API_KEY\""), "{warning}");
        assert!(
            warning.ends_with("rotate them and import them with --detect-secrets"),
            "{warning}"
        );
    }
}
