//! Summarizes a change to a value in one line, such as `…within 30 → 60 days…`.
//!
//! The summary descends to each field or item that differs, and then to the words that
//! differ. Credentials are masked before anything is cut, because a part of a key is no longer
//! recognizable. The time is linear in the size of the values.

mod excerpt;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt;

use crate::credentials::mask_credentials;
use crate::json::{RawValue, Tree};

pub use excerpt::Excerpt;
use excerpt::{clip, visible};

/// Values of up to this length are shown whole.
const SHORT_CHARS: usize = 40;
/// In the diff of a longer value, the edit can be hard to find.
const LONG_CHARS: usize = 100;

/// Returns whether a plan shows a summary along with the diff of these JSON values.
#[must_use]
pub fn accompanies_diff(values: [Option<&str>; 2]) -> bool {
    let [Some(old), Some(new)] = values else { return false };
    old != new && [old, new].iter().all(|json| json.chars().nth(LONG_CHARS).is_some())
}

/// One difference between two values. All text is short, printable and on one line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// The location, such as `params.temperature` or `message 1 (system)`. Empty at the top level.
    pub path: String,
    pub edit: Edit,
    /// Whether the values have further differences that were left out.
    pub has_more: bool,
}

/// What happened at a [`Summary`]'s path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    /// A value was added, removed or replaced. Each side is JSON, which is truncated if it is long.
    Value { removed: Option<String>, added: Option<String> },
    /// A part of a string changed.
    Text(Excerpt),
    /// An object has the same fields in a different order.
    Reordered,
    /// The values are equal, and too long to show whole.
    Unchanged,
}

impl Summary {
    /// Returns the first difference. See [`Summary::list`].
    #[must_use]
    pub fn of(key: &str, values: [Option<&str>; 2]) -> Option<Self> {
        Self::list(key, values, 1)?.pop()
    }

    /// Returns the first `limit` differences between the old and new JSON of the entry `key`, where
    /// `None` means that it isn't set. Returns `None` if a value can't be parsed. Callers must not
    /// pass a secret's plaintext.
    #[must_use]
    pub fn list(key: &str, values: [Option<&str>; 2], limit: usize) -> Option<Vec<Self>> {
        let [old, new] = values.map(|json| json.map(serde_json::from_str::<&RawValue>).transpose());
        let masked = mask_credentials(key, [old.ok()?, new.ok()?]);
        let mut trees = [None, None];
        for (tree, value) in trees.iter_mut().zip(masked) {
            let Some(value) = value else { continue };
            *tree = Some(Tree::of(&value)?);
        }
        let mut found = match trees {
            // One extra difference shows whether there are more.
            [Some(old), Some(new)] if !is_short(&old) || !is_short(&new) => {
                compare("", &old, &new, limit + 1)
            }
            [old, new] => vec![replace("", old.as_ref(), new.as_ref())],
        };
        let has_more = found.len() > limit;
        found.truncate(limit);
        for summary in &mut found {
            summary.path = visible(&clip(&summary.path));
        }
        found.last_mut()?.has_more = has_more;
        Some(found)
    }

    /// Returns whether any removed or added text may have been left out.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        let sides = match &self.edit {
            Edit::Value { removed, added } => [removed.as_ref(), added.as_ref()],
            Edit::Text(excerpt) => [Some(&excerpt.removed), Some(&excerpt.added)],
            Edit::Reordered | Edit::Unchanged => [None, None],
        };
        self.has_more || sides.into_iter().flatten().any(|text| text.ends_with('…'))
    }

    fn at(path: &str, edit: Edit) -> Self {
        Self { path: path.to_owned(), edit, has_more: false }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        match &self.edit {
            Edit::Value { removed, added } => {
                let [old, new] =
                    [removed, added].map(|side| side.as_deref().unwrap_or("(not set)"));
                write!(f, "{old} → {new}")?;
            }
            Edit::Text(excerpt) => write!(f, "{excerpt}")?,
            Edit::Reordered => f.write_str("(fields reordered)")?,
            Edit::Unchanged => f.write_str("(same value as before)")?,
        }
        if self.has_more {
            f.write_str(" (and more)")?;
        }
        Ok(())
    }
}

fn is_short(value: &Tree) -> bool {
    value.compact().chars().nth(SHORT_CHARS).is_none()
}

fn replace(path: &str, old: Option<&Tree>, new: Option<&Tree>) -> Summary {
    let [removed, added] = [old, new].map(|value| Some(visible(&clip(&value?.compact()))));
    Summary::at(path, Edit::Value { removed, added })
}

