//! Tests single sign-on, bindings and token owners against a mock OIDC issuer.

mod bans;
mod bindings;
mod callers;
mod flow;
mod issuer;
mod offboarding;
mod owners;
mod providers;
mod put_binding;
mod sessions;
mod subject_tokens;
mod suspension;

use std::collections::HashMap;
use std::sync::Arc;

use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use llm_config_domain::identity::Owner;
use llm_config_domain::{Command, Credential, Operation, Scope, Token};
use llm_config_service::auth::peer::PeerAddress;
use llm_config_service::settings::{JwtSettings, SignInSettings};
use sha2::{Digest as _, Sha256};

use crate::support::*;
use issuer::{ClientAuth, Issuer, Provider};

const CONSOLE: &str = "https://config.example";
const SECRET: &str = "a+b:c~";
const CODE: &str = "test-authorization-code";
const SESSION: &str = "__Host-llm-config";
const WHOAMI: &str = "/api/v1/auth/whoami";
const TOKENS: &str = "/api/v1/auth/tokens";
const BINDINGS: &str = "/api/v1/auth/bindings";
const BLOCK: &str = "/api/v1/auth/users/block";
const UNBLOCK: &str = "/api/v1/auth/users/unblock";
const ENTRY: &str = "/api/v1/configs/app/key";

type Fields = HashMap<String, String>;

fn fields(text: &str) -> Fields {
    form_urlencoded::parse(text.as_bytes()).into_owned().collect()
}

fn auth_params(redirect: &TestResponse) -> Fields {
    fields(redirect.header("location").split_once("/auth?tenant=1&").unwrap().1)
}

fn settings(issuer: &str, secret_file: Option<std::path::PathBuf>) -> JwtSettings {
    JwtSettings {
        audience: Some("api".to_owned()),
        name_claim: "email".to_owned(),
        roles_claim: "groups".to_owned(),
        sign_in: Some(SignInSettings {
            client: "console".to_owned(),
            secret_file,
            console_url: CONSOLE.to_owned(),
        }),
        ..JwtSettings::of_issuer(issuer.to_owned())
    }
}

async fn unbound_node(issuer: &str, secret: &str, ban_failures: u32) -> SingleNode {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{secret}\n")).unwrap();
    let jwt = Some(settings(issuer, (!secret.is_empty()).then(|| file.path().to_owned())));
    let node = secured_with(|options| {
        options.security.jwt = jwt;
        options.security.bans.failures = ban_failures;
    });
    let node = node.await;
    node.wait_until_token_accepted(ROOT).await;
    node
}

/// Starts a node that binds the groups `admin`, `editor` and `viewer` to the roles with those names.
async fn node_with(issuer: &str, secret: &str, ban_failures: u32) -> SingleNode {
    let node = unbound_node(issuer, secret, ban_failures).await;
    for role in ["admin", "editor", "viewer"] {
        bind(&node, &format!("{role}s"), role, json!({"group": role})).await;
    }
    node
}

/// Starts an issuer and a node with the bindings of [`node_with`].
async fn start() -> (Arc<Issuer>, SingleNode) {
    let issuer = Issuer::start(ClientAuth::Basic).await;
    let node = node_with(&issuer.url, SECRET, 0).await;
    (issuer, node)
}

/// Starts an issuer and a node that has never had a binding.
async fn start_unbound() -> (Arc<Issuer>, SingleNode) {
    let issuer = Issuer::start(ClientAuth::Basic).await;
    let node = unbound_node(&issuer.url, SECRET, 0).await;
    (issuer, node)
}

/// Commits an operation without the service, to store a record that the APIs can't create.
async fn store(node: &Api, operation: Operation) {
    let command = Command::new("test", operation);
    let applied = node.service.replica().propose(command, node.service.deadline(None)).await;
    applied.unwrap().result.unwrap();
}

/// Returns a subject token for Ada that isn't pinned to a user yet.
fn subject_token(role: &str) -> Token {
    Token {
        id: "subject-token".into(),
        name: "ada".into(),
        prefix: String::new(),
        credential: Credential::Subject("ada@example.com".into()),
        roles: vec![role.into()],
        scope: Scope::default(),
        created_at_ms: 0,
        created_by: String::new(),
        expires_at_ms: 0,
        owner: Owner::Unowned,
        inherits: false,
    }
}

