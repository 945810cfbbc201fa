//! Builds rustls configurations for client listeners and peer connections.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::audience::{Audience, Test};
use super::error::TlsError;
use super::file::{File, Files};
use super::material::{FileSet, Material};
use super::names::{PeerScope, node_name};
use super::peer_verifier::PeerVerifier;
use super::provider::provider;
use super::reload::{Built, Reloading};

const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";

/// The TLS configuration for a client listener.
pub struct Server {
    config: Arc<ServerConfig>,
}

/// Reloadable TLS for client listeners, supporting HTTP/1.1 and HTTP/2.
pub type ServerTls = Reloading<Server>;

impl Reloading<Server> {
    /// Loads the listener configuration. If `client_ca` is set, client certificates are requested
    /// but optional. An untrusted certificate fails the handshake. A reload is rejected if it would lock
    /// out the `audience`.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn for_clients(
        files: Files,
        client_ca: Option<File>,
        audience: Audience,
    ) -> Result<Arc<Self>, TlsError> {
        let set = FileSet { identity: files, ca: client_ca, audience_ca: audience.ca.clone() };
        let files = set.clone();
        Self::load(set, move |material| {
            let verifier = match (&files.ca, &material.roots) {
                (Some(ca), Some(roots)) => Some(client_verifier(ca, roots, false)?),
                _ => None,
            };
            let config = server(&files, &material, verifier, &[HTTP2, HTTP1])?;
            Ok(Built {
                config: Server { config: Arc::new(config) },
                tests: audience.test(&material),
            })
        })
    }

    /// Returns an acceptor that uses the current certificate.
    #[must_use]
    pub fn acceptor(&self) -> TlsAcceptor {
        self.with(|server| TlsAcceptor::from(Arc::clone(&server.config)))
    }
}

/// The server and client TLS configurations for peer connections.
pub struct Nodes {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

/// Reloadable mutual TLS for peer connections over HTTP/2.
pub type NodeTls = Reloading<Nodes>;

impl Reloading<Nodes> {
    /// Loads the peer configuration. The certificate must be valid for this node, and `ca` is used
    /// to verify all peers.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn for_nodes(node_id: u64, files: Files, ca: File) -> Result<Arc<Self>, TlsError> {
        let set = FileSet { identity: files, ca: Some(ca.clone()), audience_ca: None };
        let files = set.clone();
        Self::load(set, move |material| {
            check_node(&files.identity.certificate, &material, node_id)?;
            let roots = material.roots.clone().unwrap_or_else(|| Arc::new(RootCertStore::empty()));
            let clients = client_verifier(&ca, &roots, true)?;
            let servers = Arc::new(PeerVerifier(server_verifier(&ca, &roots)?));
            let verified = verify_local_certificate(&material, node_id, &*clients, &*servers);
            let chain = verified.map_err(|error| {
                format!("peers using the CAs in {ca} will reject this node's certificate: {error}")
            });
            let server = server(&files, &material, Some(clients), &[HTTP2])?;
            let mut client = ClientConfig::builder_with_provider(provider())
                .with_safe_default_protocol_versions()
                .map_err(|error| unusable(&files.identity.certificate, &error))?
                .dangerous()
                .with_custom_certificate_verifier(servers)
                .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(material.identity)));
            client.alpn_protocols = vec![HTTP2.to_vec()];
            // A resumed session skips certificate verification, and so would hide an expired chain.
            client.resumption = Resumption::disabled();
            let config = Nodes { server: Arc::new(server), client: Arc::new(client) };
            Ok(Built { config, tests: vec![(Test::Chain, chain)] })
        })
    }

    /// Returns an acceptor that uses the current certificates.
    #[must_use]
    pub fn acceptor(&self) -> TlsAcceptor {
        self.with(|nodes| TlsAcceptor::from(Arc::clone(&nodes.server)))
    }

    /// Returns a connector that uses the current certificates.
    #[must_use]
    pub fn connector(&self) -> TlsConnector {
        self.with(|nodes| TlsConnector::from(Arc::clone(&nodes.client)))
    }
}

/// Builds a client configuration that trusts the CAs in `ca`. It has no client certificate, and
/// ALPN is left to the caller.
///
/// # Errors
/// See [`TlsError`].
pub fn outgoing(option: &'static str, ca: &Path) -> Result<ClientConfig, TlsError> {
    let file = File { option, path: ca.to_owned() };
    let roots = file.root_store(&file.read()?)?;
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(&file, &error))?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(config)
}

fn server(
    set: &FileSet,
    material: &Material,
    clients: Option<Arc<dyn ClientCertVerifier>>,
    protocols: &[&[u8]],
) -> Result<ServerConfig, TlsError> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(&set.identity.certificate, &error))?;
    let builder = match clients {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let identity = SingleCertAndKey::from(material.identity.clone());
    let mut config = builder.with_cert_resolver(Arc::new(identity));
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}

fn client_verifier(
    ca: &File,
    roots: &Arc<RootCertStore>,
    required: bool,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider());
    let builder = if required { builder } else { builder.allow_unauthenticated() };
    builder.build().map_err(|error| unusable(ca, &error))
}

fn server_verifier(
    ca: &File,
    roots: &Arc<RootCertStore>,
) -> Result<Arc<WebPkiServerVerifier>, TlsError> {
    WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), provider())
        .build()
        .map_err(|error| unusable(ca, &error))
}

fn unusable(file: &File, error: &dyn std::error::Error) -> TlsError {
    TlsError::Unusable { file: file.clone(), reason: format!("invalid TLS configuration: {error}") }
}

fn check_node(file: &File, material: &Material, node_id: u64) -> Result<(), TlsError> {
    let names = &material.info.names;
    let found = match names.peer_scope() {
        Some(PeerScope::AnyNode) => return Ok(()),
        Some(PeerScope::Node(id)) if id == node_id => return Ok(()),
        Some(PeerScope::Node(id)) => format!("certificate was issued for node {id}"),
        None => format!("certificate was issued for {:?}", names.dns),
    };
    Err(TlsError::WrongNode { file: file.clone(), node_id, found })
}

/// Verifies this node's certificate the way its peers would, if they trust the same CAs.
fn verify_local_certificate(
    material: &Material,
    node_id: u64,
    clients: &dyn ClientCertVerifier,
    servers: &dyn ServerCertVerifier,
) -> Result<(), rustls::Error> {
    let Some((identity, issuers)) = material.identity.cert.split_first() else { return Ok(()) };
    let now = UnixTime::now();
    let as_client = clients.verify_client_cert(identity, issuers, now).map(|_| ());
    let as_server = match ServerName::try_from(node_name(node_id)) {
        Ok(name) => servers.verify_server_cert(identity, issuers, &name, &[], now).map(|_| ()),
        Err(_) => Ok(()),
    };
    as_client.and(as_server)
}
