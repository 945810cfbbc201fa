//! Membership changes for a running cluster.
//!
//! Any node accepts a membership change and forwards it to the leader, which executes one change at
//! a time (see `leader`). Changes are idempotent: completed steps are skipped and the remaining
//! steps are executed. If the response is lost or the leader crashes, the client can safely resend
//! the same change.

mod leader;
mod view;

use std::time::{Duration, Instant};

use llm_config_proto::internal as pb;
use thiserror::Error;

use crate::config::Advertise;
use crate::node::Node;
use crate::requests::forward::was_not_executed;

pub(crate) use leader::{on_leader, resume_changes};

/// Time reserved for the response to a forwarded change to reach this node.
const REPLY_MARGIN: Duration = Duration::from_millis(20);

/// A membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a node that was started with `--join`, as a learner.
    Add {
        /// The new node's ID, which must not have been used before.
        id: u64,
        /// The new node's advertised addresses.
        addresses: Advertise,
    },
    /// Promotes a caught-up learner to a voter.
    Promote {
        /// The ID of the learner to promote.
        id: u64,
    },
    /// Demotes a voter to a learner.
    Demote {
        /// The ID of the voter to demote.
        id: u64,
    },
    /// Removes a member. Its ID cannot be reused.
    Remove {
        /// The ID of the member to remove.
        id: u64,
    },
    /// Atomically promotes `new` and demotes `old`, then removes `old`.
    Replace {
        /// The ID of the voter to remove, typically a failed node.
        old: u64,
        /// The ID of a caught-up learner.
        new: u64,
    },
    /// Atomically promotes `new` and demotes `old`, which becomes a standby.
    Swap {
        /// The ID of the voter that gives up its vote.
        old: u64,
        /// The ID of a caught-up learner.
        new: u64,
    },
    /// Transfers leadership to another voter.
    TransferLeader {
        /// The target voter. Defaults to the live voter with the most up-to-date log.
        to: Option<u64>,
    },
}

/// An error returned by a membership change.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum MemberError {
    /// No leader was found before the deadline.
    #[error("no leader; membership was not changed, try again")]
    NoLeader,
    /// This node does not belong to a cluster yet.
    #[error("this node has not joined a cluster yet; send the request to a cluster member")]
    NotReady,
    /// Too many writes are in flight.
    #[error("too many writes in flight; membership was not changed, try again")]
    Overloaded,
    /// The disk is full or nearly full, or the storage quota has been reached.
    #[error("storage is full; membership was not changed: {0}")]
    StorageFull(String),
    /// The change was started, but timed out before its outcome was known.
    #[error(
        "the membership change may or may not have been applied; check the member list, or retry \
        the same change, which is safe"
    )]
    OutcomeUnknown,
    /// The node is shutting down, or another error occurred.
    #[error("{0}")]
    Failed(String),
    /// The request is invalid and will never succeed.
    #[error("{0}")]
    Invalid(String),
    /// The member does not exist.
    #[error(
        "node {id} is not a member of this cluster; run `llm-config cluster list` to see the members"
    )]
    Unknown {
        /// The requested node ID.
        id: u64,
    },
    /// The change conflicts with the current membership.
    #[error("{0}")]
    Conflict(String),
    /// The change could cause the cluster to lose quorum.
    #[error("{0}")]
    QuorumAtRisk(String),
}

/// The outcome of a single attempt at a membership change.
pub(crate) enum Attempt {
    /// The change was definitely not started and can be retried on another node.
    NotStarted,
    /// The change may have been started. It is safe to retry.
    Unknown,
    /// The change succeeded or was rejected.
    Final(Result<(), MemberError>),
}

