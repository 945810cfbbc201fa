//! Cleanup for a store that receives no writes.
//!
//! Every write evicts a few old records and extends the audit index. An idle or full store would
//! never work off a backlog, so the leader proposes [`crate::Operation::Sweep`] until none is left.

use crate::meta::Meta;
use crate::outcome::Outcome;
use crate::overlay::Overlay;
use crate::store::{Reader, StoreError};
use crate::{audit, deleted, limits, requests};

/// The approximate number of records per table that one sweep processes.
const RECORDS: usize = 1024;

/// Returns whether the audit log exceeds its size limit or has blocks that are not indexed.
pub fn has_audit_backlog(meta: &Meta) -> bool {
    let audit = &meta.audit;
    let is_too_large = audit.bytes > audit.max_bytes && audit.start + 1 < audit.next;
    is_too_large || audit::index::next_block(audit).is_some()
}

/// Returns whether some deleted entries are waiting to be purged.
pub fn has_purge_backlog(meta: &Meta) -> bool {
    meta.history.purge_cursor.is_some() || meta.change_log_start < meta.history.purge_before
}

/// Returns whether any stored idempotency key may have expired before `time_ms`.
pub fn has_expired_requests(meta: &Meta, time_ms: u64) -> bool {
    meta.requests > 0
        && meta.requests_since_ms.saturating_add(limits::IDEMPOTENCY_WINDOW_MS) < time_ms
}

pub(crate) fn run<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
) -> Result<Outcome, StoreError> {
    for _ in 0..RECORDS / limits::EVICTIONS_PER_COMMAND_MAX {
        requests::evict_expired(store, meta)?;
    }
    audit::maintain(store, meta, RECORDS as u64)?;
    deleted::continue_purge(store, meta)?;
    Ok(Outcome::Done)
}
