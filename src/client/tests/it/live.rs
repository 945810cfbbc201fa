//! Tests that a live config applies updates, keeps its last valid values and reports problems.

use std::sync::Arc;

use serde::Deserialize;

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
