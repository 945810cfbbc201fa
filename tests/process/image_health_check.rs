//! Tests the container image's health check on the host's network, where another service can have
//! the metrics port.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::process::Command;

use llm_config_tests::{Cluster, free_port, own_ip};

/// Runs the health check with `http` in place of port 8080, and `other_port` in place of 9090.
fn is_healthy(http: SocketAddr, other_port: u16) -> bool {
    let dockerfile = include_str!("../../cluster/Dockerfile");
    let line = dockerfile.lines().find_map(|line| line.strip_prefix("    CMD ")).unwrap();
    let [shell, flag, script]: [String; 3] = serde_json::from_str(line).unwrap();
    let script = script
        .replace("127.0.0.1", &http.ip().to_string())
        .replace("live 9090", &format!("live {other_port}"))
        .replace("live 8080", &format!("live {}", http.port()));
    Command::new(shell).args([flag, script]).output().unwrap().status.success()
}

#[test]
fn falls_back_to_the_http_port() {
    let mut cluster = Cluster::started(1);
    let http = cluster.nodes[0].ports.http;
    let listener = TcpListener::bind((http.ip(), 0)).unwrap();
    let occupied_port = listener.local_addr().unwrap().port();
    let closed_port = free_port(own_ip()).port();
    let other_service = std::thread::spawn(move || {
        for mut stream in listener.incoming().take(2).map(Result::unwrap) {
            BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
            stream.write_all(b"HTTP/1.0 404 Not Found\r\n\r\n").unwrap();
        }
    });

    assert!(is_healthy(http, closed_port));
    assert!(is_healthy(http, occupied_port));
    cluster.nodes[0].kill();
    assert!(!is_healthy(http, closed_port));
    assert!(!is_healthy(http, occupied_port));
    other_service.join().unwrap();
}
