//! The `prepare` commands, which generate a secure cluster's files without using the network.
//!
//! `prepare cluster` writes a directory for each node, which mirrors `/etc/llm-config`, and two that
//! stay with the operator: `admin` and `ca`. `prepare certificate` only needs `ca`.
//!
//! There are two CAs, because a peer certificate grants full access to the cluster. The CA that
//! clients trust can be the operator's own, but the peer CA never signs anything else.

mod admin_env;
mod ca;
mod certificate;
mod cluster;
mod env_file;
mod host;
mod node_options;
mod output;
mod signer;
mod text;

use clap::Subcommand;
use llm_config_replica::StartError;

const ADMIN_DIR: &str = "admin";
const CA_DIR: &str = "ca";

/// The `prepare` subcommands.
#[derive(Debug, Subcommand)]
pub enum Prepare {
    /// Generate the files for a new cluster with TLS, authentication and automatic membership
    ///
    /// Writes a directory for each node, the administrator's credentials and the CAs. No file is
    /// ever overwritten.
    Cluster(cluster::Arguments),
    /// Issue new or renewed certificates for one node of a prepared cluster
    Certificate(certificate::Arguments),
}

impl Prepare {
    /// Writes all of the files, or none if one already exists or an input is invalid. Returns
    /// the command's output, which contains no secrets.
    pub fn run(&self) -> Result<String, StartError> {
        match self {
            Self::Cluster(arguments) => cluster::run(arguments),
            Self::Certificate(arguments) => certificate::run(arguments),
        }
    }
}
