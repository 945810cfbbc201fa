//! The `bootstrap` command, which creates a cluster from nodes that are waiting to join one.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use axum::body::Body;
use clap::Args;
use futures::future::try_join_all;
use http::{Method, StatusCode};
use llm_config_domain::limits::TARGET_VOTERS_MAX;
use llm_config_replica::StartError;
use llm_config_service::auth::access::read_token_file;
use llm_config_service::settings;
use tokio::io::AsyncReadExt as _;

use crate::logging::say;
use crate::node::{BOOTSTRAP_CONTENT_TYPE, BOOTSTRAP_ROUTE, RestoredBackup};
use crate::node_client::{Call, Failed, NodeClient};
use crate::offline::restore_warnings;
use crate::survey::Survey;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);
/// Uploading and restoring a large backup takes much longer than waiting for the nodes.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const CHUNK_BYTES: usize = 256 << 10;

/// Arguments for the `bootstrap` command.
#[derive(Debug, Args)]
pub struct Bootstrap {
    /// HTTP addresses of the new cluster's nodes. All of them must be running with empty data
    /// directories
    #[arg(long, env = "LLM_CONFIG_JOIN", hide_env_values = true, value_name = "URL[,URL…]")]
    join: String,
    /// Restore this backup instead of creating an empty cluster
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Target size of the new cluster. Additional nodes become standbys [default: no target]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(TARGET_VOTERS_MAX)))]
    voters: Option<u32>,
    /// File containing the nodes' bootstrap token. Not needed if authentication is disabled
    #[arg(
        long,
        env = "LLM_CONFIG_BOOTSTRAP_TOKEN_FILE",
        hide_env_values = true,
        value_name = "FILE"
    )]
    bootstrap_token_file: Option<PathBuf>,
    /// CA bundle (PEM) for verifying the --join addresses. If set, addresses without a scheme use HTTPS
    /// [default: system CA certificates]
    #[arg(long, env = "LLM_CONFIG_TLS_CA", hide_env_values = true, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Maximum time to wait for the nodes
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = timeout)]
    timeout: Duration,
}

fn timeout(text: &str) -> Result<Duration, String> {
    settings::duration(text, Duration::from_secs(1), Duration::from_secs(366 * 24 * 3600))
}

/// Creates a cluster unless one of the nodes already has one, and returns the command's output.
pub async fn bootstrap(command: &Bootstrap) -> Result<String, StartError> {
    let urls = settings::join(&command.join, command.tls_ca.is_some())
        .map_err(|reason| usage("--join", &reason))?;
    let token = command.bootstrap_token_file.as_deref().map(|file| {
        let option = format!("--bootstrap-token-file {}", file.display());
        read_token_file(file).map_err(|reason| usage(&option, &reason))
    });
    let token = token.transpose()?;
    let body = match &command.from {
        Some(file) => stream(file).await?,
        None => Body::empty(),
    };
    let client = NodeClient::new(&urls, command.tls_ca.as_deref())?;
    let nodes = Nodes { client, urls, token };
    let restore = command.from.is_some();
    let existing = poll(command.timeout, async || nodes.existing_cluster(restore).await).await?;
    if let Some(cluster_id) = existing {
        return Ok(format!("cluster {cluster_id} already exists\n"));
    }
    nodes.check_join_lists(restore, command.timeout).await?;
    let first = &nodes.urls[0];
    // Keep load balancers from sending writes that only one disk would store.
    let voters_min = nodes.urls.len().min(2);
    let size = command
        .voters
        .map_or(format!("voters_min={voters_min}"), |voters| format!("voters={voters}"));
    let url = format!("{first}{BOOTSTRAP_ROUTE}?{size}&restore={restore}");
    let call = Call {
        method: Method::POST,
        token: nodes.token.as_deref(),
        content_type: BOOTSTRAP_CONTENT_TYPE,
        body,
        timeout: if restore { RESTORE_TIMEOUT } else { command.timeout },
    };
    let result = nodes.client.call(&url, call).await;
    let response = result
        .map_err(|Failed { reason, .. }| StartError::Runtime(format!("{first}: {reason}")))?;
    let started = async || Ok(nodes.client.cluster_id(first).await);
    let cluster_id = poll(command.timeout, started).await?;
    let restored = serde_json::from_slice(&response).map_or(String::new(), |backup| {
        let RestoredBackup { revision, dropped_target, missing_master_keys } = backup;
        let mut warnings = restore_warnings(dropped_target);
        if !missing_master_keys.is_empty() {
            warnings += &format!(
                "warning: the backup's secrets need master key {}, which {first} doesn't have; add \
                 it to --master-key-file on every node, below the current key\n",
                missing_master_keys.join(", ")
            );
        }
        format!("restored the backup of revision {revision}\n{warnings}")
    });
    Ok(format!("created cluster {cluster_id}; the other nodes join it automatically\n{restored}"))
}

