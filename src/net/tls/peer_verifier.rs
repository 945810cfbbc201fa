//! Verifies the certificate of the node that an outgoing peer connection reached.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use super::names::{Names, PeerScope, SHARED_PEER_NAME};

/// Wraps the standard verifier so that a shared peer certificate is valid for any node name. The
/// standard verifier still performs every check.
#[derive(Debug)]
pub(super) struct PeerVerifier(pub(super) Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        node_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let names = Names::of(certificate).map_err(|_| CertificateError::BadEncoding)?;
        let expected_name = match names.peer_scope() {
            Some(PeerScope::AnyNode) => &ServerName::try_from(SHARED_PEER_NAME)
                .map_err(|error| Error::General(error.to_string()))?,
            Some(PeerScope::Node(_)) | None => node_name,
        };
        self.0.verify_server_cert(certificate, intermediates, expected_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
