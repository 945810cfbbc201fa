//! TLS options. They are validated when the client is created.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use crate::error::Error;
use crate::retry::causes;

const CERTIFICATE: &[u8] = b"-----BEGIN CERTIFICATE-----";

/// Maximum size of a certificate or key file.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// TLS options. By default, the client trusts the system's root CAs and doesn't present a client
/// certificate.
///
/// ```no_run
/// # use llm_config_client::TlsOptions;
/// let tls = TlsOptions::default().ca_file("ca.pem").identity_files("app.pem", "app-key.pem");
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsOptions {
    /// PEM-encoded CA certificates used to verify the nodes.
    pub ca_pem: Option<Vec<u8>>,
    /// Path to a PEM file with CA certificates. The file is reloaded when it changes.
    pub ca_file: Option<PathBuf>,
    /// The client's PEM-encoded certificate chain and private key.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
    /// Paths to the client's certificate chain and private key. The files are reloaded when they
    /// change.
    pub identity_files: Option<(PathBuf, PathBuf)>,
    /// The server name to verify in node certificates. Defaults to the endpoint's host.
    pub domain: Option<String>,
}

/// Omits the private key.
impl fmt::Debug for TlsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsOptions")
            .field("own_ca", &self.ca_pem.is_some())
            .field("ca_file", &self.ca_file)
            .field("identity", &self.identity.is_some())
            .field("identity_files", &self.identity_files)
            .field("domain", &self.domain)
            .finish()
    }
}

impl TlsOptions {
    /// Sets [`TlsOptions::ca_pem`].
    #[must_use]
    pub fn ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.ca_pem = Some(pem.into());
        self
    }

    /// Sets [`TlsOptions::identity`].
    #[must_use]
    pub fn identity(
        mut self,
        certificate_pem: impl Into<Vec<u8>>,
        key_pem: impl Into<Vec<u8>>,
    ) -> Self {
        self.identity = Some((certificate_pem.into(), key_pem.into()));
        self
    }

    /// Sets [`TlsOptions::ca_file`].
    #[must_use]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca_file = Some(path.into());
        self
    }

    /// Sets [`TlsOptions::identity_files`].
    #[must_use]
    pub fn identity_files(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        self.identity_files = Some((certificate.into(), key.into()));
        self
    }

    pub(crate) fn has_files(&self) -> bool {
        self.ca_file.is_some() || self.identity_files.is_some()
    }

    /// Returns a copy of the options with each file path replaced by the file's current contents.
    ///
    /// # Errors
    /// Returns [`Error::InvalidTls`] if a file cannot be read.
    pub fn read(&self) -> Result<Self, Error> {
        let mut content = self.clone();
        if let Some(path) = content.ca_file.take() {
            content.ca_pem = Some(read(&path)?);
        }
        if let Some((certificate, key)) = content.identity_files.take() {
            content.identity = Some((read(&certificate)?, read(&key)?));
        }
        Ok(content)
    }

    /// Sets [`TlsOptions::domain`].
    #[must_use]
    pub fn domain(mut self, domain: impl Into<String>) -> Self {
        self.domain = Some(domain.into());
        self
    }

    fn config(&self, handshake_timeout: Duration) -> Result<ClientTlsConfig, Error> {
        let has_certificate =
            |pem: &[u8]| pem.windows(CERTIFICATE.len()).any(|window| window == CERTIFICATE);
        let mut config = match &self.ca_pem {
            Some(pem) if has_certificate(pem) => {
                ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem))
            }
            Some(_) => return Err(invalid("no certificates found in CA bundle")),
            None => ClientTlsConfig::new().with_native_roots(),
        };
        if let Some((certificate, key)) = &self.identity {
            if !has_certificate(certificate) {
                return Err(invalid("client certificate is not PEM-encoded"));
            }
            config = config.identity(Identity::from_pem(certificate, key));
        }
        if let Some(domain) = &self.domain {
            config = config.domain_name(domain.clone());
        }
        // Without a timeout, a peer that stalls during the handshake would block all later calls.
        Ok(config.timeout(handshake_timeout))
    }

    /// Enables TLS on an endpoint. The files must already have been loaded with
    /// [`read`](Self::read).
    pub(crate) fn secure(
        &self,
        endpoint: Endpoint,
        handshake_timeout: Duration,
    ) -> Result<Endpoint, Error> {
        endpoint.tls_config(self.config(handshake_timeout)?).map_err(|error| {
            // Use the causes, because the top-level message is just "transport error".
            let causes: Vec<String> = causes(&error).map(ToString::to_string).collect();
            invalid(&causes.join(": "))
        })
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let text = llm_config_text::read_pem_file(path, FILE_BYTES_MAX);
    text.map(String::into_bytes).map_err(|error| invalid(&format!("{}: {error}", path.display())))
}

fn invalid(reason: &str) -> Error {
    Error::InvalidTls { reason: reason.to_owned() }
}
