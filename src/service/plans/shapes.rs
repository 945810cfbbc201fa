//! Warns about new values that an application written for the current value might be unable to use.

use std::collections::BTreeSet;

use llm_config_domain::Address;
use llm_config_domain::effects::Effect;
use llm_config_domain::rollouts::rollout;
use llm_config_values::json::Tree;
use llm_config_values::rollout::percent;
use llm_config_values::variables;

use super::draft::plaintext;
use super::notices::{Notice, NoticeKind, Topic};

/// The number of variables that a warning lists.
const VARIABLES_SHOWN: usize = 20;

pub(super) fn warnings(effect: &Effect, address: &Address) -> Vec<Notice> {
    let before = effect.before.entry.as_deref().filter(|entry| !entry.is_erased);
    let Some(current) = before.and_then(plaintext) else { return Vec::new() };
    if effect.is_secret {
        return Vec::new();
    }
    let key = effect.key.as_str();
    let mut added = BTreeSet::new();
    let mut messages = Vec::new();
    for new in spreading_values(effect) {
        let [old_type, new_type] = [current, new].map(json_type);
        if old_type != new_type {
            messages.push(format!(
                "changes from {old_type} to {new_type}; applications that expect {old_type} can't use it"
            ));
        }
        if variables::may_be_prompt(key, new)
            && let Some((current, new)) = Tree::parse(current).zip(Tree::parse(new))
            && variables::is_prompt(key, &new)
        {
            added.extend(variables::added(&current, &new));
            messages.extend(losses(&current, &new));
        }
    }
    let others = messages
        .into_iter()
        .map(|message| NoticeKind::Warning.at(address, message).about(Topic::Type));
    about_new_variables(address, added).into_iter().chain(others).collect()
}

/// Returns the stable value after the change, and the candidate if more users receive it.
fn spreading_values(effect: &Effect) -> Vec<&str> {
    let stable = effect.after.entry.as_deref().filter(|entry| !entry.is_erased);
    stable.and_then(plaintext).into_iter().chain(spreading_candidate(effect)).collect()
}

/// Returns the candidate if it is new, or if more users receive it.
pub(super) fn spreading_candidate(effect: &Effect) -> Option<&str> {
    let new = effect.after.rollout.as_deref().and_then(rollout)?;
    let old = effect.before.rollout.as_deref().and_then(rollout);
    let is_spreading = old.is_none_or(|old| {
        old.value.get() != new.value.get() || percent(&old.share) < percent(&new.share)
    });
    is_spreading.then(|| new.value.get())
}

fn json_type(json: &str) -> &'static str {
    match json.as_bytes().first() {
        Some(b'"') => "a string",
        Some(b'{') => "an object",
        Some(b'[') => "an array",
        Some(b't' | b'f') => "a boolean",
        Some(b'n') => "null",
        _ => "a number",
    }
}

/// Describes what the current prompt has and the new one doesn't.
fn losses(current: &Tree, new: &Tree) -> Vec<String> {
    let mut messages = Vec::new();
    if current.get("model").is_some() && new.get("model").is_none() {
        messages.push("loses its model, so applications must supply one".to_owned());
    }
    let names = |prompt| {
        BTreeSet::from_iter(variables::occurrences(prompt).into_iter().map(|(name, _)| name))
    };
    let lost =
        Vec::from_iter(names(current).difference(&names(new)).take(VARIABLES_SHOWN).cloned());
    if !lost.is_empty() {
        let noun = if lost.len() == 1 { "variable" } else { "variables" };
        messages.push(format!(
            "no longer uses the {noun} {}, so the model doesn't receive that input",
            lost.join(", ")
        ));
    }
    messages
}

fn about_new_variables(address: &Address, names: BTreeSet<String>) -> Option<Notice> {
    let new_variables = Vec::from_iter(names.into_iter().take(VARIABLES_SHOWN));
    let (noun, pronoun) = match new_variables.len() {
        0 => return None,
        1 => ("variable", "it"),
        _ => ("variables", "them"),
    };
    let message = format!(
        "requires the new {noun} {}; applications that don't supply {pronoun} can't render this prompt",
        new_variables.join(", ")
    );
    Some(Notice { new_variables, ..NoticeKind::Warning.at(address, message) })
}
