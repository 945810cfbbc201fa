//! Signs requests as specified by Standard Webhooks, and sends them. The URL and the secret are
//! credentials, so errors include neither them nor the response body.

use std::path::Path;
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Request, Uri, header};
use llm_config_net::outbound::{External, causes, system_tls_config};
use llm_config_net::tls::outgoing;
use zeroize::Zeroizing;

use super::event::Event;
use super::message;
use crate::settings::WebhookSettings;

const TIMEOUT: Duration = Duration::from_secs(15);
const FILE_BYTES_MAX: u64 = 4_096;
const SECRET_BYTES_MIN: usize = 24;

/// The configured receiver. Its files are read for each request, so they can be rotated.
pub struct Webhook(WebhookSettings);

pub(super) struct Failure {
    pub(super) reason: String,
    /// The minimum delay before a retry, or `None` if a retry cannot succeed.
    pub(super) retry_after: Option<Duration>,
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self { reason, retry_after: Some(Duration::ZERO) }
    }
}

impl Webhook {
    /// Fails if one of the files is unreadable or invalid.
    pub fn new(settings: &WebhookSettings) -> Result<Self, String> {
        load(settings).map(|_| Self(settings.clone()))
    }

    /// `now_ms` is the cluster time, because receivers reject a signature with a wrong timestamp.
    pub(super) async fn send(&self, event: &Event, now_ms: u64) -> Result<(), Failure> {
        let settings = self.0.clone();
        let loaded = tokio::task::spawn_blocking(move || load(&settings)).await;
        let (client, url, key) = loaded.map_err(|error| error.to_string())??;
        let body = message::body(event, self.0.console_url.as_deref());
        let timestamp = now_ms / 1_000;
        let request = Request::post(url)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::USER_AGENT, "llm-config-manager")
            .header("webhook-id", &event.id())
            .header("webhook-timestamp", timestamp)
            .header("webhook-signature", signature(&key, &event.id(), timestamp, &body))
            .body(body.into())
            .map_err(|error| error.to_string())?;
        let response = tokio::time::timeout(TIMEOUT, client.request(request))
            .await
            .map_err(|_| format!("timed out after {TIMEOUT:?}"))?
            .map_err(|error| causes(&error))?;
        let retry_after = match response.status().as_u16() {
            200..300 => return Ok(()),
            // The receiver rejects this particular message, which must not block later ones.
            400 | 413 | 422 => None,
            _ => {
                let value = response.headers().get(header::RETRY_AFTER);
                let seconds = value.and_then(|value| value.to_str().ok()?.parse().ok());
                Some(Duration::from_secs(seconds.unwrap_or(0)))
            }
        };
        Err(Failure { reason: format!("the receiver returned {}", response.status()), retry_after })
    }
}

fn signature(key: &hmac::Key, id: &str, timestamp: u64, body: &str) -> String {
    let tag = hmac::sign(key, format!("{id}.{timestamp}.{body}").as_bytes());
    format!("v1,{}", STANDARD.encode(tag))
}

fn load(settings: &WebhookSettings) -> Result<(External, Uri, hmac::Key), String> {
    let url = read("--webhook-url-file", &settings.url_file, parse_url)?;
    let key = read("--webhook-secret-file", &settings.secret_file, parse_secret)?;
    let encrypted = url.scheme_str() == Some("https");
    let tls = match &settings.ca {
        Some(ca) => outgoing("--webhook-ca", ca).map_err(|error| error.to_string())?,
        None => system_tls_config(encrypted).map_err(|error| {
            format!("failed to load the system CA certificates ({error}); set --webhook-ca")
        })?,
    };
    Ok((External::new(tls, encrypted), url, key))
}

/// Parses a file. Errors omit the path, in case the credential itself was passed by mistake.
fn read<T>(
    flag: &str,
    path: &Path,
    parse: fn(&str) -> Result<T, &'static str>,
) -> Result<T, String> {
    let text = llm_config_text::read_file(path, FILE_BYTES_MAX)
        .map(Zeroizing::new)
        .map_err(|error| format!("{flag}: {error}; specify the path of a readable file"))?;
    parse(text.trim()).map_err(|expected| format!("{flag}: the file must contain {expected}"))
}

fn parse_url(text: &str) -> Result<Uri, &'static str> {
    let is_valid = |url: &Uri| {
        matches!(url.scheme_str(), Some("http" | "https"))
            && url.authority().is_some_and(|authority| !authority.as_str().contains('@'))
    };
    text.parse().ok().filter(is_valid).ok_or("one http or https URL without a user name")
}

fn parse_secret(text: &str) -> Result<hmac::Key, &'static str> {
    match STANDARD.decode(text.trim_start_matches("whsec_")).map(Zeroizing::new) {
        Ok(bytes) if bytes.len() >= SECRET_BYTES_MIN => {
            Ok(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
        }
        _ => Err("at least 24 bytes in base64; generate them with `openssl rand -base64 32`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

    #[test]
    fn matches_standard_webhooks_test_vector() {
        let key = parse_secret(&format!("whsec_{SECRET}")).unwrap();
        assert_eq!(
            signature(
                &key,
                "msg_p5jXN8AQM9LWM0D4loKWxJek",
                1_614_265_330,
                r#"{"test": 2432232314}"#
            ),
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
        );
    }

    #[test]
    fn rejects_invalid_files_without_showing_them() {
        let dir = tempfile::tempdir().unwrap();
        let [url_file, secret_file] = ["url", "secret"].map(|name| dir.path().join(name));
        let settings = WebhookSettings { url_file, secret_file, ca: None, console_url: None };
        for (url, secret, expected) in [
            ("localhost/hunter22", SECRET, "https URL"),
            ("http://ann:hunter22@localhost", SECRET, "user name"),
            ("http://localhost", "hunter22", "openssl rand"),
            (&"hunter22".repeat(1_000), SECRET, "larger than"),
        ] {
            std::fs::write(&settings.url_file, url).unwrap();
            std::fs::write(&settings.secret_file, secret).unwrap();
            let error = Webhook::new(&settings).err().unwrap();
            assert!(error.contains(expected) && !error.contains("hunter22"), "{error}");
        }
    }
}
