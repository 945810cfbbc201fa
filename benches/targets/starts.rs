//! Starts many applications simultaneously on a large namespace, while another client writes.

use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use llm_config_client::v1;
use llm_config_tests::http_with;
use serde::de::IgnoredAny;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use super::{Measure, PROMPTS, RESOLVE};
use crate::api::{Api, drain};
use crate::deployment::Deployment;
use crate::meter::millis;
use crate::process::{cpu_ms, peak_rss_mib, reset_peak_rss, rss_mib};

const GROWTH_MIB_MAX: f64 = 256.0;
const WRITE_MS_MAX: f64 = 1000.0;
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
const START_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy)]
pub enum Protocol {
    Http {
        encoding: &'static str,
    },
    Grpc,
    /// A live config of the Rust SDK, which uses gRPC with gzip and retries.
    Sdk,
}

pub async fn measure(
    deployment: &Deployment,
    protocol: Protocol,
    count: usize,
) -> anyhow::Result<Vec<Measure>> {
    let pid = deployment.pid();
    reset_peak_rss(pid)?;
    let (rss_before, cpu_before) = (rss_mib(pid)?, cpu_ms(&[pid])?);
    let mut starts = Vec::new();
    for _ in 0..count {
        starts.push(prepare(deployment, protocol).await?);
    }
    // The writer has its own thread, so that it doesn't queue behind the applications' tasks.
    let ((stop, stopped), api) = (sync_channel(0), deployment.api.clone());
    let writer = spawn_blocking(move || write_until(&api, &stopped));
    let started_at = Instant::now();
    let tasks: JoinSet<_> =
        starts.into_iter().map(async |start| timeout(START_TIMEOUT, start).await?).collect();
    let errors: Vec<_> = tasks.join_all().await.into_iter().filter_map(Result::err).collect();
    let elapsed = started_at.elapsed();
    drop(stop);
    let (slowest_write, failed_writes) = writer.await?;
    if let Some(error) = errors.first() {
        eprintln!("first failed start: {error:#}");
    }
    Ok(vec![
        ("peak RSS growth, MiB".into(), peak_rss_mib(pid)? - rss_before, Some(GROWTH_MIB_MAX)),
        (format!("failed starts of {count}"), errors.len() as f64, Some(0.0)),
        ("failed writes".into(), failed_writes.into(), Some(0.0)),
        ("slowest write, ms".into(), millis(slowest_write), Some(WRITE_MS_MAX)),
        ("last start, s".into(), elapsed.as_secs_f64(), None),
        ("server CPU, s".into(), (cpu_ms(&[pid])? - cpu_before) / 1e3, None),
    ])
}

/// Connects an application and returns its first read. Connecting in advance keeps the listen queue
/// from spreading out the reads.
async fn prepare(
    deployment: &Deployment,
    protocol: Protocol,
) -> anyhow::Result<BoxFuture<'static, anyhow::Result<()>>> {
    let api = Api::new(&deployment.api.ports, &deployment.api.token);
    Ok(match protocol {
        Protocol::Http { encoding } => {
            api.send("GET /health").await?;
            let headers = [("accept-encoding", encoding)];
            async move { drain(api.open(RESOLVE, &headers).await?).await.map(drop) }.boxed()
        }
        Protocol::Grpc => {
            let request = v1::ResolveRequest { namespace: PROMPTS.into(), ..Default::default() };
            let (mut client, request) = (api.grpc().await?, api.grpc_request(request)?);
            async move { Ok(client.resolve(request).await.map(drop)?) }.boxed()
        }
        Protocol::Sdk => {
            let client = deployment.client(&api.token)?;
            client.who_am_i(v1::WhoAmIRequest {}).await?;
            let live = client.namespace(PROMPTS).live::<IgnoredAny>();
            async move { Ok(live.await.map(drop)?) }.boxed()
        }
    })
}

/// Returns the latency of the slowest write and the number of failed writes.
fn write_until(api: &Api, stopped: &Receiver<()>) -> (Duration, u32) {
    let (path, body) = ("/api/v1/configs/unrelated/key", Some(r#"{"value":1}"#));
    let authorization = format!("authorization: Bearer {}", api.token);
    let (mut slowest, mut failures) = (Duration::ZERO, 0);
    loop {
        let started_at = Instant::now();
        let reply = http_with(api.ports.http, "PUT", path, &[&authorization], body);
        slowest = slowest.max(started_at.elapsed());
        failures += u32::from(reply.is_none_or(|reply| reply.status >= 300));
        if stopped.recv_timeout(WRITE_INTERVAL) != Err(RecvTimeoutError::Timeout) {
            return (slowest, failures);
        }
    }
}
