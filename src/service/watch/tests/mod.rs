//! Tests the watch hub against an in-memory change log.

mod wake_ups;

use std::collections::BTreeMap;

use super::*;
use crate::access::{Access, Caller};
use crate::testing;

/// An in-memory change log that treats revisions before `oldest` as compacted.
#[derive(Default)]
struct TestLog {
    batches: Mutex<BTreeMap<u64, WatchBatch>>,
    oldest: Mutex<u64>,
    staleness: Mutex<Duration>,
}

impl ChangeLog for TestLog {
    fn revision(&self) -> Result<u64> {
        Ok(self.batches.lock().last_key_value().map_or(0, |(revision, _)| *revision))
    }

    fn staleness(&self) -> Result<Duration> {
        Ok(*self.staleness.lock())
    }

    fn changes(&self, from: u64, limit: usize) -> Result<Vec<WatchBatch>> {
        let oldest_revision = *self.oldest.lock();
        if from < oldest_revision {
            return Err(ServiceError::RevisionCompacted { oldest_revision });
        }
        Ok(self.batches.lock().range(from..).take(limit).map(|(_, batch)| batch.clone()).collect())
    }
}

struct Fixture {
    log: Arc<TestLog>,
    hub: Arc<WatchHub>,
    access: Access,
}

fn limits() -> WatchLimits {
    WatchLimits {
        held_bytes: 1 << 20,
        ring_revisions: 8,
        ring_bytes: 1 << 20,
        watchers: 3,
        bookmark_interval: Duration::from_secs(3600),
        ..WatchLimits::default()
    }
}

fn change(revision: u64, namespace: &str, key: &str) -> Change {
    testing::change(revision, namespace, key, Some("1"))
}

impl Fixture {
    fn new(limits: WatchLimits) -> Self {
        let metrics = Arc::new(Metrics::new());
        let access = Access::new(false, None, Arc::clone(&metrics));
        Fixture { log: Arc::default(), hub: WatchHub::new(limits, metrics), access }
    }

    fn at_revision(revision: u64) -> Self {
        let fixture = Self::new(limits());
        fixture.apply_all(1..=revision);
        fixture
    }

    fn apply(&self, revision: u64, changes: Vec<Change>) {
        self.store(revision, changes.clone());
        self.hub.publish(revision, &changes);
    }

    fn store(&self, revision: u64, changes: Vec<Change>) {
        self.log.batches.lock().insert(revision, WatchBatch::new(revision, changes));
    }

    fn apply_all(&self, revisions: std::ops::RangeInclusive<u64>) {
        for revision in revisions {
            self.apply(revision, vec![change(revision, "app", "k")]);
        }
    }

    async fn watch_all(&self, from: WatchFrom) -> Result<Watcher> {
        self.watch(Filter::default(), from).await
    }

    async fn watch(&self, filter: Filter, from: WatchFrom) -> Result<Watcher> {
        let (layers, environment) = (filter.layers.clone(), filter.environment);
        let scope = WatchScope::new(self.access.clone(), Caller::anyone(), layers, environment);
        self.hub.watch(self.log.clone(), filter, scope, from).await
    }
}

async fn next(watcher: &mut Watcher) -> WatchBatch {
    tokio::time::timeout(Duration::from_secs(10), watcher.next())
        .await
        .expect("timed out waiting for a batch")
        .expect("watch failed")
}

async fn revisions(watcher: &mut Watcher, count: usize) -> Vec<u64> {
    let mut list = Vec::new();
    while list.len() < count {
        let batch = next(watcher).await;
        if !batch.changes.is_empty() {
            list.push(batch.revision);
        }
    }
    list
}

