//! Tests for TLS: client connections and certificates, certificate reloading, peer traffic and
//! joining.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::authority::{TestCa, Written};
use llm_config_client::{Client, Options, TlsOptions, v1};
use llm_config_net::tls::{Names, outgoing};
use llm_config_tests::{
    Cluster, Node, Ports, assert_contains, finish, http, own_ip, wait_for, wait_until,
};
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::json;

struct HttpsResponse {
    server: String,
    protocol: Option<String>,
    raw: String,
}

fn https(address: SocketAddr, config: ClientConfig, path: &str) -> io::Result<HttpsResponse> {
    let socket = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
    socket.set_read_timeout(Some(Duration::from_secs(15)))?;
    socket.set_write_timeout(Some(Duration::from_secs(15)))?;
    let name = "localhost".try_into().unwrap();
    let connection = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(connection, socket);
    write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")?;
    stream.flush()?;
    let mut raw = String::new();
    let result = stream.read_to_string(&mut raw);
    let certificate = stream.conn.peer_certificates().and_then(<[_]>::first);
    let server =
        certificate.map(|certificate| Names::of(certificate).unwrap().common_name.unwrap());
    let protocol = stream.conn.alpn_protocol();
    let protocol = protocol.map(|protocol| String::from_utf8_lossy(protocol).into_owned());
    result?;
    Ok(HttpsResponse { server: server.unwrap(), protocol, raw })
}

fn trusting(ca: &Path) -> ClientConfig {
    outgoing("--tls-ca", ca).unwrap()
}

fn tls_args(files: &Written) -> Vec<String> {
    vec![
        format!("--tls-cert={}", files.certificate.display()),
        format!("--tls-key={}", files.key.display()),
    ]
}

fn raft_args(issuer: &TestCa, id: u64, dir: &Path) -> Vec<String> {
    let files = issuer.node(id).write(dir, &format!("raft-{id}"));
    let ca = dir.join("raft-ca.pem");
    std::fs::write(&ca, issuer.pem()).unwrap();
    vec![
        format!("--raft-tls-cert={}", files.certificate.display()),
        format!("--raft-tls-key={}", files.key.display()),
        format!("--raft-tls-ca={}", ca.display()),
    ]
}

struct Secured {
    cluster: Cluster,
    issuer: TestCa,
    ca: std::path::PathBuf,
}

impl Secured {
    fn new() -> Self {
        let (cluster, issuer) = (Cluster::new(1), TestCa::new("clients"));
        let ca = cluster.dir.path().join("ca.pem");
        std::fs::write(&ca, issuer.pem()).unwrap();
        let mut server = Self { cluster, issuer, ca };
        let files = server.write_certificate("first");
        server.node().extra_args.extend(tls_args(&files));
        let clients = format!("--tls-client-ca={}", server.ca.display());
        server.node().extra_args.push(clients);
        server
    }

    fn node(&mut self) -> &mut Node {
        &mut self.cluster.nodes[0]
    }

    fn write_certificate(&self, name: &str) -> Written {
        let ip = self.cluster.nodes[0].ports.http.ip().to_string();
        self.issuer.issue(name, &["localhost", &ip]).write(self.cluster.dir.path(), "server")
    }

    fn start(&mut self) {
        self.node().start();
        let ca = self.ca.clone();
        let node = self.node();
        wait_for("the node is ready", || {
            assert!(node.running(), "node 1 exited:\n{}", node.log());
            let response = https(node.ports.http, trusting(&ca), "/health/ready").ok()?;
            response.raw.starts_with("HTTP/1.1 200").then_some(())
        });
    }

    fn get_ready(&self, config: ClientConfig) -> io::Result<HttpsResponse> {
        https(self.cluster.nodes[0].ports.http, config, "/health/ready")
    }

    fn metric(&self, series: &str) -> Option<f64> {
        self.cluster.nodes[0].metric(series)
    }
}

fn client(endpoint: SocketAddr, tls: TlsOptions) -> Client {
    let options = Options::default().timeout(Duration::from_secs(30)).tls(tls);
    Client::with_options([format!("https://{endpoint}")], options).unwrap()
}

fn set(key: &str) -> v1::SetRequest {
    v1::SetRequest {
        namespace: "test".into(),
        key: key.into(),
        value: "1".into(),
        ..Default::default()
    }
}

#[test]
fn image_health_check_works_with_tls() {
    let mut fixture = Secured::new();
    fixture.start();
    let dockerfile = include_str!("../../cluster/Dockerfile");
    let line = dockerfile.lines().find_map(|line| line.strip_prefix("    CMD ")).unwrap();
    let [shell, flag, script]: [String; 3] = serde_json::from_str(line).unwrap();
    let ports = &fixture.node().ports;
    let script = script
        .replace("127.0.0.1", &ports.http.ip().to_string())
        .replace("live 9090", &format!("live {}", ports.metrics.port()))
        .replace("live 8080", &format!("live {}", ports.http.port()));
    let mut check = std::process::Command::new(shell);
    check.args([flag, script]);
    assert!(check.status().unwrap().success());
    fixture.node().stop();
    assert!(!check.status().unwrap().success());
}

