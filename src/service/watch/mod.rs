//! Change streams, built on a bounded ring buffer of recent revisions and a cursor per watcher.
//!
//! Watchers don't have their own queues. A change wakes the watchers whose filters match it. They
//! pull from the ring buffer, or from the replicated change log if they have fallen too far behind.
//! A slow watcher therefore uses no extra memory and misses no events, unless the revision it needs
//! has been compacted (`REVISION_COMPACTED`). All changes in a revision are delivered together.
//!
//! A bookmark confirms that the client is up to date. A node that has lost quorum or is lagging
//! cannot confirm this, so it closes its watches and rejects new ones, which makes clients switch
//! to another node.

mod budget;
pub(crate) mod open;
mod ring;
mod subscriptions;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use llm_config_domain::{Change, Environment, Layers, ValueOrigin};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::CancellationToken;

use self::budget::{Budget, Reservation};
use self::ring::Ring;
use self::subscriptions::{Subscription, Subscriptions};
use crate::access::WatchScope;
use crate::error::{Result, ServiceError};
use crate::metrics::Metrics;
use crate::util::ticks::to_tick;

const PULL_REVISIONS: usize = 16;
/// The number of watchers that read the change log concurrently. Each read occupies a thread.
const LOG_READERS: usize = 4;
/// A pull stops adding revisions once it reaches this size.
pub const PULL_BYTES: usize = 256 << 10;
/// Maximum bytes that a watcher can buffer without a reservation. Most changes are small and
/// shouldn't have to wait for slow watchers.
const SMALL_BYTES: usize = 4 << 10;
/// How long clients need to fetch the member list after a bookmark has announced a change.
const DISCOVERY_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub struct WatchLimits {
    pub ring_revisions: usize,
    pub ring_bytes: usize,
    pub watchers: usize,
    /// Maximum total size of the events that watchers have pulled but not yet sent.
    pub held_bytes: usize,
    /// Maximum time between bookmarks. The Rust SDK sends a ping after 5s of silence, and all SDKs
    /// reconnect after 8s.
    pub bookmark_interval: Duration,
    /// The node stops serving watches if it is staler than this. Must be longer than an election
    /// takes.
    pub staleness_max: Duration,
}

impl Default for WatchLimits {
    fn default() -> Self {
        Self {
            ring_revisions: 16_384,
            ring_bytes: 8 << 20,
            watchers: 10_000,
            held_bytes: 64 << 20,
            bookmark_interval: Duration::from_millis(4500),
            staleness_max: Duration::from_secs(3),
        }
    }
}

/// A batch of changes that brings the client up to date through `revision`. A batch without changes
/// is a bookmark.
#[derive(Debug, Clone)]
pub struct WatchBatch {
    pub revision: u64,
    pub changes: Vec<Change>,
    /// Whether this bookmark requests a status report from the client, or announces an erasure.
    pub report: bool,
    /// Whether this bookmark announces a change to the cluster's membership.
    pub members_changed: bool,
}

impl WatchBatch {
    pub fn new(revision: u64, changes: Vec<Change>) -> Self {
        Self { revision, changes, report: false, members_changed: false }
    }

    /// Returns whether a client that can't use the value of one of these changes is allowed to serve
    /// the replaced value. A rollback or a revert says that the replaced value was wrong.
    pub fn allows_fallback(&self, change: &Change) -> bool {
        let entry = &change.entry;
        let is_plain_value = !entry.deleted() && !entry.is_secret();
        is_plain_value && entry.origin != ValueOrigin::Undo
    }
}

pub trait ChangeLog: Send + Sync + 'static {
    fn revision(&self) -> Result<u64>;
    /// Returns an upper bound on how far the log lags behind the cluster.
    fn staleness(&self) -> Result<Duration>;
    /// Returns the changes for up to `limit` revisions starting at `from`, oldest first.
    fn changes(&self, from: u64, limit: usize) -> Result<Vec<WatchBatch>>;
}

#[derive(Debug, Clone, Default)]
pub struct Filter {
    pub layers: Option<Layers>,
    /// The namespace prefix to match. An empty prefix matches all namespaces.
    pub namespace_prefix: String,
    /// The key prefix to match. An empty prefix matches all keys.
    pub prefix: String,
    pub environment: Option<Environment>,
}

impl Filter {
    fn is_tenant_pattern(&self) -> bool {
        self.layers.is_some() && !self.namespace_prefix.is_empty()
    }

