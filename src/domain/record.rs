//! Stored record types. Each record is encoded as a format byte followed by protobuf. See `keys.rs`
//! for the key layout.
//!
//! Encoding is deterministic so that nodes can compare state digests. Records are only written by
//! `apply`, after their contents have been validated. Decoding checks both the format and the
//! payload, and errors include the table name.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

use crate::command::{Ban, Node, RemovedNode};
use crate::environments::{PerEnvironment, parse_names};
use crate::event::AuditRecord;
use crate::feature::Feature;
use crate::meta::{AuditMeta, HistoryMeta, Meta};
use crate::names::{Address, Environment};
use crate::numbering::{Gap, Numbering};
use crate::sealed::{DataKey, KeyRotation};
use crate::store::StoreError;
use crate::wire;
pub(crate) use crate::wire::Version;
use crate::{keys, limits};

/// The newest record format supported by this release. A node's `state_format` is raised when it
/// first stores a record in a newer format.
///
/// Records and commands share their format numbers, which [`Feature`] lists. The metadata record uses
/// the active format.
pub const RECORD_FORMAT: u8 = crate::COMMAND_FORMAT;
/// The oldest record format supported by this release.
const RECORD_FORMAT_OLDEST: u8 = 1;

/// A stored record. `TABLE` is the table name used in error messages.
pub(crate) trait Record: Message + Default {
    const TABLE: &'static str;
    /// The format that introduced the current encoding of this record.
    const FORMAT: u8 = 2;

    /// Returns the oldest format that can represent this record, so that older nodes can decode it.
    fn format(&self) -> u8 {
        Self::FORMAT
    }

    fn to_bytes(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(1 + self.encoded_len());
        bytes.put_u8(self.format());
        // Encoding only fails if the buffer is too small, and `BytesMut` grows as needed.
        self.encode(&mut bytes).unwrap_or_default();
        bytes.freeze()
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, StoreError> {
        match bytes.first() {
            Some(&(RECORD_FORMAT_OLDEST..=RECORD_FORMAT)) => {
                Self::decode(bytes.slice(1..)).map_err(corrupt::<Self>)
            }
            Some(&found) if found > RECORD_FORMAT => {
                Err(StoreError::Newer { table: Self::TABLE, found, known: RECORD_FORMAT })
            }
            Some(other) => Err(corrupt::<Self>(format_args!("invalid format {other}"))),
            None => Err(corrupt::<Self>("empty value")),
        }
    }

    /// Decodes a record and converts it to a domain type.
    fn read<T: TryFrom<Self, Error: std::fmt::Display>>(bytes: Bytes) -> Result<T, StoreError> {
        Self::from_bytes(bytes)?.try_into().map_err(corrupt::<Self>)
    }
}

/// Checks that a record's format is supported without decoding the record. Used when installing a
/// complete state.
pub fn check_format(key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    match (keys::table(key), value.first()) {
        (Some(table), Some(&found)) if found > RECORD_FORMAT => {
            Err(StoreError::Newer { table, found, known: RECORD_FORMAT })
        }
        _ => Ok(()),
    }
}

pub(crate) fn corrupt<R: Record>(reason: impl std::fmt::Display) -> StoreError {
    StoreError::Corrupt(format!("invalid record in the {} table: {reason}", R::TABLE))
}

/// Tracks the latest version of an entry, without its value. The head outlives a deletion so that
/// version numbers keep increasing.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Head {
    #[prost(uint64, tag = "1")]
    pub(crate) latest_version: u64,
    #[prost(bool, tag = "2")]
    pub(crate) live: bool,
    #[prost(uint64, tag = "3")]
    pub(crate) created_at_ms: u64,
    #[prost(string, tag = "4")]
    pub(crate) created_by: String,
    /// Versions below this have been purged, regardless of the history limit. 0 if none have been
    /// purged.
    #[prost(uint64, tag = "5")]
    pub(crate) oldest_version: u64,
    /// Whether the entry is currently a secret.
    #[prost(bool, tag = "6")]
    pub(crate) secret: bool,
    /// Whether any stored version may be a secret, in which case versions must be read before they
    /// are removed.
    #[prost(bool, tag = "7")]
    pub(crate) had_secrets: bool,
    #[prost(message, repeated, tag = "8")]
    pub(crate) gaps: Vec<Gap>,
    /// The latest versions that an undo wrote, oldest first, so that plans needn't search the history.
    #[prost(uint64, repeated, tag = "9")]
    pub(crate) undos: Vec<u64>,
    /// Only set in the table of deleted heads. See [`crate::deleted`].
    #[prost(uint64, optional, tag = "10")]
    pub(crate) queue_position: Option<u64>,
}

