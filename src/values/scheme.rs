//! Chooses HTTP or HTTPS for node addresses, and explains the errors that a wrong choice causes.
//!
//! The server, the CLI and the Rust SDK share this rule. None of them falls back to plaintext, because
//! their requests carry tokens.

use std::fmt;

/// The fix for a plaintext request to a TLS port.
pub const USE_HTTPS: &str = "use https://, and set --tls-ca or LLM_CONFIG_TLS_CA for a private CA";
/// The fix for a TLS handshake with a plaintext port.
pub const USE_HTTP: &str = "try http:// if the server doesn't use TLS";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
}

impl Scheme {
    /// Splits an address into its scheme, if it has one, and the rest.
    #[must_use]
    pub fn split(address: &str) -> (Option<Self>, &str) {
        let address = address.trim();
        match address.split_once("://") {
            Some(("http", rest)) => (Some(Self::Http), rest),
            Some(("https", rest)) => (Some(Self::Https), rest),
            _ => (None, address),
        }
    }

    /// Returns the scheme for addresses that don't have one. It is HTTPS if a TLS option for outgoing
    /// connections is set, or if any of the `listed` addresses uses HTTPS.
    #[must_use]
    pub fn implied(listed: impl IntoIterator<Item = Option<Self>>, has_tls_option: bool) -> Self {
        let has_https = listed.into_iter().any(|scheme| scheme == Some(Self::Https));
        if has_tls_option || has_https { Self::Https } else { Self::Http }
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Adds the likely cause and its fix to the error of an HTTP/1 request, if the TLS options are at
/// fault. `error` must include its causes, because hyper and rustls errors are recognized by message.
#[must_use]
pub fn explain_http_error(url: &str, error: &str) -> String {
    let is_https = Scheme::split(url).0 == Some(Scheme::Https);
    // hyper parses the server's TLS alert as a status line.
    if !is_https && error.contains("invalid HTTP version") {
        return format!("the server requires TLS, or this isn't its HTTP port; {USE_HTTPS}");
    }
    let Some(cause) = error.strip_prefix("client error (Connect): ") else {
        return error.to_owned();
    };
    if is_https && let Some(hint) = handshake_hint(cause) {
        return format!("TLS handshake failed: {cause}; {hint}");
    }
    error.to_owned()
}

/// Returns the fix for a failed TLS handshake.
#[must_use]
pub fn handshake_hint(error: &str) -> Option<&'static str> {
    // A bad signature usually means a different CA with the same name.
    if error.contains("UnknownIssuer") || error.contains("BadSignature") {
        return Some(
            "the server's certificate is signed by an unknown CA, so set --tls-ca or \
             LLM_CONFIG_TLS_CA to that CA's certificate",
        );
    }
    if error.contains("not valid for name") {
        return Some("connect to a name that the certificate covers, or reissue the certificate");
    }
    // Certificate errors and TLS alerts prove that the server uses TLS, so they must not match.
    let plaintext_signs = ["handshake eof", "Connection reset", "InvalidContentType"];
    plaintext_signs.iter().any(|sign| error.contains(sign)).then_some(USE_HTTP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_option_or_https_address_implies_https() {
        for (addresses, has_tls_option, expected) in [
            ("a:1,http://b:1", false, Scheme::Http),
            ("a:1", true, Scheme::Https),
            ("a:1, https://b:1", false, Scheme::Https),
        ] {
            let listed = addresses.split(',').map(|address| Scheme::split(address).0);
            assert_eq!(Scheme::implied(listed, has_tls_option), expected, "{addresses}");
        }
    }

    #[test]
    fn other_errors_get_no_hint() {
        for (url, error) in [
            ("https://a:1", "client error (Connect): tcp connect error: Connection refused"),
            ("https://a:1", "client error (SendRequest): Connection reset by peer"),
            ("https://a:1", "client error (SendRequest): invalid HTTP version parsed"),
            ("http://a:1", "client error (Connect): Connection reset by peer"),
        ] {
            assert_eq!(explain_http_error(url, error), error);
        }
    }
}
