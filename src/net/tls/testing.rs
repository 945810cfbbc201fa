//! Tests for error messages, handshakes and certificate reloading, using a test CA.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::authority::{Issued, TestCa};
use super::{
    Audience, File, Files, Names, NodeTls, PeerScope, Reloading, Reloads, ServerTls, TlsError,
    describe_handshake_error, outgoing,
};

fn file(option: &'static str, path: &Path) -> File {
    File { option, path: path.to_owned() }
}

/// A temporary directory containing `own.pem`, `own-key.pem` and `ca.pem`.
struct CertDir(TempDir);

impl CertDir {
    fn new(authority: &TestCa, identity: &Issued) -> Self {
        let dir = Self(tempfile::tempdir().unwrap());
        dir.put(identity);
        dir.write("ca.pem", authority.pem());
        dir
    }

    fn put(&self, identity: &Issued) {
        identity.write(self.0.path(), "own");
    }

    fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        std::fs::write(self.0.path().join(name), text).unwrap();
    }

    fn files(&self) -> Files {
        Files {
            certificate: file("--tls-cert", &self.0.path().join("own.pem")),
            key: file("--tls-key", &self.0.path().join("own-key.pem")),
        }
    }

    fn ca(&self) -> File {
        file("--tls-client-ca", &self.0.path().join("ca.pem"))
    }

    fn clients(&self) -> Result<Arc<ServerTls>, TlsError> {
        ServerTls::for_clients(self.files(), Some(self.ca()), Audience::default())
    }

    fn node(&self, id: u64) -> Result<Arc<NodeTls>, TlsError> {
        NodeTls::for_nodes(id, self.files(), self.ca())
    }
}

/// Performs a handshake. Returns the certificate seen by the client and the client names seen by
/// the server.
async fn connect(
    acceptor: tokio_rustls::TlsAcceptor,
    connector: TlsConnector,
    name: &str,
) -> (std::io::Result<Vec<u8>>, std::io::Result<Option<Names>>) {
    let (near, far) = tokio::io::duplex(64 << 10);
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let client = async move {
        let mut stream = connector.connect(name, near).await?;
        let mut word = [0; 2];
        // In TLS 1.3, the client only sees a certificate rejection on its first read.
        stream.read_exact(&mut word).await?;
        let certificates = stream.get_ref().1.peer_certificates().unwrap();
        Ok(certificates[0].to_vec())
    };
    let server = async move {
        let mut stream = acceptor.accept(far).await?;
        stream.write_all(b"ok").await?;
        stream.flush().await?;
        let certificates = stream.get_ref().1.peer_certificates();
        Ok(certificates.map(|chain| Names::of(&chain[0]).unwrap()))
    };
    tokio::join!(client, server)
}

fn plain_client(dir: &CertDir) -> TlsConnector {
    let config = outgoing("--tls-ca", &dir.ca().path).unwrap();
    TlsConnector::from(Arc::new(config))
}

/// Returns a connector that presents a client certificate.
fn client_with(authority: &TestCa, identity: &Issued) -> TlsConnector {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem().as_bytes()).unwrap()).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap()];
    let key = rustls::pki_types::PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
    let config = ClientConfig::builder_with_provider(super::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .unwrap();
    TlsConnector::from(Arc::new(config))
}

#[test]
fn errors_include_flag_path_and_hint() {
    let authority = TestCa::new("a");
    let identity = authority.issue("server", &["localhost"]);
    let other = authority.issue("other", &["localhost"]);
    let error_message = |change: &dyn Fn(&CertDir)| {
        let dir = CertDir::new(&authority, &identity);
        change(&dir);
        let error = dir.clients().expect_err("loading should fail");
        error.to_string()
    };
    let expect = |change: &dyn Fn(&CertDir), parts: &[&str]| {
        let message = error_message(change);
        for part in parts {
            assert!(message.contains(part), "{part:?} not found in: {message}");
        }
    };
    let remove = |name: &'static str| {
        move |dir: &CertDir| std::fs::remove_file(dir.0.path().join(name)).unwrap()
    };
    expect(&remove("own.pem"), &["--tls-cert ", "own.pem", "check the path"]);
    expect(&remove("own-key.pem"), &["--tls-key ", "own-key.pem", "check the path"]);
    expect(&remove("ca.pem"), &["--tls-client-ca ", "ca.pem", "check the path"]);
    let write = |name: &'static str, text: String| move |dir: &CertDir| dir.write(name, &text);
    expect(&write("own.pem", "x".into()), &["--tls-cert ", "no PEM-encoded certificate"]);
    expect(&write("own.pem", identity.key.clone()), &["--tls-cert ", "no PEM-encoded certificate"]);
    expect(&write("own-key.pem", String::new()), &["--tls-key ", "no PEM-encoded private key"]);
    expect(
        &write("own-key.pem", identity.certificate.clone()),
        &["no PEM-encoded private key", "passphrase"],
    );
    expect(&write("ca.pem", String::new()), &["--tls-client-ca ", "CA certificates"]);
    expect(&write("own.pem", "x".repeat(2 << 20)), &["--tls-cert ", "larger than"]);
    expect(
        &write("own.pem", "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n".into()),
        &["--tls-cert ", "failed to parse", "provide the certificate"],
    );
    expect(&write("own-key.pem", other.key.clone()), &["does not match", "matching pair"]);
    // Key material must not leak into error messages, even from a malformed file.
    let message = error_message(&write(
        "own-key.pem",
        format!("{}\n-----BEGIN x", identity.key.replace("-----END", "-x")),
    ));
    let secret: Vec<_> = identity.key.lines().filter(|line| !line.starts_with('-')).collect();
    assert!(secret.iter().all(|line| !message.contains(line)), "{message}");
}

