//! Tests the systemd backup script against a node that uses TLS.

use std::fs;
use std::process::Command;

use llm_config_tests::{
    Cluster, assert_contains, cli_path, server, server_path, succeed, wait_until,
};

use super::authority::TestCa;

const SCRIPT: &str = include_str!("../../cluster/systemd/llm-config-backup");
const CONFIG_PATH: &str = "/etc/llm-config/node.yaml";

#[test]
fn uses_the_tls_settings_from_its_environment() {
    let mut cluster = Cluster::new(1);
    let dir = cluster.dir.path().to_owned();
    let node = &mut cluster.nodes[0];
    // The script reads the CA's path from YAML, which must not fold a path of this length.
    let tls_dir = dir.join("tls".repeat(30));
    fs::create_dir(&tls_dir).unwrap();
    let issuer = TestCa::new("clients");
    let ca = tls_dir.join("ca.pem");
    fs::write(&ca, issuer.pem()).unwrap();
    let ip = node.ports.grpc.ip().to_string();
    let server_files = issuer.issue("server", &[&ip]).write(&tls_dir, "server");
    let client_files = issuer.issue("backups", &[]).write(&tls_dir, "backups");

    let mut lines = vec!["node-id: 1".to_owned(), format!("grpc-addr: {}", node.ports.grpc)];
    lines.push(format!("data-dir: {}", node.data_dir.display()));
    for (option, path) in [
        ("tls-cert", &server_files.certificate),
        ("tls-key", &server_files.key),
        ("tls-client-ca", &ca),
    ] {
        lines.push(format!("{option}: {}", path.display()));
        node.extra_args.push(format!("--{option}={}", path.display()));
    }
    let config = dir.join("node.yaml");
    fs::write(&config, lines.join("\n")).unwrap();
    node.start();
    // Unlike the health checks, the metrics don't use TLS.
    wait_until("the node has a quorum", || node.metric("llm_config_raft_has_quorum") > Some(0.0));

    // These variables are meant for the CLI, but the server reads variables with the same names.
    let variables = [
        ("LLM_CONFIG_TLS_CA", &ca),
        ("LLM_CONFIG_TLS_CERT", &client_files.certificate),
        ("LLM_CONFIG_TLS_KEY", &client_files.key),
    ];
    // If the script couldn't load the configuration, the CLI would connect to its default endpoint.
    succeed(server().args(["serve", "--print-config", "--config"]).arg(&config).envs(variables));
    assert_contains(SCRIPT, CONFIG_PATH);

    let store = dir.join("store");
    fs::create_dir(&store).unwrap();
    let [cli_dir, server_dir] =
        [cli_path(), server_path()].map(|path| path.parent().unwrap().display().to_string());
    let output = Command::new("/bin/sh")
        .args(["-c", &SCRIPT.replace(CONFIG_PATH, config.to_str().unwrap())])
        .env_clear()
        .env("PATH", format!("{cli_dir}:{server_dir}:/usr/bin:/bin"))
        .env("BACKUP_DIR", &store)
        .envs(variables)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(fs::read_dir(store).unwrap().count(), 2, "expected a backup and its alias");
}
