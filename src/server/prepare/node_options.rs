//! Generates a node's `node.yaml`.

use std::net::SocketAddr;

use super::host::{Host, urls};

pub(super) const HTTP_PORT: u16 = 8080;
pub(super) const GRPC_PORT: u16 = 50051;
const METRICS_PORT: u16 = 9090;
const RAFT_PORT: u16 = 50061;

/// Where the operator installs a node's directory.
pub(super) const INSTALL_DIR: &str = "/etc/llm-config";
const FILE_OPTIONS: [(&str, &str); 9] = [
    ("bootstrap-token-file", "secrets/bootstrap-token"),
    ("join-token-file", "secrets/join-token"),
    ("master-key-file", "secrets/master-key"),
    ("tls-cert", "tls/server.pem"),
    ("tls-key", "tls/server-key.pem"),
    ("tls-ca", "tls/ca.pem"),
    ("raft-tls-cert", "tls/peer.pem"),
    ("raft-tls-key", "tls/peer-key.pem"),
    ("raft-tls-ca", "tls/peer-ca.pem"),
];

pub(super) struct NodeOptions(Vec<(&'static str, String)>);

impl NodeOptions {
    /// Returns the options for `nodes[index]`.
    pub(super) fn new(nodes: &[Host], index: usize, off_site_location: Option<&str>) -> Self {
        let node = &nodes[index];
        let listen = |port| SocketAddr::new(node.listen_ip(), port).to_string();
        let mut options = vec![
            ("node-id", (index + 1).to_string()),
            ("advertise-raft", node.address(RAFT_PORT)),
            ("join", urls(nodes, HTTP_PORT)),
            ("http-addr", listen(HTTP_PORT)),
            ("metrics-addr", listen(METRICS_PORT)),
            ("grpc-addr", listen(GRPC_PORT)),
            ("raft-addr", listen(RAFT_PORT)),
        ];
        options.extend(FILE_OPTIONS.map(|(name, file)| (name, format!("{INSTALL_DIR}/{file}"))));
        if let Some(location) = off_site_location {
            options.push(("off-site-location", location.to_owned()));
        }
        Self(options)
    }

    pub(super) fn is_overridden_by(&self, variable: &str) -> bool {
        let Some(suffix) = variable.strip_prefix("LLM_CONFIG_") else { return false };
        let option = suffix.to_ascii_lowercase().replace('_', "-");
        self.0.iter().any(|(name, _)| *name == option)
    }

    pub(super) fn to_yaml(&self) -> String {
        let mut yaml = "# `llm-config-manager serve --help` describes every option.\n".to_owned();
        yaml.extend(self.0.iter().map(|(name, value)| format!("{name}: {}\n", scalar(value))));
        yaml
    }
}

/// Quotes a value that YAML would misread, such as an IPv6 address in brackets.
fn scalar(value: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b",-./:_".contains(&byte);
    if value.bytes().all(is_plain) && !value.ends_with(':') {
        value.to_owned()
    } else {
        serde_json::Value::from(value).to_string()
    }
}
