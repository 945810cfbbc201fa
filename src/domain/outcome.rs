//! Command results. Every node computes the same outcome or rejection for a command.
//!
//! A rejection is a normal, deterministic result that leaves the state unchanged. Node-local
//! failures are reported separately as `StoreError`.

use std::sync::Arc;

use bytes::Bytes;

use crate::access::Need;
use crate::command::DecodeError;
use crate::entry::Entry;
use crate::feature::Feature;
use crate::names::{Address, InvalidArgument};
use crate::wire;

/// The outcome of a successful command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The entry was written.
    Set {
        /// The new version.
        entry: Arc<Entry>,
        /// Whether the entry was created.
        created: bool,
    },
    /// The entry was deleted.
    Deleted {
        /// The tombstone version.
        entry: Arc<Entry>,
    },
    /// An old value was restored.
    RolledBack {
        /// The new version.
        entry: Arc<Entry>,
    },
    /// The transaction ran one of its branches.
    Txn {
        /// Whether all comparisons succeeded.
        succeeded: bool,
        /// The result of each operation in the executed branch.
        results: Vec<TxnResult>,
    },
    /// The change log was compacted.
    Compacted,
    /// The cluster was bootstrapped.
    ClusterBootstrapped,
    /// The node was registered.
    Registered,
    /// The node was registered and can start replicating.
    NodeAdded,
    /// The node was removed.
    NodeRemoved,
    /// The command succeeded and has no return value.
    Done,
    /// The schema was stored.
    SchemaPut {
        /// The new schema version.
        version: u64,
        /// Whether the schema was created.
        created: bool,
    },
    /// The schema was deleted.
    SchemaDeleted {
        /// The version of the deleted schema.
        version: u64,
    },
    /// The address is banned.
    Banned {
        /// The time at which the ban expires.
        until_ms: u64,
        /// The number of consecutive bans.
        strikes: u32,
    },
}

/// The result of a single operation in a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnResult {
    /// The new version.
    Set(Arc<Entry>),
    /// The tombstone version.
    Delete(Arc<Entry>),
    /// The entry, or `None` if it does not exist.
    Get(Option<Arc<Entry>>),
}

impl TxnResult {
    /// Returns the approximate size in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Set(entry) | Self::Delete(entry) | Self::Get(Some(entry)) => entry.size(),
            Self::Get(None) => 0,
        }
    }
}

/// The reason a command or query was rejected. Depends only on the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The entry or version does not exist.
    #[error("entry not found")]
    NotFound,
    /// The entry is not at the expected version.
    #[error("version conflict: current version is {current_version}")]
    VersionConflict {
        /// The current version, or 0 if the entry does not exist.
        current_version: u64,
    },
    /// The requested version's value was erased. Only queries return this.
    #[error("the value was erased")]
    Erased {
        /// The revision that wrote the value.
        revision: u64,
    },
    /// The requested changes or versions were compacted.
    #[error("revision has been compacted; the oldest available revision is {oldest_revision}")]
    Compacted {
        /// The oldest available revision.
        oldest_revision: u64,
    },
    /// The idempotency key was already used for a different command.
    #[error("idempotency key was already used for a different request")]
    IdempotencyKeyReused,
    /// Too many idempotency keys are stored.
    #[error("too many idempotency keys in use; keys expire after 10 minutes")]
    IdempotencyTableFull,
    /// The cluster has already been bootstrapped.
    #[error("cluster is already bootstrapped with ID {cluster_id}")]
    ClusterAlreadyBootstrapped {
        /// The existing cluster ID.
        cluster_id: String,
    },
    /// The cluster has not been bootstrapped yet.
    #[error("cluster is not bootstrapped yet")]
    ClusterNotBootstrapped,
    /// The node ID is registered to a different data directory.
    #[error("node ID {id} belongs to a different data directory; node IDs cannot be reused")]
    NodeIdTaken {
        /// The node ID.
        id: u64,
    },
    /// The node was removed.
    #[error("node {id} was removed from the cluster; node IDs cannot be reused")]
    NodeRemoved {
        /// The node ID.
        id: u64,
    },
    /// A result or a table would exceed its limit.
    #[error("{what} ({size}) exceeds the limit of {limit}")]
    TooLarge {
        /// A description of the limited quantity.
        what: String,
        /// The size at the point where the limit was exceeded.
        size: u64,
        /// The limit.
        limit: u64,
    },
    /// The caller's token was revoked or has expired.
    #[error("token was revoked or has expired")]
    Unauthenticated,
    /// The caller lost a required permission after the request was received.
    #[error("permission denied: {need}")]
    PermissionDenied {
        /// The missing permission.
        need: Need,
    },
    /// An approval policy forbids the command.
    #[error("{reason}")]
    Protected {
        /// The policy, and what the caller can do instead.
        reason: String,
        /// The address to record in the audit log.
        address: Option<Address>,
    },
    /// The bootstrap token has already been created.
    #[error("bootstrap token has already been created")]
    AlreadyBootstrapped,
    /// A token with this ID already exists.
    #[error("token {id} already exists")]
    TokenExists {
        /// The token ID.
        id: String,
    },
    /// The secret was not encrypted for the entry's next version.
    #[error("secret was encrypted for the wrong version; expected version {version}")]
    SealedForOther {
        /// The next version.
        version: u64,
    },
    /// A plaintext value would overwrite a secret.
    #[error("entry is a secret")]
    EntryIsSecret,
    /// The rollback target is a secret and must be re-encrypted for the new version.
    #[error("rollback target is a secret and must be re-encrypted for version {version}")]
    NeedsReseal {
        /// The next version.
        version: u64,
    },
    /// The data key does not exist.
    #[error("data key version {version} not found")]
    UnknownKey {
        /// The requested key version.
        version: u32,
    },
    /// The new data key's version does not directly follow the owner's latest version.
    #[error("data key version conflict: latest version is {latest}")]
    KeyVersion {
        /// The latest key version, or 0 if the owner has no keys.
        latest: u32,
    },
    /// A value was not validated against the current schema.
    #[error("schema for {key} in {namespace} has changed; current version is {version}")]
    SchemaChanged {
        /// The schema's namespace.
        namespace: String,
        /// The schema's key.
        key: String,
        /// The current schema version.
        version: u64,
    },
    /// The data key is the owner's latest key or still encrypts a secret.
    #[error("data key is in use")]
    KeyInUse,
    /// The command failed validation.
    #[error(transparent)]
    InvalidArgument(#[from] InvalidArgument),
}

