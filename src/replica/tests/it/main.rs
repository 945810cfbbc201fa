//! Integration tests for the public API. They share one binary so that RocksDB is linked only once.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests report failures by panicking")]

mod addresses;
#[path = "../../../net/tests/authority/mod.rs"]
mod authority;
mod backup;
mod child;
mod cluster;
mod failures;
mod histories;
mod maintenance;
mod membership;
mod membership_crash;
mod progress;
mod space;
mod support;
mod tls;
mod writes;
