//! Keeps deleted entries within their share of the quota.
//!
//! Each namespace has its own limits, but short-lived namespaces have no limit on their number. Waiting
//! until they fill the store would interrupt writes.

use std::sync::Arc;

use llm_config_domain::sweep::has_purge_backlog;
use llm_config_domain::{Discard, Operation, purges_that_free, query};

use super::commit_audited;
use super::quotas::voter_quotas;
use crate::node::Node;
use crate::platform;

/// Deleted entries can use `1 / QUOTA_DIVISOR` of the quota.
const QUOTA_DIVISOR: u64 = 4;
/// A purge frees this fraction of the share in addition, so that the next one isn't due immediately.
const MARGIN_DIVISOR: u64 = 8;

/// Purges deleted entries if they exceed their share of every voter's quota. Only the leader calls this.
pub(in crate::cluster) async fn enforce_share(node: &Arc<Node>) {
    let Ok(meta) = query::meta(&node.local.state.view()) else { return };
    let deleted_bytes = meta.history.deleted_bytes;
    if has_purge_backlog(&meta) || excess(deleted_bytes, node.space.stats().quota_bytes) == 0 {
        return;
    }
    let Some(quotas) = voter_quotas(node).await else { return };
    let excesses = quotas.into_iter().map(|(quota_bytes, _)| excess(deleted_bytes, quota_bytes));
    let bytes = excesses.min().unwrap_or_default();
    if bytes == 0 {
        return;
    }
    let purges =
        match platform::block_in_place(|| purges_that_free(&node.local.state.view(), bytes)) {
            Ok(purges) => purges,
            Err(error) => {
                tracing::warn!(reason = %error, "failed to measure the deleted entries");
                return;
            }
        };
    tracing::info!(bytes, "deleted entries use over a quarter of the quota, purging the largest");
    for discard in (Discard { revision: meta.oldest_revision, purges }).into_commands() {
        if !commit_audited(node, Operation::Discard(discard)).await {
            return;
        }
    }
}

/// Returns the number of bytes to purge. A quota of 0 is unlimited.
fn excess(deleted_bytes: u64, quota_bytes: u64) -> u64 {
    let share = quota_bytes / QUOTA_DIVISOR;
    if quota_bytes == 0 || deleted_bytes <= share {
        return 0;
    }
    deleted_bytes - share + share / MARGIN_DIVISOR
}
