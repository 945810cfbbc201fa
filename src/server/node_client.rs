//! An HTTP client for the requests that joining and bootstrapping send to other nodes.

use std::path::Path;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use llm_config_domain::limits;
use llm_config_net::outbound::{self, Http, causes, system_tls_config};
use llm_config_net::tls::outgoing;
use llm_config_replica::StartError;
use llm_config_values::scheme::explain_http_error;
use serde::Deserialize;

const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum response size. A health report is typically a few hundred bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// A request that failed, with the status code if the node responded.
#[derive(Debug)]
pub(crate) struct Failed {
    pub(crate) status: Option<StatusCode>,
    pub(crate) reason: String,
}

impl From<String> for Failed {
    fn from(reason: String) -> Self {
        Self { status: None, reason }
    }
}

/// What the node at `url` reports about its cluster.
pub(crate) struct ClusterReport {
    pub(crate) url: String,
    pub(crate) id: String,
    pub(crate) has_leader: bool,
}

/// The parts of a request, other than its URL.
pub(crate) struct Call<'a> {
    pub(crate) method: Method,
    pub(crate) token: Option<&'a str>,
    pub(crate) content_type: &'static str,
    pub(crate) body: Body,
    pub(crate) timeout: Duration,
}

impl<'a> Call<'a> {
    pub(crate) fn get(token: Option<&'a str>) -> Self {
        let (method, body, timeout) = (Method::GET, Body::empty(), HEALTH_TIMEOUT);
        Self { method, token, content_type: "application/json", body, timeout }
    }
}

#[derive(Clone)]
pub(crate) struct NodeClient {
    http: Http<Body>,
    /// The `--join` addresses.
    urls: Vec<String>,
}

impl NodeClient {
    /// Creates a client that verifies `https` nodes against `ca`, or against the system roots if
    /// `ca` is `None`.
    pub(crate) fn new(urls: &[String], ca: Option<&Path>) -> Result<Self, StartError> {
        let has_https = urls.iter().any(|url| url.starts_with("https://"));
        let config = match ca {
            Some(ca) => outgoing("--tls-ca", ca).map_err(|error| error.to_string()),
            None => system_tls_config(has_https).map_err(|error| {
                format!(
                    "failed to load the system CA certificates for an https --join address \
                     ({error}); set --tls-ca FILE"
                )
            }),
        };
        Ok(Self { http: outbound::direct(config.map_err(StartError::Usage)?), urls: urls.to_vec() })
    }

    /// Returns the ID of the cluster that the node at `url` belongs to.
    pub(crate) async fn cluster_id(&self, url: &str) -> Result<String, String> {
        Ok(self.cluster(url).await?.id)
    }

    pub(crate) async fn cluster(&self, url: &str) -> Result<ClusterReport, String> {
        let response = self.send(&format!("{url}/health"), Call::get(None)).await?;
        match response {
            // Unhealthy nodes respond with 503 but still include the cluster ID.
            (StatusCode::OK | StatusCode::SERVICE_UNAVAILABLE, body) => parse_health(url, &body),
            (status, _) => Err(format!("unexpected status {status}")),
        }
    }

    /// Sends a request and returns the body of a successful response.
    pub(crate) async fn call(&self, url: &str, call: Call<'_>) -> Result<Bytes, Failed> {
        let (status, body) = self.send(url, call).await?;
        if status.is_success() {
            return Ok(body);
        }
        Err(Failed { status: Some(status), reason: failure_reason(status, &body) })
    }

    fn explain(&self, url: &str, error: String) -> String {
        // Advice about `--tls-ca` would be wrong for the Kubernetes API.
        let is_node = self.urls.iter().any(|node| url.starts_with(node.as_str()));
        if is_node { explain_http_error(url, &error) } else { error }
    }

    async fn send(&self, url: &str, call: Call<'_>) -> Result<(StatusCode, Bytes), String> {
        let Call { method, token, content_type, body, timeout } = call;
        let mut request =
            Request::builder().method(method).uri(url).header(CONTENT_TYPE, content_type);
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(body).map_err(|_| "invalid URL".to_owned())?;
        let exchange = async {
            let response = self.http.request(request).await;
            let response = response.map_err(|error| self.explain(url, causes(&error)))?;
            let status = response.status();
            let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
            let body = body.map_err(|error| format!("failed to read response: {error}"))?;
            Ok((status, body.to_bytes()))
        };
        let result = tokio::time::timeout(timeout, exchange).await;
        result.map_err(|_| format!("timed out after {timeout:?}"))?
    }
}

/// Returns the reason that a node or the Kubernetes API reported for an error response.
fn failure_reason(status: StatusCode, body: &[u8]) -> String {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum ErrorBody {
        Node { detail: String },
        Kubernetes { message: String },
    }
    let reason = match serde_json::from_slice(body) {
        Ok(ErrorBody::Node { detail }) => detail,
        Ok(ErrorBody::Kubernetes { message }) => format!("unexpected status {status}: {message}"),
        Err(_) => format!("unexpected status {status}"),
    };
    reason.replace(char::is_control, " ")
}

fn parse_health(url: &str, body: &[u8]) -> Result<ClusterReport, String> {
    #[derive(Deserialize)]
    struct Health {
        cluster_id: Option<String>,
        leader_id: Option<u64>,
    }
    let unexpected = || "unexpected response; is this a node's HTTP address?".to_owned();
    let health: Health = serde_json::from_slice(body).map_err(|_| unexpected())?;
    let id = health.cluster_id.ok_or_else(|| "node has not joined a cluster yet".to_owned())?;
    // Validate the ID because it ends up in logs, comparisons and request headers.
    let plain = id.bytes().all(|byte| byte.is_ascii_graphic());
    if !plain || !(1..=limits::NODE_TEXT_BYTES_MAX).contains(&id.len()) {
        return Err(unexpected());
    }
    Ok(ClusterReport { url: url.to_owned(), id, has_leader: health.leader_id.is_some() })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Kubernetes returns 403 for RBAC, admission plugins and quotas alike. Only the `message` of its
    /// `Status` object says which one denied the request.
    #[test]
    fn failures_keep_the_reported_reason() {
        let reason = |body: &str| failure_reason(StatusCode::FORBIDDEN, body.as_bytes());
        assert_eq!(
            reason(r#"{"kind": "Status", "message": "exceeded\nquota", "code": 403}"#),
            "unexpected status 403 Forbidden: exceeded quota"
        );
        assert_eq!(reason(r#"{"detail": "wrong token", "message": "other"}"#), "wrong token");
        assert_eq!(reason("<html>"), "unexpected status 403 Forbidden");
    }
}