impl Rejection {
    /// Returns a version conflict if `expected` is set and differs from `current_version`.
    pub(crate) fn check_version(current_version: u64, expected: Option<u64>) -> Result<(), Self> {
        match expected {
            Some(expected) if expected != current_version => {
                Err(Self::VersionConflict { current_version })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns an error if a table has no room for another record.
    pub(crate) fn check_capacity(what: &str, count: u64, limit: u64) -> Result<(), Self> {
        if count < limit {
            return Ok(());
        }
        Err(Self::TooLarge { what: what.into(), size: count + 1, limit })
    }
}

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The revision created by the command, or the current revision if no entry changed.
    pub revision: u64,
    /// The outcome or the rejection.
    pub result: Result<Outcome, Rejection>,
    /// Whether the result was replayed from an earlier command with the same idempotency key.
    pub replayed: bool,
}

impl Applied {
    /// Returns the approximate size in bytes. A small command can have a large result, since
    /// transactions return whole entries.
    pub fn size(&self) -> usize {
        let result_bytes = match &self.result {
            Ok(
                Outcome::Set { entry, .. }
                | Outcome::Deleted { entry }
                | Outcome::RolledBack { entry },
            ) => entry.size(),
            Ok(Outcome::Txn { results, .. }) => results.iter().map(TxnResult::size).sum(),
            Ok(_) | Err(_) => 0,
        };
        size_of::<Self>() + result_bytes
    }

    /// Encodes the result for another node as a format byte followed by protobuf.
    pub fn encode(&self) -> Bytes {
        wire::encode(&wire::Applied::from(self), self.format())
    }

    /// Returns the oldest format that can represent this result, so that older nodes can decode it.
    fn format(&self) -> u8 {
        let needs_format_2 = match &self.result {
            Ok(Outcome::Set { entry, .. } | Outcome::RolledBack { entry }) => entry.is_secret(),
            Ok(Outcome::Txn { results, .. }) => results.iter().any(|result| match result {
                TxnResult::Set(entry) | TxnResult::Get(Some(entry)) => entry.is_secret(),
                TxnResult::Delete(_) | TxnResult::Get(None) => false,
            }),
            Ok(
                Outcome::Done
                | Outcome::Banned { .. }
                | Outcome::SchemaPut { .. }
                | Outcome::SchemaDeleted { .. },
            ) => true,
            Ok(_) => false,
            Err(Rejection::Protected { .. }) => return Feature::ApprovalPolicies.format(),
            Err(
                Rejection::Unauthenticated
                | Rejection::PermissionDenied { .. }
                | Rejection::AlreadyBootstrapped
                | Rejection::TokenExists { .. }
                | Rejection::SealedForOther { .. }
                | Rejection::EntryIsSecret
                | Rejection::NeedsReseal { .. }
                | Rejection::UnknownKey { .. }
                | Rejection::KeyVersion { .. }
                | Rejection::KeyInUse
                | Rejection::SchemaChanged { .. },
            ) => true,
            Err(_) => false,
        };
        if needs_format_2 { 2 } else { wire::COMMAND_FORMAT_OLDEST }
    }

    /// Decodes and validates a result from another node.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        wire::decode::<wire::Applied>(bytes)?.try_into()
    }
}
