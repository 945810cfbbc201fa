//! Builds the config that each target receives. A candidate is deserialized when a request or a
//! report first needs it, so that running rollouts don't delay an update.

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use serde::de::DeserializeOwned;

use super::candidate::{Candidate, Rejected, is_same_rollout, position, split, variant};
use super::entries::Entries;
use super::prediction::Verdict;
use super::prompt_fields::Parse;
use super::prompt_lookup::Order;
use super::recorder::Offer;
use super::state::{Resolution, all_match, has_same_origin};
use super::{Config, Context, LivePrompt, Snapshot, Source, Values};
use crate::error::Error;
use crate::v1::ResolvedValue;
use crate::value::{decode_namespace, layers, sources};

/// Combinations of candidates are cached until they exceed both this number and this estimated size.
const COMBINATIONS_MAX: usize = 256;
const COMBINATION_BYTES_MAX: usize = 64 << 20;
/// The estimated memory overhead of a deserialized value.
const VALUE_OVERHEAD_BYTES: usize = 64;

type Decode<T> = fn(&str, &[Arc<ResolvedValue>], bool) -> Result<T, Error>;

/// A namespace's stable values and its rollout candidates.
pub(super) struct Rollouts<T> {
    pub(super) resolution: Arc<Resolution>,
    pub(super) context: Arc<Context>,
    /// The stable values, excluding rollout entries.
    pub(super) values: Entries,
    /// The stable config for callers with a user, if it has prompt fields.
    stable_for_users: OnceLock<Option<Arc<T>>>,
    /// The environment and the layer of each key. Only snapshots need them.
    origins: OnceLock<[Arc<BTreeMap<String, String>>; 2]>,
    /// The estimated size of one deserialized config.
    pub(super) config_bytes: usize,
    /// Sorted by key.
    pub(super) candidates: Vec<Candidate<T>>,
    /// Whether all candidates have been validated before, with the same values.
    pub(super) is_known_valid: bool,
    has_logged: AtomicBool,
    cache: Mutex<Cache<T>>,
    /// [`Config::status`] validates candidates, but has no bound on `T`.
    decode: Decode<T>,
}

/// The candidates that a config is built with.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Combination {
    selected: Vec<usize>,
    /// See [`Rollouts::count_unrenderable`].
    unrenderable: usize,
}

pub(super) struct Cache<T> {
    /// The configs that aren't stored in a candidate. `None` marks an invalid combination.
    configs: HashMap<Combination, Option<Arc<T>>>,
    /// The keys of `configs`, oldest first.
    combinations: VecDeque<Combination>,
    /// Keyed by the memory address of the stable entry, which outlives this cache.
    pub(super) prompts: HashMap<(usize, Order), Arc<LivePrompt>>,
}

/// Omits the values.
impl<T> fmt::Debug for Rollouts<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rollouts").finish_non_exhaustive()
    }
}

impl<T: DeserializeOwned> Rollouts<T> {
    pub(super) fn new(resolution: Arc<Resolution>, context: &Arc<Context>) -> Self {
        let (values, candidates) = split(&resolution.resolved);
        let (configs, combinations, prompts) = Default::default();
        Self {
            resolution,
            context: Arc::clone(context),
            config_bytes: values.iter().map(|value| value.value.len() + VALUE_OVERHEAD_BYTES).sum(),
            values: Arc::new(values),
            stable_for_users: OnceLock::new(),
            origins: OnceLock::new(),
            candidates,
            is_known_valid: false,
            has_logged: AtomicBool::new(false),
            cache: Mutex::new(Cache { configs, combinations, prompts }),
            decode: decode_namespace,
        }
    }

    /// Like [`Rollouts::new`], but reuses unchanged data.
    pub(super) fn with_values(&self, resolution: &Arc<Resolution>) -> Arc<Self> {
        let mut next = Self::new(Arc::clone(resolution), &self.context);
        if all_match(&self.values, &next.values, has_same_origin) {
            next.origins = self.origins.clone();
        }
        Arc::new(next)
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

    /// Returns the number of cached configs, not counting the stable one.
    pub(super) fn cached(&self) -> usize {
        let parsed = self.candidates.iter().filter(|candidate| candidate.config.get().is_some());
        let for_users = usize::from(self.stable_for_users.get().is_some());
        parsed.count() + for_users + self.cache().configs.len()
    }

    pub(super) fn cache(&self) -> MutexGuard<'_, Cache<T>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn stable(&self) -> Result<Arc<T>, Error> {
        self.parse(Arc::clone(&self.values), Vec::new(), false)
    }

    /// Returns the invalid candidates, followed by the rollouts that requests have rejected or would
    /// reject.
    pub(super) fn rejected(&self, blocked: Option<&Values>) -> Vec<Rejected> {
        let mut rejected = self.invalid(blocked);
        for group in self.context.failures.rollouts() {
            if self.still_rejects(&group) {
                rejected.extend_from_slice(&group);
            }
        }
        let predicted = self.predicted(blocked).into_iter();
        rejected.extend(predicted.filter(|item| item.verdict != Verdict::Warning));
        rejected
    }

