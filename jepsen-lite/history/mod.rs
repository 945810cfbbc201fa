//! The history of client operations and their responses, stored as JSON lines in completion order.
//!
//! All timestamps are in nanoseconds and come from the monotonic clock of the single process that
//! runs the clients. A write whose response was lost is indeterminate (`unknown`, or `info` in
//! Jepsen's terms): it can take effect at any later time or never. Reads that get no response
//! aren't recorded.

mod file;
mod security;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
pub use serde_json::Value;

pub use file::{ReadError, Writer, read, read_file, write_file};
pub use security::{
    AuditRecord, BALLAST, Chain, MASK, Member, PERMISSION_DENIED, Permission, Policy, Target,
    UNAUTHENTICATED, request, requester, secret, secret_name, shown, shown_name,
};

/// The version of the file format.
pub const FORMAT: u32 = 1;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct History {
    pub header: Header,
    pub operations: Vec<Operation>,
    /// The faults injected by the nemesis.
    pub faults: Vec<Fault>,
    /// Whether the file has its trailer. A truncated history can't pass.
    pub whole: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    pub format: u32,
    pub workload: String,
    pub seed: u64,
    /// The nodes covered by the final reads.
    pub nodes: Vec<u64>,
    /// The number of versions retained per entry.
    pub history_limit: u64,
    /// Whether the history ends with final reads from every node (operations with `last` set).
    /// Durability and convergence are only checked if it does.
    #[serde(default)]
    pub closing: bool,
    /// Whether the audit log was read at the end of the run. The log is only checked for
    /// completeness if it was.
    #[serde(default)]
    pub audited: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sums: Vec<Sum>,
    /// Whether some operations were omitted, in which case they might explain the remaining ones.
    /// Token and role changes are never omitted.
    #[serde(default)]
    pub partial: bool,
    /// Whether the store might have purged deleted entries. If so, a recreated key starts at a
    /// version above every purged version.
    #[serde(default)]
    pub forgets: bool,
    /// Free-form metadata, such as the commit and the command line.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notes: BTreeMap<String, String>,
}

impl Default for Header {
    fn default() -> Self {
        Self {
            format: FORMAT,
            workload: String::new(),
            seed: 0,
            nodes: Vec::new(),
            history_limit: 100,
            closing: false,
            audited: false,
            sums: Vec::new(),
            partial: false,
            forgets: false,
            notes: BTreeMap::new(),
        }
    }
}

/// A set of numeric entries whose total is preserved by every transaction once any of the entries
/// exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sum {
    pub keys: Vec<String>,
    pub total: i64,
}

