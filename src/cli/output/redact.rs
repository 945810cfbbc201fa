//! Detects plaintext credentials and masks them in previews, which often end up in CI logs.

use std::collections::HashMap;

use llm_config_values::json::{MASK, Tree};
use llm_config_values::rollout::PREFIX;
use serde_json::value::RawValue;

/// Field name suffixes that indicate a credential.
const CREDENTIALS: [&str; 11] = [
    "api_key",
    "secret",
    "secret_key",
    "access_key",
    "master_key",
    "password",
    "access_token",
    "api_token",
    "auth_token",
    "auth_value",
    "authorization",
];
/// The prefix that LiteLLM uses for environment variable references.
const VARIABLE: &str = "os.environ/";

/// Returns true if a string looks like an API key or password, based on its field name or contents.
pub(crate) fn is_credential(name: &str, text: &str) -> bool {
    let name = name.to_ascii_lowercase().replace('-', "_");
    !text.is_empty()
        && !text.contains(VARIABLE)
        && (CREDENTIALS.iter().any(|end| name.ends_with(end)) || has_password(text))
}

/// Returns true for a URL with a password, such as `postgresql://user:password@host/database`.
fn has_password(text: &str) -> bool {
    let host = text.split_once("://").and_then(|(_, rest)| rest.split(['/', ' ']).next());
    let user = host.and_then(|host| host.rsplit_once('@'));
    user.is_some_and(|(user, _)| user.contains(':'))
}

/// Returns true if a preview of this entry would mask a credential.
pub(crate) fn has_credential(key: &str, value: &RawValue) -> bool {
    Tree::of(value).is_some_and(|mut tree| mask(&mut tree, key, &mut HashMap::new()) > 0)
}

/// Masks the credentials in an entry's old and new value. A credential that differs between the two
/// is marked, so that the diff still shows the change.
pub(super) fn mask_credentials(
    key: &str,
    values: [Option<&RawValue>; 2],
) -> [Option<Box<RawValue>>; 2] {
    let mut seen = HashMap::new();
    values.map(|value| {
        let value = value?;
        let Some(mut tree) = Tree::of(value) else { return Some(value.to_owned()) };
        match mask(&mut tree, key, &mut seen) {
            0 => Some(value.to_owned()),
            _ => RawValue::from_string(tree.compact()).ok(),
        }
    })
}

/// Returns the number of masked strings. `seen` maps paths to the credentials that were found there.
fn mask(tree: &mut Tree, path: &str, seen: &mut HashMap<String, String>) -> usize {
    match tree {
        Tree::Array(items) => {
            let items = items.iter_mut().enumerate();
            items.map(|(index, item)| mask(item, &format!("{path}[{index}]"), seen)).sum()
        }
        Tree::Object(fields) => fields
            .iter_mut()
            .map(|(name, value)| match path.strip_prefix(PREFIX) {
                // A rollout's candidate is a value of the key that it targets.
                Some(key) if name == "value" => mask(value, key, seen),
                _ => mask(value, &format!("{path}.{name}"), seen),
            })
            .sum(),
        Tree::String(text) if is_credential(path, text) => {
            let is_changed =
                seen.insert(path.to_owned(), text.clone()).is_some_and(|old| old != *text);
            *text = MASK.trim_matches('"').to_owned() + if is_changed { " (changed)" } else { "" };
            1
        }
        Tree::Plain(_) | Tree::String(_) => 0,
    }
}
