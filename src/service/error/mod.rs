//! Service errors. Their stable error codes are defined in `codes`.

pub mod codes;

use std::borrow::Cow;
use std::time::Duration;

use http::StatusCode;
use llm_config_domain::{
    Action, Address, InvalidArgument, Key, Outcome, QueryError, Rejection, StoreError, ValueError,
    limits,
};
use llm_config_replica::ProposeError;
use llm_config_schema::{Cause, with_path};
use tonic::Code as GrpcCode;

use codes::Code;
pub use llm_config_schema::Violation;

pub type Result<T, E = ServiceError> = std::result::Result<T, E>;

/// An error returned by a service call. The `Display` output becomes the `detail` field of the
/// response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServiceError {
    #[error("{field}: {reason}")]
    InvalidArgument { field: Cow<'static, str>, reason: String },
    #[error("{found} is not supported; send uncompressed application/json")]
    /// `found` is the offending header and its value.
    UnsupportedMediaType { found: String },
    #[error(
        "method: {method} is not allowed on this path; see the Allow header for supported methods"
    )]
    MethodNotAllowed { method: String },
    /// `revision` is the revision at which the lookup ran, if known.
    #[error("{what}")]
    NotFound { what: String, revision: Option<u64> },
    /// `expected_version` is set if the request specified one.
    #[error("{}", version_conflict(*expected_version, *current_version))]
    VersionConflict { expected_version: Option<u64>, current_version: u64 },
    /// A version conflict where the expected version came from an HTTP precondition header.
    #[error("{}", version_conflict(*expected_version, *current_version))]
    PreconditionFailed { expected_version: Option<u64>, current_version: u64 },
    /// A version conflict on an entry that a proposal modifies.
    #[error(
        "{key} or the value it inherits has changed; review the current value and create a new proposal"
    )]
    Outdated { key: String, current_version: u64 },
    /// Like `Outdated`, for a proposed secret.
    #[error(
        "{key} or the value it inherits has changed, or it has a new schema or data key; review the current value and \
         create a new proposal"
    )]
    SecretOutdated { key: String, current_version: u64 },
    #[error(
        "idempotency_key: already used for a different request in the last 10 minutes; use a new key"
    )]
    IdempotencyKeyReused,
    #[error(
        "the requested revision has been compacted; the oldest available revision is {oldest_revision}"
    )]
    RevisionCompacted { oldest_revision: u64 },
    /// A watch tried to resume from a revision that does not exist yet.
    #[error(
        "revision {revision} does not exist (the latest is {newest}); the cluster was restored from a backup or this is a \
         different cluster, so reload the current state"
    )]
    RevisionAhead { revision: u64, newest: u64, oldest_revision: u64 },
    #[error("the cluster was restored from a backup after this revision; reload the current state")]
    RevisionBeforeRestore { oldest_revision: u64 },
    #[error(
        "the requested value was erased; use a later version, or revision {oldest_revision} or later"
    )]
    Erased { oldest_revision: u64 },
    /// A plan has changed since it was reviewed, or has conflicts.
    #[error("{reason}")]
    PlanConflict { reason: String },
    #[error("{reason}")]
    RolloutConflict { reason: String },
    #[error("{reason}")]
    MembershipConflict { reason: String },
    #[error("{reason}")]
    UpgradePending { reason: String },
    #[error("{reason}")]
    UploadFailed { reason: String },
    /// The cluster could lose quorum. Can be overridden with `force`.
    #[error("{reason}; use `force` to proceed anyway")]
    QuorumAtRisk { reason: String },
    /// Users could be locked out or secrets could be lost. Can be overridden with `force`.
    #[error("{reason}; use `force` to proceed anyway")]
    AccessAtRisk { reason: String },
    /// `of` is the schema's key and namespace, or `None` for a delete, which has no value to match.
    /// The message includes only the first violation.
    #[error("{}", schema_violation(of.as_deref(), violations))]
    SchemaViolation { of: Option<String>, violations: Vec<Violation> },
    #[error("{what}: exceeds the limit of {limit} bytes")]
    PayloadTooLarge { what: Cow<'static, str>, limit: u64 },
    /// A state machine limit was reached, such as the number of rows in a table or the size of a
    /// response. `what` describes the limited quantity.
    #[error("{what}: the limit is {limit}; delete unused items or request less data")]
    LimitReached { what: String, limit: u64 },
    #[error(
        "no leader; the request was not applied and can be retried. If this persists, run `llm-config status` to see which nodes are down"
    )]
    NoLeader,
    #[error("this node is not ready: {reason}")]
    NotReady { reason: String },
    #[error("overloaded: {reason}; try again later")]
    Overloaded { reason: String },
    #[error("this node is too stale to serve the request: {reason}")]
    Stale { reason: String },
    #[error(
        "the write may or may not have been applied: {reason}; retry with the same Idempotency-Key, or read the current state to check"
    )]
    OutcomeUnknown { reason: String, idempotent: bool },
    /// A membership change has an unknown outcome. It is safe to retry without an idempotency key.
    #[error(
        "the membership change may or may not have been applied: {reason}; retry the request, which is safe even if \
         the change has already completed"
    )]
    MembershipUnknown { reason: String },
    #[error(
        "storage is full: {reason}; reads and deletes still work, but you must free up space before writing: \
         start any stopped voter, add storage or raise --storage-quota, delete entries, or lower \
         `llm-config audit retention --max-bytes`"
    )]
    StorageFull { reason: String },
    /// The caller could not be authenticated. `reason` never contains credentials.
    #[error("{reason}")]
    Unauthenticated { reason: String },
    /// `action` is the missing permission, if the denial was caused by one.
    #[error("{reason}")]
    PermissionDenied { reason: String, action: Option<Action> },
    #[error("too many requests; retry in {retry_after_s}s and reduce the request rate")]
    RateLimited { retry_after_s: u64 },
    /// `until_ms` is in milliseconds since the Unix epoch.
    #[error(
        "this address is banned until {} due to failed authentication attempts or excessive requests; wait, or ask an \
         administrator to lift the ban; a valid token from `llm-config token create` still works, unless the ban is \
         for excessive requests",
        format_timestamp(*until_ms)
    )]
    Banned { until_ms: u64, retry_after_s: u64 },
    /// Affects only this node, and persists until an operator fixes its configuration.
    #[error("secrets are unavailable on this node: {reason}")]
    SecretsUnavailable { reason: String },
    #[error("internal error: {reason}")]
    Internal { reason: String, effect: Effect },
}

