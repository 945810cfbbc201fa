//! The node process: binds listeners, starts the replica, the service, the APIs and the console, and stops them in order.
//!
//! This library is internal. Only the server binary and its tests use it.

pub mod bootstrap;
pub mod dev;
pub mod kubernetes;
pub mod logging;
pub mod node;
mod node_client;
pub mod offline;
pub mod prepare;
mod survey;
