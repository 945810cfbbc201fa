//! Tests that repeated reads come from the cache, and that it never serves outdated or hidden data.

use crate::support::grpc::*;
use crate::support::*;

const RESOLVE: &str = "/api/v1/resolve/tenant,app?env=production";
const LAYERED: &str = "/api/v1/configs/tenant,app/model?env=production&resolve=true";

/// Returns the number of storage reads, cache misses and cache hits.
fn counts(node: &Api) -> [u64; 3] {
    let page = node.metrics();
    ["storage_operation_duration_seconds_count{", "cache_misses_total{", "cache_hits_total{"].map(
        |name| {
            let series = page.lines().filter(|line| line.starts_with(name));
            series.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
        },
    )
}

/// Sends a request twice, and asserts that the cache serves the same response the second time.
async fn cached(node: &Api, path: &str, status: u16) -> Value {
    let first = node.get(path).await.expect(status);
    let [reads, misses, hits] = counts(node);
    let second = node.get(path).await.expect(status);
    let after = counts(node);
    assert!(after[..2] == [reads, misses] && after[2] > hits, "{path}: {after:?}");
    for field in ["values", "value", "detail"] {
        assert_eq!(first[field], second[field]);
    }
    second
}

#[tokio::test(flavor = "multi_thread")]
async fn resolve_is_cached_until_any_layer_changes() {
    for padding in [10, 100_000] {
        let node = single_node().await;
        node.create("app/prompt", "base", json!("x".repeat(padding))).await;
        let entries = [("app", "base"), ("app", "production"), ("tenant", "base")];
        for (namespace, env) in entries {
            node.create(&format!("{namespace}/model"), env, json!([namespace, env])).await;
            let response = cached(&node, RESOLVE, 200).await;
            assert_eq!(response["values"]["model"], json!([namespace, env]));
        }
        // The first write to a namespace measures its size, which counts as a read.
        node.create("other/key", "base", json!(1)).await;
        let [reads, ..] = counts(&node);
        assert_eq!(node.get(RESOLVE).await.expect(200)["revision"], 5);
        assert_eq!(counts(&node)[0], reads, "another namespace doesn't invalidate the response");

        assert!(node.delete("/api/v1/configs/tenant/model").await.status.is_success());
        let response = cached(&node, RESOLVE, 200).await;
        assert_eq!(response["values"]["model"], json!(["app", "production"]));
        node.post("/api/v1/admin/cache/clear", "").await.expect(200);
        assert_eq!(node.service.cache_size().bytes, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_encoding_is_built_once() {
    let _exclusive = COMPRESSION.lock().await;
    let node = single_node().await;
    node.create("app/prompt", "base", json!("x".repeat(100_000))).await;
    let body = async |encoding| {
        let request = request(Method::GET, RESOLVE, &[("accept-encoding", encoding)], "");
        let bytes = node.send(request).await.into_body().frame().await.unwrap().unwrap();
        let bytes = bytes.into_data().unwrap();
        (bytes.len(), node.service.cache_size().bytes)
    };
    let (plain, with_one) = body("identity").await;
    assert!(plain > 100_000 && with_one > 200_000, "{with_one} bytes should include the body");
    // Retry, because concurrent tests may be using all compression slots.
    let compressed = async || Some(body("gzip").await).filter(|(length, _)| *length < 10_000);
    let (gzip, with_both) = wait_for("a compressed response", compressed).await;
    assert!(with_both >= with_one + gzip && with_both < with_one + 10_000);
    assert_eq!([body("identity").await, body("gzip").await], [plain, gzip].map(|n| (n, with_both)));
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_resolve_is_cached() {
    let (node, mut config) = ListeningNode::connect().await;
    config.set(set("prompt", "1")).await.unwrap();
    let request = v1::ResolveRequest { namespace: "ns".into(), ..Default::default() };
    let first = ok(config.resolve(request.clone())).await;
    let size = node.service().cache_size();
    assert_eq!(size.entries, 2, "one entry and one namespace");
    assert_eq!(ok(config.resolve(request)).await, first);
    assert_eq!(node.service().cache_size(), size);
}

#[tokio::test(flavor = "multi_thread")]
async fn layered_and_missing_entries_are_cached() {
    let node = single_node().await;
    cached(&node, LAYERED, 404).await;
    for (namespace, env) in [("app", "base"), ("app", "production"), ("tenant", "base")] {
        node.create(&format!("{namespace}/model"), env, json!([namespace, env])).await;
        assert_eq!(cached(&node, LAYERED, 200).await["value"], json!([namespace, env]));
    }
    node.post("/api/v1/admin/cache/clear", "").await.expect(200);
    assert_eq!(cached(&node, LAYERED, 200).await["value"], json!(["tenant", "base"]));

    let missing = "/api/v1/configs/tenant/model?env=staging";
    assert!(detail(&cached(&node, missing, 404).await).ends_with("it exists in base"));
    node.create("tenant/model", "edge", json!(1)).await;
    assert!(detail(&cached(&node, missing, 404).await).ends_with("it exists in base, edge"));
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_resolve_checks_permissions_and_audits_each_reveal() {
    const PLAINTEXT: &str = "sk-plaintext";
    let node = secured().await;
    let secret = json!({"value": PLAINTEXT, "secret": true});
    node.put_as(ROOT, "/api/v1/configs/app/key", &secret).await.expect(201);
    let (masked, revealed) = ("/api/v1/resolve/app", "/api/v1/resolve/app?reveal=true");
    let (id, viewer) = node.make_token("viewer", json!({})).await;
    let (_, outsider) = node.make_token("viewer", json!({"namespaces": ["other"]})).await;

    node.get_as(ROOT, revealed).await.expect(200);
    let [reads, ..] = counts(&node);
    let size = node.service.cache_size();
    assert!(node.get_as(ROOT, revealed).await.text().contains(PLAINTEXT));
    assert_eq!((counts(&node)[0], node.service.cache_size()), (reads, size));
    let audit = node.get_as(ROOT, "/api/v1/audit?type=secret.reveal").await.expect(200);
    assert_eq!(audit["items"].as_array().unwrap().len(), 2, "{audit}");

    assert!(!node.get_as(&viewer, masked).await.text().contains(PLAINTEXT));
    node.get_as(&viewer, revealed).await.expect(403);
    node.get_as(&outsider, masked).await.expect(403);
    assert!(node.delete_as(ROOT, &format!("/api/v1/auth/tokens/{id}")).await.status.is_success());
    node.get_as(&viewer, masked).await.expect(401);
}

#[tokio::test(flavor = "multi_thread")]
async fn key_rotation_replaces_cached_ciphertexts() {
    let node = secured().await;
    let secret = json!({"value": "sk-1", "secret": true});
    node.put_as(ROOT, "/api/v1/configs/app/key", &secret).await.expect(201);
    let tag = async || node.get_as(ROOT, "/api/v1/resolve/app").await.header("etag").to_owned();
    let before = tag().await;
    let rotate = json!({"target": "data"});
    assert!(node.post_as(ROOT, "/api/v1/admin/keys/rotate", &rotate).await.status.is_success());
    // A node that has nothing cached computes the new ETag, and all nodes must agree.
    wait_until("the ETag to change", async || tag().await != before).await;
}
