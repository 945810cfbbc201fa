//! The entries of a single live config or file sync, which are loaded with `resolve`.
//!
//! A node lists overridden entries without their values, and watch events mask secrets. Such an entry
//! is stored with an empty value, and is only fetched if it has to be served.

use std::sync::Arc;
use std::time::Duration;

use llm_config_values::rollout::target_key;

use super::entries::{Entries, FETCHES_MAX, Priority, address, changed, fetch, put, with_key};
use crate::client::Client;
use crate::retry::LONG_BACKOFF_MAX;
use crate::secrets::{Secrets, is_withheld};
use crate::v1::{Entry, ResolveResponse, ResolvedValue, WatchResponse};

/// A resolved namespace. Clones share their values, so applying a change only allocates memory for
/// the changed entries.
#[derive(Debug, Clone, PartialEq)]
pub struct Values {
    pub(super) namespace: String,
    pub(super) environment: String,
    /// The served entries, sorted by key.
    pub(super) values: Vec<Arc<ResolvedValue>>,
    pub(super) entries: Entries,
    /// Whether `entries` includes every overridden entry. A cache file may not list them.
    pub(super) is_complete: bool,
    /// The revision these values were read at.
    pub revision: u64,
}

impl From<ResolveResponse> for Values {
    fn from(response: ResolveResponse) -> Self {
        let ResolveResponse { namespace, environment, values, revision, overridden } = response;
        let is_complete = overridden.is_some();
        let values: Vec<_> = values.into_iter().map(Arc::new).collect();
        let overridden =
            overridden.unwrap_or_default().items.into_iter().map(|item| ResolvedValue {
                namespace: if namespace.contains(',') { item.namespace } else { String::new() },
                source: item.environment,
                key: item.key,
                version: item.version,
                secret: item.secret,
                ..Default::default()
            });
        let mut entries: Vec<_> = overridden.map(Arc::new).chain(values.clone()).collect();
        entries.sort_by(|a, b| address(a).cmp(&address(b)));
        Self { namespace, environment, values, entries: Arc::new(entries), is_complete, revision }
    }
}

impl From<&Values> for ResolveResponse {
    fn from(response: &Values) -> Self {
        let Values { namespace, environment, values, revision, .. } = response.clone();
        let values = values.into_iter().map(Arc::unwrap_or_clone).collect();
        Self { namespace, environment, values, revision, overridden: None }
    }
}

impl Values {
    /// Returns the values at the next revision, or `None` if a full reload is required.
    /// `environments` lists the environments that the values were resolved from, highest priority
    /// first.
    pub async fn after(
        &self,
        client: &Client,
        response: &WatchResponse,
        environments: &[impl AsRef<str> + Sync],
        reveal: bool,
    ) -> Option<Self> {
        let secrets = if reveal { Secrets::All } else { Secrets::Masked };
        self.advance(client, response, environments, &secrets).await
    }

    /// Like [`Values::after`], but can select secrets.
    pub(super) async fn advance(
        &self,
        client: &Client,
        response: &WatchResponse,
        environments: &[impl AsRef<str> + Sync],
        secrets: &Secrets,
    ) -> Option<Self> {
        let reveal = secrets.are_revealed();
        let mut next = self.with_events(response, environments, secrets)?;
        for value in next.values.iter_mut().filter(|value| value.value.is_empty()) {
            // A reload has its own retries.
            let entry = fetch(&client.once(), &self.namespace, value, next.revision, reveal).await;
            *value = put(&mut next.entries, &entry.ok()?)?;
        }
        Some(next)
    }

    /// Like [`Values::after`], but leaves the unknown values empty.
    fn with_events(
        &self,
        response: &WatchResponse,
        environments: &[impl AsRef<str> + Sync],
        secrets: &Secrets,
    ) -> Option<Self> {
        let environments = Vec::from_iter(environments.iter().map(AsRef::as_ref));
        let priority = Priority { layers: &self.namespace, environments };
        let mut entries = Arc::clone(&self.entries);
        for mut entry in changed(response, &priority.environments) {
            if !self.namespace.contains(',') {
                entry.namespace.clear();
            }
            if secrets.are_revealed() && entry.secret {
                entry.value.clear();
            }
            if !self.is_complete && depends_on_overridden(&priority, &entries, &entry) {
                return None;
            }
            put(&mut entries, &secrets.restrict_entry(entry));
        }
        let values = priority.resolve(entries.iter());
        let unknown = values.iter().filter(|value| value.value.is_empty()).count();
        (unknown == 0 || self.is_complete && unknown <= FETCHES_MAX).then(|| Self {
            namespace: self.namespace.clone(),
            environment: self.environment.clone(),
            values,
            entries,
            is_complete: self.is_complete,
            revision: response.revision,
        })
    }

