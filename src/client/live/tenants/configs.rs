//! Deserializes tenants' configs on demand, caches the recent ones and records the invalid ones.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;

use super::store::{DEFAULT, Scope, Store, Version};
use crate::error::Error;
use crate::live::rollouts::Rollouts;
use crate::live::state::{describe_candidate, describe_rejection};
use crate::live::{Problem, Snapshot, Source};
use crate::v1::Entry;

/// Configs are cached until they exceed both this number and this estimated size.
const CACHED_MAX: usize = 16;
pub(super) const CACHED_BYTES_MAX: usize = 16 << 20;
/// The estimated memory overhead of a cached config.
const OVERHEAD_BYTES: usize = 512;
/// How long validation runs before it yields to other tasks.
const TIME_SLICE: Duration = Duration::from_millis(2);

pub(super) struct Configs<T> {
    pub(super) scope: Scope,
    /// The application's `Deserialize` implementation never runs under this lock.
    state: RwLock<State<T>>,
}

pub(super) struct State<T> {
    pub(super) store: Store,
    pub(super) rejections: BTreeMap<String, Rejection>,
    /// Whether a problem has appeared, changed or been cleared since the last sweep.
    pub(super) has_news: bool,
    /// The result of each tenant's last check, if it is still cached.
    cache: HashMap<String, Parsed<T>>,
    /// The tenant and size of each addition to the cache, oldest first.
    additions: VecDeque<(String, usize)>,
    cached_bytes: usize,
}

pub(super) struct Rejection {
    pub(super) problem: Problem,
    /// The problem as it is reported to the cluster.
    pub(super) text: String,
    /// The revision of the values being served, or `None` if only a candidate is invalid.
    pub(super) stuck_at: Option<u64>,
}

pub(super) struct Parsed<T> {
    pub(super) value: Arc<T>,
    pub(super) rollouts: Arc<Rollouts<T>>,
    revision: u64,
    selected: Vec<usize>,
}

impl<T> Parsed<T> {
    pub(super) fn snapshot(self, source: Source) -> Snapshot<T> {
        Snapshot {
            selected: self.selected,
            ..self.rollouts.snapshot(self.value, self.revision, source)
        }
    }
}

impl<T> Clone for Parsed<T> {
    fn clone(&self) -> Self {
        let (value, rollouts) = (Arc::clone(&self.value), Arc::clone(&self.rollouts));
        Self { value, rollouts, revision: self.revision, selected: self.selected.clone() }
    }
}

impl<T> State<T> {
    /// Accounts for `count` more cached configs of a tenant, and evicts the oldest tenants.
    fn charge(&mut self, tenant: &str, parsed: &Parsed<T>, count: usize) {
        let bytes = count * (parsed.rollouts.config_bytes + OVERHEAD_BYTES);
        self.additions.push_back((self.store.name(tenant).to_owned(), bytes));
        self.cached_bytes += bytes;
        while self.cached_bytes > CACHED_BYTES_MAX
            && self.additions.len() > CACHED_MAX
            && let Some((name, bytes)) = self.additions.pop_front()
        {
            self.cached_bytes -= bytes;
            self.cache.remove(&name);
        }
    }

    fn set_rejection(&mut self, name: &str, rejection: Option<Rejection>) {
        let before = self.rejections.remove(name);
        self.has_news |=
            before.as_ref().map(|old| &old.text) != rejection.as_ref().map(|new| &new.text);
        self.rejections.extend(rejection.map(|rejection| (name.to_owned(), rejection)));
    }
}

impl<T> Configs<T> {
    pub(super) fn new(scope: Scope) -> Self {
        let state = State {
            store: Store::new(String::new()),
            rejections: BTreeMap::new(),
            has_news: false,
            cache: HashMap::new(),
            additions: VecDeque::new(),
            cached_bytes: 0,
        };
        Self { scope, state: RwLock::new(state) }
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, State<T>> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, State<T>> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Switches to a freshly loaded store.
    pub(super) fn replace(&self, mut store: Store) {
        let mut state = self.write();
        store.succeed(&state.store);
        state.rejections.retain(|name, _| store.tenants.contains_key(name));
        // Swap so that the old store is dropped after the lock is released.
        std::mem::swap(&mut state.store, &mut store);
    }
}

impl<T: DeserializeOwned> Configs<T> {
    pub(super) fn get(&self, tenant: &str, target: Option<&str>) -> Result<Parsed<T>, Error> {
        let cached = {
            let state = self.read();
            let name = state.store.name(tenant);
            state.cache.get(name).filter(|_| state.store.is_checked(name)).cloned()
        };
        let mut parsed = cached.map_or_else(|| self.check(tenant, true), Ok)?;
        let cached_before = parsed.rollouts.cached();
        if let Some(choice) = target.and_then(|target| parsed.rollouts.choose(target)) {
            (parsed.selected, parsed.value) = choice;
        }
        if parsed.rollouts.cached() > cached_before {
            self.write().charge(tenant, &parsed, 1);
        }
        Ok(parsed)
    }

