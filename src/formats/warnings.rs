//! Warnings about input values that are ambiguous or probably unintended.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use llm_config_values::json::{RawValue, Tree};

use crate::document::Entries;

/// The number of items that a message lists.
const ITEMS_SHOWN: usize = 10;

/// A set of warnings, each with the locations it applies to.
#[derive(Debug, Default)]
pub struct Warnings {
    lines: BTreeMap<&'static str, BTreeSet<u64>>,
    paths: BTreeMap<&'static str, List>,
    messages: Vec<String>,
    /// The keys that the file contains, but that are not imported.
    pub skipped_keys: Vec<String>,
}

impl Warnings {
    pub(crate) fn add(&mut self, line: u64, warning: &'static str) {
        self.lines.entry(warning).or_default().insert(line);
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

    /// Returns the first line at which a warning was recorded.
    pub fn first_line(&self, warning: &str) -> Option<u64> {
        self.lines.get(warning)?.first().copied()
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
struct List {
    shown: Vec<String>,
    more: usize,
}

impl List {
    fn push(&mut self, item: impl Display) {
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

/// Returns a warning if values contain the character that stands for undecodable bytes.
pub fn corruption(entries: &Entries) -> Option<String> {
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
