//! Result encoding, used when the leader responds to a command forwarded by another node.

use std::sync::Arc;

use prost::Message;

use super::entry::Entry;
use super::{DecodeError, required};
use crate::access::{Action, Need};
use crate::entry;
use crate::names::{Environment, InvalidArgument, Namespace};
use crate::outcome::{self, Outcome, Rejection, TxnResult};

fn entry(entry: Option<Entry>) -> Result<Arc<entry::Entry>, DecodeError> {
    required(entry, "entry")?.try_into()
}

/// Decodes a missing permission, which every release encodes in its display form.
fn need(text: &str) -> Option<Need> {
    Some(match text.split(' ').collect::<Vec<_>>()[..] {
        [action, "without", "restriction"] => Need::Everywhere(Action::parse(action).ok()?),
        [action, "in", "namespace", namespace, "environment", environment] => Need::At {
            action: Action::parse(action).ok()?,
            namespace: Namespace::parse(namespace.strip_suffix(',')?).ok()?,
            environment: Environment::parse(environment).ok()?,
        },
        _ => return None,
    })
}

/// An empty message.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Unit {}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SetOutcome {
    #[prost(message, optional, tag = "1")]
    entry: Option<Entry>,
    #[prost(bool, tag = "2")]
    created: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TxnOutcome {
    #[prost(bool, tag = "1")]
    succeeded: bool,
    #[prost(message, repeated, tag = "2")]
    results: Vec<OpResult>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct OpResult {
    #[prost(oneof = "OpResultKind", tags = "1, 2, 3, 4")]
    kind: Option<OpResultKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum OpResultKind {
    #[prost(message, tag = "1")]
    Set(Entry),
    #[prost(message, tag = "2")]
    Delete(Entry),
    #[prost(message, tag = "3")]
    Found(Entry),
    #[prost(message, tag = "4")]
    Absent(Unit),
}

impl From<&TxnResult> for OpResult {
    fn from(result: &TxnResult) -> Self {
        let kind = match result {
            TxnResult::Set(entry) => OpResultKind::Set(entry.as_ref().into()),
            TxnResult::Delete(entry) => OpResultKind::Delete(entry.as_ref().into()),
            TxnResult::Get(Some(entry)) => OpResultKind::Found(entry.as_ref().into()),
            TxnResult::Get(None) => OpResultKind::Absent(Unit {}),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<OpResult> for TxnResult {
    type Error = DecodeError;

    fn try_from(result: OpResult) -> Result<Self, DecodeError> {
        Ok(match required(result.kind, "operation result")? {
            OpResultKind::Set(entry) => Self::Set(entry.try_into()?),
            OpResultKind::Delete(entry) => Self::Delete(entry.try_into()?),
            OpResultKind::Found(entry) => Self::Get(Some(entry.try_into()?)),
            OpResultKind::Absent(Unit {}) => Self::Get(None),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Banned {
    #[prost(uint64, tag = "1")]
    until_ms: u64,
    #[prost(uint32, tag = "2")]
    strikes: u32,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct SchemaPut {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(bool, tag = "2")]
    created: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SchemaChanged {
    #[prost(string, tag = "1")]
    namespace: String,
    #[prost(string, tag = "2")]
    key: String,
    #[prost(uint64, tag = "3")]
    version: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Protected {
    #[prost(string, tag = "1")]
    reason: String,
    #[prost(message, optional, tag = "2")]
    address: Option<super::Address>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TooLarge {
    #[prost(string, tag = "1")]
    what: String,
    #[prost(uint64, tag = "2")]
    size: u64,
    #[prost(uint64, tag = "3")]
    limit: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Invalid {
    #[prost(string, tag = "1")]
    field: String,
    #[prost(string, tag = "2")]
    reason: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Applied {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(bool, tag = "2")]
    replayed: bool,
    #[prost(
        oneof = "ResultKind",
        tags = "10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 30, 31, 32, 33, 34, 35, 36, 37, 38, 39, 40, 41, \
                42, 43, 44, 45, 46, 47, 48, 49, 50, 51, 52"
    )]
    kind: Option<ResultKind>,
}

/// Outcome tags start at 10, and rejection tags start at 30.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum ResultKind {
    #[prost(message, tag = "10")]
    Set(SetOutcome),
    #[prost(message, tag = "11")]
    Deleted(Entry),
    #[prost(message, tag = "12")]
    RolledBack(Entry),
    #[prost(message, tag = "13")]
    Txn(TxnOutcome),
    #[prost(message, tag = "14")]
    CompactedHistory(Unit),
    #[prost(message, tag = "15")]
    ClusterBootstrapped(Unit),
    #[prost(message, tag = "16")]
    Registered(Unit),
    #[prost(message, tag = "17")]
    NodeAdded(Unit),
    #[prost(message, tag = "18")]
    NodeWasRemoved(Unit),
    #[prost(message, tag = "19")]
    Done(Unit),
    #[prost(message, tag = "20")]
    Banned(Banned),
    #[prost(message, tag = "21")]
    SchemaPut(SchemaPut),
    #[prost(uint64, tag = "22")]
    SchemaDeleted(u64),
    #[prost(message, tag = "30")]
    NotFound(Unit),
    #[prost(uint64, tag = "31")]
    VersionConflict(u64),
    #[prost(uint64, tag = "32")]
    Compacted(u64),
    #[prost(message, tag = "33")]
    IdempotencyKeyReused(Unit),
    #[prost(message, tag = "34")]
    IdempotencyTableFull(Unit),
    #[prost(string, tag = "35")]
    ClusterAlreadyBootstrapped(String),
    #[prost(message, tag = "36")]
    ClusterNotBootstrapped(Unit),
    #[prost(uint64, tag = "37")]
    NodeIdTaken(u64),
    #[prost(message, tag = "38")]
    TooLarge(TooLarge),
    #[prost(message, tag = "39")]
    InvalidArgument(Invalid),
    #[prost(uint64, tag = "40")]
    NodeRemoved(u64),
    #[prost(message, tag = "41")]
    Unauthenticated(Unit),
    #[prost(string, tag = "42")]
    PermissionDenied(String),
    #[prost(message, tag = "43")]
    AlreadyBootstrapped(Unit),
    #[prost(string, tag = "44")]
    TokenExists(String),
    #[prost(uint64, tag = "45")]
    SealedForOther(u64),
    #[prost(message, tag = "46")]
    EntryIsSecret(Unit),
    #[prost(uint64, tag = "47")]
    NeedsReseal(u64),
    #[prost(uint32, tag = "48")]
    UnknownKey(u32),
    #[prost(uint32, tag = "49")]
    KeyVersion(u32),
    #[prost(message, tag = "50")]
    KeyInUse(Unit),
    #[prost(message, tag = "51")]
    SchemaChanged(SchemaChanged),
    #[prost(message, tag = "52")]
    Protected(Protected),
}

impl From<&outcome::Applied> for Applied {
    fn from(applied: &outcome::Applied) -> Self {
        let kind = match &applied.result {
            Ok(outcome) => outcome.into(),
            Err(rejection) => rejection.into(),
        };
        Self { revision: applied.revision, replayed: applied.replayed, kind: Some(kind) }
    }
}

impl From<&Outcome> for ResultKind {
    fn from(outcome: &Outcome) -> Self {
        match outcome {
            Outcome::Set { entry, created } => {
                Self::Set(SetOutcome { entry: Some(entry.as_ref().into()), created: *created })
            }
            Outcome::Deleted { entry } => Self::Deleted(entry.as_ref().into()),
            Outcome::RolledBack { entry } => Self::RolledBack(entry.as_ref().into()),
            Outcome::Txn { succeeded, results } => Self::Txn(TxnOutcome {
                succeeded: *succeeded,
                results: results.iter().map(OpResult::from).collect(),
            }),
            Outcome::Compacted => Self::CompactedHistory(Unit {}),
            Outcome::ClusterBootstrapped => Self::ClusterBootstrapped(Unit {}),
            Outcome::Registered => Self::Registered(Unit {}),
            Outcome::NodeAdded => Self::NodeAdded(Unit {}),
            Outcome::NodeRemoved => Self::NodeWasRemoved(Unit {}),
            Outcome::Done => Self::Done(Unit {}),
            Outcome::Banned { until_ms, strikes } => {
                Self::Banned(Banned { until_ms: *until_ms, strikes: *strikes })
            }
            Outcome::SchemaPut { version, created } => {
                Self::SchemaPut(SchemaPut { version: *version, created: *created })
            }
            Outcome::SchemaDeleted { version } => Self::SchemaDeleted(*version),
        }
    }
}

impl From<&Rejection> for ResultKind {
    fn from(rejection: &Rejection) -> Self {
        match rejection {
            Rejection::NotFound => Self::NotFound(Unit {}),
            Rejection::VersionConflict { current_version } => {
                Self::VersionConflict(*current_version)
            }
            Rejection::Compacted { oldest_revision } => Self::Compacted(*oldest_revision),
            Rejection::Erased { revision } => Self::Compacted(revision + 1),
            Rejection::IdempotencyKeyReused => Self::IdempotencyKeyReused(Unit {}),
            Rejection::IdempotencyTableFull => Self::IdempotencyTableFull(Unit {}),
            Rejection::ClusterAlreadyBootstrapped { cluster_id } => {
                Self::ClusterAlreadyBootstrapped(cluster_id.clone())
            }
            Rejection::ClusterNotBootstrapped => Self::ClusterNotBootstrapped(Unit {}),
            Rejection::NodeIdTaken { id } => Self::NodeIdTaken(*id),
            Rejection::NodeRemoved { id } => Self::NodeRemoved(*id),
            Rejection::TooLarge { what, size, limit } => {
                Self::TooLarge(TooLarge { what: what.clone(), size: *size, limit: *limit })
            }
            Rejection::InvalidArgument(InvalidArgument { field, reason }) => {
                Self::InvalidArgument(Invalid { field: field.to_string(), reason: reason.clone() })
            }
            Rejection::Unauthenticated => Self::Unauthenticated(Unit {}),
            Rejection::PermissionDenied { need } => Self::PermissionDenied(need.to_string()),
            Rejection::AlreadyBootstrapped => Self::AlreadyBootstrapped(Unit {}),
            Rejection::TokenExists { id } => Self::TokenExists(id.clone()),
            Rejection::SealedForOther { version } => Self::SealedForOther(*version),
            Rejection::EntryIsSecret => Self::EntryIsSecret(Unit {}),
            Rejection::NeedsReseal { version } => Self::NeedsReseal(*version),
            Rejection::UnknownKey { version } => Self::UnknownKey(*version),
            Rejection::KeyVersion { latest } => Self::KeyVersion(*latest),
            Rejection::Protected { reason, address } => Self::Protected(Protected {
                reason: reason.clone(),
                address: address.as_ref().map(Into::into),
            }),
            Rejection::KeyInUse => Self::KeyInUse(Unit {}),
            Rejection::SchemaChanged { namespace, key, version } => {
                Self::SchemaChanged(SchemaChanged {
                    namespace: namespace.clone(),
                    key: key.clone(),
                    version: *version,
                })
            }
        }
    }
}

impl TryFrom<Applied> for outcome::Applied {
    type Error = DecodeError;

    fn try_from(applied: Applied) -> Result<Self, DecodeError> {
        Ok(Self {
            revision: applied.revision,
            replayed: applied.replayed,
            result: result(required(applied.kind, "result")?)?,
        })
    }
}

fn result(kind: ResultKind) -> Result<Result<Outcome, Rejection>, DecodeError> {
    Ok(match kind {
        ResultKind::Set(set) => Ok(Outcome::Set { entry: entry(set.entry)?, created: set.created }),
        ResultKind::Deleted(entry) => Ok(Outcome::Deleted { entry: entry.try_into()? }),
        ResultKind::RolledBack(entry) => Ok(Outcome::RolledBack { entry: entry.try_into()? }),
        ResultKind::Txn(txn) => Ok(Outcome::Txn {
            succeeded: txn.succeeded,
            results: txn.results.into_iter().map(TxnResult::try_from).collect::<Result<_, _>>()?,
        }),
        ResultKind::CompactedHistory(Unit {}) => Ok(Outcome::Compacted),
        ResultKind::ClusterBootstrapped(Unit {}) => Ok(Outcome::ClusterBootstrapped),
        ResultKind::Registered(Unit {}) => Ok(Outcome::Registered),
        ResultKind::NodeAdded(Unit {}) => Ok(Outcome::NodeAdded),
        ResultKind::NodeWasRemoved(Unit {}) => Ok(Outcome::NodeRemoved),
        ResultKind::Done(Unit {}) => Ok(Outcome::Done),
        ResultKind::Banned(Banned { until_ms, strikes }) => {
            Ok(Outcome::Banned { until_ms, strikes })
        }
        ResultKind::SchemaPut(SchemaPut { version, created }) => {
            Ok(Outcome::SchemaPut { version, created })
        }
        ResultKind::SchemaDeleted(version) => Ok(Outcome::SchemaDeleted { version }),
        ResultKind::NotFound(Unit {}) => Err(Rejection::NotFound),
        ResultKind::VersionConflict(current_version) => {
            Err(Rejection::VersionConflict { current_version })
        }
        ResultKind::Compacted(oldest_revision) => Err(Rejection::Compacted { oldest_revision }),
        ResultKind::IdempotencyKeyReused(Unit {}) => Err(Rejection::IdempotencyKeyReused),
        ResultKind::IdempotencyTableFull(Unit {}) => Err(Rejection::IdempotencyTableFull),
        ResultKind::ClusterAlreadyBootstrapped(cluster_id) => {
            Err(Rejection::ClusterAlreadyBootstrapped { cluster_id })
        }
        ResultKind::ClusterNotBootstrapped(Unit {}) => Err(Rejection::ClusterNotBootstrapped),
        ResultKind::NodeIdTaken(id) => Err(Rejection::NodeIdTaken { id }),
        ResultKind::NodeRemoved(id) => Err(Rejection::NodeRemoved { id }),
        ResultKind::TooLarge(TooLarge { what, size, limit }) => {
            Err(Rejection::TooLarge { what, size, limit })
        }
        ResultKind::InvalidArgument(Invalid { field, reason }) => {
            Err(InvalidArgument::new(field, reason).into())
        }
        ResultKind::Unauthenticated(Unit {}) => Err(Rejection::Unauthenticated),
        ResultKind::PermissionDenied(text) => {
            Err(Rejection::PermissionDenied { need: required(need(&text), "permission")? })
        }
        ResultKind::AlreadyBootstrapped(Unit {}) => Err(Rejection::AlreadyBootstrapped),
        ResultKind::TokenExists(id) => Err(Rejection::TokenExists { id }),
        ResultKind::SealedForOther(version) => Err(Rejection::SealedForOther { version }),
        ResultKind::EntryIsSecret(Unit {}) => Err(Rejection::EntryIsSecret),
        ResultKind::NeedsReseal(version) => Err(Rejection::NeedsReseal { version }),
        ResultKind::UnknownKey(version) => Err(Rejection::UnknownKey { version }),
        ResultKind::KeyVersion(latest) => Err(Rejection::KeyVersion { latest }),
        ResultKind::Protected(Protected { reason, address }) => Err(Rejection::Protected {
            reason,
            address: address.map(TryInto::try_into).transpose()?,
        }),
        ResultKind::KeyInUse(Unit {}) => Err(Rejection::KeyInUse),
        ResultKind::SchemaChanged(SchemaChanged { namespace, key, version }) => {
            Err(Rejection::SchemaChanged { namespace, key, version })
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_permissions_keep_their_encoding() {
        for text in
            ["auth without restriction", "write in namespace shop/.changes, environment production"]
        {
            assert_eq!(need(text).unwrap().to_string(), text);
        }
        assert_eq!(need("write in shop"), None);
    }
}