impl Record for Head {
    const TABLE: &'static str = "heads";

    fn format(&self) -> u8 {
        if self.queue_position.is_some() {
            return Feature::DeletedHistory.format();
        }
        if !self.undos.is_empty() {
            return Feature::ValueOrigins.format();
        }
        if self.gaps.is_empty() { Self::FORMAT } else { Feature::RestoreJumps.format() }
    }
}

impl Head {
    /// The number of `undos` that a head keeps. Changing it would need a new format.
    pub(crate) const UNDOS_KEPT: usize = 16;

    pub(crate) fn numbering(&self) -> Numbering {
        Numbering(self.gaps.clone())
    }

    /// Returns the version used for `expected_version` checks and comparisons, or 0 if the entry
    /// does not exist.
    pub(crate) fn current_version(&self) -> u64 {
        if self.live { self.latest_version } else { 0 }
    }

    /// Returns the oldest version that is visible in history.
    pub(crate) fn oldest_shown(&self, history_limit: u64) -> u64 {
        let numbering = self.numbering();
        let hidden = numbering.position(self.latest_version).saturating_sub(history_limit);
        numbering.version(hidden + 1).max(self.oldest_version)
    }
}

/// A change log row, which references a version and prevents it from being removed. `bytes` is the
/// size of that version.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ChangeRecord {
    #[prost(message, optional, tag = "1")]
    address: Option<wire::Address>,
    #[prost(uint64, tag = "2")]
    pub(crate) version: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) bytes: u64,
    /// Not set before format 9.
    #[prost(message, optional, tag = "4")]
    pub(crate) eviction: Option<Eviction>,
}

/// What the eviction of a row must do. See [`crate::change_log`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Eviction {
    #[prost(uint64, optional, tag = "1")]
    pub(crate) displaced_version: Option<u64>,
    /// See [`Head::had_secrets`].
    #[prost(bool, tag = "2")]
    pub(crate) had_secrets: bool,
    #[prost(bool, tag = "3")]
    pub(crate) is_deletion: bool,
}

impl Record for ChangeRecord {
    const TABLE: &'static str = "changes";

    fn format(&self) -> u8 {
        if self.eviction.is_some() { Feature::DeletedHistory.format() } else { Self::FORMAT }
    }
}

impl ChangeRecord {
    pub(crate) fn new(address: &Address, version: u64, bytes: u64) -> Self {
        Self { address: Some(address.into()), version, bytes, eviction: None }
    }

    pub(crate) fn address(self) -> Result<Address, StoreError> {
        let address = self.address.ok_or_else(|| corrupt::<Self>("missing address"))?;
        address.try_into().map_err(corrupt::<Self>)
    }
}

/// The number of entries that a namespace has in each environment.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct NamespaceCount {
    /// In the order of [`Environment::BUILT_IN`].
    #[prost(uint64, repeated, tag = "1")]
    entries: Vec<u64>,
    #[prost(btree_map = "string, uint64", tag = "2")]
    custom: BTreeMap<String, u64>,
}

impl Record for NamespaceCount {
    const TABLE: &'static str = "namespaces";
}

