//! Tests that a lagging node doesn't replace newer cached values at startup.

use crate::live::{live, node};
use crate::support::*;

#[tokio::test]
async fn start_waits_for_the_cached_revision() {
    let (node, cache) = (node().await, TempPath::new());
    node.set_membership(1, &[]);
    drop(live(&node.endpoint()).cache_file(&cache.path).await.unwrap());

    node.reply([Reply::Done(3)]);
    let config = live(&node.endpoint()).cache_file(&cache.path).await.unwrap();
    let min_revision = node.script(|script| script.resolved.last()?.read?.min_revision);
    assert_eq!((config.snapshot().revision, min_revision), (5, Some(5)));
}
