//! Sends authenticated requests without retries. HTTP requests have the form `METHOD PATH [BODY]`.

use anyhow::{Context as _, bail};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use llm_config_client::v1::config_service_client::ConfigServiceClient;
use llm_config_tests::Ports;
use serde_json::Value;
use tonic::transport::Channel;

use crate::system::{Remote, http};

#[derive(Debug, Clone)]
pub struct Api {
    client: Client<HttpConnector, Full<Bytes>>,
    pub ports: Ports,
    pub token: String,
}

impl Api {
    pub fn new(ports: &Ports, token: &str) -> Self {
        Self { client: http::client(), ports: ports.clone(), token: token.to_owned() }
    }

    /// Sends a request. Fails unless the status is 2xx or 304.
    pub async fn open(
        &self,
        request: &str,
        headers: &[(&str, &str)],
    ) -> anyhow::Result<Response<Incoming>> {
        let (method, rest) = request.split_once(' ').context("request is missing a path")?;
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let address = if path == "/metrics" { self.ports.metrics } else { self.ports.http };
        let mut builder = Request::builder()
            .method(method)
            .uri(format!("http://{address}{path}"))
            .header("authorization", format!("Bearer {}", self.token))
            .header("content-type", "application/json");
        for (name, value) in headers {
            builder = builder.header(*name, *value);
        }
        let response = self.client.request(builder.body(body.to_owned().into())?).await?;
        let status = response.status();
        if !status.is_success() && status != StatusCode::NOT_MODIFIED {
            let body = response.collect().await?.to_bytes();
            bail!("{method} {path}: {status}: {}", String::from_utf8_lossy(&body));
        }
        Ok(response)
    }

    /// Sends a request and returns the size of the response body.
    pub async fn send(&self, request: &str) -> anyhow::Result<usize> {
        drain(self.open(request, &[]).await?).await
    }

    pub async fn json(&self, request: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(&self.open(request, &[]).await?.collect().await?.to_bytes())?)
    }

    /// Sends a request and returns the string at a JSON Pointer in the response.
    pub async fn field(&self, request: &str, pointer: &str) -> anyhow::Result<String> {
        let response = self.json(request).await?;
        let field = response.pointer(pointer).and_then(Value::as_str);
        Ok(field.with_context(|| format!("response is missing {pointer}"))?.to_owned())
    }

    /// Opens a new gRPC connection.
    pub async fn grpc(&self) -> anyhow::Result<ConfigServiceClient<Channel>> {
        Ok(ConfigServiceClient::new(Remote::plaintext(self.ports.grpc).channel().await?))
    }

    pub fn grpc_request<T>(&self, message: T) -> anyhow::Result<tonic::Request<T>> {
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert("authorization", format!("Bearer {}", self.token).parse()?);
        Ok(request)
    }
}

/// Discards a response body as it arrives, and returns its size.
pub async fn drain(mut response: Response<Incoming>) -> anyhow::Result<usize> {
    let mut bytes = 0;
    while let Some(frame) = response.frame().await {
        bytes += frame?.data_ref().map_or(0, Bytes::len);
    }
    Ok(bytes)
}