/// Returns the violation message for deleting `key` while the entry at `referrer` references it.
pub(crate) fn still_referenced(key: &Key, referrer: &Address) -> String {
    format!(
        "cannot delete {key}: {} in {} references it; remove the reference first or in the same transaction",
        referrer.key, referrer.environment
    )
}

fn schema_violation(of: Option<&str>, violations: &[Violation]) -> String {
    let summary = format!("value does not match the schema for {}", of.unwrap_or_default());
    match violations.first() {
        None => summary,
        Some(first) if of.is_none() => first.message.clone(),
        Some(first) => {
            format!("{summary}: {}{}", with_path(&first.path, &first.message), hint(first.cause))
        }
    }
}

/// Returns the next step for a problem whose message the SDKs or custom schemas share.
fn hint(cause: Option<Cause>) -> &'static str {
    match cause {
        Some(Cause::NotChatPrompt) => {
            "; if this is a text prompt, run `schema put` with `--kind any-prompt`"
        }
        Some(Cause::OtherTemplateLanguage) => " (see docs/guides/prompt-files.md)",
        None => "",
    }
}

/// Formats a version conflict. Version 0 means that the entry or schema does not exist.
fn version_conflict(expected: Option<u64>, current: u64) -> String {
    match (expected, current) {
        (None, 0) => "version conflict: the entry does not exist".to_owned(),
        (None, _) => format!("version conflict: the current version is {current}"),
        (Some(0), _) => format!("version conflict: already exists at version {current}"),
        (Some(expected), 0) => {
            format!("version conflict: expected {expected}, but it does not exist")
        }
        (Some(expected), _) => format!("version conflict: expected {expected}, found {current}"),
    }
}

