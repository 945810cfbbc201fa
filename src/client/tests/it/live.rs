//! Tests that a live config applies updates, keeps its last valid values and reports problems.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::support::*;

#[derive(Debug, Deserialize)]
pub(crate) struct Settings {
    pub(crate) limit: u32,
    #[serde(default)]
    pub(crate) password: Option<String>,
}

pub(crate) fn app(endpoint: &str) -> Namespace {
    let client = Client::builder()
        .endpoint(endpoint)
        .timeout(Duration::from_secs(2))
        .attempt_timeout(Duration::from_millis(500))
        .follow_members(false)
        .build()
        .unwrap();
    client.namespace("n").environment(Environment::Production)
}

pub(crate) fn live(endpoint: &str) -> Live<Settings> {
    app(endpoint).live().start_timeout(Duration::from_secs(1))
}

pub(crate) async fn changed<T: Send + Sync + 'static>(config: &mut Config<T>) {
    with_timeout(config.changed()).await.unwrap();
}

/// Waits until `limit` has the expected value.
pub(crate) async fn wait_for_limit(config: &mut Config<Settings>, limit: u32) {
    while config.get().limit != limit {
        changed(config).await;
    }
}

/// Starts a fake node with `limit` set to 1.
pub(crate) async fn node() -> Fake {
    let node = Fake::start().await;
    node.store(5, "limit", "1");
    node
}

/// Captures this thread's log output in a file until the guard is dropped.
fn log() -> (NamedTempFile, impl Drop) {
    // With only one subscriber, tracing caches callsite interest from whichever thread hits it
    // first, which could disable the event for all threads.
    drop(tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new()));
    let file = NamedTempFile::new().unwrap();
    let writer = Arc::new(file.reopen().unwrap());
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(writer).finish();
    (file, tracing::subscriber::set_default(subscriber))
}

#[tokio::test]
async fn applies_changes_from_fallback_chain() {
    let node = node().await;
    let mut config = live(&node.endpoint()).await.unwrap();
    assert_eq!(config.get().limit, 1);
    let settings = config.get();
    for (revision, (source, limit)) in (6..).zip([("base", 2), ("production", 3)]) {
        node.update_in(source, revision, "limit", &limit.to_string());
        wait_for_limit(&mut config, limit).await;
        let snapshot = config.snapshot();
        assert_eq!((snapshot.revision, snapshot.source), (revision, Source::Node));
        assert_eq!(snapshot.sources["limit"], source);
    }
    assert_eq!(settings.limit, 1, "earlier snapshots should not change");

    // Production ignores staging and edge, as well as base values that it overrides.
    node.notify_change("staging", 8).notify_change("edge", 9);
    node.notify(set(entry_of("base", 10, "limit", "9")));
    wait_until("the revision is processed", || config.snapshot().revision == 10).await;
    assert_eq!(config.get().limit, 3);
    assert!(config.status().problem.is_none());
    assert!(config.status().last_contact_age < Duration::from_secs(20));

    assert_eq!(resolved(&node), [None], "the namespace should be fetched only once");
}

#[tokio::test]
async fn value_change_reuses_sources_map() {
    let node = node().await;
    let mut config = live(&node.endpoint()).await.unwrap();
    let mut sources = Vec::new();
    for (revision, (source, limit)) in
        (6..).zip([("base", 2), ("production", 3), ("production", 4)])
    {
        node.update_in(source, revision, "limit", &limit.to_string());
        wait_for_limit(&mut config, limit).await;
        sources.push(config.snapshot().sources);
    }
    assert_ne!(sources[0], sources[1]);
    assert!(Arc::ptr_eq(&sources[1], &sources[2]));
}

/// Returns the `min_revision` of each full reload.
fn resolved(node: &Fake) -> Vec<Option<u64>> {
    let min_revision =
        |request: &v1::ResolveRequest| request.read.and_then(|read| read.min_revision);
    node.script(|script| script.resolved.iter().map(min_revision).collect())
}

