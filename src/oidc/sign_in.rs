//! Obtains a user's ID token using the authorization code flow with PKCE. Nodes keep no state
//! between the steps of the flow.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::{Request, StatusCode, header};
use llm_config_settings::{JwtSettings, SignInSettings, is_safe_url};
use llm_config_values::json;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

use super::discovery::Discovery;
use super::remote::read_credential;
use super::scopes::{ProfileGroups, Scopes};
use super::unverified::{Unverified, payload};
use super::{JwtError, JwtIdentity, JwtVerifier, LEEWAY, claims};

/// The redirect path to register with the issuer, relative to `--console-url`.
pub const BACK: &str = "/console/sign-in/back";
/// Limits concurrent token exchanges, since unauthenticated users can trigger them.
const EXCHANGES_MAX: usize = 32;
/// Percent-encodes as few characters as RFC 6749, section 2.3.1 allows, because some issuers don't
/// decode credentials.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A sign-in failure. Messages are logged, so they must not include codes, tokens or secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SignInError {
    /// The issuer is unavailable or misconfigured.
    Unavailable(String),
    Refused {
        reason: String,
        is_guess: bool,
    },
}

impl From<JwtError> for SignInError {
    fn from(error: JwtError) -> Self {
        match error.is_of_node() {
            true => Self::Unavailable(error.to_string()),
            false => Self::Refused { reason: error.to_string(), is_guess: error.is_guess() },
        }
    }
}

/// A single sign-in attempt. The state, nonce and PKCE verifier are all derived from a random
/// string that is stored only in the browser.
pub struct Attempt<'a>(pub &'a str);

impl Attempt<'_> {
    fn derived(&self, purpose: &str) -> String {
        digest(&format!("{purpose} {}", self.0))
    }

    pub fn state(&self) -> String {
        self.derived("state")
    }
}

fn digest(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}

/// The result of a successful sign-in.
pub struct SignedIn {
    /// The user, including any claims from the UserInfo endpoint.
    pub identity: JwtIdentity,
    pub id_token: String,
    /// Whether the issuer left out the roles claim, as opposed to sending an empty one.
    pub omits_groups: bool,
}

/// The console's OpenID Connect client.
pub struct SignIn {
    settings: SignInSettings,
    /// The client secret that was last read successfully.
    secret: Mutex<Option<Zeroizing<String>>>,
    discovery: Discovery,
    jwt: JwtSettings,
    exchanges: Semaphore,
}

impl SignIn {
    pub(super) fn new(settings: &SignInSettings, jwt: &JwtSettings) -> Result<Self, String> {
        let secret = settings.secret_file.as_deref().map(read_credential).transpose();
        Ok(Self {
            settings: settings.clone(),
            secret: secret.map(Mutex::new).map_err(|reason| {
                format!("--sign-in-secret-file {reason}; the file must contain the client secret")
            })?,
            discovery: Discovery::new(jwt)?,
            jwt: jwt.clone(),
            exchanges: Semaphore::new(EXCHANGES_MAX),
        })
    }

    pub fn console_url(&self) -> &str {
        &self.settings.console_url
    }

    fn redirect_uri(&self) -> String {
        format!("{}{BACK}", self.settings.console_url)
    }

    /// Returns whether the `profile` scope is worth requesting for the user's groups.
    pub async fn profile_groups(&self) -> ProfileGroups {
        match self.discovery.metadata().await {
            Ok(issuer) => ProfileGroups::of(&self.jwt, &issuer),
            // The next step of the sign-in reports the outage.
            Err(_) => ProfileGroups::No,
        }
    }

    /// Returns the URL to redirect the browser to. If an `expired` session token is passed, the
    /// issuer is asked to renew it without prompting the user.
    pub async fn authorization_url(
        &self,
        attempt: &Attempt<'_>,
        scopes: Scopes,
        expired: Option<&str>,
    ) -> Result<String, String> {
        let issuer = self.discovery.metadata().await?;
        let endpoint = issuer.authorization_endpoint.as_ref().ok_or(SIGN_IN_UNSUPPORTED)?;
        let mut query = vec![
            ("response_type", "code".to_owned()),
            ("client_id", self.settings.client.clone()),
            ("redirect_uri", self.redirect_uri()),
            ("scope", scopes.parameter(&self.jwt, &issuer)),
            ("state", attempt.state()),
            ("nonce", attempt.derived("nonce")),
            ("code_challenge", digest(&attempt.derived("verifier"))),
            ("code_challenge_method", "S256".to_owned()),
        ];
        if let Some(token) = expired {
            query.extend([("prompt", "none".to_owned()), ("id_token_hint", token.to_owned())]);
        }
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        Ok(format!("{endpoint}{separator}{}", encoded(&query)))
    }

