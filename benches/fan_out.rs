//! Measures the cost of delivering a small update in a large namespace to many plain watches.

use std::time::Duration;

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc::channel;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::application::{Application, Publisher};
use crate::cluster::Cluster;
use crate::process::{cpu_ms, sent_bytes};
use crate::report::{Measures, median};
use crate::system::{Link, System};

const APPLICATIONS: usize = 1000;
const CHANGES: u32 = 30;
const PACE: Duration = Duration::from_millis(300);
const STARTUP_CONCURRENCY: usize = 16;

pub async fn measure(cluster: &Cluster, system: System) -> anyhow::Result<Measures> {
    let (nodes, pids) = (cluster.addresses(), cluster.pids());
    let mut publisher = Publisher::prepare(cluster, system).await?;
    let (sender, mut received) = channel(APPLICATIONS);
    let mut applications = JoinSet::new();
    let mut started = stream::iter(nodes.iter().cycle().take(APPLICATIONS))
        .map(async |node| Application::watch(Link::open(system, node).await?).await)
        .buffer_unordered(STARTUP_CONCURRENCY);
    while let Some(application) = started.try_next().await? {
        applications.spawn(application.run(sender.clone()));
    }
    drop(sender);
    // The first change is a warmup.
    publisher.deliver(&mut received, APPLICATIONS).await?;

    let (cpu_before, sent_before, started_at) = (cpu_ms(&pids)?, sent_bytes()?, Instant::now());
    let mut last_ms = Vec::new();
    for change in 1..=CHANGES {
        last_ms.push(publisher.deliver(&mut received, APPLICATIONS).await?);
        sleep_until(started_at + PACE * change).await;
    }
    Ok(vec![
        ("last client p50 ms", median(last_ms).context("no changes were measured")?),
        ("CPU ms/change", (cpu_ms(&pids)? - cpu_before) / f64::from(CHANGES)),
        ("sent kB/change", (sent_bytes()? - sent_before) / f64::from(CHANGES) / 1e3),
    ])
}
