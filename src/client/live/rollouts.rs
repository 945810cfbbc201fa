//! Rollout support for live configs. Separates rollouts from regular entries and builds the config
//! that each target receives.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use llm_config_values::rollout::{PREFIX, Rollout, in_share, is_rollout};
use serde::de::DeserializeOwned;
use serde_json::Number;

use super::state::{Resolution, all_match, has_same_origin};
use super::{Config, FALLBACK, LivePrompt, Problem, Snapshot, Source, Values};
use crate::environment::Environment;
use crate::error::{Error, Rejection};
use crate::v1::ResolvedValue;
use crate::value::{decode, decode_namespace, layers, sources};

/// Combinations of candidates are cached until they exceed both this number and this estimated size.
const COMBINATIONS_MAX: usize = 256;
const COMBINATION_BYTES_MAX: usize = 64 << 20;
/// The estimated memory overhead of a deserialized value.
const VALUE_OVERHEAD_BYTES: usize = 64;

/// A namespace's stable values and its valid rollout candidates.
pub(super) struct Rollouts<T> {
    namespace: String,
    /// Whether the values contain unmasked secrets.
    revealed: bool,
    /// The stable values, excluding rollout entries.
    values: Vec<Arc<ResolvedValue>>,
    /// The environment and the layer of each key. Only snapshots need them.
    origins: OnceLock<[Arc<BTreeMap<String, String>>; 2]>,
    /// The estimated size of one deserialized config.
    pub(super) config_bytes: usize,
    /// Sorted by key.
    candidates: Vec<Candidate>,
    cache: Mutex<Cache<T>>,
    /// Set if a candidate failed to deserialize.
    pub(super) problem: Option<Problem>,
}

struct Cache<T> {
    /// Deserialized configs, keyed by candidate indices. `None` marks a combination that failed to
    /// deserialize.
    configs: HashMap<Vec<usize>, Option<Arc<T>>>,
    /// The keys that have several candidates, oldest first. Single candidates are never evicted.
    combinations: VecDeque<Vec<usize>>,
    /// Parsed prompts, keyed by the value's index and by whether the user gets its candidate.
    prompts: HashMap<(usize, bool), Arc<LivePrompt>>,
}

struct Candidate {
    /// The index in `values` of the entry being rolled out.
    index: usize,
    value: Bytes,
    share: Number,
    /// The rollout's ID, or the version of its entry if the node is too old to report IDs.
    id: u64,
    /// The rollout's layer. Empty if layers aren't used.
    layer: String,
}

impl Candidate {
    /// Returns the candidate of the rollout `entry`, if it applies to one of the stable `values`.
    fn of(entry: &ResolvedValue, values: &[Arc<ResolvedValue>], resolved: &Values) -> Option<Self> {
        let key = entry.key.strip_prefix(PREFIX)?;
        let index = position(values, key)?;
        let rollout = Rollout::read(&entry.value)?;
        let environment: Environment = resolved.environment.parse().unwrap_or_default();
        // A rollout doesn't apply if a more specific environment of its own layer overrides its
        // entry. Rollouts that a higher-priority layer overrides are not in `resolved`.
        let is_overridden = values[index].namespace == entry.namespace
            && environment.distance(&values[index].source) < environment.distance(&entry.source);
        (!values[index].secret && !is_overridden).then(|| Self {
            index,
            value: entry.value.slice_ref(rollout.value.get().as_bytes()),
            share: rollout.share,
            id: if entry.rollout_id > 0 { entry.rollout_id } else { entry.version },
            layer: entry.namespace.clone(),
        })
    }
}

fn position(values: &[Arc<ResolvedValue>], key: &str) -> Option<usize> {
    values.binary_search_by(|value| value.key.as_str().cmp(key)).ok()
}

/// Returns a namespace's rollouts and its stable values.
fn split(resolved: &Values) -> (Vec<Arc<ResolvedValue>>, Vec<Arc<ResolvedValue>>) {
    let values = resolved.values.iter().cloned();
    values.partition(|value| is_rollout(&value.key, &value.value))
}

