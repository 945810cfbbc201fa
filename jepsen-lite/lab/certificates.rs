//! Peer certificates from two CAs: one that every node trusts, and a foreign one.

use std::fs;
use std::process::Command;

use super::{Lab, command};

const TRUSTED: &str = "trusted";
const FOREIGN: &str = "foreign";
const NEW_CERTIFICATE: &str =
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650";

impl Lab {
    pub(super) fn create_certificates(&self, slots: &[u8]) -> anyhow::Result<()> {
        for name in [TRUSTED, FOREIGN] {
            let stem = self.file(name);
            let stem = stem.display();
            command::line(&format!(
                "{NEW_CERTIFICATE} -subj /CN={name} -keyout {stem}.ca-key -out {stem}.ca"
            ))?;
            command::line(&format!(
                "{NEW_CERTIFICATE} -subj /CN=peer -CA {stem}.ca -CAkey {stem}.ca-key \
                 -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:peer.llm-config \
                 -keyout {stem}.key -out {stem}.cert"
            ))?;
        }
        slots.iter().try_for_each(|slot| self.install_certificate(*slot, true))
    }

    /// Replaces a node's certificate. The node itself trusts it either way, so it loads the file.
    pub fn install_certificate(&self, slot: u8, is_trusted: bool) -> anyhow::Result<()> {
        let issuer = if is_trusted { TRUSTED } else { FOREIGN };
        let read = |name: &str, part: &str| fs::read(self.file(&format!("{name}.{part}")));
        let bundle = [read(TRUSTED, "ca")?, read(issuer, "ca")?].concat();
        fs::write(self.file(&format!("n{slot}.ca")), bundle)?;
        for part in ["cert", "key"] {
            fs::write(self.file(&format!("n{slot}.{part}")), read(issuer, part)?)?;
        }
        Ok(())
    }

    pub(super) fn pass_certificates(&self, slot: u8, command: &mut Command) {
        for part in ["ca", "cert", "key"] {
            command.arg(format!("--raft-tls-{part}")).arg(self.file(&format!("n{slot}.{part}")));
        }
    }
}
