//! Finds the credentials in an imported file, and turns them into secrets or warns about them.

use std::collections::{BTreeSet, HashSet};

use anyhow::ensure;
use llm_config_values::credentials::{VARIABLE, credential_paths, visit_credentials};
use llm_config_values::import::{Detected, STAYS_PLAINTEXT, detect, stays_plaintext};
use llm_config_values::json::Tree;
use serde_json::value::RawValue;

use super::list;
use super::variables::Names;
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
    let is_unchanged_guess = |(key, value): &mut (String, Box<RawValue>)| {
        let stored = own.entries.get(key).filter(|entry| !entry.secret);
        let stored = stored.and_then(|entry| str::from_utf8(&entry.value).ok());
        stored.is_some_and(|stored| stays_plaintext(key, value.get(), stored))
    };
    let guesses = Entries::from_iter(entries.extract_if(.., is_unchanged_guess));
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
        let mut secrets = extract(entries, is_litellm, stored)?;
        secrets.extend(entries.iter().map(|(key, _)| key.clone()).filter(|key| is_secret(key)));
        Ok(secrets)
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

/// Returns the keys of the entries that are credentials. In a LiteLLM file, first moves each nested
/// credential to a new entry and leaves a reference to it.
fn extract(
    entries: &mut Entries,
    is_litellm: bool,
    served: &Snapshot,
) -> anyhow::Result<BTreeSet<String>> {
    let moved = if is_litellm { move_to_variables(entries, served)? } else { Entries::new() };
    let mut secrets = BTreeSet::from_iter(moved.iter().map(|(name, _)| name.clone()));
    let mut unsupported = Vec::new();
    for (key, value) in entries.iter() {
        match detect(key, value.get()) {
            Detected::Nothing => {}
            Detected::Secret => {
                secrets.insert(key.clone());
            }
            Detected::Unsupported(paths) => unsupported.extend(paths),
        }
    }
    ensure!(
        unsupported.is_empty(),
        "cannot encrypt {}, because a secret is a string with its own key; quote each value and move it to the top level of the file, or pass --format litellm for a LiteLLM file. Nothing was written",
        list(unsupported.iter().map(String::as_str))
    );
    entries.extend(moved);
    Ok(secrets)
}

/// Replaces the credentials with references, and returns an entry for each.
fn move_to_variables(entries: &mut Entries, served: &Snapshot) -> anyhow::Result<Entries> {
    let mut names = Names::new(entries, served);
    let mut moved = Vec::new();
    for (key, value) in entries.iter_mut() {
        let Some(original) = Tree::of(value) else { continue };
        let mut tree = original.clone();
        visit_credentials(&mut tree, key, &mut |path, credential| {
            // LiteLLM resolves references only in the fields of an object.
            if let Tree::Plain(text) | Tree::String(text) = credential
                && !path.ends_with(']')
            {
                let name = names.choose(key, &original, path);
                let reference = Tree::String(format!("{VARIABLE}{name}"));
                moved.push((name, Tree::String(std::mem::take(text))));
                *credential = reference;
            }
        });
        if tree != original {
            *value = RawValue::from_string(tree.compact())?;
        }
    }
    moved
        .into_iter()
        .map(|(name, secret)| Ok((name, RawValue::from_string(secret.compact())?)))
        .collect()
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
        say!("hint: --detect-secrets encrypts only the credentials");
    }
}

/// Returns the warning for credentials that are imported without `--secret`.
fn plaintext_warning(keys: &[&str]) -> String {
    format!(
        "warning: these credentials are stored in plaintext and visible to anyone with read \
         access, including in the history: {}; rotate them and import them with --secret",
        list(keys.iter().copied())
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::document;

    fn extract(entries: &mut Entries, is_litellm: bool) -> anyhow::Result<BTreeSet<String>> {
        super::extract(entries, is_litellm, &Snapshot::default())
    }

    #[test]
    fn plaintext_warning_says_how_to_recover() {
        let warning = plaintext_warning(&["OPENAI_API_KEY"]);
        assert!(warning.contains("\"OPENAI_API_KEY\""), "{warning}");
        assert!(warning.ends_with("rotate them and import them with --secret"), "{warning}");
    }

    #[test]
    fn each_litellm_credential_gets_an_unused_variable() {
        let file = r#"{
            "model/gpt-4.1": [
                {"litellm_params": {"api_key": "os.environ/MODEL_GPT_4_1_API_KEY"}},
                {"litellm_params": {"api_key": "a", "rpm": 1e3}}
            ],
            "model/gpt-4-1": [{"litellm_params": {"api_key": "b"}}],
            "general_settings": {"master_key": 1234}
        }"#;
        let mut entries = document::entries(file).unwrap();
        assert_eq!(extract(&mut entries, true).unwrap().len(), 3);
        let lines: Vec<String> =
            entries.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert!(
            lines[0].ends_with(r#""os.environ/MODEL_GPT_4_1_API_KEY_2","rpm":1e3}}]"#),
            "{lines:?}"
        );
        assert_eq!(
            lines[3..],
            [
                r#"MODEL_GPT_4_1_API_KEY_2="a""#,
                r#"MODEL_GPT_4_1_API_KEY_3="b""#,
                r#"GENERAL_SETTINGS_MASTER_KEY="1234""#
            ]
        );
    }

    #[test]
    fn rejects_credentials_that_cannot_be_secrets() {
        for (file, is_litellm, path) in [
            (r#"{"client": {"api_key": "SECRET"}}"#, false, "client.api_key"),
            (r#"{"password": 1234}"#, false, "password"),
            (r#"{"settings": {"api_keys": ["SECRET"]}}"#, true, "settings.api_keys[0]"),
        ] {
            let error =
                extract(&mut document::entries(file).unwrap(), is_litellm).unwrap_err().to_string();
            assert!(error.contains(&format!("{path:?}")) && !error.contains("SECRET"), "{error}");
        }
    }
}