/// Attributes a deserialization error to the rollout whose candidate caused it.
fn attribute(mut error: Error, rollout: &ResolvedValue) -> Error {
    if let Error::Deserialize { key, .. } = &mut error {
        key.clone_from(&rollout.key);
    }
    error
}

/// Omits the values.
impl<T> fmt::Debug for Rollouts<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rollouts").finish_non_exhaustive()
    }
}

impl<T> Rollouts<T> {
    pub(super) fn snapshot(
        self: &Arc<Self>,
        value: Arc<T>,
        revision: u64,
        source: Source,
    ) -> Snapshot<T> {
        let origins = || [sources(&self.values), layers(&self.values)].map(Arc::new);
        let [sources, namespaces] = self.origins.get_or_init(origins).clone();
        let (rollouts, selected) = (Arc::clone(self), Vec::new());
        Snapshot { value, revision, source, sources, namespaces, rollouts, selected }
    }

    pub(super) fn prompt(&self, key: &str, user: Option<&str>) -> Result<Arc<LivePrompt>, Error> {
        let index = position(&self.values, key).ok_or_else(|| Rejection {
            code: "NOT_FOUND".to_owned(),
            message: format!(
                "{key} not found in {}; pass the full key, such as prompt/support",
                self.namespace
            ),
            details: HashMap::new(),
            violations: Vec::new(),
        })?;
        let candidate = self.candidates.iter().find(|candidate| {
            candidate.index == index
                && user.is_some_and(|user| in_share(&candidate.share, key, user))
        });
        let cache_key = (index, candidate.is_some());
        if let Some(prompt) = self.cache().prompts.get(&cache_key) {
            return Ok(Arc::clone(prompt));
        }
        let stable = &self.values[index];
        let json = candidate.map_or(&stable.value, |candidate| &candidate.value);
        let prompt = match decode(json, &self.namespace, key, stable.secret) {
            Err(error) if candidate.is_some() => {
                tracing::warn!(reason = %error, "ignoring rollout whose candidate is not a prompt");
                self.prompt(key, None)?
            }
            prompt => {
                Arc::new(LivePrompt::new(prompt?, &self.namespace, key, variant(stable, candidate)))
            }
        };
        self.cache().prompts.insert(cache_key, Arc::clone(&prompt));
        Ok(prompt)
    }

    /// Returns the number of cached configs, not counting the stable one.
    pub(super) fn cached(&self) -> usize {
        self.cache().configs.len()
    }

    fn cache(&self) -> MutexGuard<'_, Cache<T>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: DeserializeOwned> Rollouts<T> {
    /// Returns the stable config and the rollouts that apply to it.
    pub(super) fn read(
        resolution: &Resolution,
        before: Option<&Self>,
    ) -> Result<(Arc<T>, Self), Error> {
        Self::read_with(resolution, before, true)
    }

    /// Like [`Rollouts::read`], but can skip validating candidates that are known to be valid.
    pub(super) fn read_with(
        resolution: &Resolution,
        before: Option<&Self>,
        validate: bool,
    ) -> Result<(Arc<T>, Self), Error> {
        let resolved = &resolution.resolved;
        let (rollouts, values) = split(resolved);
        let before = before.filter(|before| all_match(&before.values, &values, has_same_origin));
        let sizes = values.iter().map(|value| value.value.len() + VALUE_OVERHEAD_BYTES);
        let mut read = Self {
            namespace: resolved.namespace.clone(),
            revealed: resolution.revealed,
            config_bytes: sizes.sum(),
            values,
            origins: before.map(|before| before.origins.clone()).unwrap_or_default(),
            candidates: Vec::new(),
            cache: Mutex::new(Cache {
                configs: HashMap::new(),
                combinations: VecDeque::new(),
                prompts: HashMap::new(),
            }),
            problem: None,
        };
        let stable = read.parse(&read.values)?;
        for entry in &rollouts {
            let Some(candidate) = Candidate::of(entry, &read.values, resolved) else { continue };
            let candidate_index = read.candidates.len();
            read.candidates.push(candidate);
            if !validate {
                continue;
            }
            match read.with(&[candidate_index]) {
                Ok(value) => read.remember(vec![candidate_index], Some(value)),
                Err(error) => {
                    let error = attribute(error, entry);
                    read.problem = Some(Problem { error, revision: resolved.revision });
                    read.candidates.pop();
                }
            }
        }
        Ok((stable, read))
    }

