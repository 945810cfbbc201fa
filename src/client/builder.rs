//! Client builder.

use std::path::PathBuf;
use std::time::Duration;

use crate::client::Client;
use crate::error::Error;
use crate::options::Options;
use crate::tls::TlsOptions;
use crate::variables;

/// A builder for a [`Client`], created by [`Client::builder`]. See [`Options`] for details on each
/// option.
#[derive(Debug, Clone, Default)]
#[must_use = "builders do nothing unless you call `build`"]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    options: Options,
}

impl Client {
    /// Returns a builder for configuring a client.
    ///
    /// ```no_run
    /// # use llm_config_client::{Client, Error};
    /// # fn main() -> Result<(), Error> {
    /// let client = Client::builder()
    ///     .endpoints(["10.0.0.1:50051", "10.0.0.2:50051"])
    ///     .token_file("/run/secrets/llm-config-token")
    ///     .build()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// Creates a client from environment variables. See [`ClientBuilder::from_env`].
    ///
    /// # Errors
    /// Returns an error if the variables are missing or invalid.
    pub fn from_env() -> Result<Self, Error> {
        ClientBuilder::from_env()?.build()
    }
}

/// Generates builder methods that delegate to [`Options`].
macro_rules! options {
    ($($name:ident: $type:ty,)*) => {$(
        #[doc = concat!("See [`Options::", stringify!($name), "`](method@Options::", stringify!($name), ").")]
        pub fn $name(mut self, $name: $type) -> Self {
            self.options = self.options.$name($name);
            self
        }
    )*};
}

impl ClientBuilder {
    /// Reads the same environment variables as the CLI: `LLM_CONFIG_ENDPOINTS` (comma-separated),
    /// `LLM_CONFIG_TOKEN` or `LLM_CONFIG_TOKEN_FILE`, `LLM_CONFIG_TLS_CA`, `LLM_CONFIG_TLS_CERT` and
    /// `LLM_CONFIG_TLS_KEY`. An empty variable counts as unset.
    ///
    /// # Errors
    /// Returns [`Error::InvalidArgument`] if there are no endpoints, or if the variables conflict.
    pub fn from_env() -> Result<Self, Error> {
        Self::from_variables(variables::read)
    }

    fn from_variables(read: impl Fn(&str) -> Option<String>) -> Result<Self, Error> {
        let invalid =
            |field, reason: &str| Err(Error::InvalidArgument { field, reason: reason.to_owned() });
        let Some(endpoints) = read("LLM_CONFIG_ENDPOINTS") else {
            return invalid(
                "LLM_CONFIG_ENDPOINTS",
                "not set; set it to a node's address, such as 127.0.0.1:8080",
            );
        };
        let builder = Self::default()
            .endpoints(endpoints.split(',').map(str::trim).filter(|text| !text.is_empty()));
        let builder = match (read("LLM_CONFIG_TOKEN"), read("LLM_CONFIG_TOKEN_FILE")) {
            (Some(_), Some(_)) => {
                return invalid(
                    "LLM_CONFIG_TOKEN",
                    "conflicts with LLM_CONFIG_TOKEN_FILE; unset one of them",
                );
            }
            (Some(token), None) => builder.token(token),
            (None, Some(path)) => builder.token_file(path),
            (None, None) => builder,
        };
        Ok(match variables::tls(read)? {
            Some(tls) => builder.tls(tls),
            None => builder,
        })
    }

    /// Adds node endpoints. Each is a gRPC or HTTP address in the form `HOST:PORT`, optionally
    /// prefixed with `http://` or `https://`. The client discovers the remaining nodes
    /// automatically.
    pub fn endpoints<E: Into<String>>(mut self, endpoints: impl IntoIterator<Item = E>) -> Self {
        self.endpoints.extend(endpoints.into_iter().map(Into::into));
        self
    }

    /// Adds a single endpoint.
    pub fn endpoint(self, endpoint: impl Into<String>) -> Self {
        self.endpoints([endpoint])
    }

    /// Replaces all options.
    pub fn options(mut self, options: Options) -> Self {
        self.options = options;
        self
    }

    options! {
        token: impl Into<String>,
        token_file: impl Into<PathBuf>,
        tls: TlsOptions,
        timeout: Duration,
        attempt_timeout: Duration,
        connect_timeout: Duration,
        session: bool,
        starting_revision: u64,
        follow_leader: bool,
        follow_members: bool,
        members_interval: Duration,
    }

    /// Creates the client. It connects lazily on first use.
    ///
    /// # Errors
    /// Returns [`Error::InvalidEndpoint`], [`Error::InvalidTls`] or [`Error::InvalidToken`] if the
    /// configuration is invalid.
    pub fn build(self) -> Result<Client, Error> {
        Client::with_options(self.endpoints, self.options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::non_empty;

    fn builder(variables: &str) -> Result<ClientBuilder, Error> {
        ClientBuilder::from_variables(|name| {
            let prefix = format!("{}=", name.strip_prefix("LLM_CONFIG_")?);
            variables.split(';').find_map(|pair| pair.strip_prefix(&prefix)).and_then(non_empty)
        })
    }

    #[test]
    fn reads_environment_variables() {
        let plain = builder("ENDPOINTS=a:1, b:2,\r\n;TOKEN=;TLS_CA=").unwrap();
        assert_eq!(plain.endpoints, ["a:1", "b:2"]);
        assert!(plain.options.token.is_none() && plain.options.tls.is_none());

        let secure = builder("ENDPOINTS=a:1;TOKEN_FILE=t;TLS_CA=ca;TLS_CERT=c;TLS_KEY=k").unwrap();
        assert!(secure.options.token.is_some());
        assert_eq!(
            secure.options.tls,
            Some(TlsOptions::default().ca_file("ca").identity_files("c", "k"))
        );

        for (variables, cause) in [
            ("", "LLM_CONFIG_ENDPOINTS: not set"),
            ("ENDPOINTS=a:1;TOKEN=t;TOKEN_FILE=t", "unset one"),
            ("ENDPOINTS=a:1;TLS_KEY=k", "together"),
        ] {
            assert!(builder(variables).unwrap_err().to_string().contains(cause), "{variables}");
        }
    }
}
