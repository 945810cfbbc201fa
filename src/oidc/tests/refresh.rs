//! Tests for loading and refreshing key sets.

use super::*;
use crate::discovery::Discovery;
use crate::key_cache::WAITERS_MAX;
use crate::source::Source;

#[tokio::test]
async fn reloads_modified_file() {
    let (old, new) = (Signer::p256("old"), Signer::p256("new"));
    let (file, metrics) = (file_with(&set(&[&old])), Arc::new(Refreshes::default()));
    let settings = settings(JwtKeys::File(file.path().to_owned()));
    let verifier = Arc::new(JwtVerifier::with([&settings], metrics.clone(), FAST_REFRESH).unwrap());
    let closing = CancellationToken::new();
    let running = tokio::spawn(Arc::clone(&verifier).run(closing.clone()));

    // A known key triggers no refresh, so only polling can detect its removal.
    replace_file(&file, &format!("{}\n", set(&[&new])));
    wait_for("the old key is rejected", async || verifier.verify(&old.good_token()).await.is_err())
        .await;
    let token = new.good_token();

    // The loaded keys are retained if the file becomes invalid or is deleted.
    replace_file(&file, "half of a");
    let failed = || metrics.failed.load(Ordering::SeqCst);
    let failures = |more: usize| {
        let count = failed() + more;
        async move || failed() >= count
    };
    wait_for("the invalid file is detected", failures(1)).await;
    assert!(verifier.verify(&token).await.is_ok());
    file.close().unwrap();
    wait_for("the missing file is detected", failures(2)).await;
    assert!(verifier.verify(&token).await.is_ok());

    closing.cancel();
    running.await.unwrap();
}

#[tokio::test]
async fn fetches_rotated_key_on_first_use() {
    let (old, new) = (Signer::p256("old"), Signer::ed25519("new"));
    let issuer = KeyEndpoint::start(set(&[&old])).await;
    let (verifier, metrics) =
        issuer.verifier(Intervals { on_demand: Duration::from_millis(50), ..INTERVALS });
    assert!(
        verifier.verify(&old.good_token()).await.is_ok(),
        "keys should be fetched on first use"
    );
    assert_eq!(verifier.verify(&new.good_token()).await, Err(JwtError::KeyUnknown));

    issuer.set_response(set(&[&new]));
    assert!(verifier.verify(&new.good_token()).await.is_ok());
    assert_eq!(
        verifier.verify(&old.good_token()).await,
        Err(JwtError::KeyUnknown),
        "the old key was removed"
    );
    assert!(metrics.ok.load(Ordering::SeqCst) >= 3);
}

#[tokio::test]
async fn rate_limits_refresh_for_unknown_key_ids() {
    let (key, untrusted) = (Signer::p256("a"), Signer::p256("made-up"));
    let issuer = KeyEndpoint::start(set(&[&key])).await;
    let on_demand = Duration::from_millis(200);
    let (verifier, _) = issuer.verifier(Intervals { on_demand, ..NO_REFRESH });
    let (token, start) = (untrusted.good_token(), std::time::Instant::now());
    let results = futures::future::join_all((0..100).map(|_| verifier.verify(&token))).await;
    let count = |error| results.iter().filter(|result| **result == Err(error)).count();
    assert!(count(JwtError::KeyUnknown) >= WAITERS_MAX, "{results:?}");
    assert!(count(JwtError::NoKeys) > 0, "the number of waiting requests is not limited");
    assert!(verifier.verify(&key.good_token()).await.is_ok());
    assert!(issuer.requests() <= 3 && start.elapsed() >= on_demand);
}

#[tokio::test]
async fn rejects_expired_and_foreign_tokens_without_fetching_keys() {
    let retired = Signer::p256("retired");
    let issuer = KeyEndpoint::start("unavailable".to_owned()).await;
    let (verifier, _) = issuer.verifier(INTERVALS);
    for (claims, expected) in [
        (with_claim("exp", json!(1)), JwtError::Expired),
        (with_claim("iss", json!("https://other.example")), JwtError::IssuerWrong),
    ] {
        assert_eq!(
            verifier.verify(&retired.token(&retired.header(), &claims)).await,
            Err(expected)
        );
    }
    assert_eq!(issuer.requests(), 0);
}

