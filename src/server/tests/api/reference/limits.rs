//! Generates `limits.md` from the constants that enforce the limits.

use std::time::Duration;

use llm_config_domain::limits::*;
use llm_config_server::backups::BackupLimits;
use llm_config_server::service::auth::{sessions, tokens};
use llm_config_server::service::{ServiceLimits, clients, documented_limits as service};
use llm_config_server::watch::WatchLimits;
use llm_config_server::{jwt, node, schemas, secrets};
use llm_config_tests::ROOT;

use super::{check_page, table};

/// State machine limits that only bound internal data, and are therefore not on the page.
const INTERNAL: &[&str] = &[
    "AUDIT_DETAIL_BYTES_MAX",
    "AUDIT_EVENTS_PER_COMMAND_MAX",
    "AUDIT_REQUEST_ID_BYTES_MAX",
    "CHANGES_PAGE_BYTES",
    "EVICTIONS_PER_COMMAND_MAX",
    "RESEALS_PER_COMMAND_MAX",
    "SCHEMAS_CHECKED_MAX",
    "SEAL_OVERHEAD_BYTES_MAX",
    "SOURCE_BYTES_MAX",
    "TIME_STEP_BACK_MS",
    "TOKEN_ID_BYTES_MAX",
    "WRAPPED_KEY_BYTES_MAX",
];

const INTRODUCTION: &str = "\
# Limits