    /// Checks the `iss` parameter of the issuer's redirect (RFC 9207).
    pub async fn check_response_issuer(&self, iss: Option<&str>) -> Result<(), SignInError> {
        let is_valid = match iss {
            Some(iss) => iss == self.discovery.issuer,
            None => {
                let issuer = self.discovery.metadata().await.map_err(SignInError::Unavailable)?;
                issuer.authorization_response_iss_parameter_supported != Some(true)
            }
        };
        let reason = "the redirect's iss parameter is missing or does not match --jwt-issuer";
        is_valid
            .then_some(())
            .ok_or_else(|| SignInError::Refused { reason: reason.into(), is_guess: false })
    }

    /// Exchanges an authorization code for an ID token and verifies that the token belongs to this
    /// attempt. A name or groups that the token omits are read from the UserInfo endpoint,
    /// and Keycloak's roles from the access token.
    pub async fn complete(
        &self,
        verifier: &JwtVerifier,
        attempt: &Attempt<'_>,
        code: &str,
    ) -> Result<SignedIn, SignInError> {
        let busy = |_| SignInError::Unavailable("too many concurrent sign-ins; try again".into());
        let _permit = self.exchanges.try_acquire().map_err(busy)?;
        let (status, response) =
            self.exchange(attempt, code).await.map_err(SignInError::Unavailable)?;
        let token =
            match (response["id_token"].as_str(), response["error"].as_str().map(error_code)) {
                (Some(token), _) if status == StatusCode::OK => token,
                (_, Some("invalid_grant")) => {
                    let reason =
                        "the issuer rejected the authorization code (invalid_grant); try again";
                    return Err(SignInError::Refused { reason: reason.into(), is_guess: true });
                }
                (_, error) => {
                    return Err(SignInError::Unavailable(format!(
                        "the issuer returned {status} ({}) instead of an ID token; check that \
                     --sign-in-client, --sign-in-secret-file and --console-url match the client \
                     registration",
                        error.unwrap_or("no reason")
                    )));
                }
            };
        let issuer = verifier.find(&self.discovery.issuer).ok_or(JwtError::IssuerWrong)?;
        let claims = issuer.verify(&Unverified::read(token)?, verifier.now_s()).await?;
        check(&claims, &self.settings.client, &attempt.derived("nonce"))?;
        let mut identity = claims::identity(&claims, &issuer.settings, LEEWAY)?;
        let mut missing = claims::Missing::of(&identity, &claims, &issuer.settings);
        let access_token = response["access_token"].as_str();
        if let Some(access_token) = access_token
            && (missing.name || missing.groups)
        {
            match self.user_info(access_token).await {
                Ok(Some(user_info)) => missing.fill(&mut identity, &user_info, &issuer.settings)?,
                Ok(None) => {}
                Err(reason) if missing.name && missing.groups => {
                    return Err(SignInError::Unavailable(format!(
                        "UserInfo request failed: {reason}"
                    )));
                }
                // Some issuers never send groups, so their users must not depend on this endpoint.
                Err(reason) => tracing::warn!(
                    "UserInfo request failed: {reason}; using only the ID token's claims"
                ),
            }
        }
        // Like a UserInfo response, the access token came straight from the issuer over TLS.
        if let Some(access_claims) = access_token.and_then(payload) {
            missing.fill_keycloak_roles(&mut identity, &access_claims, &issuer.settings);
        }
        let omits_groups = missing.groups && !identity.groups_overage;
        Ok(SignedIn { identity, id_token: token.to_owned(), omits_groups })
    }

    /// Fetches the user's claims. Returns `None` if the issuer has no UserInfo endpoint.
    async fn user_info(&self, access_token: &str) -> Result<Option<Map<String, Value>>, String> {
        let issuer = self.discovery.metadata().await?;
        let Some(endpoint) = &issuer.userinfo_endpoint else { return Ok(None) };
        if !is_safe_url(endpoint) {
            return Err("the endpoint does not use HTTPS".to_owned());
        }
        let request = Request::get(endpoint)
            .header(header::AUTHORIZATION, format!("Bearer {access_token}"))
            .header(header::ACCEPT, "application/json");
        match self.discovery.remote.send(request, String::new()).await? {
            (StatusCode::OK, body) => match json::parse(&body) {
                Ok(Value::Object(claims)) => Ok(Some(claims)),
                _ => Err("the response is not a JSON object; disable signed UserInfo responses"
                    .to_owned()),
            },
            (status, _) => Err(format!("unexpected status {status}")),
        }
    }

