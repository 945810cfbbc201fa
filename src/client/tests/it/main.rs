//! SDK integration tests against fake nodes. They share one binary to save link time.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "tests should panic on unexpected errors"
)]

#[path = "../../../net/tests/authority/mod.rs"]
mod authority;
mod cache_file;
mod calls;
mod cases;
mod connect_errors;
mod fake;
mod fallback;
mod lagging_start;
mod live;
mod members;
mod network;
mod prompts;
mod recorded_caches;
mod reports;
mod runtimes;
mod strict;
mod support;
mod tls;
mod token;
mod track;
mod typed;
mod watch;
