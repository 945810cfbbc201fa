//! Automatic joins, for a node with `--join` and `--join-token-file`.
//!
//! A node without data has no ID. It waits until the cluster assigns one ([`enroll`]), or until
//! `llm-config-manager bootstrap` tells it to create the cluster (`bootstrap_route`). It never
//! creates a cluster by itself, because it can't tell a first install from lost disks. The node then
//! starts, and asks the cluster to add it ([`complete`]).

mod bootstrap_route;
mod completion;
mod enrollment;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use axum::body::Body;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::{Method, StatusCode};
use llm_config_replica::{Advertise, StartError};
use llm_config_service::auth::access::read_token_file;
use llm_config_service::settings::Settings;
use llm_config_service::{JOIN_ROUTE, JoinRequest, JoinResponse, JoinStep};

use crate::node_client::{Call, Failed, NodeClient};
use crate::survey::Survey;

pub(crate) use bootstrap_route::{BOOTSTRAP_CONTENT_TYPE, BOOTSTRAP_ROUTE, RestoredBackup};
pub(super) use completion::{complete, has_successor};
pub(super) use enrollment::enroll;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Rejected requests are audited, so retries slow down to this interval while rejections continue.
const REJECTED_INTERVAL_MAX: Duration = Duration::from_secs(60);
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
const LOG_INTERVAL: Duration = Duration::from_secs(30);
const QUORUM_ADVICE: &str = ". A node can only join while a majority of voters is running. If that \
    majority is lost, recover from quorum loss";

/// Sends the steps of a join to whichever member responds.
pub(super) struct Joiner {
    client: NodeClient,
    urls: Vec<String>,
    token_file: PathBuf,
    advertise: Advertise,
    /// The only cluster that receives this node's requests, and therefore its token.
    cluster_id: Option<String>,
    logged_at: Option<Instant>,
    rejected_since: Option<Instant>,
}

/// The reason that no member executed a step.
struct Blocked {
    reason: String,
    retry_after: Duration,
}

impl Joiner {
    /// Returns `None` if the node doesn't join automatically.
    pub(super) fn new(
        settings: &Settings,
        advertise: Advertise,
    ) -> Result<Option<Self>, StartError> {
        let Some(token_file) = settings.automatic_join() else { return Ok(None) };
        Ok(Some(Self {
            client: NodeClient::new(&settings.join, settings.security.tls_ca.as_deref())?,
            urls: settings.join.clone(),
            token_file: token_file.to_owned(),
            advertise,
            cluster_id: None,
            logged_at: None,
            rejected_since: None,
        }))
    }

    fn request(&self, step: JoinStep, node_id: u64, incarnation: &str) -> JoinRequest {
        let Advertise { http, grpc, raft } = self.advertise.clone();
        let incarnation = incarnation.to_owned();
        JoinRequest { step, node_id, incarnation, cluster_id: None, raft, http, grpc }
    }

    async fn send(&mut self, request: &JoinRequest) -> Result<JoinResponse, Blocked> {
        let result = self.send_to_any(request).await;
        let status = result.as_ref().err().and_then(|failed| failed.status);
        let is_rejected = status.is_some_and(|status| status.is_client_error());
        let since = is_rejected.then(|| self.rejected_since.unwrap_or_else(Instant::now));
        self.rejected_since = since;
        let backoff = since.map_or(Duration::ZERO, |since| since.elapsed() / 8);
        let retry_after = backoff.clamp(RETRY_INTERVAL, REJECTED_INTERVAL_MAX);
        result.map_err(|Failed { reason, .. }| Blocked { reason, retry_after })
    }

    /// Returns the node's cluster. If it has none, picks the one that the addresses agree on.
    async fn choose_cluster(&mut self) -> Result<String, String> {
        if let Some(cluster_id) = &self.cluster_id {
            return Ok(cluster_id.clone());
        }
        let survey = Survey::run(&self.client, &self.urls).await;
        self.cluster_id = survey.cluster_id()?;
        self.cluster_id.clone().ok_or_else(|| no_cluster(&survey.failures))
    }

    async fn send_to_any(&mut self, request: &JoinRequest) -> Result<JoinResponse, Failed> {
        self.cluster_id = request.cluster_id.clone().or(self.cluster_id.take());
        let own = self.choose_cluster().await?;
        // The receiver checks the ID too, in case the address leads to more than one node.
        let request = &JoinRequest { cluster_id: Some(own.clone()), ..request.clone() };
        let mut checks: FuturesUnordered<_> = self.urls.iter().map(|url| self.check(url)).collect();
        let (mut unreachable, mut failures, mut mismatch) = (Vec::new(), Vec::new(), None);
        while let Some((url, cluster_id)) = checks.next().await {
            match cluster_id {
                Err(reason) => unreachable.push(format!("{url}: {reason}")),
                Ok(other) if other != own => {
                    mismatch = Some(format!(
                        "the node's data belongs to cluster {own}, but {url} belongs to cluster \
                        {other}; delete the node's data to join that cluster"
                    ));
                }
                Ok(cluster_id) => match self.send_to(url, request).await {
                    Ok(response) => return Ok(response),
                    Err(Failed { status, reason }) => {
                        let is_unavailable = status == Some(StatusCode::SERVICE_UNAVAILABLE);
                        let advice = if is_unavailable { QUORUM_ADVICE } else { "" };
                        let reason = format!("cluster {cluster_id} at {url}: {reason}{advice}");
                        failures.push(Failed { status, reason });
                    }
                },
            }
        }
        let reason = mismatch.unwrap_or_else(|| no_cluster(&unreachable));
        Err(failures.into_iter().next().unwrap_or_else(|| reason.into()))
    }

    async fn check<'u>(&self, url: &'u str) -> (&'u str, Result<String, String>) {
        (url, self.client.cluster_id(url).await)
    }

    async fn send_to(&self, url: &str, request: &JoinRequest) -> Result<JoinResponse, Failed> {
        let token = tokio::task::block_in_place(|| read_token_file(&self.token_file));
        let token = token
            .map_err(|error| format!("--join-token-file {}: {error}", self.token_file.display()))?;
        let body = Body::from(serde_json::to_vec(request).map_err(|error| error.to_string())?);
        let call =
            Call { method: Method::POST, body, timeout: STEP_TIMEOUT, ..Call::get(Some(&token)) };
        let response = self.client.call(&format!("{url}{JOIN_ROUTE}"), call).await?;
        Ok(serde_json::from_slice(&response).map_err(|_| "unexpected response".to_owned())?)
    }

    /// Logs why the node is waiting, without repeating it at every retry.
    fn log_waiting(&mut self, reason: &str) {
        if self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            self.logged_at = Some(Instant::now());
            tracing::warn!("{reason}");
        }
    }
}

fn no_cluster(failures: &[String]) -> String {
    format!(
        "no --join address belongs to a cluster. If the cluster exists, start its nodes. To create a \
        new cluster or restore a backup, run `llm-config-manager bootstrap` ({})",
        failures.join("; ")
    )
}
