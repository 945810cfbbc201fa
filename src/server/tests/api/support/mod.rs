//! In-process test nodes and shared test helpers.
//!
//! [`Api`] runs a complete node with its background tasks. It calls the HTTP router directly, and
//! lets tests override any limit. [`grpc::ListeningNode`] is called through its sockets.

pub mod grpc;
pub mod rollouts;
mod secured;

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, Mutex};
pub use std::time::Duration;

use axum::Router;
use axum::body::Body;
pub use axum::http::Method;
use axum::http::{HeaderMap, Request, StatusCode};
use axum::response::Response;
pub use http_body_util::BodyExt;
use llm_config_api::http::Browser;
use llm_config_console::router;
use llm_config_replica::{Advertise, Join, Role, Tuning};
use llm_config_server::node::{Node, Parts, Sockets};
use llm_config_service::secrets::{MasterKeys, generate_file};
use llm_config_service::settings::{SecuritySettings, Settings};
use llm_config_service::watch::WatchLimits;
use llm_config_service::{Service, ServiceLimits};
use llm_config_tests::own_ip;
pub use llm_config_tests::{assert_contains, has};
pub use secured::{
    ROOT, secure, secured, secured_cluster, secured_cluster_with, secured_with, with_token,
};
pub use serde_json::{Value, json};
use tempfile::TempDir;
use tower::ServiceExt;

pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// All nodes in a process share the compression slots, and skip compression while those are busy.
pub static COMPRESSION: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub struct Options {
    pub history_limit: u64,
    pub service: ServiceLimits,
    pub watch: WatchLimits,
    pub tuning: Tuning,
    pub join: Option<Join>,
    pub browser: Browser,
    pub auth: bool,
    /// Keeps a node waiting for its bootstrap token until the test writes `root-token-ID`.
    pub withholds_token: bool,
    pub security: SecuritySettings,
    /// Turn off a background task only if the test performs its steps or inspects unfinished work.
    pub rotates_keys: bool,
    pub schedules_rollouts: bool,
    pub schedules_backups: bool,
}

impl Options {
    /// Returns the test defaults after applying `configure`.
    pub fn with(configure: impl FnOnce(&mut Self)) -> Self {
        let mut options = Options {
            history_limit: 100,
            service: ServiceLimits::default(),
            watch: WatchLimits::default(),
            tuning: Tuning { disk_reserve_bytes: 0, ..Tuning::default() },
            join: None,
            browser: Browser::default(),
            auth: false,
            withholds_token: false,
            security: SecuritySettings::nothing(),
            rotates_keys: true,
            schedules_rollouts: true,
            schedules_backups: true,
        };
        // Tolerate a slow or nearly full disk on the test machine.
        options.service.request_timeout = Duration::from_secs(30);
        options.service.backups.disk_reserve_bytes = 0;
        configure(&mut options);
        options
    }
}

pub struct Api {
    pub service: Service,
    pub http_address: SocketAddr,
    pub grpc_address: SocketAddr,
    router: Router,
    masters: Option<Arc<MasterKeys>>,
    node: Mutex<Option<Node>>,
}

impl Drop for Api {
    /// Closes storage before the process exits, because RocksDB's threads access static data.
    fn drop(&mut self) {
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(self.stop()));
    }
}