    /// Returns the newest candidates that would fail to render.
    pub(super) fn predicted(&self, blocked: Option<&Values>) -> Vec<Rejected> {
        if let Some(latest) = blocked {
            return self.context.predict_all(latest);
        }
        let predict = |new: &Candidate<T>| {
            self.context.predict(&self.values[new.index], new, &self.resolution.resolved)
        };
        self.candidates.iter().filter_map(predict).collect()
    }

    /// Validates all candidates. If newer values are `blocked`, validates their candidates instead,
    /// and accepts a candidate that is valid with either the newer or the served stable values.
    pub(super) fn invalid(&self, blocked: Option<&Values>) -> Vec<Rejected> {
        let Some(latest) = blocked else {
            let invalid = self.candidates.iter().rev().filter_map(|candidate| {
                let error = self.with_candidate(candidate).err()?;
                Some(candidate.reject(error, &self.resolution.resolved))
            });
            return invalid.collect();
        };
        let (values, candidates) = split::<T>(latest);
        let invalid = candidates.iter().filter_map(|candidate| {
            let stable = ResolvedValue::clone(&values[candidate.index]);
            let new = Arc::new(ResolvedValue { value: candidate.value.clone(), ..stable });
            let error_with = |values: &[Arc<ResolvedValue>]| {
                let mut values = values.to_vec();
                match values.binary_search_by(|value| value.key.cmp(&new.key)) {
                    Ok(index) => values[index] = Arc::clone(&new),
                    Err(index) => values.insert(index, Arc::clone(&new)),
                }
                self.parse(Arc::new(values), Vec::new(), true).err()
            };
            let error = error_with(&self.values)?;
            error_with(&values).map(|_| candidate.reject(&error, latest))
        });
        invalid.collect()
    }

    pub(super) fn log_invalid(&self) {
        if !self.has_logged.swap(true, Ordering::AcqRel)
            && let Some(Rejected { problem, .. }) = self.invalid(None).first()
        {
            tracing::warn!(reason = %problem.error, "ignoring rollout with invalid candidate value");
        }
    }

    /// Returns whether a rollout that failed to render is still running, or whether a combination is
    /// still invalid.
    pub(super) fn still_rejects(&self, group: &[Rejected]) -> bool {
        let find = |item: &Rejected| {
            self.candidates.iter().position(|other| is_same_rollout(&other.entry, &item.entry))
        };
        let selected: Option<Vec<_>> = group.iter().map(find).collect();
        selected.is_some_and(|selected| group.len() == 1 || self.combine(&selected).is_none())
    }

