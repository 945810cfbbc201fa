//! Masks the credentials in values that are shown in summaries and diffs.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use super::shapes::{could_contain_key, has_url_password, is_provider_key, is_webhook};
use super::visit_credentials;
use crate::json::{MASK, RawValue, Tree};

/// Returns an entry's JSON with its credentials masked, or `None` if there is nothing to mask.
#[must_use]
pub fn masked_preview(key: &str, json: &str) -> Option<String> {
    let [_, shown] = mask_credentials(key, [None, Some(RawValue::parse(json).ok()?)]);
    let shown = shown?;
    (shown.get() != json.trim()).then(|| shown.get().to_owned())
}

/// Masks the credentials in an entry's old and new value, including those within longer text. A
/// credential that differs between the two is marked, so that the diff still shows the change.
#[must_use]
pub fn mask_credentials(key: &str, values: [Option<&RawValue>; 2]) -> [Option<Box<RawValue>>; 2] {
    // The paths of a value can be hundreds of times larger than the value, so only hashes are kept.
    let hasher = RandomState::new();
    let mut by_path = HashMap::new();
    let mut embedded = HashMap::new();
    values.map(|value| {
        let value = value?;
        let Some(mut tree) = Tree::of(value) else { return Some(value.to_owned()) };
        let mut is_masked = false;
        visit_credentials(&mut tree, key, &mut |path, credential| {
            let text = credential.compact();
            let old = by_path.insert(hasher.hash_one(path), text.clone());
            let suffix = if old.is_some_and(|old| old != text) { " (changed)" } else { "" };
            *credential = Tree::String(MASK.trim_matches('"').to_owned() + suffix);
            is_masked = true;
        });
        is_masked |= mask_embedded_keys(&mut tree, &mut embedded);
        if is_masked { RawValue::from_string(tree.compact()).ok() } else { Some(value.to_owned()) }
    })
}

/// Masks the API keys within longer text, such as a prompt, and returns whether there were any. `seen`
/// numbers the distinct keys, so that two values still differ where a key was replaced.
pub(super) fn mask_embedded_keys(tree: &mut Tree, seen: &mut HashMap<String, usize>) -> bool {
    let mut is_masked = false;
    match tree {
        Tree::String(text) if text.contains("://") || could_contain_key(text) => {
            let shown = without_keys(text, seen);
            is_masked = shown != *text;
            *text = shown;
        }
        Tree::Plain(_) | Tree::String(_) => {}
        Tree::Array(items) => {
            for item in items {
                is_masked |= mask_embedded_keys(item, seen);
            }
        }
        Tree::Object(fields) => {
            for (_, value) in fields {
                is_masked |= mask_embedded_keys(value, seen);
            }
        }
    }
    is_masked
}

fn without_keys(text: &str, seen: &mut HashMap<String, usize>) -> String {
    // URLs come first, because they contain the punctuation that ends a key.
    let text = mask_words(text, char::is_whitespace, has_secret_url, seen);
    let ends_key = |char: char| !char.is_ascii_alphanumeric() && !"-_".contains(char);
    mask_words(&text, ends_key, is_provider_key, seen)
}

/// Returns true if a word contains a webhook URL or a URL with a password, even within punctuation.
fn has_secret_url(word: &str) -> bool {
    let ends_url = |char: char| !char.is_ascii_alphanumeric() && !"-./:_".contains(char);
    has_url_password(word)
        || word
            .split(ends_url)
            .any(|part| part.find("https://").is_some_and(|start| is_webhook(&part[start..])))
}

fn mask_words(
    text: &str,
    is_separator: fn(char) -> bool,
    is_secret: fn(&str) -> bool,
    seen: &mut HashMap<String, usize>,
) -> String {
    let mut shown = String::with_capacity(text.len());
    for part in text.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        if is_secret(word) {
            let next_number = seen.len() + 1;
            let number = seen.entry(word.to_owned()).or_insert(next_number);
            shown += &part.replace(word, &format!("(masked key {number})"));
        } else {
            shown += part;
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credentials::{has_credential, mentions_credential};

    #[test]
    fn masks_keys_and_urls_within_text() {
        for word in [
            "sk-planted-0123456789",
            "(https://hooks.slack.com/services/T0/B0/x),",
            "postgres://me:hunter@db/x",
        ] {
            let json = format!(r#""See https://example.com/ and {word} now""#);
            let expected = r#""See https://example.com/ and (masked key 1) now""#;
            assert_eq!(masked_preview("note", &json).as_deref(), Some(expected));
            assert!(!has_credential("note", &json) && mentions_credential("note", &json), "{json}");
        }
        assert_eq!(masked_preview("note", r#""See https://example.com/""#), None);
    }

    #[test]
    fn masks_only_credentials() {
        assert_eq!(masked_preview("DB_PASS", r#""hunter""#).as_deref(), Some(MASK));
        let client = masked_preview("client", r#"{"api_key": "x", "rpm": 1e3}"#);
        assert_eq!(client.as_deref(), Some(r#"{"api_key":"********","rpm":1e3}"#));
        let json = r#"{"api_key": "${KEY}", "prompt_cache_key": "support-assistant-v2"}"#;
        assert_eq!(masked_preview("client", json), None);
    }
}