/// Executes a membership change, forwarding it to the leader if necessary.
pub(crate) async fn change(
    node: &std::sync::Arc<Node>,
    change: MemberChange,
    force: bool,
    actor: &str,
    deadline: Instant,
) -> Result<(), MemberError> {
    if node.local.cluster_id().is_none() {
        return Err(MemberError::NotReady);
    }
    let mut maybe_started = false;
    loop {
        if let Some(failure) = node.local.failure() {
            let error = MemberError::Failed(format!("node is shutting down: {failure}"));
            return Err(if maybe_started { MemberError::OutcomeUnknown } else { error });
        }
        let leader = node.leader();
        let attempt = match &leader {
            Some((id, _)) if *id == node.local.node_id() => {
                on_leader(node, change.clone(), force, actor.to_owned(), deadline).await
            }
            Some((id, address)) => {
                forward(node, *id, address, &change, force, actor, deadline).await
            }
            None => Attempt::NotStarted,
        };
        match attempt {
            Attempt::Final(result) => return result,
            Attempt::NotStarted => {}
            // A transfer without a target is not idempotent: a retry would move leadership again.
            Attempt::Unknown if change == (MemberChange::TransferLeader { to: None }) => {
                return Err(MemberError::OutcomeUnknown);
            }
            Attempt::Unknown => maybe_started = true,
        }
        node.wait_for_leader(leader.map(|(id, _)| id), deadline).await;
        if Instant::now() >= deadline {
            return Err(if maybe_started {
                MemberError::OutcomeUnknown
            } else {
                MemberError::NoLeader
            });
        }
    }
}

async fn forward(
    node: &Node,
    leader: u64,
    address: &str,
    change: &MemberChange,
    force: bool,
    actor: &str,
    deadline: Instant,
) -> Attempt {
    let time_left = deadline.saturating_duration_since(Instant::now());
    let Ok(mut peer) = node.peer(leader, address) else { return Attempt::NotStarted };
    if time_left <= REPLY_MARGIN {
        return Attempt::NotStarted;
    }
    let message = pb::ChangeMembersRequest {
        change: Some(change_to_proto(change)),
        force,
        actor: actor.to_owned(),
        timeout_ms: u64::try_from((time_left - REPLY_MARGIN).as_millis()).unwrap_or(u64::MAX),
    };
    let request = node.request(leader, message, time_left);
    match tokio::time::timeout_at(deadline.into(), peer.change_members(request)).await {
        Err(_) => Attempt::Unknown,
        Ok(Ok(reply)) => reply_from_proto(reply.into_inner()),
        Ok(Err(status)) if was_not_executed(&status) => Attempt::NotStarted,
        Ok(Err(status)) => {
            let reason = status.message();
            tracing::warn!(reason, leader, "outcome of forwarded membership change is unknown");
            Attempt::Unknown
        }
    }
}

pub(crate) fn change_to_proto(change: &MemberChange) -> pb::change_members_request::Change {
    use pb::change_members_request::{Add, Change, Replace, Transfer};
    match change {
        MemberChange::Add { id, addresses } => Change::Add(Add {
            id: *id,
            http: addresses.http.clone(),
            grpc: addresses.grpc.clone(),
            raft: addresses.raft.clone(),
        }),
        MemberChange::Promote { id } => Change::Promote(*id),
        MemberChange::Demote { id } => Change::Demote(*id),
        MemberChange::Remove { id } => Change::Remove(*id),
        MemberChange::Replace { old, new } => {
            Change::Replace(Replace { old_id: *old, new_id: *new })
        }
        MemberChange::Swap { old, new } => Change::Swap(Replace { old_id: *old, new_id: *new }),
        MemberChange::TransferLeader { to } => Change::Transfer(Transfer { to: *to }),
    }
}

/// Decodes a change forwarded by another node.
pub(crate) fn change_from_proto(change: pb::change_members_request::Change) -> MemberChange {
    use pb::change_members_request::Change;
    match change {
        Change::Add(add) => MemberChange::Add {
            id: add.id,
            addresses: Advertise { http: add.http, grpc: add.grpc, raft: add.raft },
        },
        Change::Promote(id) => MemberChange::Promote { id },
        Change::Demote(id) => MemberChange::Demote { id },
        Change::Remove(id) => MemberChange::Remove { id },
        Change::Replace(replace) => {
            MemberChange::Replace { old: replace.old_id, new: replace.new_id }
        }
        Change::Swap(swap) => MemberChange::Swap { old: swap.old_id, new: swap.new_id },
        Change::Transfer(transfer) => MemberChange::TransferLeader { to: transfer.to },
    }
}

