//! Reads the environment variables that the SDK shares with the CLI.

use std::path::PathBuf;

use crate::error::Error;
use crate::tls::TlsOptions;

/// Returns a variable's value. An empty variable counts as unset.
pub(crate) fn read(name: &str) -> Option<String> {
    non_empty(&std::env::var_os(name)?.to_string_lossy())
}

/// Trims a value, because Kubernetes secrets and dotenv files often end with a line break.
pub(crate) fn non_empty(value: &str) -> Option<String> {
    let value = value.trim();
    (!value.is_empty()).then(|| value.to_owned())
}

/// Returns the options from the TLS variables, or `None` if none of them is set.
pub(crate) fn tls(read: impl Fn(&str) -> Option<String>) -> Result<Option<TlsOptions>, Error> {
    let ca_file = read("LLM_CONFIG_TLS_CA").map(PathBuf::from);
    let tls = TlsOptions { ca_file, ..TlsOptions::default() };
    let tls = match (read("LLM_CONFIG_TLS_CERT"), read("LLM_CONFIG_TLS_KEY")) {
        (Some(certificate), Some(key)) => tls.identity_files(certificate, key),
        (None, None) => tls,
        _ => {
            return Err(Error::InvalidArgument {
                field: "LLM_CONFIG_TLS_CERT",
                reason: "must be set together with LLM_CONFIG_TLS_KEY".to_owned(),
            });
        }
    };
    Ok(tls.has_files().then_some(tls))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use crate::{Client, Error};

    /// The test reruns itself in a child process, because threads share the environment.
    #[test]
    fn ca_variable_applies_to_explicit_endpoints() {
        const CA: &str = "/missing/ca.pem";
        if super::read("LLM_CONFIG_TLS_CA").as_deref() == Some(CA) {
            // Only a client that uses TLS reads the file.
            let error = Client::connect(["127.0.0.1:1"]).unwrap_err();
            assert!(matches!(error, Error::InvalidTls { .. }), "{error}");
            let error = Client::builder().endpoint("http://127.0.0.1:1").build().unwrap_err();
            assert!(error.to_string().contains("LLM_CONFIG_TLS_CA"), "{error}");
            return;
        }
        let child = Command::new(std::env::current_exe().unwrap())
            .arg("ca_variable_applies_to_explicit_endpoints")
            .env("LLM_CONFIG_TLS_CA", CA)
            .output()
            .unwrap();
        let stdout = String::from_utf8_lossy(&child.stdout);
        assert!(stdout.contains("ok. 1 passed"), "{stdout}");
    }
}
