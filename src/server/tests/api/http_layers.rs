//! Tests reading several namespaces as layers.

use crate::support::*;

const RESOLVE: &str = "/api/v1/resolve/acme,shop?env=production";

async fn put(node: &SingleNode, path: &str, body: Value) {
    node.put_as(ROOT, &format!("/api/v1/configs/{path}"), &body).await.expect(201);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn higher_layer_overrides_values_and_rollouts() {
    let node = secured().await;
    let rollout = json!({"value": "next", "from": 1, "share": 100});
    put(&node, "shop/model", json!({"value": "small", "env": "production"})).await;
    put(&node, "shop/rollout%2Fmodel", json!({"value": rollout, "env": "production"})).await;
    put(&node, "shop/key", json!({"value": "sk-1", "secret": true})).await;
    put(&node, "acme/model", json!({"value": "large"})).await;
    let resolved = node.get_as(ROOT, &format!("{RESOLVE}&reveal=true")).await.expect(200);
    has(&resolved, json!({"namespace": "acme,shop", "values": {"key": "sk-1", "model": "large"}}));
    assert_eq!(resolved["sources"], json!({"key": "base", "model": "base"}));
    assert_eq!(resolved["namespaces"], json!({"key": "shop", "model": "acme"}));
    let get = async |key| {
        node.get_as(ROOT, &format!("/api/v1/configs/acme,shop/{key}?env=prod&resolve=true")).await
    };
    let variants = async || {
        let path = "/api/v1/openfeature/acme%2Cshop/production/ofrep/v1/evaluate/flags";
        let context = json!({"context": {"targetingKey": "user-1"}});
        let flag = node.post_as(ROOT, &format!("{path}/model"), &context).await.expect(200);
        let all = node.post_as(ROOT, path, &context).await.expect(200);
        assert_eq!(all["flags"][0]["variant"], flag["variant"]);
        flag["variant"].clone()
    };
    assert_eq!(get("key").await.expect(200)["namespace"], "shop");
    get("rollout%2Fmodel").await.expect(404);
    assert_eq!(variants().await, "acme:base@1");

    node.delete_as(ROOT, "/api/v1/configs/acme/model").await.expect(204);
    let values = node.get_as(ROOT, RESOLVE).await.json()["values"].clone();
    has(&values, json!({"model": "small", "rollout/model": rollout}));
    get("rollout%2Fmodel").await.expect(200);
    assert_eq!(variants().await, "shop:rollout@1");
    let single_layer = node.get_as(ROOT, "/api/v1/resolve/shop").await.expect(200);
    assert!(single_layer.get("namespaces").is_none(), "{single_layer}");

    // The layer takes priority over the environment.
    put(&node, "acme/model", json!({"value": "large"})).await;
    let start = json!({"value": "own", "steps": [100]});
    node.post_as(ROOT, "/api/v1/rollouts/acme/model/start", &start).await.expect(200);
    node.delete_as(ROOT, "/api/v1/configs/acme/model").await.expect(204);
    assert_eq!(variants().await, "acme:rollout@1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn layers_are_read_only_and_require_access_to_each() {
    let node = secured().await;
    let (_, token) = node.make_token("viewer", json!({"namespaces": ["acme"]})).await;
    put(&node, "acme/k", json!({"value": 1})).await;
    for path in
        [RESOLVE, "/api/v1/configs/acme,shop/k?resolve=true", "/api/v1/watch?namespace=acme,shop"]
    {
        let problem = node.get_as(&token, path).await.problem(403, "PERMISSION_DENIED");
        assert_contains(detail(&problem), "namespace shop");
    }
    let write = node.put_as(ROOT, "/api/v1/configs/acme,shop/k", &json!({"value": 1})).await;
    assert!(write.expect(400)["detail"].as_str().unwrap().contains("expected a single namespace"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_covers_all_layers() {
    let node = secured().await;
    for path in ["acme/a", "bank/b", "shop/c"] {
        put(&node, path, json!({"value": 1})).await;
    }
    let mut body = node.watch_as(ROOT, "?namespace=acme,shop&from_revision=1").await;
    let text = read_until(&mut body, r#""shop""#).await;
    assert!(text.contains(r#""acme""#) && !text.contains("bank"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reveal_requires_permission_on_source_layer() {
    let node = secured().await;
    let grants = json!([{"actions": ["read"]}, {"actions": ["reveal"], "namespaces": ["acme"]}]);
    node.put_as(ROOT, "/api/v1/auth/roles/acme", &json!({"grants": grants})).await.expect(200);
    let (_, token) = node.make_token("acme", json!({})).await;
    let paths = [
        format!("{RESOLVE}&reveal=true"),
        "/api/v1/configs/acme,shop/key?resolve=true&reveal=true".into(),
    ];
    for (layer, status) in [("shop", 403), ("acme", 200)] {
        let secret = json!({"value": format!("sk-{layer}"), "secret": true});
        put(&node, &format!("{layer}/key"), secret).await;
        for path in &paths {
            let response = node.get_as(&token, path).await;
            response.expect(status);
            assert_eq!(response.text().contains("sk-"), status == 200, "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protected_namespace_is_a_layer_only_if_a_client_reports_it() {
    let node = single_node().await;
    node.create("shop/model", "base", json!("small")).await;
    node.put("/api/v1/policies/shop?env=production", json!({})).await.expect(204);
    let warns = async || {
        let policy = node.get("/api/v1/policies/acme?env=production&key=model").await.expect(200);
        policy["overrides"].to_string().contains("shop")
    };
    assert!(!warns().await);
    node.put("/api/v1/policies/acme?env=production", json!({})).await.expect(204);
    assert!(!warns().await);

    let report = json!({"name": "pod-1", "sdk": "test", "cluster": "", "revision": 1});
    let response = node.put("/api/v1/clients/acme,shop/1?env=production", report).await;
    assert!(response.status.is_success(), "{}", response.text());
    assert!(warns().await);
}