#[tokio::test]
async fn announces_membership_change_once_and_allows_time_for_discovery() {
    use futures::FutureExt as _;

    let fixture = Fixture::at_revision(3);
    fixture.hub.announce_members();
    assert!(fixture.hub.wait_for_discovery().now_or_never().is_some(), "no client was watching");
    let mut watcher = fixture.watch_all(WatchFrom::Now).await.unwrap();
    assert!(!next(&mut watcher).await.members_changed);

    let announced_at = Instant::now();
    let (bookmark, ()) = tokio::join!(next(&mut watcher), async { fixture.hub.announce_members() });
    assert!(bookmark.members_changed && bookmark.revision == 3);
    fixture.apply_all(4..=4);
    assert_eq!(next(&mut watcher).await.changes.len(), 1);
    fixture.hub.wait_for_discovery().await;
    assert!(announced_at.elapsed() >= DISCOVERY_TIME);
}

#[tokio::test]
async fn starts_with_bookmark() {
    let fixture = Fixture::at_revision(3);
    let mut watcher = fixture.watch_all(WatchFrom::Now).await.unwrap();
    let first = next(&mut watcher).await;
    assert_eq!((first.revision, first.changes.len()), (3, 0));
    fixture.apply_all(4..=4);
    assert_eq!(revisions(&mut watcher, 1).await, [4]);
}

#[tokio::test]
async fn first_bookmark_covers_a_change_that_is_being_published() {
    for from in [WatchFrom::Now, WatchFrom::Revision(0)] {
        let fixture = Fixture::at_revision(3);
        let changes = vec![change(4, "app", "k")];
        fixture.store(4, changes.clone());
        let open = async {
            let mut watcher = fixture.watch_all(from).await.unwrap();
            let first = next(&mut watcher).await;
            (watcher, first)
        };
        let publish = async { fixture.hub.publish(4, &changes) };
        let ((mut watcher, first), ()) = tokio::join!(biased; open, publish);
        assert_eq!((first.revision, first.changes.len()), (4, 0));
        fixture.apply_all(5..=5);
        assert_eq!(revisions(&mut watcher, 1).await, [5]);
    }
}

#[tokio::test]
async fn survives_election_but_fails_when_stale() {
    let fixture = Fixture::new(limits());
    *fixture.log.staleness.lock() = Duration::from_millis(2500);
    let mut watcher = fixture.watch_all(WatchFrom::Now).await.unwrap();
    assert!(next(&mut watcher).await.changes.is_empty());
    *fixture.log.staleness.lock() = Duration::from_secs(4);
    fixture.hub.ask_for_reports();
    assert_eq!(watcher.next().await.unwrap_err().code(), "NOT_READY");
}

#[tokio::test]
async fn requests_report_once_after_matching_changes() {
    let fixture = Fixture::new(limits());
    let filter = Filter { prefix: "k".into(), ..Filter::default() };
    let mut watcher = fixture.watch(filter, WatchFrom::Now).await.unwrap();
    let mut step = async || {
        let batch = next(&mut watcher).await;
        (batch.revision, batch.changes.len(), batch.report)
    };
    assert_eq!(step().await, (0, 0, false));
    fixture.apply_all(1..=2);
    let requested_at = fixture.hub.ask_for_reports();
    assert_eq!([step().await, step().await], [(1, 1, false), (2, 1, false)]);
    assert_eq!(step().await, (2, 0, true));
    assert_eq!(fixture.hub.ask_for_reports(), requested_at);

    fixture.apply(3, vec![change(3, "app", "other")]);
    fixture.hub.ask_for_reports();
    fixture.apply_all(4..=5);
    assert_eq!([step().await, step().await], [(4, 1, false), (5, 1, false)]);
    fixture.hub.ask_for_reports();
    assert_eq!(step().await, (5, 0, true));

    // A new watch requests a report, since the client may have read the state while it wasn't
    // watching.
    let mut late = fixture.watch_all(WatchFrom::After(5)).await.unwrap();
    assert!(next(&mut late).await.report);
}

#[tokio::test]
async fn future_start_bookmarks_current_revision() {
    let fixture = Fixture::at_revision(3);
    let mut watcher = fixture.watch_all(WatchFrom::Revision(6)).await.unwrap();
    assert_eq!(next(&mut watcher).await.revision, 3);
    fixture.apply_all(4..=7);
    assert_eq!(revisions(&mut watcher, 2).await, [6, 7]);
}

