//! Writes a backup of a running node from a single consistent view.
//!
//! The backup reflects exactly one revision, even under concurrent writes. Only one block of the
//! file is buffered in memory. RocksDB retains all data visible to the view until the backup
//! finishes, so a slow `out` delays reclaiming disk space.

pub(crate) mod receipt;
pub(crate) mod recover;
pub(crate) mod restore;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::ops::ControlFlow;

use llm_config_archive::{ArchiveError, Manifest, Summary, Writer};
use llm_config_domain::store::DOMAIN_FIRST;
use llm_config_domain::{Reader, StoreError, key_ring, query};
use thiserror::Error;

use crate::format::codec::log_id_to_proto;
use crate::storage::snapshot;
use crate::storage::view::View;
use crate::types::SnapshotMeta;

/// An error that occurred while writing a backup.
#[derive(Debug, Error)]
pub enum BackupError {
    /// The node is not part of a cluster yet, so there is nothing to back up.
    #[error("nothing to back up: this node is not part of a bootstrapped cluster yet")]
    NotReady,
    /// Reading the state failed.
    #[error("failed to read state: {0}")]
    Storage(String),
    /// Writing the backup failed. The output is incomplete and is not a valid backup.
    #[error("failed to write backup: {0}")]
    Output(#[source] ArchiveError),
}

impl From<StoreError> for BackupError {
    fn from(error: StoreError) -> Self {
        Self::Storage(error.to_string())
    }
}

/// Builds the backup manifest for `view`.
pub(crate) fn manifest(
    view: &View,
    node_id: u64,
    created_at_ms: u64,
) -> Result<Manifest, BackupError> {
    let storage = |error: &dyn std::fmt::Display| BackupError::Storage(error.to_string());
    let meta = query::meta(view).map_err(|error| storage(&error))?;
    let snapshot_meta: SnapshotMeta =
        snapshot::read_applied(|key| view.get(key).map_err(std::io::Error::other))
            .map_err(|error| storage(&error))?;
    let (Some(cluster_id), Some(position)) = (meta.cluster_id, snapshot_meta.last_log_id) else {
        return Err(BackupError::NotReady);
    };
    Ok(Manifest {
        product_version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_id,
        node_id,
        revision: meta.revision,
        applied_term: log_id_to_proto(&position).term,
        applied_index: position.index,
        created_at_ms,
        history_limit: meta.history_limit,
        voters: voters(&snapshot_meta),
        master_keys: master_keys(view)?.into_iter().collect(),
    })
}

fn master_keys(view: &View) -> Result<BTreeSet<String>, BackupError> {
    Ok(key_ring::data_keys(view)?.iter().map(|key| hex::encode(&key.master_id)).collect())
}

/// Returns the voters at a log position, along with their peer addresses.
pub(crate) fn voters(position: &SnapshotMeta) -> BTreeMap<u64, String> {
    let membership = position.last_membership.membership();
    let address =
        |id: &u64| membership.get_node(id).map_or_else(String::new, |node| node.addr.clone());
    membership.voter_ids().map(|id| (id, address(&id))).collect()
}

/// Writes all records in `view` to `out`. This function blocks.
pub(crate) fn write(
    view: &View,
    node_id: u64,
    created_at_ms: u64,
    compress: bool,
    out: &mut dyn Write,
) -> Result<Summary, BackupError> {
    let start = if compress { Writer::compressed } else { Writer::new };
    let mut writer =
        start(out, &manifest(view, node_id, created_at_ms)?).map_err(BackupError::Output)?;
    let mut output_error = None;
    view.scan_domain(&[DOMAIN_FIRST], &mut |key, value| match writer.pair(key, value) {
        Ok(()) => Ok(ControlFlow::Continue(())),
        Err(error) => {
            output_error = Some(error);
            Ok(ControlFlow::Break(()))
        }
    })?;
    match output_error {
        Some(error) => Err(BackupError::Output(error)),
        None => writer.finish().map_err(BackupError::Output),
    }
}
