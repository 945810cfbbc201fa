//! Warnings about input values that are ambiguous or probably unintended.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use llm_config_values::credentials::mentions_credential;
use llm_config_values::json::{RawValue, Tree};

use crate::document::Entries;

/// The number of items that a message lists.
const ITEMS_SHOWN: usize = 10;

pub(crate) const REFERENCE: &str = "references such as `${NAME}` are not resolved";

/// A set of warnings, each with the locations it applies to.
#[derive(Debug, Default)]
pub struct Warnings {
    lines: BTreeMap<&'static str, BTreeSet<u64>>,
    paths: BTreeMap<&'static str, List>,
    messages: Vec<String>,
    /// The keys that the file contains, but that are not imported.
    pub skipped_keys: Vec<String>,
    pub ambiguous: AmbiguousValues,
}

/// The values that another `.env` parser would read differently, with the line and the reason for each.
#[derive(Debug, Default)]
pub struct AmbiguousValues(BTreeMap<String, (u64, &'static str)>);

impl AmbiguousValues {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Fails if one of the secrets that an import is about to write is ambiguous. A secret is masked, so
    /// no one would notice a wrong value before a login fails.
    pub fn check_secrets<'k>(&self, keys: impl Iterator<Item = &'k str>) -> Result<(), String> {
        let first = keys.filter_map(|key| Some((self.0.get(key)?, key))).min();
        if let Some(((line, reason), key)) = first {
            return Err(format!("line {line}: the secret {key:?} is ambiguous: {reason}"));
        }
        Ok(())
    }
}

impl Warnings {
    pub(crate) fn add(&mut self, line: u64, warning: &'static str) {
        self.lines.entry(warning).or_default().insert(line);
    }

    /// Records a warning that becomes an error if the value of `key` is stored as a secret.
    pub(crate) fn add_ambiguous(&mut self, key: &str, line: u64, warning: &'static str) {
        self.add(line, warning);
        self.ambiguous.0.insert(key.to_owned(), (line, warning));
    }

    /// Records a warning at a path such as `model_list[0].litellm_params`.
    pub(crate) fn add_at(&mut self, path: impl Display, warning: &'static str) {
        self.paths.entry(warning).or_default().push(path);
    }

    /// Records a warning that is never merged with others or shortened.
    pub(crate) fn add_message(&mut self, message: String) {
        self.messages.push(message);
    }

    /// Removes a warning that was recorded at paths.
    pub fn remove(&mut self, warning: &str) {
        self.paths.remove(warning);
    }

    /// Returns one message per warning, listing its first few locations.
    pub fn messages(&self) -> impl Iterator<Item = String> {
        let lines = self.lines.iter().map(|(warning, lines)| {
            let word = if lines.len() == 1 { "line" } else { "lines" };
            format!("{word} {}: {warning}", List::from_iter(lines))
        });
        let paths = self.paths.iter().map(|(warning, paths)| format!("{paths}: {warning}"));
        lines.chain(paths).chain(self.messages.iter().cloned())
    }
}

/// A comma-separated list that keeps only its first items, and counts the others.
#[derive(Debug, Default)]
pub(crate) struct List {
    shown: Vec<String>,
    more: usize,
}

impl List {
    pub(crate) fn is_empty(&self) -> bool {
        self.shown.is_empty()
    }

    pub(crate) fn push(&mut self, item: impl Display) {
        if self.shown.len() < ITEMS_SHOWN {
            self.shown.push(item.to_string());
        } else {
            self.more += 1;
        }
    }
}

impl<T: Display> FromIterator<T> for List {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut list = Self::default();
        items.into_iter().for_each(|item| list.push(item));
        list
    }
}

impl Display for List {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.shown.join(", "))?;
        if self.more > 0 {
            write!(f, ", … and {} more", self.more)?;
        }
        Ok(())
    }
}

/// Formats the first few keys as a quoted, comma-separated list.
pub fn list_keys<'a>(keys: impl Iterator<Item = &'a str>) -> String {
    List::from_iter(keys.map(|key| format!("{key:?}"))).to_string()
}

/// Returns the warnings about the values of a file in any format.
pub fn about_values(entries: &Entries) -> Vec<String> {
    corruption(entries).into_iter().chain(mentioned_credentials(entries)).collect()
}

fn mentioned_credentials(entries: &Entries) -> Option<String> {
    let mentioning = entries.iter().filter(|(key, value)| mentions_credential(key, value.get()));
    let keys = List::from_iter(mentioning.map(|(key, _)| format!("{key:?}")));
    if keys.is_empty() {
        return None;
    }
    Some(format!(
        "the text of {keys} mentions a key or a URL with a password, which is not encrypted automatically; if it is real, remove it and rotate it"
    ))
}

/// Returns a warning if values contain the character that stands for undecodable bytes.
fn corruption(entries: &Entries) -> Option<String> {
    // Check the raw text first to avoid parsing most values.
    let is_corrupt = |value: &RawValue| {
        let text = value.get();
        (text.contains('\u{fffd}') || text.contains("\\u"))
            && Tree::of(value).is_some_and(|tree| tree.has_char('\u{fffd}'))
    };
    let corrupt_keys: Vec<&str> =
        entries.iter().filter(|entry| is_corrupt(&entry.1)).map(|entry| entry.0.as_str()).collect();
    if corrupt_keys.is_empty() {
        return None;
    }
    Some(format!(
        "these values contain U+FFFD and were probably corrupted before the import: {}; store binary data as base64",
        list_keys(corrupt_keys.into_iter())
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_locations_by_warning() {
        let mut warnings = Warnings::default();
        (1..=2).for_each(|line| warnings.add(line, "x"));
        warnings.add(7, "y");
        warnings.add_at("a[0].b", "x");
        let messages: Vec<String> = warnings.messages().collect();
        assert_eq!(messages, ["lines 1, 2: x", "line 7: y", "a[0].b: x"]);
    }

    #[test]
    fn counts_the_items_that_it_omits() {
        assert_eq!(
            List::from_iter(1..=12).to_string(),
            "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, … and 2 more"
        );
    }
}
