//! TLS configuration, automatic certificate reloading and certificate identities.
//!
//! Use [`ServerTls`] for client listeners and [`NodeTls`] for peer connections. This module doesn't
//! open connections or make authorization decisions. The crypto provider is always passed
//! explicitly, so the process-wide default is never set or used.

mod audience;
#[cfg(test)]
#[path = "../tests/authority/mod.rs"]
mod authority;
mod config;
mod error;
mod file;
mod handshake;
mod material;
mod names;
mod peer_verifier;
mod provider;
mod reload;
mod signing_ca;
#[cfg(test)]
mod testing;

pub use audience::Audience;
pub use config::{NodeTls, Nodes, Server, ServerTls, outgoing};
pub use error::TlsError;
pub use file::{File, Files};
pub use handshake::{Failures, describe_handshake_error};
pub use names::{Names, PeerScope, SHARED_PEER_NAME, node_name};
pub use provider::provider;
pub use reload::{Reloading, Reloads};
pub use rustls::pki_types;
pub use signing_ca::SigningCa;
pub use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
