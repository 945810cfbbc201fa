//! Connections, for the listeners of clients and for the traffic between nodes: TLS, and an executor for HTTP/2.

mod connection_tasks;
mod repoll;
pub mod tls;
mod when_woken;

pub use connection_tasks::{ConnectionExecutor, ConnectionTasks};
pub use when_woken::when_woken;
