//! The console under a path prefix.

use std::collections::HashSet;

use super::*;

/// The prefix is also the start of `/console`, which must not be mistaken for it.
fn with_prefix(options: &mut Options) {
    options.security.console_url = Some("https://ops.example/con".into());
}

#[tokio::test(flavor = "multi_thread")]
async fn every_link_and_form_includes_the_prefix() {
    let node = secured_with(with_prefix).await;
    node.put_as(ROOT, GREETING, &json!({"value": "hello"})).await.expect(201);
    node.post_as(ROOT, &format!("{ROLLOUT}/start"), &json!({"value": "hi"})).await.expect(200);
    let user = User { node: &node, cookie: format!("__Secure-llm-config={ROOT}") };
    for path in ["/", "/console", "/con", "/con/", "/con/console"] {
        assert_eq!(user.send(Method::GET, path, "").await.header("location"), "/con/console/");
    }
    let (mut pending, mut seen) =
        (vec!["/console/".to_owned(), "/con/console/missing".to_owned()], HashSet::new());
    while let Some(path) = pending.pop() {
        for tag in user.send(Method::GET, &path, "").await.text().split('<') {
            let urls = ["href", "action", "formaction"].map(|name| attribute(tag, name));
            for url in urls.into_iter().flatten().filter(|url| url.starts_with('/')) {
                assert!(url.starts_with("/con/console/"), "{path} links to {url}");
                // One URL per route is enough, apart from the tabs of the Access page.
                let route = url.split(['/', '?', '#']).nth(3).unwrap();
                if seen.insert(if route == "access" { url.clone() } else { route.to_owned() }) {
                    pending.push(url);
                }
            }
        }
    }
    assert!(seen.contains("edit"), "{seen:?}");
    assert_contains(&node.metrics(), "\"/console/edit/{ns}/{key}\"");
}

#[tokio::test(flavor = "multi_thread")]
async fn preserves_forms_across_sign_in_and_errors() {
    let node = secured_with(with_prefix).await;
    let (_, token) = node.make_token("viewer", json!({})).await;
    for path in ["/console/edit/a%2Fb/key", "/con/console/edit/a%2Fb/key"] {
        let mut user = User::anonymous(&node);
        let sign_in = user.send(Method::POST, path, "do=save&version=0&whole-json=9").await.text();
        assert_eq!(form(&sign_in, "Sign in").0, "/con/console/sign-in");
        let signed_in = user.press(&sign_in, "Sign in", &[("token", &token)]).await;
        assert_contains(signed_in.header("set-cookie"), "; Secure; Path=/con/console; HttpOnly");
        user.cookie = signed_in.header("set-cookie").split(';').next().unwrap().to_owned();
        assert_eq!(form(&signed_in.text(), "Back to editing").0, "/con/console/edit/a%2Fb/key");
        let denied = user.send(Method::POST, &path.replace("edit", "delete"), "expected=1").await;
        assert_eq!(form(&denied.text(), "Try again").0, "/con/console/delete/a%2Fb/key");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_only_within_the_console() {
    let node = secured_with(with_prefix).await;
    let user = User { node: &node, cookie: format!("__Secure-llm-config={ROOT}") };
    for (next, page) in [
        ("/console/cluster", "cluster"),
        ("/con/console/search?q=/../", "search?q=/../"),
        ("//elsewhere.invalid/console/", ""),
        ("/con//elsewhere.invalid/console/", ""),
        ("/con/console/../../grafana", ""),
        ("/console/%252E.%5Cgrafana", ""),
    ] {
        let response =
            user.send(Method::GET, &format!("/con/console/sign-in?next={next}"), "").await;
        assert_eq!(response.header("location"), format!("/con/console/{page}"), "{next}");
    }
}