#[test]
fn node_certificate_must_match_node_id() {
    let authority = TestCa::new("a");
    let error_message = |identity: &Issued| {
        let error = CertDir::new(&authority, identity)
            .node(2)
            .expect_err("certificate should be rejected for node 2");
        assert!(matches!(error, TlsError::WrongNode { .. }), "{error}");
        error.to_string()
    };
    assert!(CertDir::new(&authority, &authority.node(2)).node(2).is_ok());
    let message = error_message(&authority.node(1));
    assert!(message.contains("node 1") && message.contains("node-2.llm-config"), "{message}");
    error_message(&authority.issue("node 2", &["localhost"]));
    error_message(&authority.issue("wildcard", &["*.llm-config"]));
    error_message(&authority.issue("node 1", &["peer.llm-config", "node-1.llm-config"]));
    error_message(&authority.issue("both", &["node-1.llm-config", "node-2.llm-config"]));
}

#[test]
fn loads_expired_certificate_and_reports_expiry() {
    let authority = TestCa::new("a");
    let identity = authority.issue_until(2001, "old", &["localhost"]);
    let tls = CertDir::new(&authority, &identity).clients().unwrap();
    // The last day of 2001.
    assert_eq!(tls.expires_at_s(), 1_009_756_800);

    let mut chain = authority.issue("new", &["localhost"]);
    chain.certificate.push_str(&identity.certificate);
    let tls = CertDir::new(&authority, &chain).clients().unwrap();
    assert_eq!(
        tls.expires_at_s(),
        1_009_756_800,
        "the earliest expiry in the chain should be used"
    );
}

#[test]
fn extracts_certificate_names() {
    let authority = TestCa::new("a");
    let identity = authority.issue("robot", &["a.example", "127.0.0.1", "spiffe://example/robot"]);
    let names =
        Names::of(&CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap());
    let expected = Names {
        common_name: Some("robot".into()),
        dns: vec!["a.example".into()],
        uris: vec!["spiffe://example/robot".into()],
    };
    assert_eq!(names, Ok(expected));
    assert!(Names::of(&CertificateDer::from(vec![1, 2, 3])).is_err());
}

#[tokio::test]
async fn client_certificate_is_optional_but_must_be_trusted() {
    let (authority, other_ca) = (TestCa::new("a"), TestCa::new("a"));
    let dir = CertDir::new(&authority, &authority.issue("server", &["localhost"]));
    let tls = dir.clients().unwrap();

    let (client, server) = connect(tls.acceptor(), plain_client(&dir), "localhost").await;
    client.unwrap();
    assert_eq!(server.unwrap(), None);

    let robot = client_with(&authority, &authority.issue("robot", &[]));
    let (client, server) = connect(tls.acceptor(), robot, "localhost").await;
    client.unwrap();
    assert_eq!(server.unwrap().unwrap().common_name.as_deref(), Some("robot"));

    let untrusted = client_with(&authority, &other_ca.issue("robot", &[]));
    let (client, server) = connect(tls.acceptor(), untrusted, "localhost").await;
    assert!(client.is_err());
    assert!(describe_handshake_error(&server.unwrap_err()).unwrap().contains("unknown CA"));

    let (client, _) = connect(tls.acceptor(), plain_client(&dir), "other.example").await;
    assert!(
        describe_handshake_error(&client.unwrap_err())
            .unwrap()
            .contains("invalid peer certificate")
    );
}