#[test]
fn https_requires_trusted_ca() {
    let mut server = Secured::new();
    server.start();
    let response = server.get_ready(trusting(&server.ca)).unwrap();
    assert_eq!(response.server, "first");
    // HSTS must not be set, because it would also apply to other ports on this host.
    assert!(!response.raw.to_lowercase().contains("strict-transport-security"), "{}", response.raw);

    let other_ca = TestCa::new("clients");
    let other_ca_file = server.cluster.dir.path().join("foreign.pem");
    std::fs::write(&other_ca_file, other_ca.pem()).unwrap();
    assert!(server.get_ready(trusting(&other_ca_file)).is_err());

    let failures = "tls_handshake_failures_total{listener=\"http\"}";
    let before = server.metric(failures).unwrap();
    let address = server.node().ports.http;
    assert!(http(address, "GET", "/health/ready", None).is_none(), "plaintext request should fail");
    wait_for("the failure is counted", || (server.metric(failures)? > before).then_some(()));
    server.cluster.nodes[0].wait_for_log("TLS handshake failed");
    let expiry = server.metric("tls_certificate_expiry_timestamp_seconds{certificate=\"client\"}");
    assert!(expiry.unwrap() > 32e9, "{expiry:?}");
}

/// Runs `bootstrap` and `status` against the same addresses, and checks that both print `expected`.
fn both_binaries_print(addresses: &str, ca: Option<&Path>, system_ca: &Path, expected: &str) {
    let mut bootstrap = llm_config_tests::server();
    bootstrap.args(["bootstrap", "--timeout=2s", "--join", addresses]);
    let mut status = llm_config_tests::cli();
    status.args(["status", "--endpoints", addresses]);
    for mut command in [bootstrap, status] {
        command.args(ca.map(|ca| format!("--tls-ca={}", ca.display())));
        let (_, stdout, stderr) = finish(command.env("SSL_CERT_FILE", system_ca));
        assert_contains(&format!("{stdout}{stderr}"), expected);
    }
}

#[test]
fn both_binaries_explain_wrong_tls_options() {
    let mut server = Secured::new();
    server.start();
    let address = server.node().ports.http.to_string();
    let other_ca = server.cluster.dir.path().join("other.pem");
    std::fs::write(&other_ca, TestCa::new("other").pem()).unwrap();
    both_binaries_print(&address, None, &other_ca, "requires TLS");
    both_binaries_print(&format!("https://{address}"), None, &other_ca, "unknown CA");
    both_binaries_print(&address, Some(&other_ca), &other_ca, "unknown CA");

    let plaintext = Cluster::started(1);
    let address = plaintext.nodes[0].ports.http.to_string();
    both_binaries_print(&address, Some(&other_ca), &other_ca, "try http://");
    // One https address is enough to keep tokens off every plaintext connection.
    let mixed = format!("{address},https://{}", server.node().ports.http);
    both_binaries_print(&mixed, None, &other_ca, "try http://");
}

#[test]
fn tls_ca_implies_https_for_join_addresses() {
    let mut server = Secured::new();
    server.start();
    let address = server.node().ports.http.to_string();
    let ca = format!("--tls-ca={}", server.ca.display());
    let mut bootstrap = llm_config_tests::server();
    bootstrap.args(["bootstrap", "--timeout=30s", "--join", &address, &ca]);
    assert_contains(&llm_config_tests::succeed(&mut bootstrap), "already exists");

    let mut second = Node::new(2, Ports::free(own_ip()), server.cluster.dir.path(), String::new());
    second.join.clone_from(&address);
    second.extra_args.push(ca);
    second.start();
    second.wait_for_log(&format!("llm-config --endpoints https://{address} --tls-ca "));
}

#[test]
fn plaintext_listener_logs_tls_attempt() {
    let cluster = Cluster::started(1);
    let issuer = TestCa::new("clients");
    let ca = cluster.dir.path().join("ca.pem");
    std::fs::write(&ca, issuer.pem()).unwrap();
    assert!(https(cluster.nodes[0].ports.http, trusting(&ca), "/health/ready").is_err());
    cluster.nodes[0].wait_for_log("client attempted TLS");
}

