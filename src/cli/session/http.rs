//! An HTTP/1.1 client for Prometheus, Alertmanager and the node health and metrics endpoints. The
//! SDK only supports HTTP/2.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_rustls::{ConfigBuilderExt as _, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use tonic::codegen::http::Uri;

use llm_config_client::TlsOptions;
use llm_config_values::scheme::explain_http_error;

use crate::error::Usage;

/// A server URL with an optional base path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address(String);

impl Address {
    /// Parses a URL. `option` is the flag name to use in error messages.
    pub(crate) fn parse(option: &str, text: &str) -> Result<Self, Usage> {
        let invalid = |reason: &str| {
            Err(Usage(format!("{option}: {text:?} {reason}; expected http(s)://HOST:PORT")))
        };
        let full = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
        let Ok(uri) = full.parse::<Uri>() else { return invalid("is not a valid URL") };
        if !matches!(uri.scheme_str(), Some("http" | "https")) {
            return invalid("has an unsupported scheme");
        }
        let Some(authority) = uri.authority() else { return invalid("is missing a host") };
        if authority.host().is_empty() {
            return invalid("is missing a host");
        }
        if authority.as_str().contains('@') {
            return Err(Usage(format!("{option}: the URL must not contain credentials")));
        }
        if uri.query().is_some() || full.contains('#') {
            return invalid("contains a query or fragment");
        }
        Ok(Self(full.trim_end_matches('/').to_owned()))
    }

    pub(crate) fn encrypted(&self) -> bool {
        self.0.starts_with("https://")
    }

    pub(crate) fn below(&self, path: &str) -> String {
        format!("{}{path}", self.0)
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

#[derive(Debug)]
pub(crate) struct Http {
    client: Client<HttpsConnector<HttpConnector>, Empty<Bytes>>,
    timeout: Duration,
}

impl Http {
    /// Creates a client. System root CAs are loaded only if `encrypted` is set, since some hosts
    /// have none.
    pub(crate) fn new(
        tls: Option<&TlsOptions>,
        encrypted: bool,
        timeout: Duration,
    ) -> Result<Self, Usage> {
        let tls = tls.map_or_else(|| Ok(TlsOptions::default()), TlsOptions::read);
        let tls = tls.map_err(|error| Usage(error.to_string()))?;
        let config = config(&tls, encrypted).map_err(|error| Usage(format!("TLS: {error:#}")))?;
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(config).https_or_http().enable_http1();
        Ok(Self { client: Client::builder(TokioExecutor::new()).build(connector.build()), timeout })
    }

    /// Sends a GET request and returns the status and body. Fails if the body exceeds `bytes_max`.
    pub(crate) async fn get(&self, url: &str, bytes_max: usize) -> anyhow::Result<(u16, Bytes)> {
        let uri: Uri = url.parse().context("invalid URL")?;
        let request = async {
            let response = self.client.get(uri).await.map_err(|error| {
                let causes = format!("{:#}", anyhow!(error));
                anyhow!(explain_http_error(url, &causes))
            })?;
            let status = response.status().as_u16();
            let body = Limited::new(response.into_body(), bytes_max).collect().await;
            let body =
                body.map_err(|error| anyhow!(error).context("failed to read the response"))?;
            Ok((status, body.to_bytes()))
        };
        match tokio::time::timeout(self.timeout, request).await {
            Ok(result) => result,
            Err(_) => bail!("no response within {:?}", self.timeout),
        }
    }
}

fn config(tls: &TlsOptions, encrypted: bool) -> anyhow::Result<ClientConfig> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut roots = RootCertStore::empty();
    let builder = match &tls.ca_pem {
        _ if !encrypted => builder.with_root_certificates(roots),
        None => builder.with_native_roots().context("failed to load the system root CAs")?,
        Some(pem) => {
            for certificate in CertificateDer::pem_slice_iter(pem) {
                roots.add(certificate.map_err(pem_error)?)?;
            }
            anyhow::ensure!(!roots.is_empty(), "no certificates found in the CA file");
            builder.with_root_certificates(roots)
        }
    };
    let Some((certificate, key)) = &tls.identity else { return Ok(builder.with_no_client_auth()) };
    let chain = CertificateDer::pem_slice_iter(certificate).collect::<Result<_, _>>();
    let (chain, key) =
        (chain.map_err(pem_error)?, PrivateKeyDer::from_pem_slice(key).map_err(pem_error)?);
    Ok(builder.with_client_auth_cert(chain, key)?)
}

fn pem_error(error: rustls::pki_types::pem::Error) -> anyhow::Error {
    anyhow!("{error}")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[test]
    fn rejects_invalid_addresses() {
        let address = |text| Address::parse("--prometheus", text).map(|address| address.0);
        assert_eq!(address("host:9091").unwrap(), "http://host:9091");
        assert_eq!(address("https://host/prometheus/").unwrap(), "https://host/prometheus");
        for bad in ["", "ftp://host", "http://", "http://h/?q=1", "http://h/#x", "a b", "http:///x"]
        {
            let error = address(bad).unwrap_err().0;
            assert!(error.starts_with("--prometheus: "), "{bad}: {error}");
        }
        let secret = address("http://ann:hunter2@host").unwrap_err().0;
        assert!(!secret.contains("hunter2"), "{secret}");
    }

    #[test]
    fn rejects_ca_file_without_certificates() {
        let tls = TlsOptions::default().ca_pem("nothing");
        assert!(config(&tls, true).is_err());
        assert!(config(&tls, false).is_ok());
    }

    #[tokio::test]
    async fn enforces_timeout_and_size_limit() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let http = Http::new(None, false, Duration::from_millis(200)).unwrap();
        // The kernel accepts the connection, but nothing responds yet.
        let error = http.get(&url, 9).await.unwrap_err().to_string();
        assert!(error.contains("no response within"), "{error}");

        let server = tokio::spawn(async move {
            for _ in 0..3 {
                let (mut stream, _) = listener.accept().await.unwrap();
                let _head = stream.read(&mut [0; 1024]).await;
                let _gone = stream
                    .write_all(
                        b"HTTP/1.1 503 No\r\nconnection: close\r\ncontent-length: 5\r\n\r\nworks",
                    )
                    .await;
            }
        });
        let http = Http { timeout: Duration::from_secs(30), ..http };
        assert_eq!(http.get(&url, 5).await.unwrap(), (503, Bytes::from_static(b"works")));
        assert!(http.get(&url, 4).await.unwrap_err().to_string().contains("read the response"));
        server.abort();
    }
}
