//! Checks that one node's wrong clock doesn't change which credentials any node accepts.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use axum::routing::{get, post};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::{SignedDuration, Timestamp};
use rcgen::{KeyPair, SigningKey as _};
use serde_json::{Value, json};

use llm_config_tests::{
    Clock, Cluster, Node, Reply, assert_contains, http_with, wait_for, wait_until,
};

const ROOT: &str = "root-token-for-the-clock-tests-0123456789";
const BINDING: &str = "/api/v1/auth/bindings/readers";
const WHOAMI: &str = "/api/v1/auth/whoami";

#[test]
fn clock_an_hour_behind_changes_no_result() {
    check_every_role(-1, "behind");
}

#[test]
fn clock_a_year_ahead_changes_no_result() {
    check_every_role(365 * 24, "ahead of");
}

/// Shifts the clock of node 1, and checks the credentials in each of that node's situations.
fn check_every_role(hours_ahead: i64, direction: &str) {
    let issuer = Issuer::start();
    let (mut cluster, clock) = start_cluster(&issuer);
    let [skewed, correct, third] = &mut cluster.nodes[..] else { unreachable!() };
    let mut credentials = Credentials::new(&issuer, correct);

    eprintln!("node 1 is a follower");
    transfer_leadership(correct);
    clock.set_hours_ahead(hours_ahead);
    wait_until("the clock skew", || {
        skewed.metric("llm_config_clock_ahead_seconds").is_some_and(|seconds| seconds != 0.0)
    });
    credentials.check(&[skewed, correct, third]);
    credentials.issue_and_check(&issuer, &[skewed, correct, third]);
    let health = wait_for("node 1 is serving", || skewed.get_ok("/health")).json();
    assert_eq!(health["status"], "degraded");
    assert_contains(health["checks"]["clock"].as_str().unwrap(), direction);
    assert_eq!(correct.get("/health").unwrap().json()["checks"]["clock"], "healthy");
    skewed.wait_ready();

    eprintln!("node 1 is the leader, until it hands over");
    transfer_leadership(skewed);
    credentials.issue_and_check(&issuer, &[skewed, correct, third]);

    eprintln!("one voter is down");
    third.kill();
    credentials.issue_and_check(&issuer, &[skewed, correct]);

    eprintln!("node 1 restarts without a majority of clocks");
    skewed.kill();
    skewed.start();
    credentials.check(&[skewed, correct]);

    eprintln!("node 1 is the leader, and no majority of clocks makes it hand over");
    transfer_leadership(skewed);
    credentials.issue_and_check(&issuer, &[skewed, correct]);

    eprintln!("node 2 restarts, and has to choose between two clocks");
    correct.kill();
    correct.start();
    credentials.check(&[correct, skewed]);
    credentials.issue_and_check(&issuer, &[correct, skewed]);

    eprintln!("the cluster has no quorum");
    let brief = create_token(skewed, 2);
    wait_until("node 1 has the token", || {
        whoami(skewed, &brief).status == 200 || is_expired(skewed, &brief)
    });
    correct.kill();
    wait_until("the token expires", || is_expired(skewed, &brief));
    for token in &credentials.tokens {
        assert_eq!(whoami(skewed, token).status, 200);
    }
}

/// Starts three nodes, and returns the clock of the first.
fn start_cluster(issuer: &Issuer) -> (Cluster, Clock) {
    let mut cluster = Cluster::new(3);
    let token_file = cluster.dir.path().join("root");
    fs::write(&token_file, ROOT).unwrap();
    fs::set_permissions(&token_file, fs::Permissions::from_mode(0o600)).unwrap();
    for node in &mut cluster.nodes {
        node.auth = true;
        node.extra_args = vec![
            format!("--bootstrap-token-file={}", token_file.display()),
            format!("--jwt-issuer={}", issuer.url),
            "--jwt-roles-claim=roles".to_owned(),
            "--sign-in-client=console".to_owned(),
            "--console-url=https://config.example".to_owned(),
            "--ban-failures=0".to_owned(),
        ];
    }
    let clock = Clock::of(&mut cluster.nodes[0]);
    cluster.serve();
    let binding = json!({"group": "readers", "roles": ["viewer"]});
    as_root(&cluster.nodes[0], "PUT", BINDING, Some(binding));
    for node in &cluster.nodes {
        as_root(node, "GET", BINDING, None);
    }
    (cluster, clock)
}

/// The credentials that every node must accept or reject.
struct Credentials {
    tokens: Vec<String>,
    /// Valid JWTs and sessions.
    users: Vec<String>,
    expired: Vec<String>,
}

impl Credentials {
    fn new(issuer: &Issuer, node: &Node) -> Self {
        let expired = create_token(node, 1);
        let tokens = vec![create_token(node, 30 * 86_400)];
        let users = vec![issuer.jwt(600, ""), issuer.sign_in(node)];
        wait_until("the token expires", || is_expired(node, &expired));
        Self { tokens, users, expired: vec![expired, issuer.jwt(-120, "")] }
    }

    /// Creates a token and a session on the first node, then checks all credentials. Creating a token
    /// also prunes the tokens that the node considers long expired.
    fn issue_and_check(&mut self, issuer: &Issuer, nodes: &[&Node]) {
        let token = create_token(nodes[0], 1_800);
        let session = issuer.sign_in(nodes[0]);
        for node in nodes {
            wait_until("the node has the token", || whoami(node, &token).status == 200);
        }
        self.tokens.push(token);
        self.users.push(session);
        self.check(nodes);
    }

