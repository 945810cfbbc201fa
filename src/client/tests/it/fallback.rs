//! Tests how long a start waits during an outage.

use serde_json::json;

use crate::live::{Settings, node};
use crate::support::*;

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
