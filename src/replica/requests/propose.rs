//! Sends a write to the leader and retries it when it is safe to do so.
//!
//! A write that was definitely not appended can always be retried. A write that may have been
//! appended can only be retried if it has an idempotency key, which makes the state machine return
//! the original result. Without a key, the outcome is reported as unknown.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use llm_config_domain::limits::COMMAND_BYTES_MAX;
use llm_config_domain::{Applied, CheckedCommand, Command, LAST_AUTOMATIC_FORMAT, Operation};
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

/// Rejects a command that a member running an older release could not decode. `active_format` is
/// the cluster's active command format, or 0 if the cluster predates format versions.
fn check_format(command: &Command, active_format: u8) -> Result<(), ProposeError> {
    const LEGACY_FORMAT: u8 = 2;
    // An upgrade is only proposed once every member can decode it.
    let is_upgrade = matches!(command.operation, Operation::Upgrade(_));
    if is_upgrade || command.format() <= active_format.max(LEGACY_FORMAT) {
        return Ok(());
    }
    match command.format() {
        ..=LAST_AUTOMATIC_FORMAT => Err(ProposeError::OlderMember),
        _ => Err(ProposeError::NotFinalized),
    }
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
    use llm_config_domain::{JsonValue, Key, Namespace, PutSchema};

    use super::*;

    #[test]
    fn rejects_command_newer_than_active_format() {
        let schema = |key| {
            Operation::PutSchema(PutSchema {
                namespace: Namespace::parse("shop").unwrap(),
                key: Key::parse(key).unwrap(),
                schema: JsonValue::parse(b"{}").unwrap(),
                expected_version: None,
                comment: String::new(),
            })
        };
        let is_rejected = |operation, active_format| {
            check_format(&Command::new("a", operation), active_format).is_err()
        };
        assert!(is_rejected(schema("model/*"), 0), "only format 3 has shared schemas");
        assert!(!is_rejected(schema("model/*"), 3));
        assert!(!is_rejected(schema("model/chat"), 0));
        assert!(
            !is_rejected(Operation::Upgrade(3), 0),
            "an upgrade must be allowed under the old format"
        );
    }

    #[test]
    fn newest_format_needs_finalization() {
        let event = llm_config_domain::AuditEvent {
            kind: llm_config_domain::AuditKind::ClusterFinalize,
            actor: "a".into(),
            principal: String::new(),
            source: String::new(),
            request_id: String::new(),
            node: 1,
            targets: Vec::new(),
            comment: String::new(),
            detail: String::new(),
        };
        let command = Command::new("a", Operation::Record(vec![event]));
        assert_eq!(check_format(&command, 6), Err(ProposeError::NotFinalized));
        assert_eq!(check_format(&command, 7), Ok(()));
    }
}