#[tokio::test]
async fn applies_revisions_atomically_and_reloads_only_when_needed() {
    let node = node().await;
    let client = Client::builder().endpoint(node.endpoint()).session(false).build().unwrap();
    let namespace = client.namespace("n").environment(Environment::Production);
    let mut config = namespace.live::<Settings>().await.unwrap();
    let mut both = set(entry_of("base", 6, "limit", "2"));
    both.events.extend(set(entry_of("production", 6, "password", "\"new\"")).events);
    // The node is already at a later revision.
    node.store(7, "limit", "3").store_in("production", 6, "password", "\"new\"").notify(both);
    changed(&mut config).await;
    assert_eq!((config.get().limit, config.get().password.is_some()), (2, true));
    node.update(7, "limit", "3");
    wait_for_limit(&mut config, 3).await;
    assert_eq!(resolved(&node), [None]);
    // The delete event doesn't include the inherited value, so this triggers a reload.
    node.remove("production", 8, "password");
    changed(&mut config).await;
    assert!(config.get().password.is_none());
    assert_eq!(resolved(&node), [None, Some(8)]);
}

#[tokio::test]
async fn invalid_value_does_not_block_earlier_changes() {
    let node = node().await;
    let mut config = live(&node.endpoint()).await.unwrap();
    node.update(6, "limit", "2");
    wait_for_limit(&mut config, 2).await;
    for (revision, value) in (7..).zip(["3", "4", "\"wrong\"", "\"worse\""]) {
        node.update(revision, "limit", value);
    }
    wait_until("the invalid value is reported", || {
        config.status().problem.is_some_and(|problem| problem.revision == 10)
    })
    .await;
    assert_eq!((config.get().limit, config.snapshot().revision), (4, 8));
}

#[tokio::test]
async fn reloads_changed_secret() {
    let node = node().await;
    let mut config = live(&node.endpoint()).reveal().await.unwrap();
    node.update(6, "password", "\"new\"");
    changed(&mut config).await;
    assert_eq!(config.get().password.as_deref(), Some("new"));
}

#[tokio::test]
async fn identical_values_do_not_notify() {
    let node = node().await;
    let mut config = live(&node.endpoint()).await.unwrap();
    node.update(6, "limit", "1");
    wait_until("the revision is processed", || config.snapshot().revision == 6).await;
    assert_eq!(config.snapshot().variant("limit").unwrap(), "base@6");
    assert!(tokio::time::timeout(Duration::from_millis(50), config.changed()).await.is_err());
    node.update(7, "limit", "2");
    changed(&mut config).await;
    assert_eq!(config.get().limit, 2);
}

#[tokio::test]
async fn keeps_last_valid_value_and_reports_problem() {
    let node = node().await;
    let mut config = live(&node.endpoint()).await.unwrap();
    node.update(6, "limit", "\"much\"");
    changed(&mut config).await;
    assert_eq!((config.get().limit, config.snapshot().revision), (1, 5));
    let problem = config.status().problem.unwrap();
    assert_eq!(problem.revision, 6);
    let Error::Deserialize { namespace, key, .. } = &problem.error else { panic!("{problem:?}") };
    assert_eq!((&**namespace, &**key), ("n", "limit"));

    node.update(7, "limit", "2");
    changed(&mut config).await;
    assert_eq!((config.get().limit, config.snapshot().revision), (2, 7));
    assert!(config.status().problem.is_none());

    // Reverting to the previous value clears the problem.
    node.update(8, "limit", "null");
    changed(&mut config).await;
    assert!(config.status().problem.is_some());
    node.update(9, "limit", "2");
    changed(&mut config).await;
    assert!(config.status().problem.is_none());
}

#[tokio::test]
async fn invalid_value_fails_startup() {
    let node = Fake::start().await;
    node.store(5, "limit", "-1");
    let error = live(&node.endpoint()).await.unwrap_err();
    assert!(matches!(error, Error::Deserialize { .. }), "{error}");
    assert!(error.to_string().contains("limit"), "{error}");
}

