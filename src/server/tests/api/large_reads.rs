//! Tests the storage reads and the memory that resolves and other large reads need.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::future::join_all;

use crate::support::*;

const RESOLVE: (Method, &str) = (Method::GET, "/api/v1/resolve/tenant,app?env=production");
const FLAGS: (Method, &str) =
    (Method::POST, "/api/v1/openfeature/tenant,app/production/ofrep/v1/evaluate/flags");

fn scans(node: &Api) -> u64 {
    let (page, name) =
        (node.metrics(), "storage_operation_duration_seconds_count{operation=\"scan\"} ");
    page.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap()
}

async fn poll(node: &Api, (method, path): &(Method, &str), tag: &str) -> TestResponse {
    node.call(request(method.clone(), path, &[("if-none-match", tag)], "")).await
}

/// Returns the bytes that a connection would buffer for a client that doesn't read them.
async fn unsent(node: &Api, (method, path): &(Method, &str)) -> Bytes {
    let response = node.send(request(method.clone(), path, &[], "")).await;
    assert_eq!(response.status(), 200);
    response.into_body().frame().await.unwrap().unwrap().into_data().unwrap()
}

async fn large_node(configure: impl FnOnce(&mut Options)) -> SingleNode {
    let node = single_node_with(configure).await;
    node.create("app/prompt", "base", json!("x".repeat(100_000))).await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_poll_reads_nothing_and_reports_the_current_revision() {
    for endpoint in [RESOLVE, FLAGS] {
        let node = large_node(|_| {}).await;
        let mut last = poll(&node, &endpoint, "none").await;
        let before = scans(&node);
        poll(&node, &endpoint, last.header("etag")).await;
        assert_eq!(scans(&node), before);

        node.create("other/key", "base", json!(1)).await;
        let unchanged = poll(&node, &endpoint, last.header("etag")).await;
        assert_eq!((unchanged.status.as_u16(), unchanged.header("x-config-revision")), (304, "2"));

        for (entry, env) in [("app/a", "base"), ("app/a", "production"), ("tenant/a", "base")] {
            node.create(entry, env, json!(1)).await;
            last = poll(&node, &endpoint, last.header("etag")).await;
            last.expect(200);
        }
        assert!(node.delete("/api/v1/configs/tenant/a").await.status.is_success());
        poll(&node, &endpoint, last.header("etag")).await.expect(200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flag_poll_notices_a_schema_that_changes_a_type() {
    let node = single_node().await;
    node.create("app/temperature", "base", json!(1)).await;
    let before = poll(&node, &FLAGS, "none").await;
    let schema = json!({"schema": {"type": "number"}});
    node.put("/api/v1/schemas/app/temperature", schema).await.expect(201);
    assert!(poll(&node, &FLAGS, before.header("etag")).await.text().contains(":1.0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_starts_share_one_read_and_one_body() {
    for (endpoint, expected_scans) in [(RESOLVE, 1), (FLAGS, 2)] {
        let node = large_node(|_| {}).await;
        let before = scans(&node);
        let mut bodies = join_all((0..200).map(|_| unsent(&node, &endpoint))).await;
        bodies.push(unsent(&node, &endpoint).await);
        assert_eq!(scans(&node) - before, expected_scans);

        node.create("other/key", "base", json!(1)).await;
        bodies.push(unsent(&node, &endpoint).await);
        assert_eq!(bodies.iter().map(|body| body.as_ptr()).collect::<BTreeSet<_>>().len(), 1);
        assert_eq!(node.get(RESOLVE.1).await.expect(200)["revision"], 2);

        node.create("tenant/prompt", "base", json!("changed")).await;
        assert!(poll(&node, &endpoint, "none").await.text().contains("changed"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_readers_delay_only_other_large_reads() {
    let node = large_node(|options| {
        options.service.request_bytes = 250_000;
        options.service.request_timeout = Duration::from_secs(60);
    })
    .await;
    let list = (Method::GET, "/api/v1/configs/app");
    let buffered = [unsent(&node, &list).await, unsent(&node, &RESOLVE).await];
    node.get(list.1).await.problem(503, "OVERLOADED");

    let starts = join_all((0..20).map(async |tenant| {
        node.get(&format!("/api/v1/resolve/t{tenant},app")).await.expect(200);
    }));
    let before = scans(&node);
    tokio::join!(starts, async {
        wait_until("every resolve to queue", async || scans(&node) >= before + 20).await;
        node.create("small/key", "base", json!(1)).await;
        node.get("/api/v1/resolve/small").await.expect(200);
        drop(buffered);
    });
    node.get(list.1).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_poll_checks_permissions_and_survives_key_rotation() {
    let node = secured().await;
    let secret = json!({"value": "sk-1", "secret": true});
    node.put_as(ROOT, "/api/v1/configs/app/key", &secret).await.expect(201);
    let poll = async |token: &str, tag: &str| {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str()), ("if-none-match", tag)];
        node.call(request(Method::GET, "/api/v1/resolve/a,app?reveal=true", &headers, "")).await
    };
    let first = poll(ROOT, "none").await;
    let (_, viewer) = node.make_token("viewer", json!({})).await;
    poll(&viewer, first.header("etag")).await.problem(403, "PERMISSION_DENIED");
    node.post_as(ROOT, "/api/v1/admin/keys/rotate", &json!({"target": "data"})).await.expect(200);
    wait_until("the old key to be removed", async || {
        let keys = node.get_as(ROOT, "/api/v1/admin/keys").await.expect(200);
        let mut keys = keys["data_keys"].as_array().unwrap().iter();
        !keys.any(|key| key["namespace"] == "app" && key["version"] == 1)
    })
    .await;
    assert_eq!(poll(ROOT, first.header("etag")).await.status, 304);
    assert_eq!(poll(ROOT, "none").await.expect(200)["values"]["key"], "sk-1");
}
