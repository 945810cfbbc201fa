//! All limits of the state machine, named with their unit.
//!
//! They decide what a command does, so all nodes must have the same. A changed limit changes the replicated format, and
//! belongs in the release notes.

/// Largest value, in bytes of compact JSON.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Deepest nesting of arrays and objects in a value.
pub const VALUE_DEPTH_MAX: usize = 64;
/// Longest namespace.
pub const NAMESPACE_BYTES_MAX: usize = 256;
/// Longest key.
pub const KEY_BYTES_MAX: usize = 512;
/// Longest idempotency key.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 64;
/// Longest description of an entry.
pub const DESCRIPTION_BYTES_MAX: usize = 4096;
/// Longest comment of a change.
pub const COMMENT_BYTES_MAX: usize = 4096;
/// Most tags on an entry.
pub const TAGS_MAX: usize = 32;
/// Longest tag.
pub const TAG_BYTES_MAX: usize = 128;
/// Longest name of an author.
pub const ACTOR_BYTES_MAX: usize = 256;
/// Most comparisons in a transaction.
pub const TXN_COMPARES_MAX: usize = 10_000;
/// Most operations in each branch of a transaction: a whole file of entries may change together.
pub const TXN_OPS_MAX: usize = 10_000;
/// Most bytes of values in the result of a transaction, whose `get` operations can read many large entries.
pub const TXN_RESULT_BYTES_MAX: usize = 8 << 20;
/// Largest encoded command.
pub const COMMAND_BYTES_MAX: usize = 4 << 20;
/// Longest cluster id, and longest incarnation, address or version of a node.
pub const NODE_TEXT_BYTES_MAX: usize = 512;
/// Most nodes, including removed ones, whose ids are never reused.
pub const NODES_MAX: u64 = 4096;

/// Items on a page if the caller sets no limit.
pub const PAGE_LIMIT_DEFAULT: usize = 100;
/// Most items on a page.
pub const PAGE_LIMIT_MAX: usize = 1000;

/// Versions per entry that history shows, if founding sets no other number.
pub const HISTORY_LIMIT_DEFAULT: u64 = 100;
/// Most versions per entry that founding may set.
pub const HISTORY_LIMIT_MAX: u64 = 10_000;

/// Most changes in the change log, from which watches resume.
pub const CHANGE_LOG_ENTRIES_MAX: u64 = 100_000;
/// Most bytes of version records that the change log keeps in the store.
pub const CHANGE_LOG_BYTES_MAX: u64 = 256 << 20;
/// Bytes of changes after which a page of the change log ends, always with a whole revision.
pub const CHANGES_PAGE_BYTES: usize = 8 << 20;

/// How long an idempotency key is kept, in milliseconds of log time.
pub const IDEMPOTENCY_WINDOW_MS: u64 = 600_000;
/// Most idempotency keys. Above it, the oldest is removed.
pub const IDEMPOTENCY_ENTRIES_MAX: u64 = 2_000_000;
/// Most idempotency keys of one requester, who then loses the oldest one. At 10,000 writes a second these are the last 50
/// seconds, which is longer than clients retry.
pub const IDEMPOTENCY_ENTRIES_PER_REQUESTER_MAX: u64 = 500_000;
/// A leader whose clock is further behind the log time than this, in milliseconds, sets the log time back: it was wrong.
pub const TIME_STEP_BACK_MS: u64 = 60_000;
/// Records that one command may evict from each bounded table, beyond the number that it adds.
pub const EVICTIONS_PER_COMMAND_MAX: usize = 64;

/// Most namespaces that are read as one.
pub const LAYERS_MAX: usize = 4;
/// Most entries in a resolved namespace.
pub const RESOLVE_ENTRIES_MAX: usize = 100_000;
/// Most bytes of keys and values in a resolved namespace.
pub const RESOLVE_BYTES_MAX: usize = 64 << 20;

/// Largest schema, in bytes of compact JSON.
pub const SCHEMA_BYTES_MAX: usize = 64 << 10;
/// Most schemas.
pub const SCHEMAS_MAX: u64 = 10_000;
/// Most schemas that one command may name.
pub const SCHEMAS_CHECKED_MAX: usize = 2 * TXN_OPS_MAX;

/// Most bytes that encryption adds to a secret.
pub const SEAL_OVERHEAD_BYTES_MAX: usize = 256;
/// Longest wrapped data key, and longest id of a master key.
pub const WRAPPED_KEY_BYTES_MAX: usize = 512;
/// Most data keys.
pub const DATA_KEYS_MAX: u64 = 65_536;
/// Most secrets in one `Operation::Reseal`.
pub const RESEALS_PER_COMMAND_MAX: usize = 64;

/// Most tokens. Expired ones are removed to make room.
pub const TOKENS_MAX: u64 = 10_000;
/// Longest token id, and longest stored beginning of a token's text.
pub const TOKEN_ID_BYTES_MAX: usize = 64;
/// Longest name of a token, which is the actor of its requests.
pub const TOKEN_NAME_BYTES_MAX: usize = 128;
/// Longest name that a token is bound to: in a client certificate, or at an issuer.
pub const CREDENTIAL_NAME_BYTES_MAX: usize = 256;
/// Most roles of a principal.
pub const PRINCIPAL_ROLES_MAX: usize = 64;
/// Most roles, without the built-in ones.
pub const ROLES_MAX: u64 = 1_000;
/// Longest name of a role.
pub const ROLE_NAME_BYTES_MAX: usize = 64;
/// Most grants of a role.
pub const ROLE_GRANTS_MAX: usize = 32;
/// Most namespaces in a scope.
pub const SCOPE_NAMESPACES_MAX: usize = 64;

/// Most bans, including ended ones that still make the next ban longer.
pub const BANS_MAX: u64 = 10_000;
/// How long an ended ban makes the next one longer, in milliseconds.
pub const BAN_MEMORY_MS: u64 = 24 * 3_600_000;
/// Longest network address.
pub const SOURCE_BYTES_MAX: usize = 64;

/// Longest request id in an audit record.
pub const AUDIT_REQUEST_ID_BYTES_MAX: usize = 128;
/// Longest detail in an audit record.
pub const AUDIT_DETAIL_BYTES_MAX: usize = 1024;
/// Most entries in an audit record. For a longer transaction it has the first ones and their number.
pub const AUDIT_TARGETS_MAX: usize = 128;
/// Most events in one command.
pub const AUDIT_EVENTS_PER_COMMAND_MAX: usize = 256;
/// How long audit records are kept by default, in milliseconds: 400 days.
pub const AUDIT_AGE_MS_DEFAULT: u64 = 400 * 24 * 3_600_000;
/// Most bytes of audit records by default.
pub const AUDIT_BYTES_DEFAULT: u64 = 512 << 20;
/// Lowest limit for the bytes of audit records.
pub const AUDIT_BYTES_MIN: u64 = 1 << 20;
/// Lowest limit for the age of audit records, in milliseconds: one hour.
pub const AUDIT_AGE_MS_MIN: u64 = 3_600_000;
/// Most records that one page of the audit log scans.
pub const AUDIT_SCAN_MAX: usize = 20_000;
