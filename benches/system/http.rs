//! The HTTP/1.1 client for LLM Config Manager, and for reads from etcd's JSON gateway.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::http::request::Builder;
use hyper::{Method, Request};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde::Deserialize;

use super::{Authorization, Reads, Remote, Status, etcd, name, namespace};

#[derive(Debug, Clone)]
pub struct Link {
    client: Client<HttpConnector, Full<Bytes>>,
    address: String,
    authorization: Authorization,
}

impl Link {
    pub fn new(node: &Remote) -> Self {
        let Remote { address, authorization, .. } = node.clone();
        Self { client: client(), address, authorization }
    }

    pub async fn put(&self, key: usize, value: Bytes) -> anyhow::Result<()> {
        let body = [b"{\"value\":", &value[..], b"}"].concat();
        let idempotency_key = uuid::Uuid::new_v4().to_string();
        let request =
            Request::builder().method(Method::PUT).header("idempotency-key", idempotency_key);
        self.send_request(request, &path(key), body.into()).await.map(drop)
    }

    pub async fn get(&self, key: usize, reads: Reads) -> anyhow::Result<()> {
        let consistency = match reads {
            Reads::Cached => "cached",
            Reads::Linearizable => "linearizable",
        };
        let path = format!("{}?consistency={consistency}", path(key));
        self.send(Method::GET, &path, Bytes::new()).await.map(drop)
    }

    pub async fn get_from_etcd(&self, key: usize, reads: Reads) -> anyhow::Result<()> {
        let key = BASE64_STANDARD.encode(etcd::path(key));
        let request = serde_json::json!({"key": key, "serializable": reads == Reads::Cached});
        let body = self.send(Method::POST, "/v3/kv/range", request.to_string().into()).await?;
        anyhow::ensure!(body.windows(5).any(|part| part == b"\"kvs\""), "key not found");
        Ok(())
    }

    pub async fn status(&self) -> anyhow::Result<Status> {
        #[derive(Deserialize)]
        struct Cluster {
            node_id: u64,
            leader_id: Option<u64>,
            version: String,
        }
        let body = self.send(Method::GET, "/api/v1/cluster", Bytes::new()).await?;
        let cluster: Cluster = serde_json::from_slice(&body)?;
        let member = cluster.node_id;
        Ok(Status {
            is_leader: cluster.leader_id == Some(member),
            member,
            version: cluster.version,
        })
    }

    /// Sends a request and returns the response body. Fails on a non-2xx status.
    pub async fn send(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Bytes> {
        self.send_request(Request::builder().method(method), path, body).await
    }

    async fn send_request(
        &self,
        mut request: Builder,
        path: &str,
        body: Bytes,
    ) -> anyhow::Result<Bytes> {
        if let Some(value) = &self.authorization.0 {
            request = request.header("authorization", value.as_bytes());
        }
        let request = request
            .uri(format!("http://{}{path}", self.address))
            .header("content-type", "application/json")
            .body(Full::new(body))?;
        let response = self.client.request(request).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        anyhow::ensure!(status.is_success(), "{status}: {}", String::from_utf8_lossy(&body));
        Ok(body)
    }
}

pub fn client() -> Client<HttpConnector, Full<Bytes>> {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    Client::builder(TokioExecutor::new()).build(connector)
}

fn path(key: usize) -> String {
    format!("/api/v1/configs/{}/{}", namespace(key).replace('/', "%2F"), name(key))
}
