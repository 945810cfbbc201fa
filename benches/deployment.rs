//! Runs nodes with authentication and a master key, for benchmarks that use the whole API.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use llm_config_client::Client;
use llm_config_tests::{Cluster, Node, write_master_key};
use rand::distr::{Alphanumeric, SampleString as _};
use serde_json::{Value, json};

use crate::api::Api;
use crate::cluster::ClusterArgs;
use crate::security::write_token;

pub const SET_SECRET: &str = r#"PUT /api/v1/configs/app-$N/api-key {"value":"s-$N","secret":true}"#;
pub const ROTATE: &str = r#"POST /api/v1/admin/keys/rotate {"target":"data"}"#;
pub const KEY_STATUS: &str = "GET /api/v1/admin/keys/status";

const LOAD_CONCURRENCY: usize = 32;
const POLL: Duration = Duration::from_millis(20);
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Debug)]
pub struct Deployment {
    pub servers: Cluster,
    /// An administrator's client for the first node.
    pub api: Api,
}

impl Deployment {
    pub async fn start(nodes: u64, cluster_args: &ClusterArgs) -> anyhow::Result<Self> {
        let mut servers = Cluster::new_in(nodes, cluster_args.create_data_dir()?);
        let [token_file, key_file] = ["token", "key"].map(|name| servers.dir.path().join(name));
        let token = write_token(&token_file)?;
        write_master_key(&key_file, 1);
        for node in &mut servers.nodes {
            (node.auth, node.binary) = (true, Some(cluster_args.server()?));
            node.extra_args = vec![
                format!("--bootstrap-token-file={}", token_file.display()),
                format!("--master-key-file={}", key_file.display()),
                // One token and one address stand in for many clients.
                "--rate-limit=0".into(),
                "--rate-limit-address=0".into(),
            ];
        }
        servers.serve();
        let api = Api::new(&servers.nodes[0].ports, &token);
        poll("the cluster accepts secrets", async || {
            api.send(&SET_SECRET.replace("$N", "0")).await.map(|_| true)
        })
        .await?;
        Ok(Self { servers, api })
    }

    pub fn node(&mut self) -> &mut Node {
        &mut self.servers.nodes[0]
    }

    pub fn pid(&self) -> i32 {
        self.servers.nodes[0].pid().cast_signed()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.servers.dir.path().join(name)
    }

    /// Creates an SDK client with its own connection.
    pub fn client(&self, token: &str) -> anyhow::Result<Client> {
        Ok(Client::builder().endpoint(self.api.ports.grpc.to_string()).token(token).build()?)
    }

    /// Sends a request `count` times, with `$N` replaced by 0, 1, 2 and so on.
    pub async fn repeat(&self, count: usize, request: &str) -> anyhow::Result<Vec<Value>> {
        let send = async |n: usize| self.api.json(&request.replace("$N", &n.to_string())).await;
        stream::iter(0..count).map(send).buffered(LOAD_CONCURRENCY).try_collect().await
    }

    /// Writes random strings to the keys `key-0`, `key-1` and so on.
    pub async fn fill(&self, namespace: &str, keys: usize, bytes: usize) -> anyhow::Result<()> {
        let set = |n| {
            let (key, value) = (format!("key-{n}"), text(bytes));
            json!({"op": "set", "namespace": namespace, "key": key, "value": value})
        };
        let body = json!({"success": (0..keys).map(set).collect::<Value>()});
        self.api.send(&format!("POST /api/v1/txn {body}")).await.map(drop)
    }

    /// Returns the sum of all series of a metric.
    pub fn metric(&self, name: &str) -> anyhow::Result<f64> {
        let page = self.servers.nodes[0].metrics().context("failed to read the metrics")?;
        let series = page.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
        let values = series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        values.reduce(|sum, value| sum + value).with_context(|| format!("{name} is missing"))
    }

    /// Waits until RocksDB has no flush or compaction in progress.
    pub async fn settle(&self) -> anyhow::Result<()> {
        poll("compactions finish", async || {
            let flushes = self.metric("rocksdb_running_flushes")?;
            Ok(flushes + self.metric("rocksdb_running_compactions")? == 0.0)
        })
        .await
    }
}

pub async fn wait_for_rotation(api: &Api) -> anyhow::Result<()> {
    poll("the rotation finishes", async || Ok(api.json(KEY_STATUS).await?["rotating"] == false))
        .await
}

/// Polls until `condition` is true. An error is reported only if it persists until the timeout.
pub async fn poll(
    description: &str,
    condition: impl AsyncFn() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let started_at = std::time::Instant::now();
    loop {
        let result = condition().await;
        if started_at.elapsed() > WAIT_TIMEOUT || matches!(result, Ok(true)) {
            let timed_out = format!("timed out waiting until {description}");
            ensure!(result.context(timed_out.clone())?, timed_out);
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
}

pub fn text(bytes: usize) -> String {
    Alphanumeric.sample_string(&mut rand::rng(), bytes)
}
