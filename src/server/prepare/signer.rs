//! The contents of the `ca` directory, and the node certificates that are issued from them.

use std::path::{Path, PathBuf};

use clap::Args;
use jiff::Timestamp;
use llm_config_net::tls::{File, Files, SHARED_PEER_NAME};
use llm_config_replica::StartError;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

use super::CA_DIR;
use super::ca::{Ca, days_from_now};
use super::host::Host;
use super::output::Output;
use super::text::read_text;

/// macOS and iOS reject server certificates that are valid for more than 825 days, and ours are
/// backdated.
const DAYS_MAX: i64 = 824;
/// Lists the cluster's `--san` names, so that a renewal can't drop a load balancer's name.
const NAMES_FILE: &str = "server-names";
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

#[derive(Debug, Args)]
pub(super) struct SigningOptions {
    /// Additional DNS name or IP address that clients connect to, such as a load balancer. Can be
    /// repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = Host::parse)]
    san: Vec<Host>,
    /// Lifetime of the node certificates in days, at most 824
    #[arg(long, value_name = "N", default_value_t = 730, value_parser = clap::value_parser!(u16).range(1..=DAYS_MAX))]
    days: u16,
    /// Sign the server certificates with your own CA (PEM). List an intermediate CA first, followed
    /// by its issuers up to the root
    #[arg(long, value_name = "FILE", requires = "ca_key")]
    ca_cert: Option<PathBuf>,
    /// Unencrypted private key (PEM) for --ca-cert. It is never copied
    #[arg(long, value_name = "FILE", requires = "ca_cert")]
    ca_key: Option<PathBuf>,
}

impl SigningOptions {
    fn external_ca(&self) -> Option<Files> {
        Some(Files {
            certificate: File { option: "--ca-cert", path: self.ca_cert.clone()? },
            key: File { option: "--ca-key", path: self.ca_key.clone()? },
        })
    }
}

pub(super) struct Signer {
    pub(super) server_ca: Ca,
    peer_ca: Ca,
    has_external_ca: bool,
    shared_names: Vec<Host>,
    requested_expiry_s: i64,
}

impl Signer {
    /// Creates the signer for a new cluster.
    pub(super) fn generate(options: &SigningOptions) -> Result<Self, StartError> {
        let server_ca = match options.external_ca() {
            Some(files) => Ca::load(&files)?,
            None => Ca::generate("server")?,
        };
        Ok(Self::new(server_ca, Ca::generate("peer")?, options))
    }

    /// Loads the signer of the cluster that was prepared in `directory`.
    pub(super) fn load(directory: &Path, options: &SigningOptions) -> Result<Self, StartError> {
        let directory = directory.join(CA_DIR);
        let saved_names = read_names(&directory.join(NAMES_FILE))?;
        let files = |name: &str| Files {
            certificate: File {
                option: "CA certificate",
                path: directory.join(format!("{name}.pem")),
            },
            key: File { option: "CA key", path: directory.join(format!("{name}-key.pem")) },
        };
        let server_ca = load_server_ca(&files("ca"), options)?;
        let mut signer = Self::new(server_ca, Ca::load(&files("peer-ca"))?, options);
        signer.shared_names.extend(saved_names);
        Ok(signer)
    }

    fn new(server_ca: Ca, peer_ca: Ca, options: &SigningOptions) -> Self {
        Self {
            server_ca,
            peer_ca,
            has_external_ca: options.ca_cert.is_some(),
            shared_names: options.san.clone(),
            requested_expiry_s: days_from_now(options.days),
        }
    }

    /// Writes the `ca` directory.
    pub(super) fn save(&self, output: &Output) -> Result<(), StartError> {
        let directory = Path::new(CA_DIR);
        self.write_roots(output, directory)?;
        if !self.has_external_ca {
            output.write(directory.join("ca-key.pem"), &self.server_ca.key_pem())?;
        }
        output.write(directory.join("peer-ca-key.pem"), &self.peer_ca.key_pem())?;
        let mut names =
            "# Additional names for every server certificate, one per line.\n".to_owned();
        names.extend(self.shared_names.iter().map(|host| format!("{}\n", host.name)));
        output.write(directory.join(NAMES_FILE), &names)
    }

