//! Applies the events of a watch to a resolved namespace, so that only the changed entries are transferred.

use std::time::Duration;

use super::state::Resolution;
use crate::environment::Environment;
use crate::retry::PAUSE_MAX;
use crate::v1::watch_event::Kind;
use crate::v1::{ResolveResponse, ResolvedValue, WatchEvent, WatchResponse};

/// The events in the fallback of the environment.
pub(super) fn relevant(
    response: &WatchResponse,
    environment: Environment,
) -> impl Iterator<Item = &WatchEvent> {
    response.events.iter().filter(move |event| {
        let entry = event.entry.as_ref();
        entry.is_some_and(|entry| environment.distance(&entry.environment).is_some())
    })
}

impl Resolution {
    /// The namespace after these revisions. None if their events are not enough, and it has to be read again.
    pub(super) fn after(
        &self,
        responses: &[WatchResponse],
        environment: Environment,
    ) -> Option<Self> {
        let mut now = Self { etag: None, ..self.clone() };
        for response in responses {
            let mut events = relevant(response, environment);
            // They have no plaintext.
            let is_masked =
                |event: &WatchEvent| event.entry.as_ref().is_some_and(|entry| entry.secret);
            if self.revealed && events.any(is_masked)
                || !apply(&mut now.answer, response, environment.fallback())
            {
                return None;
            }
        }
        Some(now)
    }
}

/// Puts the events of the next revision into values that were read from these environments, the nearest first. False if all has
/// to be read again, as the events do not have the value that a deletion uncovers.
pub fn apply(
    answer: &mut ResolveResponse,
    response: &WatchResponse,
    fallback: &[Environment],
) -> bool {
    let distance = |name: &str| fallback.iter().position(|place| place.as_str() == name);
    let values = &mut answer.values;
    for event in &response.events {
        let Some(entry) = &event.entry else { continue };
        let Some(steps) = distance(&entry.environment) else { continue };
        let place = values.binary_search_by(|value| value.key.cmp(&entry.key));
        let is_hidden = place.is_ok_and(|at| distance(&values[at].source) < Some(steps));
        match (event.kind(), place) {
            _ if is_hidden => {}
            (Kind::Set, place) => {
                let value = ResolvedValue {
                    key: entry.key.clone(),
                    value: entry.value.clone(),
                    source: entry.environment.clone(),
                    secret: entry.secret,
                    version: entry.version,
                    namespace: String::new(),
                };
                match place {
                    Ok(at) => values[at] = value,
                    Err(at) => values.insert(at, value),
                }
            }
            (_, Ok(at)) if steps + 1 == fallback.len() => drop(values.remove(at)),
            _ => return false,
        }
    }
    answer.revision = response.revision;
    true
}

/// The pause before all is read again: a random time of up to a second for each 2 MB, as many applications read at once.
pub fn spread(answer: &ResolveResponse) -> Duration {
    let bytes: usize = answer.values.iter().map(|value| value.value.len()).sum();
    let longest = Duration::from_micros(u64::try_from(bytes / 2).unwrap_or(u64::MAX));
    longest.min(PAUSE_MAX).mul_f64(rand::random_range(0.0..=1.0))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::v1::Entry;

    const ENVIRONMENTS: [Environment; 4] =
        [Environment::Base, Environment::Staging, Environment::Production, Environment::Edge];

    /// Entries by key and environment, with their values; none is a deletion.
    type Store = BTreeMap<(u8, usize), (u8, u64)>;

    fn resolve(store: &Store, environment: Environment, revision: u64) -> Resolution {
        let mut values: BTreeMap<u8, ResolvedValue> = BTreeMap::new();
        for source in environment.fallback().iter().rev() {
            for ((key, at), (value, version)) in store {
                if ENVIRONMENTS[*at] == *source {
                    let value = ResolvedValue {
                        key: key.to_string(),
                        value: value.to_string().into(),
                        source: source.as_str().to_owned(),
                        secret: value % 5 == 0,
                        version: *version,
                        namespace: String::new(),
                    };
                    values.insert(*key, value);
                }
            }
        }
        let values = values.into_values().collect();
        let answer = ResolveResponse { values, revision, ..Default::default() };
        Resolution { answer, cluster: String::new(), revealed: false, etag: None }
    }

    fn change(store: &mut Store, at: (u8, usize), value: Option<u8>, revision: u64) -> WatchEvent {
        let version = revision;
        let kind = match value {
            Some(value) => {
                store.insert(at, (value, version));
                Kind::Set
            }
            None => {
                store.remove(&at);
                Kind::Delete
            }
        };
        let entry = Entry {
            key: at.0.to_string(),
            environment: ENVIRONMENTS[at.1].as_str().to_owned(),
            value: value.map(|value| value.to_string().into()).unwrap_or_default(),
            secret: value.is_some_and(|value| value % 5 == 0),
            version,
            revision,
            ..Default::default()
        };
        WatchEvent { kind: kind.into(), entry: Some(entry) }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

        /// Revisions come in batches. A change of a key that has no entry deletes nothing, so the store has no event for it.
        #[test]
        fn events_give_what_is_read_anew(
            batches in prop::collection::vec(
                prop::collection::vec(
                    prop::collection::vec(((0..4_u8, 0..ENVIRONMENTS.len()), prop::option::weighted(0.7, any::<u8>())), 1..4),
                    1..4,
                ),
                1..12,
            ),
            environment in prop::sample::select(&ENVIRONMENTS[..]),
        ) {
            let (mut store, mut revision) = (Store::new(), 0);
            let mut state = resolve(&store, environment, revision);
            for batch in batches {
                let mut responses = Vec::new();
                let mut uncovers = false;
                for changes in batch {
                    revision += 1;
                    let mut events = Vec::new();
                    for (at, value) in changes {
                        if value.is_some() || store.contains_key(&at) {
                            uncovers |= value.is_none() && ENVIRONMENTS[at.1] != Environment::Base;
                            events.push(change(&mut store, at, value, revision));
                        }
                    }
                    responses.push(WatchResponse { revision, events });
                }
                let expected = resolve(&store, environment, revision);
                match state.after(&responses, environment) {
                    Some(now) => prop_assert!(now == expected),
                    None => prop_assert!(uncovers, "the events are enough"),
                }
                state = expected;
            }
        }
    }

    #[test]
    fn revealed_secrets_are_read() {
        let revealed =
            Resolution { revealed: true, ..resolve(&Store::new(), Environment::Base, 0) };
        let mut store = Store::new();
        for (value, is_enough) in [(5, false), (6, true)] {
            let events = vec![change(&mut store, (0, 0), Some(value), 1)];
            let now = revealed.after(&[WatchResponse { revision: 1, events }], Environment::Base);
            assert_eq!(now.is_some(), is_enough);
        }
    }
}
