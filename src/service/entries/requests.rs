//! Request and response types for reads.

use std::sync::Arc;

use llm_config_domain::Entry;

use crate::request::{PageOptions, ReadOptions, Target};
use crate::secrets::{Plaintext, SecretSelection};

#[derive(Debug, Clone, Default)]
pub struct GetRequest {
    pub target: Target,
    pub read: ReadOptions,
    pub resolve: bool,
    /// The version to read. Defaults to the current version.
    pub version: Option<u64>,
    pub reveal: bool,
    pub secrets: SecretSelection,
}

#[derive(Debug)]
pub struct GetAnswer {
    pub entry: Arc<Entry>,
    /// The plaintext of a secret, if requested.
    pub revealed: Option<Plaintext>,
    pub revision: u64,
}

#[derive(Debug, Clone, Default)]
pub struct NamespacesRequest {
    pub prefix: String,
    pub page: PageOptions,
}

#[derive(Debug, Clone, Default)]
pub struct HistoryRequest {
    pub target: Target,
    pub page: PageOptions,
}

/// A request to compare two versions or two environments. `to` defaults to the current version.
#[derive(Debug, Clone, Default)]
pub struct DiffRequest {
    pub target: Target,
    pub from: Option<u64>,
    pub to: Option<u64>,
    pub environment_from: String,
    pub environment_to: String,
    pub read: ReadOptions,
}

#[derive(Debug, Clone)]
pub struct DiffAnswer {
    pub from: Entry,
    pub to: Entry,
    /// RFC 6902 JSON Patch, as JSON text.
    pub patch: String,
    pub revision: u64,
}

#[derive(Debug, Clone, Default)]
pub struct ResolveRequest {
    pub namespace: String,
    pub environment: String,
    pub reveal: bool,
    pub secrets: SecretSelection,
    pub read: ReadOptions,
    /// The ID of a pending proposal. If set, values are resolved as if the proposal had been
    /// applied.
    pub change: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub struct ExportRequest {
    pub namespace: String,
    pub environment: String,
    pub read: ReadOptions,
}