#[tokio::test]
async fn peers_authenticate_each_other() {
    let (authority, other_ca) = (TestCa::new("a"), TestCa::new("a"));
    let one = CertDir::new(&authority, &authority.node(1)).node(1).unwrap();
    let two = CertDir::new(&authority, &authority.node(2)).node(2).unwrap();
    let untrusted = CertDir::new(&other_ca, &other_ca.node(2)).node(2).unwrap();

    let (client, server) = connect(two.acceptor(), one.connector(), "node-2.llm-config").await;
    assert_eq!(Names::of(&client.unwrap().into()).unwrap().peer_scope(), Some(PeerScope::Node(2)));
    assert_eq!(server.unwrap().unwrap().peer_scope(), Some(PeerScope::Node(1)));

    // Trusted CA, wrong node.
    let (client, _) = connect(two.acceptor(), one.connector(), "node-3.llm-config").await;
    assert!(client.is_err());
    // Untrusted CA, in both directions.
    let (client, _) = connect(untrusted.acceptor(), one.connector(), "node-2.llm-config").await;
    assert!(describe_handshake_error(&client.unwrap_err()).unwrap().contains("unknown CA"));
    let (_, server) = connect(one.acceptor(), untrusted.connector(), "node-1.llm-config").await;
    assert!(server.is_err());
    // No client certificate.
    let dir = CertDir::new(&authority, &authority.node(2));
    let (client, server) = connect(two.acceptor(), plain_client(&dir), "node-2.llm-config").await;
    assert!(client.is_err());
    assert!(describe_handshake_error(&server.unwrap_err()).unwrap().contains("no certificate"));
}

#[tokio::test]
async fn shared_certificate_is_valid_for_any_node_if_trusted() {
    let (authority, other_ca) = (TestCa::new("a"), TestCa::new("a"));
    let one = CertDir::new(&authority, &authority.node(1)).node(1).unwrap();
    let dir = CertDir::new(&authority, &authority.node(2));
    let two = dir.node(2).unwrap();
    let reload_and_connect = async |identity: Issued| {
        dir.put(&identity);
        two.poll();
        two.poll();
        connect(two.acceptor(), one.connector(), "node-3.llm-config").await.0
    };
    let certificate = reload_and_connect(authority.shared_peer()).await.unwrap();
    assert_eq!(Names::of(&certificate.into()).unwrap().peer_scope(), Some(PeerScope::AnyNode));

    for (identity, reason) in [
        (other_ca.shared_peer(), "unknown CA"),
        (authority.issue_until(2001, "peer", &["peer.llm-config"]), "expired"),
        (authority.issue("two", &["peer.llm-config", "node-2.llm-config"]), "not valid for name"),
    ] {
        // A reload would keep the working certificate.
        let restarted = CertDir::new(&authority, &identity).node(2).unwrap();
        let (client, _) = connect(restarted.acceptor(), one.connector(), "node-3.llm-config").await;
        let error = client.unwrap_err();
        assert!(describe_handshake_error(&error).unwrap().contains(reason), "{error}");
    }
}

#[tokio::test]
async fn reloads_only_valid_certificates() {
    let authority = TestCa::new("a");
    let dir = CertDir::new(&authority, &authority.issue("first", &["localhost"]));
    let tls = dir.clients().unwrap();
    let common_name = async || {
        let (client, _) = connect(tls.acceptor(), plain_client(&dir), "localhost").await;
        Names::of(&client.unwrap().into()).unwrap().common_name.unwrap()
    };
    tls.poll();
    assert_eq!((common_name().await.as_str(), tls.reloads()), ("first", Reloads::default()));

    let second = authority.issue_until(2998, "second", &["localhost"]);
    dir.put(&second);
    tls.poll();
    assert_eq!(common_name().await, "first", "should not reload until the files are stable");
    let before = tls.expires_at_s();
    tls.poll();
    assert_eq!(
        (common_name().await.as_str(), tls.reloads()),
        ("second", Reloads { ok: 1, failed: 0 })
    );
    assert!(tls.expires_at_s() < before);

    dir.write("own-key.pem", authority.issue("x", &[]).key);
    for _ in 0..4 {
        tls.poll();
    }
    assert_eq!(
        (common_name().await.as_str(), tls.reloads()),
        ("second", Reloads { ok: 1, failed: 1 })
    );
    std::fs::remove_file(dir.files().key.path).unwrap();
    for _ in 0..4 {
        tls.poll();
    }
    assert_eq!(
        (common_name().await.as_str(), tls.reloads()),
        ("second", Reloads { ok: 1, failed: 2 })
    );

    dir.put(&authority.issue("third", &["localhost"]));
    tls.poll();
    tls.poll();
    assert_eq!(
        (common_name().await.as_str(), tls.reloads()),
        ("third", Reloads { ok: 2, failed: 2 })
    );
}

#[tokio::test]
async fn watch_polls_until_stopped() {
    let authority = TestCa::new("a");
    let dir = CertDir::new(&authority, &authority.issue("first", &["localhost"]));
    let tls = dir.clients().unwrap();
    let interval = Duration::from_millis(10);
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let watching = tokio::spawn(Arc::clone(&tls).watch_every(interval, async {
        // Stop on either a message or a dropped sender.
        let _stopped = stopped.await;
    }));
    dir.put(&authority.issue("second", &["localhost"]));
    let reload = async {
        while tls.reloads().ok == 0 {
            tokio::time::sleep(interval).await;
        }
    };
    timeout(Duration::from_secs(60), reload).await.expect("certificate should be reloaded");
    stop.send(()).unwrap();
    timeout(Duration::from_secs(60), watching).await.expect("watcher should stop").unwrap();
}

