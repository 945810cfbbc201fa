//! Tests for signatures, keys and standard claims.

use super::*;

#[tokio::test]
async fn accepts_all_supported_key_types() {
    let keys = [Signer::p256("a"), Signer::p384("b"), Signer::ed25519("c"), Signer::rsa("d")];
    let (verifier, _file) = from_file(&set(&keys.each_ref()), NO_REFRESH);
    for key in &keys {
        let identity = verifier.verify(&key.good_token()).await.unwrap();
        assert_eq!(
            (identity.subject.as_str(), identity.groups),
            ("ann", vec!["editor".to_owned()])
        );
        let left_s = i64::try_from(identity.expires_at_ms / 1_000).unwrap() - now_s();
        assert!((600..=661).contains(&left_s), "{left_s}");
    }
    for algorithm in ["RS512", "PS256", "PS384"] {
        let mut header = keys[3].header();
        header["alg"] = json!(algorithm);
        let token = keys[3].token(&header, &claims());
        assert!(verifier.verify(&token).await.is_ok(), "{algorithm}");
    }
}

#[tokio::test]
async fn rejects_invalid_claims() {
    let key = Signer::p256("a");
    let (verifier, _file) = from_file(&set(&[&key]), NO_REFRESH);
    let claim = |claim, reason| JwtError::Claim { claim, reason };
    let missing_or_malformed = "is missing or malformed";
    for (claims, expected) in [
        (with_claim("iss", json!("https://other.example")), JwtError::IssuerWrong),
        (with_claim("iss", json!([ISSUER])), JwtError::IssuerWrong),
        (with_claim("aud", json!("others")), JwtError::AudienceWrong),
        (with_claim("aud", json!([])), JwtError::AudienceWrong),
        (with_claim("exp", json!(now_s() - 61)), JwtError::Expired),
        (with_claim("exp", json!(0)), JwtError::Expired),
        (with_claim("nbf", json!(now_s() + 120)), JwtError::NotYetValid),
        (with_claim("nbf", json!("soon")), claim("nbf", "is malformed")),
        (with_claim("exp", json!("2100-01-01")), claim("exp", missing_or_malformed)),
        (without_claim("exp"), claim("exp", missing_or_malformed)),
        (without_claim("iss"), claim("iss", missing_or_malformed)),
        (without_claim("aud"), claim("aud", missing_or_malformed)),
        (without_claim("sub"), claim("sub", missing_or_malformed)),
        (with_claim("sub", json!("")), claim("sub", "is empty")),
    ] {
        let token = key.token(&key.header(), &claims);
        assert_eq!(verifier.verify(&token).await, Err(expected), "{claims}");
    }
    for valid in [
        with_claim("aud", json!(AUDIENCE)),
        with_claim("exp", json!(now_s() - 30)),
        with_claim("nbf", json!(now_s() + 30)),
        without_claim("nbf"),
        without_claim("roles"),
    ] {
        let token = key.token(&key.header(), &valid);
        assert!(verifier.verify(&token).await.is_ok(), "{valid}");
    }
}

#[tokio::test]
async fn checks_times_against_the_configured_clock() {
    const YEAR_S: i64 = 365 * 86_400;
    let key = Signer::p256("a");
    for clock_s in [now_s() - YEAR_S, now_s() + YEAR_S] {
        let (verifier, _file) = from_file(&set(&[&key]), NO_REFRESH);
        verifier.set_clock(move || clock_s.unsigned_abs() * 1_000);
        for (not_before_s, expires_s, expected) in [
            (60, 600, Ok(())),
            (61, 600, Err(JwtError::NotYetValid)),
            (-600, -59, Ok(())),
            (-600, -60, Err(JwtError::Expired)),
        ] {
            let mut claims = with_claim("nbf", json!(clock_s + not_before_s));
            claims["exp"] = json!(clock_s + expires_s);
            let token = key.token(&key.header(), &claims);
            assert_eq!(verifier.verify(&token).await.map(drop), expected, "{claims}");
            let is_expired = expected == Err(JwtError::Expired);
            assert_eq!(verifier.has_expired(&token), is_expired, "{claims}");
            assert_eq!(verifier.expired_identity(&token).is_some(), is_expired, "{claims}");
        }
    }
}