    /// Rereads the client secret, so that it can be rotated without a restart.
    async fn secret(&self) -> Option<Zeroizing<String>> {
        let file = self.settings.secret_file.clone()?;
        match tokio::task::spawn_blocking(move || read_credential(&file)).await {
            Ok(Ok(secret)) => *self.secret.lock() = Some(secret),
            Ok(Err(reason)) => {
                tracing::warn!("--sign-in-secret-file {reason}; using the previous secret")
            }
            Err(_) => {}
        }
        self.secret.lock().clone()
    }

    async fn exchange(
        &self,
        attempt: &Attempt<'_>,
        code: &str,
    ) -> Result<(StatusCode, Value), String> {
        let issuer = self.discovery.metadata().await?;
        let endpoint = issuer.token_endpoint.as_ref().ok_or(SIGN_IN_UNSUPPORTED)?;
        let secret = &self.secret().await;
        let post = |basic: Option<String>| async move {
            let mut request = Request::post(endpoint)
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
                .header(header::ACCEPT, "application/json");
            let mut form = vec![
                ("grant_type", "authorization_code".to_owned()),
                ("code", code.to_owned()),
                ("redirect_uri", self.redirect_uri()),
                ("code_verifier", attempt.derived("verifier")),
            ];
            match basic {
                Some(basic) => request = request.header(header::AUTHORIZATION, basic),
                None => {
                    form.push(("client_id", self.settings.client.clone()));
                    form.extend(secret.iter().map(|text| ("client_secret", text.to_string())));
                }
            }
            let result = self.discovery.remote.send(request, encoded(&form)).await;
            let (status, body) = result.map_err(|reason| format!("{endpoint}: {reason}"))?;
            Ok::<_, String>((status, json::parse(&body).unwrap_or_default()))
        };
        let methods = issuer.token_endpoint_auth_methods_supported.as_ref();
        let has_basic = methods
            .is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"));
        if let Some(secret) = secret.as_ref().filter(|_| has_basic) {
            let [client, secret] =
                [&self.settings.client, &**secret].map(|text| utf8_percent_encode(text, ENCODED));
            let basic = format!("Basic {}", STANDARD.encode(format!("{client}:{secret}")));
            let (status, response) = post(Some(basic)).await?;
            // Issuers advertise every method they support but may restrict a client to one of them,
            // so fall back to sending the secret in the body.
            let is_unknown = matches!(
                response["error"].as_str(),
                Some("invalid_client" | "unauthorized_client")
            );
            if !is_unknown && status != StatusCode::UNAUTHORIZED {
                return Ok((status, response));
            }
        }
        post(None).await
    }
}

const SIGN_IN_UNSUPPORTED: &str =
    "the issuer does not support interactive sign-in; check --jwt-issuer";

fn encoded(fields: &[(&str, String)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

/// Sanitizes an issuer's `error` value, returning `unknown_error` unless it looks like a standard
/// OAuth error code.
pub fn error_code(text: &str) -> &str {
    let is_word = text.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    if is_word && (1..=64).contains(&text.len()) { text } else { "unknown_error" }
}

/// Performs the additional validation required for ID tokens (OpenID Connect Core, section
/// 3.1.3.7).
fn check(claims: &Map<String, Value>, client: &str, nonce: &str) -> Result<(), JwtError> {
    let is_audience = match claims.get("aud") {
        Some(Value::Array(audiences)) => audiences.iter().any(|audience| audience == client),
        audience => audience.is_some_and(|audience| audience == client),
    };
    if !is_audience {
        return Err(JwtError::AudienceWrong);
    }
    if claims.get("azp").is_some_and(|party| party != client) {
        return Err(JwtError::Claim { claim: "azp", reason: "refers to a different client" });
    }
    if claims.get("nonce").is_none_or(|sent| sent != nonce) {
        return Err(JwtError::Claim {
            claim: "nonce",
            reason: "does not match this sign-in attempt",
        });
    }
    Ok(())
}
