//! An HTTP client for the issuer, with a timeout and a response size limit. It does not follow
//! redirects, so requests only go to the configured issuer.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use llm_config_net::outbound::{External, causes, system_tls_config};
use llm_config_net::tls::outgoing;
use llm_config_settings::JwtSettings;
use zeroize::Zeroizing;

use super::TOKEN_BYTES_MAX;

/// The maximum response size, well above that needed for 64 keys with certificates.
pub(super) const RESPONSE_BYTES_MAX: usize = 1 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Remote {
    client: External,
    token_file: Option<PathBuf>,
    /// The option that sets the CA bundle.
    ca_option: String,
}

impl Remote {
    /// Creates a client for `url`. If `url` is HTTPS, the client rejects plain HTTP requests.
    pub(super) fn new(url: &str, settings: &JwtSettings) -> Result<Self, String> {
        // Plain HTTP does not need CA certificates, which might not be installed.
        let encrypted = url.starts_with("https://");
        let ca_option = settings.option("ca");
        let flag = if settings.is_default() { "--jwt-ca" } else { "--extra-issuers ca" };
        let config = match &settings.ca {
            Some(ca) => outgoing(flag, ca).map_err(|error| error.to_string())?,
            None => system_tls_config(encrypted).map_err(|error| {
                format!(
                    "failed to load the system CA certificates to verify the issuer ({error}); \
                     install the ca-certificates package or set {ca_option}"
                )
            })?,
        };
        Ok(Self {
            client: External::new(config, encrypted),
            token_file: settings.token_file.clone(),
            ca_option,
        })
    }

    pub(super) async fn get(&self, url: &str) -> Result<Vec<u8>, String> {
        let mut request = Request::get(url);
        // Read the file every time, because Kubernetes rotates the token.
        if let Some(path) = self.token_file.clone() {
            let token = tokio::task::spawn_blocking(move || read_credential(&path)).await;
            let token = token.map_err(|error| error.to_string())??;
            request = request.header(http::header::AUTHORIZATION, format!("Bearer {}", *token));
        }
        match self.send(request, String::new()).await? {
            (StatusCode::OK, body) => Ok(body),
            (status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN), _) => Err(format!(
                "unexpected status {status}; an issuer that requires authentication, such as \
                 Kubernetes, needs a valid `token-file` in --extra-issuers"
            )),
            (status, _) => Err(format!("unexpected status {status}")),
        }
    }

    pub(super) async fn send(
        &self,
        request: http::request::Builder,
        body: String,
    ) -> Result<(StatusCode, Vec<u8>), String> {
        // Some web application firewalls block requests that have no user agent.
        let request = request.header(http::header::USER_AGENT, "llm-config-manager");
        let request = request
            .body(Full::new(Bytes::from(body)))
            .map_err(|_| "invalid URL or bearer token")?;
        let exchange = async {
            let response =
                self.client.request(request).await.map_err(|error| match causes(&error) {
                    text if text.contains("invalid peer certificate") => {
                        format!("{text}; if the issuer uses a private CA, set {}", self.ca_option)
                    }
                    text => text,
                })?;
            let status = response.status();
            let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
            let body = body.map_err(|error| {
                format!(
                    "the response is incomplete or larger than {RESPONSE_BYTES_MAX} bytes: {error}"
                )
            })?;
            Ok((status, body.to_bytes().to_vec()))
        };
        let result = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
        result.unwrap_or_else(|_| Err(format!("timed out after {REQUEST_TIMEOUT:?}")))
    }
}

/// Reads a client secret or a bearer token.
pub(super) fn read_credential(path: &Path) -> Result<Zeroizing<String>, String> {
    let text = llm_config_text::read_file(path, TOKEN_BYTES_MAX as u64)
        .map(Zeroizing::new)
        .map_err(|error| format!("{}: {error}", path.display()))?;
    if text.trim().is_empty() {
        return Err(format!("{}: file is empty", path.display()));
    }
    Ok(Zeroizing::new(text.trim().to_owned()))
}