    fn accepts(&self, change: &Change) -> bool {
        let address = &change.entry.address;
        let has_prefix = address.namespace.as_str().starts_with(&self.namespace_prefix);
        // A tenant pattern sets both layers and a prefix, and matches either.
        let has_namespace = self.layers.as_ref().map_or(has_prefix, |layers| {
            layers.contains(&address.namespace) || has_prefix && self.is_tenant_pattern()
        });
        has_namespace
            && self.environment.is_none_or(|environment| environment == address.environment)
            && address.key.as_str().starts_with(&self.prefix)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchFrom {
    Now,
    /// Start at this revision, inclusive. 0 is equivalent to `Now`.
    Revision(u64),
    /// Start after this revision.
    After(u64),
}

/// State shared by all watchers on a node. `Shared` publishes applied changes to it.
pub struct WatchHub {
    ring: Mutex<Ring>,
    subscriptions: Mutex<Subscriptions>,
    /// The last published revision. Watchers wait on their subscriptions instead of this channel.
    pub(crate) head: watch::Sender<u64>,
    /// The revision and time of the latest request for client reports.
    report_request: watch::Sender<Option<(u64, Instant)>>,
    /// The time of the latest membership change that a watcher was told about.
    members_changed_at: watch::Sender<Option<Instant>>,
    /// Changes whenever old values are erased.
    erasures: watch::Sender<()>,
    budget: Arc<Budget>,
    log_readers: Semaphore,
    limits: WatchLimits,
    metrics: Arc<Metrics>,
}

impl WatchHub {
    pub fn new(limits: WatchLimits, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(WatchHub {
            ring: Mutex::default(),
            subscriptions: Mutex::default(),
            head: watch::Sender::new(0),
            report_request: watch::Sender::new(None),
            members_changed_at: watch::Sender::new(None),
            erasures: watch::Sender::new(()),
            budget: Budget::new(limits.held_bytes),
            log_readers: Semaphore::new(LOG_READERS),
            limits,
            metrics,
        })
    }

    pub fn publish(&self, revision: u64, changes: &[Change]) {
        self.ring.lock().push(WatchBatch::new(revision, changes.to_vec()), &self.limits);
        self.move_head(revision, Some(changes));
    }

    /// Clears the ring after stored versions were replaced. Watchers continue from the change log.
    pub fn reset(&self, revision: u64) {
        self.ring.lock().clear();
        self.advance(revision);
    }

    /// Advances the head revision. At startup, this initializes the hub with the node's applied
    /// revision.
    pub fn advance(&self, revision: u64) {
        self.move_head(revision, None);
    }

    fn move_head(&self, revision: u64, changes: Option<&[Change]>) {
        let mut subscriptions = self.subscriptions.lock();
        let affected = subscriptions.advance(revision, changes);
        self.head.send_replace(subscriptions.head());
        // Each watcher takes the lock as soon as it wakes.
        drop(subscriptions);
        affected.iter().for_each(|subscription| subscription.wake.notify_one());
    }

    /// Waits until all changes up to `revision` have been published.
    pub async fn reached(&self, revision: u64) {
        // This cannot fail, because the hub owns the sender.
        let _ = self.head.subscribe().wait_for(|head| *head >= revision).await;
    }

    /// Requests a report from each client whose watch has delivered changes since the previous
    /// request. Returns the time of the first request at the current revision.
    pub fn ask_for_reports(&self) -> Instant {
        let (head, mut requested_at) = (*self.head.borrow(), Instant::now());
        self.report_request.send_if_modified(|request| {
            let before = request.filter(|(revision, _)| *revision >= head);
            requested_at = request.insert(before.unwrap_or((head, requested_at))).1;
            before.is_none()
        });
        requested_at
    }

    /// Returns the revision at which reports were last requested.
    pub fn asked_revision(&self) -> u64 {
        self.report_request.borrow().map_or(0, |(revision, _)| revision)
    }

    /// Sends every watcher a bookmark that announces a membership change.
    pub(crate) fn announce_members(&self) {
        // This fails if there are no watchers, so a node without clients never delays its shutdown.
        if self.members_changed_at.send(Some(Instant::now())).is_ok() {
            self.subscriptions.lock().wake_all();
        }
    }

    /// Sends every watcher a bookmark, so that clients check the replaced values that they keep.
    pub(crate) fn announce_erasure(&self) {
        self.erasures.send_replace(());
        self.subscriptions.lock().wake_all();
    }

    /// Waits until the watchers have had time to fetch the latest member list.
    pub(crate) async fn wait_for_discovery(&self) {
        let changed_at = *self.members_changed_at.borrow();
        if let Some(changed_at) = changed_at {
            tokio::time::sleep_until(changed_at + DISCOVERY_TIME).await;
        }
    }

    pub fn watchers_max(&self) -> usize {
        self.limits.watchers
    }

    pub fn stop(&self) {
        self.subscriptions.lock().stop();
    }

    /// Returns an error if this node is too stale to serve watches.
    pub(crate) fn check_staleness(&self, log: &dyn ChangeLog) -> Result<()> {
        let staleness = log.staleness()?;
        if staleness <= self.limits.staleness_max {
            return Ok(());
        }
        let reason = format!(
            "it has lost quorum or is lagging, and may be missing changes from the last {}s; watch another node",
            staleness.as_secs()
        );
        Err(ServiceError::NotReady { reason })
    }

    /// Opens a watch. Fails if there are too many watchers or the start revision has been
    /// compacted.
    pub async fn watch(
        self: &Arc<Self>,
        log: Arc<dyn ChangeLog>,
        filter: Filter,
        scope: WatchScope,
        from: WatchFrom,
    ) -> Result<Watcher> {
        let next = match from {
            WatchFrom::Now | WatchFrom::Revision(0) => {
                let stored_revision = log.revision()?;
                // Clients load their state at the first bookmark, which never exceeds the head. With
                // an older head, a stored change would be in neither that state nor the stream.
                self.reached(stored_revision).await;
                stored_revision.saturating_add(1)
            }
            WatchFrom::Revision(revision) => revision,
            WatchFrom::After(revision) => revision.saturating_add(1),
        };
        let mut watcher = Watcher {
            hub: self.clone(),
            log,
            subscription: self.subscribe(filter)?,
            scope,
            report_request: self.report_request.subscribe(),
            members_changed_at: self.members_changed_at.subscribe(),
            erasures: self.erasures.subscribe(),
            next,
            unreported: Some(next.saturating_sub(1)),
            pending: VecDeque::new(),
            reservation: None,
            connection: None,
            // Send a bookmark first, so that the client knows immediately that the watch is
            // established.
            bookmark: Box::pin(sleep(Duration::ZERO)),
        };
        // Read from the log even if the ring goes back further, so that all nodes reject the same
        // start revisions.
        let head = *self.head.borrow();
        if watcher.next <= head {
            watcher.read_log(head).await?;
        }
        Ok(watcher)
    }

    fn subscribe(&self, filter: Filter) -> Result<Arc<Subscription>> {
        let mut subscriptions = self.subscriptions.lock();
        if subscriptions.len() >= self.limits.watchers {
            self.metrics.overloaded("watches");
            let reason = format!("too many open watches (limit: {})", self.limits.watchers);
            return Err(ServiceError::overloaded(reason));
        }
        self.metrics.watchers(subscriptions.len() + 1);
        Ok(subscriptions.add(filter))
    }
}

pub struct Watcher {
    hub: Arc<WatchHub>,
    log: Arc<dyn ChangeLog>,
    subscription: Arc<Subscription>,
    scope: WatchScope,
    report_request: watch::Receiver<Option<(u64, Instant)>>,
    members_changed_at: watch::Receiver<Option<Instant>>,
    erasures: watch::Receiver<()>,
    /// The next revision to deliver. All earlier revisions have been delivered or filtered out.
    next: u64,
    /// The first delivered revision for which no report has been requested.
    unreported: Option<u64>,
    /// Batches that have been pulled but not yet processed (at most `PULL_REVISIONS`).
    pending: VecDeque<Arc<WatchBatch>>,
    /// The memory reservation for the pending batches and the most recently returned batch.
    reservation: Option<Reservation>,
    /// Closes the connection if the client stops reading while other watchers need its reservation.
    connection: Option<CancellationToken>,
    /// Fires when the next bookmark is due.
    bookmark: Pin<Box<Sleep>>,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let mut subscriptions = self.hub.subscriptions.lock();
        subscriptions.remove(&self.subscription);
        self.hub.metrics.watchers(subscriptions.len());
    }
}

impl Watcher {
    /// Sets the token that closes this watch's connection.
    pub fn cut_with(&mut self, connection: Option<CancellationToken>) {
        self.connection = connection;
    }

