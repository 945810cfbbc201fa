//! Tests the search API.

use llm_config_proto::v1::search_service_client::SearchServiceClient;

use crate::support::grpc::*;
use crate::support::*;

/// Follows the cursors through pages of one entry, and returns the keys.
async fn search(node: &Api, token: &str, parameters: &str) -> Vec<Value> {
    let (mut keys, mut cursor) = (Vec::new(), String::new());
    loop {
        let path = format!("/api/v1/search?limit=1&{parameters}{cursor}");
        let page = node.get_as(token, &path).await.expect(200);
        assert!(!page.to_string().contains("sk-claude"), "{page}");
        keys.extend(column(&page["items"], "key"));
        let Some(next) = page["next_cursor"].as_str() else { return keys };
        cursor = format!("&cursor={next}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn finds_readable_entries_but_not_secret_values() {
    let node = secured().await;
    for (entry, body) in [
        ("app/model", json!({"value": "Claude"})),
        ("app/api-key", json!({"value": "sk-claude", "secret": true})),
        ("app/claude-old", json!({"value": 1})),
        ("app/tagged", json!({"value": 1, "env": "production", "tags": ["claude"]})),
        ("shop%2Fchat/described", json!({"value": 1, "description": "for Claude"})),
    ] {
        node.put_as(ROOT, &format!("/api/v1/configs/{entry}"), &body).await.expect(201);
    }
    assert!(node.delete_as(ROOT, "/api/v1/configs/app/claude-old").await.status.is_success());
    assert_eq!(search(&node, ROOT, "query=CLAUDE").await, ["model", "tagged", "described"]);
    assert_eq!(search(&node, ROOT, "query=claude&env=prod").await, ["tagged"]);
    assert_eq!(search(&node, ROOT, "query=claude&namespace_prefix=sh").await, ["described"]);
    assert_eq!(search(&node, ROOT, "query=claude&deleted=true").await, ["claude-old"]);
    assert_eq!(search(&node, ROOT, "query=api-").await, ["api-key"]);
    let scope = json!({"namespaces": ["app"], "environments": ["staging"]});
    let (_, token) = node.make_token("viewer", scope).await;
    assert_eq!(search(&node, &token, "query=claude").await, ["model"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_over_grpc_and_rejects_invalid_requests() {
    let (node, mut configs) = ListeningNode::connect().await;
    for (key, value) in [("a", "17"), ("b", "2"), ("c", "71")] {
        ok(configs.set(set(key, value))).await;
    }
    let mut client = SearchServiceClient::new(channel(node.ports.grpc).await);
    let first = ok(client.search(message!(SearchRequest, query: "7", limit: 1_u32))).await;
    let cursor = first.next_cursor.as_str();
    let last = ok(client.search(message!(SearchRequest, query: "7", cursor: cursor))).await;
    assert_eq!([&first.items[0].key, &last.items[0].key, &last.next_cursor], ["a", "c", ""]);
    for request in [
        message!(SearchRequest, query: "other", cursor: cursor),
        message!(SearchRequest, query: "x".repeat(1_025)),
        message!(SearchRequest, environment: "no such environment"),
    ] {
        assert_eq!(reason(&client.search(request).await.unwrap_err()), "INVALID_ARGUMENT");
    }
}
