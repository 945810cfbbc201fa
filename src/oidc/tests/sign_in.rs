//! Tests sign-in against a mock provider that imitates the token shapes of common providers.
//! `src/server/tests/api/sign_in` covers the requests: scopes, PKCE and client authentication.

use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use llm_config_settings::SignInSettings;

use super::*;

const ADA: &str = "ada@example.com";

struct Provider {
    url: String,
    key: Signer,
    verifier: JwtVerifier,
}

impl Provider {
    /// Starts a provider that returns the authorization code as the ID token. Its UserInfo endpoint
    /// fails if `user_info` is null.
    async fn start(user_info: Value) -> Self {
        let (key, (listener, url)) = (Signer::p256("a"), listen().await);
        let document = json!({
            "issuer": url, "jwks_uri": url, "keys": [key.jwk()], "authorization_endpoint": url,
            "token_endpoint": format!("{url}/token"), "userinfo_endpoint": format!("{url}/user"),
            "authorization_response_iss_parameter_supported": true,
        });
        let exchange = async |form: String| {
            assert_eq!(field(&form, "grant_type"), "authorization_code");
            assert_eq!(field(&form, "client_id"), "console");
            json!({"id_token": field(&form, "code"), "access_token": "opaque"}).to_string()
        };
        let user = async move |headers: HeaderMap| {
            assert_eq!(headers["authorization"], "Bearer opaque");
            user_info.is_object().then(|| user_info.to_string()).ok_or(StatusCode::BAD_GATEWAY)
        };
        let router = Router::new().route("/token", post(exchange)).route("/user", get(user));
        tokio::spawn(axum::serve(listener, router.fallback(document.to_string())).into_future());
        let client = SignInSettings {
            client: "console".into(),
            secret_file: None,
            console_url: url.clone(),
        };
        let sso = JwtSettings {
            audience: Some(AUDIENCE.into()),
            name_claim: "email".into(),
            roles_claim: "groups".into(),
            sign_in: Some(client),
            ..JwtSettings::of_issuer(url.clone())
        };
        let extra = JwtSettings { name: "extra".into(), ..settings(JwtKeys::Url(url.clone())) };
        Self { url, key, verifier: verifier_of(&[sso, extra]).unwrap() }
    }

    fn token(&self, overrides: &Value) -> String {
        let mut claims =
            json!({"iss": self.url, "aud": "console", "sub": "u1", "exp": now_s() + 600});
        claims.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
        self.key.token(&self.key.header(), &claims)
    }

    async fn sign_in(&self, mut claims: Value) -> Result<JwtIdentity, SignInError> {
        let (sign_in, attempt) = (self.verifier.sign_in().unwrap(), Attempt("random"));
        let url = sign_in.authorization_url(&attempt, Scopes::Default, None).await.unwrap();
        claims["nonce"] = json!(field(&url, "nonce"));
        Ok(sign_in.complete(&self.verifier, &attempt, &self.token(&claims)).await?.identity)
    }
}

fn field(form: &str, name: &str) -> String {
    form_urlencoded::parse(form.as_bytes()).find(|pair| pair.0 == name).unwrap().1.into_owned()
}

#[tokio::test]
async fn reads_only_missing_claims_from_user_info() {
    let user_info = json!({"sub": "u1", "email": ADA, "email_verified": true, "groups": "My Team"});
    let provider = Provider::start(user_info).await;
    for (claims, name, groups) in [
        (json!({}), Some(ADA), vec!["My Team"]),
        (json!({"email": ADA, "groups": ["a"]}), Some(ADA), vec!["a"]),
        (json!({"email": "unverified@example.com", "groups": []}), Some(ADA), vec![]),
        (json!({"email": ADA, "email_verified": false}), None, vec!["My Team"]),
    ] {
        let identity = provider.sign_in(claims.clone()).await.unwrap();
        assert_eq!(identity.name.as_deref(), name, "{claims}");
        assert_eq!(identity.groups, groups, "{claims}");
    }
}

#[tokio::test]
async fn rejects_user_info_of_another_subject() {
    for user_info in [json!({"sub": "u2", "groups": ["admin"]}), json!({"groups": ["admin"]})] {
        let provider = Provider::start(user_info).await;
        let error = provider.sign_in(json!({})).await.unwrap_err();
        assert!(format!("{error:?}").contains("does not match the UserInfo"), "{error:?}");
        let complete = json!({"email": ADA, "xms_edov": "1", "groups": []});
        assert!(provider.sign_in(complete).await.is_ok(), "UserInfo should not be requested");
    }
}

#[tokio::test]
async fn user_info_outage_only_fails_tokens_without_claims() {
    let provider = Provider::start(Value::Null).await;
    assert!(matches!(provider.sign_in(json!({})).await, Err(SignInError::Unavailable(_))));
    assert!(provider.sign_in(json!({"email": ADA, "email_verified": true})).await.is_ok());
}

#[tokio::test]
async fn accepts_id_token_with_a_thousand_groups() {
    let groups: Vec<_> = (0..1_000).map(|index| format!("{index:036}")).collect();
    let provider = Provider::start(json!({"sub": "u1"})).await;
    assert_eq!(provider.sign_in(json!({"groups": groups})).await.unwrap().groups, groups);
}

#[tokio::test]
async fn accepts_responses_only_from_the_sign_in_issuer() {
    let provider = Provider::start(json!({"sub": "u1"})).await;
    let sign_in = provider.verifier.sign_in().unwrap();
    for (iss, is_valid) in [(Some(&*provider.url), true), (Some(ISSUER), false), (None, false)] {
        assert_eq!(sign_in.check_response_issuer(iss).await.is_ok(), is_valid, "{iss:?}");
    }
    let from_extra_issuer = json!({"iss": ISSUER, "aud": [AUDIENCE, "console"]});
    assert!(provider.verifier.verify(&provider.token(&from_extra_issuer)).await.is_ok());
    assert_eq!(provider.sign_in(from_extra_issuer).await, Err(JwtError::IssuerWrong.into()));
}

#[tokio::test]
async fn rejects_id_token_of_another_client_as_bearer_token() {
    let provider = Provider::start(Value::Null).await;
    for (claims, is_valid) in [
        (json!({"aud": ["other", "console"], "azp": "other"}), false),
        (json!({"aud": ["other", "console"], "azp": "console"}), true),
        // Access tokens as issued by Auth0, Entra ID and Keycloak.
        (json!({"aud": ["other", AUDIENCE], "azp": "job"}), true),
        (json!({"aud": "console", "azp": "job"}), true),
        (json!({"aud": ["account", "console"], "azp": "job", "scope": "profile"}), true),
    ] {
        assert_eq!(
            provider.verifier.verify(&provider.token(&claims)).await.is_ok(),
            is_valid,
            "{claims}"
        );
    }
}

#[tokio::test]
async fn complete_returns_the_verified_id_token() {
    let provider = Provider::start(json!({"sub": "u1"})).await;
    let (sign_in, attempt) = (provider.verifier.sign_in().unwrap(), Attempt("random"));
    let url = sign_in.authorization_url(&attempt, Scopes::Default, None).await.unwrap();
    let nonce = field(&url, "nonce");
    let token = provider.token(&json!({"nonce": nonce}));
    let signed_in = sign_in.complete(&provider.verifier, &attempt, &token).await.unwrap();
    assert_eq!(signed_in.id_token, token);
    assert!(sign_in.complete(&provider.verifier, &Attempt("other"), &token).await.is_err());
}