    pub(super) fn restricted_to(mut self, secrets: &Secrets) -> Self {
        secrets.restrict(&mut self.values);
        secrets.restrict(Arc::make_mut(&mut self.entries).as_mut_slice());
        self
    }

    /// Returns whether these values withhold a secret that is revealed in `served`.
    pub(super) fn takes_secret_from(&self, served: &Self) -> bool {
        self.values.iter().filter(|new| is_withheld(new)).any(|new| {
            let mut same_key = with_key(&served.values, &new.key).iter();
            same_key.any(|old| address(old) == address(new) && old.secret && !is_withheld(old))
        })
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

/// Returns whether the effect of `change` depends on entries that are unknown.
fn depends_on_overridden(priority: &Priority<'_>, known: &Entries, change: &Entry) -> bool {
    let Entry { namespace, environment, key, .. } = change;
    if !change.deleted {
        // The target is itself a rollout, which may be hidden in a higher-priority layer.
        let is_nested = target_key(key).and_then(target_key).is_some();
        return is_nested && priority.layer(namespace) > Some(0);
    }
    let is_lowest = priority.layers.rsplit_once(',').is_none_or(|(_, last)| last == namespace)
        && priority.environments.last().is_some_and(|last| *last == environment);
    let rank = priority.rank(namespace, environment);
    !is_lowest
        && with_key(known, key)
            .iter()
            .all(|other| priority.rank(&other.namespace, &other.source) >= rank)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::Environment;
    use crate::live::state::Resolution;
    use crate::v1::watch_event::Kind;
    use crate::v1::{OverriddenEntries, OverriddenEntry, WatchEvent};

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
            let target_key = target_key(key).and_then(|key| resolved.get(key));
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
            rollout_users: entry.rollout_users.clone(),
            rollout_guarded: entry.rollout_guarded,
        });
        let (namespace, values) = (LAYERS[..count].join(","), values.collect());
        let resolved = ResolveResponse { namespace, values, revision, ..Default::default() }.into();
        Resolution { resolved, cluster: String::new(), revealed: false, etag: None }
    }

    /// Adds the list that newer nodes return.
    fn with_overridden(values: &Values, store: &Store, environment: Environment) -> Values {
        let overridden = store.values().filter(|entry| {
            Environment::fallback_of(environment.as_str()).contains(&&*entry.environment)
                && with_key(&values.values, &entry.key).iter().all(|value| !is_at(value, entry))
        });
        let items = overridden.cloned().map(
            |Entry { namespace, environment, key, version, secret, .. }| OverriddenEntry {
                namespace,
                environment,
                key,
                version,
                secret,
            },
        );
        let overridden = Some(OverriddenEntries { items: items.collect() });
        ResolveResponse { overridden, ..values.into() }.into()
    }

    fn is_at(value: &ResolvedValue, entry: &Entry) -> bool {
        (&value.key, &value.source, value.version)
            == (&entry.key, &entry.environment, entry.version)
            && (value.namespace.is_empty() || value.namespace == entry.namespace)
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
            let mut state = resolve(&store, count, environment, revision).resolved;
            for batch in batches {
                let complete = with_overridden(&state, &store, environment);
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
                                None => !is_last || count > 1 && target_key(key).is_some(),
                            };
                            events.push(change(&mut store, at, value, revision));
                        }
                    }
                    responses.push(WatchResponse { revision, events, report: false });
                }
                let expected = resolve(&store, count, environment, revision).resolved;
                let apply = |state: Values, next| state.with_events(next, environment.fallback(), &Secrets::Masked);
                match responses.iter().try_fold(state, apply) {
                    Some(updated) => prop_assert_eq!(&updated.values, &expected.values),
                    None => prop_assert!(may_uncover, "unexpected full reload"),
                }
                let updated = responses.iter().try_fold(complete, apply).unwrap();
                prop_assert_eq!(updated.values.len(), expected.values.len());
                for (value, expected) in updated.values.iter().zip(&expected.values) {
                    prop_assert_eq!((address(value), value.version), (address(expected), expected.version));
                    prop_assert!(value.value.is_empty() || value == expected);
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
        let after =
            before.resolved.with_events(&response, &[Environment::Base], &Secrets::Masked).unwrap();
        let is_shared = |at: usize| Arc::ptr_eq(&before.resolved.values[at], &after.values[at]);
        assert_eq!([0, 1].map(is_shared), [false, true]);
    }

    #[test]
    fn revealed_secret_requires_reload_from_older_node() {
        let values = resolve(&Store::new(), 1, Environment::Base, 0).resolved;
        let mut store = Store::new();
        for (value, is_incremental) in [(5, false), (6, true)] {
            let events = vec![change(&mut store, (0, "a", 0), Some(value), 1)];
            let response = WatchResponse { revision: 1, events, report: false };
            let updated = values.with_events(&response, &[Environment::Base], &Secrets::All);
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
