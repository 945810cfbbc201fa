//! Tests with several issuers.

use axum::http::{HeaderMap, StatusCode};
use futures::FutureExt as _;

use super::*;
use crate::source::Source;

const CI: &str = "https://ci.example";

fn extra(issuer: &str, keys: Option<JwtKeys>) -> JwtSettings {
    let defaults = JwtSettings::of_issuer(issuer.to_owned());
    JwtSettings { name: "ci".into(), audience: Some("jobs".into()), keys, ..defaults }
}

fn token(key: &Signer, issuer: &str, audience: &str) -> String {
    let mut claims = with_claim("iss", json!(issuer));
    claims["aud"] = json!(audience);
    key.token(&key.header(), &claims)
}

#[tokio::test]
async fn each_issuer_has_its_own_keys_and_audience() {
    let (sso_key, ci_key) = (Signer::p256("a"), Signer::p256("a"));
    let files = [&sso_key, &ci_key].map(|key| file_with(&set(&[key])));
    let [sso, ci] = files.each_ref().map(|file| JwtKeys::File(file.path().to_owned()));
    let verifier = verifier_of(&[settings(sso.clone()), extra(CI, Some(ci.clone()))]).unwrap();
    assert_eq!(verifier.default_issuer(), Some(ISSUER));
    assert_eq!(["ci", CI, "x"].map(|name| verifier.issuer_url(name)), [Some(CI), Some(CI), None]);

    assert_eq!(verifier.verify(&sso_key.good_token()).await.unwrap().issuer, ISSUER);
    let job = verifier.verify(&token(&ci_key, CI, "jobs")).await.unwrap();
    assert_eq!((&*job.issuer, job.groups), (CI, vec!["editor".to_owned()]));
    for (token, expected) in [
        (token(&ci_key, ISSUER, AUDIENCE), JwtError::SignatureWrong),
        (token(&ci_key, CI, AUDIENCE), JwtError::AudienceWrong),
        (token(&ci_key, "ci", "jobs"), JwtError::IssuerWrong),
    ] {
        assert_eq!(verifier.verify(&token).await, Err(expected));
    }
    let error = verifier_of(&[settings(sso), extra(ISSUER, Some(ci))]).unwrap_err().to_string();
    assert!(error.starts_with("--jwt-issuer and extra-issuers.ci.issuer are both"), "{error}");
}

#[tokio::test]
async fn unresponsive_issuer_does_not_affect_others() {
    let key = Signer::p256("a");
    let (healthy, (listener, url)) = (KeyEndpoint::start(set(&[&key])).await, listen().await);
    let issuers = [extra(&url, None), settings(JwtKeys::Url(healthy.url.clone()))];
    let verifier = Arc::new(verifier_of(&issuers).unwrap());
    tokio::spawn(Arc::clone(&verifier).run(CancellationToken::new()));
    let connection = listener.accept().await.unwrap();
    let job = token(&key, &url, "jobs");
    assert!(verifier.verify(&key.good_token()).await.is_ok());
    assert_eq!(verifier.verify(&job).now_or_never(), None, "the fetch should still be pending");

    drop((connection, listener));
    assert_eq!(verifier.verify(&job).await, Err(JwtError::NoKeys));
    assert_eq!(verifier.verify(&job).now_or_never(), Some(Err(JwtError::NoKeys)));
}

#[tokio::test]
async fn authenticates_to_kubernetes_with_rotating_token() {
    let (key, (listener, url)) = (Signer::p256("a"), listen().await);
    let file = file_with(&token(&key, &url, "api-server"));
    let path = file.path().to_owned();
    // One document serves as both the discovery document and the key set.
    let document = json!({"issuer": url, "jwks_uri": url, "keys": [key.jwk()]}).to_string();
    let handler = async move |headers: HeaderMap| {
        let expected = format!("Bearer {}", std::fs::read_to_string(&path).unwrap());
        let is_allowed = headers.get("authorization").is_some_and(|header| *header == expected);
        is_allowed.then_some(document).ok_or(StatusCode::FORBIDDEN)
    };
    tokio::spawn(axum::serve(listener, Router::new().fallback(handler)).into_future());
    let error = Source::new(&extra(&url, None)).unwrap().read().await.unwrap_err();
    assert!(error.contains("403") && error.contains("token-file"), "{error}");

    for settings in [extra("", Some(JwtKeys::Url(url.clone()))), extra(&url, None)] {
        let settings = JwtSettings { token_file: Some(file.path().to_owned()), ..settings };
        let verifier = verifier_of(&[settings]).unwrap();
        replace_file(&file, "rotated");
        assert_eq!(verifier.verify(&token(&key, &url, "jobs")).await.unwrap().issuer, url);
        assert_eq!(verifier.default_issuer(), None);
    }
}
