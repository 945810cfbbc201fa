//! Tests a certificate the way the other side of a connection would.

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::ParsedCertificate;

use super::file::File;
use super::material::Material;
use super::provider::provider;

/// What a node knows about the clients of its listeners.
#[derive(Debug, Clone, Default)]
pub struct Audience {
    /// The CAs that the clients are expected to trust.
    pub ca: Option<File>,
    /// The host names and IP addresses that the node tells clients to use.
    pub hosts: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Test {
    /// The expected CAs trust the certificate.
    Chain,
    /// The certificate covers this host.
    Name(String),
}

/// The result of each test that could be run. An error says why the certificate failed it.
pub(crate) type Results = Vec<(Test, Result<(), String>)>;

impl Audience {
    pub(crate) fn test(&self, material: &Material) -> Results {
        let mut results = Vec::new();
        let Some((leaf, issuers)) = material.identity.cert.split_first() else { return results };
        let leaf = ParsedCertificate::try_from(leaf);
        if let (Some(ca), Some(roots)) = (&self.ca, &material.audience_roots) {
            let algorithms = provider().signature_verification_algorithms.all;
            let verify = |leaf| {
                verify_server_cert_signed_by_trust_anchor(
                    leaf,
                    roots,
                    issuers,
                    UnixTime::now(),
                    algorithms,
                )
            };
            let result = leaf.as_ref().map_err(Clone::clone).and_then(verify).map_err(|error| {
                format!("clients using the CAs in {ca} will reject this certificate: {error}")
            });
            results.push((Test::Chain, result));
        }
        for host in &self.hosts {
            let Ok(name) = ServerName::try_from(host.as_str()) else { continue };
            let mut result = Ok(());
            if !leaf.as_ref().is_ok_and(|leaf| verify_server_name(leaf, &name).is_ok()) {
                result =
                    Err(format!("certificate doesn't cover {host}, which this node advertises"));
            }
            results.push((Test::Name(host.clone()), result));
        }
        results
    }
}