#[tokio::test]
async fn reloads_after_compaction() {
    let node = Fake::start().await;
    node.store(5, "limit", "1").stream(Vec::new(), End::Reject("REVISION_COMPACTED"));
    node.reply([Reply::Done(5)]);
    // The value changes without a watch event.
    let mut config = live(&node.endpoint()).await.unwrap();
    node.store(50, "limit", "2");
    wait_for_limit(&mut config, 2).await;
    assert!(config.status().problem.is_none());
    node.update(51, "limit", "3");
    wait_for_limit(&mut config, 3).await;
}

#[tokio::test]
async fn reloads_after_restore() {
    let node = Fake::start().await;
    node.store(50, "limit", "1");
    let mut config = live(&node.endpoint()).await.unwrap();
    wait_until("the watch opens", || !node.watched().is_empty()).await;
    node.disconnect_watches();
    node.store(8, "limit", "2").at_revision(8);
    wait_until("the watch reconnects", || node.watched().len() > 1).await;
    node.notify(bookmark(8));
    wait_for_limit(&mut config, 2).await;
    assert_eq!(config.snapshot().revision, 8);
    node.update(9, "limit", "3");
    wait_for_limit(&mut config, 3).await;
}

#[tokio::test]
async fn rejected_token_is_not_resent_until_rotated() {
    let node = Fake::start().await;
    let token = TempPath::with("old");
    node.store(5, "limit", "1").stream(Vec::new(), End::Reject("UNAUTHENTICATED"));
    let client = node.client(Options::default().token_file(&token.path));
    let mut config = client.namespace("n").live::<Settings>().await.unwrap();
    changed(&mut config).await;
    node.update(6, "limit", "2");
    let request_count = || node.script(|script| script.resolved.len()) + node.watched().len();
    let before = request_count();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(request_count(), before, "the old token was sent again");
    std::fs::write(&token.path, "new").unwrap();
    wait_for_limit(&mut config, 2).await;
}

#[tokio::test]
async fn misses_no_changes_across_reconnects() {
    let node = node().await;
    let mut config = live(&node.endpoint()).await.unwrap();
    for revision in 6..12_u32 {
        wait_until("the watch opens", || node.watched().len() as u32 >= revision - 5).await;
        node.disconnect_watches();
        node.update(revision.into(), "limit", &revision.to_string());
        wait_for_limit(&mut config, revision).await;
    }
}

#[tokio::test]
async fn rejected_watch_is_reported_and_retried() {
    let node = Fake::start().await;
    node.store(5, "limit", "1").stream(Vec::new(), End::Reject("PERMISSION_DENIED"));
    let mut config = live(&node.endpoint()).await.unwrap();
    changed(&mut config).await;
    // The problem may already have been cleared by the time we check.
    if let Some(problem) = config.status().problem {
        assert_eq!(problem.error.rejection().unwrap().code, "PERMISSION_DENIED");
        changed(&mut config).await;
    }
    assert_eq!(config.get().limit, 1);
    node.update(6, "limit", "2");
    wait_for_limit(&mut config, 2).await;
    assert!(config.status().problem.is_none());
}

#[tokio::test]
async fn backs_off_when_watch_keeps_failing() {
    for code in ["PERMISSION_DENIED", "REVISION_COMPACTED"] {
        let node = node().await;
        for _ in 0..1000 {
            node.stream(Vec::new(), End::Reject(code));
        }
        let _config = live(&node.endpoint()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(2)).await;
        let reads = node.script(|script| script.resolved.len());
        assert!((2..30).contains(&reads), "{code}: {reads}");
    }
}

