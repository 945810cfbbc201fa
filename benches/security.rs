//! Configures either system for tokens, TLS for clients, and mutual TLS between nodes.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use llm_config_tests::Cluster;
use tonic::transport::Certificate;

use crate::REPOSITORY;
use crate::deployment::text;
use crate::system::{Authorization, System};

/// Writes a new token to a file for `--bootstrap-token-file`, and returns the token.
pub fn write_token(path: &Path) -> anyhow::Result<String> {
    let token = text(43);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(token.as_bytes())?;
    Ok(token)
}

/// Turns on authentication, and returns the clients' header. etcd can only issue its token after it
/// has started.
pub fn require_token(system: System, servers: &mut Cluster) -> anyhow::Result<Authorization> {
    if system == System::Etcd {
        return Ok(Authorization(None));
    }
    let path = servers.dir.path().join("token");
    for node in &mut servers.nodes {
        node.extra_args.push(format!("--bootstrap-token-file={}", path.display()));
        node.auth = true;
    }
    Ok(Authorization(Some(format!("Bearer {}", write_token(&path)?).parse()?)))
}

/// Creates certificates and adds them to the nodes' options. Returns the CA.
pub fn require_tls(system: System, servers: &mut Cluster) -> anyhow::Result<Certificate> {
    let dir = servers.dir.path();
    let output = Command::new(format!("{REPOSITORY}/cluster/tls/make-test-ca.sh"))
        .arg(dir)
        .args(
            servers
                .nodes
                .iter()
                .flat_map(|node| ["--host".into(), node.ports.grpc.ip().to_string()]),
        )
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let path_option = |name: &str, file: &str| format!("--{name}={}", dir.join(file).display());
    let names = if system == System::Etcd {
        ["cert-file", "key-file", "peer-cert-file", "peer-key-file", "peer-trusted-ca-file"]
    } else {
        ["tls-cert", "tls-key", "raft-tls-cert", "raft-tls-key", "raft-tls-ca"]
    };
    for node in &mut servers.nodes {
        let [cert, key] = ["", "-key"].map(|suffix| format!("node-{}{suffix}.pem", node.id));
        let files = ["server.pem", "server-key.pem", &cert, &key, "ca.pem"];
        node.extra_args.extend(names.iter().zip(files).map(|(name, file)| path_option(name, file)));
        node.extra_args.extend((system == System::Etcd).then(|| "--peer-client-cert-auth".into()));
    }
    Ok(Certificate::from_pem(fs::read(dir.join("ca.pem"))?))
}
