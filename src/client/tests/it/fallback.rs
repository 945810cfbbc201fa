//! Tests fallback values, and how long a start waits during an outage.

use serde_json::json;

use crate::live::{Settings, live, node, wait_for_limit};
use crate::support::*;

#[tokio::test]
async fn serves_fallback_until_a_node_responds() {
    let (node, cache) = (node().await, TempPath::new());
    let proxy = Proxy::start(node.address, Mode::Dead).await;
    let start = live(&proxy.endpoint()).cache_file(&cache.path).fallback(&json!({"limit": 9}));
    let mut config = start.await.unwrap();
    assert_eq!((config.get().limit, config.status().source), (9, Source::Fallback));
    assert_eq!(config.snapshot().variant("limit").unwrap(), "fallback");
    assert!(config.status().problem.is_some() && !cache.path.exists());

    proxy.set(Mode::Pass);
    wait_for_limit(&mut config, 1).await;
    assert_eq!(config.status().source, Source::Node);
}

#[tokio::test]
async fn fallback_does_not_hide_mistakes() {
    let node = node().await;
    let error = live(&node.endpoint()).fallback(&json!({"limit": "x"})).await.unwrap_err();
    assert!(matches!(error, Error::InvalidArgument { field: "fallback", .. }), "{error}");
    node.reply([Reply::Reject("PERMISSION_DENIED")]);
    let error = live(&node.endpoint()).fallback(&json!({"limit": 9})).await.unwrap_err();
    assert_eq!(code(&error), "PERMISSION_DENIED");
}

#[tokio::test]
async fn start_tries_each_endpoint_once_and_prefers_the_cache_file() {
    let (node, cache, hour) = (node().await, TempPath::new(), Duration::from_secs(3600));
    for (last, source) in [(node.endpoint(), Source::Node), (closed_port().await, Source::File)] {
        let endpoints = [closed_port().await, closed_port().await, last];
        let client = Client::builder().endpoints(endpoints).timeout(hour).build().unwrap();
        let app = client.namespace("n").environment(Environment::Production);
        let start = app.live::<Settings>().start_timeout(hour).cache_file(&cache.path);
        let config =
            with_timeout(start.fallback(&json!({"limit": 9})).into_future()).await.unwrap();
        assert_eq!((config.get().limit, config.status().source), (1, source));
    }
}