    /// Applies the entries and tombstones of one revision.
    pub(super) async fn apply(&self, entries: &[Entry], revision: u64) {
        let tenants: Vec<_> = entries.iter().filter_map(|entry| self.scope.tenant(entry)).collect();
        // The values that are about to be replaced may be the last valid ones.
        self.check_all(&tenants).await;
        let mut state = self.write();
        state.store.apply(&self.scope, entries, revision);
        for tenant in tenants {
            if !state.store.tenants.contains_key(tenant) {
                state.set_rejection(tenant, None);
            }
        }
    }

    /// Checks the tenants that changes have affected. Returns the cluster and the revision up to
    /// which all tenants are now checked.
    pub(super) async fn sweep(&self) -> (String, u64) {
        let (tenants, cluster, revision) = {
            let store = &mut self.write().store;
            (store.take_pending(), store.cluster.clone(), store.revision)
        };
        self.check_all(&tenants).await;
        (cluster, revision)
    }

    pub(super) async fn check_all(&self, tenants: &[impl AsRef<str>]) {
        let mut resumed_at = Instant::now();
        for tenant in tenants {
            if !self.read().store.is_checked(tenant.as_ref()) {
                drop(self.check(tenant.as_ref(), false));
            }
            if resumed_at.elapsed() > TIME_SLICE {
                tokio::task::yield_now().await;
                resumed_at = Instant::now();
            }
        }
    }

    /// Deserializes the tenant's newest valid version and records the outcome.
    fn check(&self, tenant: &str, should_cache: bool) -> Result<Parsed<T>, Error> {
        let (name, current, fallbacks, clock, is_known_valid) = {
            let State { store, rejections, .. } = &*self.read();
            let name = store.name(tenant);
            let tenant = &store.tenants[name];
            let is_known_valid = store.is_checked(name) && !rejections.contains_key(name);
            (name, store.current(tenant), store.fallbacks(tenant), store.clock, is_known_valid)
        };
        let (served, rejection) = match self.parse(name, current.clone(), !is_known_valid) {
            Ok((version, parsed)) => {
                let rejection = parsed.rollouts.problem.clone().map(|problem| Rejection {
                    text: describe_candidate(&problem.error),
                    problem,
                    stuck_at: None,
                });
                (Ok((version, parsed)), rejection)
            }
            Err(error) => {
                let served = fallbacks.into_iter().find_map(|old| self.parse(name, old, true).ok());
                let last_valid = served.as_ref().map(|(_, parsed)| parsed);
                let latest = self.scope.resolve(name, &current).resolved;
                let candidate_error = last_valid.and_then(|old| old.rollouts.rejected_in(&latest));
                // The shared layers can be incomplete by design, if every tenant sets some key.
                let rejection = (name != DEFAULT || served.is_some()).then(|| Rejection {
                    text: describe_rejection(&error, candidate_error.as_ref()),
                    problem: Problem { error: error.clone(), revision: current.revision },
                    stuck_at: Some(last_valid.map_or(0, |old| old.revision)),
                });
                (served.ok_or(error), rejection)
            }
        };

        let mut state = self.write();
        // Another thread may have checked a newer version in the meantime.
        if let Some(tenant) = state.store.tenants.get_mut(name)
            && tenant.checked_at <= Some(clock)
        {
            tenant.checked_at = Some(clock);
            tenant.last_valid = served.as_ref().ok().map(|(version, _)| version.clone());
            state.set_rejection(name, rejection);
            state.cache.remove(name);
            if should_cache && let Ok((_, parsed)) = &served {
                state.cache.insert(name.to_owned(), parsed.clone());
                state.charge(name, parsed, 1 + parsed.rollouts.cached());
            }
        }
        served.map(|(_, parsed)| parsed)
    }

    fn parse(
        &self,
        name: &str,
        version: Version,
        validate: bool,
    ) -> Result<(Version, Parsed<T>), Error> {
        let (value, rollouts) =
            Rollouts::read_with(&self.scope.resolve(name, &version), None, validate)?;
        let (rollouts, revision) = (Arc::new(rollouts), version.revision);
        Ok((version, Parsed { value, rollouts, revision, selected: Vec::new() }))
    }
}
