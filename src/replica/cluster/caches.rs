//! Clears the cache of a remote node.

use std::time::Duration;

use llm_config_proto::internal as pb;

use crate::node::Node;

/// Clearing a cache is fast, so this timeout mainly covers network latency.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Clears the cache on node `id` and returns the number of evicted entries.
pub(crate) async fn clear(node: &Node, id: u64, address: &str, actor: &str) -> Result<u64, String> {
    let mut peer = node.peer(id, address)?;
    let request = node.request(id, pb::ClearCacheRequest { actor: actor.to_owned() }, TIMEOUT);
    match tokio::time::timeout(TIMEOUT, peer.clear_cache(request)).await {
        Ok(Ok(reply)) => Ok(reply.into_inner().entries),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err(format!("no response from {address} within {TIMEOUT:?}")),
    }
}
