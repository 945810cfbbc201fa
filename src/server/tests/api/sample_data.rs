//! Tests for loading sample data, through the service and through the console.

use llm_config_service::auth::access::Caller;
use llm_config_service::sample_data::Outcome;
use llm_config_service::settings::SecuritySettings;

use crate::support::*;

const CONFIGS: &str = "/api/v1/configs/shop%2Fassistant";
const BUTTON: &str = "Load sample data";
const HOST: (&str, &str) = ("host", "127.0.0.1:8080");
const ORIGIN: &str = "http://127.0.0.1:8080";

fn dev(options: &mut Options) {
    options.security = SecuritySettings::of_dev("master-key".into());
}

async fn load(node: &Api) -> Outcome {
    node.service.load_sample_data(&Caller::anyone()).await.unwrap()
}

/// Asserts that loading returns `expected` and doesn't write anything.
async fn assert_load_is_skipped(node: &Api, expected: Outcome) {
    let revision = node.service.replica().applied_revision();
    assert_eq!(load(node).await, expected);
    assert_eq!(node.service.replica().applied_revision(), revision);
}

async fn overview(node: &Api) -> String {
    node.fetch(Method::GET, "/console/", &[HOST], "").await.text()
}

async fn press_button(node: &Api, origin: &str) -> TestResponse {
    let headers = [HOST, ("origin", origin), ("content-type", "application/x-www-form-urlencoded")];
    node.fetch(Method::POST, "/console/sample-data", &headers, "").await
}

async fn assert_loaded(node: &Api) {
    let prompt = node.get(&format!("{CONFIGS}/prompt%2Fsupport")).await.expect(200);
    assert_eq!(prompt["version"], 2);
    assert_eq!(prompt["value"]["params"]["tools"][0]["function"]["name"], "look_up_order");
    for model in ["chat", "small"] {
        let model = node.get(&format!("{CONFIGS}/model%2F{model}")).await.expect(200);
        assert_eq!(model["version"], 1);
    }
    let secret = node.get(&format!("{CONFIGS}/openai-api-key")).await;
    assert_eq!(secret.expect(200)["secret"], true);
    assert!(!secret.text().contains("sk-demo"));
    let proposals = node.get("/api/v1/changes").await.expect(200);
    assert_eq!(column(&proposals["items"], "namespace"), ["shop/assistant"]);
    let page = overview(node).await;
    contains_all(&page, &["Pending proposals", "Active rollouts", "prompt/summary"]);
    assert!(page.contains("Advances to 50%") && !page.contains(BUTTON), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn loads_once_through_any_node() {
    let cluster = Cluster::start(3, dev).await;
    let followers = cluster.others(cluster.leader().await);
    let (first, second) = tokio::join!(load(followers[0]), load(followers[1]));
    assert_eq!([first, second], [Outcome::Loaded, Outcome::AlreadyLoaded]);
    assert_loaded(followers[1]).await;
    for key in ["prompt%2Fsupport", "model%2Fchat"] {
        let invalid = followers[1].put(&format!("{CONFIGS}/{key}"), json!({"value": 1})).await;
        assert_eq!(invalid.json()["code"], "SCHEMA_VIOLATION");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keeps_changes_to_sample_data() {
    let node = single_node_with(dev).await;
    // Data in other namespaces doesn't prevent loading.
    node.create("shop%2Fassistant-2/limit", "base", json!(1)).await;
    assert_eq!(load(&node).await, Outcome::Loaded);
    assert_load_is_skipped(&node, Outcome::AlreadyLoaded).await;
    let prompt = json!({"value": {"messages": [{"role": "user", "content": "Hello"}]}});
    node.put(&format!("{CONFIGS}/prompt%2Fsupport"), prompt).await.expect(200);
    let deleted = node.delete(&format!("{CONFIGS}/openai-api-key")).await;
    assert!(deleted.status.is_success(), "{}", deleted.text());
    assert_load_is_skipped(&node, Outcome::AlreadyLoaded).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn skips_namespace_with_user_entries() {
    let node = single_node_with(dev).await;
    node.create("shop%2Fassistant/limit", "production", json!(1)).await;
    assert_load_is_skipped(&node, Outcome::NamespaceInUse).await;
    assert_contains(&press_button(&node, ORIGIN).await.text(), "contains your own data");
}

#[tokio::test(flavor = "multi_thread")]
async fn skips_namespace_with_user_schema() {
    let node = single_node_with(dev).await;
    let schema = json!({"schema": {"type": "number"}});
    node.put("/api/v1/schemas/shop%2Fassistant/limit", schema).await.expect(201);
    assert_load_is_skipped(&node, Outcome::NamespaceInUse).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn completes_interrupted_load() {
    let dir = tempfile::tempdir().unwrap();
    let start = async |options: Options| {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let members = [(1, listener.local_addr().unwrap().to_string())].into();
        let node = Api::start(1, listener, members, dir.path(), &options).await;
        node.wait_until_ready().await;
        node
    };
    // Without a master key, the load fails at the secret, after it has written the schemas.
    let node = start(Options::with(|options| options.security.sample_data = true)).await;
    let error = node.service.load_sample_data(&Caller::anyone()).await.unwrap_err();
    assert_eq!(error.code(), "SECRETS_UNAVAILABLE");
    assert_contains(&overview(&node).await, BUTTON);
    drop(node);
    let node = start(Options::with(dev)).await;
    assert_eq!(load(&node).await, Outcome::Loaded);
    assert_loaded(&node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn console_button_loads_data_for_same_origin_only() {
    let node = single_node_with(dev).await;
    assert_eq!(press_button(&node, "https://other.example").await.status, 403);
    contains_all(&overview(&node).await, &[BUTTON, "action=\"/console/sample-data\""]);
    assert_eq!(press_button(&node, ORIGIN).await.header("location"), "/console/");
    assert_loaded(&node).await;
    assert_contains(&press_button(&node, ORIGIN).await.text(), "already loaded");
}

#[tokio::test(flavor = "multi_thread")]
async fn unavailable_outside_dev_mode() {
    let node = single_node().await;
    assert!(!overview(&node).await.contains(BUTTON));
    assert_eq!(press_button(&node, ORIGIN).await.status, 404);
    assert!(node.service.load_sample_data(&Caller::anyone()).await.is_err());
}
