//! Tests for `llm-config-manager dev`: its ports, sample data and shutdown.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use llm_config_tests::{
    Cluster, Process, assert_contains, finish, http, server, wait_for, wait_until,
};
use serde_json::json;

const PORTS_PER_CLUSTER: u16 = 40;

/// Returns the first of a range of unused ports. `dev` always listens on 127.0.0.1, so the range is
/// below the ephemeral ports, and it depends on the PID to separate concurrent test runs.
fn free_base_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let first = u16::try_from(std::process::id() % 50).unwrap() * 8;
    wait_for("a range of free ports", || {
        let base =
            12_000 + (first + NEXT.fetch_add(1, Ordering::Relaxed)) % 400 * PORTS_PER_CLUSTER;
        let mut ports = base..base + PORTS_PER_CLUSTER;
        ports.all(|port| TcpListener::bind(address(port)).is_ok()).then_some(base)
    })
}

fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

fn dev(data_dir: &Path, base_port: u16) -> Command {
    let mut command = server();
    command.args(["dev", &format!("--base-port={base_port}"), "--data-dir"]).arg(data_dir);
    command
}

/// Starts a cluster and returns it with its welcome message.
fn start(command: &mut Command) -> (Process, String) {
    let mut process = Process::spawn(command.stdout(Stdio::piped()));
    let mut stdout = BufReader::new(process.0.stdout.take().unwrap());
    let mut welcome = String::new();
    while !welcome.contains("Press Ctrl-C") {
        assert_ne!(stdout.read_line(&mut welcome).unwrap(), 0, "dev exited: {welcome}");
    }
    (process, welcome)
}

fn stop(mut process: Process, signal: &str) {
    process.signal(signal);
    assert_eq!(wait_for("dev to exit", || process.0.try_wait().unwrap()).code(), Some(0));
}

#[test]
fn creates_private_directories_and_files() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("data");
    let (process, _) = start(dev(&data_dir, free_base_port()).arg("--nodes=1"));
    stop(process, "INT");
    let mode = |name| data_dir.join(name).metadata().unwrap().mode() & 0o777;
    let modes = ["", "node-1", "node-1/log", "node-1/identity"].map(mode);
    assert_eq!(modes, [0o700, 0o700, 0o700, 0o600]);
}

#[test]
fn keeps_data_after_stop_and_port_change() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_base_port());
    let (process, welcome) = start(dev(dir.path(), port).arg("--demo"));
    assert_contains(&welcome, "Loaded sample data into shop/assistant.");
    assert_contains(&welcome, &format!("export LLM_CONFIG_ENDPOINTS=127.0.0.1:{port},"));
    // A client that never finishes its request must not block the shutdown.
    let mut stalled = TcpStream::connect(address(port)).unwrap();
    write!(stalled, "PUT /api/v1/configs/app/stalled HTTP/1.1\r\n").unwrap();
    let path = "/api/v1/configs/app/kept";
    wait_until("an acknowledged write", || {
        let reply = http(address(port + 1), "PUT", path, Some(r#"{"value": "yes"}"#));
        reply.is_some_and(|reply| reply.status < 300)
    });
    stop(process, "INT");

    let port = free_base_port();
    let (process, welcome) = start(dev(dir.path(), port).arg("--demo"));
    assert_contains(&welcome, "already loaded into shop/assistant; nothing was changed");
    let reply = http(address(port + 2), "GET", path, None).unwrap();
    assert_eq!(reply.json()["value"], json!("yes"));
    // Clients discover nodes through the member list, so it must have the new addresses.
    wait_until("the members to advertise their new ports", || {
        let members = http(address(port), "GET", "/api/v1/cluster", None).unwrap().body;
        (port..port + 3).all(|port| members.contains(&address(port).to_string()))
    });
    stop(process, "TERM");
}

#[test]
fn raises_a_low_open_file_limit() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_base_port());
    let server = dev(dir.path(), port);
    let mut shell = llm_config_tests::command("sh");
    shell.args(["-c", r#"ulimit -Sn 256 && ulimit -Hn 1000 && exec "$0" "$@""#]);
    let (process, _) = start(shell.arg(server.get_program()).args(server.get_args()));
    let metrics = http(address(port + 10), "GET", "/metrics", None).unwrap().body;
    assert_contains(&metrics, "\nprocess_max_fds 1000\n");
    stop(process, "TERM");
}

#[test]
fn serve_has_no_sample_data_route() {
    let cluster = Cluster::started(1);
    let node = &cluster.nodes[0];
    assert!(!node.get_ok("/console/").unwrap().body.contains("Load sample data"));
    let reply = http(node.ports.http, "POST", "/console/sample-data", None).unwrap();
    assert_eq!(reply.status, 404, "{}", reply.body);
}

#[test]
fn port_in_use_suggests_base_port() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_base_port());
    let _occupied = TcpListener::bind(address(port + 21)).unwrap();
    let (code, _, stderr) = finish(&mut dev(dir.path(), port));
    assert_eq!(code, Some(1), "{stderr}");
    assert_contains(&stderr, &format!("node 2 cannot listen on {}", address(port + 21)));
    assert_contains(&stderr, "--base-port");
}
