//! Fetches client reports from a remote node. The query and the response are opaque to the replica
//! and are only decoded by the server layer.

use std::time::Duration;

use bytes::Bytes;
use llm_config_proto::internal as pb;

use crate::node::Node;

/// The timeout is short so that a hung node doesn't keep the user waiting for the list.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Sends `query` to node `id` and returns the encoded client list.
pub(crate) async fn fetch(
    node: &Node,
    id: u64,
    address: &str,
    query: Bytes,
) -> Result<Bytes, String> {
    let mut peer = node.peer(id, address)?;
    let request = node.request(id, pb::ClientsRequest { query }, TIMEOUT);
    match tokio::time::timeout(TIMEOUT, peer.clients(request)).await {
        Ok(Ok(reply)) => Ok(reply.into_inner().list),
        Ok(Err(_)) | Err(_) => Err("no response".into()),
    }
}
