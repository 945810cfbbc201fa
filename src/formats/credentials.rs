//! Finds the credentials in an imported file, and gives each one an entry that can be a secret.

mod variables;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use llm_config_values::credentials::{VARIABLE, visit_credentials};
use llm_config_values::import::{Detected, detect, stays_plaintext};
use llm_config_values::json::{RawValue, Tree};

use self::variables::Names;
use crate::document::Entries;
use crate::warnings::List;

/// The JSON value of each stored key, or `None` if it is a secret.
pub type Stored<'a> = BTreeMap<&'a str, Option<&'a str>>;

/// Removes and returns the entries that stay in plaintext, although they might be credentials. `own`
/// has no inherited entries.
pub fn take_unchanged_guesses(entries: &mut Entries, own: &Stored<'_>) -> Entries {
    let is_unchanged_guess = |(key, value): &mut (String, Box<RawValue>)| {
        let stored = own.get(key.as_str()).copied().flatten();
        stored.is_some_and(|stored| stays_plaintext(key, value.get(), stored))
    };
    entries.extract_if(.., is_unchanged_guess).collect()
}

/// Returns the keys of the entries that are credentials. In a LiteLLM file, first moves each nested
/// credential to a new entry and leaves a reference to it. `served` includes the inherited entries.
///
/// Fails if a credential can't be stored as a secret.
pub fn extract(
    entries: &mut Entries,
    is_litellm: bool,
    served: &Stored<'_>,
) -> anyhow::Result<BTreeSet<String>> {
    let moved = if is_litellm { move_to_variables(entries, served)? } else { Entries::new() };
    let mut secrets = BTreeSet::from_iter(moved.iter().map(|(name, _)| name.clone()));
    let mut unsupported = List::default();
    for (key, value) in entries.iter() {
        match detect(key, value.get()) {
            Detected::Nothing => {}
            Detected::Secret => {
                secrets.insert(key.clone());
            }
            Detected::Unsupported(paths) => {
                paths.iter().for_each(|path| unsupported.push(format_args!("{path:?}")));
            }
        }
    }
    ensure!(
        unsupported.is_empty(),
        "cannot encrypt {unsupported}, because a secret is a string with its own key; quote each value and move it to the top level of the file, or pass --format litellm for a LiteLLM file. Nothing was written"
    );
    entries.extend(moved);
    Ok(secrets)
}

/// Replaces the credentials with references, and returns an entry for each.
fn move_to_variables(entries: &mut Entries, served: &Stored<'_>) -> anyhow::Result<Entries> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document;

    fn extract(entries: &mut Entries, is_litellm: bool) -> anyhow::Result<BTreeSet<String>> {
        super::extract(entries, is_litellm, &Stored::new())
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
    fn moves_a_bearer_token_but_no_reference() {
        let file = r#"{"model/a": [{"litellm_params": {
            "api_key": "${OPENAI_API_KEY}",
            "extra_headers": {"Helicone-Auth": "Bearer sk-helicone-0123456789abcdefgh"}
        }}]}"#;
        let mut entries = document::entries(file).unwrap();
        let secrets = extract(&mut entries, true).unwrap();
        assert_eq!(Vec::from_iter(secrets), ["MODEL_A_EXTRA_HEADERS_HELICONE_AUTH"]);
        assert_eq!(entries[1].1.get(), r#""Bearer sk-helicone-0123456789abcdefgh""#);
        assert!(entries[0].1.get().contains("${OPENAI_API_KEY}"));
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