#[tokio::test]
async fn uses_cached_keys_while_issuer_is_down() {
    let (old, new) = (Signer::p256("old"), Signer::p256("new"));
    let issuer = KeyEndpoint::start(set(&[&old])).await;
    let (verifier, metrics) = issuer.verifier(FAST_REFRESH);
    let closing = CancellationToken::new();
    let running = tokio::spawn(Arc::clone(&verifier).run(closing.clone()));
    wait_for("the set is fetched without a token", async || metrics.ok.load(Ordering::SeqCst) > 0)
        .await;

    issuer.set_response("<html>".to_owned());
    wait_for("the invalid response is detected", async || {
        metrics.failed.load(Ordering::SeqCst) > 0
    })
    .await;
    assert!(verifier.verify(&old.good_token()).await.is_ok());

    issuer.task.abort();
    let before = metrics.failed.load(Ordering::SeqCst);
    wait_for("the outage is detected", async || metrics.failed.load(Ordering::SeqCst) > before + 1)
        .await;
    assert!(verifier.verify(&old.good_token()).await.is_ok());
    assert_eq!(verifier.verify(&new.good_token()).await, Err(JwtError::KeyPending));

    closing.cancel();
    running.await.unwrap();
}

#[tokio::test]
async fn not_ready_until_keys_are_loaded() {
    let key = Signer::p256("a");
    let issuer = KeyEndpoint::start("not yet".to_owned()).await;
    let (verifier, _) = issuer.verifier(FAST_REFRESH);
    let error = verifier.verify(&key.good_token()).await.unwrap_err();
    assert!(error.is_of_node() && !JwtError::SignatureWrong.is_of_node(), "{error}");
    issuer.set_response(set(&[&key]));
    tokio::spawn(Arc::clone(&verifier).run(CancellationToken::new()));
    wait_for("the keys are loaded", async || verifier.verify(&key.good_token()).await.is_ok())
        .await;
}

#[tokio::test]
async fn reports_fetch_errors() {
    let large = KeyEndpoint::start(" ".repeat((1 << 20) + 1)).await;
    let address = Source::new(&settings(JwtKeys::Url(large.url.clone()))).unwrap();
    assert!(address.read().await.unwrap_err().contains("larger than"));
    let missing = Source::new(&settings(JwtKeys::Url(format!("{}/x", large.url)))).unwrap();
    assert!(missing.read().await.unwrap_err().contains("404"));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/keys", listener.local_addr().unwrap());
    drop(listener);
    let source = Source::new(&settings(JwtKeys::Url(url))).unwrap();
    assert!(source.read().await.unwrap_err().contains("refused"));
    assert_eq!(source.to_string(), "127.0.0.1", "only the host should be logged");
}

#[tokio::test]
async fn verifies_issuer_with_custom_ca() {
    use llm_config_net::tls::{File, Files, ServerTls};

    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, pem: String| {
        std::fs::write(dir.path().join(name), pem).unwrap();
        File { option: "--test", path: dir.path().join(name) }
    };
    let [own, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap());
    let (certificate, key) =
        (file("own", own.cert.pem()), file("key", own.signing_key.serialize_pem()));
    let ca_files = [certificate.path.clone(), file("other", other.cert.pem()).path];
    let tls = ServerTls::for_clients(Files { certificate, key }, None, Default::default()).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("https://{}", listener.local_addr().unwrap());
    let metadata = json!({"issuer": issuer, "jwks_uri": issuer}).to_string();
    let router = Router::new().route("/.well-known/openid-configuration", get(metadata));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = tls.acceptor().accept(stream).await else { continue };
            let service = hyper_util::service::TowerToHyperService::new(router.clone());
            let stream = hyper_util::rt::TokioIo::new(stream);
            tokio::spawn(
                hyper::server::conn::http1::Builder::new().serve_connection(stream, service),
            );
        }
    });
    let [trusted, untrusted] = ca_files.map(|ca| {
        Discovery::new(&JwtSettings { ca: Some(ca), ..JwtSettings::of_issuer(issuer.clone()) })
            .unwrap()
    });
    assert_eq!(trusted.metadata().await.unwrap().jwks_uri, issuer);
    assert!(untrusted.metadata().await.unwrap_err().contains("--jwt-ca"));
}
