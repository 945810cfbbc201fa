//! TLS for client listeners and peer connections, and HTTP clients for outbound requests.

pub mod outbound;
pub mod tls;
