//! Tests single sign-on and user tokens against a mock OIDC issuer.

use std::collections::HashMap;
use std::sync::Arc;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use llm_config_server::peer::PeerAddress;
use llm_config_server::settings::{JwtSettings, SignInSettings};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::support::*;

const CONSOLE: &str = "https://config.example";
const SECRET: &str = "a+b:c~";
const CODE: &str = "test-authorization-code";
const SESSION: &str = "__Host-llm-config";
const WHOAMI: &str = "/api/v1/auth/whoami";
const TOKENS: &str = "/api/v1/auth/tokens";
const ENTRY: &str = "/api/v1/configs/app/key";

type Fields = HashMap<String, String>;

fn fields(text: &str) -> Fields {
    form_urlencoded::parse(text.as_bytes()).into_owned().collect()
}

/// The client authentication method that the issuer accepts.
#[derive(Clone, Copy, PartialEq)]
enum ClientAuth {
    Basic,
    Post,
    Public,
}

struct Issuer {
    /// The issuer URL. It has a trailing slash, as Auth0 URLs do.
    url: String,
    key: Ed25519KeyPair,
    client_auth: ClientAuth,
    /// The PKCE challenge and ID token associated with `CODE`.
    granted: Mutex<Option<(String, String)>>,
}

impl Issuer {
    async fn start(client_auth: ClientAuth) -> Arc<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let key = Ed25519KeyPair::generate().unwrap();
        let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(key.public_key())}]});
        let discovery = json!({
            "issuer": url, "jwks_uri": format!("{url}keys"), "token_endpoint": format!("{url}token"),
            "authorization_endpoint": format!("{url}auth?tenant=1"), "scopes_supported": ["openid", "groups"],
        });
        let issuer = Arc::new(Self { url, key, client_auth, granted: Mutex::default() });
        let router = Router::new()
            .route("/.well-known/openid-configuration", get(discovery.to_string()))
            .route("/keys", get(keys.to_string()))
            .route("/token", post(Self::exchange))
            .with_state(Arc::clone(&issuer));
        tokio::spawn(axum::serve(listener, router).into_future());
        issuer
    }

    async fn exchange(
        State(issuer): State<Arc<Self>>,
        headers: HeaderMap,
        body: String,
    ) -> (StatusCode, String) {
        let form = fields(&body);
        let basic = format!("Basic {}", STANDARD.encode("console:a%2Bb%3Ac~"));
        let is_client = match (issuer.client_auth, headers.get("authorization")) {
            (client_auth, Some(header)) => client_auth == ClientAuth::Basic && header == &basic,
            (ClientAuth::Basic, None) => false,
            (client_auth, None) => {
                let secret = form.get("client_secret").map(String::as_str);
                form["client_id"] == "console"
                    && secret == (client_auth == ClientAuth::Post).then_some(SECRET)
            }
        };
        if !is_client {
            return (StatusCode::UNAUTHORIZED, json!({"error": "invalid_client"}).to_string());
        }
        assert_eq!(form["redirect_uri"], format!("{CONSOLE}/console/sign-in/back"));
        let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(&form["code_verifier"]));
        let granted = issuer.granted.lock().take();
        match granted.filter(|(expected_challenge, _)| {
            *expected_challenge == challenge && form["code"] == CODE
        }) {
            Some((_, token)) => (StatusCode::OK, json!({"id_token": token}).to_string()),
            None => {
                let response = json!({"error": "invalid_grant", "error_description": form["code"]});
                (StatusCode::BAD_REQUEST, response.to_string())
            }
        }
    }

    /// Returns a signed ID token for Ada, with `overrides` applied to the default claims.
    fn token(&self, overrides: &Value) -> String {
        let claims = json!({
            "iss": self.url, "aud": "console", "sub": "u-1", "exp": jiff::Timestamp::now().as_second() + 600,
            "email": "ada@example.com", "email_verified": true, "groups": ["editor"],
        });
        let claims = merged(claims, overrides);
        let [head, claims] =
            [json!({"alg": "EdDSA"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let message = format!("{head}.{claims}");
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(self.key.sign(message.as_bytes())))
    }

    /// Approves the authorization request in `redirect` and returns the callback path.
    fn grant(&self, redirect: &TestResponse, token: impl FnOnce(&str) -> String) -> String {
        let params = auth_params(redirect);
        *self.granted.lock() = Some((params["code_challenge"].clone(), token(&params["nonce"])));
        format!("/console/sign-in/back?code={CODE}&state={}", params["state"])
    }
}

fn auth_params(redirect: &TestResponse) -> Fields {
    fields(redirect.header("location").split_once("/auth?tenant=1&").unwrap().1)
}

async fn node_with(issuer: &str, secret: &str, ban_failures: u32) -> SingleNode {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{secret}\n")).unwrap();
    let jwt = Some(JwtSettings {
        audience: Some("api".to_owned()),
        name_claim: "email".to_owned(),
        roles_claim: "groups".to_owned(),
        sign_in: Some(SignInSettings {
            client: "console".to_owned(),
            secret_file: (!secret.is_empty()).then(|| file.path().to_owned()),
            console_url: CONSOLE.to_owned(),
        }),
        ..JwtSettings::of_issuer(issuer.to_owned())
    });
    let node = secured_with(|options| {
        options.security.jwt = jwt;
        options.security.bans.failures = ban_failures;
    });
    let node = node.await;
    node.wait_until_token_accepted(ROOT).await;
    node
}

async fn start() -> (Arc<Issuer>, SingleNode) {
    let issuer = Issuer::start(ClientAuth::Basic).await;
    let node = node_with(&issuer.url, SECRET, 0).await;
    (issuer, node)
}

#[derive(Default)]
struct Browser {
    cookies: Fields,
}

impl Browser {
    fn with_session(token: &str) -> Self {
        Self { cookies: [(SESSION.to_owned(), token.to_owned())].into() }
    }

    async fn send(
        &mut self,
        node: &SingleNode,
        method: Method,
        path: &str,
        body: &str,
    ) -> TestResponse {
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

    async fn open(&mut self, node: &SingleNode, path: &str) -> TestResponse {
        self.send(node, Method::GET, path, "").await
    }

    async fn sign_in(
        &mut self,
        node: &SingleNode,
        issuer: &Issuer,
        mut overrides: Value,
    ) -> TestResponse {
        let redirect = self.open(node, "/console/sign-in/go?next=/console/cluster").await;
        let callback = issuer.grant(&redirect, |nonce| {
            overrides.as_object_mut().unwrap().entry("nonce").or_insert(json!(nonce));
            issuer.token(&overrides)
        });
        self.open(node, &callback).await
    }
}

#[track_caller]
fn assert_sign_in_page(response: &TestResponse, status: u16, reason: &str) {
    let page = response.text();
    assert_eq!(response.status.as_u16(), status, "{page}");
    contains_all(&page, &[reason, "/console/sign-in/go", "name=\"token\""]);
    assert!(!response.headers.contains_key("refresh"));
}

#[tokio::test(flavor = "multi_thread")]
async fn sign_in_completes_on_different_node() {
    for (client_auth, secret) in
        [(ClientAuth::Basic, SECRET), (ClientAuth::Post, SECRET), (ClientAuth::Public, "")]
    {
        let issuer = Issuer::start(client_auth).await;
        let (first_node, second_node) =
            tokio::join!(node_with(&issuer.url, secret, 0), node_with(&issuer.url, secret, 0));
        let mut browser = Browser::default();
        let redirect = browser
            .open(&first_node, "/console/sign-in/go?next=%2Fconsole%2Fns%2Fa%3Fenv%3Dedge")
            .await;
        assert_eq!(auth_params(&redirect)["scope"], "openid email groups");
        let attributes = "; Secure; Path=/; HttpOnly; SameSite=Lax; Max-Age=600";
        assert!(redirect.header("set-cookie").ends_with(attributes));
        let claims =
            |nonce: &str| json!({"nonce": nonce, "aud": ["other", "console"], "azp": "console"});
        let callback = issuer.grant(&redirect, |nonce| issuer.token(&claims(nonce)));
        assert_eq!(
            browser.open(&second_node, &callback).await.header("location"),
            "/console/ns/a?env=edge"
        );
        // Replaying the callback fails but leaves the existing session intact.
        assert_sign_in_page(
            &browser.open(&second_node, &callback).await,
            401,
            "invalid state parameter",
        );

        let token = browser.cookies[SESSION].clone();
        let page = browser.open(&first_node, "/console/access").await.text();
        assert_contains(&page, "It expires");
        assert!(!page.contains(&token) && !page.contains("New token"), "{page}");
        let token_page = browser.send(&first_node, Method::POST, "/console/access", "do=own").await;
        assert!(
            token_page.text().contains(&token) && token_page.header("cache-control") == "no-store"
        );
        let bearer_session_page = Browser::with_session(ROOT)
            .send(&first_node, Method::POST, "/console/access", "do=own")
            .await;
        assert!(!bearer_session_page.text().contains(ROOT));

        first_node.put_as(&token, ENTRY, &json!({"value": 1})).await.expect(201);
        assert_eq!(
            first_node.get_as(ROOT, ENTRY).await.expect(200)["updated_by"],
            "ada@example.com"
        );
        let audit = first_node.get_as(ROOT, "/api/v1/audit?type=config.set").await.expect(200);
        has(&audit["items"][0], json!({"actor": "ada@example.com", "principal": "jwt:u-1"}));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn prevents_open_redirect() {
    let (issuer, node) = start().await;
    let moved =
        node.fetch(Method::GET, "/console/sign-in/go", &[("host", "node-1:8080")], "").await;
    let path = moved.header("location").strip_prefix(CONSOLE).unwrap();
    let behind_proxy = node.fetch(Method::GET, path, &[("host", "node-1:8080")], "").await;
    assert!(behind_proxy.header("location").starts_with(&issuer.url));

    let long = format!("/console/{}", "a".repeat(2_000));
    for next in
        ["https://elsewhere.example/console/", "//elsewhere.example", "/api/v1/cluster", &long]
    {
        let mut browser = Browser::default();
        let redirect = browser.open(&node, &format!("/console/sign-in/go?next={next}")).await;
        let callback = issuer.grant(&redirect, |nonce| issuer.token(&json!({"nonce": nonce})));
        // An external URL injected into the cookie is ignored too.
        let cookie = browser.cookies.get_mut("__Host-llm-config-go").unwrap();
        assert!(cookie.len() < 100, "{cookie}");
        cookie.insert_str(0, "next=//elsewhere.example&");
        assert_eq!(browser.open(&node, &callback).await.header("location"), "/console/");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_callback_shows_reason() {
    let (issuer, node) = start().await;
    let mut browser = Browser::default();
    for (overrides, reason) in [
        (json!({"nonce": "other"}), "nonce claim"),
        (json!({"nonce": null}), "nonce claim"),
        (json!({"iss": "https://other.example"}), "iss claim"),
        (json!({"aud": "other"}), "aud claim"),
        (json!({"aud": "api"}), "aud claim"),
        (json!({"aud": ["console", "other"], "azp": "other"}), "azp claim"),
        (json!({"exp": 1}), "has expired"),
        (json!({"picture": "x".repeat(3_000)}), "fewer claims"),
        (json!({"groups": ["unknown"]}), "ada@example.com has no role assigned"),
        (json!({"groups": [], "email_verified": false}), "`email` claim is missing or unverified"),
    ] {
        assert_sign_in_page(&browser.sign_in(&node, &issuer, overrides).await, 401, reason);
        assert!(browser.cookies.is_empty(), "{reason}");
    }
    let other_issuer = Issuer::start(ClientAuth::Basic).await;
    let redirect = browser.open(&node, "/console/sign-in/go").await;
    let callback = issuer
        .grant(&redirect, |nonce| other_issuer.token(&json!({"nonce": nonce, "iss": issuer.url})));
    assert_sign_in_page(&browser.open(&node, &callback).await, 401, "signature");

    let redirect = browser.open(&node, "/console/sign-in/go").await;
    let callback = issuer.grant(&redirect, |nonce| issuer.token(&json!({"nonce": nonce})));
    assert_sign_in_page(
        &Browser::default().open(&node, &callback).await,
        401,
        "invalid state parameter",
    );
    let forged = "/console/sign-in/back?state=x&error=a&error_description=Call+us";
    let forged = browser.open(&node, forged).await;
    assert_sign_in_page(&forged, 401, "invalid state parameter");
    assert!(!forged.text().contains("Call us"));
    let denied = format!("{callback}&error=access_denied&error_description=Not+assigned");
    assert_sign_in_page(&browser.open(&node, &denied).await, 401, "access_denied. “Not assigned”");

    let misconfigured = node_with(&issuer.url, "another secret", 0).await;
    let rejected = browser.sign_in(&misconfigured, &issuer, json!({})).await;
    assert_sign_in_page(&rejected, 503, "(invalid_client)");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_codes_are_audited_and_trigger_ban() {
    let issuer = Issuer::start(ClientAuth::Basic).await;
    let node = node_with(&issuer.url, SECRET, 3).await;
    let mut browser = Browser::default();
    for guess in 0..3 {
        // A state mismatch can be triggered cross-site, so it does not count toward a ban.
        browser.open(&node, &format!("/console/sign-in/back?code={guess}&state={guess}")).await;
        let state = auth_params(&browser.open(&node, "/console/sign-in/go").await)["state"].clone();
        let callback = format!("/console/sign-in/back?code={CODE}{guess}&state={state}");
        assert_sign_in_page(&browser.open(&node, &callback).await, 401, "invalid_grant");
    }
    assert_sign_in_page(&browser.sign_in(&node, &issuer, json!({})).await, 403, "banned");
    assert!(issuer.granted.lock().is_some(), "banned address triggered a code exchange");
    assert_contains(&node.metrics(), "auth_failures_total{reason=\"jwt\"} 6");
    let audit = async || node.get_as(ROOT, "/api/v1/audit?type=access.denied").await.text();
    wait_until("the audit record", async || audit().await.contains("invalid_grant")).await;
    assert!(!audit().await.contains(CODE));
}

#[tokio::test(flavor = "multi_thread")]
async fn bearer_tokens_work_while_issuer_is_down() {
    // Bind without listening, which reserves the port while keeping it unreachable.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let node = node_with(&format!("http://{}", socket.local_addr().unwrap()), SECRET, 0).await;
    let mut browser = Browser::default();
    assert_sign_in_page(
        &browser.open(&node, "/console/sign-in/go").await,
        503,
        "identity provider is unavailable",
    );
    browser.send(&node, Method::POST, "/console/sign-in", &format!("token={ROOT}")).await;
    assert_eq!(browser.open(&node, "/console/").await.status, StatusCode::OK);
    let other = Issuer::start(ClientAuth::Basic).await;
    node.get_as(&other.token(&json!({})), WHOAMI).await.problem(401, "UNAUTHENTICATED");
    let token = other.token(&json!({"iss": format!("http://{}", socket.local_addr().unwrap())}));
    node.get_as(&token, WHOAMI).await.problem(503, "NOT_READY");
}

#[tokio::test(flavor = "multi_thread")]
async fn renews_expired_session_once_unless_signed_out() {
    let (issuer, node) = start().await;
    let expired = issuer.token(&json!({"exp": 1}));
    let renew = async |browser: &mut Browser| {
        let page = browser.open(&node, "/console/cluster").await;
        let redirect =
            browser.open(&node, page.header("refresh").strip_prefix("0; url=").unwrap()).await;
        assert_eq!(&*auth_params(&redirect)["prompt"], "none");
        assert_eq!(auth_params(&redirect)["id_token_hint"], expired);
        issuer.grant(&redirect, |nonce| issuer.token(&json!({"nonce": nonce})))
    };
    let assert_signed_out = async |browser: &mut Browser| {
        let response = browser.open(&node, "/console/cluster").await;
        assert_eq!(response.header("location"), "/console/sign-in?next=%2Fconsole%2Fcluster");
    };
    let mut browser = Browser::with_session(&expired);
    let form = browser.send(&node, Method::POST, "/console/edit/app/key", "comment=typed").await;
    assert_sign_in_page(&form, 401, "name=\"comment\" value=\"typed\"");
    let callback = renew(&mut browser).await;
    assert_eq!(browser.open(&node, &callback).await.header("location"), "/console/cluster");
    assert_eq!(browser.open(&node, "/console/cluster").await.status, StatusCode::OK);
    // Simulate a node with a fast clock, which sees the renewed token as expired.
    browser.cookies.insert(SESSION.to_owned(), expired.clone());
    assert_signed_out(&mut browser).await;

    let mut browser = Browser::with_session(&expired);
    let callback = renew(&mut browser).await;
    let response = browser.open(&node, &format!("{callback}&error=login_required")).await;
    assert_sign_in_page(&response, 401, "Your session has expired");
    assert_signed_out(&mut browser).await;

    let mut browser = Browser::with_session(&expired);
    let sign_out = browser.send(&node, Method::POST, "/console/sign-out", "").await;
    assert!(sign_out.header("clear-site-data").contains("storage"));
    assert_signed_out(&mut browser).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subject_token_grants_permissions_until_revoked() {
    let (issuer, node) = start().await;
    node.wait_until_upgraded().await;
    let ada = issuer.token(&json!({"groups": []}));
    node.get_as(&ada, WHOAMI).await.problem(401, "UNAUTHENTICATED");
    let body = json!({"name": "ada", "roles": ["editor"], "namespaces": ["app"], "subject": "ada@example.com"});
    let created = node.post_as(ROOT, TOKENS, &body).await.expect(201);
    assert_eq!((&created["subject"], created.get("token")), (&body["subject"], None));
    node.post_as(ROOT, TOKENS, &body).await.problem(400, "INVALID_ARGUMENT");
    let both = json!({"name": "x", "roles": ["viewer"], "subject": "x", "certificate": "x"});
    node.post_as(ROOT, TOKENS, &both).await.problem(400, "INVALID_ARGUMENT");

    let identity = node.get_as(&ada, WHOAMI).await.expect(200);
    assert_eq!(
        [&identity["name"], &identity["principal"], &identity["method"]],
        ["ada", "jwt:u-1", "issuer"]
    );
    assert!(identity["expires_at"].is_string(), "expiry should come from the ID token");
    node.put_as(&ada, ENTRY, &json!({"value": 1})).await.expect(201);
    assert_eq!(node.get_as(&ada, ENTRY).await.expect(200)["updated_by"], "ada");
    // Roles from the issuer are ignored when the subject has a token.
    let admin = issuer.token(&json!({"groups": ["admin"]}));
    let outside = node.put_as(&admin, "/api/v1/configs/other/key", &json!({"value": 1})).await;
    outside.problem(403, "PERMISSION_DENIED");
    for other in [
        json!({"groups": [], "sub": "u-2", "email_verified": false}),
        json!({"groups": [], "sub": "ada@example.com", "email": null}),
    ] {
        node.get_as(&issuer.token(&other), WHOAMI).await.problem(401, "UNAUTHENTICATED");
    }

    let watch = node.watch_as(&admin, "?namespace=app").await;
    node.delete_as(ROOT, &format!("{TOKENS}/{}", created["id"].as_str().unwrap()))
        .await
        .expect(204);
    node.get_as(&ada, ENTRY).await.problem(401, "UNAUTHENTICATED");
    let events = with_timeout(watch.collect()).await.unwrap().to_bytes();
    assert_contains(&String::from_utf8_lossy(&events), "UNAUTHENTICATED");
    assert_eq!(node.get_as(&admin, WHOAMI).await.expect(200)["name"], "ada@example.com");
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_subject_token_blocks_user_with_issuer_roles() {
    let (issuer, node) = start().await;
    node.wait_until_upgraded().await;
    let ada = issuer.token(&json!({}));
    let watch = node.watch_as(&ada, "?namespace=app").await;
    let policy = json!({"value": {"approvals": 2}});
    node.put_as(ROOT, "/api/v1/configs/app%2F.changes/rule", &policy).await.expect(201);
    let proposal = json!({"comment": "why", "operations": [{"op": "set", "key": "k", "value": 1}]});
    let created = node.post_as(ROOT, "/api/v1/changes/app", &proposal).await.expect(201);
    let proposal_path = format!("/api/v1/changes/app/{}", created["id"].as_str().unwrap());
    let approved =
        node.post_as(&ada, &proposal_path, &json!({"decision": "approve"})).await.expect(200);
    assert_eq!(approved["waits_for"], json!(["1 approval"]));
    let body = json!({"name": "ada", "roles": ["editor"], "subject": "Ada@Example.com", "expires_in_seconds": 1});
    node.post_as(ROOT, TOKENS, &body).await.expect(201);
    node.wait_until_token_rejected(&ada).await;
    assert_eq!(node.get_as(ROOT, &proposal_path).await.json()["waits_for"], json!(["2 approvals"]));
    let events = with_timeout(watch.collect()).await.unwrap().to_bytes();
    assert_contains(&String::from_utf8_lossy(&events), "UNAUTHENTICATED");
}

#[tokio::test(flavor = "multi_thread")]
async fn splits_string_claim_only_for_scopes_or_known_roles() {
    let issuer = Issuer::start(ClientAuth::Basic).await;
    for claim in ["groups", "scope", "scp"] {
        let jwt = Some(JwtSettings {
            audience: Some("console".to_owned()),
            roles_claim: claim.to_owned(),
            ..JwtSettings::of_issuer(issuer.url.clone())
        });
        let node = secured_with(|options| options.security.jwt = jwt).await;
        for (value, is_admin) in [
            (json!("admin"), true),
            (json!("viewer admin"), true),
            (json!(["Helpdesk", "admin"]), true),
            (json!(["Helpdesk admin"]), false),
            (json!("Helpdesk admin"), claim != "groups"),
            (json!("admin\tHelpdesk viewer"), claim != "groups"),
        ] {
            let token = issuer.token(&json!({claim: value}));
            node.wait_until_token_accepted(&token).await;
            let status = node.get_as(&token, TOKENS).await.status;
            assert_eq!(status, if is_admin { 200 } else { 403 }, "{claim}: {value}");
        }
    }
}
