//! A certificate authority for tests. It issues certificates with arbitrary names and writes them
//! to files. Other crates include this file in their tests.
#![allow(dead_code, reason = "each test binary uses a different subset")]
#![allow(clippy::unwrap_used, reason = "panicking is fine in tests")]

use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};

/// A test CA. Each instance has its own key, even if the names are the same.
pub struct TestCa(CertifiedIssuer<'static, KeyPair>);

/// A PEM-encoded certificate and private key.
#[derive(Clone)]
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

impl TestCa {
    pub fn new(name: &str) -> Self {
        Self::until(4095, name)
    }

    /// Creates a CA that expires at the end of a year.
    pub fn until(year: i32, name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(year, 12, 31);
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Creates a certificate with a common name and alternative names: DNS names, IP addresses and URIs (with `://`).
    pub fn issue(&self, common_name: &str, names: &[&str]) -> Issued {
        self.issue_until(2999, common_name, names)
    }

    /// Creates a certificate that expires at the end of a year.
    pub fn issue_until(&self, year: i32, common_name: &str, names: &[&str]) -> Issued {
        let (uris, plain): (Vec<&str>, Vec<&str>) =
            names.iter().partition(|name| name.contains("://"));
        let plain: Vec<String> = plain.into_iter().map(str::to_owned).collect();
        let mut params = CertificateParams::new(plain).unwrap();
        let uris = uris.into_iter().map(|uri| SanType::URI(uri.try_into().unwrap()));
        params.subject_alt_names.extend(uris);
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.not_before = date_time_ymd(2000, 1, 1);
        params.not_after = date_time_ymd(year, 12, 31);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        Issued { certificate: certificate.pem(), key: key.serialize_pem() }
    }

    /// Creates a node certificate for use on localhost.
    pub fn node(&self, id: u64) -> Issued {
        self.issue(&format!("node {id}"), &[&format!("node-{id}.llm-config"), "localhost"])
    }

    /// Creates a peer certificate that is valid for any node ID.
    pub fn shared_peer(&self) -> Issued {
        self.issue("peer", &["peer.llm-config"])
    }
}

/// The paths of a certificate and its key.
#[derive(Debug, Clone)]
pub struct Written {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl Issued {
    /// Writes `NAME.pem` and `NAME-key.pem`, replacing any existing files.
    pub fn write(&self, dir: &Path, name: &str) -> Written {
        let paths = Written {
            certificate: dir.join(format!("{name}.pem")),
            key: dir.join(format!("{name}-key.pem")),
        };
        std::fs::write(&paths.certificate, &self.certificate).unwrap();
        std::fs::write(&paths.key, &self.key).unwrap();
        paths
    }
}
