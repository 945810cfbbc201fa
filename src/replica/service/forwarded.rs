//! Executes the writes that followers forward to this node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::Command;
use llm_config_proto::internal as pb;

use super::PROPOSE_TIMEOUT_MAX;
use crate::batch::write::Attempt;
use crate::error::ProposeError;
use crate::node::Node;
use crate::requests::propose;

/// Executes a write from a `Propose` call.
pub(super) async fn from_call(node: Arc<Node>, write: pb::propose_request::Write) -> Attempt {
    match accept(&node, &write) {
        Ok(command) => execute(&node, write, &command).await,
        Err(error) => Attempt::NotProposed(error),
    }
}

/// Executes a write from the `Forward` stream of node `source`.
pub(super) async fn from_stream(
    node: Arc<Node>,
    source: u64,
    request: pb::ForwardRequest,
) -> pb::ForwardReply {
    let write = request.write.unwrap_or_default();
    let mut omitted_values = Vec::new();
    let attempt = match &accept(&node, &write) {
        // The sender's identity was checked when the stream opened, possibly before its removal.
        Ok(_) if node.local.state.is_removed(source) => Attempt::NO_LEADER,
        Ok(command) => {
            let mut attempt = execute(&node, write, command).await;
            if let Attempt::Completed(applied) = &mut attempt {
                omitted_values = applied.omit_values(&command.operation);
            }
            attempt
        }
        Err(error) => Attempt::NotProposed(error.clone()),
    };
    pb::ForwardReply { id: request.id, result: Some(attempt.into_proto()), omitted_values }
}

/// Decodes a write, unless another node leads. A former leader may be about to shut down, so its core
/// might never respond. It may also run an older release, and mistake the write for an invalid one.
fn accept(node: &Node, write: &pb::propose_request::Write) -> Result<Command, ProposeError> {
    if node.leader_id().is_some_and(|id| id != node.local.node_id()) {
        return Err(ProposeError::NoLeader);
    }
    Command::decode(write.command.clone()).map_err(|error| ProposeError::Invalid(error.to_string()))
}

async fn execute(node: &Node, write: pb::propose_request::Write, command: &Command) -> Attempt {
    let timeout = Duration::from_millis(write.timeout_ms).min(PROPOSE_TIMEOUT_MAX);
    propose::on_leader(node, write.command, &command.operation, Instant::now() + timeout).await
}