    fn check(&self, nodes: &[&Node]) {
        for node in nodes {
            for credential in &self.expired {
                let reply = whoami(node, credential);
                assert_eq!(reply.status, 401, "node {} accepts {credential}", node.id);
            }
            for credential in self.tokens.iter().chain(&self.users) {
                let reply = whoami(node, credential);
                assert_eq!(reply.status, 200, "node {}: {}", node.id, reply.body);
            }
        }
    }
}

/// Returns the node's first decision about a credential. A starting node can postpone it.
fn whoami(node: &Node, credential: &str) -> Reply {
    let header = format!("authorization: Bearer {credential}");
    wait_for("the node checks the credential", || {
        let reply = http_with(node.ports.http, "GET", WHOAMI, &[&header], None)?;
        (reply.status != 503).then_some(reply)
    })
}

fn is_expired(node: &Node, token: &str) -> bool {
    whoami(node, token).body.contains("the token has expired")
}

/// Retries a request with the bootstrap token until it succeeds.
fn as_root(node: &Node, method: &str, path: &str, body: Option<Value>) -> Value {
    let header = format!("authorization: Bearer {ROOT}");
    let body = body.map(|body| body.to_string());
    wait_for(&format!("node {} accepts {method} {path}", node.id), || {
        let reply = http_with(node.ports.http, method, path, &[&header], body.as_deref())?;
        (reply.status < 300).then(|| reply.json())
    })
}

fn transfer_leadership(to: &Node) {
    as_root(to, "POST", "/api/v1/cluster/transfer-leader", Some(json!({"to": to.id})));
}

/// Creates a token, and checks that it expires at the correct time.
fn create_token(node: &Node, lifetime_seconds: i64) -> String {
    let body = json!({"name": "app", "roles": ["viewer"], "expires_in_seconds": lifetime_seconds});
    let created = as_root(node, "POST", "/api/v1/auth/tokens", Some(body));
    let expires_at: Timestamp = created["expires_at"].as_str().unwrap().parse().unwrap();
    let expected = Timestamp::now() + SignedDuration::from_secs(lifetime_seconds);
    assert!(expires_at.duration_since(expected).abs() < SignedDuration::from_mins(2), "{created}");
    created["token"].as_str().unwrap().to_owned()
}

/// A mock OIDC issuer, whose authorization codes are the ID tokens themselves.
struct Issuer {
    url: String,
    key: KeyPair,
    _runtime: tokio::runtime::Runtime,
}

impl Issuer {
    fn start() -> Self {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let key = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let public_key = URL_SAFE_NO_PAD.encode(key.public_key_raw());
        let keys = json!({"keys": [{"kid": "a", "kty": "OKP", "crv": "Ed25519", "x": public_key}]});
        let discovery = json!({
            "issuer": url,
            "jwks_uri": format!("{url}/keys"),
            "token_endpoint": format!("{url}/token"),
            "authorization_endpoint": format!("{url}/auth"),
        });
        let exchange = async |form: String| {
            assert_eq!(field(&form, "grant_type"), "authorization_code");
            assert_eq!(field(&form, "client_id"), "console");
            json!({"id_token": field(&form, "code")}).to_string()
        };
        let router = axum::Router::new()
            .route("/.well-known/openid-configuration", get(discovery.to_string()))
            .route("/keys", get(keys.to_string()))
            .route("/token", post(exchange));
        runtime.spawn(async { axum::serve(listener, router).await });
        Self { url, key, _runtime: runtime }
    }

    fn jwt(&self, lifetime_seconds: i64, nonce: &str) -> String {
        let now_s = Timestamp::now().as_second();
        let claims = json!({
            "iss": self.url, "aud": "console", "sub": "ada", "roles": ["readers"], "nonce": nonce,
            "nbf": now_s - 300, "exp": now_s + lifetime_seconds,
        });
        let parts = [json!({"alg": "EdDSA", "kid": "a"}), claims];
        let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.key.sign(message.as_bytes()).unwrap();
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    /// Signs in to the node's console, and returns the session token.
    fn sign_in(&self, node: &Node) -> String {
        // During an election, the console stores the ID token in the cookie instead of a session.
        wait_for("the node opens a session", || {
            let redirect = node.get("/console/sign-in/go?moved=1")?;
            let (_, query) = redirect.header("location")?.split_once('?')?;
            let code = self.jwt(600, field(query, "nonce"));
            let path = format!("/console/sign-in/back?code={code}&state={}", field(query, "state"));
            let cookie = format!("cookie: {}", Vec::from_iter(cookies(&redirect)).join("; "));
            let reply = http_with(node.ports.http, "GET", &path, &[&cookie], None)?;
            assert_ne!(reply.status, 401, "node {} rejects the sign-in", node.id);
            let session =
                cookies(&reply).find_map(|pair| pair.strip_prefix("__Host-llm-config="))?;
            session.starts_with("lcs_").then(|| session.to_owned())
        })
    }
}

fn field<'a>(form: &'a str, name: &str) -> &'a str {
    form.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).unwrap()
}

/// Returns the `name=value` pairs of the cookies that a response sets.
fn cookies(reply: &Reply) -> impl Iterator<Item = &str> {
    reply.head.lines().filter_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next())
}
