//! Measures the time from the start of a write until one application has the new value.

use std::time::Duration;

use anyhow::Context as _;
use tokio::process::Command;
use tokio::sync::mpsc::channel;
use tokio::task::JoinSet;

use crate::REPOSITORY;
use crate::application::{Application, Publisher};
use crate::cluster::{Cluster, NODES};
use crate::report::{Measures, median};
use crate::system::{NAMESPACE, System};

const CHANGES: usize = 31;
const PAUSE: Duration = Duration::from_millis(60);

#[derive(Debug, Clone, Copy)]
pub enum Sdk {
    Rust,
    Python,
    Node,
}

pub async fn measure(cluster: &mut Cluster, system: System, sdk: Sdk) -> anyhow::Result<Measures> {
    let mut publisher = Publisher::prepare(cluster, system).await?;
    let follower = (cluster.leader().await? + 1) % NODES;
    let http = cluster.node(follower)?.ports.http.to_string();
    let script = |interpreter: &str, file: &str| {
        let mut command = Command::new(interpreter);
        command.args([&format!("{REPOSITORY}/benches/applications/{file}"), &http, NAMESPACE]);
        command.env("PYTHONPATH", format!("{REPOSITORY}/src/client-python"));
        command
    };
    let application = match (system, sdk) {
        (System::Etcd, _) | (_, Sdk::Rust) => {
            Application::start(system, &cluster.addresses()[follower]).await?
        }
        (_, Sdk::Python) => Application::spawn(&mut script("python3", "live.py")).await?,
        (_, Sdk::Node) => Application::spawn(&mut script("node", "live.mjs")).await?,
    };
    let (sender, mut received) = channel(1);
    let mut running = JoinSet::new();
    running.spawn(application.run(sender));
    let mut times_ms = Vec::new();
    for _ in 0..CHANGES {
        tokio::time::sleep(PAUSE).await;
        times_ms.push(publisher.deliver(&mut received, 1).await?);
    }
    Ok(vec![("p50 ms", median(times_ms).context("no changes were measured")?)])
}