pub(crate) fn format_timestamp(ms: u64) -> String {
    let seconds = i64::try_from(ms / 1_000).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}

/// Whether a failed request may have taken effect. Exposed as `applied` in responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The request was not applied and never will be.
    No,
    /// The request may have been applied, or may be applied later.
    Unknown,
}

impl Effect {
    pub fn as_str(self) -> &'static str {
        match self {
            Effect::No => "no",
            Effect::Unknown => "unknown",
        }
    }
}

impl ServiceError {
    /// Returns the error for a node that cannot serve reads yet.
    pub fn starting() -> Self {
        let reason = "it just started and is waiting for a leader or replaying its log";
        Self::NotReady { reason: reason.into() }
    }

    #[rustfmt::skip]
    fn row(&self) -> &'static Code {
        use ServiceError as E;
        match self {
            E::InvalidArgument { .. }
            | E::UnsupportedMediaType { .. }
            | E::MethodNotAllowed { .. }   => &codes::INVALID_ARGUMENT,
            E::NotFound { .. }             => &codes::NOT_FOUND,
            E::VersionConflict { .. }
            | E::Outdated { .. }
            | E::SecretOutdated { .. }
            | E::PlanConflict { .. }
            | E::PreconditionFailed { .. } => &codes::VERSION_CONFLICT,
            E::IdempotencyKeyReused        => &codes::IDEMPOTENCY_KEY_REUSED,
            E::RolloutConflict { .. }      => &codes::ROLLOUT_CONFLICT,
            E::MembershipConflict { .. }   => &codes::MEMBERSHIP_CONFLICT,
            E::UpgradePending { .. }       => &codes::UPGRADE_PENDING,
            E::UploadFailed { .. }         => &codes::UPLOAD_FAILED,
            E::QuorumAtRisk { .. }         => &codes::QUORUM_AT_RISK,
            E::AccessAtRisk { .. }         => &codes::ACCESS_AT_RISK,
            E::RevisionCompacted { .. }
            | E::RevisionBeforeRestore { .. }
            | E::Erased { .. }
            | E::RevisionAhead { .. }      => &codes::REVISION_COMPACTED,
            E::PayloadTooLarge { .. }
            | E::LimitReached { .. }       => &codes::PAYLOAD_TOO_LARGE,
            E::SchemaViolation { .. }      => &codes::SCHEMA_VIOLATION,
            E::NoLeader                    => &codes::NO_LEADER,
            E::NotReady { .. }             => &codes::NOT_READY,
            E::Overloaded { .. }           => &codes::OVERLOADED,
            E::Stale { .. }                => &codes::STALE,
            E::OutcomeUnknown { .. }
            | E::MembershipUnknown { .. }  => &codes::OUTCOME_UNKNOWN,
            E::StorageFull { .. }          => &codes::STORAGE_FULL,
            E::Unauthenticated { .. }      => &codes::UNAUTHENTICATED,
            E::PermissionDenied { .. }     => &codes::PERMISSION_DENIED,
            E::RateLimited { .. }          => &codes::RATE_LIMITED,
            E::Banned { .. }               => &codes::BANNED,
            E::SecretsUnavailable { .. }   => &codes::SECRETS_UNAVAILABLE,
            E::Internal { .. }             => &codes::INTERNAL,
        }
    }

    pub fn internal(reason: impl Into<String>) -> Self {
        ServiceError::Internal { reason: reason.into(), effect: Effect::No }
    }

    pub fn invalid(field: impl Into<Cow<'static, str>>, reason: impl Into<String>) -> Self {
        ServiceError::InvalidArgument { field: field.into(), reason: reason.into() }
    }

    pub(crate) fn overloaded(reason: impl Into<String>) -> Self {
        ServiceError::Overloaded { reason: reason.into() }
    }

    pub(crate) fn not_ready(reason: impl Into<String>) -> Self {
        ServiceError::NotReady { reason: reason.into() }
    }

    /// `reason` must name the upgrade step that the caller has to take.
    pub fn upgrade_pending(reason: impl Into<String>) -> Self {
        ServiceError::UpgradePending { reason: reason.into() }
    }

    pub fn too_large(what: &'static str, limit: usize) -> Self {
        ServiceError::PayloadTooLarge { what: what.into(), limit: limit as u64 }
    }

    /// Returns a version conflict that reports only the current version.
    pub fn conflict(current_version: u64) -> Self {
        Self::VersionConflict { expected_version: None, current_version }
    }

    /// Adds the request's expected version to a version conflict, because the state machine reports
    /// only the current version. Other errors are returned unchanged.
    pub(crate) fn expecting(mut self, version: Option<u64>) -> Self {
        if let Self::VersionConflict { expected_version, .. } = &mut self {
            *expected_version = version;
        }
        self
    }

    /// Rewrites the paths of schema violations, for a caller who didn't send a transaction.
    pub(crate) fn replace_in_paths(mut self, old: &str, new: &str) -> Self {
        if let Self::SchemaViolation { violations, .. } = &mut self {
            for violation in violations {
                violation.path = violation.path.replacen(old, new, 1);
            }
        }
        self
    }

    /// Changes the field name of an `InvalidArgument` error. Other errors are returned unchanged.
    pub(crate) fn in_field(self, field: &'static str) -> Self {
        match self {
            ServiceError::InvalidArgument { reason, .. } => ServiceError::invalid(field, reason),
            other => other,
        }
    }

    pub fn code(&self) -> &'static str {
        self.row().name
    }

    pub fn status(&self) -> StatusCode {
        match self {
            ServiceError::UnsupportedMediaType { .. } => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            ServiceError::MethodNotAllowed { .. } => StatusCode::METHOD_NOT_ALLOWED,
            ServiceError::PreconditionFailed { .. } => StatusCode::PRECONDITION_FAILED,
            _ => self.row().status,
        }
    }

    pub fn grpc(&self) -> GrpcCode {
        match self {
            ServiceError::MethodNotAllowed { .. } => GrpcCode::Unimplemented,
            _ => self.row().grpc,
        }
    }

    pub fn title(&self) -> &'static str {
        match self {
            ServiceError::UnsupportedMediaType { .. } => "Unsupported media type",
            ServiceError::MethodNotAllowed { .. } => "Method not allowed",
            _ => self.row().title,
        }
    }

    pub fn retryable(&self) -> bool {
        match self {
            // Retrying is only safe with an idempotency key.
            ServiceError::OutcomeUnknown { idempotent, .. } => *idempotent,
            _ => self.row().retryable,
        }
    }

    pub fn effect(&self) -> Effect {
        match self {
            ServiceError::OutcomeUnknown { .. } | ServiceError::MembershipUnknown { .. } => {
                Effect::Unknown
            }
            ServiceError::Internal { effect, .. } => *effect,
            _ => Effect::No,
        }
    }

    /// Returns the `Retry-After` delay for transient errors.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            ServiceError::RateLimited { retry_after_s }
            | ServiceError::Banned { retry_after_s, .. } => {
                Some(Duration::from_secs(*retry_after_s))
            }
            ServiceError::SecretsUnavailable { .. } => None,
            _ => {
                (self.status() == StatusCode::SERVICE_UNAVAILABLE).then_some(Duration::from_secs(1))
            }
        }
    }

    /// Returns the revision at which a failed lookup ran. Other errors do not depend on the
    /// revision.
    pub fn revision(&self) -> Option<u64> {
        match self {
            ServiceError::NotFound { revision, .. } => *revision,
            _ => None,
        }
    }

    /// Returns the request field that is invalid or too large, such as `success[7].value`.
    pub fn field(&self) -> Option<&str> {
        match self {
            ServiceError::InvalidArgument { field, .. }
            | ServiceError::PayloadTooLarge { what: field, .. } => Some(field),
            _ => None,
        }
    }

    /// Returns the permission that the caller is missing, such as `write`.
    pub fn action(&self) -> Option<&'static str> {
        match self {
            ServiceError::PermissionDenied { action, .. } => action.map(Action::as_str),
            _ => None,
        }
    }

    pub fn violations(&self) -> &[Violation] {
        match self {
            ServiceError::SchemaViolation { violations, .. } => violations,
            _ => &[],
        }
    }

    pub fn extensions(&self) -> Vec<(&'static str, u64)> {
        match self {
            ServiceError::VersionConflict { current_version, .. }
            | ServiceError::Outdated { current_version, .. }
            | ServiceError::SecretOutdated { current_version, .. }
            | ServiceError::PreconditionFailed { current_version, .. } => {
                vec![("current_version", *current_version)]
            }
            ServiceError::RevisionCompacted { oldest_revision }
            | ServiceError::RevisionBeforeRestore { oldest_revision }
            | ServiceError::Erased { oldest_revision }
            | ServiceError::RevisionAhead { oldest_revision, .. } => {
                vec![("oldest_revision", *oldest_revision)]
            }
            _ => Vec::new(),
        }
    }

    pub(crate) fn from_propose_error(error: ProposeError, idempotent: bool) -> Self {
        match error {
            ProposeError::NoLeader => ServiceError::NoLeader,
            ProposeError::NotReady => {
                ServiceError::not_ready("it has not joined a bootstrapped cluster yet")
            }
            ProposeError::Migrating => ServiceError::not_ready(
                "the cluster accepts writes once it has migrated its data format, which needs a quorum and no running member older than 0.6",
            ),
            ProposeError::NotFinalized => ServiceError::UpgradePending {
                reason: "this feature needs a finalized upgrade; upgrade every member, then run `llm-config cluster finalize`".into(),
            },
            ProposeError::Overloaded => ServiceError::overloaded("too many writes in flight"),
            ProposeError::StorageFull(reason) => ServiceError::StorageFull { reason },
            ProposeError::OutcomeUnknown => ServiceError::OutcomeUnknown {
                reason: "timed out waiting for the commit".into(),
                idempotent,
            },
            ProposeError::Invalid(reason) => {
                ServiceError::InvalidArgument { field: "request".into(), reason }
            }
            ProposeError::Failed(reason) => {
                ServiceError::not_ready(format!("it cannot accept writes: {reason}"))
            }
        }
    }

    pub(crate) fn from_rejection(rejection: Rejection, what: impl FnOnce() -> String) -> Self {
        match rejection {
            Rejection::NotFound => ServiceError::NotFound { what: what(), revision: None },
            Rejection::VersionConflict { current_version } => {
                ServiceError::conflict(current_version)
            }
            Rejection::Erased { revision } => {
                ServiceError::Erased { oldest_revision: revision + 1 }
            }
            Rejection::Compacted { oldest_revision } => {
                ServiceError::RevisionCompacted { oldest_revision }
            }
            Rejection::IdempotencyKeyReused => ServiceError::IdempotencyKeyReused,
            Rejection::IdempotencyTableFull => ServiceError::overloaded(
                "too many idempotency keys were used in the last 10 minutes",
            ),
            Rejection::ClusterNotBootstrapped => {
                ServiceError::not_ready("the cluster is still bootstrapping")
            }
            Rejection::TooLarge { what, limit, .. } => ServiceError::LimitReached { what, limit },
            Rejection::InvalidArgument(invalid) => invalid.into(),
            Rejection::Unauthenticated => ServiceError::Unauthenticated {
                reason: "the token was revoked or has expired".into(),
            },
            Rejection::PermissionDenied { need } => ServiceError::PermissionDenied {
                reason: format!("the caller is missing a permission: {need}"),
                action: Some(need.action()),
            },
            Rejection::Protected { reason, .. } => {
                ServiceError::PermissionDenied { reason, action: Some(Action::Bypass) }
            }
            Rejection::EntryIsSecret => ServiceError::invalid(
                "secret",
                "the entry is a secret; set this field to true, or to false to store the value in plaintext",
            ),
            // These occur only for internal commands, or are handled by a retry loop.
            Rejection::ClusterAlreadyBootstrapped { .. }
            | Rejection::NodeIdTaken { .. }
            | Rejection::NodeRemoved { .. }
            | Rejection::AlreadyBootstrapped
            | Rejection::TokenExists { .. }
            | Rejection::SealedForOther { .. }
            | Rejection::NeedsReseal { .. }
            | Rejection::UnknownKey { .. }
            | Rejection::KeyVersion { .. }
            | Rejection::KeyInUse
            | Rejection::SchemaChanged { .. } => ServiceError::internal(rejection.to_string()),
        }
    }
}

