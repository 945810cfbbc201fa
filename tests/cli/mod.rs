//! Tests that run `llm-config` against real nodes and check its output, exit code and writes.

mod backups;
mod commands;
mod consistency;
mod contexts;
mod documents;
mod edit;
mod errors;
mod file_sync;
mod files;
mod harness;
mod hints;
mod identity;
mod inherited_secrets;
mod inspect;
mod mcp;
mod ops;
mod plans;
mod policies;
mod prometheus;
mod proxy;
mod rollouts;
mod round_trips;
mod set;
mod wait;
mod workflows;
mod write_paths;
