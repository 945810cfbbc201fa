//! HTTP(S) clients. Requests to other nodes are [`direct`], while [`External`] honors the proxy
//! environment variables. Neither client follows redirects.

mod proxy;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use hyper::body::Body;
use hyper_rustls::{ConfigBuilderExt as _, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::TokioExecutor;
use rustls::{ClientConfig, RootCertStore};

use crate::tls::provider;
use proxy::Connector;

pub type Http<B = Full<Bytes>> = Client<HttpsConnector<HttpConnector>, B>;

/// Returns a TLS config that trusts the system's CA certificates. They are only loaded if
/// `encrypted` is set, because container images may not include any.
pub fn system_tls_config(encrypted: bool) -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    let builder = if encrypted {
        builder.with_native_roots().map_err(|error| error.to_string())?
    } else {
        builder.with_root_certificates(RootCertStore::empty())
    };
    Ok(builder.with_no_client_auth())
}

/// Returns a client that never uses a proxy.
pub fn direct<B: Body<Data: Send> + Send>(config: ClientConfig) -> Http<B> {
    let connector = HttpsConnectorBuilder::new().with_tls_config(config).https_or_http();
    Client::builder(TokioExecutor::new()).build(connector.enable_http1().build())
}

/// A client for services outside the cluster. It honors `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`,
/// in uppercase or lowercase.
#[derive(Debug, Clone)]
pub struct External<B = Full<Bytes>> {
    client: Client<HttpsConnector<Connector>, B>,
    connector: Connector,
}

impl<B> External<B>
where
    B: Body<Data: Send, Error: Into<tower::BoxError>> + Send + Unpin + 'static,
{
    /// Creates a client that uses `config` for `https` URLs. Plain `http` is also allowed unless
    /// `https_only` is set.
    pub fn new(config: ClientConfig, https_only: bool) -> Self {
        Self::with(config, https_only, Connector::new(|name| std::env::var(name).ok()))
    }

    fn with(config: ClientConfig, https_only: bool, connector: Connector) -> Self {
        let tls = HttpsConnectorBuilder::new().with_tls_config(config);
        let tls = if https_only { tls.https_only() } else { tls.https_or_http() };
        let tls = tls.enable_http1().wrap_connector(connector.clone());
        Self { client: Client::builder(TokioExecutor::new()).build(tls), connector }
    }

    /// Sends a request. The caller must apply a timeout.
    pub fn request(&self, mut request: Request<B>) -> ResponseFuture {
        if let Some(credentials) = self.connector.forwarding_credentials(request.uri()) {
            request.headers_mut().insert(http::header::PROXY_AUTHORIZATION, credentials);
        }
        self.client.request(request)
    }
}

/// Formats an error with its chain of causes, since hyper's top-level message is just "client
/// error".
pub fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
