//! Connection peer information, which listeners attach to each request's extensions.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use http::Extensions;
use llm_config_net::tls::Names;

/// The peer's socket address. Set on every request that arrives through a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerAddress(pub SocketAddr);

impl PeerAddress {
    /// Creates a peer address, converting IPv4-mapped IPv6 addresses to IPv4.
    pub fn new(address: SocketAddr) -> Self {
        Self(SocketAddr::new(address.ip().to_canonical(), address.port()))
    }

    /// Returns the peer's IP address, or the loopback address for in-process requests.
    pub fn ip_of(extensions: &Extensions) -> IpAddr {
        extensions.get::<Self>().map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |peer| peer.0.ip())
    }
}

/// The names in a client certificate that has been verified against `--tls-client-ca`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ClientCertificate(Arc<Names>);

impl ClientCertificate {
    pub fn new(names: Names) -> Self {
        Self(Arc::new(names))
    }

    pub fn names(&self) -> &Names {
        &self.0
    }
}

#[derive(Debug, Clone)]
pub struct Peer {
    pub address: PeerAddress,
    pub certificate: Option<ClientCertificate>,
}

impl Peer {
    pub fn mark<B>(&self, request: &mut http::Request<B>) {
        let extensions = request.extensions_mut();
        extensions.insert(self.address);
        if let Some(certificate) = &self.certificate {
            extensions.insert(certificate.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_addresses_become_ipv4() {
        let address = |text: &str| PeerAddress::new(text.parse().unwrap());
        assert_eq!(address("[::ffff:192.0.2.7]:5"), address("192.0.2.7:5"));
        assert_ne!(address("[::1]:5"), address("127.0.0.1:5"));
    }
}
