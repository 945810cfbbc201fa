//! The deterministic state machine that is replicated on every node.
//!
//! [`apply()`] executes a [`Command`] with the timestamp assigned by the leader and returns the
//! result and any changes. [`query`] provides reads. Both work with any [`Reader`], which is
//! RocksDB in production and an in-memory map in tests. Limits are defined in `limits`, the storage
//! layout in `keys` and `record`, and the encoding of commands and results in `wire`.
//!
//! This crate does not use I/O, clocks, randomness, threads or hash maps (see `clippy.toml`), and
//! contains no metrics or encryption. The server authenticates callers, and `access` authorizes
//! them.
#![forbid(unsafe_code)]
#![deny(missing_docs, clippy::unwrap_used, clippy::expect_used)]

pub mod access;
pub mod access_history;
pub mod access_index;
pub mod app_access;
pub mod apply;
pub mod approvals;
pub mod audit;
pub mod backups;
pub mod bans;
mod basis;
mod change_log;
mod checked;
pub mod command;
mod deleted;
pub mod details;
mod diff;
pub mod effects;
pub mod entry;
mod environment;
pub mod environments;
pub mod erasure;
pub mod event;
mod feature;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod identity;
pub mod key_ring;
mod keys;
mod layers;
pub mod limits;
mod membership;
mod meta;
pub mod names;
mod numbering;
mod omitted;
pub mod outcome;
pub mod overlay;
pub mod policy;
pub mod query;
mod recent;
mod record;
mod replay;
mod requests;
pub mod restore;
mod reveal;
pub mod rollouts;
mod rotation;
pub mod schemas;
pub mod sealed;
pub mod search;
mod step;
pub mod store;
pub mod sweep;
pub mod tenants;
pub mod unchanged;
mod usage;
mod validate;
pub mod value;
mod wire;
mod writer;

pub use access::{Action, Credential, Grant, Need, Permissions, Role, Scope, Token};
pub use apply::{Batch, apply, should_cache};
pub use approvals::{ApprovalPolicy, Approvals, Clearance, PolicyScope, Review, SetPolicy};
pub use audit::AuditQuery;
pub use basis::Basis;
pub use checked::CheckedCommand;
pub use command::{
    AddNode, AuditRetention, Authorization, Ban, BanOrder, BootstrapCluster, CheckedSchema,
    Command, Compact, Compare, DecodeError, Delete, DeleteSchema, DropDataKey, Node, Operation,
    Origin, PutSchema, RemoveNode, RemovedNode, RequestId, Reseal, Rollback, Schema, Set, Txn,
    TxnOp, UNREACHABLE_VERSION,
};
pub use deleted::{Discard, Purge, discard_that_frees, purges_that_free};
pub use details::Details;
pub use diff::diff;
pub use entry::{Change, ChangeKind, Entry, ValueOrigin};
pub use environment::LookupOrder;
pub use environments::PerEnvironment;
pub use event::{AuditEvent, AuditKind, AuditRecord, AuditTarget};
pub use feature::BASE_FORMAT;
pub use layers::Layers;
pub use membership::{IntendedMembership, UpdateMembership};
pub use meta::{HistoryMeta, Meta};
pub use names::{Address, Environment, InvalidArgument, Key, Namespace};
pub use numbering::Numbering;
pub use outcome::{Applied, Outcome, Rejection, TxnResult};
pub use overlay::Overlay;
pub use query::{
    KeyFilter, ListQuery, MASK, NamespaceSummary, Page, QueryError, Resolved, ResolvedValue,
    RevisionChanges,
};
pub use record::{RECORD_FORMAT, check_format};
pub use requests::applied_at;
pub use rollouts::{Lifecycle, Transition};
pub use sealed::{DataKey, KeyRotation, ResealedVersion, Sealed, Value};
pub use step::{APPROVAL_POLICY_KEY, Step};
pub use store::{MemoryStore, Order, Reader, StateDigest, StoreError, Visit, Writes, digest};
pub use usage::UsageScan;
pub use value::{JsonValue, ValueError};
pub use wire::COMMAND_FORMAT;