#[tokio::test]
async fn from_revision_is_inclusive_and_resuming_is_not() {
    let fixture = Fixture::at_revision(5);
    let mut from = fixture.watch_all(WatchFrom::Revision(4)).await.unwrap();
    assert_eq!(revisions(&mut from, 2).await, [4, 5]);
    let mut after = fixture.watch_all(WatchFrom::After(4)).await.unwrap();
    assert_eq!(revisions(&mut after, 1).await, [5]);
}

#[tokio::test]
async fn catches_up_from_log_without_gaps() {
    let fixture = Fixture::at_revision(100);
    let mut watcher = fixture.watch_all(WatchFrom::Revision(1)).await.unwrap();
    let mut list = revisions(&mut watcher, 50).await;
    fixture.apply_all(101..=120);
    list.extend(revisions(&mut watcher, 70).await);
    assert_eq!(list, (1..=120).collect::<Vec<_>>());
}

#[tokio::test]
async fn stored_but_unpublished_changes_are_delivered_once() {
    let fixture = Fixture::at_revision(20);
    // Storage is ahead of the hub, so it returns revision 21 before it is published.
    fixture.store(21, vec![change(21, "app", "k")]);
    let mut watcher = fixture.watch_all(WatchFrom::Revision(10)).await.unwrap();
    let mut list = revisions(&mut watcher, 5).await;
    fixture.hub.publish(21, &[change(21, "app", "k")]);
    fixture.apply_all(22..=22);
    list.extend(revisions(&mut watcher, 8).await);
    assert_eq!(list, (10..=22).collect::<Vec<_>>());
}

#[tokio::test]
async fn delivers_revision_as_one_batch() {
    let fixture = Fixture::new(limits());
    let layers = Some(Layers::parse("app").unwrap());
    let filter = Filter { layers, prefix: "a".into(), ..Filter::default() };
    let mut watcher = fixture.watch(filter, WatchFrom::Now).await.unwrap();
    let changes = [("app", "a1"), ("other", "a2"), ("app", "b"), ("app", "a3")];
    fixture.apply(1, changes.map(|(namespace, key)| change(1, namespace, key)).into());
    next(&mut watcher).await;
    let batch = next(&mut watcher).await;
    let keys: Vec<_> =
        batch.changes.iter().map(|change| change.entry.address.key.as_str().to_owned()).collect();
    assert_eq!(keys, ["a1", "a3"]);
}

#[tokio::test]
async fn filters_by_environment() {
    let fixture = Fixture::new(limits());
    let filter = Filter { environment: Some(Environment::Production), ..Filter::default() };
    let mut watcher = fixture.watch(filter, WatchFrom::Now).await.unwrap();
    let mut production = change(2, "app", "k");
    Arc::make_mut(&mut production.entry).address.environment = Environment::Production;
    fixture.apply_all(1..=1);
    fixture.apply(2, vec![production]);
    assert_eq!(revisions(&mut watcher, 1).await, [2]);
}

#[tokio::test]
async fn filtered_changes_advance_the_bookmark() {
    let fixture =
        Fixture::new(WatchLimits { bookmark_interval: Duration::from_millis(20), ..limits() });
    let filter = Filter { layers: Some(Layers::parse("other").unwrap()), ..Filter::default() };
    let mut watcher = fixture.watch(filter, WatchFrom::Now).await.unwrap();
    fixture.apply_all(1..=40);
    loop {
        let batch = next(&mut watcher).await;
        assert!(batch.changes.is_empty());
        if batch.revision == 40 {
            break;
        }
    }
}

#[tokio::test]
async fn waits_for_future_revision() {
    let fixture = Fixture::new(limits());
    let mut watcher = fixture.watch_all(WatchFrom::Revision(3)).await.unwrap();
    fixture.apply_all(1..=4);
    assert_eq!(revisions(&mut watcher, 2).await, [3, 4]);
}