This page lists the maximum sizes and counts that the server accepts. The limits are fixed unless noted otherwise.
The storage quota, the request timeout and the rate limits are [server options](server.md#limits).

";

/// Formats a number with thousands separators.
fn count(number: impl ToString) -> String {
    let mut text = number.to_string();
    for position in (1..=text.len().saturating_sub(3)).rev().step_by(3) {
        text.insert(position, ',');
    }
    text
}

/// Formats an amount in the largest unit that divides it evenly. `units` is in descending order.
fn in_units(amount: u64, units: &[(u64, &str)]) -> String {
    let (size, unit) = units.iter().find(|(size, _)| amount.is_multiple_of(*size)).unwrap();
    let unit = if amount == *size { unit.trim_end_matches('s') } else { unit };
    format!("{} {unit}", count(amount / size))
}

fn bytes(amount: impl TryInto<u64, Error: std::fmt::Debug>) -> String {
    let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes")];
    in_units(amount.try_into().unwrap(), &units)
}

fn milliseconds(amount: u64) -> String {
    let units = [
        (86_400_000, "days"),
        (3_600_000, "hours"),
        (60_000, "minutes"),
        (1_000, "seconds"),
        (1, "milliseconds"),
    ];
    in_units(amount, &units)
}

fn duration(duration: Duration) -> String {
    milliseconds(duration.as_millis().try_into().unwrap())
}

/// Returns the page and the source text of every expression on it.
macro_rules! page {
    ($($heading:literal $note:literal { $($label:literal $format:ident($value:expr),)+ })+) => {{
        let sections = [$(
            format!("## {}\n\n{}", $heading, $note)
                + &table(["Limit", "Value"], [$([$label.to_owned(), $format($value)]),+])
        ),+];
        (INTRODUCTION.to_owned() + &sections.concat(), [$($(stringify!($value)),+),+])
    }};
}

#[test]
fn page_is_up_to_date() {
    // The patterns are exhaustive, so a new field doesn't compile until it is handled here.
    let ServiceLimits { requests, request_bytes, backups, request_timeout: _ } =
        ServiceLimits::default();
    let BackupLimits { streams, stall_timeout, stream_timeout, keep: _, disk_reserve_bytes: _ } =
        backups;
    let WatchLimits {
        watchers,
        held_bytes,
        ring_revisions: _,
        ring_bytes: _,
        bookmark_interval: _,
        staleness_max: _,
    } = WatchLimits::default();
    let schema = std::fs::read_to_string(format!("{ROOT}/src/values/rollout.json")).unwrap();
    let schema: serde_json::Value = serde_json::from_str(&schema).unwrap();
    let rollout =
        |field: &str, keyword: &str| schema["properties"][field][keyword].as_u64().unwrap();

    let (page, documented) = page! {
        "Entries" "" {
            "Value size, as compact JSON" bytes(VALUE_BYTES_MAX),
            "Nesting depth of a value" count(VALUE_DEPTH_MAX),
            "Namespace length" bytes(NAMESPACE_BYTES_MAX),
            "Key length" bytes(KEY_BYTES_MAX),
            "Description length" bytes(DESCRIPTION_BYTES_MAX),
            "Comment length" bytes(COMMENT_BYTES_MAX),
            "Tags per entry" count(TAGS_MAX),
            "Tag length" bytes(TAG_BYTES_MAX),
        }
        "Reads" "" {
            "Items per page, by default" count(PAGE_LIMIT_DEFAULT),
            "Items per page, at most" count(PAGE_LIMIT_MAX),
            "Layers per read" count(LAYERS_MAX),
            "Entries in a resolved namespace" count(RESOLVE_ENTRIES_MAX),
            "Size of the keys and values in a resolved namespace" bytes(RESOLVE_BYTES_MAX),
            "Duration of an export" duration(service::EXPORT_TIME_MAX),
        }
        "Transactions" "" {
            "Operations per branch (`success` or `failure`)" count(TXN_OPS_MAX),
            "Comparisons per transaction" count(TXN_COMPARES_MAX),
            "Transaction size" bytes(COMMAND_BYTES_MAX),
            "Result size" bytes(TXN_RESULT_BYTES_MAX),
        }
        "History and watches" "A watch can resume from any revision that is still in the change log.\n\n" {
            "Versions kept per entry, by default" count(HISTORY_LIMIT_DEFAULT),
            "Highest `--history-limit`, which you set at cluster bootstrap" count(HISTORY_LIMIT_MAX),
            "Changes kept in the change log" count(CHANGE_LOG_ENTRIES_MAX),
            "Size of the change log" bytes(CHANGE_LOG_BYTES_MAX),
        }
        "Idempotency keys" "When the cluster stores the maximum number of keys, it evicts the oldest key.\n\n" {
            "Idempotency key length" bytes(IDEMPOTENCY_KEY_BYTES_MAX),
            "Retention period" milliseconds(IDEMPOTENCY_WINDOW_MS),
            "Keys per cluster" count(IDEMPOTENCY_ENTRIES_MAX),
            "Keys per caller" count(IDEMPOTENCY_ENTRIES_PER_REQUESTER_MAX),
        }
        "Schemas" "" {
            "Schema size, as compact JSON" bytes(SCHEMA_BYTES_MAX),
            "Schemas per cluster" count(SCHEMAS_MAX),
            "Violations reported per error" count(schemas::VIOLATIONS_MAX),
        }
        "Proposals" "" {
            "Operations and conditions per proposal" count(service::OPERATIONS_MAX),
            "Proposal size" bytes(service::PROPOSAL_BYTES_MAX),
            "Length of a comment on a proposal" bytes(service::COMMENT_BYTES_MAX),
            "Pending proposals per author, namespace and environment" count(service::PENDING_MAX),
            "Approvals and checks that an approval policy can require" count(APPROVALS_MAX),
            "Enforced approval policies" count(APPROVAL_POLICIES_MAX),
            "Length of a bypass reason" bytes(BYPASS_REASON_BYTES_MAX),
        }
        "Rollouts" "" {
            "Steps per rollout" count(rollout("steps", "maxItems")),
            "Duration of a step (`--every`)" milliseconds(1_000 * rollout("every", "maximum")),
            "Time at 100% before promotion (`--bake`)" milliseconds(1_000 * rollout("bake", "maximum")),
            "Alert label sets (`--abort-on`)" count(rollout("abort_on", "maxItems")),
            "Length of the reason for a pause (longer reasons are truncated)" bytes(PAUSE_REASON_BYTES_MAX),
            "Ended rollouts per entry that are protected from being written back" count(ENDED_ROLLOUTS_MAX),
        }
        "Tokens and roles" "" {
            "Tokens per cluster" count(TOKENS_MAX),
            "Token name length" bytes(TOKEN_NAME_BYTES_MAX),
            "Length of a token's certificate name or subject" bytes(CREDENTIAL_NAME_BYTES_MAX),
            "Length of the caller's name in the history and the audit log" bytes(ACTOR_BYTES_MAX),
            "JWT size" bytes(jwt::TOKEN_BYTES_MAX),
            "Roles per token or user" count(PRINCIPAL_ROLES_MAX),
            "Custom roles per cluster" count(ROLES_MAX),
            "Role name length" bytes(ROLE_NAME_BYTES_MAX),
            "Grants per role" count(ROLE_GRANTS_MAX),
            "Namespaces per grant or token" count(SCOPE_NAMESPACES_MAX),
        }
        "Users and role bindings" "" {
            "Role bindings per cluster" count(BINDINGS_MAX),
            "Users who have signed in" count(USERS_MAX),
            "Groups stored per user" count(USER_GROUPS_MAX),
            "Length of a group name or an issuer URL" bytes(CLAIM_BYTES_MAX),
            "Length of the reason for a block" bytes(BLOCK_REASON_BYTES_MAX),
            "Lifetime of a console session or CLI login" milliseconds(sessions::SESSION_LIFETIME_MS),
            "Sessions per user, after which the oldest is closed" count(USER_SESSIONS_MAX),
            "Personal tokens per user without the `auth` permission" count(tokens::PERSONAL_TOKENS_MAX),
            "Lifetime of those tokens" milliseconds(tokens::PERSONAL_TOKEN_DAYS * 86_400_000),
        }
        "Bans and encryption keys" "" {
            "Stored bans, including recently expired bans" count(BANS_MAX),
            "Time for which an expired ban lengthens the next ban" milliseconds(BAN_MEMORY_MS),
            "Keys in the master key file" count(secrets::KEYS_MAX),
            "Data keys per cluster" count(DATA_KEYS_MAX),
        }
        "Audit log" "You can change the retention period and the size with `llm-config audit retention`.\n\n" {
            "Retention period, by default" milliseconds(AUDIT_AGE_MS_DEFAULT),
            "Retention period, at least" milliseconds(AUDIT_AGE_MS_MIN),
            "Size limit, by default" bytes(AUDIT_BYTES_DEFAULT),
            "Size limit, at least" bytes(AUDIT_BYTES_MIN),
            "Entries listed per audit record" count(AUDIT_TARGETS_MAX),
            "Records scanned per page of a query" count(AUDIT_SCAN_MAX),
        }
        "Membership" "" {
            "Node IDs over the lifetime of a cluster, including removed nodes" count(NODES_MAX),
            "Length of a node address" bytes(NODE_TEXT_BYTES_MAX),
        }
        "Per-node limits" "Each node enforces these limits separately.\n\n" {
            "Client connections per port (HTTP and gRPC)" count(node::CLIENT_CONNECTIONS_MAX),
            "Concurrent requests" count(requests),
            "Size of all requests and responses in flight" bytes(request_bytes),
            "Open watches" count(watchers),
            "Size of the watch events that clients have not read yet" bytes(held_bytes),
            "Clients tracked for `llm-config clients`" count(clients::CLIENTS_MAX),
            "Concurrent exports" count(service::EXPORTS_MAX),
            "Concurrent backup downloads" count(streams),
            "Duration of a backup download" duration(stream_timeout),
            "Time for which a backup download can stall" duration(stall_timeout),
        }
    };

    let source = std::fs::read_to_string(format!("{ROOT}/src/domain/limits.rs")).unwrap();
    for line in source.lines().filter_map(|line| line.strip_prefix("pub const ")) {
        let (name, _) = line.split_once(':').unwrap();
        assert!(
            documented.contains(&name) || INTERNAL.contains(&name),
            "{name} is undocumented; add it to the page or to INTERNAL in {}",
            file!()
        );
    }
    check_page(
        "limits.md",
        "src/domain/limits.rs and src/server/tests/api/reference/limits.rs",
        &page,
    );
}