    /// Returns the next batch. Any error ends the watch. This method is cancel safe.
    pub async fn next(&mut self) -> Result<WatchBatch> {
        loop {
            let report_request = *self.report_request.borrow_and_update();
            let head = self.hub.subscriptions.lock().skip(&self.subscription, &mut self.next);
            let Some(head) = head else {
                return Err(ServiceError::not_ready("it is shutting down; watch another node"));
            };
            self.scope.check(self.scope.now_ms())?;
            let is_requested = |first: &mut u64| {
                report_request.is_some_and(|(revision, _)| (*first..self.next).contains(&revision))
            };
            let is_report_due = self.unreported.take_if(is_requested).is_some();
            let is_erased = self.erasures.borrow_and_update().has_changed();
            let report = is_report_due || is_erased;
            let now = Instant::now();
            let members_changed = self.members_changed_at.borrow_and_update().has_changed();
            if report || members_changed || self.bookmark.deadline() <= now {
                self.hub.check_staleness(&*self.log)?;
                let pause = to_tick(now.into_std(), self.hub.limits.bookmark_interval);
                self.bookmark.as_mut().reset(now + pause);
                // If the watch starts at a future revision, don't report a revision that doesn't
                // exist yet.
                let revision = self.next.saturating_sub(1).min(head);
                let bookmark = WatchBatch::new(revision, Vec::new());
                return Ok(WatchBatch { report, members_changed, ..bookmark });
            }
            if let Some(batch) = self.pending.pop_front() {
                self.next = batch.revision.saturating_add(1);
                let changes = self.select(&batch)?;
                if !changes.is_empty() {
                    self.hub.metrics.watch_events(changes.len());
                    self.unreported.get_or_insert(batch.revision);
                    return Ok(WatchBatch::new(batch.revision, changes));
                }
                if self.pending.is_empty() {
                    // Yield so that a watcher whose filter matches nothing doesn't monopolize the
                    // thread.
                    tokio::task::yield_now().await;
                }
                continue;
            }
            self.pull(head).await?;
            if self.pending.is_empty() {
                self.wait().await;
            }
        }
    }

