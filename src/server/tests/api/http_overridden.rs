//! Tests the `X-Config-Overridden` header, which lets a client resolve entries itself.

use crate::support::*;

async fn get(node: &Api, path: &str, etag: &str) -> TestResponse {
    let bearer = format!("Bearer {ROOT}");
    let headers =
        [("authorization", &*bearer), ("x-config-overridden", "true"), ("if-none-match", etag)];
    node.fetch(Method::GET, path, &headers, "").await
}

/// Stores a secret whose value is its address.
async fn set_secret(node: &Api, entry: &str, env: &str) {
    let body = json!({"value": format!("{entry}@{env}"), "env": env, "secret": true});
    assert!(
        node.put_as(ROOT, &format!("/api/v1/configs/{entry}"), &body).await.json()["secret"]
            == true
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn resolve_lists_overridden_entries_without_values() {
    let (node, path) = (secured().await, "/api/v1/resolve/team,app?env=production&reveal=true");
    set_secret(&node, "team/key", "production").await;
    let (plain, first) = (node.get_as(ROOT, path).await, get(&node, path, "").await);
    assert_eq!(plain.expect(200).get("overridden"), None);
    assert_eq!(first.expect(200)["overridden"], json!([]));
    assert_ne!(first.header("etag"), plain.header("etag"));
    assert_eq!(get(&node, path, first.header("etag")).await.status, 304);

    for (entry, env) in [("team/key", "base"), ("team/key", "staging"), ("app/key", "production")] {
        set_secret(&node, entry, env).await;
    }
    let item = |namespace, environment| json!({"namespace": namespace, "environment": environment, "key": "key", "version": 1, "secret": true});
    let body = get(&node, path, first.header("etag")).await.expect(200);
    assert_eq!(body["values"], json!({"key": "team/key@production"}));
    assert_eq!(body["overridden"], json!([item("team", "base"), item("app", "production")]));
    assert_eq!(node.get_as(ROOT, path).await.header("etag"), plain.header("etag"));
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_listing_reveals_only_secrets_that_a_tenant_receives() {
    let node = secured().await;
    for entry in ["t%2Fa/key", "shop/key", "zoo/key"] {
        for env in ["base", "production"] {
            set_secret(&node, entry, env).await;
        }
    }
    let path = "/api/v1/tenants/t%2F*,shop,zoo?env=production&reveal=true";
    let mut values = column(&get(&node, path, "").await.expect(200)["items"], "value");
    assert_eq!(values.len(), 6);
    values.retain(|value| value != "********");
    assert_eq!(values, ["shop/key@production", "t%2Fa/key@production"]);
    assert!(!node.get_as(ROOT, path).await.text().contains("********"));
}
