//! Loads and reloads the node's TLS certificates and exports their metrics. They are loaded before
//! the data directory is opened.

use std::net::SocketAddr;
use std::sync::Arc;

use llm_config_net::tls::{Audience, File, Files, NodeTls, Reloading, ServerTls, TlsError};
use llm_config_service::metrics::{CertificateSample, Metrics};
use llm_config_service::settings::{CertificateFiles, Settings};

use super::Running;

#[derive(Clone)]
pub(super) struct Certificates {
    pub(super) clients: Option<Arc<ServerTls>>,
    pub(super) nodes: Option<Arc<NodeTls>>,
}

impl Certificates {
    /// Loads only the certificate for clients. The peer certificate depends on the node's ID.
    pub(super) fn load_for_clients(settings: &Settings) -> Result<Self, TlsError> {
        let clients = settings.security.tls.as_ref().map(|tls| {
            let ca = tls.client_ca.clone();
            let ca = ca.map(|path| File { option: "--tls-client-ca", path });
            ServerTls::for_clients(
                files(&tls.files, ["--tls-cert", "--tls-key"]),
                ca,
                audience(settings),
            )
        });
        Ok(Self { clients: clients.transpose()?, nodes: None })
    }

    pub(super) fn load(settings: &Settings) -> Result<Self, TlsError> {
        let Self { clients, .. } = Self::load_for_clients(settings)?;
        let nodes = settings.security.raft_tls.as_ref().map(|tls| {
            let files = files(&tls.files, ["--raft-tls-cert", "--raft-tls-key"]);
            let ca = File { option: "--raft-tls-ca", path: tls.ca.clone() };
            NodeTls::for_nodes(settings.node_id, files, ca)
        });
        Ok(Self { clients, nodes: nodes.transpose()? })
    }

    pub(super) fn watch(&self, metrics: &Metrics, running: &Running) {
        if let Some(tls) = &self.clients {
            watch("client", "client-issuer", tls, metrics, running);
        }
        if let Some(tls) = &self.nodes {
            watch("node", "node-issuer", tls, metrics, running);
        }
    }
}

fn watch<T: Send + Sync + 'static>(
    name: &'static str,
    issuer_name: &'static str,
    tls: &Arc<Reloading<T>>,
    metrics: &Metrics,
    running: &Running,
) {
    let source = Arc::clone(tls);
    metrics.certificate_with_lifetime(name, move || {
        let reloads = source.reloads();
        let sample = CertificateSample {
            expires_at_s: source.expires_at_s(),
            reloads: reloads.ok,
            reloads_failed: reloads.failed,
        };
        Some((sample, source.lifetime_s()))
    });
    let source = Arc::clone(tls);
    metrics.certificate_with_lifetime(issuer_name, move || {
        let (expires_at_s, lifetime_s) = source.issuer_expiry_and_lifetime_s()?;
        Some((CertificateSample { expires_at_s, ..CertificateSample::default() }, lifetime_s))
    });
    running.spawn(|closing| Arc::clone(tls).watch(closing.cancelled_owned()));
}

fn audience(settings: &Settings) -> Audience {
    let host = |advertised: &Option<String>, bound: SocketAddr| {
        let host = advertised.as_ref().and_then(|address| address.rsplit_once(':'));
        host.map_or(bound.ip().to_string(), |(host, _)| host.trim_matches(['[', ']']).to_owned())
    };
    Audience {
        ca: settings.security.tls_ca.clone().map(|path| File { option: "--tls-ca", path }),
        hosts: vec![
            host(&settings.advertise_http, settings.http_addr),
            host(&settings.advertise_grpc, settings.grpc_addr),
        ],
    }
}

fn files(files: &CertificateFiles, [certificate, key]: [&'static str; 2]) -> Files {
    Files {
        certificate: File { option: certificate, path: files.certificate.clone() },
        key: File { option: key, path: files.key.clone() },
    }
}
