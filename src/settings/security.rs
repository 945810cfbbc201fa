//! Settings for authentication, encryption keys, rate limits, bans and TLS.

use std::path::PathBuf;
use std::time::Duration;

use http::Uri;
use ipnet::IpNet;
use serde_json::{Value, json};

use super::issuer::{JwtSettings, console_url, url_path};
use super::options::{Input, RawOptions};
use super::webhook::{WebhookEvents, WebhookSettings};
use super::{SettingsError, extra_issuers, joined, optional, parse};

/// The default rate limit, well above what a single application needs.
const RATE_LIMIT_DEFAULT: u32 = 20_000;
const RATE_LIMIT_MAX: u64 = 100_000_000;
const BAN_FAILURES_DEFAULT: u32 = 10;
const BAN_FAILURES_MAX: u64 = 1_000_000;
const BAN_DURATION_DEFAULT: Duration = Duration::from_secs(60);
const BAN_DURATION_MIN: Duration = Duration::from_secs(1);
/// The maximum ban duration. Each repeat ban doubles in length up to this limit.
pub const BAN_DURATION_MAX: Duration = Duration::from_secs(24 * 3600);
const LIST_MAX: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecuritySettings {
    /// The file containing the initial admin token, which is generated if this is unset. Only used
    /// at cluster bootstrap.
    pub bootstrap_token_file: Option<PathBuf>,
    pub master_key_file: Option<PathBuf>,
    pub jwt: Option<JwtSettings>,
    pub extra_issuers: Vec<JwtSettings>,
    pub webhook: Option<WebhookSettings>,
    /// If `None`, the webhook receives only proposals.
    pub webhook_events: Option<Vec<WebhookEvents>>,
    pub limits: LimitSettings,
    pub bans: BanSettings,
    pub limit_exempt: Vec<IpNet>,
    pub trusted_proxies: Vec<IpNet>,
    /// The origins allowed to call the API, in the format of the `Origin` header.
    pub cors_origins: Vec<String>,
    pub console: bool,
    pub console_url: Option<String>,
    /// Whether sample data can be loaded. Only `dev` enables this; `serve` has no option for it.
    pub sample_data: bool,
    pub tls: Option<ClientTls>,
    /// CA certificates for outgoing HTTPS requests to other nodes.
    pub tls_ca: Option<PathBuf>,
    pub raft_tls: Option<RaftTls>,
}

