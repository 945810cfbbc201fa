//! Reads, parses and validates certificate, key and CA files.

use std::hash::BuildHasher;
use std::sync::Arc;

use llm_config_text::Error as TextError;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys, RootCertStore};

use super::error::TlsError;
use super::file::{File, Files};
use super::names::CertificateInfo;
use super::provider::provider;

/// The file size limit, several times the size of a typical system CA bundle.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The maximum chain length. Real chains are much shorter, and the whole chain is sent in every
/// handshake.
const CHAIN_MAX: usize = 16;
const CERTIFICATE_HINT: &str = "provide the certificate followed by any intermediates";
const KEY_HINT: &str =
    "provide an unencrypted private key (`openssl pkey -in FILE` removes a passphrase)";
const CA_HINT: &str = "provide one or more CA certificates";

impl File {
    pub(crate) fn read(&self) -> Result<Vec<u8>, TlsError> {
        let text = llm_config_text::read_pem_file(&self.path, FILE_BYTES_MAX);
        text.map(String::into_bytes).map_err(|error| match error {
            TextError::Io(source) => TlsError::Unreadable { file: self.clone(), source },
            TextError::TooLarge { bytes_max } => {
                TlsError::TooLarge { file: self.clone(), max: bytes_max }
            }
            other => self.unusable(other.to_string()),
        })
    }

    fn not_pem(&self, what: &'static str, hint: &'static str) -> TlsError {
        TlsError::NotPem { file: self.clone(), what, hint }
    }

    pub(crate) fn unusable(&self, reason: String) -> TlsError {
        TlsError::Unusable { file: self.clone(), reason }
    }

    /// Parses one or more PEM certificates.
    pub(crate) fn certificates(
        &self,
        bytes: &[u8],
        hint: &'static str,
    ) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let result: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes).collect();
        match result {
            Ok(certificates) if !certificates.is_empty() => Ok(certificates),
            // Discard the parser's error: it may quote the file, which could be a private key.
            Ok(_) | Err(_) => Err(self.not_pem("certificate", hint)),
        }
    }

    pub(crate) fn private_key(&self, bytes: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
        PrivateKeyDer::from_pem_slice(bytes).map_err(|_| self.not_pem("private key", KEY_HINT))
    }

    /// Parses the trusted CAs. An invalid CA is an error, because skipping it would only surface
    /// later as a failed handshake.
    pub(crate) fn root_store(&self, bytes: &[u8]) -> Result<Arc<RootCertStore>, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates(bytes, CA_HINT)? {
            roots.add(certificate).map_err(|error| {
                self.unusable(format!("invalid CA certificate ({error}); {CA_HINT}"))
            })?;
        }
        Ok(Arc::new(roots))
    }
}

/// The files that make up one TLS configuration. They are reloaded together.
#[derive(Debug, Clone)]
pub(crate) struct FileSet {
    pub(crate) identity: Files,
    pub(crate) ca: Option<File>,
    /// See [`super::Audience::ca`]. A move to another CA replaces it together with the certificate.
    pub(crate) audience_ca: Option<File>,
}

type Bytes = Result<Vec<u8>, TlsError>;

/// The raw contents of a file set.
pub(crate) struct Contents {
    certificate: Bytes,
    key: Bytes,
    ca: Option<Bytes>,
    audience_ca: Option<Bytes>,
}

/// Parsed and validated certificates and keys.
pub(crate) struct Material {
    pub(crate) identity: CertifiedKey,
    /// Metadata for the local certificate.
    pub(crate) info: CertificateInfo,
    /// The certificate that limits the life of the chain, which may be a CA.
    pub(crate) first_to_expire: CertificateInfo,
    /// The CA that needs a renewal first, apart from `first_to_expire`.
    pub(crate) later_issuer: Option<CertificateInfo>,
    pub(crate) roots: Option<Arc<RootCertStore>>,
    /// `None` if that file is unusable, because a listener doesn't need it.
    pub(crate) audience_roots: Option<Arc<RootCertStore>>,
}

impl FileSet {
    pub(crate) fn read(&self) -> Contents {
        Contents {
            certificate: self.identity.certificate.read(),
            key: self.identity.key.read(),
            ca: self.ca.as_ref().map(File::read),
            audience_ca: self.audience_ca.as_ref().map(File::read),
        }
    }

    pub(crate) fn parse(&self, contents: Contents) -> Result<Material, TlsError> {
        let Files { certificate, key } = &self.identity;
        let chain = certificate.certificates(&contents.certificate?, CERTIFICATE_HINT)?;
        if chain.len() > CHAIN_MAX {
            return Err(certificate.unusable(format!(
                "chain has {} certificates (maximum {CHAIN_MAX}); {CERTIFICATE_HINT}",
                chain.len()
            )));
        }
        let unreadable = |reason| certificate.unusable(format!("{reason}; {CERTIFICATE_HINT}"));
        let infos = chain.iter().map(CertificateInfo::of).collect::<Result<Vec<_>, _>>();
        let infos = infos.map_err(unreadable)?;
        let info = CertificateInfo::of_chain(infos.clone());
        let info = info.ok_or_else(|| certificate.not_pem("certificate", CERTIFICATE_HINT))?;
        let private = key.private_key(&contents.key?)?;
        let identity = CertifiedKey::from_der(chain, private, &provider());
        let identity = identity.map_err(|error| match error {
            Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
                TlsError::Mismatch { key: key.clone(), certificate: certificate.clone() }
            }
            error => key.unusable(format!("invalid private key ({error}); {KEY_HINT}")),
        })?;
        let mut roots = None;
        let mut trusted = Vec::new();
        if let (Some(file), Some(bytes)) = (&self.ca, contents.ca) {
            let bytes = bytes?;
            roots = Some(file.root_store(&bytes)?);
            trusted
                .extend(file.certificates(&bytes, CA_HINT)?.iter().flat_map(CertificateInfo::of));
        }
        let by_expiry = CertificateInfo::by_expiry(&infos, &trusted);
        let first_to_expire = by_expiry.first().copied().unwrap_or(&info).clone();
        let later_issuer = CertificateInfo::most_urgent_later_issuer(&by_expiry).cloned();
        let audience_roots = match (&self.audience_ca, contents.audience_ca) {
            (Some(file), Some(Ok(bytes))) => file.root_store(&bytes).ok(),
            _ => None,
        };
        Ok(Material { identity, info, first_to_expire, later_issuer, roots, audience_roots })
    }
}

impl Contents {
    /// Hashes the contents, including read errors. The result is only meaningful within this
    /// process.
    pub(crate) fn fingerprint(&self, hasher: &impl BuildHasher) -> u64 {
        let cas = [&self.ca, &self.audience_ca].map(|ca| ca.as_ref().map(hashable));
        hasher.hash_one((hashable(&self.certificate), hashable(&self.key), cas))
    }
}

fn hashable(bytes: &Bytes) -> Result<&[u8], String> {
    bytes.as_deref().map_err(ToString::to_string)
}