/// Returns at least one difference, and at most `limit`.
fn compare(path: &str, old: &Tree, new: &Tree, limit: usize) -> Vec<Summary> {
    if old.same(new) {
        return vec![Summary::at(path, Edit::Unchanged)];
    }
    match (old, new) {
        (Tree::Object(old), Tree::Object(new)) => compare_fields(path, old, new, limit),
        (Tree::Array(old), Tree::Array(new)) => compare_items(path, old, new, limit),
        (Tree::String(before), Tree::String(after)) if !is_short(old) || !is_short(new) => {
            let excerpts = Excerpt::list(before, after, limit).into_iter();
            excerpts.map(|excerpt| Summary::at(path, Edit::Text(excerpt))).collect()
        }
        _ => vec![replace(path, Some(old), Some(new))],
    }
}

/// Compares a field or an item that can be missing on one side.
fn compare_optional(
    path: &str,
    old: Option<&Tree>,
    new: Option<&Tree>,
    limit: usize,
) -> Vec<Summary> {
    match (old, new) {
        (Some(old), Some(new)) => compare(path, old, new, limit),
        _ => vec![replace(path, old, new)],
    }
}

fn compare_fields(
    path: &str,
    old: &[(String, Tree)],
    new: &[(String, Tree)],
    limit: usize,
) -> Vec<Summary> {
    let [before, after] = [old, new]
        .map(|fields| fields.iter().map(|(name, value)| (name, value)).collect::<HashMap<_, _>>());
    let written =
        new.iter().filter(|(name, value)| !before.get(name).is_some_and(|old| old.same(value)));
    let removed = old.iter().filter(|(name, _)| !after.contains_key(name));
    let mut found = Vec::new();
    for (name, _) in written.chain(removed) {
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        let [old, new] = [&before, &after].map(|fields| fields.get(name).copied());
        found.extend(compare_optional(&path, old, new, limit - found.len()));
        if found.len() == limit {
            break;
        }
    }
    if found.is_empty() {
        found.push(Summary::at(path, Edit::Reordered));
    }
    found
}

fn compare_items<'t>(
    path: &str,
    mut old: &'t [Tree],
    mut new: &'t [Tree],
    limit: usize,
) -> Vec<Summary> {
    let mut found = Vec::new();
    // The position in the new list.
    let mut index = 0;
    while found.len() < limit {
        let unchanged;
        (unchanged, old, new) = trim_common(old, new, Tree::same);
        index += unchanged;
        let mut before = old.first();
        let mut after = new.first();
        // If the first item only moved, the difference is the item that displaced it.
        let contains = |items: &[Tree], item: &Tree| items.iter().any(|other| other.same(item));
        if new.len() > old.len() && before.is_some_and(|item| contains(new, item)) {
            before = None;
        } else if old.len() > new.len() && after.is_some_and(|item| contains(old, item)) {
            after = None;
        }
        let Some(item) = after.or(before) else { break };

        let remaining = limit - found.len();
        found.extend(match item.get("role").and_then(Tree::as_str) {
            Some(role) if path == "messages" => {
                let label = format!("message {} ({role})", index + 1);
                compare_messages(&label, before, after, remaining)
            }
            _ => compare_optional(&format!("{path}[{index}]"), before, after, remaining),
        });
        if before.is_some() {
            old = &old[1..];
        }
        if after.is_some() {
            new = &new[1..];
            index += 1;
        }
    }
    found
}

/// Compares two chat messages, whose label also stands for their `content` field.
fn compare_messages(
    label: &str,
    old: Option<&Tree>,
    new: Option<&Tree>,
    limit: usize,
) -> Vec<Summary> {
    let (Some(old), Some(new)) = (old, new) else {
        let [old, new] = [old, new].map(|message| message?.get("content").or(message));
        return vec![replace(label, old, new)];
    };
    let mut found = compare(label, old, new, limit);
    for summary in &mut found {
        if summary.path.strip_prefix(label) == Some(".content") {
            summary.path.truncate(label.len());
        }
    }
    found
}

/// Removes the common start and end of two lists. Returns the length of that start, and what remains.
fn trim_common<'a, T>(
    old: &'a [T],
    new: &'a [T],
    same: impl Fn(&T, &T) -> bool,
) -> (usize, &'a [T], &'a [T]) {
    let start = old.iter().zip(new).take_while(|(a, b)| same(a, b)).count();
    let old = &old[start..];
    let new = &new[start..];
    let end = old.iter().rev().zip(new.iter().rev()).take_while(|(a, b)| same(a, b)).count();
    (start, &old[..old.len() - end], &new[..new.len() - end])
}