/// Rate limits in requests per second, with a burst size of twice the rate. 0 disables a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitSettings {
    pub principal: u32,
    pub address: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BanSettings {
    /// The number of unknown or forged tokens per minute that triggers a ban. 0 disables bans.
    pub failures: u32,
    pub duration: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientTls {
    pub files: CertificateFiles,
    /// The CA bundle for verifying client certificates. If `None`, client certificates are not
    /// requested.
    pub client_ca: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftTls {
    pub files: CertificateFiles,
    pub ca: PathBuf,
}

impl SecuritySettings {
    /// Returns the settings for `dev`, which only configure a master key and allow sample data.
    pub fn of_dev(master_key_file: PathBuf) -> Self {
        Self { master_key_file: Some(master_key_file), sample_data: true, ..Self::nothing() }
    }

    /// Returns settings with authentication, rate limits, TLS and secrets disabled.
    pub fn nothing() -> Self {
        Self {
            bootstrap_token_file: None,
            master_key_file: None,
            jwt: None,
            extra_issuers: Vec::new(),
            webhook: None,
            webhook_events: None,
            limits: LimitSettings { principal: 0, address: 0 },
            bans: BanSettings { failures: BAN_FAILURES_DEFAULT, duration: BAN_DURATION_DEFAULT },
            limit_exempt: Vec::new(),
            trusted_proxies: Vec::new(),
            cors_origins: Vec::new(),
            console: true,
            console_url: None,
            sample_data: false,
            tls: None,
            tls_ca: None,
            raft_tls: None,
        }
    }

    /// Returns the path of `--console-url`, such as `/llm-config`, or an empty string.
    pub fn console_prefix(&self) -> &str {
        self.console_url.as_deref().map_or("", url_path)
    }

    /// Parses the settings. Rate limits are off by default when authentication is disabled, because
    /// all callers then share one principal.
    pub(super) fn interpret(raw: &RawOptions, auth: bool) -> Result<Self, SettingsError> {
        let limit_default = if auth { RATE_LIMIT_DEFAULT } else { 0 };
        let limit = |input: &Option<Input>| {
            let number = optional(input, |text| parse_limit(text, RATE_LIMIT_MAX))?;
            Ok::<_, SettingsError>(number.unwrap_or(limit_default))
        };
        Ok(Self {
            bootstrap_token_file: optional(&raw.bootstrap_token_file, file)?,
            master_key_file: optional(&raw.master_key_file, file)?,
            jwt: JwtSettings::interpret(raw)?,
            extra_issuers: optional(&raw.extra_issuers, extra_issuers::parse)?.unwrap_or_default(),
            webhook: WebhookSettings::interpret(raw)?,
            webhook_events: WebhookEvents::interpret(raw)?,
            limits: LimitSettings {
                principal: limit(&raw.rate_limit)?,
                address: limit(&raw.rate_limit_address)?,
            },
            bans: BanSettings {
                failures: optional(&raw.ban_failures, |text| parse_limit(text, BAN_FAILURES_MAX))?
                    .unwrap_or(BAN_FAILURES_DEFAULT),
                duration: optional(&raw.ban_duration, |text| {
                    parse::duration(text, BAN_DURATION_MIN, BAN_DURATION_MAX)
                })?
                .unwrap_or(BAN_DURATION_DEFAULT),
            },
            limit_exempt: optional(&raw.limit_exempt, networks)?.unwrap_or_default(),
            trusted_proxies: optional(&raw.trusted_proxies, networks)?.unwrap_or_default(),
            cors_origins: optional(&raw.cors_origins, origins)?.unwrap_or_default(),
            console: optional(&raw.console, parse::switch)?.unwrap_or(true),
            console_url: optional(&raw.console_url, console_url)?,
            sample_data: false,
            tls: client_tls(raw)?,
            tls_ca: optional(&raw.tls_ca, file)?,
            raft_tls: raft_tls(raw)?,
        })
    }

    /// Returns the settings as configuration file fields. These contain file paths, never secrets.
    pub(super) fn fields(&self) -> impl Iterator<Item = (&'static str, Value)> {
        let (tls, raft) = (self.tls.as_ref(), self.raft_tls.as_ref());
        let files = [
            ("bootstrap-token-file", json!(self.bootstrap_token_file)),
            ("master-key-file", json!(self.master_key_file)),
        ];
        let others = [
            ("console-url", json!(self.console_url)),
            ("extra-issuers", extra_issuers::to_value(&self.extra_issuers)),
            ("rate-limit", json!(self.limits.principal)),
            ("rate-limit-address", json!(self.limits.address)),
            ("ban-failures", json!(self.bans.failures)),
            ("ban-duration", json!(format!("{}ms", self.bans.duration.as_millis()))),
            ("limit-exempt", joined(&self.limit_exempt)),
            ("trusted-proxies", joined(&self.trusted_proxies)),
            ("cors-origins", joined(&self.cors_origins)),
            ("console", json!(if self.console { "on" } else { "off" })),
            ("tls-cert", json!(tls.map(|tls| &tls.files.certificate))),
            ("tls-key", json!(tls.map(|tls| &tls.files.key))),
            ("tls-client-ca", json!(tls.map(|tls| &tls.client_ca))),
            ("tls-ca", json!(self.tls_ca)),
            ("raft-tls-cert", json!(raft.map(|tls| &tls.files.certificate))),
            ("raft-tls-key", json!(raft.map(|tls| &tls.files.key))),
            ("raft-tls-ca", json!(raft.map(|tls| &tls.ca))),
        ];
        files
            .into_iter()
            .chain(JwtSettings::fields(self.jwt.as_ref()))
            .chain(others)
            .chain(WebhookSettings::fields(self.webhook.as_ref()))
            .chain([("webhook-events", WebhookEvents::field(self.webhook_events.as_deref()))])
    }
}

pub(super) fn file(text: &str) -> Result<PathBuf, String> {
    if text.is_empty() {
        return Err("must not be empty; specify a file path".to_owned());
    }
    Ok(PathBuf::from(text))
}

fn parse_limit(text: &str, max: u64) -> Result<u32, String> {
    if parse::is_off(text) {
        return Ok(0);
    }
    let number = parse::number(text, 0, max)?;
    u32::try_from(number)
        .map_err(|_| format!("invalid value {text:?}: expected an integer between 0 and {max}"))
}

/// Parses a comma-separated list of CIDR ranges or IP addresses.
fn networks(text: &str) -> Result<Vec<IpNet>, String> {
    list(text, |part| {
        let single = || part.parse::<std::net::IpAddr>().map(IpNet::from).ok();
        part.parse::<IpNet>()
            .ok()
            .or_else(single)
            .ok_or_else(|| format!("invalid network {part:?}: expected a CIDR range or IP address, such as 10.0.0.0/8 or 192.0.2.7"))
    })
}

/// Parses a comma-separated list of origins. As in the `Origin` header, each has only a scheme and
/// a host.
fn origins(text: &str) -> Result<Vec<String>, String> {
    list(text, |part| {
        let explain = || {
            format!(
                "invalid origin {part:?}: expected a scheme and host, such as https://console.example"
            )
        };
        let uri: Uri = part.parse().map_err(|_| explain())?;
        let plain = uri.path_and_query().is_none_or(|path| path == "/") && !part.ends_with('/');
        match (uri.scheme_str(), uri.authority()) {
            (Some("http" | "https"), Some(authority))
                if plain && !authority.as_str().contains('@') =>
            {
                Ok(part.to_owned())
            }
            _ => Err(explain()),
        }
    })
}

fn list<T>(text: &str, parse_item: impl Fn(&str) -> Result<T, String>) -> Result<Vec<T>, String> {
    let parts: Vec<&str> = text.split(',').map(str::trim).collect();
    if parts.len() > LIST_MAX {
        return Err(format!("too many values: found {}, expected at most {LIST_MAX}", parts.len()));
    }
    parts.into_iter().map(parse_item).collect()
}

fn client_tls(raw: &RawOptions) -> Result<Option<ClientTls>, SettingsError> {
    let files = certificate(&raw.tls_cert, "--tls-cert", &raw.tls_key, "--tls-key")?;
    let client_ca = optional(&raw.tls_client_ca, file)?;
    match (files, &raw.tls_client_ca) {
        (Some(files), _) => Ok(Some(ClientTls { files, client_ca })),
        (None, None) => Ok(None),
        (None, Some(input)) => Err(SettingsError::unquoted(format!(
            "{} requires --tls-cert and --tls-key",
            input.origin
        ))),
    }
}

fn raft_tls(raw: &RawOptions) -> Result<Option<RaftTls>, SettingsError> {
    let files =
        certificate(&raw.raft_tls_cert, "--raft-tls-cert", &raw.raft_tls_key, "--raft-tls-key")?;
    match (files, optional(&raw.raft_tls_ca, file)?) {
        (Some(files), Some(ca)) => Ok(Some(RaftTls { files, ca })),
        (None, None) => Ok(None),
        (Some(_), None) => Err(SettingsError::unquoted(
            "--raft-tls-cert requires --raft-tls-ca to verify peer certificates".to_owned(),
        )),
        (None, Some(_)) => Err(SettingsError::unquoted(
            "--raft-tls-ca requires --raft-tls-cert and --raft-tls-key, because peers use mutual TLS".to_owned(),
        )),
    }
}

fn certificate(
    certificate: &Option<Input>,
    certificate_flag: &str,
    key: &Option<Input>,
    key_flag: &str,
) -> Result<Option<CertificateFiles>, SettingsError> {
    match (optional(certificate, file)?, optional(key, file)?) {
        (Some(certificate), Some(key)) => Ok(Some(CertificateFiles { certificate, key })),
        (None, None) => Ok(None),
        (Some(_), None) => {
            Err(SettingsError::unquoted(format!("{certificate_flag} requires {key_flag}")))
        }
        (None, Some(_)) => {
            Err(SettingsError::unquoted(format!("{key_flag} requires {certificate_flag}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_networks_and_addresses() {
        assert_eq!(networks("10.0.0.0/8, ::1").unwrap().len(), 2);
        for bad in ["", "10.0.0.0/33", "host", "10.0.0.0/8,"] {
            assert!(networks(bad).unwrap_err().contains("invalid network"), "{bad:?}");
        }
        let many = vec!["10.0.0.1"; LIST_MAX + 1].join(",");
        assert!(networks(&many).unwrap_err().contains("at most"));
    }

    #[test]
    fn origins_allow_only_scheme_and_host() {
        assert!(origins("https://a.example,http://localhost:3000").is_ok());
        for bad in
            ["*", "a.example", "https://a.example/", "https://a.example/x", "ftp://a", "null"]
        {
            assert!(origins(bad).unwrap_err().contains("invalid origin"), "{bad:?}");
        }
    }
}
