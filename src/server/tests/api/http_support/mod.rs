//! A node in the test's process: a real replica, the service, and the HTTP router without a listener.

pub mod secured;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, Method, Request, StatusCode};
use axum::response::Response;
use http_body_util::BodyExt;
use llm_config_domain::{COMMAND_FORMAT, query};
use llm_config_replica::{Advertise, Config, Join, Replica, Role, Tuning};
use llm_config_server::access::Access;
use llm_config_server::http::{Browser, router};
use llm_config_server::jwt::JwtVerifier;
use llm_config_server::limits::Limits;
use llm_config_server::metrics::Metrics;
use llm_config_server::schemas::Schemas;
use llm_config_server::secrets::{DataKeys, MasterKeys, generate_file};
use llm_config_server::service::{Guards, Service, ServiceLimits, Shared};
use llm_config_server::settings::SecuritySettings;
use llm_config_server::watch::WatchLimits;
use serde_json::Value;
use tempfile::TempDir;
use tower::ServiceExt;

pub const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct Options {
    pub history_limit: u64,
    pub service: ServiceLimits,
    pub watch: WatchLimits,
    pub tuning: Tuning,
    pub join: Option<Join>,
    pub browser: Browser,
    pub auth: bool,
    pub security: SecuritySettings,
}

impl Default for Options {
    fn default() -> Self {
        // Parallel tests may share a slow disk.
        let service =
            ServiceLimits { request_timeout: Duration::from_secs(30), ..ServiceLimits::default() };
        Options {
            history_limit: 100,
            service,
            watch: WatchLimits::default(),
            tuning: Tuning::default(),
            join: None,
            browser: Browser::default(),
            auth: false,
            security: SecuritySettings::nothing(),
        }
    }
}

impl Options {
    /// The file of master keys is in this folder, and created if absent.
    fn guards(&self, folder: &Path, metrics: &Arc<Metrics>) -> Arc<Guards> {
        let masters = self.security.master_key_file.as_ref().map(|file| {
            let file = folder.join(file);
            generate_file(&file).unwrap();
            Arc::new(MasterKeys::load(&file).unwrap())
        });
        let verifier = |jwt| Arc::new(JwtVerifier::new(jwt, Arc::clone(metrics)).unwrap());
        let jwt = self.security.jwt.as_ref().map(verifier);
        Arc::new(Guards {
            access: Access::new(self.auth, jwt, Arc::clone(metrics)),
            limits: Limits::new(&self.security, Arc::clone(metrics)),
            keys: DataKeys::new(masters),
            schemas: Schemas::default(),
        })
    }
}

pub struct Api {
    pub service: Service,
    router: Router,
    masters: Option<Arc<MasterKeys>>,
    stopped: AtomicBool,
}

impl Drop for Api {
    /// The storage must be closed before the process ends, because RocksDB's threads use static data.
    fn drop(&mut self) {
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(self.stop()));
    }
}

impl Api {
    pub async fn start(
        id: u64,
        listener: TcpListener,
        cluster: BTreeMap<u64, String>,
        folder: &Path,
        options: &Options,
    ) -> Api {
        let advertise = Advertise {
            http: format!("127.0.0.1:{}", 8079 + id),
            grpc: format!("127.0.0.1:{}", 50050 + id),
            raft: listener.local_addr().unwrap().to_string(),
        };
        let config = Config {
            node_id: id,
            data_dir: folder.join(format!("node-{id}")),
            raft_listener: listener,
            advertise,
            initial_cluster: cluster,
            peer_addresses: [].into(),
            join: options.join.clone(),
            tls: None,
            history_limit: options.history_limit,
            version: "test".into(),
            tuning: options.tuning.clone(),
        };
        let metrics = Arc::new(Metrics::new());
        let guards = options.guards(folder, &metrics);
        let masters = guards.keys.masters().cloned();
        let shared = Shared::new(32 << 20, options.watch, guards, metrics.clone());
        let replica = Replica::start(config, shared.clone()).await.unwrap();
        let service = Service::new(replica, shared, metrics, options.service);
        let router = router(service.clone(), &options.browser, true);
        Api { service, router, masters, stopped: AtomicBool::new(false) }
    }

    pub fn master_keys(&self) -> &MasterKeys {
        self.masters.as_ref().expect("a node with a master key")
    }