#[tokio::test]
async fn key_determines_algorithm() {
    let (key, ed, untrusted) = (Signer::p256("a"), Signer::ed25519("b"), Signer::p256("a"));
    let (verifier, _file) = from_file(&set(&[&key, &ed]), NO_REFRESH);
    let header = |alg: &str, kid: &str| json!({"alg": alg, "kid": kid});

    // Unsigned tokens, with several spellings of `none`.
    for none in ["none", "None", "NONE", ""] {
        let token = format!("{}.", message(&header(none, "a"), &claims()));
        assert_eq!(verifier.verify(&token).await, Err(JwtError::AlgorithmRefused), "{none:?}");
    }
    // Algorithm confusion: the public key is used as an HMAC secret.
    for secret in [key.public(), key.jwk().to_string().into_bytes()] {
        let message = message(&header("HS256", "a"), &claims());
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), message.as_bytes());
        let token = format!("{message}.{}", encode(tag.as_ref()));
        assert_eq!(verifier.verify(&token).await, Err(JwtError::AlgorithmRefused));
    }
    for (token, expected) in [
        (untrusted.good_token(), JwtError::SignatureWrong),
        (key.token(&header("ES256", "b"), &claims()), JwtError::KeyUnfit),
        (key.token(&header("EdDSA", "a"), &claims()), JwtError::KeyUnfit),
        (key.token(&header("RS256", "a"), &claims()), JwtError::KeyUnfit),
        (key.token(&header("ES384", "a"), &claims()), JwtError::KeyUnfit),
        (key.token(&header("ES256", "c"), &claims()), JwtError::KeyUnknown),
        (key.token(&json!({"alg": "ES256"}), &claims()), JwtError::KeyNotNamed),
        (
            key.token(&json!({"alg": "ES256", "kid": "a", "crit": ["exp"]}), &claims()),
            JwtError::Malformed,
        ),
    ] {
        assert_eq!(verifier.verify(&token).await, Err(expected), "{token}");
    }
    assert!(verifier.verify(&key.good_token()).await.is_ok());
    assert!(verifier.verify(&ed.good_token()).await.is_ok());
}

