//! Tests that a live config can start from its cache file and reconnect later.

use crate::live::{Settings, app, live, node, wait_for_limit};
use crate::support::*;

const KEY: [u8; 32] = [9; 32];

/// Returns a cache file populated from `node`.
async fn cache_of(node: &Fake) -> TempPath {
    let cache = TempPath::new();
    drop(live(&node.endpoint()).cache_file(&cache.path).await.unwrap());
    cache
}

/// An address with no listener.
const UNREACHABLE: &str = "127.0.0.1:1";

#[tokio::test]
async fn stale_node_does_not_override_cache() {
    let node = node().await;
    let cache = cache_of(&node).await;

    // This node is lagging and has no leader.
    let behind = Fake::start().await;
    behind.store(3, "limit", "0");
    let proxy = Proxy::start(behind.address, Mode::Dead).await;
    let config = live(&proxy.endpoint()).cache_file(&cache.path).await.unwrap();
    behind.script(|script| script.no_leader = true);
    proxy.set(Mode::Pass);
    let requests = || behind.script(|script| script.resolved.clone());
    let is_cached =
        |request: &v1::ResolveRequest| request.read.is_some() && !is_linearizable(request);
    let cached_reads = || requests().into_iter().filter(is_cached).count();
    wait_until("the client requests the cached revision", || cached_reads() > 1).await;
    assert_eq!((config.get().limit, config.snapshot().source), (1, Source::File));
    assert!(requests().iter().any(is_linearizable), "expected a linearizable read first");
    assert!(config.status().problem.is_some(), "the stale node should be reported");
}

#[tokio::test]
async fn corrupt_cache_is_ignored_and_replaced() {
    let node = node().await;
    let cache = cache_of(&node).await;
    let mut bytes = std::fs::read(&cache.path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&cache.path, &bytes).unwrap();

    let error = live(UNREACHABLE).cache_file(&cache.path).await.unwrap_err();
    assert!(error.is_outage() && error.to_string().contains("corrupt"), "{error}");
    // The file is replaced once a node is reachable.
    let config = live(&node.endpoint()).cache_file(&cache.path).await.unwrap();
    assert_eq!(config.get().limit, 1);
    assert!(config.status().cache_problem.is_none());
    assert!(live(UNREACHABLE).cache_file(&cache.path).await.is_ok());
}

#[tokio::test]
async fn foreign_file_is_reported_and_not_overwritten() {
    let node = node().await;
    let cache = TempPath::new();
    let other = app(&node.endpoint()).environment(Environment::Staging);
    drop(other.live::<Settings>().cache_file(&cache.path).await.unwrap());
    let before = std::fs::read(&cache.path).unwrap();
    let error = live(UNREACHABLE).cache_file(&cache.path).await.unwrap_err();
    assert!(error.to_string().contains("staging"), "{error}");
    let mut config = live(&node.endpoint()).cache_file(&cache.path).await.unwrap();
    assert!(matches!(config.status().cache_problem, Some(Error::CacheFile { .. })));
    node.update(6, "limit", "2");
    wait_for_limit(&mut config, 2).await;
    assert!(config.status().cache_problem.is_some(), "the cache problem should persist");
    assert_eq!(std::fs::read(&cache.path).unwrap(), before);

    std::fs::write(&cache.path, "my notes").unwrap();
    drop(live(&node.endpoint()).cache_file(&cache.path).await.unwrap());
    assert_eq!(std::fs::read(&cache.path).unwrap(), b"my notes");
}

#[tokio::test]
async fn revealed_secrets_require_encrypted_cache() {
    let node = Fake::start().await;
    let cache = TempPath::new();
    node.store(5, "limit", "1").store(5, "password", "\"hunter2\"");
    let masked_config = live(&node.endpoint()).cache_file(&cache.path).await.unwrap();
    assert_eq!(masked_config.get().password.as_deref(), Some("********"));
    drop(masked_config);

    let request_count = node.script(|script| script.resolved.len());
    for live in [
        live(&node.endpoint()).reveal().cache_file(&cache.path),
        live(&node.endpoint()).reveal().cache_key(KEY),
    ] {
        let error = live.await.unwrap_err();
        assert!(matches!(error, Error::InvalidArgument { field: "cache_key", .. }), "{error}");
    }
    assert_eq!(
        node.script(|script| script.resolved.len()),
        request_count,
        "no request should be sent"
    );

    // A cache file with masked secrets must not be used by a client that reveals secrets.
    let revealing = |endpoint: &str| live(endpoint).reveal().cache_file(&cache.path).cache_key(KEY);
    let error = revealing(UNREACHABLE).await.unwrap_err();
    assert!(error.to_string().contains("different reveal setting"), "{error}");

    let config = revealing(&node.endpoint()).await.unwrap();
    assert_eq!(config.get().password.as_deref(), Some("hunter2"));
    drop(config);
    let bytes = std::fs::read(&cache.path).unwrap();
    assert!(!bytes.windows(7).any(|window| window == b"hunter2"));
    assert_eq!(revealing(UNREACHABLE).await.unwrap().get().password.as_deref(), Some("hunter2"));
    let other = live(UNREACHABLE).reveal().cache_file(&cache.path).cache_key([1; 32]);
    assert!(other.await.unwrap_err().to_string().contains("decrypted"));
    assert!(live(UNREACHABLE).cache_file(&cache.path).await.is_err(), "should fail without reveal");
}