/// Encodes the response to a forwarded change.
pub(crate) fn reply_to_proto(attempt: Attempt) -> pb::ChangeMembersReply {
    use pb::change_members_reply::Kind;
    let error = match attempt {
        Attempt::NotStarted => return reply(Kind::NotLeader, String::new()),
        Attempt::Unknown => return reply(Kind::OutcomeUnknown, String::new()),
        Attempt::Final(Ok(())) => return reply(Kind::Done, String::new()),
        Attempt::Final(Err(error)) => error,
    };
    match error {
        MemberError::NoLeader | MemberError::NotReady => reply(Kind::NotLeader, String::new()),
        MemberError::Overloaded => reply(Kind::Overloaded, String::new()),
        MemberError::StorageFull(reason) => reply(Kind::StorageFull, reason),
        MemberError::OutcomeUnknown => reply(Kind::OutcomeUnknown, String::new()),
        MemberError::Failed(reason) => reply(Kind::Failed, reason),
        MemberError::Invalid(reason) => reply(Kind::Invalid, reason),
        MemberError::Unknown { id } => {
            pb::ChangeMembersReply { kind: Kind::UnknownMember.into(), reason: String::new(), id }
        }
        MemberError::Conflict(reason) => reply(Kind::Conflict, reason),
        MemberError::QuorumAtRisk(reason) => reply(Kind::QuorumAtRisk, reason),
    }
}

fn reply(kind: pb::change_members_reply::Kind, reason: String) -> pb::ChangeMembersReply {
    pb::ChangeMembersReply { kind: kind.into(), reason, id: 0 }
}

pub(crate) fn reply_from_proto(reply: pb::ChangeMembersReply) -> Attempt {
    use pb::change_members_reply::Kind;
    let kind = reply.kind();
    let error = match kind {
        Kind::Done => return Attempt::Final(Ok(())),
        Kind::NotLeader => return Attempt::NotStarted,
        Kind::OutcomeUnknown | Kind::Unspecified => return Attempt::Unknown,
        Kind::Invalid => MemberError::Invalid(reply.reason),
        Kind::UnknownMember => MemberError::Unknown { id: reply.id },
        Kind::Conflict => MemberError::Conflict(reply.reason),
        Kind::QuorumAtRisk => MemberError::QuorumAtRisk(reply.reason),
        Kind::Overloaded => MemberError::Overloaded,
        Kind::StorageFull => MemberError::StorageFull(reply.reason),
        Kind::Failed => MemberError::Failed(reply.reason),
    };
    Attempt::Final(Err(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_round_trip_through_protobuf() {
        let changes = [
            MemberChange::Add {
                id: 4,
                addresses: Advertise { http: "h:1".into(), grpc: "h:2".into(), raft: "h:3".into() },
            },
            MemberChange::Promote { id: 4 },
            MemberChange::Demote { id: 3 },
            MemberChange::Remove { id: 2 },
            MemberChange::Replace { old: 1, new: 4 },
            MemberChange::Swap { old: 1, new: 4 },
            MemberChange::TransferLeader { to: Some(2) },
            MemberChange::TransferLeader { to: None },
        ];
        for change in changes {
            assert_eq!(change_from_proto(change_to_proto(&change)), change);
        }
    }

    #[test]
    fn errors_round_trip_through_protobuf() {
        let errors = [
            MemberError::Overloaded,
            MemberError::StorageFull("s".into()),
            MemberError::Failed("f".into()),
            MemberError::Invalid("i".into()),
            MemberError::Unknown { id: 9 },
            MemberError::Conflict("c".into()),
            MemberError::QuorumAtRisk("q".into()),
        ];
        for error in errors {
            let message = reply_to_proto(Attempt::Final(Err(error.clone())));
            match reply_from_proto(message) {
                Attempt::Final(Err(received)) => assert_eq!(received, error),
                _ => panic!("{error} did not round-trip"),
            }
        }
    }
}