    pub(super) fn with_candidate<'c>(
        &self,
        candidate: &'c Candidate<T>,
    ) -> Result<&'c Arc<T>, &'c Error> {
        candidate.config.get_or_init(|| self.with([candidate])).as_ref()
    }

    /// Returns the config with several candidates. Valid candidates may be invalid in combination.
    fn combine(&self, selected: &[usize]) -> Option<Arc<T>> {
        let unrenderable = self.count_unrenderable(selected);
        let combination = Combination { selected: selected.to_vec(), unrenderable };
        if let Some(cached) = self.cache().configs.get(&combination) {
            return cached.clone();
        }
        let candidates = selected.iter().map(|index| &self.candidates[*index]);
        let result = self.with(candidates.clone()).inspect_err(|error| {
            // Leave out each candidate that the conflict doesn't need.
            let mut group: Vec<_> = candidates.clone().collect();
            for item in candidates {
                let mut others = group.clone();
                others.retain(|other| other.index != item.index);
                if others.len() > 1 && self.with(others.iter().copied()).is_err() {
                    group = others;
                }
            }
            let group = group.iter().map(|item| item.reject(error, &self.resolution.resolved));
            self.context.failures.reject(group.collect());
        });
        let value = result.ok();
        self.remember(combination, value.clone());
        value
    }

    /// Counts the candidates that have failed to render, if the config has prompt fields. Such a field
    /// then has to try the stable prompt first, so the config is built again.
    fn count_unrenderable(&self, selected: &[usize]) -> usize {
        if !self.context.has_prompt_fields.load(Ordering::Acquire) {
            return 0;
        }
        let entries = selected.iter().map(|index| &self.candidates[*index].entry);
        entries.filter(|entry| self.context.failures.has_failed_to_render(entry)).count()
    }

    /// Builds a user's config with the specified candidates applied.
    fn with<'c>(
        &'c self,
        candidates: impl IntoIterator<Item = &'c Candidate<T>>,
    ) -> Result<Arc<T>, Error> {
        let mut values = self.values.to_vec();
        let mut applied = Vec::new();
        for candidate in candidates {
            applied.push((Arc::clone(&self.values[candidate.index]), candidate.offer()));
            Arc::make_mut(&mut values[candidate.index]).value = candidate.value.clone();
        }
        self.parse(Arc::new(values), applied, true)
    }

    /// Caches the config for a combination of candidates, or `None` if the combination is invalid.
    fn remember(&self, combination: Combination, value: Option<Arc<T>>) {
        let mut cache = self.cache();
        if cache.configs.insert(combination.clone(), value).is_none() {
            cache.combinations.push_back(combination);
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
    fn parse(
        &self,
        values: Entries,
        candidates: Vec<(Arc<ResolvedValue>, Offer)>,
        has_user: bool,
    ) -> Result<Arc<T>, Error> {
        let Resolution { resolved, revealed, .. } = &*self.resolution;
        let parse = Parse {
            context: Arc::clone(&self.context),
            resolution: Arc::clone(&self.resolution),
            values: Arc::clone(&values),
            candidates,
            has_user,
            decoded: OnceCell::new(),
        };
        let decode = || (self.decode)(&resolved.namespace, &values, *revealed);
        let value = parse.run(|| catch_unwind(AssertUnwindSafe(decode))).unwrap_or_else(|_| {
            Err(Error::Deserialize {
                namespace: resolved.namespace.clone(),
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
        let all = 0..self.candidates.len();
        let selected: Vec<_> =
            all.filter(|at| self.serves(&self.candidates[*at], target)).collect();
        match self.for_user(&selected) {
            Some(value) => Some((selected, value)),
            None => Some((Vec::new(), self.for_user(&[])?)),
        }
    }

    /// Returns a user's config with the `selected` candidates, or `None` if the stable config will do.
    fn for_user(&self, selected: &[usize]) -> Option<Arc<T>> {
        match selected {
            [] if !self.context.has_prompt_fields.load(Ordering::Acquire) => None,
            // A prompt field records whether its caller has a user, so users need their own copy.
            [] => self.stable_for_users.get_or_init(|| self.with([]).ok()).clone(),
            [at] if self.count_unrenderable(selected) == 0 => {
                self.with_candidate(&self.candidates[*at]).ok().cloned()
            }
            _ => self.combine(selected),
        }
    }

    /// Returns the position of the candidate that `target` gets for `key`.
    pub(super) fn index_for(&self, target: &str, key: &str) -> Option<usize> {
        let index = position(&self.values, key)?;
        let at = self.candidates.binary_search_by_key(&index, |candidate| candidate.index).ok()?;
        self.serves(&self.candidates[at], target).then_some(at)
    }

    fn serves(&self, candidate: &Candidate<T>, target: &str) -> bool {
        candidate.selects(target) && (self.is_known_valid || self.with_candidate(candidate).is_ok())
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
    /// them. This method deserializes each candidate at most once per update, so use it if a large
    /// config has many rollouts.
    #[must_use]
    pub fn get_for_key(&self, target: &str, key: &str) -> Arc<T> {
        let state = self.state();
        let (stable, rollouts) = (Arc::clone(&state.value), Arc::clone(&state.rollouts));
        drop(state);
        let selected = rollouts.index_for(target, key);
        rollouts.mark_read(selected.as_slice());
        rollouts.for_user(selected.as_slice()).unwrap_or(stable)
    }

    /// Returns the prompt stored at `key`, such as `prompt/support`, with its rollout applied for
    /// `user`. Each prompt is parsed once per update. While the entry doesn't exist, this returns the
    /// prompt in [`Live::fallback`](crate::Live::fallback).
    ///
    /// # Errors
    /// Fails if the key doesn't exist (see [`Error::is_not_found`]) or isn't a prompt. To reject such
    /// an update instead, add the key to `T` as a [`LivePrompt`] field.
    pub fn prompt(&self, key: &str, user: Option<&str>) -> Result<Arc<LivePrompt>, Error> {
        let rollouts = Arc::clone(&self.state().rollouts);
        rollouts.prompt(key, user, |_| true)
    }

    /// Like [`Config::get_for`], but also returns the revision, the sources and each value's
    /// [variant](Snapshot::variant).
    #[must_use]
    pub fn snapshot_for(&self, target: &str) -> Snapshot<T> {
        let snapshot = self.select(target);
        snapshot.rollouts.mark_read(&snapshot.selected);
        snapshot
    }

    /// Like [`Config::snapshot_for`], but doesn't count as a read.
    pub(super) fn select(&self, target: &str) -> Snapshot<T> {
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
    /// Returns `None` if the key doesn't exist or its version is unknown.
    #[must_use]
    pub fn variant(&self, key: &str) -> Option<String> {
        let Rollouts { values, candidates, .. } = &*self.rollouts;
        let index = position(values, key)?;
        let mut choice = self.selected.iter().filter_map(|index| candidates.get(*index));
        let candidate = choice.find(|candidate| candidate.index == index);
        variant(&values[index], candidate.map(|candidate| &*candidate.entry))
    }
}