    /// Finds a rejected candidate in `latest`, whose stable values failed to deserialize. A
    /// candidate is rejected if it is valid neither with those values nor with the last valid ones.
    pub(super) fn rejected_in(&self, latest: &Values) -> Option<Error> {
        let (rollouts, values) = split(latest);
        rollouts.iter().find_map(|entry| {
            let Candidate { index, value, .. } = Candidate::of(entry, &values, latest)?;
            let candidate = Arc::new(ResolvedValue { value, ..(*values[index]).clone() });
            let error_with = |values: &[Arc<ResolvedValue>]| {
                let mut values = values.to_vec();
                match values.binary_search_by(|value| value.key.cmp(&candidate.key)) {
                    Ok(index) => values[index] = Arc::clone(&candidate),
                    Err(index) => values.insert(index, Arc::clone(&candidate)),
                }
                self.parse(&values).err()
            };
            error_with(&values)?;
            error_with(&self.values).map(|error| attribute(error, entry))
        })
    }

    /// Builds the config with the specified candidates applied.
    fn with(&self, selected: &[usize]) -> Result<Arc<T>, Error> {
        let mut values = self.values.clone();
        for candidate in selected.iter().filter_map(|index| self.candidates.get(*index)) {
            Arc::make_mut(&mut values[candidate.index]).value = candidate.value.clone();
        }
        self.parse(&values)
    }

    /// Caches the config for a combination of candidates, or `None` if the combination is invalid.
    fn remember(&self, selected: Vec<usize>, value: Option<Arc<T>>) {
        let mut cache = self.cache();
        if cache.configs.insert(selected.clone(), value).is_none() && selected.len() > 1 {
            cache.combinations.push_back(selected);
        }
        let count = cache.combinations.len();
        if count > COMBINATIONS_MAX
            && count.saturating_mul(self.config_bytes) > COMBINATION_BYTES_MAX
            && let Some(oldest) = cache.combinations.pop_front()
        {
            // Release the lock before freeing the config.
            let _evicted = cache.configs.remove(&oldest);
            drop(cache);
        }
    }

    /// Deserializes the values. Panics in the application's `Deserialize` implementation are
    /// converted to errors, so that a stored value can't crash the application.
    fn parse(&self, values: &[Arc<ResolvedValue>]) -> Result<Arc<T>, Error> {
        let decode = || decode_namespace(&self.namespace, values, self.revealed);
        let value = catch_unwind(AssertUnwindSafe(decode)).unwrap_or_else(|_| {
            Err(Error::Deserialize {
                namespace: self.namespace.clone(),
                key: String::new(),
                path: ".".to_owned(),
                reason: "`Deserialize` implementation panicked".to_owned(),
            })
        });
        value.map(Arc::new)
    }

    /// Returns the candidates selected for `target` and the resulting config, or `None` if the
    /// target gets the stable config.
    pub(super) fn choose(&self, target: &str) -> Option<(Vec<usize>, Arc<T>)> {
        self.choose_among(0..self.candidates.len(), target)
    }

    /// Like [`Rollouts::choose`], but considers only the rollout of `key`.
    fn choose_for_key(&self, target: &str, key: &str) -> Option<Arc<T>> {
        let index = position(&self.values, key)?;
        let at = self.candidates.binary_search_by_key(&index, |candidate| candidate.index).ok()?;
        Some(self.choose_among(at..at + 1, target)?.1)
    }

    fn choose_among(&self, candidates: Range<usize>, target: &str) -> Option<(Vec<usize>, Arc<T>)> {
        let is_selected = |at: &usize| {
            let Candidate { share, index, .. } = &self.candidates[*at];
            in_share(share, &self.values[*index].key, target)
        };
        let selected: Vec<_> = candidates.filter(is_selected).collect();
        if selected.is_empty() {
            return None;
        }
        let cached = self.cache().configs.get(&selected).cloned();
        let value = cached.unwrap_or_else(|| {
            // Candidates that are valid individually may be invalid in combination.
            let value = self.with(&selected).ok();
            self.remember(selected.clone(), value.clone());
            value
        });
        value.map(|value| (selected, value))
    }
}

