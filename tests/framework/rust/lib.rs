//! Launches real `llm-config-manager` processes for tests and benchmarks.
//!
//! [`Cluster::started`] returns a cluster that is ready for requests. To change a node's options
//! first, call [`Cluster::new`], set the fields of each [`Node`], and call [`Cluster::serve`].
//! Each node has its own loopback address, so tests can run in parallel.
#![allow(clippy::unwrap_used, reason = "tests are expected to panic on failure")]

mod address;
mod assert;
mod binaries;
mod clock;
mod cluster;
mod http;
mod node;
mod process;
mod requests;

pub use address::{Ports, free_port, own_ip, refused};
pub use assert::{assert_contains, has, wait_for, wait_until};
pub use binaries::{ROOT, cli_path, example_path, server_path};
pub use clock::Clock;
pub use cluster::Cluster;
pub use http::{Reply, http, http_with, http_within};
pub use node::{Node, write_master_key};
pub use process::{Process, cli, command, finish, run, server, signal, succeed};
