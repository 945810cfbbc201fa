//! State machine limits.
//!
//! Limits affect the outcome of commands, so they must be identical on all nodes. Changing a limit
//! changes the replicated format and must be mentioned in the release notes.

/// The maximum size of a value, encoded as compact JSON.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// The maximum nesting depth of arrays and objects in a value.
pub const VALUE_DEPTH_MAX: usize = 64;
/// The maximum length of a namespace.
pub const NAMESPACE_BYTES_MAX: usize = 256;
/// The maximum length of a key.
pub const KEY_BYTES_MAX: usize = 512;
/// The maximum length of an idempotency key.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 64;
/// The maximum length of a description.
pub const DESCRIPTION_BYTES_MAX: usize = 4096;
/// The maximum length of a comment.
pub const COMMENT_BYTES_MAX: usize = 4096;
/// The maximum number of tags per entry.
pub const TAGS_MAX: usize = 32;
/// The maximum length of a tag.
pub const TAG_BYTES_MAX: usize = 128;
/// The maximum length of an actor name.
pub const ACTOR_BYTES_MAX: usize = 256;
/// The maximum number of comparisons in a transaction.
pub const TXN_COMPARES_MAX: usize = 10_000;
/// The maximum number of operations per transaction branch. Large enough to import a whole file
/// atomically.
pub const TXN_OPS_MAX: usize = 10_000;
/// The maximum size of a transaction result, which can be large if `get` operations read many
/// entries.
pub const TXN_RESULT_BYTES_MAX: usize = 8 << 20;
/// The maximum size of an encoded command.
pub const COMMAND_BYTES_MAX: usize = 4 << 20;
/// The maximum length of a cluster ID, and of a node's incarnation, addresses and version.
pub const NODE_TEXT_BYTES_MAX: usize = 512;
/// The maximum number of nodes. Removed nodes count toward the limit because their IDs are never
/// reused.
pub const NODES_MAX: u64 = 4096;
/// The maximum target size of a cluster.
pub const TARGET_VOTERS_MAX: u32 = 15;

/// The maximum length of the reason that a rollout is paused.
pub const PAUSE_REASON_BYTES_MAX: usize = 1024;
/// The maximum number of tokens that a rollout can ignore.
pub const IGNORED_TOKENS_MAX: usize = 32;
/// The maximum length of the name or ID of a token that a rollout ignores.
pub const IGNORED_TOKEN_BYTES_MAX: usize = 256;
/// The number of ended rollouts per entry that cannot be written back.
pub const ENDED_ROLLOUTS_MAX: usize = 100;

/// The default page size.
pub const PAGE_LIMIT_DEFAULT: usize = 100;
/// The maximum page size.
pub const PAGE_LIMIT_MAX: usize = 1000;

/// The default number of versions kept per entry. Can be overridden at cluster bootstrap.
pub const HISTORY_LIMIT_DEFAULT: u64 = 100;
/// The maximum history limit that can be set at cluster bootstrap.
pub const HISTORY_LIMIT_MAX: u64 = 10_000;

/// The maximum number of changes in the change log.
pub const CHANGE_LOG_ENTRIES_MAX: u64 = 100_000;
/// The maximum total size of the version records referenced by the change log.
pub const CHANGE_LOG_BYTES_MAX: u64 = 256 << 20;
/// The maximum number of deleted entries that a namespace keeps in one environment, in addition to those
/// in the change log.
pub const DELETED_ENTRIES_MAX: u64 = 10_000;
/// The maximum total size of those entries, including their old versions.
pub const DELETED_BYTES_MAX: u64 = 32 << 20;
/// The maximum size of the versions that one of those entries keeps.
pub const DELETED_ENTRY_BYTES_MAX: usize = 8 << 20;
/// The soft size limit for a page of changes. A revision is never split across pages.
pub const CHANGES_PAGE_BYTES: usize = 8 << 20;

/// How long idempotency keys are retained, measured in log time.
pub const IDEMPOTENCY_WINDOW_MS: u64 = 600_000;
/// The maximum number of idempotency keys. The oldest key is evicted when the limit is reached.
pub const IDEMPOTENCY_ENTRIES_MAX: u64 = 2_000_000;
/// The maximum number of idempotency keys per requester. The requester's oldest key is evicted when
/// the limit is reached. At 10,000 writes per second this covers 50 seconds, which is longer than
/// clients keep retrying.
pub const IDEMPOTENCY_ENTRIES_PER_REQUESTER_MAX: u64 = 500_000;
/// How far log time can be ahead of the leader's clock before it is considered wrong and reset.
pub const TIME_STEP_BACK_MS: u64 = 60_000;
/// The number of records that a command can evict from each bounded table, in addition to the
/// number it adds.
pub const EVICTIONS_PER_COMMAND_MAX: usize = 64;

/// The maximum number of layers in a read.
pub const LAYERS_MAX: usize = 4;
/// The number of entries that writes can give one environment of a namespace, including inherited
/// entries. The service enforces it, not the state machine.
pub const SERVED_ENTRIES_MAX: usize = 100_000;
/// Like [`SERVED_ENTRIES_MAX`], for the total size of the keys and values.
pub const SERVED_BYTES_MAX: usize = 64 << 20;
/// The maximum number of entries in a resolved namespace. It has room for two transactions that other
/// nodes admit while one node fills the namespace.
pub const RESOLVE_ENTRIES_MAX: usize = SERVED_ENTRIES_MAX + 2 * TXN_OPS_MAX;
/// Like [`RESOLVE_ENTRIES_MAX`], for the total size of the keys and values.
pub const RESOLVE_BYTES_MAX: usize = SERVED_BYTES_MAX + 2 * COMMAND_BYTES_MAX;
/// The maximum total size of the stored entries that a plan compares.
pub const PLAN_BYTES_MAX: usize = 64 << 20;

