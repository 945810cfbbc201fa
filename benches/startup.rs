//! Measures how applications load a large namespace that doesn't change.

use std::fs;
use std::time::Instant;

use anyhow::Context as _;

use crate::REPOSITORY;
use crate::application::{Application, PROMPTS};
use crate::cluster::{Cluster, NODES};
use crate::delay::Delay;
use crate::meter::millis;
use crate::process::cpu_ms;
use crate::report::{Measures, median};
use crate::system::{Link, Reads, Remote, System};

const LOADS: u32 = 30;

/// Fills the namespace with text from the guides. Unlike random strings, it compresses like prompts.
pub async fn prepare(cluster: &Cluster) -> anyhow::Result<()> {
    let guides = fs::read_dir(format!("{REPOSITORY}/docs/guides"))?;
    let mut paths = guides.map(|file| Ok(file?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    paths.sort();
    let text = paths.iter().map(fs::read_to_string).collect::<Result<String, _>>()?;
    let (mut text, mut leader) =
        (text.chars().cycle(), cluster.link(cluster.leader().await?).await?);
    for key in 0..PROMPTS.keys {
        let prompt: String = text.by_ref().take(PROMPTS.value_bytes()).collect();
        leader.put(key, serde_json::to_vec(&prompt)?.into()).await?;
    }
    for node in 0..NODES {
        cluster.link(node).await?.get(0, Reads::Linearizable).await?;
    }
    Ok(())
}

/// Reads the whole namespace from a follower, over one connection.
pub async fn resolve(cluster: &Cluster) -> anyhow::Result<Measures> {
    let mut link = cluster.link((cluster.leader().await? + 1) % NODES).await?;
    repeat(cluster, async || link.load(PROMPTS.keys).await).await
}

/// Starts applications one after another. With etcd, each one reads the namespace and watches it.
pub async fn start(cluster: &Cluster, system: System) -> anyhow::Result<Measures> {
    let follower = cluster.addresses().remove((cluster.leader().await? + 1) % NODES);
    start_at(cluster, system, follower).await
}

/// Like [`start`], over a 1 Gbit/s link. On loopback, the size of the download costs almost nothing.
pub async fn start_over_gigabit(cluster: &Cluster, system: System) -> anyhow::Result<Measures> {
    let follower = cluster.addresses().remove((cluster.leader().await? + 1) % NODES);
    let link = Delay::gigabit(follower.address.parse()?).await?;
    start_at(cluster, system, Remote { address: link.address.to_string(), ..follower }).await
}

async fn start_at(cluster: &Cluster, system: System, follower: Remote) -> anyhow::Result<Measures> {
    repeat(cluster, async || {
        if system != System::Etcd {
            return Application::start(system, &follower).await;
        }
        let mut link = Link::open(system, &follower).await?;
        link.load(PROMPTS.keys).await?;
        Application::watch(link).await
    })
    .await
}

async fn repeat<T>(
    cluster: &Cluster,
    mut load: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<Measures> {
    load().await?;
    let (cpu_before, mut times_ms, mut loaded) = (cpu_ms(&cluster.pids())?, Vec::new(), Vec::new());
    for _ in 0..LOADS {
        let started_at = Instant::now();
        loaded.push(load().await?);
        times_ms.push(millis(started_at.elapsed()));
    }
    Ok(vec![
        ("p50 ms", median(times_ms).context("no loads were measured")?),
        ("CPU ms/op", (cpu_ms(&cluster.pids())? - cpu_before) / f64::from(LOADS)),
    ])
}
