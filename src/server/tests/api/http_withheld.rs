//! Tests the headers that withhold secrets instead of failing a request.

use crate::support::*;

const RESOLVE: &str = "/api/v1/resolve/shop,shared,low?env=production&reveal=true";
const WITHHOLD: (&str, &str) = ("x-config-withhold", "true");

/// Returns a token that can reveal `shop/own`, but not `shared/theirs`.
async fn start() -> (SingleNode, String) {
    let node = secured().await;
    for (entry, secret) in [("shop/own", true), ("shared/theirs", true), ("low/theirs", false)] {
        let body = json!({"value": entry, "secret": secret});
        node.put_as(ROOT, &format!("/api/v1/configs/{entry}"), &body).await.expect(201);
    }
    allow_reveal(&node, &["shop"]).await;
    let (_, token) = node.make_token("app", json!({"environments": ["production"]})).await;
    (node, token)
}

async fn allow_reveal(node: &Api, namespaces: &[&str]) {
    let grants = json!([{"actions": ["read"]}, {"actions": ["reveal"], "namespaces": namespaces}]);
    node.put_as(ROOT, "/api/v1/auth/roles/app", &json!({"grants": grants})).await.expect(200);
}

async fn get(node: &Api, token: &str, path: &str, headers: &[(&str, &str)]) -> TestResponse {
    let bearer = format!("Bearer {token}");
    let headers = [headers, &[("authorization", &*bearer)]].concat();
    node.fetch(Method::GET, path, &headers, "").await
}

#[tokio::test(flavor = "multi_thread")]
async fn withheld_secret_is_null_and_is_not_audited() {
    let (node, token) = start().await;
    for header in [WITHHOLD, ("x-config-secrets", "%6Fwn, missing")] {
        let body = get(&node, &token, RESOLVE, &[header]).await.expect(200);
        assert_eq!(body["values"], json!({"own": "shop/own", "theirs": null}));
        assert_eq!(body["secret_keys"], json!(["own", "theirs"]));

        let path = "/api/v1/configs/shared/theirs?reveal=true";
        let entry = get(&node, &token, path, &[header]).await.expect(200);
        assert_eq!((&entry["value"], &entry["secret"]), (&Value::Null, &json!(true)));

        let path = "/api/v1/tenants/t%2F*,shop,shared?env=production&reveal=true";
        let mut values =
            column(&get(&node, &token, path, &[header]).await.expect(200)["items"], "value");
        values.sort_by_key(Value::is_null);
        assert_eq!(values, [json!("shop/own"), Value::Null]);
    }
    let audit = node.get_as(ROOT, "/api/v1/audit?type=secret.reveal").await.expect(200).to_string();
    assert!(audit.contains("\"own\"") && !audit.contains("theirs"), "{audit}");
}

#[tokio::test(flavor = "multi_thread")]
async fn wanted_secret_still_requires_the_permission() {
    let (node, token) = start().await;
    node.get_as(&token, RESOLVE).await.problem(403, "PERMISSION_DENIED");
    for path in
        [RESOLVE, "/api/v1/resolve/shared?reveal=true", "/api/v1/configs/shared/theirs?reveal=true"]
    {
        for keys in ["*", "own,theirs"] {
            get(&node, &token, path, &[("x-config-secrets", keys)])
                .await
                .problem(403, "PERMISSION_DENIED");
        }
    }
    for keys in ["", "own,", "%FF"] {
        get(&node, &token, RESOLVE, &[("x-config-secrets", keys)])
            .await
            .problem(400, "INVALID_ARGUMENT");
    }
    assert_eq!(node.get_as(ROOT, RESOLVE).await.expect(200).get("secret_keys"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn etag_changes_when_the_permission_is_granted() {
    let (node, token) = start().await;
    let first = get(&node, &token, RESOLVE, &[WITHHOLD]).await;
    let headers = [WITHHOLD, ("if-none-match", first.header("etag"))];
    assert_eq!(get(&node, &token, RESOLVE, &headers).await.status, 304);
    allow_reveal(&node, &["shop", "shared"]).await;
    assert_eq!(
        get(&node, &token, RESOLVE, &headers).await.expect(200)["values"]["theirs"],
        "shared/theirs"
    );
}