#[tokio::test]
async fn reports_outage_until_reconnected() {
    let node = node().await;
    let proxy = Proxy::start(node.address, Mode::Pass).await;
    let mut config = live(&proxy.endpoint()).await.unwrap();
    wait_until("the watch opens", || !node.watched().is_empty()).await;
    proxy.set(Mode::Dead);
    changed(&mut config).await;
    assert!(config.status().problem.unwrap().error.is_outage());
    proxy.set(Mode::Pass);
    wait_until("the watch reconnects", || node.watched().len() > 1).await;
    node.notify(bookmark(5));
    changed(&mut config).await;
    assert!(config.status().problem.is_none());
    assert_eq!(node.script(|script| script.resolved.len()), 1, "there should be no reload");
}

#[tokio::test]
async fn problems_do_not_leak_revealed_secrets() {
    #[derive(Debug, Deserialize)]
    #[serde(try_from = "Settings")]
    struct Checked(#[expect(dead_code, reason = "only read through `Debug`")] u32);
    impl TryFrom<Settings> for Checked {
        type Error = String;
        fn try_from(settings: Settings) -> Result<Self, String> {
            if settings.limit > 9 {
                return Err(format!("{settings:?} is too much"));
            }
            Ok(Self(settings.limit))
        }
    }
    let node = Fake::start().await;
    let (log, _guard) = log();
    node.store(5, "limit", "1").store(5, "password", "{\"is\":\"hunter2\"}");
    let error = live(&node.endpoint()).reveal().await.unwrap_err();
    assert!(matches!(error, Error::Deserialize { .. }), "{error}");
    node.store(5, "password", "\"hunter2\"");
    let mut config = app(&node.endpoint()).live::<Checked>().reveal().await.unwrap();
    let mut output = format!("{error} {error:?}");
    for (revision, limit) in [(6, "\"hunter2\""), (7, "10")] {
        node.update(revision, "limit", limit);
        changed(&mut config).await;
        let problem = config.status().problem.unwrap();
        output += &format!("{} {config:?}", problem.error);
    }
    output += &std::fs::read_to_string(&log).unwrap();
    assert!(output.contains("keeping last valid values"), "{output}");
    assert!(!output.contains("hunter2"), "{output}");
}

#[tokio::test]
async fn warns_about_empty_namespace() {
    let node = Fake::start().await;
    let (log, _guard) = log();
    let live = app(&node.endpoint()).live::<std::collections::BTreeMap<String, u32>>();
    assert!(live.await.unwrap().get().is_empty());
    let text = std::fs::read_to_string(&log).unwrap();
    assert_eq!(text.matches("is the name correct?").count(), 1, "{text}");
    assert!(text.contains("namespace=n environment=production"), "{text}");
}

#[tokio::test]
async fn clones_track_changes_independently() {
    let node = node().await;
    let mut one = live(&node.endpoint()).await.unwrap();
    let mut two = one.clone();
    node.update(6, "limit", "2");
    changed(&mut one).await;
    changed(&mut two).await;
    drop(one);
    node.update(7, "limit", "3");
    wait_for_limit(&mut two, 3).await;
}

#[tokio::test]
async fn deserialize_panic_is_reported_as_problem() {
    #[derive(Debug)]
    struct Panicking(u32);
    impl<'de> Deserialize<'de> for Panicking {
        fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            let settings = Settings::deserialize(deserializer)?;
            assert!(settings.limit < 10, "too much");
            Ok(Self(settings.limit))
        }
    }
    let node = node().await;
    let mut config = app(&node.endpoint()).live::<Panicking>().await.unwrap();
    for (revision, limit, expected) in [(6, "10", 1), (7, "2", 2)] {
        node.update(revision, "limit", limit);
        changed(&mut config).await;
        assert_eq!(config.get().0, expected);
        assert_eq!(config.status().problem.is_some(), limit == "10");
    }
}

