//! Lowers the audit log's size limit, whose default can exceed a small quota.
//!
//! Deleted records are unrecoverable, so the limit stays unchanged whenever the cause might be a
//! wrong setting:
//!
//! - Another voter has a larger quota than the full voters.
//! - The store still has entries, and this node has been full ever since it started.
//! - The store still has entries, and the limit is not the default.

use std::sync::Arc;

use llm_config_domain::{AuditRetention, Meta, Operation, limits, query};

use super::commit_audited;
use super::quotas::voter_quotas;
use crate::node::Node;

/// The audit log is shrunk to `1 / QUOTA_DIVISOR` of the quota.
const QUOTA_DIVISOR: u64 = 4;

pub(super) async fn shrink(node: &Arc<Node>, had_space: bool) {
    let Some(quota_bytes) = exhausted_quota(node).await else { return };
    let Ok(meta) = query::meta(&node.local.state.view()) else { return };
    let Ok(first) = query::namespaces(&node.local.state.view(), "", None, 1) else { return };
    let is_empty = first.items.is_empty();
    let Some(max_bytes) = reduced_limit(&meta, quota_bytes, had_space, is_empty) else { return };
    let retention = AuditRetention { max_age_ms: meta.audit.max_age_ms, max_bytes };
    if commit_audited(node, Operation::SetAuditRetention(retention)).await {
        tracing::warn!(
            quota_bytes,
            max_bytes,
            "storage quota reached, deleting the oldest audit records; to keep more, raise \
            --storage-quota and then `llm-config audit retention --max-bytes`"
        );
    }
}

/// Returns the audit log's new size limit, or `None` to keep the current limit.
fn reduced_limit(meta: &Meta, quota_bytes: u64, had_space: bool, is_empty: bool) -> Option<u64> {
    let max_bytes = (quota_bytes / QUOTA_DIVISOR).max(limits::AUDIT_BYTES_MIN);
    let is_default = meta.audit.max_bytes == limits::AUDIT_BYTES_DEFAULT;
    let frees_space = meta.audit.bytes.min(meta.audit.max_bytes) > max_bytes;
    (frees_space && (is_empty || (had_space && is_default))).then_some(max_bytes)
}

/// Returns the largest quota among the voters, if a voter has reached that quota. A majority of the
/// voters must respond.
async fn exhausted_quota(node: &Node) -> Option<u64> {
    largest_if_full(voter_quotas(node).await?)
}

fn largest_if_full(quotas: impl IntoIterator<Item = (u64, bool)>) -> Option<u64> {
    // A quota of 0 is unlimited.
    let largest = quotas.into_iter().max_by_key(|&(bytes, is_full)| (bytes == 0, bytes, is_full));
    largest.and_then(|(bytes, is_full)| is_full.then_some(bytes))
}

#[cfg(test)]
mod tests {
    use llm_config_domain::MemoryStore;

    use super::*;

    #[test]
    fn ignores_voter_with_smaller_quota() {
        assert_eq!(largest_if_full([(64, true), (64, false)]), Some(64));
        assert_eq!(largest_if_full([(64, true), (8192, false)]), None);
        assert_eq!(largest_if_full([(64, true), (0, false)]), None);
        assert_eq!(largest_if_full([(64, false)]), None, "the disk is full, not the quota");
    }

    #[test]
    fn keeps_audit_records_if_the_quota_might_be_wrong() {
        let mut meta = query::meta(&MemoryStore::default()).unwrap();
        (meta.audit.bytes, meta.active[0]) = (60 << 20, 1);
        assert_eq!(reduced_limit(&meta, 64 << 20, true, meta.active == [0; 5]), Some(16 << 20));
        assert_eq!(
            reduced_limit(&meta, 1 << 30, true, meta.active == [0; 5]),
            None,
            "the audit log is small"
        );
        assert_eq!(
            reduced_limit(&meta, 64 << 20, false, meta.active == [0; 5]),
            None,
            "the node was full at startup"
        );
        meta.audit.max_bytes = 1 << 30;
        assert_eq!(
            reduced_limit(&meta, 64 << 20, true, meta.active == [0; 5]),
            None,
            "an operator set the limit"
        );
        meta.active[0] = 0;
        assert_eq!(reduced_limit(&meta, 64 << 20, false, meta.active == [0; 5]), Some(16 << 20));
    }
}
