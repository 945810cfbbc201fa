//! Frees the replicated data that deleting entries doesn't remove: audit records, idempotency keys
//! and purged history. The same commands index the audit records from before format 6.

use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::{Command, Operation, query, sweep};

use crate::cluster::discard::deleted_entries;
use crate::node::Node;
use crate::requests::propose;

const INTERVAL: Duration = Duration::from_secs(1);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const SWEEPS_PER_ROUND_MAX: usize = 100;
/// How long expired idempotency keys accumulate. A full node compacts its database after any
/// command, so the keys are evicted in bulk.
const EVICTION_DELAY_MS: u64 = 30_000;
pub(super) const ACTOR: &str = "system";

/// Runs until dropped.
pub(crate) async fn watch(node: &Arc<Node>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if node.leads() {
            let is_full = node.blocks_writes() || node.full_peer().is_some();
            deleted_entries::enforce_share(node).await;
            sweep_backlog(node, is_full).await;
        }
    }
}

async fn sweep_backlog(node: &Arc<Node>, is_full: bool) {
    let now_ms = node.local.clocks.now_ms();
    let mut cutoff_ms = now_ms.saturating_sub(EVICTION_DELAY_MS);
    for _ in 0..SWEEPS_PER_ROUND_MAX {
        let Ok(meta) = query::meta(&node.local.state.view()) else { return };
        let has_backlog = sweep::has_audit_backlog(&meta)
            || sweep::has_purge_backlog(&meta)
            || (is_full && sweep::has_expired_requests(&meta, cutoff_ms));
        if !has_backlog || !commit(node, Command::new(ACTOR, Operation::Sweep)).await {
            return;
        }
        cutoff_ms = now_ms;
    }
}

/// Returns whether the command was applied successfully.
pub(super) async fn commit(node: &Arc<Node>, command: Command) -> bool {
    let applied = propose::propose(node, &command.into(), Instant::now() + PROPOSE_TIMEOUT).await;
    applied.is_ok_and(|applied| applied.result.is_ok())
}
