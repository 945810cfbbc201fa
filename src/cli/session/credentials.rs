//! Explains authentication errors in terms of the CLI's options.

use llm_config_client::Error;

use crate::args::Global;

const NO_TOKEN: &str = "no token is set; pass --token-file or save one with `llm-config context set`, or run `llm-config login` to use SSO";

/// Rewrites the error for a request that was rejected because it had no credentials. The server's
/// message describes the HTTP header, which does not help a CLI user.
pub(crate) fn add_token_hint(error: Option<&mut Error>, global: &Global) {
    if let Some(Error::Rejected(rejection)) = error
        && is_missing_token(&rejection.code, global)
    {
        NO_TOKEN.clone_into(&mut rejection.message);
    }
}

fn is_missing_token(code: &str, global: &Global) -> bool {
    code == "UNAUTHENTICATED"
        && global.credentials.token.is_none()
        && global.credentials.token_file.is_none()
        && global.tls.tls_cert.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;

    #[test]
    fn hints_only_without_credentials() {
        for (code, options, expected) in [
            ("UNAUTHENTICATED", "", true),
            ("UNAUTHENTICATED", "--tls-ca ca.pem", true),
            ("UNAUTHENTICATED", "--token t", false),
            ("UNAUTHENTICATED", "--token-file f", false),
            ("UNAUTHENTICATED", "--tls-cert c --tls-key k", false),
            ("PERMISSION_DENIED", "", false),
        ] {
            let line = format!("llm-config status {options}");
            let global = Cli::read_from(line.split_whitespace()).unwrap().global;
            assert_eq!(is_missing_token(code, &global), expected, "{code}: {line}");
        }
    }
}
