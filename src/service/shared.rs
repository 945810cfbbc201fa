//! Publishes applied changes: first to the access policy, then to the cache, then to watches.
//!
//! It also tracks whether the cache has caught up, so that no read combines an older entry with a newer revision.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use llm_config_domain::{Address, Change, Entry, Reader, key_ring};
use llm_config_proto::internal::clients_call::Call;
use llm_config_proto::internal::{BackupReport, MembershipReport};
use llm_config_replica::{Observer, Op};
use parking_lot::Mutex;
use prost::Message as _;

use crate::Guards;
use crate::cache::{Cache, Slot};
use crate::clients::calls::decode_call;
use crate::clients::outcomes::Outcomes;
use crate::clients::{Clients, LastChanges};
use crate::entries::resolve_cache::ResolveCache;
use crate::entries::summaries::Summaries;
use crate::metrics::Metrics;
use crate::rollouts::{Assessments, RolloutUrgencies, RolloutWrites};
use crate::secrets::index::KeyIndex;
use crate::watch::{WatchHub, WatchLimits};
use crate::workflows::Workflows;
use crate::write::NamespaceSizes;

pub(crate) type EntryAtRevision = (Option<Arc<Entry>>, u64);

/// The replica's observer. It is created before the replica and then passed to the service.
pub struct Shared {
    pub(crate) cache: Arc<Cache>,
    pub(crate) resolved: ResolveCache,
    pub(crate) summaries: Summaries,
    pub(crate) namespace_sizes: NamespaceSizes,
    pub(crate) hub: Arc<WatchHub>,
    pub(crate) clients: Clients,
    pub(crate) outcomes: Outcomes,
    pub(crate) assessments: Assessments,
    pub(crate) last_changes: LastChanges,
    guards: Arc<Guards>,
    metrics: Arc<Metrics>,
    pub(crate) workflows: Workflows,
    pub(crate) rollout_writes: RolloutWrites,
    pub(crate) rollout_urgencies: RolloutUrgencies,
    pub(crate) key_index: Mutex<KeyIndex>,
    pub(crate) membership: Mutex<MembershipReport>,
    /// `started` is the revision being published and `published` is the last completed revision.
    /// They are equal when idle.
    started: AtomicU64,
    published: AtomicU64,
}

impl Shared {
    pub fn new(
        cache_bytes: usize,
        watch: WatchLimits,
        guards: Arc<Guards>,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        let cache = Arc::new(Cache::new(cache_bytes, Arc::clone(metrics.cache())));
        Arc::new(Shared {
            resolved: ResolveCache::new(Arc::clone(&cache)),
            cache,
            summaries: Summaries::new(),
            namespace_sizes: NamespaceSizes::new(),
            hub: WatchHub::new(watch, Arc::clone(&metrics)),
            clients: Clients::default(),
            outcomes: Outcomes::default(),
            assessments: Assessments::default(),
            last_changes: LastChanges::default(),
            guards,
            metrics,
            workflows: Workflows::default(),
            rollout_writes: RolloutWrites::default(),
            rollout_urgencies: RolloutUrgencies::default(),
            key_index: Mutex::default(),
            membership: Mutex::default(),
            started: AtomicU64::new(0),
            published: AtomicU64::new(0),
        })
    }

    pub(crate) fn guards(&self) -> &Arc<Guards> {
        &self.guards
    }

    /// Returns the cache's revision if it is at least `applied`. If this returns `None`, the cache
    /// must not be used.
    pub(crate) fn caught_up(&self, applied: u64) -> Option<u64> {
        let revision = self.published_revision();
        (revision >= applied).then_some(revision)
    }

    pub(crate) fn published_revision(&self) -> u64 {
        self.published.load(Ordering::SeqCst)
    }

    pub(crate) fn lag(&self, applied: u64) -> u64 {
        applied.saturating_sub(self.published_revision())
    }

    /// Returns the entry at the first of `candidates` that exists, or `None` if the cache can't
    /// provide a result that is at least as new as `applied`.
    pub(crate) fn first_cached(
        &self,
        candidates: &[Address],
        applied: u64,
    ) -> Option<EntryAtRevision> {
        let cache_revision = self.caught_up(applied)?;
        let (mut hit, mut revision) = (None, cache_revision);
        for candidate in candidates {
            match self.cache.lookup(candidate)? {
                Slot::Absent { revision: since } => revision = revision.max(since),
                Slot::Present(entry) => {
                    revision = revision.max(entry.revision);
                    hit = Some(entry);
                    break;
                }
            }
        }
        // Multiple lookups are only consistent if no change was applied between them, and no slot
        // was filled with a change that is stored but not published yet.
        let is_consistent = candidates.len() == 1
            || (revision == cache_revision && self.unchanged_since(cache_revision));
        is_consistent.then_some((hit, revision))
    }

    /// Returns whether no change has been published, or has started publishing, since `caught_up`
    /// returned `revision`.
    fn unchanged_since(&self, revision: u64) -> bool {
        self.started.load(Ordering::SeqCst) == revision
    }

    /// Sets the initial revision. An empty cache is correct at any revision.
    pub(crate) fn seed(&self, revision: u64) {
        if self.started.compare_exchange(0, revision, Ordering::SeqCst, Ordering::SeqCst).is_ok() {
            self.published.fetch_max(revision, Ordering::SeqCst);
        }
        self.hub.advance(revision);
    }

    fn update_cache(&self, revision: u64, update: impl FnOnce(&Cache)) {
        self.started.fetch_max(revision, Ordering::SeqCst);
        update(&self.cache);
        self.published.fetch_max(revision, Ordering::SeqCst);
    }
}