#[tokio::test]
async fn max_revision_does_not_overflow() {
    let fixture = Fixture::new(limits());
    for from in [WatchFrom::Revision(u64::MAX), WatchFrom::After(u64::MAX)] {
        let mut watcher = fixture.watch_all(from).await.unwrap();
        assert_eq!(next(&mut watcher).await.revision, 0, "no revisions exist yet");
    }
}

#[tokio::test]
async fn rejects_compacted_start_revision() {
    let fixture = Fixture::at_revision(100);
    *fixture.log.oldest.lock() = 50;
    let error = fixture.watch_all(WatchFrom::Revision(49)).await.err().unwrap();
    assert_eq!(error, ServiceError::RevisionCompacted { oldest_revision: 50 });
    assert!(fixture.watch_all(WatchFrom::Revision(50)).await.is_ok());
    // Revision 98 is still in this node's ring, but other nodes may not have it.
    *fixture.log.oldest.lock() = 99;
    assert!(fixture.watch_all(WatchFrom::Revision(98)).await.is_err());
}

#[tokio::test]
async fn fails_when_compacted_while_behind() {
    let fixture = Fixture::at_revision(1);
    let mut watcher = fixture.watch_all(WatchFrom::Revision(1)).await.unwrap();
    assert_eq!(revisions(&mut watcher, 1).await, [1]);
    fixture.apply_all(2..=100);
    *fixture.log.oldest.lock() = 60;
    assert_eq!(watcher.next().await.err().unwrap().code(), "REVISION_COMPACTED");
}

#[tokio::test]
async fn continues_from_log_after_reset() {
    let fixture = Fixture::at_revision(3);
    let mut watcher = fixture.watch_all(WatchFrom::Revision(1)).await.unwrap();
    assert_eq!(revisions(&mut watcher, 3).await, [1, 2, 3]);
    for revision in 4..=9 {
        fixture.store(revision, vec![change(revision, "app", "k")]);
    }
    fixture.hub.reset(9);
    fixture.apply_all(10..=11);
    assert_eq!(revisions(&mut watcher, 8).await, (4..=11).collect::<Vec<_>>());
}

#[tokio::test]
async fn limits_number_of_watches() {
    let fixture = Fixture::new(limits());
    let mut open = Vec::new();
    for _ in 0..3 {
        open.push(fixture.watch_all(WatchFrom::Now).await.unwrap());
    }
    assert_eq!(fixture.watch_all(WatchFrom::Now).await.err().unwrap().code(), "OVERLOADED");
    open.pop();
    assert!(fixture.watch_all(WatchFrom::Now).await.is_ok());
}

#[tokio::test]
async fn stop_closes_all_watches() {
    let fixture = Fixture::new(limits());
    let mut watcher = fixture.watch_all(WatchFrom::Now).await.unwrap();
    next(&mut watcher).await;
    let (result, ()) = tokio::join!(watcher.next(), async { fixture.hub.stop() });
    assert_eq!(result.err().unwrap().code(), "NOT_READY");
    let mut late = fixture.watch_all(WatchFrom::Now).await.unwrap();
    assert_eq!(late.next().await.err().unwrap().code(), "NOT_READY");
}

#[tokio::test]
async fn ring_stays_within_limits() {
    const BOUND: usize = 1_000;
    let fixture = Fixture::new(WatchLimits { ring_bytes: BOUND, ..limits() });
    fixture.apply_all(1..=50);
    let (length, bytes) = {
        let ring = fixture.hub.ring.lock();
        (ring.batches.len(), ring.bytes)
    };
    assert!(length <= 8 && bytes <= BOUND, "{length} revisions, {bytes} bytes");
    let mut watcher = fixture.watch_all(WatchFrom::Revision(1)).await.unwrap();
    assert_eq!(revisions(&mut watcher, 50).await, (1..=50).collect::<Vec<_>>());
}
