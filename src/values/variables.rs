//! Finds the variables that a prompt requires. The prompt can be invalid, such as a draft in an editor.

use std::collections::HashSet;

use crate::json::Tree;
use crate::template;

/// The key prefix of prompts. A string under this prefix is a text prompt.
pub const PREFIX: &str = "prompt/";

/// Returns whether the value of the entry `key` is a chat prompt or a text prompt.
#[must_use]
pub fn is_prompt(key: &str, value: &Tree) -> bool {
    messages(value).is_some() || key.starts_with(PREFIX) && value.as_str().is_some()
}

/// Returns false for most values that aren't prompts, without parsing them.
#[must_use]
pub fn may_be_prompt(key: &str, json: &str) -> bool {
    key.starts_with(PREFIX) && json.trim_start().starts_with(['"', '{'])
        || json.contains("\"messages\"")
}

/// Returns the messages of a prompt, or `None` if the value is not a prompt.
#[must_use]
pub fn messages(value: &Tree) -> Option<&[Tree]> {
    let Tree::Array(messages) = value.get("messages")? else { return None };
    let is_message =
        |message: &Tree| message.get("role").is_some() || placeholder(message).is_some();
    (messages.is_empty() || messages.iter().any(is_message)).then_some(messages)
}

/// Returns the placeholder's name, or `None` if this is a regular message.
#[must_use]
pub fn placeholder(message: &Tree) -> Option<&str> {
    let field = |name| message.get(name).and_then(Tree::as_str).unwrap_or_default();
    (field("type") == "placeholder").then(|| field("name"))
}

/// The variables that a prompt declares.
pub struct Declared<'p>(HashSet<&'p str>);

impl<'p> Declared<'p> {
    #[must_use]
    pub fn of(prompt: &'p Tree) -> Self {
        let variables = prompt.get("variables").map(Tree::members).unwrap_or_default();
        Self(variables.iter().map(|(name, _)| name.as_str()).collect())
    }

    /// Finds the `{{name}}` variables in a string of the prompt, with their byte ranges.
    #[must_use]
    pub fn names(&self, lines: &str) -> Vec<(std::ops::Range<usize>, String)> {
        template::names(lines, |name| self.0.contains(name))
    }
}

/// Returns every variable occurrence in a prompt, with a flag that is true for message
/// placeholders.
#[must_use]
pub fn occurrences(prompt: &Tree) -> Vec<(String, bool)> {
    let declared = Declared::of(prompt);
    let in_text = declared.names(prompt.as_str().unwrap_or_default()).into_iter();
    let mut occurrences = Vec::from_iter(in_text.map(|(_, name)| (name, false)));
    for message in messages(prompt).unwrap_or_default() {
        occurrences.extend(placeholder(message).map(|name| (name.to_owned(), true)));
        let mut parts: Vec<&Tree> = message.get("content").into_iter().collect();
        while let Some(part) = parts.pop() {
            parts.extend(
                part.items().iter().chain(part.members().iter().map(|(_, part)| part)).rev(),
            );
            let names = declared.names(part.as_str().unwrap_or_default());
            occurrences.extend(names.into_iter().map(|(_, name)| (name, false)));
        }
    }
    occurrences
}

/// Returns the variables that `after` requires and `before` doesn't, in order of first use. A
/// variable that becomes a placeholder, or the reverse, is new because it needs another type.
#[must_use]
pub fn added(before: &Tree, after: &Tree) -> Vec<String> {
    let mut known: HashSet<_> = occurrences(before).into_iter().collect();
    let added = occurrences(after).into_iter().filter(|variable| known.insert(variable.clone()));
    added.map(|(name, _)| name).collect()
}
