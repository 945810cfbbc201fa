//! Integration tests for the state machine's public API.
#![expect(clippy::unwrap_used, reason = "tests are expected to panic on failure")]

mod approvals;
mod identity;
mod properties;
mod rollouts;
mod scripts;
mod security;
