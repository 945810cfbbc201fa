//! Rollout support for live configs. Separates rollouts from regular entries and builds the config
//! that each target receives.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use llm_config_values::rollout::{PREFIX, Rollout, in_share, is_rollout};
use serde::de::DeserializeOwned;
use serde_json::Number;

use super::state::{Resolution, all_match, has_same_origin};
use super::{Config, Problem, Snapshot, Values};
use crate::environment::Environment;
use crate::error::Error;
use crate::v1::ResolvedValue;
use crate::value::{decode_namespace, layers, sources};

/// Maximum number of candidate combinations to cache.
const CACHE_MAX: usize = 256;

/// A namespace's stable values and its valid rollout candidates.
pub(super) struct Rollouts<T> {
    namespace: String,
    /// Whether the values contain unmasked secrets.
    revealed: bool,
    /// The stable values, excluding rollout entries.
    values: Vec<Arc<ResolvedValue>>,
    pub(super) sources: Arc<BTreeMap<String, String>>,
    pub(super) namespaces: Arc<BTreeMap<String, String>>,
    candidates: Vec<Candidate>,
    /// Deserialized configs, keyed by candidate indices. `None` marks a combination that failed to
    /// deserialize.
    cache: Mutex<HashMap<Vec<usize>, Option<Arc<T>>>>,
    /// Set if a candidate failed to deserialize.
    pub(super) problem: Option<Problem>,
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
        let index = values.iter().position(|value| value.key == key)?;
        let rollout = Rollout::read(&entry.value)?;
        let environment: Environment = resolved.environment.parse().unwrap_or_default();
        // A rollout doesn't apply if a more specific environment overrides its entry.
        let is_overridden =
            environment.distance(&values[index].source) < environment.distance(&entry.source);
        (!values[index].secret && !is_overridden).then(|| Self {
            index,
            value: entry.value.slice_ref(rollout.value.get().as_bytes()),
            share: rollout.share,
            id: if entry.rollout_id > 0 { entry.rollout_id } else { entry.version },
            layer: entry.namespace.clone(),
        })
    }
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

impl<T: DeserializeOwned> Rollouts<T> {
    /// Returns the stable config and the rollouts that apply to it.
    pub(super) fn read(
        resolution: &Resolution,
        before: Option<&Self>,
    ) -> Result<(Arc<T>, Self), Error> {
        let resolved = &resolution.resolved;
        let (rollouts, values) = split(resolved);
        let (sources, namespaces) = match before {
            Some(before) if all_match(&before.values, &values, has_same_origin) => {
                (Arc::clone(&before.sources), Arc::clone(&before.namespaces))
            }
            _ => (Arc::new(sources(&values)), Arc::new(layers(&values))),
        };
        let mut read = Self {
            namespace: resolved.namespace.clone(),
            revealed: resolution.revealed,
            values,
            sources,
            namespaces,
            candidates: Vec::new(),
            cache: Mutex::default(),
            problem: None,
        };
        let stable = read.parse(&read.values)?;
        for entry in &rollouts {
            let Some(candidate) = Candidate::of(entry, &read.values, resolved) else { continue };
            let candidate_index = read.candidates.len();
            read.candidates.push(candidate);
            match read.with(&[candidate_index]) {
                Ok(value) => read.remember(vec![candidate_index], Some(value)),
                Err(error) => {
                    let error = attribute(error, entry);
                    tracing::warn!(reason = %error, "ignoring rollout with invalid candidate value");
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
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.len() < CACHE_MAX {
            cache.insert(selected, value);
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
    fn choose(&self, target: &str) -> Option<(Vec<usize>, Arc<T>)> {
        let is_selected = |candidate: &Candidate| {
            in_share(&candidate.share, &self.values[candidate.index].key, target)
        };
        let all = self.candidates.iter().enumerate();
        let selected: Vec<_> =
            all.filter(|(_, candidate)| is_selected(candidate)).map(|(index, _)| index).collect();
        if selected.is_empty() {
            return None;
        }
        let cached =
            self.cache.lock().unwrap_or_else(PoisonError::into_inner).get(&selected).cloned();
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
    /// the layer: `acme/assistant:production@7`.
    ///
    /// Returns `None` if the key doesn't exist or the node is too old to report versions.
    #[must_use]
    pub fn variant(&self, key: &str) -> Option<String> {
        let Rollouts { values, candidates, .. } = &*self.rollouts;
        let index = values.iter().position(|value| value.key == key)?;
        let mut choice = self.selected.iter().filter_map(|index| candidates.get(*index));
        let (layer, source, version) = match choice.find(|candidate| candidate.index == index) {
            Some(candidate) => (&candidate.layer, "rollout", candidate.id),
            None => (&values[index].namespace, &*values[index].source, values[index].version),
        };
        let colon = if layer.is_empty() { "" } else { ":" };
        (version > 0).then(|| format!("{layer}{colon}{source}@{version}"))
    }
}
