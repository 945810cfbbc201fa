//! TLS configuration errors. Each message includes the flag, the file path and a suggested fix.

use std::io;

use super::file::File;

/// An error loading a certificate, private key or CA file.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The file cannot be read.
    #[error("{file}: {source}; check the path and file permissions")]
    Unreadable {
        /// The offending file.
        file: File,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file is too large to be a certificate or key.
    #[error("{file}: file is larger than {max} bytes; check that it is a certificate or key")]
    TooLarge {
        /// The offending file.
        file: File,
        /// The size limit in bytes.
        max: u64,
    },
    /// The file doesn't contain the expected PEM block.
    #[error("{file}: no PEM-encoded {what} found; {hint}")]
    NotPem {
        /// The offending file.
        file: File,
        /// The expected PEM block type.
        what: &'static str,
        /// The suggested fix.
        hint: &'static str,
    },
    /// The file is valid PEM, but its contents are unusable.
    #[error("{file}: {reason}")]
    Unusable {
        /// The offending file.
        file: File,
        /// The cause and a suggested fix.
        reason: String,
    },
    /// The private key doesn't match the certificate.
    #[error(
        "{key}: private key does not match the certificate in {certificate}; specify a matching pair"
    )]
    Mismatch {
        /// The key file.
        key: File,
        /// The certificate file.
        certificate: File,
    },
    /// The peer certificate was not issued for this node.
    #[error(
        "{file}: {found}, but this is node {node_id}; the certificate's subject alternative names must include the DNS \
         name {} or {}, and no other node name",
        super::names::SHARED_PEER_NAME,
        super::names::node_name(*node_id)
    )]
    WrongNode {
        /// The offending file.
        file: File,
        /// This node's ID.
        node_id: u64,
        /// A description of the certificate's actual identity.
        found: String,
    },
}
