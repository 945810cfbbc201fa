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
use crate::system::{Authorization, Remote, System};

/// Writes a new token to a file for `--bootstrap-token-file`, and returns the token.
pub fn write_token(path: &Path) -> anyhow::Result<String> {
    let token = text(43);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(token.as_bytes())?;
    Ok(token)
}

/// Creates certificates and adds them to the nodes' options. Returns the client credentials. etcd
/// can only issue its token after it has started.
pub fn configure(system: System, servers: &mut Cluster) -> anyhow::Result<Remote> {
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
    let (names, auth_option, header) = if system == System::Etcd {
        let names =
            ["cert-file", "key-file", "peer-cert-file", "peer-key-file", "peer-trusted-ca-file"];
        (names, "--peer-client-cert-auth".to_owned(), None)
    } else {
        let names = ["tls-cert", "tls-key", "raft-tls-cert", "raft-tls-key", "raft-tls-ca"];
        let header = format!("Bearer {}", write_token(&dir.join("token"))?).parse()?;
        (names, path_option("bootstrap-token-file", "token"), Some(header))
    };
    for node in &mut servers.nodes {
        let [cert, key] = ["", "-key"].map(|suffix| format!("node-{}{suffix}.pem", node.id));
        let files = ["server.pem", "server-key.pem", &cert, &key, "ca.pem"];
        node.extra_args.extend(names.iter().zip(files).map(|(name, file)| path_option(name, file)));
        node.extra_args.push(auth_option.clone());
        node.auth = true;
    }
    let ca = Some(Certificate::from_pem(fs::read(dir.join("ca.pem"))?));
    Ok(Remote { ca, authorization: Authorization(header), ..Remote::default() })
}