fn reload<T: Send + Sync + 'static>(tls: &Reloading<T>) {
    for _ in 0..4 {
        tls.poll();
    }
}

#[tokio::test]
async fn keeps_working_certificate_until_its_replacement_verifies() {
    let old_ca = TestCa::new("old");
    let new_ca = TestCa::new("new");
    let dir = CertDir::new(&old_ca, &old_ca.node(1));
    let tls = dir.node(1).unwrap();
    let is_accepted_by = async |ca: &TestCa| {
        let peer = CertDir::new(ca, &ca.node(2)).node(2).unwrap();
        connect(peer.acceptor(), tls.connector(), "node-2.llm-config").await.1.is_ok()
    };
    let expired = old_ca.issue_until(2001, "expired", &["node-1.llm-config"]);
    for (replacement, reason) in [(expired, "expired on"), (new_ca.node(1), "will reject")] {
        dir.put(&replacement);
        reload(&tls);
        assert!(tls.problem().unwrap().contains(reason), "{:?}", tls.problem());
        assert!(is_accepted_by(&old_ca).await);
    }
    assert_eq!(tls.reloads(), Reloads { ok: 0, failed: 2 });

    // The rest of a CA rotation.
    for bundle in [old_ca.pem() + &new_ca.pem(), new_ca.pem()] {
        dir.write("ca.pem", bundle);
        reload(&tls);
        assert_eq!(tls.problem(), None);
        assert!(is_accepted_by(&new_ca).await);
    }
    assert_eq!(tls.reloads(), Reloads { ok: 2, failed: 2 });
}

#[test]
fn client_certificate_is_replaced_unless_it_locks_out_clients() {
    let own_ca = TestCa::new("own");
    let other_ca = TestCa::new("other");
    let dir = CertDir::new(&own_ca, &own_ca.issue("server", &["node1"]));
    // The second name is not covered, and never was.
    let audience = Audience { ca: Some(dir.ca()), hosts: vec!["node1".into(), "10.0.0.1".into()] };
    let tls = ServerTls::for_clients(dir.files(), None, audience).unwrap();
    let problem_after = |replacement: Issued| {
        dir.put(&replacement);
        reload(&tls);
        tls.problem().unwrap_or_default()
    };
    assert!(problem_after(other_ca.issue("server", &["node1"])).contains("will reject"));
    assert!(problem_after(own_ca.issue("server", &["node2"])).contains("doesn't cover node1"));
    assert_eq!(tls.reloads().ok, 0);
    assert_eq!(problem_after(own_ca.issue("server", &["node1", "new-name"])), "");

    dir.write("ca.pem", other_ca.pem());
    assert_eq!(problem_after(other_ca.issue("server", &["node1"])), "");
    std::fs::remove_file(dir.ca().path).unwrap();
    assert_eq!(problem_after(other_ca.issue("server", &["node1"])), "");
    assert_eq!(tls.reloads().ok, 3);
}

#[test]
fn node_that_only_trusts_its_peers_can_renew_its_certificate() {
    let own_ca = TestCa::new("own");
    let dir = CertDir::new(&TestCa::new("peers"), &own_ca.node(1));
    let tls = dir.node(1).unwrap();
    dir.put(&own_ca.node(1));
    reload(&tls);
    assert_eq!((tls.reloads(), tls.problem()), (Reloads { ok: 1, failed: 0 }, None));
}

#[test]
fn expiry_includes_the_issuing_ca_only() {
    const END_OF_2099: i64 = 4_102_358_400;
    const START_OF_1975: i64 = 157_766_400;
    let ca = TestCa::until(2099, "issuer");
    let dir = CertDir::new(&ca, &ca.node(1));
    dir.write("ca.pem", TestCa::until(2050, "unrelated").pem() + &ca.pem());
    let tls = dir.node(1).unwrap();
    assert_eq!((tls.expires_at_s(), tls.lifetime_s()), (END_OF_2099, END_OF_2099 - START_OF_1975));
    assert_eq!(tls.issuer_expiry_and_lifetime_s(), None);

    // A certificate that expires sooner doesn't hide its CA.
    dir.put(&ca.issue_until(2098, "node", &["node-1.llm-config"]));
    reload(&tls);
    assert!(tls.expires_at_s() < END_OF_2099);
    assert_eq!(
        tls.issuer_expiry_and_lifetime_s(),
        Some((END_OF_2099, END_OF_2099 - START_OF_1975))
    );
}
