//! Measures the cost of client reports by comparing a node that receives them with an idle node.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use hyper::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::cluster::{Cluster, ClusterArgs, NODES};
use crate::drive::positive;
use crate::process::{cpu_us, rss_bytes};
use crate::system::System;
use crate::system::http::Link;

const DURATION: Duration = Duration::from_secs(60);
/// The server aligns report intervals to multiples of this tick, so that reports arrive in batches.
const TICK: Duration = Duration::from_millis(500);
/// Simulated timer and network jitter.
const JITTER: Duration = Duration::from_millis(5);
const NAMESPACES: usize = 100;

#[derive(Debug, Args)]
pub struct Options {
    #[command(flatten)]
    cluster_args: ClusterArgs,
    /// Number of clients, each with its own connection
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = positive)]
    clients: usize,
}

/// Sends a report and returns the interval until the next one.
async fn report(link: &Link, client: usize) -> anyhow::Result<Duration> {
    let path =
        format!("/api/v1/clients/team-{},shared/{client:016x}?env=production", client % NAMESPACES);
    let name = format!("gateway/gateway-7f9c5d8b6-{client}");
    let body =
        json!({"name": name, "sdk": "python 0.2.0", "cluster": "c".repeat(32), "revision": 1});
    let response: Value =
        serde_json::from_slice(&link.send(Method::PUT, &path, body.to_string().into()).await?)?;
    Ok(Duration::from_millis(
        response["interval_ms"].as_u64().context("response is missing interval_ms")?,
    ))
}

async fn report_loop(link: Link, client: usize, mut pause: Duration) -> anyhow::Result<()> {
    loop {
        tokio::time::sleep(pause + JITTER.mul_f64(rand::random())).await;
        pause = report(&link, client).await?;
    }
}

pub async fn run(options: &Options) -> anyhow::Result<String> {
    let cluster = Cluster::start(System::LlmConfigHttp, &options.cluster_args).await?;
    let leader = cluster.leader().await?;
    let [busy, idle] = [1, 2].map(|after| (leader + after) % NODES);
    let (addresses, pids) = (cluster.addresses(), cluster.pids());
    let links: Vec<_> = (0..options.clients).map(|_| Link::new(&addresses[busy])).collect();
    for (client, link) in links.iter().enumerate() {
        report(link, client).await?;
    }
    // Start each client at a random point in its interval, as if the clients had started
    // independently.
    let (mut clients, mut interval) = (JoinSet::new(), DURATION);
    for (client, link) in links.into_iter().enumerate() {
        interval = report(&link, client).await?;
        let ticks = u32::try_from(interval.as_millis() / TICK.as_millis())?;
        clients.spawn(report_loop(link, client, interval - TICK * rand::random_range(0..ticks)));
    }
    let extra_cpu_us = || {
        anyhow::Ok(cpu_us(&[pids[busy]])?.unwrap_or(0.0) - cpu_us(&[pids[idle]])?.unwrap_or(0.0))
    };
    let (before, started_at) = (extra_cpu_us()?, Instant::now());
    if let Ok(Some(result)) = tokio::time::timeout(DURATION, clients.join_next()).await {
        result??;
    }
    let percent = (extra_cpu_us()? - before) / started_at.elapsed().as_secs_f64() / 1e4;
    let [with, without] = [busy, idle].map(|node| rss_bytes(&[pids[node]]));
    let extra_mib = with?.unwrap_or(0).saturating_sub(without?.unwrap_or(0)) >> 20;
    let list_started = Instant::now();
    let list =
        Link::new(&addresses[idle]).send(Method::GET, "/api/v1/clients", Bytes::new()).await?;
    let list_ms = list_started.elapsed().as_millis();
    let listed = serde_json::from_slice::<Value>(&list)?["items"].as_array().map_or(0, Vec::len);
    Ok(format!(
        "report interval {interval:.0?}; overhead compared to an idle node: {percent:.2}% of a core, \
         {extra_mib} MiB; listed {listed} clients in {list_ms} ms"
    ))
}
