//! Sends a write to the leader and retries it when it is safe to do so.
//!
//! A write that was definitely not appended can always be retried. A write that may have been
//! appended can only be retried if it has an idempotency key, which makes the state machine return
//! the original result. Without a key, the outcome is reported as unknown.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use llm_config_domain::limits::COMMAND_BYTES_MAX;
use llm_config_domain::{Applied, BASE_FORMAT, CheckedCommand, Command, Operation};
use openraft::errors::ClientWriteError;

use crate::batch::write::{Admitted, Attempt, Write};
use crate::cluster::lost_files;
use crate::error::ProposeError;
use crate::node::Node;
use crate::requests::{forward, group, read};

/// Initial backoff, which is reset whenever the leader changes. A new leader rejects writes until
/// it has received a response from a quorum.
const BACKOFF_MIN: Duration = Duration::from_millis(5);

/// Proposes a command, forwarding it to the leader if necessary.
pub(crate) async fn propose(
    node: &Arc<Node>,
    command: &CheckedCommand,
    deadline: Instant,
) -> Result<Applied, ProposeError> {
    // Every node must be able to decode every log entry. A node that cannot decode one stops.
    command.validate().map_err(|error| ProposeError::Invalid(error.to_string()))?;
    check_format(command, node.local.state.active_format())?;
    let idempotent = command.request.is_some();
    let bytes = command.encode();
    if bytes.len() > COMMAND_BYTES_MAX {
        let reason =
            format!("command is too large: {} bytes (maximum {COMMAND_BYTES_MAX})", bytes.len());
        return Err(ProposeError::Invalid(reason));
    }
    let permits = admit(node, &command.operation, bytes.len())?;
    let mut maybe_proposed = false;
    let (mut last_leader, mut backoff) = (None, BACKOFF_MIN);
    loop {
        if let Some(failure) = node.local.failure() {
            return Err(final_error(maybe_proposed, ProposeError::Failed(failure.to_string())));
        }
        let leader = node.leader_id();
        let write = || Write { command: bytes.clone(), deadline, admitted: Arc::clone(&permits) };
        let attempt = match leader {
            // A Raft core that is blocked on disk I/O doesn't notice that it has been deposed.
            Some(id) if id == node.local.node_id() && node.is_deposed() => Attempt::NO_LEADER,
            Some(id) if id == node.local.node_id() => propose_locally(node, write()).await,
            Some(id) => {
                let attempt = forward::forward(node, id, write(), &command.operation).await;
                if let Attempt::Completed(applied) = &attempt {
                    catch_up(node, applied.revision, deadline).await;
                }
                attempt
            }
            None => Attempt::NO_LEADER,
        };
        let error = match attempt {
            Attempt::Completed(applied) => return Ok(applied),
            Attempt::NotProposed(error) => error,
            Attempt::Unknown => {
                maybe_proposed = true;
                if !idempotent {
                    return Err(ProposeError::OutcomeUnknown);
                }
                ProposeError::OutcomeUnknown
            }
        };
        let retry = matches!(error, ProposeError::NoLeader | ProposeError::OutcomeUnknown);
        if retry {
            backoff = if leader == last_leader {
                (backoff * 2).min(Duration::from_secs(1))
            } else {
                BACKOFF_MIN
            };
            last_leader = leader;
            node.wait_for_leader(leader, deadline.min(Instant::now() + backoff)).await;
        }
        // Don't retry after the deadline. The retry would time out and turn a definite failure into
        // an unknown outcome.
        if !retry || Instant::now() >= deadline {
            return Err(final_error(maybe_proposed, error));
        }
    }
}

/// Rejects a command that the cluster's active format doesn't allow. The service only knows the rules
/// of the base format and above, and a member may be unable to decode a newer format.
fn check_format(command: &Command, active_format: u8) -> Result<(), ProposeError> {
    if matches!(command.operation, Operation::Upgrade(_)) {
        return Ok(());
    }
    if active_format < BASE_FORMAT {
        return Err(ProposeError::Migrating);
    }
    if command.format() > active_format {
        return Err(ProposeError::NotFinalized);
    }
    Ok(())
}

/// Returns the error to report. If any attempt may have been appended, the outcome is unknown
/// regardless of later errors.
fn final_error(maybe_proposed: bool, error: ProposeError) -> ProposeError {
    if maybe_proposed { ProposeError::OutcomeUnknown } else { error }
}

/// Waits briefly for this node to apply a forwarded write, so that the client can read its own
/// write here. The response is correct either way, so a lagging node doesn't wait any longer.
async fn catch_up(node: &Node, revision: u64, deadline: Instant) {
    let wait_until = Instant::now() + node.local.tuning.heartbeat_interval * 2;
    drop(read::wait_revision(node, revision, deadline.min(wait_until)).await);
}

/// Reserves a slot and part of the byte budget for an in-flight write.
fn admit(node: &Node, operation: &Operation, bytes: usize) -> Result<Admitted, ProposeError> {
    node.check_space(operation)?;
    let full = |_| ProposeError::Overloaded;
    let slot = Arc::clone(&node.slots).try_acquire_owned().map_err(full)?;
    let units = u32::try_from(bytes.div_ceil(Node::BYTES_UNIT)).unwrap_or(u32::MAX);
    let byte_permit = Arc::clone(&node.bytes).try_acquire_many_owned(units).map_err(full)?;
    Ok(Arc::new((slot, byte_permit)))
}

/// Proposes a write to the local Raft core. Dropping the future only cancels the write if it has not
/// reached the core yet.
async fn propose_locally(node: &Node, write: Write) -> Attempt {
    if let Some(problem) = lost_files::data_loss(node) {
        return Attempt::NotProposed(ProposeError::Failed(problem));
    }
    let deadline = write.deadline;
    let response = match group::submit(node, write) {
        Ok(response) => response,
        Err(error) => return Attempt::NotProposed(error),
    };
    let result = async {
        // The channel closes only if the core has stopped. The cause is logged elsewhere.
        match response.await.ok()? {
            // The write was applied, but this node's copy won't survive a restart.
            Ok(_) if node.log.stats().is_deleted() => None,
            Ok(response) => response.data.map(Attempt::Completed),
            Err(ClientWriteError::ForwardToLeader(_)) => Some(Attempt::NO_LEADER),
            Err(error) => {
                tracing::warn!(reason = %error, "outcome of Raft proposal is unknown");
                None
            }
        }
    };
    Attempt::of(result, deadline).await
}

/// Proposes a forwarded write. `operation` must be the result of decoding `command`, because every
/// log entry must be a valid command.
pub(crate) async fn on_leader(
    node: &Node,
    command: Bytes,
    operation: &Operation,
    deadline: Instant,
) -> Attempt {
    match admit(node, operation, command.len()) {
        Ok(admitted) => propose_locally(node, Write { command, deadline, admitted }).await,
        Err(error) => Attempt::NotProposed(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_upgrade_is_allowed_below_the_base_format() {
        let check = |operation, format| check_format(&Command::new("a", operation), format);
        for format in 0..BASE_FORMAT {
            assert_eq!(
                check(Operation::LiftBan("192.0.2.1".into()), format),
                Err(ProposeError::Migrating)
            );
            assert_eq!(check(Operation::Upgrade(BASE_FORMAT), format), Ok(()));
        }
        assert_eq!(check(Operation::LiftBan("192.0.2.1".into()), BASE_FORMAT), Ok(()));
    }
}
