//! The openraft type configuration.

use std::fmt;

use bytes::Bytes;
use llm_config_domain::Applied;
use openraft::OptionalSend;
use openraft::impls::{self, BasicNode};
use openraft::vote::RaftLeaderId;
use tokio::sync::oneshot;

use crate::batch::write::Admitted;

/// The payload of a log entry: an encoded command and the leader's timestamp.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proposal {
    /// Milliseconds since the Unix epoch.
    pub(crate) time_ms: u64,
    /// An encoded `domain::Command`. The buffer is reference-counted, so cloning is cheap.
    pub(crate) command: Bytes,
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.command.len())
    }
}

/// Omits the command, which contains values, because openraft can log an entry.
impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} at {}", self.time_ms)
    }
}

/// Delivers the result of a write, and keeps the write's memory reserved until then.
pub(crate) struct Responder<T> {
    pub(crate) reply_to: oneshot::Sender<T>,
    /// Dropped on commit, which releases the next batch.
    pub(crate) uncommitted: Option<oneshot::Sender<()>>,
    pub(crate) _admitted: Admitted,
}

impl<T: OptionalSend + 'static> openraft::raft::responder::Responder<Types, T> for Responder<T> {
    fn on_commit(&mut self, _log_id: LogId) {
        self.uncommitted = None;
    }

    fn on_complete(self, result: T) {
        // The caller may have timed out or been canceled.
        drop(self.reply_to.send(result));
    }
}

/// The openraft type configuration for this crate. `declare_raft_types!` can't set the responder.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl openraft::RaftTypeConfig for Types {
    type D = Proposal;
    type R = Option<Applied>;
    type NodeId = u64;
    type Node = BasicNode;
    type Term = u64;
    type LeaderId = impls::leader_id_adv::LeaderId<u64, u64>;
    type Vote = impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = impls::ChangeMembers<u64, BasicNode>;
    type Payload = impls::EntryPayload<Proposal, Membership>;
    type Entry = impls::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type Responder<T: OptionalSend + 'static> = Responder<T>;
    type Batch<T: OptionalSend + 'static> = impls::InlineBatch<T>;
    type AsyncRuntime = impls::TokioRuntime;
    type ErrorSource = impls::BoxedErrorSource;
}

pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type EntryPayload = openraft::alias::EntryPayloadOf<Types>;
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
pub(crate) type LeaderId = openraft::alias::LeaderIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type Membership = impls::Membership<u64, BasicNode>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
