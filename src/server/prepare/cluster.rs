//! The `prepare cluster` command.

use std::path::{Path, PathBuf};

use clap::Args;
use llm_config_replica::StartError;
use llm_config_service::access::new_token;
use llm_config_service::secrets::generate_key_text;
use llm_config_service::settings;

use super::host::Host;
use super::node_options::{INSTALL_DIR, NodeOptions};
use super::output::Output;
use super::signer::{Signer, SigningOptions};
use super::text::quote;
use super::{ADMIN_DIR, CA_DIR, admin_env, env_file};

#[derive(Debug, Args)]
pub struct Arguments {
    /// Directory to create. It must not exist
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// DNS names or IP addresses at which clients and other nodes reach the nodes
    #[arg(long, required = true, value_name = "NAME[,NAME…]", value_delimiter = ',', value_parser = Host::parse)]
    nodes: Vec<Host>,
    /// Where the leader uploads off-site backups, as s3://BUCKET/PREFIX
    #[arg(long, value_name = "URL")]
    off_site_location: Option<String>,
    /// File of NAME=VALUE lines for every node's environment, such as the AWS variables for
    /// off-site backups
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    #[command(flatten)]
    signing: SigningOptions,
}

pub(super) fn run(arguments: &Arguments) -> Result<String, StartError> {
    let nodes = &arguments.nodes;
    check_nodes(nodes).map_err(|reason| StartError::Usage(format!("--nodes: {reason}")))?;
    // clap would print an invalid URL, which may contain credentials.
    let location = arguments
        .off_site_location
        .as_deref()
        .map(settings::off_site_location)
        .transpose()
        .map_err(|reason| StartError::Usage(format!("--off-site-location: {reason}")))?;
    let options = |index| NodeOptions::new(nodes, index, location.as_deref());
    let environment = env_file::render(arguments.env_file.as_deref(), &options(0))?;
    let signer = Signer::generate(&arguments.signing)?;
    let bootstrap_token = new_token().map_err(runtime_error)?.text + "\n";
    let join_token = new_token().map_err(runtime_error)?.text + "\n";
    let master_key = generate_key_text().map_err(runtime_error)?;

    let output = Output::create(&arguments.directory)?;
    let mut report = format!("created {}\n", arguments.directory.display());
    for (index, node) in nodes.iter().enumerate() {
        let directory = Path::new(&node.directory);
        let names = signer.issue(node, &output, &directory.join("tls"))?;
        signer.write_roots(&output, &directory.join("tls"))?;
        output.write(directory.join("secrets/bootstrap-token"), &bootstrap_token)?;
        output.write(directory.join("secrets/join-token"), &join_token)?;
        output
            .write(directory.join("secrets/master-key"), &format!("{}\n", master_key.as_str()))?;
        output.write(directory.join("llm-config-manager.env"), &environment)?;
        output.write(directory.join("node.yaml"), &options(index).to_yaml())?;
        report += &format!(
            "  {}/: options, secrets and certificates for {}\n",
            node.directory,
            names.join(", ")
        );
    }

    let admin = Path::new(ADMIN_DIR);
    let absolute_admin =
        std::path::absolute(arguments.directory.join(admin)).map_err(runtime_error)?;
    output.write(admin.join("bootstrap-token"), &bootstrap_token)?;
    output.write(admin.join("token"), &bootstrap_token)?;
    output.write(admin.join("ca.pem"), &signer.server_ca.root_pem())?;
    output.write(admin.join("env"), &admin_env::render(&absolute_admin, nodes))?;
    report += &format!("  {ADMIN_DIR}/: the administrator's credentials\n");

    signer.save(&output)?;
    report +=
        &format!("  {CA_DIR}/: the keys for issuing certificates; never copy them to a node\n");
    output.commit()?;
    Ok(format!(
        "{report}{}\n{}\n{}",
        signer.describe_expiry(),
        warnings(arguments),
        next_steps(arguments)
    ))
}

fn check_nodes(nodes: &[Host]) -> Result<(), String> {
    let has_remote_node = nodes.iter().any(|node| !node.listen_ip().is_loopback());
    for (index, node) in nodes.iter().enumerate() {
        let name = node.name.as_str();
        if [ADMIN_DIR, CA_DIR].contains(&name) {
            return Err(format!(
                "the directory name {name:?} is reserved; use the node's fully qualified name or IP address"
            ));
        }
        if nodes[..index].iter().any(|earlier| earlier.name == name) {
            return Err(format!("{name} is listed twice"));
        }
        if has_remote_node && node.listen_ip().is_loopback() {
            return Err(format!(
                "the other nodes cannot connect to {name}; use the machine's name"
            ));
        }
    }
    Ok(())
}

fn warnings(arguments: &Arguments) -> String {
    let mut warnings = String::new();
    if arguments.nodes.len() < 3 {
        warnings += "warning: a cluster with fewer than three nodes stops if one fails\n";
    }
    if arguments.off_site_location.is_none() {
        warnings += "note: to enable off-site backups, set off-site-location in each node.yaml\n";
    }
    warnings
}

fn next_steps(arguments: &Arguments) -> String {
    let directory = arguments.directory.display();
    let env = quote(&arguments.directory.join(ADMIN_DIR).join("env").to_string_lossy());
    // A fourth or sixth voter doesn't tolerate another failure, so it is more useful as a standby.
    let voters = match arguments.nodes.len() {
        4 => 3,
        count => count.min(5),
    };
    format!(
        "Next steps (see docs/operations/production.md):
  1. Install each node's directory as {INSTALL_DIR} on that node, and start the service.
  2. Create the cluster:
       . {env}
       llm-config-manager bootstrap --voters {voters}
  3. Store {directory} securely, separately from your backups. A restore needs its master key.
"
    )
}

fn runtime_error(error: impl std::fmt::Display) -> StartError {
    StartError::Runtime(error.to_string())
}