/// Stores a token, and returns its item in the token list.
async fn store_token(node: &Api, token: Token) -> Value {
    let id = token.id.clone();
    store(node, Operation::CreateToken(token)).await;
    wait_for("the token to be listed", async || {
        let list = node.get_as(ROOT, TOKENS).await.expect(200);
        list["items"].as_array().unwrap().iter().find(|item| item["id"] == id).cloned()
    })
    .await
}

#[derive(Default)]
struct Browser {
    cookies: Fields,
}

impl Browser {
    fn with_session(token: &str) -> Self {
        Self { cookies: [(SESSION.to_owned(), token.to_owned())].into() }
    }

    async fn send(&mut self, node: &Api, method: Method, path: &str, body: &str) -> TestResponse {
        let cookies: Vec<_> =
            self.cookies.iter().map(|(name, text)| format!("{name}={text}")).collect();
        let headers = [("host", "config.example"), ("cookie", &cookies.join("; "))];
        let mut request = request(method, path, &headers, body);
        request.extensions_mut().insert(PeerAddress(([192, 0, 2, 1], 1).into()));
        let response = node.call(request).await;
        for cookie in response.headers.get_all("set-cookie") {
            let pair = cookie.to_str().unwrap().split(';').next().unwrap();
            match pair.split_once('=').unwrap() {
                (name, "") => self.cookies.remove(name),
                (name, text) => self.cookies.insert(name.to_owned(), text.to_owned()),
            };
        }
        response
    }

    async fn open(&mut self, node: &Api, path: &str) -> TestResponse {
        self.send(node, Method::GET, path, "").await
    }

    /// Signs in at the issuer as often as the node redirects there.
    async fn sign_in(&mut self, node: &Api, issuer: &Issuer, overrides: Value) -> TestResponse {
        let mut response = self.open(node, "/console/sign-in/go?next=/console/cluster").await;
        for _ in 0..3 {
            response = self.open(node, &issuer.authorize(&response, &overrides)).await;
            if response.status != 303 || !response.header("location").starts_with(&issuer.url) {
                return response;
            }
        }
        panic!("the node keeps redirecting to the issuer");
    }
}

#[track_caller]
fn assert_sign_in_page(response: &TestResponse, status: u16, reason: &str) {
    let page = response.text();
    assert_eq!(response.status.as_u16(), status, "{page}");
    contains_all(&page, &[reason, "/console/sign-in/go", "name=\"token\""]);
    assert!(!response.headers.contains_key("refresh"));
}

/// Signs in and returns the session token.
async fn session(node: &Api, issuer: &Issuer, claims: Value) -> String {
    let mut browser = Browser::default();
    let response = browser.sign_in(node, issuer, claims).await;
    assert_eq!(response.status, 303, "{}", response.text());
    browser.cookies[SESSION].clone()
}

async fn bind(node: &Api, name: &str, role: &str, fields: Value) -> Value {
    let body = merged(json!({"name": name, "roles": [role]}), &fields);
    node.post_as(ROOT, BINDINGS, &body).await.expect(201)
}

/// Returns the built-in role that the caller has for [`ENTRY`], or `none`.
async fn role_of(node: &Api, token: &str) -> &'static str {
    match node.get_as(token, BINDINGS).await.status.as_u16() {
        401 => "none",
        200 => "admin",
        _ if node.put_as(token, ENTRY, &json!({"value": 1})).await.status.is_success() => "editor",
        _ => "viewer",
    }
}

/// Creates a proposal that needs two approvals and the check `evals`, and returns its path.
async fn propose(node: &Api, token: &str) -> String {
    let policy = json!({"value": {"approvals": 2, "checks": ["evals"]}});
    assert!(
        node.put_as(ROOT, "/api/v1/configs/shop%2F.changes/rule", &policy)
            .await
            .status
            .is_success()
    );
    let proposal = json!({"comment": "why", "operations": [{"op": "set", "key": "k", "value": 1}]});
    let created = node.post_as(token, "/api/v1/changes/shop", &proposal).await.expect(201);
    format!("/api/v1/changes/shop/{}", created["id"].as_str().unwrap())
}

async fn approve(node: &Api, token: &str, proposal: &str) -> TestResponse {
    node.post_as(token, proposal, &json!({"decision": "approve"})).await
}

async fn assert_watch_closes(watch: axum::body::Body) {
    let events = with_timeout(watch.collect()).await.unwrap().to_bytes();
    assert_contains(&String::from_utf8_lossy(&events), "UNAUTHENTICATED");
}