impl NamespaceCount {
    pub(crate) fn new(counts: &PerEnvironment) -> Self {
        let count = |environment| counts.get(&environment).copied().unwrap_or(0);
        let custom = counts.iter().filter(|(at, count)| at.is_custom() && **count > 0);
        Self {
            entries: Environment::BUILT_IN.map(count).to_vec(),
            custom: custom.map(|(at, count)| (at.to_string(), *count)).collect(),
        }
    }

    /// Returns the counts of the built-in environments, and of the custom ones that have entries.
    pub(crate) fn entries(self) -> Result<PerEnvironment, StoreError> {
        if self.entries.len() != Environment::BUILT_IN.len() {
            return Err(corrupt::<Self>("wrong number of environment counts"));
        }
        let mut counts = parse_names(self.custom).map_err(corrupt::<Self>)?;
        counts.extend(Environment::BUILT_IN.into_iter().zip(self.entries));
        Ok(counts)
    }
}

/// The stored result of an idempotent request. On replay, the remaining fields are reconstructed
/// from the command and the versions table.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Request {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) digest: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub(crate) time_ms: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) revision: u64,
    /// The `created` flag of a set, or the `succeeded` flag of a transaction.
    #[prost(bool, tag = "4")]
    pub(crate) flag: bool,
    /// The version of each entry in the result, in order. 0 means that a `get` found no entry.
    #[prost(uint64, repeated, tag = "5")]
    pub(crate) versions: Vec<u64>,
}

impl Record for Request {
    const TABLE: &'static str = "requests";
}

/// The number of idempotency keys stored for a requester, and a lower bound on their timestamps.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Requester {
    #[prost(uint64, tag = "1")]
    pub(crate) keys: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) since_ms: u64,
}

impl Record for Requester {
    const TABLE: &'static str = "requesters";
    const FORMAT: u8 = Feature::RequestEviction.format();
}

impl Record for Node {
    const TABLE: &'static str = "nodes";
}

/// The tombstone that replaces a removed node's record.
#[derive(Clone, PartialEq, Message)]
struct Removed {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    incarnation: String,
    #[prost(bool, tag = "7")]
    removed: bool,
}

impl Record for Removed {
    const TABLE: &'static str = Node::TABLE;
}

/// Decodes a node record, which is either a node or a tombstone.
pub(crate) fn node_from_bytes(bytes: Bytes) -> Result<Result<Node, RemovedNode>, StoreError> {
    let Removed { id, incarnation, removed } = Removed::from_bytes(bytes.clone())?;
    if removed {
        return Ok(Err(RemovedNode { id, incarnation }));
    }
    Node::from_bytes(bytes).map(Ok)
}

pub(crate) fn removed_node_to_bytes(node: &RemovedNode) -> Bytes {
    Removed { id: node.id, incarnation: node.incarnation.clone(), removed: true }.to_bytes()
}

impl Record for Ban {
    const TABLE: &'static str = "bans";
}

impl Record for wire::Schema {
    const TABLE: &'static str = "schemas";
}

impl Record for DataKey {
    const TABLE: &'static str = "data keys";

    fn format(&self) -> u8 {
        if self.generation > 0 { Feature::KeyRotation.format() } else { Self::FORMAT }
    }
}

/// A record in the audit chain. The hash covers this encoding, so existing fields must not change,
/// and new fields must only be set on new records.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Audit {
    #[prost(uint64, tag = "1")]
    pub(crate) sequence: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) time_ms: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) revision: u64,
    #[prost(message, optional, tag = "4")]
    pub(crate) event: Option<wire::AuditEvent>,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) previous: Bytes,
    #[prost(bytes = "bytes", tag = "6")]
    pub(crate) hash: Bytes,
}

impl Record for Audit {
    const TABLE: &'static str = "audit";
}