#[test]
fn negotiates_alpn_and_serves_grpc_on_both_ports() {
    let mut server = Secured::new();
    server.start();
    for (protocols, protocol) in [(&["h2", "http/1.1"][..], "h2"), (&["http/1.1"][..], "http/1.1")]
    {
        let mut config = trusting(&server.ca);
        config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        let address = server.node().ports.http;
        // This helper doesn't speak HTTP/2, so only check the negotiated protocol.
        match https(address, config, "/health/ready") {
            Ok(response) => assert_eq!(response.protocol.as_deref(), Some(protocol)),
            Err(error) => panic!("{protocols:?}: {error}"),
        }
    }

    let ports = server.node().ports.clone();
    let ca = server.issuer.pem();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        for endpoint in [ports.grpc, ports.http] {
            let client = client(endpoint, TlsOptions::default().ca_pem(ca.clone()));
            let key = format!("by-{endpoint}").replace(':', "-");
            client.set(set(&key)).await.unwrap();
            // The second write uses the leader address from the first response.
            client.set(set(&key)).await.unwrap();
            let get = v1::GetRequest { namespace: "test".into(), key, ..v1::GetRequest::default() };
            assert_eq!(client.get(get).await.unwrap().version, 2);
        }
        // Connections fail if the server name doesn't match or the CA is unknown.
        let connect = |tls| {
            let options = Options::default().timeout(Duration::from_secs(2)).tls(tls);
            Client::with_options([ports.grpc.to_string()], options).unwrap()
        };
        let trusted = TlsOptions::default().ca_pem(ca);
        let wrong_name = connect(trusted.clone().domain("other.example"));
        let error = wrong_name.set(set("x")).await.unwrap_err().to_string();
        assert!(error.contains("certificate"), "{error}");
        let unknown = TlsOptions::default().ca_pem(TestCa::new("clients").pem());
        assert!(connect(unknown).set(set("x")).await.is_err());
        assert!(connect(trusted.clone().domain("localhost")).set(set("x")).await.is_ok());
        // Client certificates are optional, but must be signed by the trusted CA.
        let with_client_certificate = |issuer: &TestCa| {
            let robot = issuer.issue("robot", &[]);
            connect(trusted.clone().identity(robot.certificate, robot.key))
        };
        assert!(with_client_certificate(&server.issuer).set(set("x")).await.is_ok());
        assert!(with_client_certificate(&TestCa::new("clients")).set(set("x")).await.is_err());
    });
}

#[test]
fn reloads_certificate_without_restart() {
    let mut server = Secured::new();
    server.start();
    server.write_certificate("second");
    wait_until("the second certificate is served", || {
        server.get_ready(trusting(&server.ca)).unwrap().server == "second"
    });
    assert_eq!(server.metric("tls_reloads_total{result=\"ok\"}"), Some(1.0));
}

#[test]
fn invalid_tls_files_prevent_startup() {
    let cluster = Cluster::new(1);
    let dir = cluster.dir.path();
    let other = raft_args(&TestCa::new("a"), 2, dir);
    let missing = vec!["--tls-cert=none.pem".to_owned(), "--tls-key=none.pem".to_owned()];
    for (args, part) in [(missing, "--tls-cert"), (other, "--raft-tls-cert")] {
        let (code, _, error) = finish(cluster.nodes[0].command().args(args));
        assert_eq!(code, Some(2), "{error}");
        assert!(error.contains(part), "expected {part} in: {error}");
        assert!(!cluster.nodes[0].data_dir.exists(), "the data directory should not be created");
    }
}

#[test]
fn node_joins_tls_cluster_over_https() {
    let (mut cluster, issuer) = (Cluster::new(3), TestCa::new("nodes"));
    let dir = cluster.dir.path().to_owned();
    for node in &mut cluster.nodes {
        node.extra_args.extend(raft_args(&issuer, node.id, &dir));
    }
    // The first node also uses TLS for client connections.
    let ca = dir.join("ca.pem");
    std::fs::write(&ca, issuer.pem()).unwrap();
    let first = cluster.nodes[0].ports.clone();
    let server = issuer.issue("server", &["localhost", &first.http.ip().to_string()]);
    cluster.nodes[0].extra_args.extend(tls_args(&server.write(&dir, "server")));
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes[1].wait_ready();
    cluster.nodes[1].put_with_retry("by-2", "2");
    cluster.nodes[2].put_with_retry("by-3", "3");

    let mut fourth = Node::new(4, Ports::free(own_ip()), &dir, String::new());
    fourth.join = format!("https://{}", first.http);
    fourth.extra_args = raft_args(&issuer, 4, &dir);
    fourth.extra_args.push(format!("--tls-ca={}", ca.display()));
    fourth.start();
    fourth.wait_until_joinable();
    cluster.nodes[1].request_with_retry("POST", "/api/v1/cluster/members", &fourth.description());
    fourth.wait_ready();
    fourth.wait_for_value("by-3", json!(3));
    let expiry = "tls_certificate_expiry_timestamp_seconds{certificate=\"node\"}";
    assert!(fourth.metric(expiry).unwrap() > 32e9);
    assert_eq!(fourth.metric("tls_handshake_failures_total{listener=\"raft\"}"), Some(0.0));
}