/// A single client call and its outcome.
///
/// Keys have the form `namespace/key@environment`. Checkers match on whole keys, key prefixes and
/// the suffix after the last `@` (see [`Scope`]), so no namespace in a run may be a slash-delimited
/// prefix of another.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operation {
    pub id: u64,
    /// The logical client. A process makes one call at a time, and a client switches to a new
    /// process ID after an indeterminate operation.
    pub process: u64,
    /// The session ID. Operations in the same session must observe monotonic revisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    /// The token name, or `None` for the administrator's token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The target node, or 0 if the client picked one.
    pub node: u64,
    pub call: Call,
    /// The invocation time, taken before the first byte is sent.
    pub invoked_ns: u64,
    /// The completion time, taken after the response is received.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_ns: Option<u64>,
    pub outcome: Outcome,
    /// For a write, the revision it created. For a read, the exact revision it was served at, if
    /// known. For a watch without a start revision, the revision after which it starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The response. A failed operation can only have [`Reply::Conflict`] or
    /// [`Reply::Compacted`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "answer")]
    pub reply: Option<Reply>,
    /// The error code of a failed operation, or the reason why the outcome is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether this is a final read, issued after all faults and writes have stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub last: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Ok,
    /// The cluster rejected the operation, so it will never take effect.
    Fail,
    /// The operation is indeterminate. It might have taken effect, or might still do so.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Call {
    /// Reads an entry. Returns [`Reply::Entry`].
    Get {
        key: String,
        read: Read,
        /// The version to read. Defaults to the current version.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        version: Option<u64>,
    },
    /// Writes an entry. Returns [`Reply::Written`], or fails with `VERSION_CONFLICT` and
    /// [`Reply::Conflict`].
    Set {
        key: String,
        value: Value,
        /// The required current version. 0 means that the entry must not exist.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        expected_version: Option<u64>,
        /// Operations that share an idempotency key are attempts of the same request.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        idempotency_key: Option<String>,
    },
    /// Deletes an entry. Returns [`Reply::Written`] or [`Reply::Conflict`], or fails with
    /// `NOT_FOUND` if the entry doesn't exist.
    Delete {
        key: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        expected_version: Option<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        idempotency_key: Option<String>,
    },
    /// Restores an earlier version. Returns [`Reply::Written`] with the restored value.
    Rollback {
        key: String,
        to_version: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        idempotency_key: Option<String>,
    },
    /// Runs a transaction. Returns [`Reply::Txn`].
    Txn {
        compare: Vec<Compare>,
        success: Vec<TxnOp>,
        failure: Vec<TxnOp>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        idempotency_key: Option<String>,
    },
    /// Increments a counter using a read and compare-and-set loop, which is recorded as a single
    /// write. A missing entry counts as 0. Returns [`Reply::Written`] with the new value.
    Increment {
        key: String,
        by: u64,
    },
    /// Lists all entries in a scope at a single revision. Returns [`Reply::Entries`].
    List {
        scope: Scope,
        read: Read,
    },
    /// Resolves a scope that inherits nothing. Returns [`Reply::Values`].
    Resolve {
        scope: Scope,
        read: Read,
    },
    /// Lists the retained versions of an entry. Returns [`Reply::Versions`].
    History {
        key: String,
        read: Read,
    },
    /// Opens or resumes a watch. Returns nothing.
    WatchOpen {
        watch: u64,
        scope: Scope,
        /// The first revision to deliver. If unset, the watch starts with the next change.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        from_revision: Option<u64>,
    },
    /// Receives a batch of watch events. Returns [`Reply::Events`].
    WatchBatch {
        watch: u64,
    },
    /// Waits for the watch to reach revision `up_to`, and fails if it doesn't. Returns nothing.
    WatchEnd {
        watch: u64,
        up_to: u64,
    },
    Policy {
        change: Policy,
    },
    /// Rotates the data keys. Returns nothing.
    RotateKeys,
    /// Reads a node's entire audit log. Returns [`Reply::Audit`].
    Audit {
        read: Read,
    },
    /// Verifies a node's audit log. Returns [`Reply::Chain`].
    VerifyAudit,
    /// Lists the cluster members. Returns [`Reply::Members`].
    Members,
    /// Any other call. Checkers ignore these, and no response is recorded.
    Other {
        name: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Read {
    /// If false, the node serves the read from its local state.
    pub linearizable: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_revision: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_staleness_ms: Option<u64>,
    /// Whether to return secrets in plaintext.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reveal: bool,
}

impl Read {
    pub const LINEARIZABLE: Self =
        Self { linearizable: true, min_revision: None, max_staleness_ms: None, reveal: false };
    pub const CACHED: Self =
        Self { linearizable: false, min_revision: None, max_staleness_ms: None, reveal: false };
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scope {
    /// A key prefix, such as `namespace/`.
    pub prefix: String,
    /// The environment to match, or `None` to match all environments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
}

impl Scope {
    pub fn contains(&self, key: &str) -> bool {
        let environment = || key.rsplit_once('@').map(|(_, environment)| environment);
        key.starts_with(&self.prefix)
            && self.environment.as_deref().is_none_or(|expected| environment() == Some(expected))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Compare {
    pub key: String,
    /// The expected version. 0 means that the entry must not exist.
    pub version: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
pub enum TxnOp {
    Set { key: String, value: Value },
    Delete { key: String },
    Get { key: String },
}

impl TxnOp {
    pub fn key(&self) -> &str {
        match self {
            Self::Set { key, .. } | Self::Delete { key } | Self::Get { key } => key,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Reply {
    Entry {
        entry: Option<Entry>,
    },
    /// A successful write. `value` is only set if the call itself doesn't include the value.
    Written {
        version: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<Value>,
    },
    /// A version conflict. `current_version` is 0 if the entry didn't exist.
    Conflict {
        current_version: u64,
    },
    /// The branch that was executed and the result of each of its steps.
    Txn {
        succeeded: bool,
        results: Vec<TxnResult>,
    },
    /// A list of entries, excluding deleted ones.
    Entries {
        entries: Vec<Keyed>,
    },
    /// The version and value of each resolved key. A resolve doesn't return their revisions.
    Values {
        values: BTreeMap<String, (u64, Value)>,
    },
    /// An entry's versions, newest first and including deletes.
    Versions {
        versions: Vec<Entry>,
    },
    /// All changes in one revision. An empty list is a bookmark, which indicates that all changes
    /// up to the revision have been delivered.
    Events {
        revision: u64,
        events: Vec<Keyed>,
    },
    /// The requested revision was compacted. Watches can start at `oldest_revision` or later.
    Compacted {
        oldest_revision: u64,
    },
    /// Audit records, oldest first.
    Audit {
        records: Vec<AuditRecord>,
    },
    Chain {
        chain: Chain,
    },
    /// The node's view of the current term, leader and members.
    Members {
        term: u64,
        leader: Option<u64>,
        members: Vec<Member>,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    pub version: u64,
    /// The revision that created this version.
    pub revision: u64,
    /// The value, or `None` if this version is a delete.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "some")]
    pub value: Option<Value>,
}

/// Deserializes `null` as `Some(Value::Null)` to distinguish it from a missing field.
fn some<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keyed {
    pub key: String,
    pub entry: Entry,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
pub enum TxnResult {
    Written { version: u64 },
    Got { entry: Option<Entry> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    pub name: String,
    pub nodes: Vec<u64>,
    pub from_ns: u64,
    /// The time the fault was healed, or `None` if it never was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to_ns: Option<u64>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

pub const VERSION_CONFLICT: &str = "VERSION_CONFLICT";
pub const REVISION_COMPACTED: &str = "REVISION_COMPACTED";
pub const NOT_FOUND: &str = "NOT_FOUND";

impl Call {
    pub fn get(key: impl Into<String>, read: Read) -> Self {
        Self::Get { key: key.into(), read, version: None }
    }

    pub fn set(key: impl Into<String>, value: Value) -> Self {
        Self::Set { key: key.into(), value, expected_version: None, idempotency_key: None }
    }

    pub fn delete(key: impl Into<String>) -> Self {
        Self::Delete { key: key.into(), expected_version: None, idempotency_key: None }
    }

    /// Returns true if the call can modify an entry, regardless of its outcome.
    pub fn is_write(&self) -> bool {
        matches!(
            self,
            Self::Set { .. }
                | Self::Delete { .. }
                | Self::Rollback { .. }
                | Self::Txn { .. }
                | Self::Increment { .. }
        )
    }

    /// Returns true if the call can modify any cluster state.
    pub fn changes(&self) -> bool {
        self.is_write() || matches!(self, Self::Policy { .. } | Self::RotateKeys)
    }

    /// Returns the permission that the call requires. A reveal also requires `read`.
    pub fn needs(&self) -> Option<Permission> {
        match self {
            Self::Get { read, .. } if read.reveal => Some(Permission::Reveal),
            Self::Get { .. } | Self::List { .. } | Self::Resolve { .. } | Self::History { .. } => {
                Some(Permission::Read)
            }
            Self::Set { .. } => Some(Permission::Write),
            Self::Delete { .. } => Some(Permission::Delete),
            Self::Rollback { .. } => Some(Permission::Rollback),
            _ => None,
        }
    }

    pub fn read(&self) -> Option<Read> {
        match self {
            Self::Get { read, .. }
            | Self::List { read, .. }
            | Self::Resolve { read, .. }
            | Self::History { read, .. } => Some(*read),
            _ => None,
        }
    }

    pub fn idempotency_key(&self) -> Option<&str> {
        match self {
            Self::Set { idempotency_key, .. }
            | Self::Delete { idempotency_key, .. }
            | Self::Rollback { idempotency_key, .. }
            | Self::Txn { idempotency_key, .. } => idempotency_key.as_deref(),
            _ => None,
        }
    }

    pub fn keys(&self) -> BTreeSet<&str> {
        match self {
            Self::Get { key, .. }
            | Self::Set { key, .. }
            | Self::Delete { key, .. }
            | Self::Rollback { key, .. }
            | Self::Increment { key, .. }
            | Self::History { key, .. } => BTreeSet::from([key.as_str()]),
            Self::Txn { compare, success, failure, .. } => compare
                .iter()
                .map(|compare| compare.key.as_str())
                .chain(success.iter().chain(failure).map(TxnOp::key))
                .collect(),
            _ => BTreeSet::new(),
        }
    }

    pub fn kind(&self) -> &'static str {
        match self {
            Self::Get { .. } => "get",
            Self::Set { .. } => "set",
            Self::Delete { .. } => "delete",
            Self::Rollback { .. } => "rollback",
            Self::Txn { .. } => "txn",
            Self::Increment { .. } => "increment",
            Self::List { .. } => "list",
            Self::Resolve { .. } => "resolve",
            Self::History { .. } => "history",
            Self::WatchOpen { .. } => "watch_open",
            Self::WatchBatch { .. } => "watch_batch",
            Self::WatchEnd { .. } => "watch_end",
            Self::Policy { .. } => "policy",
            Self::RotateKeys => "rotate_keys",
            Self::Audit { .. } => "audit",
            Self::VerifyAudit => "verify_audit",
            Self::Members => "members",
            Self::Other { .. } => "other",
        }
    }
}

impl Operation {
    /// Checks that the record is well formed: the response must match the call, and the completion
    /// must not precede the invocation.
    pub fn validate(&self) -> Result<(), String> {
        let is_failure_response =
            matches!(self.reply, None | Some(Reply::Conflict { .. } | Reply::Compacted { .. }));
        let reason = match self.outcome {
            _ if self.completed_ns.is_some_and(|completed| completed < self.invoked_ns) => {
                "`completed_ns` is before `invoked_ns`"
            }
            Outcome::Ok if self.completed_ns.is_none() => "ok operation is missing `completed_ns`",
            Outcome::Ok => return self.validate_response(),
            Outcome::Fail if self.error.is_none() => "failed operation is missing `error`",
            Outcome::Fail if !is_failure_response => "failed operation has a success response",
            Outcome::Unknown if !self.call.changes() => {
                "read-only operations with an unknown outcome must be omitted"
            }
            Outcome::Unknown if self.reply.is_some() => {
                "indeterminate operation must not have a response"
            }
            Outcome::Fail | Outcome::Unknown => return Ok(()),
        };
        Err(reason.to_owned())
    }

    /// Returns true if the operation modified an entry or might have.
    pub fn writes(&self) -> bool {
        match (&self.call, &self.reply) {
            (Call::Txn { success, failure, .. }, Some(Reply::Txn { succeeded, .. })) => {
                let branch = if *succeeded { success } else { failure };
                branch.iter().any(|op| !matches!(op, TxnOp::Get { .. }))
            }
            (call, _) => call.is_write(),
        }
    }

    /// Returns true if the operation failed authentication or authorization.
    pub fn is_denied(&self) -> bool {
        self.outcome == Outcome::Fail
            && matches!(self.error.as_deref(), Some(PERMISSION_DENIED | UNAUTHENTICATED))
    }

    fn validate_response(&self) -> Result<(), String> {
        let is_match = match (&self.call, &self.reply) {
            (Call::Get { .. }, Some(Reply::Entry { .. }))
            | (Call::Set { .. } | Call::Delete { .. }, Some(Reply::Written { .. }))
            | (
                Call::Rollback { .. } | Call::Increment { .. },
                Some(Reply::Written { value: Some(_), .. }),
            )
            | (Call::List { .. }, Some(Reply::Entries { .. }))
            | (Call::Resolve { .. }, Some(Reply::Values { .. }))
            | (Call::History { .. }, Some(Reply::Versions { .. }))
            | (Call::WatchBatch { .. }, Some(Reply::Events { .. }))
            | (Call::Audit { .. }, Some(Reply::Audit { .. }))
            | (Call::VerifyAudit, Some(Reply::Chain { .. }))
            | (Call::Members, Some(Reply::Members { .. }))
            | (
                Call::WatchOpen { .. }
                | Call::WatchEnd { .. }
                | Call::Policy { .. }
                | Call::RotateKeys
                | Call::Other { .. },
                None,
            ) => true,
            (Call::Txn { success, failure, .. }, Some(Reply::Txn { succeeded, results })) => {
                let branch = if *succeeded { success } else { failure };
                let is_match = |(op, result): (&TxnOp, &TxnResult)| {
                    matches!(op, TxnOp::Get { .. }) == matches!(result, TxnResult::Got { .. })
                };
                branch.len() == results.len() && branch.iter().zip(results).all(is_match)
            }
            _ => false,
        };
        if !is_match {
            return Err(format!("response type does not match the {} call", self.call.kind()));
        }
        if self.writes() && self.revision.is_none() {
            return Err("successful write is missing `revision`".to_owned());
        }
        Ok(())
    }
}