impl Audit {
    /// Encodes the record and returns the bytes along with the hash. `hash` is called with the
    /// encoding of the unhashed record. The hash is the last field, so it can be appended without
    /// encoding the record twice.
    pub(crate) fn hashed(&self, hash: impl FnOnce(&[u8]) -> [u8; 32]) -> (Bytes, [u8; 32]) {
        let mut bytes = BytesMut::with_capacity(1 + self.encoded_len() + 2 + 32);
        bytes.put_u8(Self::FORMAT);
        // Encoding cannot fail; see `to_bytes`.
        self.encode(&mut bytes).unwrap_or_default();
        let hash = hash(&bytes[1..]);
        let hash_field = Self { hash: Bytes::copy_from_slice(&hash), ..Self::default() };
        hash_field.encode(&mut bytes).unwrap_or_default();
        (bytes.freeze(), hash)
    }

    pub(crate) fn into_record(self) -> Result<AuditRecord, StoreError> {
        let hash = |bytes: Bytes| {
            bytes.as_ref().try_into().map_err(|_| corrupt::<Self>("hash must be 32 bytes long"))
        };
        let event = self.event.ok_or_else(|| corrupt::<Self>("missing event"))?;
        Ok(AuditRecord {
            sequence: self.sequence,
            time_ms: self.time_ms,
            revision: self.revision,
            event: event.try_into().map_err(corrupt::<Self>)?,
            previous: hash(self.previous)?,
            hash: hash(self.hash)?,
        })
    }
}

/// The stored form of [`AuditMeta`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AuditMetaRecord {
    #[prost(uint64, tag = "1")]
    start: u64,
    #[prost(uint64, tag = "2")]
    next: u64,
    #[prost(uint64, tag = "3")]
    bytes: u64,
    #[prost(bytes = "vec", tag = "4")]
    base: Vec<u8>,
    #[prost(bytes = "vec", tag = "5")]
    head: Vec<u8>,
    #[prost(uint64, tag = "6")]
    since_ms: u64,
    #[prost(uint64, tag = "7")]
    max_age_ms: u64,
    #[prost(uint64, tag = "8")]
    max_bytes: u64,
    #[prost(uint64, tag = "75")]
    indexed: u64,
}

impl From<&AuditMeta> for AuditMetaRecord {
    fn from(meta: &AuditMeta) -> Self {
        Self {
            start: meta.start,
            next: meta.next,
            bytes: meta.bytes,
            base: meta.base.to_vec(),
            head: meta.head.to_vec(),
            since_ms: meta.since_ms,
            max_age_ms: meta.max_age_ms,
            max_bytes: meta.max_bytes,
            indexed: meta.indexed,
        }
    }
}

impl TryFrom<AuditMetaRecord> for AuditMeta {
    type Error = StoreError;