impl Api {
    pub async fn start(
        id: u64,
        listener: TcpListener,
        cluster: BTreeMap<u64, String>,
        dir: &Path,
        options: &Options,
    ) -> Api {
        let advertise = Advertise {
            http: format!("127.0.0.1:{}", 8079 + id),
            grpc: format!("127.0.0.1:{}", 50050 + id),
            raft: listener.local_addr().unwrap().to_string(),
        };
        let (data_dir, addresses) = (dir.join(format!("node-{id}")), [(own_ip(), 0).into(); 4]);
        let mut settings = Settings {
            auth: options.auth,
            security: options.security.clone(),
            history_limit: options.history_limit,
            ..Settings::without_auth(id, data_dir, addresses, cluster)
        };
        settings.backup_interval.take_if(|_| !options.schedules_backups);
        if let Some(file) = &mut settings.security.master_key_file {
            *file = dir.join(&file);
            generate_file(file).unwrap();
        }
        let token_file = dir.join(format!("root-token-{id}"));
        std::fs::write(&token_file, ROOT).unwrap();
        settings.security.bootstrap_token_file = Some(token_file.clone());

        let mut masters = None;
        let adjust = Box::new(|parts: &mut Parts| {
            if options.withholds_token {
                std::fs::remove_file(&token_file).unwrap();
            }
            masters = parts.guards.keys.masters().cloned();
            parts.replica.raft_listener = listener;
            parts.replica.advertise = advertise;
            parts.replica.join.clone_from(&options.join);
            parts.replica.tuning = options.tuning.clone();
            parts.service = options.service;
            parts.watch = options.watch;
            parts.rotates_keys = options.rotates_keys;
            parts.schedules_rollouts = options.schedules_rollouts;
        });
        let sockets = Sockets::bind(&settings).await.unwrap();
        let node = Node::start_with(&settings, sockets, adjust).await.unwrap();
        let service = node.service().clone();
        let router = router(service.clone(), &options.browser, &options.security);
        let http_address = node.addresses().http;
        let grpc_address = node.addresses().grpc;
        Api { service, http_address, grpc_address, router, masters, node: Mutex::new(Some(node)) }
    }

    pub fn master_keys(&self) -> &MasterKeys {
        self.masters.as_ref().expect("node has no master key")
    }

    pub fn metrics(&self) -> String {
        self.service.metrics().render().unwrap()
    }

    pub async fn stop(&self) {
        let node = self.node.lock().unwrap().take();
        if let Some(node) = node {
            node.stop().await;
        }
    }

    pub async fn wait_until_ready(&self) {
        // This only checks the replica. With auth enabled, also wait for the bootstrap token.
        wait_until("the node to become ready", async || self.service.replica().ready()).await;
    }

    /// Returns the response without reading its body.
    pub async fn send(&self, request: Request<Body>) -> Response {
        with_timeout(self.router.clone().oneshot(request)).await.unwrap()
    }

    pub async fn call(&self, request: Request<Body>) -> TestResponse {
        let (parts, body) = self.send(request).await.into_parts();
        let body = with_timeout(body.collect()).await.unwrap().to_bytes().to_vec();
        TestResponse { status: parts.status, headers: parts.headers, body }
    }

    pub async fn fetch(
        &self,
        method: Method,
        path: &str,
        headers: &Headers<'_>,
        body: &str,
    ) -> TestResponse {
        self.call(request(method, path, headers, body)).await
    }

    pub async fn get(&self, path: &str) -> TestResponse {
        self.fetch(Method::GET, path, &[], "").await
    }

    pub async fn put(&self, path: &str, body: impl ToString) -> TestResponse {
        self.fetch(Method::PUT, path, &[], &body.to_string()).await
    }

    pub async fn post(&self, path: &str, body: impl ToString) -> TestResponse {
        self.fetch(Method::POST, path, &[], &body.to_string()).await
    }

    pub async fn delete(&self, path: &str) -> TestResponse {
        self.fetch(Method::DELETE, path, &[], "").await
    }

    /// Creates the entry at `/api/v1/configs/{entry}`.
    pub async fn create(&self, entry: &str, env: &str, value: Value) {
        let body = json!({"value": value, "env": env});
        self.put(&format!("/api/v1/configs/{entry}"), body).await.expect(201);
    }
}

pub struct SingleNode {
    pub api: Api,
    pub dir: TempDir,
}

impl std::ops::Deref for SingleNode {
    type Target = Api;
    fn deref(&self) -> &Api {
        &self.api
    }
}

pub async fn single_node() -> SingleNode {
    single_node_with(|_| ()).await
}

pub async fn single_node_with(configure: impl FnOnce(&mut Options)) -> SingleNode {
    single_node_in(tempfile::tempdir().unwrap(), configure).await
}

pub async fn single_node_in(dir: TempDir, configure: impl FnOnce(&mut Options)) -> SingleNode {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let cluster = [(1, listener.local_addr().unwrap().to_string())].into();
    let api = Api::start(1, listener, cluster, dir.path(), &Options::with(configure)).await;
    api.wait_until_ready().await;
    SingleNode { api, dir }
}

pub struct Cluster {
    pub nodes: Vec<Api>,
    pub dir: TempDir,
}

