//! Stores the entries of all layers, including the overridden ones, so that a deletion never needs
//! a reload.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use llm_config_values::rollout::PREFIX;

use crate::environment::Environment;
use crate::error::Error;
use crate::live::state::Resolution;
use crate::live::{FALLBACK, Values};
use crate::v1::{Entry, ResolvedValue};

/// The name that stands for all tenants without entries.
pub(super) const DEFAULT: &str = "";
const PROPOSALS_SUFFIX: &str = "/.changes";
/// The number of replaced versions of the shared layers that a tenant can fall back to.
const REPLACED_MAX: usize = 16;

/// Entries sorted by key, namespace and environment. Copied on write.
pub(super) type Entries = Arc<Vec<Arc<ResolvedValue>>>;

/// The namespaces and environments that a multi-tenant config reads.
pub(super) struct Scope {
    /// The prefix of the tenants' namespaces, including the slash.
    prefix: String,
    shared: String,
    environment: Environment,
    revealed: bool,
}

/// The entries that one tenant's config is built from.
#[derive(Clone, Default)]
pub(super) struct Version {
    pub(super) own: Entries,
    pub(super) shared: Entries,
    pub(super) revision: u64,
}

/// Times are values of [`Store::clock`].
#[derive(Clone, Default)]
pub(super) struct Tenant {
    pub(super) own: Entries,
    pub(super) last_valid: Option<Version>,
    changed_at: u64,
    pub(super) checked_at: Option<u64>,
}

#[derive(Clone)]
pub(super) struct Store {
    pub(super) cluster: String,
    pub(super) revision: u64,
    pub(super) shared: Entries,
    /// Always includes [`DEFAULT`].
    pub(super) tenants: BTreeMap<String, Tenant>,
    /// Counts updates. Unlike the revision, it never decreases.
    pub(super) clock: u64,
    shared_changed_at: u64,
    /// Earlier shared entries, newest first, with their last revision and when they were replaced.
    replaced: VecDeque<(Entries, u64, u64)>,
    /// The tenants that the next sweep has to check, or `None` for all of them.
    pending: Option<BTreeSet<String>>,
}

impl Scope {
    pub(super) fn new(
        pattern: &str,
        environment: Environment,
        revealed: bool,
    ) -> Result<Self, Error> {
        let (parent, shared) = pattern.split_once("/*,").ok_or_else(|| Error::InvalidArgument {
            field: "namespace",
            reason: "expected a tenant pattern, for example \"tenants/*,shop\"".to_owned(),
        })?;
        Ok(Self { prefix: format!("{parent}/"), shared: shared.to_owned(), environment, revealed })
    }

    pub(super) fn has(&self, entry: &Entry) -> bool {
        let is_proposal =
            self.tenant(entry).is_some() && entry.namespace.ends_with(PROPOSALS_SUFFIX);
        self.environment.distance(&entry.environment).is_some() && !is_proposal
    }

    /// Returns the entry's tenant, or `None` if the entry is in a shared layer.
    pub(super) fn tenant<'e>(&self, entry: &'e Entry) -> Option<&'e str> {
        entry.namespace.strip_prefix(&self.prefix)
    }

    /// Returns what a node would return for the tenant's layers.
    pub(super) fn resolve(&self, tenant: &str, version: &Version) -> Resolution {
        // The tenant's own layer is `None`, which sorts first.
        let layer =
            |value: &ResolvedValue| self.shared.split(',').position(|name| name == value.namespace);
        let rank = |value: &ResolvedValue| (layer(value), self.environment.distance(&value.source));
        let mut nearest: Vec<_> = version.shared.iter().chain(version.own.iter()).collect();
        nearest.sort_by(|a, b| a.key.cmp(&b.key).then_with(|| rank(a).cmp(&rank(b))));
        nearest.dedup_by(|a, b| a.key == b.key);
        // A rollout doesn't apply to a key that a higher-priority layer overrides.
        let is_visible = |value: &ResolvedValue| {
            let find = |key| nearest.binary_search_by(|other| other.key.as_str().cmp(key)).ok();
            let stable = value.key.strip_prefix(PREFIX).and_then(find);
            stable.is_none_or(|index| layer(nearest[index]) >= layer(value))
        };
        let tenant = if tenant == DEFAULT { "*" } else { tenant };
        let resolved = Values {
            namespace: format!("{}{tenant},{}", self.prefix, self.shared),
            environment: self.environment.as_str().to_owned(),
            values: nearest.iter().copied().filter(|value| is_visible(value)).cloned().collect(),
            revision: version.revision,
        };
        Resolution { resolved, cluster: String::new(), revealed: self.revealed, etag: None }
    }
}

impl Store {
    pub(super) fn new(cluster: String) -> Self {
        Self {
            cluster,
            revision: 0,
            shared: Entries::default(),
            tenants: [(DEFAULT.to_owned(), Tenant::default())].into(),
            clock: 0,
            shared_changed_at: 0,
            replaced: VecDeque::new(),
            pending: None,
        }
    }

