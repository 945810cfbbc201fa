//! Tests that a write wakes only the watchers that it affects, and that skipping loses no change.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};

use rand::prelude::*;

use super::*;

#[derive(Default)]
struct WakeCounter(AtomicUsize);

impl Wake for WakeCounter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns whether `action` wakes a watcher that has caught up.
fn wakes(watcher: &mut Watcher, action: impl FnOnce()) -> bool {
    let counter = Arc::new(WakeCounter::default());
    let waker = Waker::from(Arc::clone(&counter));
    let mut waiting = pin!(watcher.next());
    assert!(waiting.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    action();
    counter.0.load(Ordering::Relaxed) > 0
}

fn layers(names: &str) -> Filter {
    Filter { layers: Some(Layers::parse(names).unwrap()), ..Filter::default() }
}

fn prefix(prefix: &str) -> Filter {
    Filter { namespace_prefix: prefix.into(), ..Filter::default() }
}

#[tokio::test]
async fn write_wakes_only_matching_watchers() {
    for (filter, expected) in [
        (Filter::default(), true),
        (layers("other,app"), true),
        (prefix("ap"), true),
        (prefix("app"), true),
        (layers("ap,apps"), false),
        (prefix("apps"), false),
        (Filter { prefix: "x".into(), ..layers("app") }, false),
        (Filter { environment: Some(Environment::Production), ..layers("app") }, false),
    ] {
        let fixture = Fixture::new(limits());
        let mut watcher = fixture.watch(filter.clone(), WatchFrom::Now).await.unwrap();
        next(&mut watcher).await;
        assert_eq!(wakes(&mut watcher, || fixture.apply_all(1..=1)), expected, "{filter:?}");
    }
}

#[tokio::test]
async fn report_request_wakes_only_watchers_with_unreported_changes() {
    let fixture = Fixture::new(limits());
    let mut watcher = fixture.watch(layers("other"), WatchFrom::Now).await.unwrap();
    let write_and_request = |revision| {
        fixture.apply_all(revision..=revision);
        fixture.hub.ask_for_reports();
    };
    next(&mut watcher).await;
    assert!(wakes(&mut watcher, || write_and_request(1)));
    assert!(next(&mut watcher).await.report);
    assert!(!wakes(&mut watcher, || write_and_request(2)));
}

#[tokio::test]
async fn idle_watcher_skips_compacted_revisions_of_other_namespaces() {
    let fixture = Fixture::new(limits());
    let mut watcher = fixture.watch(layers("other"), WatchFrom::Now).await.unwrap();
    next(&mut watcher).await;
    fixture.apply_all(1..=100);
    fixture.apply(101, vec![change(101, "other", "k")]);
    *fixture.log.oldest.lock() = 101;
    assert_eq!(revisions(&mut watcher, 1).await, [101]);
}

#[tokio::test(flavor = "multi_thread")]
async fn delivers_each_matching_revision_once_and_in_order() {
    const LAST: u64 = 2_000;
    const NAMES: [&str; 4] = ["a", "ab", "b", "c"];
    let bookmark_interval = Duration::from_millis(1);
    let fixture = Fixture::new(WatchLimits { bookmark_interval, ..limits() });
    let mut readers = Vec::new();
    for filter in [layers("a"), layers("b,ab"), prefix("a")] {
        let mut watcher = fixture.watch(filter.clone(), WatchFrom::Now).await.unwrap();
        let reader = tokio::spawn(async move {
            let (mut delivered, mut position) = (Vec::new(), 0);
            while position < LAST {
                let batch = next(&mut watcher).await;
                let has_changes = !batch.changes.is_empty();
                assert!(batch.revision >= position + u64::from(has_changes));
                position = batch.revision;
                delivered.extend(has_changes.then_some(position));
            }
            delivered
        });
        readers.push((filter, reader));
    }
    let mut random = StdRng::seed_from_u64(1);
    for revision in 1..=LAST {
        let name = NAMES.choose(&mut random).unwrap();
        let changes = vec![change(revision, name, "k"); random.random_range(1..20)];
        fixture.store(revision, changes.clone());
        match random.random_range(0..50) {
            0 => fixture.hub.reset(revision),
            1 => {}
            _ => fixture.hub.publish(revision, &changes),
        }
        std::thread::yield_now();
    }
    fixture.hub.advance(LAST);
    for (filter, reader) in readers {
        let mut expected = fixture.log.batches.lock().clone();
        expected.retain(|_, batch| filter.accepts(&batch.changes[0]));
        assert_eq!(reader.await.unwrap(), expected.into_keys().collect::<Vec<_>>(), "{filter:?}");
    }
}
