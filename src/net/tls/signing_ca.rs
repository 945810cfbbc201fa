//! Loads and validates a CA that will sign certificates, so that a mistake shows before a node or a
//! client depends on them.

use std::collections::HashSet;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys, RootCertStore};
use x509_parser::prelude::X509Certificate;

use super::error::TlsError;
use super::file::{File, Files};
use super::names::{CertificateInfo, parse};
use super::provider::provider;

const CHAIN_HINT: &str = "provide the signing CA followed by its issuers, ending with the root CA";

/// A valid CA, its private key and its chain up to the root CA.
pub struct SigningCa {
    /// The CAs below the root, starting with the signing CA. Empty if the root signs.
    pub intermediates: Vec<CertificateDer<'static>>,
    /// The CA that clients trust.
    pub root: CertificateDer<'static>,
    /// The signing CA's private key.
    pub key: PrivateKeyDer<'static>,
    /// The earliest expiry time in the chain, in seconds since the Unix epoch.
    pub expires_at_s: i64,
}

impl SigningCa {
    /// Loads a CA from PEM files.
    ///
    /// # Errors
    /// Fails if the certificate isn't allowed to sign, the key doesn't match it, or the chain is
    /// incomplete or not currently valid.
    pub fn load(files: &Files) -> Result<Self, TlsError> {
        let file = &files.certificate;
        let mut chain = file.certificates(&file.read()?, CHAIN_HINT)?;
        let expires_at_s = check_chain(&chain).map_err(|reason| file.unusable(reason))?;
        let key = files.key.private_key(&files.key.read()?)?;
        match CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider()) {
            Ok(_) => {}
            Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
                return Err(TlsError::Mismatch {
                    key: files.key.clone(),
                    certificate: file.clone(),
                });
            }
            Err(error) => return Err(file.unusable(format!("unsupported CA or key ({error})"))),
        }
        let root = chain.pop().ok_or_else(|| file.unusable(CHAIN_HINT.to_owned()))?;
        Ok(Self { intermediates: chain, root, key, expires_at_s })
    }

    /// Returns the certificate that belongs to the key.
    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        self.intermediates.first().unwrap_or(&self.root)
    }

    /// Returns whether `bundle` contains this CA's root, or a renewal of it with the same key.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn is_trusted_by(&self, bundle: &File) -> Result<bool, TlsError> {
        let trusted = bundle.root_store(&bundle.read()?)?;
        Ok(self.root_store().roots.iter().any(|root| trusted.roots.contains(root)))
    }

    /// Verifies a certificate from this CA the way a client that connects to `name` would.
    ///
    /// # Errors
    /// Returns the reason that the client would reject the certificate.
    pub fn verify(&self, certificate: &CertificateDer<'_>, name: &str) -> Result<(), String> {
        let name = ServerName::try_from(name).map_err(|error| error.to_string())?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(self.root_store()), provider())
                .build()
                .map_err(|error| error.to_string())?;
        verifier
            .verify_server_cert(certificate, &self.intermediates, &name, &[], UnixTime::now())
            .map_err(|error| error.to_string())?;
        Ok(())
    }

    fn root_store(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates([self.root.clone()]);
        roots
    }
}

/// Returns the chain's earliest expiry time.
fn check_chain(chain: &[CertificateDer<'_>]) -> Result<i64, String> {
    let mut expires_at_s = i64::MAX;
    for (index, encoded) in chain.iter().enumerate() {
        let certificate = parse(encoded)?;
        if index == 0 {
            check_signer(&certificate)?;
        }
        let info = CertificateInfo::of(encoded)?;
        if let Some(reason) = info.validity_error() {
            return Err(format!("{}: {reason}; use a valid CA", certificate.subject()));
        }
        expires_at_s = expires_at_s.min(info.expires_at_s);
        // The last certificate must be its own issuer, because by default OpenSSL only accepts
        // chains that end with a root.
        let issuer = parse(chain.get(index + 1).unwrap_or(encoded))?;
        if certificate.issuer().as_raw() != issuer.subject().as_raw() {
            return Err(format!(
                "{} is not followed by its issuer, {}; {CHAIN_HINT}",
                certificate.subject(),
                certificate.issuer()
            ));
        }
    }
    Ok(expires_at_s)
}

fn check_signer(certificate: &X509Certificate<'_>) -> Result<(), String> {
    let subject = certificate.subject();
    if !certificate.is_ca() {
        return Err(format!("{subject} is not a CA; {CHAIN_HINT}"));
    }
    if let Ok(Some(usage)) = certificate.key_usage()
        && !usage.value.key_cert_sign()
    {
        return Err(format!(
            "{subject} is not allowed to sign; use a CA with the keyCertSign usage"
        ));
    }
    // rcgen keeps one value for each attribute, so it would write the wrong issuer name.
    let mut types = HashSet::new();
    if !subject
        .iter_attributes()
        .all(|attribute| types.insert(attribute.attr_type().to_id_string()))
    {
        return Err(format!(
            "a subject that repeats an attribute is not supported ({subject}); issue server.pem with the CA's own tools"
        ));
    }
    Ok(())
}
