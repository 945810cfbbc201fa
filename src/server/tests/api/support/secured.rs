//! Test nodes with authentication enabled, and helpers for authenticated requests.

use axum::body::Body;
use axum::http::Request;
use llm_config_tests::{Reply, http_with};

use super::*;

pub const ROOT: &str = "test-bootstrap-admin-token-0123456789-0123456789";
const JSON: (&str, &str) = ("content-type", "application/json");

/// Enables authentication and configures a master key.
pub fn secure(options: &mut Options) {
    options.auth = true;
    options.security.master_key_file = Some("master-key".into());
    // Disable bans, because polling with a token that has not replicated yet looks like guessing.
    options.security.bans.failures = 0;
    options.security.bans.duration = Duration::from_secs(600);
}

/// Starts a single node that accepts the [`ROOT`] token.
pub async fn secured() -> SingleNode {
    secured_with(|_| ()).await
}

pub async fn secured_with(configure: impl FnOnce(&mut Options)) -> SingleNode {
    let node = single_node_with(|options| {
        secure(options);
        configure(options);
    });
    let node = node.await;
    wait_until("the bootstrap token", async || node.service.ready()).await;
    node
}

/// Starts a three-node cluster that accepts the [`ROOT`] token.
pub async fn secured_cluster() -> Cluster {
    secured_cluster_with(|_| ()).await
}

pub async fn secured_cluster_with(configure: impl FnOnce(&mut Options)) -> Cluster {
    let configure = |options: &mut Options| {
        secure(options);
        configure(options);
    };
    let cluster = Cluster::start(3, configure).await;
    for node in &cluster.nodes {
        node.wait_until_token_accepted(ROOT).await;
    }
    cluster
}

pub fn with_token(method: Method, path: &str, token: &str, body: &str) -> Request<Body> {
    let bearer = format!("Bearer {token}");
    match token {
        "" => request(method, path, &[JSON], body),
        _ => request(method, path, &[JSON, ("authorization", &bearer)], body),
    }
}

impl Api {
    pub async fn call_as(
        &self,
        method: Method,
        path: &str,
        token: &str,
        body: &Value,
    ) -> TestResponse {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.call(with_token(method, path, token, &body)).await
    }

    /// Like [`Self::call_as`], but connects to the node's HTTP port.
    pub fn call_port(&self, method: &str, path: &str, token: &str, body: Option<&Value>) -> Reply {
        let header = format!("authorization: Bearer {token}");
        let body = body.map(Value::to_string);
        let call = || http_with(self.http_address, method, path, &[&header], body.as_deref());
        tokio::task::block_in_place(call).expect("the node did not respond")
    }

    /// Sends a request with the [`ROOT`] token and an idempotency key.
    pub async fn call_idempotent(
        &self,
        method: Method,
        path: &str,
        key: &str,
        body: &Value,
    ) -> TestResponse {
        let headers = [("authorization", &*format!("Bearer {ROOT}")), ("idempotency-key", key)];
        self.fetch(method, path, &headers, &body.to_string()).await
    }

    pub async fn watch_as(&self, token: &str, query: &str) -> Body {
        let path = format!("/api/v1/watch{query}");
        let response = self.send(with_token(Method::GET, &path, token, "")).await;
        assert_eq!(response.status(), 200);
        response.into_body()
    }

    pub async fn get_as(&self, token: &str, path: &str) -> TestResponse {
        self.call_as(Method::GET, path, token, &Value::Null).await
    }

    pub async fn put_as(&self, token: &str, path: &str, body: &Value) -> TestResponse {
        self.call_as(Method::PUT, path, token, body).await
    }

    pub async fn post_as(&self, token: &str, path: &str, body: &Value) -> TestResponse {
        self.call_as(Method::POST, path, token, body).await
    }

    pub async fn delete_as(&self, token: &str, path: &str) -> TestResponse {
        self.call_as(Method::DELETE, path, token, &Value::Null).await
    }

    pub async fn wait_until_token_accepted(&self, token: &str) {
        self.wait_for_status(token, 200).await;
    }

    pub async fn wait_until_token_rejected(&self, token: &str) {
        self.wait_for_status(token, 401).await;
    }

    async fn wait_for_status(&self, token: &str, status: u16) {
        let whoami = || self.get_as(token, "/api/v1/auth/whoami");
        wait_until(&format!("status {status}"), async || whoami().await.status == status).await;
    }

    /// Creates a token and returns its ID and secret.
    pub async fn make_token(&self, role: &str, restriction: Value) -> (String, String) {
        let body = merged(json!({"name": format!("test {role}"), "roles": [role]}), &restriction);
        let reply = self.post_as(ROOT, "/api/v1/auth/tokens", &body).await.expect(201);
        (reply["id"].as_str().unwrap().to_owned(), reply["token"].as_str().unwrap().to_owned())
    }
}
