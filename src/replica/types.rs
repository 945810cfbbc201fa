//! The openraft type configuration.

use std::fmt;

use bytes::Bytes;
use llm_config_domain::Applied;
use openraft::impls::BasicNode;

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

openraft::declare_raft_types!(
    /// The openraft type configuration for this crate.
    pub(crate) Types:
        D = Proposal,
        R = Option<Applied>,
        NodeId = u64,
        Node = BasicNode,
        Term = u64,
        AsyncRuntime = crate::runtime::Runtime,
);

pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type EntryPayload = openraft::alias::EntryPayloadOf<Types>;
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
pub(crate) type LeaderId = openraft::alias::LeaderIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type Membership = openraft::Membership<u64, BasicNode>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