#[tokio::test]
async fn in_memory_config_works_without_cluster() {
    let mut config = Config::<Settings>::of(&json!({"limit": 1})).unwrap();
    assert!(Config::<Settings>::of(&json!([1])).unwrap_err().to_string().contains("object"));
    assert!(matches!(Config::<Settings>::of(&json!({})), Err(Error::Deserialize { .. })));
    for limit in ["much", "more"] {
        config.replace_values(&json!({"limit": limit})).unwrap();
        changed(&mut config).await;
        assert_eq!((config.get().limit, config.status().problem.is_some()), (1, true));
    }
    let rollout = json!({"value": 3, "from": 1, "share": 100});
    config.replace_values(&json!({"limit": 2, "rollout/limit": rollout})).unwrap();
    changed(&mut config).await;
    assert_eq!((config.get().limit, config.get_for("user-1").limit), (2, 3));

    let node = node().await;
    let cluster_backed = live(&node.endpoint()).await.unwrap();
    assert!(cluster_backed.replace_values(&json!({"limit": 2})).is_err());
}

#[tokio::test]
async fn rollout_applies_to_percentage_of_targets() {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Strict {
        limit: u32,
    }
    let node = Fake::start().await;
    let rollout =
        |value: &str, share: u32| format!(r#"{{"value":{value},"from":1,"share":{share}}}"#);
    node.store(5, "limit", "1").store(5, "rollout/limit", &rollout("2", 100));
    let mut config = app(&node.endpoint()).live::<Strict>().await.unwrap();
    assert_eq!((config.get().limit, config.get_for("user-1").limit), (1, 2));
    assert!(!config.snapshot().sources.contains_key("rollout/limit"));
    let variant = |snapshot: Snapshot<Strict>| snapshot.variant("limit").unwrap();
    assert_eq!(variant(config.snapshot()), "base@5");
    assert_eq!(variant(config.snapshot_for("user-1")), "rollout@5");

    // An invalid candidate is ignored and reported as a problem.
    for (revision, value, share, problem) in [(6, "2", 0, false), (7, "\"much\"", 100, true)] {
        node.update(revision, "rollout/limit", &rollout(value, share));
        while config.snapshot().revision != revision {
            changed(&mut config).await;
        }
        assert_eq!((config.get().limit, config.get_for("user-1").limit), (1, 1));
        let message = config.status().problem.map(|problem| problem.error.to_string());
        assert_eq!(message.is_some_and(|message| message.contains("rollout/limit")), problem);
    }
}

#[tokio::test]
async fn cache_file_preserves_staleness() {
    let (node, directory) = (node().await, tempfile::tempdir().unwrap());
    node.script(|script| script.staleness_ms = Some(3_600_000));
    for source in [Source::Node, Source::File] {
        let live = live(&node.endpoint()).cache_file(directory.path().join("cache"));
        let status = live.await.unwrap().status();
        assert_eq!(status.source, source);
        assert!(status.last_contact_age > Duration::from_secs(3500), "{status:?}");
        node.reply(std::iter::repeat_n(Reply::Break, 1000));
    }
}

#[tokio::test]
async fn refresh_reloads_only_stale_values() {
    let (node, minute) = (node().await, Duration::from_secs(60));
    let proxy = Proxy::start(node.address, Mode::Pass).await;
    let config = live(&proxy.endpoint()).await.unwrap();
    wait_until("the watch starts", || !node.watched().is_empty()).await;
    // The watch doesn't deliver this change.
    node.store(6, "limit", "2");
    assert_eq!((config.refresh(minute, minute).await, config.get().limit), (true, 1));
    assert_eq!((config.refresh(Duration::ZERO, minute).await, config.get().limit), (true, 2));

    proxy.set(Mode::HalfOpen);
    assert!(!config.refresh(Duration::ZERO, Duration::from_millis(100)).await);
    node.store(7, "limit", "3");
    proxy.set(Mode::Pass);
    assert_eq!((config.refresh(Duration::ZERO, minute).await, config.get().limit), (true, 3));

    node.store(8, "limit", "false");
    assert_eq!((config.refresh(Duration::ZERO, minute).await, config.get().limit), (false, 3));
}
