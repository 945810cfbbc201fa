//! Predicts from earlier renders whether a candidate prompt would fail. A rarely used prompt could
//! otherwise complete its rollout without a single render.
//!
//! A prediction is reported, but the candidate is still served. Verdicts are derived on each use, so
//! a verdict is withdrawn as soon as a render supplies the missing variable.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{OnceLock, PoisonError, RwLock, RwLockReadGuard};

use llm_config_values::template::{Problem, Prompt, Required, required_by_text};
use serde_json::Value;

use super::candidate::{Candidate, Rejected, split};
use super::entries::layer_of;
use super::prompt::{NOT_A_PROMPT, NOT_TEXT, describe};
use super::{Context, Values};
use crate::v1::ResolvedValue;

const NAMES_MAX: usize = 256;
const PROMPTS_MAX: usize = 4096;

/// Remembers the variable names that successful renders have supplied, used or not.
#[derive(Default)]
pub(super) struct Predictor(RwLock<Supplied>);

#[derive(Default)]
struct Supplied {
    /// By key and layer.
    usages: HashMap<String, HashMap<String, Usage>>,
    prompts: usize,
}

#[derive(Default)]
struct Usage {
    /// Stops growing once it exceeds [`NAMES_MAX`].
    names: HashSet<String>,
    /// Whether a chat prompt was rendered. A chat candidate can then replace a text prompt.
    accepts_chat: bool,
}

/// What a candidate needs from the application, beyond what the stable prompt needs.
pub(super) struct Requirements {
    needs_chat: bool,
    /// The additional variables, or the reason that the candidate can never be rendered.
    variables: Result<Vec<Required>, String>,
}

impl Predictor {
    /// Records a successful render. Returns whether a verdict may have changed.
    pub(super) fn record(
        &self,
        key: &str,
        layer: &str,
        values: &BTreeMap<String, Value>,
        is_chat: bool,
    ) -> bool {
        if !self.read().is_new(key, layer, values, is_chat) {
            return false;
        }
        let supplied = &mut *self.0.write().unwrap_or_else(PoisonError::into_inner);
        // Another thread may have reached a limit in the meantime.
        if !supplied.is_new(key, layer, values, is_chat) {
            return false;
        }
        let layers = supplied.usages.entry(key.to_owned()).or_default();
        supplied.prompts += usize::from(!layers.contains_key(layer));
        let Usage { names, accepts_chat } = layers.entry(layer.to_owned()).or_default();
        *accepts_chat |= is_chat;
        for name in values.keys() {
            if names.len() <= NAMES_MAX {
                names.insert(name.clone());
            }
        }
        true
    }

    /// Returns whether the prompt at `key` has been rendered in any layer.
    pub(super) fn has_rendered(&self, key: &str) -> bool {
        self.read().usages.contains_key(key)
    }

    /// Returns the problem that rendering the candidate would cause. `cache` belongs to the candidate.
    pub(super) fn verdict(
        &self,
        stable: &ResolvedValue,
        candidate: &[u8],
        cache: &OnceLock<Requirements>,
        layers: &str,
    ) -> Option<String> {
        let supplied = self.read();
        let Usage { names, accepts_chat } = supplied.get(&stable.key, layer_of(stable, layers))?;
        if names.len() > NAMES_MAX {
            return None;
        }
        let requirements = cache.get_or_init(|| requirements(&stable.value, candidate));
        if requirements.needs_chat && !accepts_chat {
            return Some(NOT_TEXT.to_owned());
        }
        match &requirements.variables {
            Ok(required) => {
                let missing = required.iter().find(|variable| !names.contains(&variable.name))?;
                Some(describe(&missing.problem))
            }
            Err(reason) => Some(reason.clone()),
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, Supplied> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Supplied {
    fn get(&self, key: &str, layer: &str) -> Option<&Usage> {
        self.usages.get(key)?.get(layer)
    }

    /// Returns whether a render adds a prompt, a name or a kind that there is room for.
    fn is_new(
        &self,
        key: &str,
        layer: &str,
        values: &BTreeMap<String, Value>,
        is_chat: bool,
    ) -> bool {
        match self.get(key, layer) {
            Some(Usage { names, accepts_chat }) => {
                let is_first_chat = is_chat && !accepts_chat;
                let has_new_name = values.keys().any(|name| !names.contains(name));
                names.len() <= NAMES_MAX && (is_first_chat || has_new_name)
            }
            None => self.prompts < PROMPTS_MAX,
        }
    }
}

impl Context {
    /// Returns the candidate's rejection if it would fail to render, but hasn't failed yet.
    pub(super) fn predict<T>(
        &self,
        stable: &ResolvedValue,
        candidate: &Candidate<T>,
        resolved: &Values,
    ) -> Option<Rejected> {
        let Candidate { entry, value, requirements, .. } = candidate;
        let reason = self.predictor.verdict(stable, value, requirements, &resolved.namespace)?;
        if self.failures.has_failed_to_render(entry) {
            return None;
        }
        let rejected =
            Rejected::unrenderable(entry, &resolved.namespace, resolved.revision, reason);
        Some(Rejected { is_predicted: true, ..rejected })
    }

    /// Like [`Context::predict`], but for all candidates in values that haven't been deserialized.
    pub(super) fn predict_all(&self, resolved: &Values) -> Vec<Rejected> {
        let (values, candidates) = split::<()>(resolved);
        candidates
            .iter()
            .filter_map(|new| self.predict(&values[new.index], new, resolved))
            .collect()
    }
}

enum Template {
    Text(String),
    Chat(Prompt),
}

impl Template {
    fn parse(json: &[u8]) -> Option<Self> {
        let text = serde_json::from_slice(json).map(Self::Text);
        text.or_else(|_| serde_json::from_slice(json).map(Self::Chat)).ok()
    }

    fn required(&self) -> Result<Vec<Required>, Problem> {
        match self {
            Self::Text(text) => required_by_text(text),
            Self::Chat(prompt) => prompt.required(),
        }
    }
}

fn requirements(stable: &[u8], candidate: &[u8]) -> Requirements {
    // Earlier renders say nothing about an entry that is no longer a prompt.
    let Some(stable) = Template::parse(stable) else {
        return Requirements { needs_chat: false, variables: Ok(Vec::new()) };
    };
    let candidate = Template::parse(candidate);
    let needs_chat = matches!((&stable, &candidate), (Template::Text(_), Some(Template::Chat(_))));
    Requirements { needs_chat, variables: new_variables(&stable, candidate) }
}

fn new_variables(stable: &Template, candidate: Option<Template>) -> Result<Vec<Required>, String> {
    let mut required = match (stable, candidate) {
        (_, None) | (Template::Chat(_), Some(Template::Text(_))) => Err(NOT_A_PROMPT.to_owned()),
        (_, Some(candidate)) => candidate.required().map_err(|problem| describe(&problem)),
    }?;
    let shared = stable.required().unwrap_or_default();
    let shared: HashSet<_> = shared.iter().map(|variable| &variable.name).collect();
    required.retain(|variable| !shared.contains(&variable.name));
    Ok(required)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prompt_limit_only_excludes_new_prompts() {
        let predictor = Predictor::default();
        let record = |layer: usize, name: &str| {
            predictor.record(
                "p",
                &layer.to_string(),
                &[(name.to_owned(), Value::Null)].into(),
                true,
            )
        };
        assert!((0..PROMPTS_MAX).all(|layer| record(layer, "a")));
        assert!(!record(PROMPTS_MAX, "a"));
        assert!(!record(0, "a"));
        assert!(record(0, "b"));
    }
}