impl From<StoreError> for ServiceError {
    fn from(error: StoreError) -> Self {
        ServiceError::internal(format!("storage: {error}"))
    }
}

/// Conversion for queries that cannot fail with `NotFound`.
impl From<QueryError> for ServiceError {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Store(error) => error.into(),
            QueryError::Rejected(rejection) => rejection.into(),
        }
    }
}

/// Conversion for commands that cannot fail with `NotFound`.
impl From<Rejection> for ServiceError {
    fn from(rejection: Rejection) -> Self {
        ServiceError::from_rejection(rejection, || "not found".into())
    }
}

impl From<InvalidArgument> for ServiceError {
    fn from(error: InvalidArgument) -> Self {
        ServiceError::invalid(error.field, error.reason)
    }
}

impl From<ValueError> for ServiceError {
    fn from(error: ValueError) -> Self {
        match error {
            ValueError::TooLarge { .. } => {
                ServiceError::too_large("value", limits::VALUE_BYTES_MAX)
            }
            ValueError::Invalid(invalid) => invalid.into(),
        }
    }
}

/// Returns the error for an outcome that doesn't match the submitted operation. This indicates a
/// bug, and the command has been applied.
pub(crate) fn unexpected(outcome: &Outcome) -> ServiceError {
    let kind = match outcome {
        Outcome::Set { .. } => "set",
        Outcome::Deleted { .. } => "delete",
        Outcome::RolledBack { .. } => "rollback",
        Outcome::Txn { .. } => "txn",
        Outcome::Compacted => "compact",
        Outcome::ClusterBootstrapped => "bootstrap",
        Outcome::Registered => "register",
        Outcome::NodeAdded => "add node",
        Outcome::NodeRemoved => "remove node",
        Outcome::Done => "done",
        Outcome::Banned { .. } => "ban",
        Outcome::SchemaPut { .. } => "put schema",
        Outcome::SchemaDeleted { .. } => "delete schema",
    };
    ServiceError::Internal {
        reason: format!("unexpected command outcome: {kind}"),
        effect: Effect::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Case = (ServiceError, &'static str, u16, bool, &'static str);

    /// Returns test cases as `(error, code, HTTP status, retryable, applied)`.
    fn errors() -> Vec<Case> {
        use ServiceError as E;
        let why = || "why".to_owned();
        let ahead = E::RevisionAhead { revision: 9, newest: 3, oldest_revision: 1 };
        let large = E::PayloadTooLarge { what: "value".into(), limit: 1 };
        let denied = E::PermissionDenied { reason: why(), action: None };
        let full = E::LimitReached { what: why(), limit: 1 };
        let unknown = |idempotent| E::OutcomeUnknown { reason: why(), idempotent };
        let internal = E::Internal { reason: why(), effect: Effect::Unknown };
        let precondition = E::PreconditionFailed { expected_version: None, current_version: 3 };
        let violations = vec![Violation::new("/a", "is missing")];
        vec![
            (E::invalid("key", "is empty"), "INVALID_ARGUMENT", 400, false, "no"),
            (E::UnsupportedMediaType { found: why() }, "INVALID_ARGUMENT", 415, false, "no"),
            (E::MethodNotAllowed { method: why() }, "INVALID_ARGUMENT", 405, false, "no"),
            (E::NotFound { what: why(), revision: None }, "NOT_FOUND", 404, false, "no"),
            (E::conflict(3), "VERSION_CONFLICT", 409, false, "no"),
            (precondition, "VERSION_CONFLICT", 412, false, "no"),
            (E::IdempotencyKeyReused, "IDEMPOTENCY_KEY_REUSED", 409, false, "no"),
            (E::RolloutConflict { reason: why() }, "ROLLOUT_CONFLICT", 409, false, "no"),
            (E::MembershipConflict { reason: why() }, "MEMBERSHIP_CONFLICT", 409, false, "no"),
            (E::UpgradePending { reason: why() }, "UPGRADE_PENDING", 409, false, "no"),
            (E::UploadFailed { reason: why() }, "UPLOAD_FAILED", 409, false, "no"),
            (E::QuorumAtRisk { reason: why() }, "QUORUM_AT_RISK", 409, false, "no"),
            (E::AccessAtRisk { reason: why() }, "ACCESS_AT_RISK", 409, false, "no"),
            (E::RevisionCompacted { oldest_revision: 7 }, "REVISION_COMPACTED", 410, false, "no"),
            (ahead, "REVISION_COMPACTED", 410, false, "no"),
            (large, "PAYLOAD_TOO_LARGE", 413, false, "no"),
            (full, "PAYLOAD_TOO_LARGE", 413, false, "no"),
            (
                E::SchemaViolation { of: Some(why()), violations },
                "SCHEMA_VIOLATION",
                422,
                false,
                "no",
            ),
            (E::NoLeader, "NO_LEADER", 503, true, "no"),
            (E::NotReady { reason: why() }, "NOT_READY", 503, true, "no"),
            (E::Overloaded { reason: why() }, "OVERLOADED", 503, true, "no"),
            (E::Stale { reason: why() }, "STALE", 503, true, "no"),
            (unknown(true), "OUTCOME_UNKNOWN", 504, true, "unknown"),
            (unknown(false), "OUTCOME_UNKNOWN", 504, false, "unknown"),
            (E::MembershipUnknown { reason: why() }, "OUTCOME_UNKNOWN", 504, true, "unknown"),
            (E::StorageFull { reason: why() }, "STORAGE_FULL", 507, false, "no"),
            (E::Unauthenticated { reason: why() }, "UNAUTHENTICATED", 401, false, "no"),
            (denied, "PERMISSION_DENIED", 403, false, "no"),
            (E::RateLimited { retry_after_s: 2 }, "RATE_LIMITED", 429, true, "no"),
            (E::Banned { until_ms: 60_000, retry_after_s: 60 }, "BANNED", 403, false, "no"),
            (E::SecretsUnavailable { reason: why() }, "SECRETS_UNAVAILABLE", 503, false, "no"),
            (internal, "INTERNAL", 500, false, "unknown"),
        ]
    }

    #[test]
    fn errors_match_the_documented_contract() {
        for (error, code, status, retryable, effect) in errors() {
            let actual =
                (error.code(), error.status().as_u16(), error.retryable(), error.effect().as_str());
            assert_eq!(actual, (code, status, retryable, effect), "{error:?}");
            assert_ne!(error.grpc(), GrpcCode::Ok, "{error:?}");
            assert!(!error.title().is_empty() && !error.to_string().is_empty());
        }
        let unseen = |code: &&str| !errors().iter().any(|(_, name, ..)| name == code);
        let mut names = codes::CODES.iter().map(|code| code.name);
        assert_eq!(names.find(unseen), None, "every code must have a test case");
    }

    #[test]
    fn transient_errors_have_retry_after() {
        for (error, code, ..) in errors() {
            let expected = match code {
                "NO_LEADER" | "NOT_READY" | "OVERLOADED" | "STALE" => Some(1),
                "RATE_LIMITED" => Some(2),
                "BANNED" => Some(60),
                _ => None,
            };
            assert_eq!(error.retry_after().map(|wait| wait.as_secs()), expected, "{error:?}");
        }
    }

    #[test]
    fn access_errors_have_different_grpc_codes() {
        for (error, code, ..) in errors() {
            let expected = match code {
                "UNAUTHENTICATED" => GrpcCode::Unauthenticated,
                "PERMISSION_DENIED" | "BANNED" => GrpcCode::PermissionDenied,
                "RATE_LIMITED" => GrpcCode::ResourceExhausted,
                "SECRETS_UNAVAILABLE" => GrpcCode::FailedPrecondition,
                _ => continue,
            };
            assert_eq!(error.grpc(), expected, "{error:?}");
        }
    }

    #[test]
    fn ban_message_includes_expiry() {
        let text = |until_ms| ServiceError::Banned { until_ms, retry_after_s: 1 }.to_string();
        assert!(text(1_700_000_000_999).contains("until 2023-11-14T22:13:20Z"), "{}", text(1));
        assert!(text(1).contains("`llm-config token create` still works"));
        assert!(!text(u64::MAX).is_empty(), "out-of-range timestamps must still format");
    }

    #[test]
    fn table_limit_is_not_reported_in_bytes() {
        let full =
            Rejection::TooLarge { what: "the table of roles".into(), size: 1_001, limit: 1_000 };
        let text = ServiceError::from(full).to_string();
        assert!(text.starts_with("the table of roles: the limit is 1000; delete"), "{text}");
    }

    #[test]
    fn extensions_include_version_and_revision() {
        assert_eq!(ServiceError::conflict(3).extensions(), [("current_version", 3)]);
        assert_eq!(
            ServiceError::RevisionCompacted { oldest_revision: 7 }.extensions(),
            [("oldest_revision", 7)]
        );
    }

    #[test]
    fn version_conflict_messages() {
        for (expected, current_version, message) in [
            (Some(7), 1, "expected 7, found 1"),
            (Some(0), 3, "already exists at version 3"),
            (Some(7), 0, "expected 7, but it does not exist"),
            (None, 1, "the current version is 1"),
            (None, 0, "the entry does not exist"),
        ] {
            let error = ServiceError::conflict(current_version).expecting(expected);
            assert_eq!(error.to_string(), format!("version conflict: {message}"));
            assert_eq!(error.extensions(), [("current_version", current_version)]);
        }
    }

    fn violation_message(path: &str, message: String) -> String {
        let violations = vec![Violation::new(path, message)];
        ServiceError::SchemaViolation { of: Some("prompt/* in app".into()), violations }.to_string()
    }

    #[test]
    fn schema_violation_omits_empty_path() {
        let summary = "value does not match the schema for prompt/* in app";
        assert_eq!(violation_message("", "too long".into()), format!("{summary}: too long"));
        assert_eq!(violation_message("/a", "too long".into()), format!("{summary}: /a: too long"));
    }

    #[test]
    fn deleting_referenced_entry_reports_referrer() {
        let referrer = Address::parse("app", "prompt/greet", "base").unwrap();
        let message = still_referenced(&Key::parse("model/chat").unwrap(), &referrer);
        let violations = vec![Violation::new("/success/1", message)];
        assert_eq!(
            ServiceError::SchemaViolation { of: None, violations }.to_string(),
            "cannot delete model/chat: prompt/greet in base references it; remove the reference \
             first or in the same transaction"
        );
    }

    #[test]
    fn maps_propose_errors() {
        let table = [
            (ProposeError::NoLeader, "NO_LEADER", "no"),
            (ProposeError::NotReady, "NOT_READY", "no"),
            (ProposeError::Migrating, "NOT_READY", "no"),
            (ProposeError::NotFinalized, "UPGRADE_PENDING", "no"),
            (ProposeError::Overloaded, "OVERLOADED", "no"),
            (ProposeError::StorageFull("node 1".into()), "STORAGE_FULL", "no"),
            (ProposeError::OutcomeUnknown, "OUTCOME_UNKNOWN", "unknown"),
            (ProposeError::Invalid("deep".into()), "INVALID_ARGUMENT", "no"),
            (ProposeError::Failed("disk".into()), "NOT_READY", "no"),
        ];
        for (error, code, applied) in table {
            let service_error = ServiceError::from_propose_error(error, true);
            assert_eq!((service_error.code(), service_error.effect().as_str()), (code, applied));
        }
    }
}
