//! Integration tests for the state machine's public API.
#![expect(clippy::unwrap_used, reason = "tests are expected to panic on failure")]

mod access_growth;
mod access_history;
mod access_index;
mod approvals;
mod audit_index;
mod audit_targets;
mod backups;
mod deleted;
mod identity;
mod membership;
mod properties;
mod replay;
mod restore;
mod rollouts;
mod scripts;
mod security;
mod unchanged;
mod withdrawals;