    fn try_from(record: AuditMetaRecord) -> Result<Self, StoreError> {
        let hash = |bytes: Vec<u8>| {
            let array = bytes.try_into();
            array.map_err(|_| corrupt::<MetaRecord>("hash must be 32 bytes long"))
        };
        Ok(Self {
            start: record.start,
            next: record.next,
            bytes: record.bytes,
            base: hash(record.base)?,
            head: hash(record.head)?,
            since_ms: record.since_ms,
            max_age_ms: record.max_age_ms,
            max_bytes: record.max_bytes,
            indexed: record.indexed,
        })
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MetaRecord {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(string, optional, tag = "2")]
    cluster_id: Option<String>,
    #[prost(uint64, tag = "3")]
    history_limit: u64,
    #[prost(uint64, tag = "4")]
    oldest_revision: u64,
    #[prost(uint64, tag = "61")]
    notify_from: u64,
    #[prost(uint64, tag = "97")]
    notify_audit_from: u64,
    #[prost(message, optional, tag = "95")]
    backups: Option<crate::backups::BackupMeta>,
    #[prost(uint64, tag = "5")]
    last_time_ms: u64,
    #[prost(uint64, repeated, tag = "6")]
    active: Vec<u64>,
    #[prost(uint64, tag = "7")]
    change_log_start: u64,
    #[prost(uint64, tag = "8")]
    change_log_entries: u64,
    #[prost(uint64, tag = "9")]
    change_log_bytes: u64,
    #[prost(uint64, tag = "10")]
    requests: u64,
    #[prost(uint64, tag = "11")]
    requests_since_ms: u64,
    /// Not set in records that predate the audit log.
    #[prost(message, optional, tag = "12")]
    audit: Option<AuditMetaRecord>,
    #[prost(uint64, tag = "13")]
    policy_revision: u64,
    #[prost(bool, tag = "14")]
    bootstrapped: bool,
    #[prost(uint64, tag = "15")]
    tokens: u64,
    #[prost(uint64, tag = "16")]
    roles: u64,
    #[prost(uint64, tag = "17")]
    bans: u64,
    #[prost(uint64, tag = "18")]
    bans_revision: u64,
    #[prost(uint64, tag = "19")]
    data_keys: u64,
    #[prost(uint64, tag = "20")]
    keys_revision: u64,
    #[prost(uint64, tag = "21")]
    schemas: u64,
    #[prost(uint64, tag = "22")]
    schemas_version: u64,
    /// Not set before format 3.
    #[prost(uint32, tag = "23")]
    active_format: u32,
    #[prost(uint64, tag = "24")]
    restored_revision: u64,
    #[prost(bool, tag = "90")]
    is_restore_pending: bool,
    #[prost(uint64, tag = "25")]
    bindings: u64,
    #[prost(uint64, tag = "26")]
    users: u64,
    #[prost(uint64, tag = "27")]
    approval_policies: u64,
    #[prost(message, optional, tag = "75")]
    key_rotation: Option<KeyRotation>,
    /// Not set before format 9.
    #[prost(message, optional, tag = "28")]
    history: Option<HistoryMeta>,
}

impl Record for MetaRecord {
    const TABLE: &'static str = "meta";

    fn format(&self) -> u8 {
        let oldest = if self.restored_revision > 0 {
            Feature::RolloutLifecycles.format()
        } else {
            Self::FORMAT
        };
        u8::try_from(self.active_format).unwrap_or(u8::MAX).max(oldest)
    }
}

impl Meta {
    /// Decodes the metadata record, or returns the initial metadata if `bytes` is `None`.
    pub(crate) fn from_record(bytes: Option<Bytes>) -> Result<Self, StoreError> {
        let initial = || MetaRecord {
            history_limit: limits::HISTORY_LIMIT_DEFAULT,
            oldest_revision: 1,
            active: vec![0; 5],
            change_log_start: 1,
            ..MetaRecord::default()
        };
        let record = bytes.map_or_else(|| Ok(initial()), MetaRecord::from_bytes)?;
        let active = record.active.try_into();
        Ok(Self {
            revision: record.revision,
            cluster_id: record.cluster_id,
            history_limit: record.history_limit,
            oldest_revision: record.oldest_revision,
            notify_from: record.notify_from,
            notify_audit_from: record.notify_audit_from,
            backups: record.backups.unwrap_or_default(),
            last_time_ms: record.last_time_ms,
            active: active
                .map_err(|_| corrupt::<MetaRecord>("wrong number of environment counts"))?,
            change_log_start: record.change_log_start,
            change_log_entries: record.change_log_entries,
            change_log_bytes: record.change_log_bytes,
            requests: record.requests,
            requests_since_ms: record.requests_since_ms,
            audit: record.audit.map_or_else(|| Ok(AuditMeta::default()), AuditMeta::try_from)?,
            policy_revision: record.policy_revision,
            bootstrapped: record.bootstrapped,
            tokens: record.tokens,
            roles: record.roles,
            bindings: record.bindings,
            users: record.users,
            bans: record.bans,
            bans_revision: record.bans_revision,
            data_keys: record.data_keys,
            keys_revision: record.keys_revision,
            key_rotation: record.key_rotation.unwrap_or_default(),
            schemas: record.schemas,
            schemas_version: record.schemas_version,
            approval_policies: record.approval_policies,
            active_format: u8::try_from(record.active_format).map_err(corrupt::<MetaRecord>)?,
            restored_revision: record.restored_revision,
            is_restore_pending: record.is_restore_pending,
            history: record.history.unwrap_or_default(),
        })
    }

