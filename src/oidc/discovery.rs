//! Fetches the issuer's metadata using OpenID Connect Discovery.

use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_settings::{JwtSettings, is_safe_url};
use llm_config_values::json::Any;
use serde::Deserialize;

use super::remote::Remote;

/// How long to cache the result. Failures are cached too, because unauthenticated users can start a
/// sign-in. The TTL is short so that an issuer outage is noticed quickly.
const CACHE_TTL: Duration = Duration::from_secs(2);

#[derive(Debug, Deserialize)]
pub(super) struct ProviderMetadata {
    issuer: String,
    pub(super) jwks_uri: String,
    /// Workload identity issuers such as Kubernetes omit this field and `token_endpoint`.
    pub(super) authorization_endpoint: Option<String>,
    pub(super) token_endpoint: Option<String>,
    pub(super) userinfo_endpoint: Option<String>,
    pub(super) authorization_response_iss_parameter_supported: Option<bool>,
    scopes_supported: Option<Vec<String>>,
    /// Only a hint, so an unexpected type must not invalidate the document.
    #[serde(default)]
    acr_values_supported: Any,
    pub(super) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

type Outcome = Result<Arc<ProviderMetadata>, String>;

pub(super) struct Discovery {
    pub(super) issuer: String,
    /// The option that sets `issuer`.
    option: String,
    pub(super) remote: Remote,
    last: tokio::sync::Mutex<Option<(Instant, Outcome)>>,
}

impl Discovery {
    pub(super) fn new(settings: &JwtSettings) -> Result<Self, String> {
        let (issuer, option) = (settings.issuer.clone(), settings.option("issuer"));
        Ok(Self { remote: Remote::new(&issuer, settings)?, issuer, option, last: None.into() })
    }

    pub(super) async fn metadata(&self) -> Outcome {
        let mut last = self.last.lock().await;
        if let Some((_, outcome)) = last.as_ref().filter(|(at, _)| at.elapsed() < CACHE_TTL) {
            return outcome.clone();
        }
        // Auth0 and authentik issuer URLs have a trailing slash.
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let text = self.remote.get(&url).await;
        let outcome =
            text.and_then(|text| ProviderMetadata::parse(&text, &self.issuer, &self.option));
        let outcome = outcome.map(Arc::new).map_err(|reason| format!("{url}: {reason}"));
        *last = Some((Instant::now(), outcome.clone()));
        outcome
    }
}

impl ProviderMetadata {
    pub(super) fn parse(text: &[u8], issuer: &str, option: &str) -> Result<Self, String> {
        let metadata: Self = serde_json::from_slice(text)
            .map_err(|_| format!("invalid OpenID Connect discovery document; check {option}"))?;
        if metadata.issuer != issuer {
            let name: String = metadata.issuer.chars().take(200).collect();
            return Err(format!(
                "the issuer identifies itself as {name:?}; {option} must be an exact match"
            ));
        }
        let urls = metadata.authorization_endpoint.iter().chain(&metadata.token_endpoint);
        if !urls.chain([&metadata.jwks_uri]).all(|url| is_safe_url(url)) {
            return Err(
                "the discovery document contains a non-HTTPS URL; fix the issuer's configuration"
                    .to_owned(),
            );
        }
        Ok(metadata)
    }

    pub(super) fn has_scope(&self, name: &str) -> bool {
        self.scopes_supported.iter().flatten().any(|scope| scope == name)
    }

    pub(super) fn is_authentik(&self) -> bool {
        let mut values = self.acr_values_supported.0.as_array().into_iter().flatten();
        values.any(|value| value == "goauthentik.io/providers/oauth2/default")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn requires_matching_issuer_and_https_urls() {
        let parse = |issuer: &str, token_endpoint: &str| {
            let text = json!({"issuer": issuer, "jwks_uri": "https://id.example/keys", "token_endpoint": token_endpoint});
            ProviderMetadata::parse(
                text.to_string().as_bytes(),
                "https://id.example",
                "--jwt-issuer",
            )
        };
        assert!(parse("https://id.example", "https://other.example/token").is_ok());
        let slash = parse("https://id.example/", "https://id.example/token").unwrap_err();
        assert!(slash.contains(r#""https://id.example/"; --jwt-issuer must be"#), "{slash}");
        for address in ["http://id.example/token", "/token", "javascript:alert(1)"] {
            assert!(parse("https://id.example", address).unwrap_err().contains("non-HTTPS URL"));
        }
        assert!(
            ProviderMetadata::parse(b"<html>", "", "")
                .unwrap_err()
                .contains("invalid OpenID Connect discovery document")
        );
    }
}