    /// Returns the name under which a tenant is stored.
    pub(super) fn name<'n>(&self, tenant: &'n str) -> &'n str {
        if self.tenants.contains_key(tenant) { tenant } else { DEFAULT }
    }

    pub(super) fn is_checked(&self, name: &str) -> bool {
        let tenant = &self.tenants[self.name(name)];
        tenant.checked_at >= Some(tenant.changed_at.max(self.shared_changed_at))
    }

    pub(super) fn current(&self, tenant: &Tenant) -> Version {
        let (own, shared) = (Arc::clone(&tenant.own), Arc::clone(&self.shared));
        Version { own, shared, revision: self.revision }
    }

    /// Returns the versions to try if the current one is invalid, newest first. They include the
    /// shared changes that were replaced before a sweep reached this tenant.
    pub(super) fn fallbacks(&self, tenant: &Tenant) -> Vec<Version> {
        let since = tenant.changed_at.max(tenant.checked_at.unwrap_or(0));
        let skipped = self.replaced.iter().take_while(|(.., replaced_at)| *replaced_at > since);
        let skipped = skipped.map(|(shared, revision, _)| Version {
            own: Arc::clone(&tenant.own),
            shared: Arc::clone(shared),
            revision: *revision,
        });
        skipped.chain(tenant.last_valid.clone()).collect()
    }

    /// Applies entries and tombstones as one update.
    pub(super) fn apply(&mut self, scope: &Scope, entries: &[Entry], revision: u64) {
        self.clock += 1;
        for entry in entries {
            let Some(name) = scope.tenant(entry) else {
                if std::mem::replace(&mut self.shared_changed_at, self.clock) < self.clock {
                    self.replaced.push_front((Arc::clone(&self.shared), self.revision, self.clock));
                    self.replaced.truncate(REPLACED_MAX);
                }
                self.pending = None;
                put(&mut self.shared, entry);
                continue;
            };
            // A new tenant has been getting the shared values until now.
            let new = self.tenants[DEFAULT].clone();
            let tenant = self.tenants.entry(name.to_owned()).or_insert(new);
            tenant.changed_at = self.clock;
            put(&mut tenant.own, entry);
            if let Some(pending) = &mut self.pending {
                pending.insert(name.to_owned());
            }
        }
        for name in entries.iter().filter_map(|entry| scope.tenant(entry)) {
            if name != DEFAULT && self.tenants.get(name).is_some_and(|tenant| tenant.own.is_empty())
            {
                self.tenants.remove(name);
            }
        }
        self.revision = revision;
    }

    /// Returns whether `latest` is from a different cluster that has none of the entries.
    pub(super) fn is_lost_in(&self, latest: &Self) -> bool {
        let is_empty = |store: &Self| store.shared.is_empty() && store.tenants.len() == 1;
        self.cluster != latest.cluster
            && is_empty(latest)
            && !is_empty(self)
            && !is_fallback(&self.shared)
    }

    /// Prepares a freshly loaded store to replace `before`, keeping each tenant's last valid values.
    pub(super) fn succeed(&mut self, before: &Self) {
        self.clock = self.clock.max(before.clock) + 1;
        self.shared_changed_at = self.clock;
        // The empty state before the load is not a version to fall back to.
        self.replaced.clear();
        for (name, tenant) in &mut self.tenants {
            tenant.last_valid.clone_from(&before.tenants[before.name(name)].last_valid);
            // Revisions are only comparable within one cluster.
            if let Some(version) = &mut tenant.last_valid
                && self.cluster != before.cluster
            {
                version.revision = 0;
            }
        }
    }

    /// Returns the tenants that have been affected by a change since the previous call.
    pub(super) fn take_pending(&mut self) -> Vec<String> {
        match self.pending.replace(BTreeSet::new()) {
            Some(names) => names.into_iter().collect(),
            None => self.tenants.keys().cloned().collect(),
        }
    }

    /// Returns the tenants whose current entries aren't known to be valid.
    pub(super) fn unconfirmed(&self) -> Vec<&String> {
        let is_valid = |tenant: &Tenant| {
            tenant.last_valid.as_ref().is_some_and(|valid| {
                Arc::ptr_eq(&valid.own, &tenant.own) && Arc::ptr_eq(&valid.shared, &self.shared)
            })
        };
        self.tenants.iter().filter(|(_, tenant)| !is_valid(tenant)).map(|(name, _)| name).collect()
    }

    /// Makes the next sweep visit all tenants.
    pub(super) fn mark_all_pending(&mut self) {
        self.pending = None;
    }
}

/// Returns whether shared entries are the application's fallback values.
pub(super) fn is_fallback(shared: &Entries) -> bool {
    shared.first().is_some_and(|value| value.source == FALLBACK)
}

fn put(entries: &mut Entries, entry: &Entry) {
    let entries = Arc::make_mut(entries);
    let address = (&entry.key, &entry.namespace, &entry.environment);
    let found = entries.binary_search_by(|at| (&at.key, &at.namespace, &at.source).cmp(&address));
    let value = (!entry.deleted).then(|| {
        Arc::new(ResolvedValue {
            key: entry.key.clone(),
            // A slice would keep the whole response in memory.
            value: Bytes::copy_from_slice(&entry.value),
            source: entry.environment.clone(),
            secret: entry.secret,
            version: entry.version,
            namespace: entry.namespace.clone(),
            rollout_id: entry.rollout_id,
        })
    });
    entries.splice(found.map_or_else(|index| index..index, |index| index..index + 1), value);
}
