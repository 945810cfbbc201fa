//! Tests for `prepare`: the generated files, invalid input, and a cluster that runs on the files.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use llm_config_tests::{
    Cluster, assert_contains, cli_path, command, finish, server, server_path, succeed, wait_until,
};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, GeneralSubtree, IsCa, KeyPair,
    KeyUsagePurpose, NameConstraints, date_time_ymd,
};

const OWN_CA: &str = "--ca-cert own.pem --ca-key own.pem";

/// An operator's working directory, whose name needs quoting.
struct Workspace(tempfile::TempDir);

impl Workspace {
    fn new() -> Self {
        Self(tempfile::Builder::new().prefix("ada's $files ").tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.path(name), contents).unwrap();
    }

    fn server(&self, args: &str) -> Command {
        let mut command = server();
        command.current_dir(self.0.path()).args(args.split(' '));
        command
    }

    fn shell(&self, shell: &str, script: &str) -> Command {
        let mut command = command(shell);
        command.current_dir(self.0.path()).args(["-euc", script]);
        command.env("SERVER", server_path()).env("CLI", cli_path());
        command
    }

    #[track_caller]
    fn prepare(&self, args: &str) -> String {
        succeed(&mut self.server(&format!("prepare {args}")))
    }

    /// Asserts that the command is a usage error that changes no file, and returns the error.
    #[track_caller]
    fn rejects(&self, args: &str, reason: &str) -> String {
        let before = files(self.0.path());
        let (code, _, error) = finish(&mut self.server(&format!("prepare {args}")));
        assert_eq!(code, Some(2), "{args}: {error}");
        assert_contains(&error, reason);
        assert!(files(self.0.path()) == before, "{args} changed a file");
        error
    }

    /// Verifies a chain with OpenSSL in strict mode, as Python does.
    fn verify(&self, ca: &str, chain: &str, name: &str) -> Command {
        let options = format!("-x509_strict -purpose sslserver -verify_hostname {name}");
        self.shell(
            "sh",
            &format!("openssl verify {options} -CAfile {ca} -untrusted {chain} {chain}"),
        )
    }
}

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), fs::read(&path).unwrap_or_default());
        }
    }
    found
}

/// Returns the number of files that contain a PEM-encoded key.
fn copies(directory: &Path, key: &str) -> usize {
    let line = key.lines().nth(2).unwrap();
    files(directory).values().filter(|bytes| String::from_utf8_lossy(bytes).contains(line)).count()
}

type Ca = CertifiedIssuer<'static, KeyPair>;

