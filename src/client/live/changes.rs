//! Applies watch events to a resolved namespace, so that only changed entries need to be
//! transferred.

use std::sync::Arc;
use std::time::Duration;

use llm_config_values::rollout::PREFIX;

use super::state::Resolution;
use crate::environment::Environment;
use crate::retry::LONG_BACKOFF_MAX;
use crate::v1::watch_event::Kind;
use crate::v1::{ResolveResponse, ResolvedValue, WatchEvent, WatchResponse};

/// Returns the events that fall within the environment's fallback chain.
pub(super) fn relevant(
    response: &WatchResponse,
    environment: Environment,
) -> impl Iterator<Item = &WatchEvent> {
    response.events.iter().filter(move |event| {
        let entry = event.entry.as_ref();
        entry.is_some_and(|entry| environment.distance(&entry.environment).is_some())
    })
}

/// A resolved namespace. Clones share their values, so applying a change only allocates memory for
/// the changed entries.
#[derive(Debug, Clone, PartialEq)]
pub struct Values {
    pub(super) namespace: String,
    pub(super) environment: String,
    /// Sorted by key.
    pub(super) values: Vec<Arc<ResolvedValue>>,
    /// The revision these values were read at.
    pub revision: u64,
}

impl From<ResolveResponse> for Values {
    fn from(response: ResolveResponse) -> Self {
        let ResolveResponse { namespace, environment, values, revision, .. } = response;
        Self {
            namespace,
            environment,
            values: values.into_iter().map(Arc::new).collect(),
            revision,
        }
    }
}

impl From<&Values> for ResolveResponse {
    fn from(response: &Values) -> Self {
        let Values { namespace, environment, values, revision } = response.clone();
        let values = values.into_iter().map(Arc::unwrap_or_clone).collect();
        Self { namespace, environment, values, revision, overridden: None }
    }
}

impl Resolution {
    /// Returns the namespace with the next revision applied, or `None` if a full reload is
    /// required.
    pub(super) fn after(&self, response: &WatchResponse, environment: Environment) -> Option<Self> {
        // Watch events never include unmasked secrets.
        let is_masked = |event: &WatchEvent| event.entry.as_ref().is_some_and(|entry| entry.secret);
        if self.revealed && relevant(response, environment).any(is_masked) {
            return None;
        }
        let mut updated = Self { etag: None, ..self.clone() };
        updated.resolved.apply(response, environment.fallback()).then_some(updated)
    }
}

impl Values {
    /// Applies the next revision's events. `fallback` lists the environments that the values were
    /// resolved from, highest priority first.
    ///
    /// Returns `false` if a full reload is required, for example because a deletion exposes an
    /// inherited value that the events don't include.
    pub fn apply(&mut self, response: &WatchResponse, fallback: &[Environment]) -> bool {
        let layers: Vec<&str> = self.namespace.split(',').collect();
        // With a single layer, values have an empty namespace, which maps to index 0.
        let layer = |name: &str| layers.iter().position(|layer| *layer == name).unwrap_or(0);
        let distance = |namespace: &str, environment: &str| {
            let steps = fallback.iter().position(|source| source.as_str() == environment)?;
            Some((layer(namespace), steps))
        };
        let find = |values: &[Arc<ResolvedValue>], key: &str| {
            values.binary_search_by(|value| value.key.as_str().cmp(key))
        };
        let values = &mut self.values;
        for event in &response.events {
            let Some(entry) = &event.entry else { continue };
            let Some(steps) = distance(&entry.namespace, &entry.environment) else { continue };
            let position = find(values, &entry.key);
            let current_distance = position
                .ok()
                .and_then(|index| distance(&values[index].namespace, &values[index].source));
            if current_distance.is_some_and(|current_distance| current_distance < steps) {
                continue;
            }
            if event.kind() != Kind::Set {
                match position {
                    Ok(index)
                        if current_distance == Some((layers.len() - 1, fallback.len() - 1)) =>
                    {
                        values.remove(index)
                    }
                    _ => return false,
                };
                continue;
            }
            // A rollout doesn't apply to a key that a higher-priority layer overrides.
            if let Ok(index) = find(values, &format!("{PREFIX}{}", entry.key))
                && layer(&values[index].namespace) > steps.0
            {
                values.remove(index);
            }
            if let Some(target_key) = entry.key.strip_prefix(PREFIX).filter(|_| steps.0 > 0) {
                // The target is itself a rollout key, which may exist in a higher-priority layer
                // but be hidden.
                if target_key.starts_with(PREFIX) {
                    return false;
                }
                if find(values, target_key)
                    .is_ok_and(|index| layer(&values[index].namespace) < steps.0)
                {
                    continue;
                }
            }
            let value = Arc::new(ResolvedValue {
                key: entry.key.clone(),
                value: entry.value.clone(),
                source: entry.environment.clone(),
                secret: entry.secret,
                version: entry.version,
                namespace: if layers.len() > 1 { entry.namespace.clone() } else { String::new() },
                rollout_id: entry.rollout_id,
            });
            match find(values, &entry.key) {
                Ok(index) => values[index] = value,
                Err(index) => values.insert(index, value),
            }
        }
        self.revision = response.revision;
        true
    }

