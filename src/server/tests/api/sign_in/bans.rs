//! Tests which credentials pass a ban.

use super::*;

/// Sends a request from the [`Browser`]'s address.
async fn call_from_shared_address(
    node: &Api,
    method: Method,
    path: &str,
    token: &str,
) -> TestResponse {
    let mut request = with_token(method, path, token, "");
    request.extensions_mut().insert(PeerAddress(([192, 0, 2, 1], 1).into()));
    node.call(request).await
}

async fn identify(node: &Api, token: &str) -> TestResponse {
    call_from_shared_address(node, Method::GET, WHOAMI, token).await
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_tokens_and_sessions_pass_authentication_ban() {
    let issuer = Issuer::start(ClientAuth::Basic).await;
    let node = node_with(&issuer.url, SECRET, 1).await;
    let session = session(&node, &issuer, json!({})).await;
    let (_, token) = node.make_token("viewer", json!({})).await;
    identify(&node, "guess").await.problem(401, "UNAUTHENTICATED");

    identify(&node, &token).await.expect(200);
    identify(&node, &session).await.expect(200);
    identify(&node, &issuer.token(&json!({}))).await.problem(403, "BANNED");

    let mut browser = Browser::with_session(&session);
    assert_eq!(browser.open(&node, "/console/namespaces").await.status, 200);
    assert_eq!(browser.send(&node, Method::POST, "/console/sign-out", "").await.status, 303);
    identify(&node, &session).await.problem(403, "BANNED");

    assert_contains(&browser.open(&node, "/console/").await.text(), "Sign in with a token");
    for (token, status) in [(ROOT, 403), (token.as_str(), 303)] {
        let form = format!("token={token}");
        let response = browser.send(&node, Method::POST, "/console/sign-in", &form).await;
        assert_eq!(response.status.as_u16(), status);
    }
    assert_eq!(browser.open(&node, "/console/namespaces").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn ban_does_not_confirm_operator_tokens() {
    const JOIN_TOKEN: &str = "test-join-token-0123456789-0123456789";
    let node = secured_with(|options| options.security.bans.failures = 1).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, JOIN_TOKEN).unwrap();
    node.service.enable_joins(file.path().to_owned());
    let (_, generated) = node.make_token("admin", json!({})).await;
    identify(&node, "guess").await.problem(401, "UNAUTHENTICATED");

    for (method, path, token) in [
        (Method::GET, WHOAMI, ROOT),
        (Method::POST, "/internal/v1/join", JOIN_TOKEN),
        (Method::POST, "/internal/v1/join", generated.as_str()),
    ] {
        let right = call_from_shared_address(&node, method.clone(), path, token).await;
        let wrong = call_from_shared_address(&node, method, path, "wrong").await;
        assert_eq!(right.problem(403, "BANNED")["detail"], wrong.problem(403, "BANNED")["detail"]);
        assert!(right.headers.keys().eq(wrong.headers.keys()), "{path}");
    }
    assert_contains(&node.metrics(), "auth_failures_total{reason=\"banned\"} 6\n");
    assert_contains(&node.metrics(), "auth_failures_total{reason=\"unknown\"} 1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn flood_during_authentication_ban_blocks_valid_tokens() {
    let node = secured_with(|options| {
        options.security.bans.failures = 1;
        options.security.limits.address = 1;
        options.security.limit_exempt = vec!["127.0.0.0/8".parse().unwrap()];
    });
    let node = node.await;
    let (_, token) = node.make_token("viewer", json!({})).await;
    identify(&node, "guess").await.problem(401, "UNAUTHENTICATED");
    identify(&node, &token).await.expect(200);

    // A ban takes 1,000 rate-limited requests, and one request per second is allowed.
    for _ in 0..1_100 {
        identify(&node, &token).await;
    }
    identify(&node, &token).await.problem(403, "BANNED");
    let bans = node.get_as(ROOT, "/api/v1/security/bans").await.expect(200);
    assert_eq!(bans["items"][0]["reason"], "too many requests");
}