fn ca(parent: Option<&Ca>, change: impl FnOnce(&mut CertificateParams)) -> Ca {
    let mut params = CertificateParams::default();
    let name = if parent.is_some() { "intermediate" } else { "root" };
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.use_authority_key_identifier_extension = true;
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    match parent {
        Some(parent) => CertifiedIssuer::signed_by(params, key, parent).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

fn with_key(ca: &Ca) -> String {
    format!("{}{}", ca.pem(), ca.key().serialize_pem())
}

#[test]
fn nodes_form_cluster_and_reload_renewed_certificates() {
    let workspace = Workspace::new();
    let mut cluster = Cluster::new(3);
    let ips: Vec<_> = cluster.nodes.iter().map(|node| node.ports.http.ip().to_string()).collect();
    workspace
        .prepare(&format!("cluster c --nodes node1,node2,node3 --days 30 --san {}", ips.join(",")));

    // Tests can't use host names, the default ports or /etc.
    for name in ["c/node1/node.yaml", "c/node2/node.yaml", "c/node3/node.yaml", "c/admin/env"] {
        let mut text = workspace.read(name).replace("/etc/llm-config/", "");
        for node in &cluster.nodes {
            let ports = &node.ports;
            for (port, address) in [(8080, ports.http), (50051, ports.grpc), (50061, ports.raft)] {
                text = text.replace(&format!("node{}:{port}", node.id), &address.to_string());
            }
        }
        workspace.write(name, text);
    }
    for node in &mut cluster.nodes {
        let mut serve = workspace.server("serve --config node.yaml --data-dir");
        serve.arg(&node.data_dir).args(node.ports.args());
        serve.current_dir(workspace.path(&format!("c/node{}", node.id)));
        node.start_command(&mut serve);
    }
    let admin = |script: &str| workspace.shell("sh", &format!(". c/admin/env; {script}"));
    succeed(&mut admin(r#""$SERVER" bootstrap --voters 3 --timeout 1m"#));
    wait_until("a secret is written", || {
        finish(&mut admin(r#"printf sk-example | "$CLI" set shop key - --string --secret"#)).0
            == Some(0)
    });

    for node in &cluster.nodes {
        let reveal =
            format!(r#""$CLI" --endpoints https://{} get shop key --reveal"#, node.ports.grpc);
        let can_reveal = || finish(&mut admin(&reveal)).1.contains("sk-example");
        wait_until("the node reveals the secret", can_reveal);

        let name = format!("node{}", node.id);
        workspace.prepare(&format!("certificate c --node {name} --output renewed/{name}"));
        succeed(&mut admin(&format!("cp renewed/{name}/* c/{name}/tls/")));
        for certificate in ["client", "node"] {
            let series =
                format!("tls_certificate_lifetime_seconds{{certificate=\"{certificate}\"}}");
            wait_until("the node reloads the certificate", || {
                node.metric(&series).is_some_and(|seconds| seconds > 700.0 * 86_400.0)
            });
        }
        // The CLI connects to a --san name, so the renewal must have kept it.
        wait_until("the CLI accepts the renewed certificate", can_reveal);
    }
}

#[test]
fn keeps_secrets_private() {
    let workspace = Workspace::new();
    let output = succeed(
        &mut workspace.shell("sh", r#"umask 0; "$SERVER" prepare cluster c --nodes a,b,d"#),
    );
    assert_contains(&output, ". c/admin/env");
    assert_contains(&output, "bootstrap --voters 3");
    for name in ["bootstrap-token", "join-token", "master-key"] {
        assert!(!output.contains(workspace.read(&format!("c/a/secrets/{name}")).trim()));
    }
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    for path in files(&workspace.path("c")).keys() {
        assert_eq!((mode(path), mode(path.parent().unwrap())), (0o600, 0o700), "{path:?}");
    }
    for key in ["c/ca/ca-key.pem", "c/ca/peer-ca-key.pem", "c/a/tls/peer-key.pem"] {
        assert_eq!(copies(&workspace.path("c"), &workspace.read(key)), 1, "{key}");
    }
    assert!(workspace.read("c/.gitignore").lines().any(|line| line == "*"));
}

#[test]
fn never_overwrites() {
    let workspace = Workspace::new();
    workspace.prepare("cluster c/ --nodes a");
    std::os::unix::fs::symlink("unmounted", workspace.path("link")).unwrap();
    workspace.rejects("cluster c --nodes a", "already exists");

    workspace.prepare("certificate c --node a --output .");
    assert!(!workspace.path(".gitignore").exists());
    // One remaining file is enough to stop the next run.
    for name in ["server.pem", "server-key.pem", "peer.pem"] {
        fs::remove_file(workspace.path(name)).unwrap();
    }
    for path in [".", "c/a/tls", "c/admin/token", "link", "link/"] {
        workspace.rejects(&format!("cluster {path} --nodes b"), "already exists");
        workspace.rejects(&format!("certificate c --node a --output {path}"), "already exists");
    }
}

#[test]
fn rejects_invalid_arguments() {
    let workspace = Workspace::new();
    for (args, reason) in [
        ("a,ca", "reserved"),
        ("Admin", "reserved"),
        ("../x", "expected a DNS name"),
        ("..", "expected a DNS name"),
        ("a,,b", "expected a DNS name"),
        ("a.example.", "expected a DNS name"),
        ("10.0.0.256", "expected a DNS name"),
        ("a:8080", "without a scheme or port"),
        ("https://a", "without a scheme or port"),
        ("0.0.0.0", "wildcard"),
        ("a,A", "listed twice"),
        ("2001:db8::1,[2001:DB8:0::1]", "listed twice"),
        ("localhost,b", "cannot connect to localhost"),
        ("a --days 825", "--days"),
        ("a --ca-cert own.pem", "--ca-key"),
        ("a --off-site-location /mnt/backups", "s3://"),
    ] {
        workspace.rejects(&format!("cluster c --nodes={args}"), reason);
    }
    workspace.rejects("certificate c --node a --output out", "`prepare cluster`");
}

#[test]
fn options_load_for_every_kind_of_name() {
    for (name, address) in [
        ("Node1.example", "node1.example:8080"),
        ("192.0.2.1", "192.0.2.1:8080"),
        ("2001:db8::1", "[2001:db8::1]:50051"),
        ("localhost", "127.0.0.1:8080"),
        ("127.0.0.2", "127.0.0.2:9090"),
    ] {
        let workspace = Workspace::new();
        workspace
            .prepare(&format!("cluster c --nodes {name} --off-site-location s3://backups/prod"));
        let options = succeed(
            &mut workspace.server(&format!("serve --config c/{name}/node.yaml --print-config")),
        );
        assert_contains(&options, address);
        assert_contains(&options, "s3://backups/prod");
    }
}

#[test]
fn admin_env_works_after_directory_moves() {
    let workspace = Workspace::new();
    workspace.prepare("cluster c --nodes a");
    let script = r#"mv c/admin 'new place'; . 'new place/env'; cd /; cat "$LLM_CONFIG_TOKEN_FILE""#;
    let token = succeed(&mut workspace.shell("bash", script));
    assert_eq!(token, workspace.read("c/a/secrets/bootstrap-token"));
}

#[test]
fn normalizes_env_file() {
    let workspace = Workspace::new();
    workspace.write(
        "s3.env",
        "\u{feff}export A=\"a/b+c=\"\r\n\r\n# S3\r\nB = b # note\r\nC='$ c'\r\nD=it's `d`",
    );
    workspace.prepare("cluster c --nodes a --env-file s3.env");
    let expected = "/join-token\nA=a/b+c=\nB=b\nC='$ c'\nD=\"it's \\`d\\`\"\n";
    assert_contains(&workspace.read("c/a/llm-config-manager.env"), expected);
}

#[test]
fn rejects_invalid_env_file_without_quoting_it() {
    let workspace = Workspace::new();
    let args = "cluster c --nodes a --env-file s3.env";
    let huge = "A=hunter2\n".repeat(10_000);
    for (contents, reason) in [
        ("", "no NAME=VALUE"),
        ("A=1\nhunter2", "line 2"),
        ("[default]\nA=hunter2", "without sections"),
        ("aws_secret_access_key = hunter2", "uppercase"),
        ("hunter2-=", "invalid variable name"),
        ("A=$hunter2", "not expanded"),
        ("A='hunter2\nB=1'", "line break"),
        ("LLM_CONFIG_TLS_CA=hunter2", "would override"),
        (huge.as_str(), "larger than"),
    ] {
        workspace.write("s3.env", contents);
        assert!(!workspace.rejects(args, reason).contains("hunter2"));
    }
    workspace.write("s3.env", b"A=caf\xe9");
    workspace.rejects(args, "UTF-8");
}

#[test]
#[cfg_attr(target_os = "macos", ignore = "needs OpenSSL")]
fn strict_verifier_accepts_both_cas_during_rotation() {
    let workspace = Workspace::new();
    workspace.prepare("cluster old --nodes a");
    workspace.prepare("cluster new --nodes a");
    for (ca, chain, name) in [("ca", "server", "localhost"), ("peer-ca", "peer", "peer.llm-config")]
    {
        succeed(&mut workspace.shell("sh", &format!("cat */ca/{ca}.pem >both.pem")));
        for directory in ["old", "new"] {
            succeed(&mut workspace.verify(
                "both.pem",
                &format!("{directory}/a/tls/{chain}.pem"),
                name,
            ));
        }
    }
    // The peer CA must not trust a certificate that is meant for clients.
    assert_ne!(finish(&mut workspace.verify("both.pem", "new/a/tls/server.pem", "a")).0, Some(0));
}

#[test]
#[cfg_attr(target_os = "macos", ignore = "needs OpenSSL")]
fn signs_with_constrained_intermediate_ca() {
    let workspace = Workspace::new();
    let root = ca(None, |_| {});
    let intermediate = ca(Some(&root), |params| {
        let in_ten_days = std::time::SystemTime::now() + std::time::Duration::from_secs(864_000);
        params.not_after = in_ten_days.into();
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("corp.example".into())],
            excluded_subtrees: Vec::new(),
        });
    });
    let bundle = format!("\u{feff}{}{}", with_key(&intermediate), root.pem());
    workspace.write("own.pem", bundle.replace('\n', "\r\n"));
    workspace.rejects(&format!("cluster c --nodes a.corp.example,b {OWN_CA}"), "would reject");

    let output = workspace.prepare(&format!("cluster c --nodes a.corp.example {OWN_CA}"));
    assert_contains(&output, "expire with their CA");
    assert_eq!(copies(&workspace.path("c"), &intermediate.key().serialize_pem()), 0);
    workspace.prepare(&format!("certificate c --node b.corp.example --output b {OWN_CA}"));
    succeed(&mut workspace.verify("c/admin/ca.pem", "b/server.pem", "b.corp.example"));
    let expiry = |file: &str| {
        succeed(&mut workspace.shell("sh", &format!("openssl x509 -noout -enddate -in {file}")))
    };
    workspace.write("intermediate.pem", intermediate.pem());
    assert_eq!(expiry("b/server.pem"), expiry("intermediate.pem"));

    workspace.rejects("certificate c --node d --output d", "pass --ca-cert");
    workspace.write("own.pem", with_key(&ca(None, |_| {})));
    workspace.rejects(&format!("certificate c --node d --output d {OWN_CA}"), "different root CA");
}

#[test]
fn rejects_unusable_ca() {
    let workspace = Workspace::new();
    let root = ca(None, |_| {});
    let changed = |change: fn(&mut CertificateParams)| with_key(&ca(None, change));
    for (contents, reason) in [
        (changed(|params| params.not_after = date_time_ymd(2001, 1, 1)), "expired on"),
        (changed(|params| params.not_before = date_time_ymd(2999, 1, 1)), "not valid until"),
        (changed(|params| params.is_ca = IsCa::ExplicitNoCa), "is not a CA"),
        (changed(|params| params.key_usages = vec![KeyUsagePurpose::CrlSign]), "keyCertSign"),
        (with_key(&ca(Some(&root), |_| {})), "ending with the root CA"),
        (root.pem() + KeyPair::generate().unwrap().serialize_pem().as_str(), "does not match"),
        (root.pem(), "no PEM-encoded private key"),
        (String::new(), "no PEM-encoded certificate"),
    ] {
        workspace.write("own.pem", contents);
        workspace.rejects(&format!("cluster c --nodes a {OWN_CA}"), reason);
    }
}
