//! Measures the largest namespaces while space is short, so that an operator knows whom to ask.

use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::{Namespace, StoreError, UsageScan};

use crate::node::Node;
use crate::platform;

const INTERVAL: Duration = Duration::from_secs(1);
/// A scan reads the whole store, so it is followed by a pause of this many times its duration.
const PAUSE_FACTOR: u32 = 20;

/// Runs until dropped.
pub(crate) async fn watch(node: Arc<Node>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if !node.space.near() && node.full_peer().is_none() {
            node.space.largest_namespaces.store(Arc::default());
            continue;
        }
        let started_at = Instant::now();
        match measure(&node).await {
            Ok(largest) => node.space.largest_namespaces.store(Arc::new(largest)),
            Err(error) => tracing::warn!(reason = %error, "failed to measure the namespaces"),
        }
        tokio::time::sleep(started_at.elapsed() * PAUSE_FACTOR).await;
    }
}

async fn measure(node: &Node) -> Result<Vec<(Namespace, u64)>, StoreError> {
    let mut scan = UsageScan::default();
    loop {
        if let Some(largest) = platform::block_in_place(|| scan.step(&node.local.state.view()))? {
            return Ok(largest);
        }
        tokio::task::yield_now().await;
    }
}
