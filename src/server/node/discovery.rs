//! Cluster discovery for `--join` without a join token. Polls the listed nodes over HTTP(S) until
//! those that respond agree on a cluster ID.
//!
//! Such a node only uses the unauthenticated `GET /health` endpoint. An operator then adds the node
//! with `llm-config cluster add`.

use std::path::Path;
use std::time::Duration;

use llm_config_replica::StartError;

use crate::node_client::NodeClient;
use crate::survey::Survey;

/// The initial backoff, which doubles after each failed round up to `BACKOFF_MAX`.
const BACKOFF_INITIAL: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(10);

pub(super) struct Discovery<'a> {
    client: NodeClient,
    urls: &'a [String],
}

impl<'a> Discovery<'a> {
    pub(super) fn new(urls: &'a [String], ca: Option<&Path>) -> Result<Self, StartError> {
        Ok(Self { client: NodeClient::new(urls, ca)?, urls })
    }

    /// Polls the nodes until they agree on a cluster ID.
    pub(super) async fn cluster_id(&self) -> String {
        let mut backoff = BACKOFF_INITIAL;
        loop {
            let survey = Survey::run(&self.client, self.urls).await;
            let reason = match survey.cluster_id() {
                Ok(Some(cluster_id)) => {
                    tracing::info!(%cluster_id, "discovered cluster to join");
                    return cluster_id;
                }
                Ok(None) => survey.failures.join("; "),
                Err(disagreement) => disagreement,
            };
            tracing::warn!(
                "--join: failed to discover cluster ({reason}); retrying in {backoff:?}"
            );
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use axum::Router;
    use axum::routing::get;
    use http::StatusCode;

    use super::*;

    async fn node(status: u16, body: &'static str) -> String {
        let handler = move || async move { (StatusCode::from_u16(status).unwrap(), body) };
        let router = Router::new().route("/health", get(handler));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address: SocketAddr = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, router).await });
        format!("http://{address}")
    }

    #[tokio::test]
    async fn skips_addresses_without_cluster() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let unreachable = format!("http://{}", listener.local_addr().unwrap());
        drop(listener);
        let urls = [
            unreachable,
            node(404, r#"{"cluster_id": "c-0"}"#).await,
            node(503, r#"{"code": "NOT_READY"}"#).await,
            node(200, r#"{"cluster_id": null}"#).await,
            node(200, "<html>").await,
            node(503, r#"{"cluster_id": "c-1", "more": 1}"#).await,
        ];
        assert_eq!(Discovery::new(&urls, None).unwrap().cluster_id().await, "c-1");
    }

    #[tokio::test]
    async fn errors_include_reason() {
        for (status, body, part) in [
            (404, "{}", "404"),
            (503, "{}", "not joined a cluster"),
            (200, r#"{"cluster_id": null}"#, "not joined a cluster"),
            (200, "<html>", "HTTP address"),
            (200, r#"{"cluster_id": "two\nlines"}"#, "HTTP address"),
        ] {
            let urls = [node(status, body).await];
            let discovery = Discovery::new(&urls, None).unwrap();
            let reason = discovery.client.cluster_id(&urls[0]).await.unwrap_err();
            assert!(reason.contains(part), "{reason}");
        }
    }

    #[test]
    fn rejects_invalid_ca_file() {
        let urls = ["https://localhost:1".to_owned()];
        let error = Discovery::new(&urls, Some(Path::new("/nowhere"))).err().unwrap();
        assert!(error.to_string().starts_with("--tls-ca /nowhere: "), "{error}");
    }
}
