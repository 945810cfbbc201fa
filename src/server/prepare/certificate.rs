//! The `prepare certificate` command.

use std::path::{Path, PathBuf};

use clap::Args;
use llm_config_replica::StartError;

use super::host::Host;
use super::node_options::INSTALL_DIR;
use super::output::Output;
use super::signer::{Signer, SigningOptions};

#[derive(Debug, Args)]
pub struct Arguments {
    /// Directory that `prepare cluster` created. Only its `ca` subdirectory is needed
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// DNS name or IP address of the node. The certificate also covers the cluster's --san names
    #[arg(long, value_name = "NAME", value_parser = Host::parse)]
    node: Host,
    /// Directory for server.pem, peer.pem and their keys. Existing files are never overwritten
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    #[command(flatten)]
    signing: SigningOptions,
}

pub(super) fn run(arguments: &Arguments) -> Result<String, StartError> {
    let signer = Signer::load(&arguments.directory, &arguments.signing)?;
    let output = Output::create_or_extend(&arguments.output)?;
    let names = signer.issue(&arguments.node, &output, Path::new(""))?;
    output.commit()?;
    Ok(format!(
        "issued certificates for {}\n{}\n\n\
         {} belong in {INSTALL_DIR}/tls on {}; see docs/operations/tls.md.\n\
         A running node reloads them without a restart.\n",
        names.join(", "),
        signer.describe_expiry(),
        arguments.output.join("*.pem").display(),
        arguments.node.name,
    ))
}
