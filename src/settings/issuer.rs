//! OpenID Connect settings for JWT authentication and console sign-in.

use std::net::IpAddr;
use std::path::PathBuf;

use http::Uri;
use http::uri::Authority;
use serde_json::{Value, json};

use super::options::{Input, RawOptions};
use super::parse::switch;
use super::security::file;
use super::{SettingsError, interpret, optional};

/// The short name of the `--jwt-issuer`.
pub(super) const DEFAULT_NAME: &str = "sso";
const ISSUER_BYTES_MAX: usize = 512;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtSettings {
    /// The short name by which commands refer to the issuer.
    pub name: String,
    /// The location of the issuer's key set. If `None`, it is found through discovery.
    pub keys: Option<JwtKeys>,
    /// The required value of the `iss` claim. If empty, it is read from the token in `token_file`.
    pub issuer: String,
    /// The expected `aud` claim. The sign-in client ID is also accepted.
    pub audience: Option<String>,
    /// The name of the roles claim. Use dots to select a nested field.
    pub roles_claim: String,
    pub name_claim: String,
    /// The CA bundle for verifying the issuer. If `None`, the system roots are used.
    pub ca: Option<PathBuf>,
    /// A file with the bearer token for discovery and key set requests.
    pub token_file: Option<PathBuf>,
    pub sign_in: Option<SignInSettings>,
}

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(untagged)]
pub enum JwtKeys {
    /// A file that is reloaded when it changes.
    File(PathBuf),
    /// A URL that is fetched periodically. It must use HTTPS unless the host is a loopback address.
    Url(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignInSettings {
    pub client: String,
    pub secret_file: Option<PathBuf>,
    /// The console's scheme and host, without a trailing slash.
    pub console_url: String,
}

impl JwtSettings {
    /// Returns the default settings for an issuer. No token is accepted until an audience is set.
    pub fn of_issuer(issuer: String) -> Self {
        Self {
            name: DEFAULT_NAME.to_owned(),
            keys: None,
            issuer,
            audience: None,
            roles_claim: "roles".to_owned(),
            name_claim: "sub".to_owned(),
            ca: None,
            token_file: None,
            sign_in: None,
        }
    }

    /// Returns whether this is the `--jwt-issuer`, as opposed to an extra issuer.
    pub fn is_default(&self) -> bool {
        self.name == DEFAULT_NAME
    }

    /// Returns the option that sets `field`, such as `ca`, for use in error messages.
    pub fn option(&self, field: &str) -> String {
        match self.is_default() {
            true => format!("--jwt-{field}"),
            false => format!("extra-issuers.{}.{field}", self.name),
        }
    }

    pub(super) fn interpret(raw: &RawOptions) -> Result<Option<Self>, SettingsError> {
        let (keys, sign_in) = (optional(&raw.jwt_keys, keys)?, sign_in(raw)?);
        let Some(issuer) = &raw.jwt_issuer else {
            let others = [
                &raw.jwt_keys,
                &raw.jwt_audience,
                &raw.jwt_roles_claim,
                &raw.jwt_role_groups,
                &raw.jwt_name_claim,
                &raw.jwt_ca,
                &raw.sign_in_client,
            ];
            return reject_without("--jwt-issuer", others).map(|()| None);
        };
        optional(&raw.jwt_role_groups, role_groups)?;
        let uses_discovery = keys.is_none() || sign_in.is_some();
        let defaults = Self::of_issuer(interpret(issuer, |text| issuer_url(text, uses_discovery))?);
        let audience = optional(&raw.jwt_audience, non_empty)?;
        if audience.is_none() && sign_in.is_none() {
            return Err(SettingsError::unquoted(format!(
                "{} requires --jwt-audience or --sign-in-client, so that tokens issued for other applications are rejected",
                issuer.origin
            )));
        }
        Ok(Some(Self {
            keys,
            audience,
            roles_claim: optional(&raw.jwt_roles_claim, non_empty)?.unwrap_or(defaults.roles_claim),
            name_claim: optional(&raw.jwt_name_claim, non_empty)?.unwrap_or(defaults.name_claim),
            ca: optional(&raw.jwt_ca, file)?,
            sign_in,
            ..defaults
        }))
    }

    /// Returns the settings as configuration file fields.
    pub(super) fn fields(jwt: Option<&Self>) -> [(&'static str, Value); 9] {
        let sign_in = jwt.and_then(|jwt| jwt.sign_in.as_ref());
        [
            ("jwt-keys", json!(jwt.map(|jwt| &jwt.keys))),
            ("jwt-issuer", json!(jwt.map(|jwt| &jwt.issuer))),
            ("jwt-audience", json!(jwt.map(|jwt| &jwt.audience))),
            ("jwt-roles-claim", json!(jwt.map(|jwt| &jwt.roles_claim))),
            ("jwt-role-groups", json!(jwt.map(|_| "off"))),
            ("jwt-name-claim", json!(jwt.map(|jwt| &jwt.name_claim))),
            ("jwt-ca", json!(jwt.map(|jwt| &jwt.ca))),
            ("sign-in-client", json!(sign_in.map(|sign_in| &sign_in.client))),
            ("sign-in-secret-file", json!(sign_in.map(|sign_in| &sign_in.secret_file))),
        ]
    }
}

/// Accepts only `off`, because only bindings grant roles.
fn role_groups(text: &str) -> Result<(), String> {
    if switch(text) == Ok(false) {
        return Ok(());
    }
    Err(format!(
        "invalid value {text:?}: expected off, because a group's name doesn't grant a role; bind each group with `llm-config binding create --group`, then remove this option"
    ))
}

fn sign_in(raw: &RawOptions) -> Result<Option<SignInSettings>, SettingsError> {
    let Some(client) = &raw.sign_in_client else {
        return reject_without("--sign-in-client", [&raw.sign_in_secret_file]).map(|()| None);
    };
    let Some(console_url) = optional(&raw.console_url, console_url)? else {
        return Err(SettingsError::unquoted(format!(
            "{} requires --console-url, which is used to build the redirect URI",
            client.origin
        )));
    };
    Ok(Some(SignInSettings {
        client: interpret(client, non_empty)?,
        secret_file: optional(&raw.sign_in_secret_file, file)?,
        console_url,
    }))
}

pub(super) fn reject_without<const N: usize>(
    flag: &str,
    inputs: [&Option<Input>; N],
) -> Result<(), SettingsError> {
    let Some(Input { origin, .. }) = inputs.into_iter().flatten().next() else { return Ok(()) };
    Err(SettingsError::unquoted(format!("{origin} requires {flag}")))
}

pub(super) fn issuer_url(text: &str, uses_discovery: bool) -> Result<String, String> {
    if text.len() > ISSUER_BYTES_MAX {
        return Err(format!("the issuer is longer than {ISSUER_BYTES_MAX} bytes"));
    }
    if uses_discovery && (!is_safe_url(text) || text.contains(['?', '#'])) {
        return Err(format!(
            "invalid issuer URL {text:?}: discovery requires a URL such as https://id.example (http is only allowed for localhost)"
        ));
    }
    non_empty(text)
}

pub(super) fn non_empty(text: &str) -> Result<String, String> {
    match text {
        "" => Err("must not be empty; use the value configured at the issuer".to_owned()),
        text => Ok(text.to_owned()),
    }
}

pub(super) fn keys(text: &str) -> Result<JwtKeys, String> {
    if !text.starts_with("http://") && !text.starts_with("https://") {
        return file(text).map(JwtKeys::File);
    }
    if !is_safe_url(text) {
        return Err(format!("invalid URL {text:?}: https is required except for localhost"));
    }
    Ok(JwtKeys::Url(text.to_owned()))
}

/// Parses the console URL. Browsers only keep the session cookie over HTTPS or on localhost.
pub(super) fn console_url(text: &str) -> Result<String, String> {
    let url = text.trim_end_matches('/');
    let invalid = |reason: &str| Err(format!("invalid console URL {text:?}: {reason}"));
    if !is_safe_url(url) || url.contains(['?', '#', '@']) {
        return invalid(
            "expected a URL such as https://config.example, https://ops.example/llm-config or http://localhost:8080",
        );
    }
    // The path is copied into redirects and cookie attributes without escaping.
    let is_plain = |segment: &&str| {
        !matches!(*segment, "" | "." | "..")
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
    };
    let segments: Vec<_> = url_path(url).split('/').skip(1).collect();
    match segments[..] {
        [.., "console"] => invalid("remove /console, which is appended automatically"),
        [first @ ("api" | "console" | "docs" | "health" | "openapi.json"), ..] => {
            invalid(&format!("the node already serves /{first}; choose another path"))
        }
        _ if segments.iter().all(is_plain) => Ok(url.to_owned()),
        _ => invalid(
            "each path segment must be a name made of letters, digits, '-', '.', '_' or '~'",
        ),
    }
}

/// Returns the path of an absolute URL, which is either empty or starts with a slash.
pub(super) fn url_path(url: &str) -> &str {
    url.match_indices('/').nth(2).map_or("", |(start, _)| &url[start..])
}

/// Returns whether the URL uses HTTPS or a loopback host. Over plain HTTP, an attacker could
/// substitute the keys and impersonate any user.
pub fn is_safe_url(text: &str) -> bool {
    let Ok(uri) = text.parse::<Uri>() else { return false };
    let host = uri.host().unwrap_or_default();
    // Unlike browsers, system resolvers may send `*.localhost` lookups to the network.
    let is_local = is_loopback(host) && !host.ends_with(".localhost");
    text.starts_with("https://") || text.starts_with("http://") && is_local
}

/// Returns whether browsers treat `host` as the local machine. The host may include a port.
pub fn is_loopback(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let host = authority.host().trim_matches(['[', ']']);
    host == "localhost"
        || host.ends_with(".localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_groups_can_only_be_off() {
        assert_eq!(["off", "false"].map(role_groups), [Ok(()), Ok(())]);
        for text in ["on", "true", "admin"] {
            assert!(role_groups(text).unwrap_err().contains("binding create --group"), "{text}");
        }
    }

    #[test]
    fn console_url_accepts_only_plain_paths() {
        let parse = |path| console_url(&format!("https://ops.example{path}"));
        for (path, prefix) in [("", ""), ("/", ""), ("/tools/llm-config/", "/tools/llm-config")] {
            assert_eq!(url_path(&parse(path).unwrap()), prefix);
        }
        for path in ["//a", "/a/../b", "/a;b", "/a%2Fb", "/a?b", "/a/console/", "/health"] {
            assert!(parse(path).is_err(), "{path}");
        }
    }

    #[test]
    fn keys_require_file_or_safe_url() {
        assert_eq!(keys("/etc/jwks.json"), Ok(JwtKeys::File("/etc/jwks.json".into())));
        for good in ["https://id.example/keys", "http://127.0.0.1:8/keys", "http://[::1]:8/keys"] {
            assert_eq!(keys(good), Ok(JwtKeys::Url(good.to_owned())), "{good}");
        }
        assert!(keys("http://id.example/keys").unwrap_err().contains("https"));
    }
}