impl Observer for Shared {
    fn applied(&self, revision: u64, changes: &[Change]) {
        if tracing::enabled!(tracing::Level::DEBUG)
            && let Some(first) = changes.first()
        {
            let (count, first) = (changes.len(), &first.entry.address);
            tracing::debug!(revision, count, %first, "applied changes");
        }
        self.metrics.changes(changes.iter().map(|change| change.entry.address.environment));
        self.last_changes.applied(revision, changes);
        self.workflows.applied(changes);
        self.rollout_writes.applied(changes);
        self.rollout_urgencies.applied(changes);
        self.summaries.applied(changes);
        self.namespace_sizes.applied(changes);
        self.update_cache(revision, |cache| cache.applied(changes));
        self.hub.publish(revision, changes);
    }

    fn access_changed(&self, state: &dyn Reader, changed: Option<&[Op]>) {
        self.guards.access.update(state, changed);
        self.guards.schemas.reload(state, changed);
        self.key_index.lock().reload(state, changed, &self.guards.keys);
        // A rotation replaces ciphertexts without a new revision, and then deletes their key. Digests
        // cover the ciphertext, so cached values would make this node's differ from its peers'.
        let deletes_key =
            |op: &Op| matches!(op, Op::Delete(key) if key_ring::data_key_owner(key).is_some());
        if changed.is_some_and(|ops| ops.iter().any(deletes_key)) {
            self.resolved.clear();
        }
    }

    fn reset(&self, revision: u64) {
        self.last_changes.reset();
        self.workflows.reset();
        self.rollout_writes.increment();
        self.rollout_urgencies.reset();
        self.summaries.reset();
        self.namespace_sizes.reset();
        self.resolved.clear();
        self.update_cache(revision, Cache::reset);
        self.hub.reset(revision);
    }

    fn erased(&self) {
        // An outdated resolve stays in the cache until it is replaced or evicted.
        self.resolved.clear();
        self.hub.reset(self.published_revision());
        self.hub.announce_erasure();
    }

    fn members_changed(&self) {
        self.hub.announce_members();
    }

    fn clear_cache(&self, actor: &str) -> u64 {
        let entries = self.cache.size().entries as u64;
        self.cache.reset();
        self.rollout_urgencies.reset();
        self.summaries.reset();
        self.resolved.clear();
        tracing::info!(by = %actor, entries, "cleared cache");
        entries
    }

    fn clients(&self, query: &[u8]) -> Option<Vec<u8>> {
        let Some(call) = decode_call(query) else {
            return self.client_problems_for_peer(query).or_else(|| self.clients_for_peer(query));
        };
        let now = Instant::now();
        Some(match call {
            Call::LastReport(goodbye) => self.last_report(&goodbye).encode_to_vec(),
            Call::Goodbye(goodbye) => {
                let received_at = now.checked_sub(Duration::from_millis(goodbye.age_ms))?;
                self.apply_goodbye(&goodbye, received_at);
                Vec::new()
            }
            Call::Outcomes(revision) => self.outcomes.get(revision, now).encode_to_vec(),
            Call::Assessments(query) => self.assessments.get(&query).encode_to_vec(),
        })
    }

    fn backups(&self) -> Option<BackupReport> {
        Some(self.metrics.backup_report())
    }

    fn membership(&self) -> Option<MembershipReport> {
        Some(self.membership.lock().clone())
    }

    fn master_keys(&self) -> Vec<String> {
        self.guards.keys.names_of_masters()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Access;
    use crate::auth::limits::Limits;
    use crate::schemas::Schemas;
    use crate::secrets::DataKeys;
    use crate::settings::SecuritySettings;
    use crate::testing::change;

    fn shared() -> Arc<Shared> {
        let metrics = Arc::new(Metrics::new());
        let guards = Guards {
            access: Access::new(false, None, Arc::clone(&metrics)),
            limits: Limits::new(&SecuritySettings::nothing(), Arc::clone(&metrics)),
            keys: DataKeys::new(None),
            schemas: Schemas::default(),
        };
        Shared::new(1 << 20, WatchLimits::default(), Arc::new(guards), metrics)
    }

    #[test]
    fn cache_is_used_only_when_caught_up() {
        let shared = shared();
        assert_eq!(shared.caught_up(0), Some(0));
        assert_eq!(shared.caught_up(1), None);
        shared.applied(1, &[]);
        assert_eq!(shared.caught_up(1), Some(1));
    }

    #[test]
    fn seeded_cache_is_usable_immediately() {
        let shared = shared();
        shared.seed(40);
        assert_eq!(shared.caught_up(40), Some(40));
        shared.applied(41, &[]);
        shared.seed(40);
        assert_eq!(shared.caught_up(41), Some(41));
    }

    #[test]
    fn does_not_mix_published_and_unpublished_changes() {
        let shared = shared();
        let candidates = ["production", "base"].map(|env| Address::parse("app", "a", env).unwrap());
        shared.applied(1, &[change(1, "app", "a", Some("1"))]);
        // Revision 2 deletes the override and changes the base value. A read sees it in storage.
        let ticket = shared.cache.ticket(&candidates[0]);
        shared.cache.fill(&ticket, candidates[0].clone(), Slot::Absent { revision: 2 });
        assert!(shared.first_cached(&candidates, 1).is_none());
        shared.applied(2, &[change(2, "app", "a", Some("2"))]);
        let (entry, revision) = shared.first_cached(&candidates, 2).unwrap();
        assert_eq!((entry.unwrap().revision, revision), (2, 2));
    }

    #[test]
    fn detects_change_between_lookups() {
        let shared = shared();
        shared.applied(1, &[]);
        let revision = shared.caught_up(1).unwrap();
        assert!(shared.unchanged_since(revision));
        shared.applied(2, &[]);
        assert!(!shared.unchanged_since(revision));
    }
}
