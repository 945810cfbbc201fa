//! Audit log types.

use llm_config_proto::v1;
use llm_config_proto::v1::verify_audit_response::Verdict;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{all, document, time};

document! {
    /// A record in the audit log.
    AuditRecordView of AuditRecord {
        /// The sequence number. It starts at 1 and has no gaps.
        sequence: u64,
        /// The time of the event according to the leader's clock, as an RFC 3339 timestamp in UTC.
        time: String => time,
        /// The event type, such as `config.set`, `secret.reveal`, `auth.token_create` or
        /// `access.denied`.
        r#type: String,
        /// The caller's name.
        actor: String,
        /// The caller's stable ID: a token ID or the `sub` claim of a JWT. Empty for unauthenticated
        /// requests.
        principal: String,
        /// The client IP address. Empty for events initiated by the cluster itself.
        source: String,
        /// The `X-Request-Id` of the response.
        request_id: String,
        /// The node that received the request.
        node_id: u64,
        /// The store revision after the event.
        revision: u64,
        /// The entries or the schema affected by the event. After 128 entries, the next record
        /// continues the list.
        targets: Vec<AuditTargetView> => all,
        /// The comment supplied by the caller.
        comment: String,
        detail: String,
        /// The hex-encoded hash of the previous record.
        previous_hash: String => hex::encode,
        /// The hex-encoded SHA-256 hash of this record, including the previous hash.
        hash: String => hex::encode,
    }
}

#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct AuditTargetView {
    pub namespace: String,
    pub key: String,
    pub env: String,
    /// The version that was written or read, if any.
    pub version: Option<u64>,
}

impl From<v1::AuditTarget> for AuditTargetView {
    fn from(target: v1::AuditTarget) -> Self {
        Self {
            namespace: target.namespace,
            key: target.key,
            env: target.environment,
            version: Some(target.version).filter(|version| *version != 0),
        }
    }
}

/// The result of verifying the audit log hash chain.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct AuditVerdictView {
    /// Whether the hash chain is intact.
    pub whole: bool,
    pub node_id: u64,
    pub revision: u64,
    /// The number of records verified. Null if the chain is broken.
    pub records: Option<u64>,
    /// The sequence number of the oldest record. Null if the log is empty or the chain is broken.
    pub first_sequence: Option<u64>,
    pub last_sequence: Option<u64>,
    /// The hash of the newest record. Nodes with the same head hash have identical records.
    pub head: Option<String>,
    /// The first invalid record, if the chain is broken.
    pub broken: Option<AuditBreakView>,
}

document! {
    AuditBreakView of AuditBreak {
        sequence: u64,
        reason: String,
    }
}

impl From<v1::VerifyAuditResponse> for AuditVerdictView {
    fn from(response: v1::VerifyAuditResponse) -> Self {
        let v1::VerifyAuditResponse { node_id, revision, verdict } = response;
        let (chain, broken) = match verdict {
            Some(Verdict::Whole(chain)) => (Some(chain), None),
            Some(Verdict::Broken(at)) => (None, Some(at.into())),
            None => (None, None),
        };
        let records = chain.as_ref().map(|chain| {
            chain.last_sequence.saturating_add(1).saturating_sub(chain.first_sequence)
        });
        let range = chain.as_ref().filter(|_| records != Some(0));
        Self {
            whole: chain.is_some(),
            node_id,
            revision,
            records,
            first_sequence: range.map(|chain| chain.first_sequence),
            last_sequence: range.map(|chain| chain.last_sequence),
            head: chain.map(|chain| hex::encode(chain.head)),
            broken,
        }
    }
}

/// Retention limits for the audit log. When a limit is exceeded, the oldest records are deleted.
/// The remaining records can still be verified.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RetentionView {
    /// Maximum age of a record, in milliseconds.
    pub max_age_ms: u64,
    /// Maximum total size of the records, in bytes.
    pub max_bytes: u64,
}

impl From<v1::AuditRetention> for RetentionView {
    fn from(v1::AuditRetention { max_age_ms, max_bytes }: v1::AuditRetention) -> Self {
        Self { max_age_ms, max_bytes }
    }
}