impl<T: DeserializeOwned> Config<T> {
    /// Returns the current values for a target, such as a user ID. If the target falls within a
    /// rollout's percentage, it gets that rollout's candidate value. A target gets the same values
    /// in every process.
    #[must_use]
    pub fn get_for(&self, target: &str) -> Arc<T> {
        self.snapshot_for(target).value
    }

    /// Like [`Config::get_for`], but applies only the rollout of `key`. Other keys have their stable
    /// values.
    ///
    /// `get_for` deserializes `T` for each combination of candidates, and caches about 64 MiB of
    /// them. This method never deserializes, so use it if a large config has many rollouts.
    #[must_use]
    pub fn get_for_key(&self, target: &str, key: &str) -> Arc<T> {
        let state = self.state();
        state.rollouts.choose_for_key(target, key).unwrap_or_else(|| Arc::clone(&state.value))
    }

    /// Returns the prompt stored at `key`, such as `prompt/support`, with its rollout applied for
    /// `user`. Each prompt is parsed once per update.
    ///
    /// # Errors
    /// Fails if the key doesn't exist (see [`Error::is_not_found`]) or isn't a prompt. To reject such
    /// an update instead, add the key to `T` as a [`Prompt`](crate::Prompt) field.
    pub fn prompt(&self, key: &str, user: Option<&str>) -> Result<Arc<LivePrompt>, Error> {
        let rollouts = Arc::clone(&self.state().rollouts);
        rollouts.prompt(key, user)
    }

    /// Like [`Config::get_for`], but also returns the revision, the sources and each value's
    /// [variant](Snapshot::variant).
    #[must_use]
    pub fn snapshot_for(&self, target: &str) -> Snapshot<T> {
        let mut snapshot = self.snapshot();
        if let Some((selected, value)) = snapshot.rollouts.choose(target) {
            (snapshot.selected, snapshot.value) = (selected, value);
        }
        snapshot
    }
}

impl<T> Snapshot<T> {
    /// Returns a label for use in metrics and traces. A stable value's label has its source and
    /// version, such as `production@7`. A candidate's label has its rollout's ID, such as
    /// `rollout@3`, and stays the same through all steps. If layers are used, the label starts with
    /// the layer: `acme/assistant:production@7`. A fallback value's label is `fallback`.
    ///
    /// Returns `None` if the key doesn't exist or the node is too old to report versions.
    #[must_use]
    pub fn variant(&self, key: &str) -> Option<String> {
        let Rollouts { values, candidates, .. } = &*self.rollouts;
        let index = position(values, key)?;
        let mut choice = self.selected.iter().filter_map(|index| candidates.get(*index));
        variant(&values[index], choice.find(|candidate| candidate.index == index))
    }
}

fn variant(stable: &ResolvedValue, candidate: Option<&Candidate>) -> Option<String> {
    let (layer, source, version) = match candidate {
        _ if stable.source == FALLBACK => return Some(FALLBACK.to_owned()),
        Some(candidate) => (&candidate.layer, "rollout", candidate.id),
        None => (&stable.namespace, &*stable.source, stable.version),
    };
    let colon = if layer.is_empty() { "" } else { ":" };
    (version > 0).then(|| format!("{layer}{colon}{source}@{version}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::ResolveResponse;

    #[test]
    fn environment_overrides_a_rollout_only_within_its_layer() {
        let value = |layer: &str, source: &str, key: &str, json: &'static str| ResolvedValue {
            namespace: layer.into(),
            source: source.into(),
            key: key.into(),
            value: json.into(),
            ..Default::default()
        };
        let resolved = ResolveResponse { environment: "production".into(), ..Default::default() };
        let resolved = Values::from(resolved);
        let rollout = value("acme", "base", "rollout/k", r#"{"value":2,"from":1,"share":100}"#);
        for (layer, applies) in [("acme", false), ("shop", true)] {
            let stable = [Arc::new(value(layer, "production", "k", "1"))];
            assert_eq!(Candidate::of(&rollout, &stable, &resolved).is_some(), applies, "{layer}");
        }
    }
}