/// The maximum size of a schema, encoded as compact JSON.
pub const SCHEMA_BYTES_MAX: usize = 64 << 10;
/// The maximum number of schemas.
pub const SCHEMAS_MAX: u64 = 100_000;
/// The maximum number of schemas that a command can reference.
pub const SCHEMAS_CHECKED_MAX: usize = 2 * TXN_OPS_MAX;

/// The maximum size overhead of encrypting a secret.
pub const SEAL_OVERHEAD_BYTES_MAX: usize = 256;
/// The maximum length of a wrapped data key or a master key ID.
pub const WRAPPED_KEY_BYTES_MAX: usize = 512;
/// The maximum number of data keys.
pub const DATA_KEYS_MAX: u64 = 65_536;
/// The maximum number of secrets in an `Operation::Reseal`.
pub const RESEALS_PER_COMMAND_MAX: usize = 64;

/// The maximum number of tokens, including expired tokens that haven't been removed yet.
pub const TOKENS_MAX: u64 = 100_000;
/// The maximum length of a token ID or token prefix.
pub const TOKEN_ID_BYTES_MAX: usize = 64;
/// The maximum length of a token name.
pub const TOKEN_NAME_BYTES_MAX: usize = 128;
/// The maximum length of the certificate name or JWT subject that a token is bound to.
pub const CREDENTIAL_NAME_BYTES_MAX: usize = 256;
/// The maximum number of roles per principal.
pub const PRINCIPAL_ROLES_MAX: usize = 64;
/// The maximum number of custom roles.
pub const ROLES_MAX: u64 = 100_000;
/// The maximum length of a role name.
pub const ROLE_NAME_BYTES_MAX: usize = 64;
/// The maximum number of grants per role.
pub const ROLE_GRANTS_MAX: usize = 32;
/// The maximum number of namespaces in a scope.
pub const SCOPE_NAMESPACES_MAX: usize = 64;
/// The number of token revocations and role changes that the access history keeps.
pub const ACCESS_HISTORY_MAX: usize = 10_000;

/// The maximum number of role bindings.
pub const BINDINGS_MAX: u64 = 10_000;
/// The maximum number of users who have signed in.
pub const USERS_MAX: u64 = 100_000;
/// The maximum number of sessions per user. The oldest session is closed when the limit is reached.
pub const USER_SESSIONS_MAX: usize = 32;
/// The maximum number of groups that are stored for a user.
pub const USER_GROUPS_MAX: usize = 1_000;
/// The maximum length of an issuer URL, a subject or a group name.
pub const CLAIM_BYTES_MAX: usize = 1024;
/// The maximum number of claims that a workload binding requires.
pub const BINDING_CLAIMS_MAX: usize = 4;
/// The maximum length of such a claim's name or value.
pub const BINDING_CLAIM_BYTES_MAX: usize = 256;
/// The maximum length of the reason that a user is blocked.
pub const BLOCK_REASON_BYTES_MAX: usize = 256;

/// The maximum number of bans, including expired bans that are kept to detect repeat offenders.
pub const BANS_MAX: u64 = 10_000;
/// How long an expired ban still counts toward the duration of the next ban.
pub const BAN_MEMORY_MS: u64 = 24 * 3_600_000;
/// The maximum length of a network address.
pub const SOURCE_BYTES_MAX: usize = 64;

/// The maximum length of the request ID in an audit record.
pub const AUDIT_REQUEST_ID_BYTES_MAX: usize = 128;
/// The maximum length of an audit record's detail field.
pub const AUDIT_DETAIL_BYTES_MAX: usize = 1024;
/// The maximum number of targets in an audit record. Further records list the other targets of a
/// larger change. Before format 9, they were left out.
pub const AUDIT_TARGETS_MAX: usize = 128;
/// The maximum number of audit events per command.
pub const AUDIT_EVENTS_PER_COMMAND_MAX: usize = 256;
/// The default audit log retention period (400 days).
pub const AUDIT_AGE_MS_DEFAULT: u64 = 400 * 24 * 3_600_000;
/// The default size limit for the audit log.
pub const AUDIT_BYTES_DEFAULT: u64 = 512 << 20;
/// The minimum configurable size limit for the audit log.
pub const AUDIT_BYTES_MIN: u64 = 1 << 20;
/// The minimum configurable audit log retention period (one hour).
pub const AUDIT_AGE_MS_MIN: u64 = 3_600_000;
/// The maximum number of audit records scanned per page.
pub const AUDIT_SCAN_MAX: usize = 20_000;

/// The maximum number of users that a rollout can name.
pub const ROLLOUT_USERS_MAX: usize = 100;
/// The maximum length of a user ID that a rollout names.
pub const ROLLOUT_USER_BYTES_MAX: usize = 256;

/// The maximum number of custom environments.
pub const CUSTOM_ENVIRONMENTS_MAX: u64 = 100;
/// The maximum length of a custom environment's name.
pub const ENVIRONMENT_BYTES_MAX: usize = 32;

/// The maximum number of enforced approval policies.
pub const APPROVAL_POLICIES_MAX: u64 = 10_000;
/// The maximum number of approvals and checks that one approval policy can require.
pub const APPROVALS_MAX: usize = 16;
/// The maximum length of the reason for bypassing an approval policy.
pub const BYPASS_REASON_BYTES_MAX: usize = 1024;