struct Nodes {
    client: NodeClient,
    urls: Vec<String>,
    token: Option<String>,
}

/// The outcome of a check: a result, a reason to keep waiting, or a fatal error.
type Check<T> = Result<Result<T, String>, StartError>;

impl Nodes {
    /// Returns the cluster that any node belongs to, or `None` if every node is empty. A node that
    /// doesn't respond may have the only copy of the data, so the command must wait for it.
    async fn existing_cluster(&self, restore: bool) -> Check<Option<String>> {
        let survey = Survey::run(&self.client, &self.urls).await;
        if let Some(cluster_id) = survey.cluster_id().map_err(StartError::Runtime)? {
            if restore {
                let urls = Vec::from_iter(survey.reports.iter().map(|node| &*node.url)).join(", ");
                return Err(StartError::Runtime(format!(
                    "nothing was restored, because cluster {cluster_id} has data at {urls}; if \
                     an earlier restore created that cluster, no action is needed. Otherwise, pass \
                     only empty nodes to --join. That data may be newer than the backup, so save \
                     it with `llm-config-manager recover` before you delete it"
                )));
            }
            return Ok(Ok(Some(cluster_id)));
        }
        for url in &self.urls {
            let call = Call::get(self.token.as_deref());
            match self.client.call(&format!("{url}{BOOTSTRAP_ROUTE}"), call).await {
                Ok(_) => {}
                Err(Failed { status: Some(StatusCode::UNAUTHORIZED), reason }) => {
                    return Err(usage(url, &reason));
                }
                Err(Failed { status: Some(status), .. }) if status != StatusCode::CONFLICT => {
                    return Ok(Err(format!(
                        "{url}, which either has no --join-token-file or has started to join another \
                        cluster. If that cluster is gone, delete the node's data directory"
                    )));
                }
                Err(Failed { reason, .. }) => return Ok(Err(format!("{url}: {reason}"))),
            }
        }
        Ok(Ok(None))
    }

    /// Fails if any node finds a cluster at its own `--join` addresses.
    async fn check_join_lists(&self, restore: bool, timeout: Duration) -> Result<(), StartError> {
        let checks = self.urls.iter().map(|url| async move {
            let call = Call { timeout, ..Call::get(self.token.as_deref()) };
            let route = format!("{url}{BOOTSTRAP_ROUTE}?restore={restore}");
            let result = self.client.call(&route, call).await;
            result.map_err(|Failed { reason, .. }| StartError::Runtime(format!("{url}: {reason}")))
        });
        try_join_all(checks).await.map(drop)
    }
}

async fn poll<T>(timeout: Duration, check: impl AsyncFn() -> Check<T>) -> Result<T, StartError> {
    let started_at = Instant::now();
    let mut remind_at = started_at + REMINDER_INTERVAL / 4;
    loop {
        let reason = match check().await? {
            Ok(value) => return Ok(value),
            Err(reason) => reason,
        };
        if started_at.elapsed() >= timeout {
            return Err(StartError::Runtime(format!("timed out waiting for {reason}")));
        }
        if Instant::now() >= remind_at {
            remind_at = Instant::now() + REMINDER_INTERVAL;
            say(&format!("waiting for {reason}"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn stream(path: &Path) -> Result<Body, StartError> {
    let file = tokio::fs::File::open(path).await;
    let file = file.map_err(|e| usage(&format!("--from {}", path.display()), &e.to_string()))?;
    Ok(Body::from_stream(futures::stream::try_unfold(file, |mut file| async move {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let bytes = file.read_buf(&mut chunk).await?;
        Ok::<_, std::io::Error>((bytes > 0).then_some((chunk, file)))
    })))
}

fn usage(subject: &str, reason: &str) -> StartError {
    StartError::Usage(format!("{subject}: {reason}"))
}
