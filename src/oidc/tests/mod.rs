//! Signing keys and a mock key endpoint, shared by the tests in this directory.

mod issuers;
mod refresh;
mod sign_in;
mod tokens;

use std::sync::atomic::{AtomicUsize, Ordering};

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair,
    KeyPair as _, RSA_PKCS1_SHA256, RSA_PKCS1_SHA512, RSA_PSS_SHA256, RSA_PSS_SHA384, RsaEncoding,
    RsaKeyPair, RsaPublicKeyComponents,
};
use axum::Router;
use axum::extract::State;
use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use llm_config_settings::JwtKeys;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::task::JoinHandle;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(30);
const ISSUER: &str = "https://id.example";
const AUDIENCE: &str = "llm-config";

/// A signing key that can also produce invalid tokens, which a JWT library would not create.
struct Signer {
    kid: Option<&'static str>,
    secret: Secret,
}

enum Secret {
    Ec(&'static str, EcdsaKeyPair),
    Ed(Ed25519KeyPair),
    Rsa(RsaKeyPair),
}

impl Signer {
    fn p256(kid: &'static str) -> Self {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        Self { kid: Some(kid), secret: Secret::Ec("P-256", pair) }
    }

    fn p384(kid: &'static str) -> Self {
        let pair = EcdsaKeyPair::generate(&ECDSA_P384_SHA384_FIXED_SIGNING).unwrap();
        Self { kid: Some(kid), secret: Secret::Ec("P-384", pair) }
    }

    fn ed25519(kid: &'static str) -> Self {
        Self { kid: Some(kid), secret: Secret::Ed(Ed25519KeyPair::generate().unwrap()) }
    }

    fn rsa(kid: &'static str) -> Self {
        Self {
            kid: Some(kid),
            secret: Secret::Rsa(RsaKeyPair::generate(KeySize::Rsa2048).unwrap()),
        }
    }

    fn without_kid(mut self) -> Self {
        self.kid = None;
        self
    }

    fn algorithm(&self) -> &'static str {
        match &self.secret {
            Secret::Ec("P-384", _) => "ES384",
            Secret::Ec(..) => "ES256",
            Secret::Ed(_) => "EdDSA",
            Secret::Rsa(_) => "RS256",
        }
    }

    fn public(&self) -> Vec<u8> {
        match &self.secret {
            Secret::Ec(_, pair) => pair.public_key().as_ref().to_vec(),
            Secret::Ed(pair) => pair.public_key().as_ref().to_vec(),
            Secret::Rsa(pair) => pair.public_key().as_ref().to_vec(),
        }
    }

    fn jwk(&self) -> Value {
        let public = self.public();
        let mut jwk = match &self.secret {
            Secret::Ec(curve, _) => {
                let (x, y) = public[1..].split_at(public.len() / 2);
                json!({"kty": "EC", "crv": curve, "x": encode(x), "y": encode(y)})
            }
            Secret::Ed(_) => json!({"kty": "OKP", "crv": "Ed25519", "x": encode(&public)}),
            Secret::Rsa(pair) => {
                let parts = RsaPublicKeyComponents::<Vec<u8>>::from(pair.public_key());
                json!({"kty": "RSA", "n": encode(&parts.n), "e": encode(&parts.e)})
            }
        };
        if let Some(kid) = self.kid {
            jwk["kid"] = json!(kid);
        }
        jwk
    }

    fn signature(&self, algorithm: &str, message: &[u8]) -> Vec<u8> {
        let random = SystemRandom::new();
        match &self.secret {
            Secret::Ec(_, pair) => pair.sign(&random, message).unwrap().as_ref().to_vec(),
            Secret::Ed(pair) => pair.sign(message).as_ref().to_vec(),
            Secret::Rsa(pair) => {
                let encoding: &'static dyn RsaEncoding = match algorithm {
                    "RS512" => &RSA_PKCS1_SHA512,
                    "PS256" => &RSA_PSS_SHA256,
                    "PS384" => &RSA_PSS_SHA384,
                    _ => &RSA_PKCS1_SHA256,
                };
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(encoding, &random, message, &mut signature).unwrap();
                signature
            }
        }
    }

    fn header(&self) -> Value {
        let mut header = json!({"typ": "JWT", "alg": self.algorithm()});
        if let Some(kid) = self.kid {
            header["kid"] = json!(kid);
        }
        header
    }

    fn token(&self, header: &Value, claims: &Value) -> String {
        let message = message(header, claims);
        let algorithm = header["alg"].as_str().unwrap_or_default();
        let signature = self.signature(algorithm, message.as_bytes());
        format!("{message}.{}", encode(&signature))
    }

    fn good_token(&self) -> String {
        self.token(&self.header(), &claims())
    }
}

fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn message(header: &Value, claims: &Value) -> String {
    format!("{}.{}", encode(header.to_string().as_bytes()), encode(claims.to_string().as_bytes()))
}

#[expect(clippy::disallowed_methods, reason = "a verifier uses the local clock by default")]
fn now_s() -> i64 {
    jiff::Timestamp::now().as_second()
}

fn claims() -> Value {
    json!({
        "iss": ISSUER, "aud": [AUDIENCE, "others"], "sub": "ann", "exp": now_s() + 600,
        "nbf": now_s() - 1, "roles": ["editor"],
    })
}

fn with_claim(name: &str, value: Value) -> Value {
    let mut claims = claims();
    claims[name] = value;
    claims
}

fn without_claim(name: &str) -> Value {
    let mut claims = claims();
    claims.as_object_mut().unwrap().remove(name);
    claims
}

fn set(keys: &[&Signer]) -> String {
    json!({"keys": keys.iter().map(|key| key.jwk()).collect::<Vec<_>>()}).to_string()
}

fn settings(keys: JwtKeys) -> JwtSettings {
    JwtSettings {
        keys: Some(keys),
        audience: Some(AUDIENCE.to_owned()),
        ..JwtSettings::of_issuer(ISSUER.to_owned())
    }
}

/// Intervals long enough that the keys are never refreshed automatically.
const NO_REFRESH: Intervals = Intervals {
    refresh: Duration::from_secs(3600),
    retry: Duration::from_secs(3600),
    on_demand: Duration::ZERO,
    poll: Duration::from_secs(3600),
};
/// Intervals that allow the keys to be refreshed at any time.
const FAST_REFRESH: Intervals = Intervals {
    refresh: Duration::from_millis(10),
    retry: Duration::ZERO,
    on_demand: Duration::ZERO,
    poll: Duration::from_millis(10),
};

fn from_file(text: &str, intervals: Intervals) -> (JwtVerifier, NamedTempFile) {
    let file = file_with(text);
    let settings = settings(JwtKeys::File(file.path().to_owned()));
    (JwtVerifier::with([&settings], Arc::new(Refreshes::default()), intervals).unwrap(), file)
}

fn from_jwks(text: &str) -> Result<JwtVerifier, SettingsError> {
    let file = file_with(text);
    JwtVerifier::new(
        &settings(JwtKeys::File(file.path().to_owned())),
        Arc::new(Refreshes::default()),
    )
}

fn file_with(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}

/// Replaces a file atomically.
fn replace_file(file: &NamedTempFile, text: &str) {
    std::fs::rename(file_with(text).path(), file.path()).unwrap();
}

struct KeyEndpoint {
    url: String,
    server: Arc<KeyServer>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct KeyServer {
    text: parking_lot::Mutex<String>,
    requests: AtomicUsize,
}

impl KeyEndpoint {
    async fn start(text: String) -> Self {
        async fn keys(State(server): State<Arc<KeyServer>>) -> String {
            server.requests.fetch_add(1, Ordering::SeqCst);
            server.text.lock().clone()
        }
        let server = Arc::new(KeyServer { text: text.into(), ..KeyServer::default() });
        let router = Router::new().route("/keys", get(keys)).with_state(Arc::clone(&server));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/keys", listener.local_addr().unwrap());
        let task = tokio::spawn(async move {
            let _result = axum::serve(listener, router).await;
        });
        Self { url, server, task }
    }

    fn set_response(&self, text: String) {
        *self.server.text.lock() = text;
    }

    fn requests(&self) -> usize {
        self.server.requests.load(Ordering::SeqCst)
    }

    fn verifier(&self, intervals: Intervals) -> (Arc<JwtVerifier>, Arc<Refreshes>) {
        let metrics = Arc::new(Refreshes::default());
        let settings = settings(JwtKeys::Url(self.url.clone()));
        let verifier = JwtVerifier::with([&settings], metrics.clone(), intervals).unwrap();
        (Arc::new(verifier), metrics)
    }
}

impl Drop for KeyEndpoint {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Default)]
struct Refreshes {
    ok: AtomicUsize,
    failed: AtomicUsize,
}

impl RefreshObserver for Refreshes {
    fn keys_refreshed(&self, succeeded: bool) {
        (if succeeded { &self.ok } else { &self.failed }).fetch_add(1, Ordering::SeqCst);
    }
}

fn verifier_of(issuers: &[JwtSettings]) -> Result<JwtVerifier, SettingsError> {
    JwtVerifier::with(issuers, Arc::new(Refreshes::default()), NO_REFRESH)
}

async fn listen() -> (tokio::net::TcpListener, String) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

async fn wait_for(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, waiting)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}