#[tokio::test]
async fn rejects_tampered_tokens_without_leaking_them() {
    let key = Signer::p256("a");
    let (verifier, _file) = from_file(&set(&[&key]), NO_REFRESH);
    let good = key.good_token();
    let parts: Vec<&str> = good.split('.').collect();
    let admin = encode(with_claim("roles", json!(["admin"])).to_string().as_bytes());
    let twice = encode(br#"{"alg":"ES256","alg":"ES256","kid":"a"}"#);
    let long = format!("{good}{}", "A".repeat(TOKEN_BYTES_MAX));
    for (token, expected) in [
        (format!("{}.{admin}.{}", parts[0], parts[2]), JwtError::SignatureWrong),
        (format!("{}.{}.", parts[0], parts[1]), JwtError::SignatureWrong),
        (format!("{}.{}.AAAA", parts[0], parts[1]), JwtError::SignatureWrong),
        (format!("{twice}.{}.{}", parts[1], parts[2]), JwtError::Malformed),
        (format!("{good}.{}", parts[2]), JwtError::Malformed),
        (format!("{}.{}", parts[0], parts[1]), JwtError::Malformed),
        (format!("{}.{}.!{}", parts[0], parts[1], &parts[2][1..]), JwtError::Malformed),
        (format!("{}==.{}.{}", parts[0], parts[1], parts[2]), JwtError::Malformed),
        ("..".to_owned(), JwtError::Malformed),
        (String::new(), JwtError::Malformed),
        ("\u{fc}.\u{fc}.\u{fc}".to_owned(), JwtError::Malformed),
        (long, JwtError::TooLong),
    ] {
        let error = verifier.verify(&token).await.unwrap_err();
        assert_eq!(error, expected, "{token}");
        for part in token.split('.').filter(|part| part.len() > 3) {
            assert!(!error.to_string().contains(part), "{error}");
        }
    }
    let claims = with_claim("more", json!("x".repeat(5_000)));
    assert!(verifier.verify(&key.token(&key.header(), &claims)).await.is_ok());
}

#[tokio::test]
async fn key_id_is_optional_with_single_key() {
    let signer = Signer::p256("a");
    let (verifier, _file) = from_file(&set(&[&signer]), NO_REFRESH);
    let anonymous = signer.token(&json!({"alg": "ES256"}), &claims());
    assert!(verifier.verify(&anonymous).await.is_ok());

    let unnamed = Signer::p256("").without_kid();
    let (verifier, _file) = from_file(&set(&[&unnamed]), NO_REFRESH);
    for header in [json!({"alg": "ES256"}), json!({"alg": "ES256", "kid": "whatever"})] {
        assert!(verifier.verify(&unnamed.token(&header, &claims())).await.is_ok(), "{header}");
    }
}

#[tokio::test]
async fn respects_key_usage_restrictions() {
    let (key, other) = (Signer::p256("a"), Signer::rsa("b"));
    let with = |name: &str, value: Value| {
        let mut jwk = key.jwk();
        jwk[name] = value;
        json!({"keys": [jwk, other.jwk()]}).to_string()
    };
    for (text, expected) in [
        (with("alg", json!("ES256")), Ok(())),
        (with("use", json!("sig")), Ok(())),
        (with("key_ops", json!(["verify"])), Ok(())),
        (with("alg", json!("ES384")), Err(JwtError::KeyUnknown)),
        (with("alg", json!("HS256")), Err(JwtError::KeyUnknown)),
        (with("alg", json!("made-up")), Err(JwtError::KeyUnknown)),
        (with("use", json!("enc")), Err(JwtError::KeyUnknown)),
        (with("key_ops", json!(["encrypt"])), Err(JwtError::KeyUnknown)),
        (with("crv", json!("P-384")), Err(JwtError::KeyUnknown)),
        (with("crv", json!("secp256k1")), Err(JwtError::KeyUnknown)),
        (with("x", json!("AAAA")), Err(JwtError::KeyUnknown)),
    ] {
        let (verifier, _file) = from_file(&text, NO_REFRESH);
        // Set a key ID so that the other key cannot match.
        let token = key.token(&json!({"alg": "ES256", "kid": "a"}), &claims());
        assert_eq!(verifier.verify(&token).await.map(|_| ()), expected, "{text}");
    }
    // A key that is restricted to one algorithm must not be used with another.
    let mut jwk = other.jwk();
    jwk["alg"] = json!("PS256");
    let (verifier, _file) = from_file(&json!({"keys": [jwk]}).to_string(), NO_REFRESH);
    assert_eq!(verifier.verify(&other.good_token()).await, Err(JwtError::KeyUnfit));
}

#[tokio::test]
async fn rejects_file_without_usable_keys() {
    let many = vec![Signer::p256("a").jwk(); 65];
    for (text, part) in [
        (String::new(), "invalid key set"),
        ("[]".to_owned(), "invalid key set"),
        ("{}".to_owned(), "invalid key set"),
        (json!({"keys": []}).to_string(), "no usable keys"),
        (json!({"keys": [{"kty": "oct", "k": "c2VjcmV0"}]}).to_string(), "no usable keys"),
        (
            json!({"keys": [7, {"kty": "RSA", "n": "AAAA", "e": "AQAB"}]}).to_string(),
            "no usable keys",
        ),
        (json!({"keys": many}).to_string(), "at most 64"),
        (" ".repeat(1 << 21), "larger than"),
    ] {
        let message = from_jwks(&text).unwrap_err().to_string();
        assert!(message.starts_with("--jwt-keys /") && message.contains(part), "{message}");
    }
    let missing = settings(JwtKeys::File("/nowhere/keys.json".into()));
    let message =
        JwtVerifier::new(&missing, Arc::new(Refreshes::default())).unwrap_err().to_string();
    assert!(message.contains("/nowhere/keys.json: failed to read"), "{message}");
}

#[tokio::test]
async fn ignores_unusable_keys() {
    let key = Signer::p256("a");
    let text = json!({"keys": [
        7, {}, {"kty": "oct", "k": "c2VjcmV0", "kid": "a"}, {"kty": "EC", "crv": "P-521", "x": "AA", "y": "AA"},
        key.jwk(), {"kty": "made-up", "kid": "z"},
    ]});
    let verifier = from_jwks(&text.to_string()).unwrap();
    assert!(verifier.verify(&key.good_token()).await.is_ok());
}

#[tokio::test]
async fn explains_tokens_of_the_wrong_kind() {
    let key = Signer::p256("a");
    let (verifier, _file) = from_file(&set(&[&key]), NO_REFRESH);
    let logout = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
    let mut cognito = without_claim("aud");
    cognito["token_use"] = json!("access");
    for (kind, claims, hint) in [
        ("JWT", with_claim("events", logout), "logout"),
        ("application/Logout+JWT", claims(), "logout"),
        (
            "JWT",
            with_claim("iss", json!("https://sts.windows.net/1/")),
            "requestedAccessTokenVersion",
        ),
        ("JWT", cognito, "Cognito"),
    ] {
        let token = key.token(&json!({"alg": "ES256", "typ": kind}), &claims);
        let error = verifier.verify(&token).await.unwrap_err();
        assert!(error.to_string().contains(hint) && !error.is_guess(), "{error}");
    }
}
