//! Tests client reports and the client list.

use llm_config_proto::v1::RenderFailure;
use llm_config_service::{Context, ReportRequest};

use crate::support::*;

/// Writes an entry and returns its revision.
async fn set(node: &SingleNode, namespace: &str, env: &str) -> u64 {
    let path = format!("/api/v1/configs/{namespace}/key");
    let response = node.put_as(ROOT, &path, &json!({"value": 1, "env": env})).await;
    response.json()["revision"].as_u64().unwrap()
}

/// Sends a client report. `path` includes the query, for example `shop/a?env=edge`.
async fn report(node: &SingleNode, token: &str, path: &str, revision: u64, overrides: Value) {
    let cluster = node.get_as(ROOT, "/api/v1/cluster").await.expect(200)["cluster_id"].clone();
    let body = json!({"name": "", "cluster": cluster, "revision": revision, "unknown_field": 1});
    let response =
        node.put_as(token, &format!("/api/v1/clients/{path}"), &merged(body, &overrides)).await;
    assert!((26_000..=30_000).contains(&response.expect(200)["interval_ms"].as_u64().unwrap()));
}

/// Returns a comma-separated list of client names and states.
async fn list(node: &SingleNode, token: &str, query: &str) -> String {
    let list = node.get_as(token, &format!("/api/v1/clients?{query}")).await.expect(200);
    let items = list["items"].as_array().unwrap().iter();
    let lines: Vec<_> = items.map(|item| format!("{} {}", item["name"], item["state"])).collect();
    lines.join(", ").replace('"', "")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_is_behind_after_relevant_write() {
    let node = secured().await;
    let first = set(&node, "shop", "base").await;
    report(&node, ROOT, "acme,shop/layered?env=edge", first, json!({})).await;
    report(&node, ROOT, "shop/alone?env=prod", first, json!({"without_fallback": true})).await;
    set(&node, "shop", "staging").await;
    set(&node, "shop%2Fbelow", "base").await;
    assert_eq!(list(&node, ROOT, "").await, "layered current, alone current");
    let second = set(&node, "shop", "base").await;
    assert_eq!(list(&node, ROOT, "").await, "layered behind, alone current");
    report(&node, ROOT, "acme,shop/layered?env=edge", second, json!({})).await;
    assert_eq!(list(&node, ROOT, "state=behind").await, "");
    set(&node, "acme", "production").await;
    assert_eq!(list(&node, ROOT, "state=behind").await, "layered behind");
    assert_eq!(list(&node, ROOT, "namespace=acme").await, "layered behind");
    assert_eq!(list(&node, ROOT, "env=base").await, "layered behind");
    assert_eq!(list(&node, ROOT, "env=staging").await, "");
    node.get_as(ROOT, "/api/v1/clients?state=late").await.problem(400, "INVALID_ARGUMENT");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_is_behind_after_missed_delete_or_restore() {
    let node = secured().await;
    let revision = set(&node, "shop", "base").await;
    node.delete_as(ROOT, "/api/v1/configs/shop/key").await.expect(204);
    report(&node, ROOT, "shop/missed", revision, json!({})).await;
    report(&node, ROOT, "shop/restored", 999, json!({"cluster": "before"})).await;
    report(&node, ROOT, "shop/updated", revision + 1, json!({})).await;
    assert_eq!(list(&node, ROOT, "").await, "missed behind, restored behind, updated current");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_list_and_removal_respect_permissions() {
    let node = secured().await;
    let (_, shop) = node.make_token("viewer", json!({"namespaces": ["shop"]})).await;
    let rejection =
        json!({"name": "n".repeat(200), "problem": "limit:\nnot a number", "refused_revision": 7});
    report(&node, &shop, "shop/a", 0, rejection).await;
    report(&node, ROOT, "acme,shop/b", 0, json!({"name": "acme", "problem": "acme: invalid"}))
        .await;
    let by_layer = node.get_as(&shop, "/api/v1/clients?namespace=shop").await.expect(200);
    assert_eq!(by_layer["items"].as_array().unwrap().len(), 2);
    assert!(!by_layer.to_string().contains("acme"), "{by_layer}");
    let visible = node.get_as(&shop, "/api/v1/clients").await.expect(200);
    let [client] = &visible["items"].as_array().unwrap()[..] else { panic!("{visible}") };
    has(client, json!({"name": "n".repeat(128), "state": "refused"}));
    has(client, json!({"problem": "limit: not a number", "refused_revision": 7}));
    for (token, remaining) in [(ROOT, 2), (&shop, 1)] {
        assert_eq!(node.delete_as(token, "/api/v1/clients/shop/a").await.status, 204);
        assert_eq!(list(&node, ROOT, "").await.matches("refused").count(), remaining);
    }
    let long = format!("/api/v1/clients/shop/{}", "a".repeat(65));
    let body = json!({"name": "n", "cluster": "", "revision": 0});
    node.put_as(ROOT, &long, &body).await.problem(400, "INVALID_ARGUMENT");
}

#[tokio::test(flavor = "multi_thread")]
async fn goodbye_removes_the_copies_on_all_nodes() {
    let cluster = Cluster::unscheduled().await;
    let nodes = &cluster.nodes;
    let context = |node: usize, sequence: u64| Context { sequence, ..nodes[node].context() };
    let send = async |node: usize, id: &str, problems: &[&str]| {
        let failure = |problem: &&str| RenderFailure {
            namespace: "shop".into(),
            key: "greet".into(),
            problem: (*problem).into(),
        };
        let render_failures = problems.iter().map(failure).collect();
        let report = ReportRequest {
            namespace: "shop".into(),
            id: id.into(),
            render_failures,
            ..Default::default()
        };
        nodes[node].service.report(&context(node, node as u64), report).await.unwrap();
    };
    send(0, "recovered", &["outdated"]).await;
    send(0, "failing", &[]).await;
    send(1, "recovered", &[]).await;
    send(1, "failing", &["latest"]).await;
    let knows_peers = || nodes[2].service.replica().status().members.iter().all(|m| m.reachable);
    wait_until("the node to reach its peers", async || knows_peers()).await;
    for id in ["recovered", "failing"] {
        nodes[2].service.leave(&context(2, 2), id).await;
    }
    let empty = async || {
        let list = nodes[0].get("/api/v1/clients").await.expect(200);
        (list["items"] == json!([])).then_some(list)
    };
    let list = wait_for("the clients to leave", empty).await;
    assert_eq!(column(&list["departed"], "name"), ["failing"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn problems_in_unprotected_test_environments_are_counted_separately() {
    let node = secured().await;
    let revision = set(&node, "shop", "base").await;
    node.put_as(ROOT, "/api/v1/policies/shop?env=staging", &json!({"approvals": 1}))
        .await
        .expect(204);
    let failures = json!([{"namespace": "shop", "key": "key", "problem": "typo"}]);
    let problems = json!({"problem": "invalid", "render_failures": failures});
    for env in ["base", "development", "staging", "production"] {
        report(&node, ROOT, &format!("shop/{env}?env={env}"), revision, problems.clone()).await;
    }
    let closing = tokio_util::sync::CancellationToken::new();
    let _guard = closing.clone().drop_guard();
    tokio::spawn(node.service.clone().run_clients(closing));
    let samples = [
        "llm_config_clients{state=\"refused\"} 4",
        "llm_config_clients_failing_to_render 4",
        "llm_config_clients_preproduction{problem=\"refused\"} 1",
        "llm_config_clients_preproduction{problem=\"failing_to_render\"} 1",
    ];
    wait_until("the metrics", async || samples.iter().all(|line| node.metrics().contains(line)))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_says_when_a_client_can_fall_back() {
    let node = secured().await;
    set(&node, "shop", "base").await;
    let mut watch = node.watch_as(ROOT, "?namespace=shop").await;
    read_until(&mut watch, "bookmark").await;
    let path = "/api/v1/configs/shop/key";
    let mut allows_fallback = async |response: TestResponse| {
        let version = format!("\"version\":{}", response.json()["version"]);
        read_until(&mut watch, &version).await.contains("\"allows_fallback\":true")
    };
    assert!(allows_fallback(node.put_as(ROOT, path, &json!({"value": 2})).await).await);
    let rollback = node.post_as(ROOT, &format!("{path}/rollback/1"), &json!({})).await;
    assert!(!allows_fallback(rollback).await);
    let secret = node.put_as(ROOT, path, &json!({"value": "x", "secret": true})).await;
    assert!(!allows_fallback(secret).await);

    node.post_as(ROOT, &format!("{path}/erase"), &json!({"reason": "leak"})).await.expect(200);
    read_until(&mut watch, "\"report\":true").await;
}