    pub async fn stop(&self) {
        if !self.stopped.swap(true, Ordering::SeqCst) {
            self.service.replica().shutdown().await;
        }
    }

    pub async fn until_ready(&self) {
        // With authentication, the caller must wait for the first token.
        wait_for("the node is ready", || self.service.replica().ready().then_some(())).await;
    }

    /// A new cluster adopts the newest rules after a moment.
    pub async fn until_upgraded(&self) {
        let rules = || query::meta(&self.service.replica().view()).unwrap().rules;
        wait_for("the newest rules", || (rules() == COMMAND_FORMAT).then_some(())).await;
    }

    pub async fn send(&self, request: Request<Body>) -> Response {
        tokio::time::timeout(PATIENCE, self.router.clone().oneshot(request))
            .await
            .expect("no answer in time")
            .unwrap()
    }

    pub async fn call(&self, request: Request<Body>) -> Answer {
        let response = self.send(request).await;
        let (parts, body) = response.into_parts();
        let body =
            tokio::time::timeout(PATIENCE, body.collect()).await.expect("the answer does not end");
        let bytes = body.unwrap().to_bytes().to_vec();
        Answer { status: parts.status, headers: parts.headers, body: bytes }
    }

    pub async fn get(&self, path: &str) -> Answer {
        self.call(request(Method::GET, path, &[], "")).await
    }

    pub async fn put(&self, path: &str, body: &str) -> Answer {
        self.call(request(Method::PUT, path, &[], body)).await
    }

    pub async fn post(&self, path: &str, body: &str) -> Answer {
        self.call(request(Method::POST, path, &[], body)).await
    }

    pub async fn delete(&self, path: &str) -> Answer {
        self.call(request(Method::DELETE, path, &[], "")).await
    }
}

pub struct Alone {
    pub api: Api,
    pub folder: TempDir,
}

impl std::ops::Deref for Alone {
    type Target = Api;
    fn deref(&self) -> &Api {
        &self.api
    }
}

pub async fn alone() -> Alone {
    alone_with(&Options::default()).await
}

pub async fn alone_with(options: &Options) -> Alone {
    let folder = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let cluster = [(1, listener.local_addr().unwrap().to_string())].into();
    let api = Api::start(1, listener, cluster, folder.path(), options).await;
    api.until_ready().await;
    Alone { api, folder }
}

pub struct Cluster {
    pub nodes: Vec<Api>,
    pub folder: TempDir,
}

impl Cluster {
    /// Starts the first `running` of three founders.
    pub async fn start(running: usize, options: &Options) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
        let members: BTreeMap<_, _> = (1..).zip(listeners.iter().map(address)).collect();
        let mut nodes = Vec::new();
        for (id, listener) in (1..).zip(listeners).take(running) {
            nodes.push(Api::start(id, listener, members.clone(), folder.path(), options).await);
        }
        Cluster { nodes, folder }
    }

    /// The leader, once every node is ready.
    pub async fn leader(&self) -> &Api {
        for node in &self.nodes {
            node.until_ready().await;
        }
        let leads = |node: &&Api| node.service.replica().status().role == Role::Leader;
        wait_for("a leader", || self.nodes.iter().find(leads)).await
    }
}

pub fn request(method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> Request<Body> {
    let mut builder = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        builder = builder.header(*name, *value);
    }
    builder.body(Body::from(body.to_owned())).unwrap()
}

pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

impl Answer {
    pub fn text(&self) -> String {
        String::from_utf8(self.body.clone()).unwrap()
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .unwrap_or_else(|| panic!("no {name} in {:?}", self.headers))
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
        assert_eq!(problem["code"], code, "{problem}");
        assert_eq!(problem["status"], status, "{problem}");
        assert_eq!(problem["request_id"], self.header("x-request-id"));
        for member in ["type", "title", "detail", "instance"] {
            assert!(
                problem[member].as_str().is_some_and(|text| !text.is_empty()),
                "{member} in {problem}"
            );
        }
        assert!(problem["retryable"].is_boolean(), "{problem}");
        assert!(problem["applied"] == "no" || problem["applied"] == "unknown", "{problem}");
        problem
    }
}

pub async fn wait_for<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let waiting = async {
        loop {
            if let Some(value) = condition() {
                return value;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting)
        .await
        .unwrap_or_else(|_| panic!("waited in vain: {what}"))
}
