//! Rust client for LLM Config Manager. Load your configuration into your own types, keep it up to
//! date automatically, and keep running through outages.
//!
//! ```no_run
//! use llm_config_client::{Client, Environment};
//!
//! #[derive(serde::Deserialize)]
//! struct Settings {
//!     model: String,
//!     temperature: f64,
//! }
//!
//! # async fn example() -> Result<(), llm_config_client::Error> {
//! let client = Client::builder().endpoints(["127.0.0.1:50051", "127.0.0.1:50052"]).build()?;
//! let app = client.namespace("shop/assistant").environment(Environment::Production);
//! let config = app.live::<Settings>().await?;
//!
//! println!("{} at {}", config.get().model, config.get().temperature);
//! # Ok(())
//! # }
//! ```
//!
//! [`Namespace`] provides a typed API. [`Client`] exposes the full API using the protobuf messages
//! in [`v1`]. See `docs/sdks/rust.md` for a guide and `src/client/examples` for runnable examples.
//!
//! | Feature | Guarantee |
//! |---|---|
//! | Writes | Applied at most once. [`Error`] indicates whether a failed write may have been applied |
//! | Reads | With [`Options::session`], never older than the client's previous reads and writes |
//! | Watches | Every change is delivered exactly once and in order, even across reconnects |
//! | Live configs | Keep the last valid values on error. [`Config::status`] reports the cause |
//! | Connections | Either all use TLS or none do |
//!
//! Dropping a write's future does not undo the write.
//!
//! Each call creates a debug-level `tracing` span. Tokens and secrets are never logged.
//! Deserialization warnings include messages from your `Deserialize` implementation, unless secrets
//! are revealed.
#![cfg_attr(not(test), warn(missing_docs))]

mod backup;
mod builder;
mod cache_fallback;
mod changes;
mod client;
mod connect_error;
mod connections;
mod discovery;
mod environment;
mod error;
mod export;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod headers;
mod identity;
mod link;
mod live;
mod members;
mod namespace;
mod nodes;
mod object;
mod options;
mod pages;
mod plans;
mod policies;
mod reads;
mod report;
mod retry;
mod rollouts;
mod schemas;
mod secrets;
mod security;
mod services;
mod strict;
mod tls;
mod token;
mod transaction;
mod value;
mod variables;
mod watch;
mod writes;

pub use backup::Backup;
pub use builder::ClientBuilder;
pub use changes::Decide;
#[doc(hidden)] // for `--propose`
pub use changes::proposal;
pub use client::Client;
pub use environment::Environment;
pub use error::{Error, Rejection, Violation};
pub use export::Export;
#[doc(hidden)] // for `export --follow`
pub use live::Values;
pub use live::{Config, Live, LivePrompt, LiveStatus, Problem, Snapshot, Source, Tenants, Tracked};
pub use llm_config_proto::v1;
pub use llm_config_values::template::{Parts as PromptParts, Problem as PromptProblem, Prompt};
pub use namespace::{Key, Namespace};
pub use options::Options;
pub use pages::{History, List, Pages};
pub use reads::{Get, Resolve, WatchBuilder};
#[doc(hidden)] // for `export --follow`
pub use report::Reporter;
pub use tls::TlsOptions;
pub use token::Token;
pub use transaction::{Compare, Operation, OperationResult, Transaction, TransactionOutcome};
pub use value::{Resolved, Versioned};
pub use watch::Watch;
pub use writes::{Delete, Rollback, Set, Written};
