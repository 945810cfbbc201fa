//! HTTP(S) clients for requests to other nodes and to identity providers.

use bytes::Bytes;
use http_body_util::Full;
use hyper_rustls::{ConfigBuilderExt as _, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use llm_config_net::tls::provider;
use rustls::{ClientConfig, RootCertStore};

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

/// Returns a client that uses `config` for `https` URLs. Plain `http` is also allowed unless
/// `https_only` is set.
pub fn client<B>(config: ClientConfig, https_only: bool) -> Http<B>
where
    B: http_body::Body<Data: Send> + Send,
{
    let connector = HttpsConnectorBuilder::new().with_tls_config(config);
    let connector = if https_only { connector.https_only() } else { connector.https_or_http() };
    Client::builder(TokioExecutor::new()).build(connector.enable_http1().build())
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
