//! Tests that the `restart` health check judges the options that the next start would load.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use llm_config_tests::{
    Cluster, Node, assert_contains, command, finish, own_ip, server_path, wait_for,
    write_master_key,
};

const UNPRIVILEGED_ID: u32 = 65_534;
const SECRET: &str = "hunter2";

/// A single node that has all of its options in a file, and doesn't run as root.
struct Configured {
    cluster: Cluster,
    binary: PathBuf,
}

impl Configured {
    fn start() -> Self {
        let mut this = Self { cluster: Cluster::new(1), binary: server_path() };
        write_master_key(&this.path("master-key"), 1);
        this.write_options(&[]);
        if rustix::process::geteuid().is_root() {
            // Other users may be unable to enter the build directory.
            let link = this.path("server");
            let copy = |_| fs::copy(server_path(), &link).map(drop);
            fs::hard_link(server_path(), &link).or_else(copy).unwrap();
            this.binary = link;
            for name in ["", "master-key"] {
                chown(this.path(name), Some(UNPRIVILEGED_ID), None).unwrap();
            }
        }
        let mut serve = this.serve();
        this.cluster.nodes[0].start_command(&mut serve);
        this.cluster.nodes[0].wait_ready();
        this
    }

    fn node(&self) -> &Node {
        &self.cluster.nodes[0]
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir.path().join(name)
    }

    fn serve(&self) -> Command {
        let mut serve = command(&self.binary);
        serve.current_dir(self.path("")).args(["serve", "--config", "node.yaml"]);
        if rustix::process::geteuid().is_root() {
            serve.uid(UNPRIVILEGED_ID).gid(UNPRIVILEGED_ID);
        }
        serve
    }

    /// Writes the node's options, starting with `changes`, which replace the defaults.
    fn write_options(&self, changes: &[(&str, &str)]) {
        let node = self.node();
        let defaults = [
            ("node-id", "1".to_owned()),
            ("auth", "off".to_owned()),
            ("data-dir", "data".to_owned()),
            ("master-key-file", "master-key".to_owned()),
            ("http-addr", node.ports.http.to_string()),
            ("metrics-addr", node.ports.metrics.to_string()),
            ("grpc-addr", node.ports.grpc.to_string()),
            ("raft-addr", node.ports.raft.to_string()),
            ("initial-cluster", node.initial_cluster.clone()),
        ];
        let mut lines: Vec<_> = changes.iter().map(|(name, it)| format!("{name}: {it}")).collect();
        for (name, value) in defaults {
            if !changes.iter().any(|(changed, _)| *changed == name) {
                lines.push(format!("{name}: {value}"));
            }
        }
        // The node must not read a partial file.
        let draft = self.path("draft.yaml");
        fs::write(&draft, lines.join("\n")).unwrap();
        fs::set_permissions(&draft, Permissions::from_mode(0o644)).unwrap();
        fs::rename(draft, self.path("node.yaml")).unwrap();
    }

    #[track_caller]
    fn wait_for_check(&self, part: &str) {
        let health = wait_for(&format!("the restart check says {part:?}"), || {
            let health = self.node().get_ok("/health")?;
            health.json()["checks"]["restart"].as_str()?.contains(part).then_some(health)
        });
        assert!(!health.body.contains(SECRET), "{}", health.body);
        assert!(self.node().get_ok("/health/ready").is_some());
    }

    /// Asserts that the check reports `problem`, and that a start really fails with `start_error`.
    #[track_caller]
    fn assert_predicts_failure(mut self, problem: &str, start_error: &str) {
        self.wait_for_check(problem);
        self.cluster.nodes[0].stop();
        let (code, _, stderr) = finish(&mut self.serve());
        assert_ne!(code, Some(0));
        assert_contains(&stderr, start_error);
    }
}

#[test]
fn reports_missing_and_unreadable_options_file() {
    let node = Configured::start();
    fs::remove_file(node.path("node.yaml")).unwrap();
    node.wait_for_check("degraded: don't restart any node: --config node.yaml: No such file");
    assert_eq!(node.node().metric("llm_config_restart_problems"), Some(1.0));
    node.write_options(&[]);
    node.wait_for_check("healthy");
    fs::set_permissions(node.path("node.yaml"), Permissions::from_mode(0o000)).unwrap();
    node.assert_predicts_failure("--config node.yaml: Permission denied", "Permission denied");
}

#[test]
fn locates_invalid_options_without_quoting_them() {
    let node = Configured::start();
    node.write_options(&[("log-level", "info"), (SECRET, "1")]);
    node.wait_for_check("--config node.yaml: line 2: invalid YAML, or an unknown");
    node.write_options(&[("tls-cert", SECRET)]);
    node.wait_for_check("--tls-cert requires --tls-key");
    node.write_options(&[("log-level", SECRET)]);
    node.assert_predicts_failure("node.yaml line 1, field log-level: invalid value", SECRET);
}

#[test]
fn reports_unusable_file_without_quoting_a_secret_in_place_of_its_path() {
    let node = Configured::start();
    node.write_options(&[("master-key-file", SECRET)]);
    node.wait_for_check("--master-key-file (its value in --config): ");
    write_master_key(&node.path("locked-key"), 1);
    fs::set_permissions(node.path("locked-key"), Permissions::from_mode(0o000)).unwrap();
    node.write_options(&[("master-key-file", "locked-key")]);
    node.assert_predicts_failure("--master-key-file locked-key: ", "Permission denied");
}

#[test]
fn judges_the_master_key_file_that_the_options_now_specify() {
    let node = Configured::start();
    let secret = r#"{"value": "sk-1", "secret": true}"#;
    node.node().request_with_retry("PUT", "/api/v1/configs/test/key", secret);
    write_master_key(&node.path("other-key"), 2);
    fs::set_permissions(node.path("other-key"), Permissions::from_mode(0o644)).unwrap();
    node.write_options(&[("master-key-file", "other-key")]);
    node.wait_for_check("which is missing from --master-key-file");

    // The next start doesn't need the file that the running node was started with.
    fs::rename(node.path("master-key"), node.path("moved-key")).unwrap();
    node.write_options(&[("master-key-file", "moved-key")]);
    node.wait_for_check("healthy");
}

#[test]
fn reports_another_data_directory_or_node_id() {
    let node = Configured::start();
    node.write_options(&[("data-dir", "empty")]);
    node.wait_for_check("the data of node 1 is not there");
    let members = format!("2={}", node.node().ports.raft);
    node.write_options(&[("node-id", "2"), ("initial-cluster", &members)]);
    node.assert_predicts_failure("--node-id is now 2", "belongs to node 1, not node 2");
}

#[test]
fn reports_listen_address_that_is_taken() {
    let node = Configured::start();
    let http = node.node().ports.http.to_string();
    let grpc = node.node().ports.grpc.to_string();
    node.write_options(&[("grpc-addr", &http)]);
    node.wait_for_check("--grpc-addr ");
    // A restart releases the node's own ports.
    node.write_options(&[("grpc-addr", &http), ("http-addr", &grpc)]);
    node.wait_for_check("healthy");
    let other = TcpListener::bind((own_ip(), 0)).unwrap();
    node.write_options(&[("metrics-addr", &other.local_addr().unwrap().to_string())]);
    node.assert_predicts_failure("--metrics-addr ", "failed to listen");
}
