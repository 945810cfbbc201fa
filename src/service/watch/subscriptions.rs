//! An index of watchers by namespace, so that a write wakes only the watchers that it affects.
//!
//! A watcher that has caught up is *idle*. The first revision that may match its filter is recorded
//! in its subscription. When the watcher next runs, it skips all earlier revisions without reading
//! them, even if they have been compacted since.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use llm_config_domain::Change;
use tokio::sync::Notify;

use super::Filter;

const IDLE: u64 = u64::MAX;
/// Larger revisions are matched by namespace only, because matching runs on the apply thread.
const FILTERED_CHANGES: usize = 16;

pub(super) struct Subscription {
    id: u64,
    pub(super) filter: Filter,
    pub(super) wake: Notify,
    /// The first revision that may match since the watcher was last idle, or [`IDLE`]. It is only
    /// accessed under the lock on [`Subscriptions`].
    first_match: AtomicU64,
}

type Group = BTreeMap<u64, Arc<Subscription>>;

#[derive(Default)]
pub(super) struct Subscriptions {
    all: Group,
    by_namespace: HashMap<String, Group>,
    by_prefix: HashMap<String, Group>,
    last_id: u64,
    head: u64,
    is_stopped: bool,
}

impl Subscriptions {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn head(&self) -> u64 {
        self.head
    }

    pub(super) fn add(&mut self, filter: Filter) -> Arc<Subscription> {
        self.last_id += 1;
        let (id, first_match) = (self.last_id, AtomicU64::new(0));
        let added = Arc::new(Subscription { id, filter, wake: Notify::new(), first_match });
        self.update_groups(&added.filter, |group| drop(group.insert(id, Arc::clone(&added))));
        added
    }

    pub(super) fn remove(&mut self, subscription: &Subscription) {
        self.update_groups(&subscription.filter, |group| drop(group.remove(&subscription.id)));
    }

    fn update_groups(&mut self, filter: &Filter, update: impl Fn(&mut Group)) {
        update(&mut self.all);
        let update_in = |index: &mut HashMap<String, Group>, name: &str| {
            let group = index.entry(name.to_owned()).or_default();
            update(group);
            if group.is_empty() {
                index.remove(name);
            }
        };
        for namespace in filter.layers.iter().flat_map(|layers| layers.iter()) {
            update_in(&mut self.by_namespace, namespace.as_str());
        }
        if filter.layers.is_none() || !filter.namespace_prefix.is_empty() {
            update_in(&mut self.by_prefix, &filter.namespace_prefix);
        }
    }

    /// Moves the head to `revision`, and returns the subscriptions to wake. If any changes up to
    /// `revision` are unknown, they may match every filter.
    pub(super) fn advance(
        &mut self,
        revision: u64,
        changes: Option<&[Change]>,
    ) -> Vec<Arc<Subscription>> {
        if revision <= self.head {
            return Vec::new();
        }
        let first = std::mem::replace(&mut self.head, revision) + 1;
        if self.all.is_empty() {
            return Vec::new();
        }
        let changes = changes.filter(|_| revision == first);
        let groups = changes.map_or_else(|| vec![&self.all], |changes| self.groups_of(changes));
        let changes = changes.filter(|changes| changes.len() <= FILTERED_CHANGES);
        let affected = groups.into_iter().flat_map(Group::values).filter(|subscription| {
            let accepts = |change| subscription.filter.accepts(change);
            changes.is_none_or(|changes| changes.iter().any(accepts))
                && subscription.first_match.fetch_min(first, Ordering::Relaxed) == IDLE
        });
        affected.cloned().collect()
    }

    fn groups_of(&self, changes: &[Change]) -> Vec<&Group> {
        let namespaces: BTreeSet<&str> =
            changes.iter().map(|change| change.entry.address.namespace.as_str()).collect();
        let prefixes =
            namespaces.iter().flat_map(|name| (0..=name.len()).filter_map(|end| name.get(..end)));
        let prefixed: BTreeMap<_, _> =
            prefixes.filter_map(|prefix| self.by_prefix.get_key_value(prefix)).collect();
        let named = namespaces.iter().filter_map(|name| self.by_namespace.get(*name));
        named.chain(prefixed.into_values()).collect()
    }

    /// Moves a watcher's `next` revision past the revisions that cannot match, and marks the watcher
    /// as idle if it has caught up. Returns the head, or `None` if the node is shutting down.
    pub(super) fn skip(&self, subscription: &Subscription, next: &mut u64) -> Option<u64> {
        let first_match = subscription.first_match.load(Ordering::Relaxed);
        *next = first_match.min(self.head.saturating_add(1)).max(*next);
        if *next > self.head {
            subscription.first_match.store(IDLE, Ordering::Relaxed);
        }
        (!self.is_stopped).then_some(self.head)
    }

    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
        self.wake_all();
    }

    pub(super) fn wake_all(&self) {
        self.all.values().for_each(|subscription| subscription.wake.notify_one());
    }
}