    pub(super) fn write_roots(&self, output: &Output, directory: &Path) -> Result<(), StartError> {
        output.write(directory.join("ca.pem"), &self.server_ca.root_pem())?;
        output.write(directory.join("peer-ca.pem"), &self.peer_ca.root_pem())
    }

    /// Writes a node's certificates and keys, and returns the server certificate's names.
    pub(super) fn issue(
        &self,
        node: &Host,
        output: &Output,
        directory: &Path,
    ) -> Result<Vec<String>, StartError> {
        let expires_at_s = self.expires_at_s();
        let mut names = self.server_names(node, &LOOPBACK_NAMES);
        let server = match self.server_ca.issue(&names, &[ServerAuth], expires_at_s) {
            // A CA's name constraints can exclude the loopback names, which are only a convenience.
            Err(StartError::Usage(_)) => {
                names = self.server_names(node, &[]);
                self.server_ca.issue(&names, &[ServerAuth], expires_at_s)?
            }
            result => result?,
        };
        // A node's ID changes when its disk is replaced, so the certificate can't contain it.
        let peer_names = [SHARED_PEER_NAME.to_owned()];
        let peer = self.peer_ca.issue(&peer_names, &[ServerAuth, ClientAuth], expires_at_s)?;
        for (name, identity) in [("server", server), ("peer", peer)] {
            output.write(directory.join(format!("{name}.pem")), &identity.chain)?;
            output.write(directory.join(format!("{name}-key.pem")), &identity.key)?;
        }
        Ok(names)
    }

    fn server_names(&self, node: &Host, loopback_names: &[&str]) -> Vec<String> {
        let mut names = vec![node.name.clone()];
        let shared_names = self.shared_names.iter().map(|host| host.name.as_str());
        for name in shared_names.chain(loopback_names.iter().copied()) {
            if !names.iter().any(|listed| listed == name) {
                names.push(name.to_owned());
            }
        }
        names
    }

    /// A certificate that outlived its CA would stop working before its own expiry date.
    fn expires_at_s(&self) -> i64 {
        let ca_expiry_s =
            self.server_ca.signing.expires_at_s.min(self.peer_ca.signing.expires_at_s);
        self.requested_expiry_s.min(ca_expiry_s)
    }

    pub(super) fn describe_expiry(&self) -> String {
        let expiry = Timestamp::from_second(self.expires_at_s()).unwrap_or(Timestamp::MAX);
        let date = expiry.strftime("%Y-%m-%d").to_string();
        if self.expires_at_s() < self.requested_expiry_s {
            format!(
                "warning: the certificates expire with their CA on {date}; rotate the CA before then"
            )
        } else {
            format!("the certificates expire on {date}")
        }
    }
}

fn load_server_ca(saved: &Files, options: &SigningOptions) -> Result<Ca, StartError> {
    let Some(external) = options.external_ca() else {
        if !saved.key.path.exists() {
            return Err(StartError::Usage(format!(
                "{} is missing; if the cluster uses your own CA, pass --ca-cert and --ca-key",
                saved.key
            )));
        }
        return Ca::load(saved);
    };
    let ca = Ca::load(&external)?;
    // A node doesn't verify its own server certificate, so it would lock out every client.
    let is_trusted = ca
        .signing
        .is_trusted_by(&saved.certificate)
        .map_err(|error| StartError::Usage(error.to_string()))?;
    if !is_trusted {
        return Err(StartError::Usage(format!(
            "{}: clients trust a different root CA, {}; use that CA, or rotate the CA first",
            external.certificate,
            saved.certificate.path.display()
        )));
    }
    Ok(ca)
}

fn read_names(path: &Path) -> Result<Vec<Host>, StartError> {
    let invalid = |reason: String| StartError::Usage(format!("{}: {reason}", path.display()));
    let text = read_text(path).map_err(|reason| {
        invalid(format!("{reason}; specify the directory that `prepare cluster` created"))
    })?;
    let mut names = Vec::new();
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        if !line.is_empty() && !line.starts_with('#') {
            names.push(
                Host::parse(line).map_err(|reason| invalid(format!("line {number}: {reason}")))?,
            );
        }
    }
    Ok(names)
}