impl Cluster {
    /// Starts the first `running` of three initial members.
    pub async fn start(running: usize, configure: impl FnOnce(&mut Options)) -> Self {
        let (dir, options) = (tempfile::tempdir().unwrap(), &Options::with(configure));
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
        let members: BTreeMap<_, _> = (1..).zip(listeners.iter().map(address)).collect();
        let mut nodes = Vec::new();
        for (id, listener) in (1..).zip(listeners).take(running) {
            nodes.push(Api::start(id, listener, members.clone(), dir.path(), options).await);
        }
        Cluster { nodes, dir }
    }

    /// Waits until all nodes are ready and returns the leader.
    pub async fn leader(&self) -> &Api {
        for node in &self.nodes {
            node.wait_until_ready().await;
        }
        let is_leader = |node: &&Api| node.service.replica().status().role == Role::Leader;
        wait_for("a leader", async || self.nodes.iter().find(is_leader)).await
    }

    pub fn others(&self, node: &Api) -> Vec<&Api> {
        self.nodes.iter().filter(|other| !std::ptr::eq(*other, node)).collect()
    }
}

pub type Headers<'h> = [(&'h str, &'h str)];

pub fn request(method: Method, path: &str, headers: &Headers, body: &str) -> Request<Body> {
    let mut builder = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        builder = builder.header(*name, *value);
    }
    builder.body(Body::from(body.to_owned())).unwrap()
}

pub struct TestResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

impl TestResponse {
    pub fn text(&self) -> String {
        String::from_utf8(self.body.clone()).unwrap()
    }

    pub fn json(&self) -> Value {
        let json = serde_json::from_slice(&self.body);
        json.unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    pub fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value
            .unwrap_or_else(|| panic!("missing {name} header in {:?}", self.headers))
            .to_str()
            .unwrap()
    }

    #[track_caller]
    pub fn expect(&self, status: u16) -> Value {
        assert_eq!(self.status.as_u16(), status, "{}", self.text());
        if self.body.is_empty() { Value::Null } else { self.json() }
    }

    #[track_caller]
    pub fn problem(&self, status: u16, code: &str) -> Value {
        let problem = self.expect(status);
        assert_eq!(self.header("content-type"), "application/problem+json");
        has(&problem, json!({"code": code, "status": status}));
        assert_eq!(problem["request_id"], self.header("x-request-id"));
        for field in ["type", "title", "detail", "instance"] {
            assert!(is_non_empty_string(&problem[field]), "{field} in {problem}");
        }
        assert!(problem["retryable"].is_boolean(), "{problem}");
        assert!(problem["applied"] == "no" || problem["applied"] == "unknown", "{problem}");
        problem
    }
}

pub fn detail(problem: &Value) -> &str {
    problem["detail"].as_str().unwrap()
}

pub fn is_non_empty_string(string: &Value) -> bool {
    string.as_str().is_some_and(|text| !text.is_empty())
}

/// Extracts `field` from every object in an array.
pub fn column(array: &Value, field: &str) -> Vec<Value> {
    array.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

/// Returns `object` with the fields from `overrides` added or replaced.
pub fn merged(mut object: Value, overrides: &Value) -> Value {
    object.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
    object
}

/// Builds a transaction `set` operation in namespace `app`.
pub fn set_op(key: &str, value: Value) -> Value {
    json!({"op": "set", "namespace": "app", "key": key, "value": value})
}

#[track_caller]
pub fn contains_all(text: &str, parts: &[&str]) {
    for part in parts {
        assert_contains(text, part);
    }
}

/// Reads from a stream until the received text contains `part`.
pub async fn read_until(body: &mut Body, part: &str) -> String {
    let mut text = String::new();
    // A watch sends bookmarks forever, so the timeout must cover all frames.
    with_timeout(async {
        while !text.contains(part) {
            let frame = body.frame().await.unwrap_or_else(|| panic!("stream closed after {text}"));
            text += str::from_utf8(frame.unwrap().data_ref().unwrap()).unwrap();
        }
    })
    .await;
    text
}

pub async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, future).await.expect("timed out")
}

/// Polls `condition` until it returns a value.
pub async fn wait_for<T>(what: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = std::time::Instant::now() + TEST_TIMEOUT;
    loop {
        if let Some(value) = condition().await {
            return value;
        }
        assert!(std::time::Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    wait_for(what, async || condition().await.then_some(())).await;
}
