//! Tests the authorization code flow.

use super::*;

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
        assert!(!browser.open(&second_node, "/console/access").await.text().contains(&token));
        second_node.put_as(&token, ENTRY, &json!({"value": 1})).await.expect(201);
        assert_eq!(
            second_node.get_as(ROOT, ENTRY).await.expect(200)["updated_by"],
            "ada@example.com"
        );
        let audit = second_node.get_as(ROOT, "/api/v1/audit?type=config.set").await.expect(200);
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
        let cookie = browser.cookies.values_mut().next().unwrap();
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

    browser.open(&node, "/console/sign-in/go?next=/console/search").await;
    let without_state = browser.open(&node, "/console/sign-in/back?error=access_denied").await;
    assert_sign_in_page(&without_state, 401, "go?next=%2Fconsole%2Fsearch");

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
    let url = format!("http://{}", socket.local_addr().unwrap());
    let node = node_with(&url, SECRET, 0).await;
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
    let token = other.token(&json!({"iss": url}));
    node.get_as(&token, WHOAMI).await.problem(503, "NOT_READY");
}

#[tokio::test(flavor = "multi_thread")]
async fn renews_expired_id_token_cookie_unless_signed_out() {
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
    assert!(browser.cookies[SESSION].starts_with("lcs_"));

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
async fn three_tabs_sign_in_concurrently() {
    let (issuer, node) = start().await;
    let (mut browser, mut tabs) = (Browser::default(), Vec::new());
    for page in ["/console/cluster", "/console/search", "/console/changes"] {
        tabs.push((page, browser.open(&node, &format!("/console/sign-in/go?next={page}")).await));
    }
    for (page, redirect) in tabs {
        let callback = issuer.grant(&redirect, |nonce| issuer.token(&json!({"nonce": nonce})));
        assert_eq!(browser.open(&node, &callback).await.header("location"), page);
        assert_eq!(browser.open(&node, page).await.status, 200);
    }
    assert_eq!(browser.cookies.len(), 1);

    for _ in 0..100 {
        browser.open(&node, "/console/sign-in/go").await;
    }
    assert!(browser.cookies.len() < 40, "abandoned attempts must not accumulate");
}

#[tokio::test(flavor = "multi_thread")]
async fn id_token_cookie_with_retired_key_leads_to_sign_in() {
    let (issuer, node) = start().await;
    let current = issuer.token(&json!({}));
    assert_eq!(Browser::with_session(&current).open(&node, "/console/").await.status, 200);
    let header = URL_SAFE_NO_PAD.encode(r#"{"alg": "EdDSA", "kid": "retired"}"#);
    for (token, redirect) in [(issuer.token(&json!({"exp": 1})), "refresh"), (current, "location")]
    {
        let token = format!("{header}.{}", token.split_once('.').unwrap().1);
        let response = Browser::with_session(&token).open(&node, "/console/").await;
        assert_contains(response.header(redirect), "/console/sign-in");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_an_issuer_is_not_ready_before_its_bootstrap_token() {
    let issuer = Issuer::start(ClientAuth::Basic).await;
    let node = single_node_with(|options| {
        options.auth = true;
        options.security.jwt = Some(settings(&issuer.url, None));
        options.withholds_token = true;
    })
    .await;
    assert!(!node.service.ready());
    node.get_as(ROOT, WHOAMI).await.problem(503, "NOT_READY");

    std::fs::write(node.dir.path().join("root-token-1"), ROOT).unwrap();
    wait_until("the node is ready", async || node.service.ready()).await;
    node.get_as(ROOT, WHOAMI).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn rotated_client_secret_needs_no_restart() {
    let (issuer, file) =
        (Issuer::start(ClientAuth::Basic).await, tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, "expired").unwrap();
    let jwt = Some(settings(&issuer.url, Some(file.path().to_owned())));
    let node = secured_with(|options| options.security.jwt = jwt).await;
    bind(&node, "team", "editor", json!({"group": "editor"})).await;
    assert_eq!(Browser::default().sign_in(&node, &issuer, json!({})).await.status, 503);
    for content in [SECRET, ""] {
        std::fs::write(&file, content).unwrap();
        session(&node, &issuer, json!({})).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn application_with_an_expired_jwt_is_listed_as_locked_out() {
    let (issuer, node) = start().await;
    // An expired token doesn't make the node fetch the keys.
    node.get_as(&issuer.token(&json!({})), WHOAMI).await.expect(200);
    let other = Issuer::start(ClientAuth::Basic).await;
    for (name, token) in [
        ("expired", issuer.token(&json!({"exp": 1}))),
        ("wrong-key", other.token(&json!({"exp": 1, "iss": issuer.url}))),
        ("wrong-audience", issuer.token(&json!({"exp": 1, "aud": "other"}))),
        ("no-role", issuer.token(&json!({"exp": 1, "sub": "u-2", "groups": []}))),
    ] {
        let bearer = format!("Bearer {token}");
        let client = format!("id={name}&name={name}&namespace=shop");
        let headers = [("authorization", &*bearer), ("x-config-client", &*client)];
        assert_eq!(node.fetch(Method::GET, "/api/v1/resolve/shop", &headers, "").await.status, 401);
    }
    let list = node.get_as(ROOT, "/api/v1/clients?namespace=shop").await.expect(200);
    assert_eq!(column(&list["locked_out"], "name"), ["expired"]);
    assert_eq!(list["locked_out"][0]["reason"], "expired");
}