    /// Returns a random delay to wait before a full reload, up to one second per 2 MB of values.
    /// This avoids a thundering herd when many clients reload concurrently.
    #[must_use]
    pub fn spread(&self) -> Duration {
        let bytes: usize = self.values.iter().map(|value| value.value.len()).sum();
        let longest = Duration::from_micros(u64::try_from(bytes / 2).unwrap_or(u64::MAX));
        longest.min(LONG_BACKOFF_MAX).mul_f64(rand::random_range(0.0..=1.0))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::v1::Entry;

    const ENVIRONMENTS: [Environment; 4] =
        [Environment::Base, Environment::Staging, Environment::Production, Environment::Edge];

    const LAYERS: [&str; 3] = ["near", "middle", "far"];
    const KEYS: [&str; 4] = ["a", "b", "rollout/a", "rollout/rollout/a"];

    /// An entry's layer, key and environment.
    type At = (usize, &'static str, usize);
    /// All entries that currently exist.
    type Store = BTreeMap<At, Entry>;

    /// Resolves the first `count` layers.
    fn resolve(store: &Store, count: usize, environment: Environment, revision: u64) -> Resolution {
        let mut resolved = BTreeMap::new();
        for layer in 0..count {
            for source in environment.fallback() {
                for (at, entry) in store {
                    if (at.0, ENVIRONMENTS[at.2]) == (layer, *source) {
                        resolved.entry(at.1).or_insert((layer, entry));
                    }
                }
            }
        }
        let visible = resolved.iter().filter(|(key, (layer, _))| {
            let target_key = key.strip_prefix(PREFIX).and_then(|key| resolved.get(key));
            target_key.is_none_or(|(nearest, _)| nearest >= layer)
        });
        let values = visible.map(|(_, (_, entry))| ResolvedValue {
            key: entry.key.clone(),
            value: entry.value.clone(),
            source: entry.environment.clone(),
            secret: entry.secret,
            version: entry.version,
            namespace: if count > 1 { entry.namespace.clone() } else { String::new() },
            rollout_id: entry.rollout_id,
        });
        let (namespace, values) = (LAYERS[..count].join(","), values.collect());
        let resolved = ResolveResponse { namespace, values, revision, ..Default::default() }.into();
        Resolution { resolved, cluster: String::new(), revealed: false, etag: None }
    }

    fn change(store: &mut Store, at: At, value: Option<u8>, revision: u64) -> WatchEvent {
        let entry = Entry {
            namespace: LAYERS[at.0].to_owned(),
            key: at.1.to_owned(),
            environment: ENVIRONMENTS[at.2].as_str().to_owned(),
            value: value.map(|value| value.to_string().into()).unwrap_or_default(),
            secret: value.is_some_and(|value| value % 5 == 0),
            version: revision,
            rollout_id: revision / 2,
            revision,
            ..Default::default()
        };
        let kind = if value.is_some() {
            store.insert(at, entry.clone());
            Kind::Set
        } else {
            store.remove(&at);
            Kind::Delete
        };
        WatchEvent { kind: kind.into(), entry: Some(entry) }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 500,
            failure_persistence: None,
            rng_seed: prop::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        /// Applies revisions in batches. Deleting a missing key is a no-op and produces no event.
        #[test]
        fn applying_events_matches_full_resolve(
            batches in prop::collection::vec(
                prop::collection::vec(
                    prop::collection::vec(
                        (
                            (0..LAYERS.len(), prop::sample::select(&KEYS[..]), 0..ENVIRONMENTS.len()),
                            prop::option::weighted(0.6, any::<u8>()),
                        ),
                        1..4,
                    ),
                    1..3,
                ),
                1..24,
            ),
            count in 1..=LAYERS.len(),
            environment in prop::sample::select(&ENVIRONMENTS[..]),
        ) {
            let (mut store, mut revision) = (Store::new(), 0);
            let mut state = resolve(&store, count, environment, revision);
            for batch in batches {
                let mut responses = Vec::new();
                let mut may_uncover = false;
                for changes in batch {
                    revision += 1;
                    let mut events = Vec::new();
                    for ((layer, key, source), value) in changes {
                        let at = (layer % count, key, source);
                        if value.is_some() || store.contains_key(&at) {
                            let is_last = (at.0 + 1, ENVIRONMENTS[source]) == (count, Environment::Base);
                            may_uncover |= match value {
                                Some(_) => at.0 > 0 && key == "rollout/rollout/a",
                                None => !is_last || count > 1 && key.starts_with(PREFIX),
                            };
                            events.push(change(&mut store, at, value, revision));
                        }
                    }
                    responses.push(WatchResponse { revision, events, report: false });
                }
                let expected = resolve(&store, count, environment, revision);
                match responses.iter().try_fold(state, |state, next| state.after(next, environment)) {
                    Some(updated) => prop_assert_eq!(&updated.resolved, &expected.resolved),
                    None => prop_assert!(may_uncover, "unexpected full reload"),
                }
                state = expected;
            }
        }
    }

    #[test]
    fn unchanged_values_are_shared() {
        let mut store = Store::new();
        for key in ["a", "b"] {
            change(&mut store, (0, key, 0), Some(1), 1);
        }
        let before = resolve(&store, 1, Environment::Base, 1);
        let events = vec![change(&mut store, (0, "a", 0), Some(2), 2)];
        let response = WatchResponse { revision: 2, events, report: false };
        let after = before.after(&response, Environment::Base).unwrap();
        let is_shared =
            |at: usize| Arc::ptr_eq(&before.resolved.values[at], &after.resolved.values[at]);
        assert_eq!([0, 1].map(is_shared), [false, true]);
    }

    #[test]
    fn revealed_secret_requires_reload() {
        let revealed =
            Resolution { revealed: true, ..resolve(&Store::new(), 1, Environment::Base, 0) };
        let mut store = Store::new();
        for (value, is_incremental) in [(5, false), (6, true)] {
            let events = vec![change(&mut store, (0, "a", 0), Some(value), 1)];
            let updated = revealed
                .after(&WatchResponse { revision: 1, events, report: false }, Environment::Base);
            assert_eq!(updated.is_some(), is_incremental);
        }
    }

    #[test]
    fn different_layer_counts_as_change() {
        let [near, far] = [0, 1].map(|layer| {
            let mut store = Store::new();
            change(&mut store, (layer, "a", 0), Some(1), 1);
            resolve(&store, 2, Environment::Base, 1)
        });
        assert!(!near.is_identical(&far));
    }
}
