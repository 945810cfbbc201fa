//! Proposes writes to the local Raft core, which merges the writes that arrive together.

use openraft::errors::ClientWriteError;
use tokio::sync::oneshot;

use crate::batch::write::{Attempt, Write};
use crate::node::Node;
use crate::types::{Proposal, Responder};

/// Proposes a write to the local Raft core. Dropping the future only cancels the write if it has
/// not reached the core yet.
pub(crate) async fn propose(node: &Node, write: Write) -> Attempt {
    let proposal = Proposal { time_ms: node.local.clocks.now_ms(), command: write.command };
    let (reply_to, response) = oneshot::channel();
    let responder = Responder { reply_to, _admitted: write.admitted };
    let result = async {
        // Both steps fail only if the core has stopped. The cause is logged elsewhere.
        node.raft.client_write_ff(proposal, Some(responder)).await.ok()?;
        match response.await.ok()? {
            Ok(response) => response.data.map(Attempt::Completed),
            Err(ClientWriteError::ForwardToLeader(_)) => Some(Attempt::NO_LEADER),
            Err(error) => {
                tracing::warn!(reason = %error, "outcome of Raft proposal is unknown");
                None
            }
        }
    };
    Attempt::of(result, write.deadline).await
}