    async fn pull(&mut self, head: u64) -> Result<()> {
        // The previous batches have been sent by now, so release their reservation.
        self.reservation = None;
        if self.next > head {
            return Ok(());
        }
        let recent = self.hub.ring.lock().range(self.next, head);
        if recent.is_empty() { self.read_log(head).await } else { self.take(recent).await }
    }

    /// Returns the size of the changes that match the filter. Other changes are dropped without
    /// waiting for the client.
    fn wanted_bytes(&self, pulled: &VecDeque<Arc<WatchBatch>>) -> usize {
        let changes = pulled.iter().flat_map(|batch| &batch.changes);
        changes.filter(|change| self.accepts(change)).map(|change| change.entry.size()).sum()
    }

    fn accepts(&self, change: &Change) -> bool {
        self.subscription.filter.accepts(change) && self.scope.shows(&change.entry.address)
    }

    fn select(&self, batch: &WatchBatch) -> Result<Vec<Change>> {
        let mut changes = Vec::new();
        for change in batch.changes.iter().filter(|change| self.accepts(change)) {
            // The client would serve the placeholder. This error makes it load the current values.
            if change.entry.is_erased {
                return Err(ServiceError::Erased { oldest_revision: batch.revision + 1 });
            }
            // A multi-tenant client reads plaintext only after an event for the secret itself.
            if self.subscription.filter.is_tenant_pattern() {
                changes.extend(
                    self.scope.exposed_secret(change)?.filter(|secret| self.accepts(secret)),
                );
            }
            changes.push(change.clone());
        }
        Ok(changes)
    }

    /// Buffers the pulled batches after reserving memory for them and for their encoded form.
    async fn take(&mut self, pending: VecDeque<Arc<WatchBatch>>) -> Result<()> {
        let size = self.wanted_bytes(&pending);
        if size <= SMALL_BYTES {
            self.pending = pending;
            return Ok(());
        }
        let budget = Arc::clone(&self.hub.budget);
        match budget.take(size.saturating_mul(2), self.connection.clone()).await {
            Some(reservation) => self.reservation = Some(reservation),
            None => {
                self.hub.metrics.overloaded("watch_bytes");
                let reason = "the watch memory limit is exhausted by slow clients";
                return Err(ServiceError::overloaded(reason));
            }
        }
        self.pending = pending;
        Ok(())
    }

    async fn read_log(&mut self, head: u64) -> Result<()> {
        let (log, next) = (self.log.clone(), self.next);
        let reader = self.hub.log_readers.acquire().await;
        let read = tokio::task::spawn_blocking(move || log.changes(next, PULL_REVISIONS))
            .await
            .map_err(|error| unreadable(&error.to_string()))?;
        drop(reader);
        if matches!(read, Err(ServiceError::RevisionCompacted { .. })) {
            self.hub.metrics.watch_compacted();
        }
        let batches = read?;
        if batches.is_empty() {
            return Err(unreadable(&format!(
                "revision {next} is missing, but revision {head} has been applied"
            )));
        }
        // The log may be ahead of the head. Never deliver a revision that is newer than the cache.
        let pending =
            batches.into_iter().filter(|batch| batch.revision <= head).map(Arc::new).collect();
        self.take(pending).await
    }

    /// Waits until a matching change is applied, the caller's permissions change, the hub stops, or
    /// a bookmark is due.
    async fn wait(&mut self) {
        tokio::select! {
            () = self.subscription.wake.notified() => {}
            // This cannot fail, because the watcher keeps the hub and its sender alive.
            _ = self.report_request.changed(), if self.unreported.is_some() => {}
            () = self.scope.changed() => {}
            () = self.bookmark.as_mut() => {}
        }
    }
}

fn unreadable(reason: &str) -> ServiceError {
    ServiceError::internal(format!("failed to read the change log: {reason}"))
}

#[cfg(test)]
mod tests;
