//! The error code table, shared by the HTTP and gRPC APIs, the metrics, the OpenAPI document and
//! `docs/reference/errors.md`.

use std::sync::LazyLock;

use http::StatusCode;
use tonic::Code as GrpcCode;

#[derive(Debug)]
pub struct Code {
    pub name: &'static str,
    pub status: StatusCode,
    pub grpc: GrpcCode,
    pub title: &'static str,
    /// Whether the request is safe to retry and may succeed later.
    pub retryable: bool,
    /// The kinds of call that can return this code: `r` (reads), `w` (writes) and `m` (membership
    /// changes).
    pub calls: &'static str,
    /// This field and the next are Markdown for `docs/reference/errors.md`.
    pub cause: &'static str,
    pub resolution: &'static str,
}

macro_rules! codes {
    ($($name:ident $status:ident $grpc:ident $retryable:literal $calls:literal
        $title:literal $cause:literal $resolution:literal;)+) => {
        $(pub static $name: Code = Code {
            name: stringify!($name),
            status: StatusCode::$status,
            grpc: GrpcCode::$grpc,
            title: $title,
            retryable: $retryable,
            calls: $calls,
            cause: $cause,
            resolution: $resolution,
        };)+

        pub static CODES: &[&Code] = &[$(&$name),+];
    };
}

/// Server error codes (HTTP 5xx).
pub static FAULTS: LazyLock<Vec<&'static str>> = LazyLock::new(|| names(true));
/// Client error codes (HTTP 4xx), including expected outcomes such as `NOT_FOUND`.
pub static REFUSALS: LazyLock<Vec<&'static str>> = LazyLock::new(|| names(false));

fn names(server_errors: bool) -> Vec<&'static str> {
    let codes = CODES.iter().filter(|code| code.status.is_server_error() == server_errors);
    codes.map(|code| code.name).collect()
}

codes! {
    INVALID_ARGUMENT BAD_REQUEST InvalidArgument false "rwm" "Invalid argument"
        "A request field is invalid."
        "Fix the field reported in `detail`.";
    UNAUTHENTICATED UNAUTHORIZED Unauthenticated false "rwm" "Not authenticated"
        "The token is missing, unknown, revoked or expired."
        "Check the [token](../operations/access.md#tokens) with `llm-config whoami`.";
    PERMISSION_DENIED FORBIDDEN PermissionDenied false "rwm" "Permission denied"
        "None of the caller's roles grants the required permission, or the token's scope excludes the namespace or environment."
        "Grant the [permission](permissions.md) reported in `detail`.";
    BANNED FORBIDDEN PermissionDenied false "rwm" "Address banned"
        "The client address had too many failed authentication attempts or far exceeded the rate limit."
        "Run `llm-config ban lift ADDRESS` with a generated token, or from another address.";
    RATE_LIMITED TOO_MANY_REQUESTS ResourceExhausted true "rwm" "Too many requests"
        "The caller exceeded a [rate limit](../operations/access.md#rate-limits-and-bans)."
        "Wait for the `Retry-After` delay and reduce the request rate.";
    NOT_FOUND NOT_FOUND NotFound false "rwm" "Not found"
        "The resource does not exist."
        "Check the namespace, key and environment.";
    VERSION_CONFLICT CONFLICT Aborted false "w" "Version conflict"
        "The entry was modified after it was read."
        "Read the entry again and reapply your change. The response includes `current_version`.";
    IDEMPOTENCY_KEY_REUSED CONFLICT FailedPrecondition false "w" "Idempotency key reused"
        "A different request used the same idempotency key in the last 10 minutes."
        "Use a new key for each write.";
    ROLLOUT_CONFLICT CONFLICT FailedPrecondition false "w" "Rollout conflict"
        "The rollout is paused or has ended, a client rejects its candidate, or the entry already has a rollout."
        "Read `detail`, and check the [rollout](../guides/rollouts.md#pause-and-resume) with `llm-config rollout get`.";
    MEMBERSHIP_CONFLICT CONFLICT FailedPrecondition false "m" "Membership conflict"
        "Another membership change is in progress, or a member's state prevents the change."
        "Read `detail`, and check the members with `llm-config cluster list`.";
    UPGRADE_PENDING CONFLICT FailedPrecondition false "wm" "Upgrade pending"
        "The request needs a finalized upgrade or a newer client, or the upgrade cannot be finalized yet."
        "Read `detail`. Upgrade the client, or upgrade every member and then run `llm-config cluster finalize`.";
    UPLOAD_FAILED CONFLICT FailedPrecondition false "w" "Upload failed"
        "The node could not upload or verify an off-site backup."
        "Read `detail`, fix the cause, and run `llm-config backup upload` again.";
    QUORUM_AT_RISK CONFLICT FailedPrecondition false "m" "Quorum at risk"
        "The change could cause the cluster to lose quorum."
        "Bring the other nodes back up first, or override the check with `force`.";
    ACCESS_AT_RISK CONFLICT FailedPrecondition false "w" "Access at risk"
        "The change would leave no one able to manage tokens, or leave nodes unable to decrypt secrets."
        "Follow the instructions in `detail`, or override the check with `force`.";
    REVISION_COMPACTED GONE OutOfRange false "rw" "Revision compacted"
        "The requested revision is no longer in the change log."
        "Reload the current state. The response includes `oldest_revision`.";
    PAYLOAD_TOO_LARGE PAYLOAD_TOO_LARGE InvalidArgument false "rwm" "Payload too large"
        "The request, the response or the number of stored items exceeds the [limit](limits.md) reported in `detail`."
        "Send or request less data, or delete unused items.";
    SCHEMA_VIOLATION UNPROCESSABLE_ENTITY InvalidArgument false "w" "Schema violation"
        "The value does not match its [schema](../guides/schemas.md), or the entry being deleted is still referenced."
        "Fix the fields listed in `violations`.";
    INTERNAL INTERNAL_SERVER_ERROR Internal false "rwm" "Internal error"
        "The node encountered an unexpected error."
        "Search the node's log for the response's `X-Request-Id`, and report the bug.";
    NO_LEADER SERVICE_UNAVAILABLE Unavailable true "rwm" "No leader"
        "The cluster currently has no leader."
        "Retry. If the error persists, check for nodes that are down.";
    NOT_READY SERVICE_UNAVAILABLE Unavailable true "rwm" "Not ready"
        "The node is starting, shutting down or partitioned from the cluster."
        "Retry, or use another node.";
    OVERLOADED SERVICE_UNAVAILABLE ResourceExhausted true "rwm" "Overloaded"
        "The node reached the [concurrency limit](limits.md#per-node-limits) reported in `detail`."
        "Retry with backoff.";
    STALE SERVICE_UNAVAILABLE Unavailable true "r" "State too old"
        "The node's state is older than `max_staleness_ms`."
        "Retry, or use another node.";
    SECRETS_UNAVAILABLE SERVICE_UNAVAILABLE FailedPrecondition false "rw" "Secrets unavailable"
        "The node's master key is missing or does not match the cluster's."
        "Set `--master-key-file` on that node, and check the result with `llm-config keys list`.";
    OUTCOME_UNKNOWN GATEWAY_TIMEOUT DeadlineExceeded true "wm" "Outcome unknown"
        "The request timed out and may have been applied."
        "Retry with the same idempotency key. Membership changes don't need a key.";
    STORAGE_FULL INSUFFICIENT_STORAGE ResourceExhausted false "wm" "Storage full"
        "A voter has reached its storage quota, or too few voters have free disk space."
        "[Free up space](../operations/storage.md). Reads and deletes still work.";
}
