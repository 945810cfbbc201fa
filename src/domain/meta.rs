//! State machine metadata.

use prost::Message;

use crate::backups::BackupMeta;
use crate::deleted::Moment;
use crate::limits;
use crate::numbering::Gap;
use crate::sealed::KeyRotation;

/// Cluster-wide metadata, stored as a single record that is updated on every change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meta {
    /// The latest revision, or 0 before the first change.
    pub revision: u64,
    /// The cluster ID, or `None` until the cluster is bootstrapped.
    pub cluster_id: Option<String>,
    /// The number of versions visible in each entry's history.
    pub history_limit: u64,
    /// The oldest revision from which a watch can resume.
    pub oldest_revision: u64,
    /// The first revision with undelivered webhook notifications, or 0 if they were never enabled.
    pub notify_from: u64,
    /// Like `notify_from`, but the sequence number of an audit record.
    pub notify_audit_from: u64,
    /// The current log time. Only moves backward after a large forward jump; see
    /// [`limits::TIME_STEP_BACK_MS`].
    pub last_time_ms: u64,
    /// The number of entries in each built-in environment, indexed by [`crate::Environment::index`].
    pub active: [u64; 5],
    /// The first revision still stored in the change log. Lags behind `oldest_revision` while
    /// compacted changes are being removed.
    pub change_log_start: u64,
    /// The number of changes in the change log.
    pub change_log_entries: u64,
    /// The total size of the versions referenced by the change log.
    pub change_log_bytes: u64,
    /// The number of stored idempotency keys.
    pub requests: u64,
    /// A lower bound on the timestamps of all stored idempotency keys.
    pub requests_since_ms: u64,
    /// The audit log metadata.
    pub audit: AuditMeta,
    /// Which changes have a verified backup.
    pub backups: BackupMeta,
    /// A counter incremented whenever a token, role, binding, block, user profile or environment changes.
    pub policy_revision: u64,
    /// Whether the bootstrap token has been created.
    pub bootstrapped: bool,
    /// The number of stored tokens.
    pub tokens: u64,
    /// The number of custom roles.
    pub roles: u64,
    /// The number of role bindings.
    pub bindings: u64,
    /// The number of stored users.
    pub users: u64,
    /// The number of stored bans, including expired bans.
    pub bans: u64,
    /// A counter incremented whenever a ban changes.
    pub bans_revision: u64,
    /// The number of stored data keys.
    pub data_keys: u64,
    /// A counter incremented whenever a data key changes.
    pub keys_revision: u64,
    /// The latest rotation of all data keys. Its generation is 0 before the first rotation.
    pub key_rotation: KeyRotation,
    /// The number of stored schemas.
    pub schemas: u64,
    /// A counter incremented whenever a schema changes.
    pub schemas_version: u64,
    /// The number of enforced approval policies.
    pub approval_policies: u64,
    /// The active command format, which determines how commands are applied. 0 for formats before
    /// 3.
    pub active_format: u8,
    /// The revision at which the cluster started after a restore, or 0.
    pub restored_revision: u64,
    /// Whether the next command performs the [jump](crate::restore). Nodes serve no reads until then.
    pub is_restore_pending: bool,
    /// The history that outlives the change log.
    pub history: HistoryMeta,
}

/// Metadata for the history that outlives the change log. Empty before format 9.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HistoryMeta {
    /// The total size of the deleted entries whose deletion has left the change log.
    #[prost(uint64, tag = "1")]
    pub deleted_bytes: u64,
    /// The revision of the highest manual compaction. Earlier deletions are purged.
    #[prost(uint64, tag = "2")]
    pub(crate) purge_before: u64,
    /// The storage key of the next scope to examine, while a purge is in progress.
    #[prost(bytes = "vec", optional, tag = "3")]
    pub(crate) purge_cursor: Option<Vec<u8>>,
    /// The end of the history that the earlier formats may have purged.
    #[prost(message, optional, tag = "4")]
    pub(crate) evicted_before_upgrade: Option<Moment>,
    /// The revisions that the latest restores jumped over.
    #[prost(message, repeated, tag = "5")]
    pub(crate) lost_revisions: Vec<Gap>,
    /// Replaces [`limits::CHANGE_LOG_ENTRIES_MAX`] in tests.
    #[prost(uint64, optional, tag = "6")]
    pub change_log_entries_max: Option<u64>,
}

/// Audit log metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditMeta {
    /// The sequence number of the oldest record.
    pub start: u64,
    /// The sequence number of the next record.
    pub next: u64,
    /// The total size of all records.
    pub bytes: u64,
    /// The hash of the last evicted record.
    pub base: [u8; 32],
    /// The hash of the newest record.
    pub head: [u8; 32],
    /// A lower bound on the timestamps of all records.
    pub since_ms: u64,
    /// The retention period in milliseconds.
    pub max_age_ms: u64,
    /// The maximum total size of all records.
    pub max_bytes: u64,
    /// The index covers all records below this sequence number.
    pub indexed: u64,
}

impl Default for AuditMeta {
    fn default() -> Self {
        Self {
            start: 1,
            next: 1,
            bytes: 0,
            base: [0; 32],
            head: [0; 32],
            since_ms: 0,
            max_age_ms: limits::AUDIT_AGE_MS_DEFAULT,
            max_bytes: limits::AUDIT_BYTES_DEFAULT,
            indexed: 0,
        }
    }
}
