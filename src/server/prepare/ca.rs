//! Generates CAs and signs certificates. Keys are ECDSA P-256. Certificates have the key identifiers
//! and key usages that OpenSSL's strict mode requires, which is the default since Python 3.13.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use llm_config_net::tls::pki_types::{CertificateDer, PrivateKeyDer};
use llm_config_net::tls::{Files, SigningCa};
use llm_config_replica::StartError;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

const CA_DAYS: u16 = 3650;
/// Certificates are backdated, so that a machine with a slow clock accepts them immediately.
const BACKDATE_S: i64 = 3600;
const PEM_LINE_BYTES: usize = 48;

pub(super) struct Ca {
    pub(super) signing: SigningCa,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate chain and its private key, in PEM format.
pub(super) struct Identity {
    pub(super) chain: String,
    pub(super) key: String,
}

impl Ca {
    pub(super) fn generate(role: &str) -> Result<Self, StartError> {
        // Verifiers look up a CA by its subject, and trust two CAs during a rotation.
        let name = format!("LLM Config {role} CA {}", uuid::Uuid::new_v4().simple());
        let expires_at_s = days_from_now(CA_DAYS);
        let mut params = parameters(&name, Vec::new(), expires_at_s)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(generation_error)?;
        let certificate = params.self_signed(&key).map_err(generation_error)?;
        let signing = SigningCa {
            intermediates: Vec::new(),
            root: certificate.der().clone(),
            key: PrivateKeyDer::Pkcs8(key.serialize_der().into()),
            expires_at_s,
        };
        Ok(Self { signing, issuer: Issuer::new(params, key) })
    }

    pub(super) fn load(files: &Files) -> Result<Self, StartError> {
        let signing =
            SigningCa::load(files).map_err(|error| StartError::Usage(error.to_string()))?;
        let issuer = KeyPair::try_from(&signing.key)
            .and_then(|key| Issuer::from_ca_cert_der(signing.certificate(), key))
            .map_err(|error| {
                StartError::Usage(format!("{}: unsupported CA or key ({error})", files.certificate))
            })?;
        Ok(Self { signing, issuer })
    }

    pub(super) fn root_pem(&self) -> String {
        pem(&self.signing.root)
    }

    pub(super) fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a certificate with a new key, and verifies it for each of `names`.
    pub(super) fn issue(
        &self,
        names: &[String],
        usages: &[ExtendedKeyUsagePurpose],
        expires_at_s: i64,
    ) -> Result<Identity, StartError> {
        // A host name can exceed the 64 characters that a common name allows.
        let mut params = parameters("LLM Config node", names.to_vec(), expires_at_s)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages.to_vec();
        let key = KeyPair::generate().map_err(generation_error)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(generation_error)?;
        for name in names {
            self.signing.verify(certificate.der(), name).map_err(|reason| {
                StartError::Usage(format!(
                    "clients would reject this CA's certificate for {} ({reason}); check the CA's chain and \
                     constraints. A CA whose subject repeats an attribute, such as DC, is not supported",
                    names.join(", ")
                ))
            })?;
        }
        let mut chain = pem(certificate.der());
        chain.extend(self.signing.intermediates.iter().map(pem));
        Ok(Identity { chain, key: key.serialize_pem() })
    }
}

/// Returns a time in seconds since the Unix epoch.
pub(super) fn days_from_now(days: u16) -> i64 {
    Timestamp::now().as_second() + i64::from(days) * 24 * 3600
}

fn parameters(
    common_name: &str,
    names: Vec<String>,
    expires_at_s: i64,
) -> Result<CertificateParams, StartError> {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let time = |seconds: i64| epoch + Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
    let mut params = CertificateParams::new(names).map_err(generation_error)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = time(Timestamp::now().as_second() - BACKDATE_S);
    params.not_after = time(expires_at_s);
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Encodes a certificate. The operator's file is never copied, because it may also contain the key.
fn pem(certificate: &CertificateDer<'_>) -> String {
    let lines: Vec<_> =
        certificate.chunks(PEM_LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

fn generation_error(error: rcgen::Error) -> StartError {
    StartError::Runtime(format!("failed to generate a certificate: {error}"))
}
