//! Discards history as a last resort, when the size of the store blocks writes.
//!
//! Watches resume from the change log, and undos rely on deleted entries, so they are only discarded
//! early if that makes a full voter writable again. The full voter proposes the command itself,
//! because only it knows that its local cleanup is finished, and how much space it still needs.
//! Several voters can do so concurrently: the command has absolute revisions, so the cluster loses
//! no more than the fullest voter needs.

mod audit_log;
pub(super) mod deleted_entries;
mod quotas;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::sweep::{has_audit_backlog, has_purge_backlog};
use llm_config_domain::{
    Command, Compact, Meta, Operation, Origin, StoreError, discard_that_frees, query,
};

use crate::cluster::sweep::{ACTOR, commit};
use crate::node::Node;
use crate::platform;
use crate::requests::read;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Disk usage varies by about this much because of logs and metadata files.
const NOISE_BYTES: u64 = 64 << 10;
/// Maximum number of compaction commands per round. Each command deletes a bounded number of
/// records.
const COMPACT_COMMANDS_MAX: usize = 2_000;

/// The state of a full node after one cleanup.
struct Observation {
    shortfall_bytes: u64,
    change_log_start: u64,
    deleted_bytes: u64,
    audit_max_bytes: u64,
}

impl Observation {
    /// Returns whether another cleanup would be futile: the last one gained nothing, and no history
    /// was discarded while it ran.
    fn confirms(&self, previous: &Self) -> bool {
        self.shortfall_bytes.saturating_add(NOISE_BYTES) > previous.shortfall_bytes
            && self.change_log_start == previous.change_log_start
            && self.deleted_bytes == previous.deleted_bytes
            && self.audit_max_bytes == previous.audit_max_bytes
    }
}

#[derive(Default)]
pub(super) struct Discard {
    /// Whether the node has had space at any time since it started.
    had_space: bool,
    previous: Option<Observation>,
    /// The number of consecutive compactions that freed too little.
    attempts: u32,
}

impl Discard {
    /// Records that the node is not full.
    pub(super) fn record_space(&mut self) {
        *self = Self { had_space: true, ..Self::default() };
    }

    /// Discards the oldest history if two consecutive cleanups left the node equally full.
    pub(super) async fn after_cleanup(&mut self, node: &Arc<Node>) {
        let previous = self.previous.take();
        let Some(current) = observe(node).await else { return };
        if previous.is_some_and(|previous| current.confirms(&previous)) {
            self.free(node, current.shortfall_bytes).await;
        }
        self.previous = Some(current);
    }

    async fn free(&mut self, node: &Arc<Node>, shortfall_bytes: u64) {
        // Compressed records free less than their size, so each further attempt doubles the estimate.
        let factor = 2_u64.saturating_pow(self.attempts);
        let bytes = shortfall_bytes.saturating_add(NOISE_BYTES).saturating_mul(factor);
        match platform::block_in_place(|| plan(node, bytes)) {
            Ok(Some((revision, operations))) => {
                for operation in operations {
                    if !commit_audited(node, operation).await {
                        return;
                    }
                }
                tracing::warn!(
                    revision,
                    shortfall_bytes,
                    "storage is full, discarding the changes before this revision; to keep more \
                    history, raise --storage-quota or enlarge the disk"
                );
                self.attempts += 1;
                finish_compaction(node).await;
            }
            // The rest of the log may still cover the shortfall itself.
            Ok(None) if self.attempts > 0 => self.attempts = 0,
            Ok(None) => audit_log::shrink(node, self.had_space).await,
            Err(error) => tracing::warn!(reason = %error, "failed to measure the change log"),
        }
    }
}

/// Returns the new start of the change log and the commands that free `bytes`, if there are any.
fn plan(node: &Node, bytes: u64) -> Result<Option<(u64, Vec<Operation>)>, StoreError> {
    let view = node.local.state.view();
    let Some(discard) = discard_that_frees(&view, bytes)? else { return Ok(None) };
    let revision = discard.revision;
    Ok(Some((revision, discard.into_commands().into_iter().map(Operation::Discard).collect())))
}

/// Returns `None` if discarding history can't help, or if space is about to be freed anyway.
async fn observe(node: &Arc<Node>) -> Option<Observation> {
    if !is_store_too_large(node) {
        return None;
    }
    // A running backup keeps deleted records and replaced files on disk.
    if node.local.state.current().has_long_lived_view() {
        return None;
    }
    let shortfall_bytes = node.space.shortfall_bytes();
    // A node that lags behind may not have applied the deletes that free its space.
    if read::linearizable(node, Instant::now() + CATCH_UP_TIMEOUT).await.is_err() {
        return None;
    }
    let meta = query::meta(&node.local.state.view()).ok()?;
    if is_compacting(&meta) {
        finish_compaction(node).await;
        return None;
    }
    if has_audit_backlog(&meta) {
        return None;
    }
    Some(Observation {
        shortfall_bytes,
        change_log_start: meta.change_log_start,
        deleted_bytes: meta.history.deleted_bytes,
        audit_max_bytes: meta.audit.max_bytes,
    })
}

/// Returns whether this node blocks the cluster's writes, and a smaller store would change that.
fn is_store_too_large(node: &Node) -> bool {
    let voters = node.voters();
    let own_id = node.local.node_id();
    if !voters.contains(own_id) || node.full().is_none() {
        return false;
    }
    if !node.space.is_disk_full() {
        return !quotas::can_continue_without_this_node(node);
    }
    // An absent voter doesn't count as full. When it returns, this node pauses and writes continue.
    let full_nodes = node.space.full_peers().into_iter().chain([own_id]);
    let full_disks: BTreeSet<u64> = full_nodes.filter(|id| node.is_disk_full(*id)).collect();
    if !voters.needs_any_of(&full_disks) {
        return false;
    }
    // If even an empty store wouldn't fit, other files have filled the disk.
    let measurement = node.space.measured();
    node.space.shortfall_bytes() < measurement.used_bytes.saturating_sub(measurement.log_bytes)
}

fn is_compacting(meta: &Meta) -> bool {
    meta.change_log_start < meta.oldest_revision || has_purge_backlog(meta)
}

/// Removes the records below the compaction floor. Writes normally do that, but they are blocked.
async fn finish_compaction(node: &Arc<Node>) {
    for _ in 0..COMPACT_COMMANDS_MAX {
        let Ok(meta) = query::meta(&node.local.state.view()) else { return };
        if !is_compacting(&meta) {
            return;
        }
        // A higher revision would also purge the deleted entries of every namespace.
        let operation = Operation::Compact(Compact { revision: 0 });
        if !commit(node, Command::new(ACTOR, operation)).await {
            return;
        }
    }
}

async fn commit_audited(node: &Arc<Node>, operation: Operation) -> bool {
    // Only commands with an origin are audited.
    let origin = Origin { node: node.local.node_id(), ..Origin::default() };
    commit(node, Command::new(ACTOR, operation).from_origin(origin)).await
}