    pub(crate) fn to_record(&self) -> Bytes {
        MetaRecord {
            revision: self.revision,
            cluster_id: self.cluster_id.clone(),
            history_limit: self.history_limit,
            oldest_revision: self.oldest_revision,
            notify_from: self.notify_from,
            notify_audit_from: self.notify_audit_from,
            backups: (self.backups.changes > 0).then(|| self.backups.clone()),
            last_time_ms: self.last_time_ms,
            active: self.active.to_vec(),
            change_log_start: self.change_log_start,
            change_log_entries: self.change_log_entries,
            change_log_bytes: self.change_log_bytes,
            requests: self.requests,
            requests_since_ms: self.requests_since_ms,
            audit: Some((&self.audit).into()),
            policy_revision: self.policy_revision,
            bootstrapped: self.bootstrapped,
            tokens: self.tokens,
            roles: self.roles,
            bindings: self.bindings,
            users: self.users,
            bans: self.bans,
            bans_revision: self.bans_revision,
            data_keys: self.data_keys,
            keys_revision: self.keys_revision,
            key_rotation: (self.key_rotation.generation > 0).then(|| self.key_rotation.clone()),
            schemas: self.schemas,
            schemas_version: self.schemas_version,
            approval_policies: self.approval_policies,
            active_format: self.active_format.into(),
            restored_revision: self.restored_revision,
            is_restore_pending: self.is_restore_pending,
            history: (self.history != HistoryMeta::default()).then(|| self.history.clone()),
        }
        .to_bytes()
    }

    /// Returns the newest record format that this state may contain.
    pub fn record_format(&self) -> u8 {
        let (active_format, restored_revision) =
            (self.active_format.into(), self.restored_revision);
        MetaRecord { active_format, restored_revision, ..Default::default() }.format()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashed_matches_regular_encoding() {
        let unhashed = Audit {
            sequence: 7,
            time_ms: 1,
            revision: 5,
            event: Some(wire::AuditEvent::default()),
            previous: Bytes::from_static(&[3; 32]),
            hash: Bytes::new(),
        };
        let (bytes, hash) = unhashed.hashed(|encoded| {
            assert_eq!(encoded, unhashed.encode_to_vec());
            [9; 32]
        });
        assert_eq!(hash, [9; 32]);
        assert_eq!(bytes, Audit { hash: Bytes::from_static(&[9; 32]), ..unhashed }.to_bytes());
    }

    #[test]
    fn decode_errors_include_table_name() {
        let bytes =
            Head { latest_version: 3, live: true, created_by: "a".into(), ..Head::default() }
                .to_bytes();
        assert_eq!(Head::from_bytes(bytes.clone()).unwrap().current_version(), 3);
        let mut newer = bytes.to_vec();
        newer[0] = RECORD_FORMAT + 1;
        let error = Head::from_bytes(newer.clone().into()).unwrap_err();
        assert_eq!(
            error,
            StoreError::Newer { table: "heads", found: RECORD_FORMAT + 1, known: RECORD_FORMAT }
        );
        assert_eq!(check_format(&[0x10, b'n'], &newer), Err(error));
        assert_eq!(check_format(&[0x10, b'n'], &bytes), Ok(()));
        assert_eq!(check_format(&[0x15], &[]), Ok(()), "index rows have no format byte");
        newer[0] = 0;
        let error = Head::from_bytes(newer.into()).unwrap_err().to_string();
        assert!(error.contains("heads table: invalid format 0"), "{error}");
        assert!(
            Version::from_bytes(Bytes::new()).unwrap_err().to_string().contains("versions table")
        );
        assert!(
            MetaRecord::from_bytes(Bytes::from_static(&[1, 0xff]))
                .unwrap_err()
                .to_string()
                .contains("meta table")
        );
        assert!(
            Meta::from_record(Some(Bytes::from_static(&[1])))
                .unwrap_err()
                .to_string()
                .contains("meta table")
        );
    }
}
