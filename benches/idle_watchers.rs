//! Measures the cost of a put while many applications watch other namespaces.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::cluster::{Cluster, NODES};
use crate::meter::{cpu_percent, millis};
use crate::process::cpu_ms;
use crate::report::{Measures, median};
use crate::values::random;

/// The interval at which nodes send bookmarks. Idle CPU usage repeats with this period.
pub const BOOKMARK_INTERVAL: Duration = Duration::from_millis(4500);
/// Slots with one put alternate with idle slots. etcd commits its backend once per slot.
const SLOT: Duration = Duration::from_millis(100);
const PUTS: usize = 34;
/// The number of final slots that span one bookmark interval.
const STEADY_SLOTS: usize = 45;
const NAMESPACES: usize = 100;
const VALUE_BYTES: usize = 256;
const OPEN_CONCURRENCY: usize = 64;

pub async fn measure(cluster: &Cluster, count: usize) -> anyhow::Result<Measures> {
    let open =
        async |n| cluster.link(n % NODES).await?.watch(&format!("app-{}", n % NAMESPACES)).await;
    let mut opened = stream::iter(0..count).map(open).buffer_unordered(OPEN_CONCURRENCY);
    let mut watchers = JoinSet::new();
    while let Some(watch) = opened.try_next().await? {
        watchers.spawn(watch.try_for_each(async |_| Ok(())));
    }
    let (pids, mut link) = (cluster.pids(), cluster.link(cluster.leader().await?).await?);
    let (mut slots_ms, mut deadline) = (Vec::new(), Instant::now());
    for slot in 0..2 * PUTS {
        let before = cpu_ms(&pids)?;
        if slot % 2 == 0 {
            link.put(0, random(&mut rand::rng(), VALUE_BYTES)).await?;
        }
        deadline += SLOT;
        sleep_until(deadline).await;
        slots_ms.push(cpu_ms(&pids)? - before);
    }
    let idle_percent = cpu_percent(&pids, BOOKMARK_INTERVAL).await?;
    let closed = watchers.try_join_next();
    ensure!(closed.is_none(), "a watch closed during the measurement: {closed:?}");

    // Bookmarks cost more than the puts, so the difference of two totals would be mostly noise.
    let put_ms = median(slots_ms.chunks(2).map(|pair| pair[0] - pair[1]).collect());
    let steady_ms: f64 = slots_ms.iter().rev().take(STEADY_SLOTS).sum();
    Ok(vec![
        ("CPU ms/put", put_ms.context("no puts were measured")?),
        ("idle CPU %", idle_percent),
        ("CPU % at 5 puts/s", steady_ms / millis(BOOKMARK_INTERVAL) * 100.0),
    ])
}
