//! The workloads in the comparison, and the measures that each one reports.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::Options;
use super::table::THROUGHPUT;
use crate::cluster::{Cluster, ClusterArgs, NODES};
use crate::drive::{self, Load, Outcome, Scale};
use crate::failover::{self, Failure};
use crate::meter::millis;
use crate::propagation::{self, Sdk};
use crate::report::{Measures, median};
use crate::rows::{self, CAPACITY, GET, LOADS, PUT, PUT_ALL, TAIL};
use crate::system::{Link, Reads, System, Target};
use crate::{fan_out, idle_watchers, process, startup};

const STORE_VALUE_BYTES: u32 = 1024;
/// Time allowed for all nodes to finish their work before memory usage is read.
const SETTLE: Duration = Duration::from_secs(3);
/// The number of short measurements per cluster. The systems alternate, so that both see the same
/// changes in the machine's speed.
const TURNS: usize = 5;

/// The headline write rows, which run in an old store like the ones that users have.
const OLD_STORE_ROWS: [&str; 7] = [
    "put-1-leader",
    "put-1-followers",
    "put-64-all-old",
    "put-followers-2ms",
    "put-followers-50ms",
    CAPACITY,
    TAIL,
];

const STEADY_PUT: Load = Load { rate: Some(200), ..PUT };
const FOLLOWER_PUT: Load = Load { target: Target::Followers, ..STEADY_PUT };
const FOLLOWER_GET: Load = Load { target: Target::Followers, rate: Some(200), ..GET };

#[derive(Debug, Clone, Copy)]
pub enum Workload {
    Load(Load),
    /// A load with tokens and TLS.
    Secure(Load),
    /// A load over HTTP, with a token.
    Http(Load),
    /// A load with this many milliseconds of round-trip time between nodes.
    Distant(Load, u64),
    Resolve,
    Start,
    GigabitStart,
    Propagation(Sdk),
    FanOut,
    IdleWatchers,
    Failover(Failure),
    EmptyStore,
    FullStore,
}

impl Workload {
    pub fn all() -> impl Iterator<Item = (&'static str, Self)> {
        LOADS.into_iter().map(|(name, load)| (name, Self::Load(load))).chain([
            ("put-64-all-old", Self::Load(PUT_ALL)),
            ("put-64-all-tls", Self::Secure(PUT_ALL)),
            ("get-64-http-token", Self::Http(Load { reads: Reads::Cached, ..GET })),
            ("put-leader-2ms", Self::Distant(STEADY_PUT, 2)),
            ("put-followers-2ms", Self::Distant(FOLLOWER_PUT, 2)),
            ("get-followers-2ms", Self::Distant(FOLLOWER_GET, 2)),
            ("put-leader-50ms", Self::Distant(STEADY_PUT, 50)),
            ("put-followers-50ms", Self::Distant(FOLLOWER_PUT, 50)),
            ("get-followers-50ms", Self::Distant(FOLLOWER_GET, 50)),
            ("resolve", Self::Resolve),
            ("application-start", Self::Start),
            ("application-start-1gbit", Self::GigabitStart),
            ("propagation-rust", Self::Propagation(Sdk::Rust)),
            ("propagation-python", Self::Propagation(Sdk::Python)),
            ("propagation-node", Self::Propagation(Sdk::Node)),
            ("fan-out", Self::FanOut),
            ("idle-watchers", Self::IdleWatchers),
            ("leader-kill", Self::Failover(Failure::Kill)),
            ("leader-silent", Self::Failover(Failure::Silence)),
            ("empty-store", Self::EmptyStore),
            ("full-store", Self::FullStore),
        ])
    }

    fn load(self) -> Option<Load> {
        match self {
            Self::Load(load) | Self::Secure(load) | Self::Http(load) | Self::Distant(load, _) => {
                Some(load)
            }
            _ => None,
        }
    }

    /// Returns the number of measurements per cluster.
    pub fn turns(self, name: &str) -> usize {
        let is_short = self.load().is_some()
            || matches!(self, Self::Resolve | Self::Start | Self::GigabitStart);
        if is_short && ![TAIL, CAPACITY].contains(&name) { TURNS } else { 1 }
    }

    /// Starts a cluster, writes the initial data and warms up.
    pub async fn prepare(
        self,
        name: &str,
        system: System,
        args: &ClusterArgs,
        options: &Options,
    ) -> anyhow::Result<Cluster> {
        let cluster = match self {
            Self::Secure(_) => Cluster::start_secure(system, args, true).await?,
            Self::Http(_) => Cluster::start_secure(system, args, false).await?,
            Self::Distant(_, ms) => {
                Cluster::start_distant(system, args, Duration::from_millis(ms)).await?
            }
            _ => Cluster::start(system, args).await?,
        };
        if let Some(load) = self.load() {
            let scale = rows::scale(name, options.scale);
            drive::preload(system, &cluster.addresses(), scale).await?;
            if OLD_STORE_ROWS.contains(&name) {
                let leader = &cluster.addresses()[cluster.leader().await?];
                drive::age(system, leader, scale, options.old_store_writes).await?;
            }
            if scale.warmup > 0 {
                self.run(&cluster, system, load, Scale { seconds: scale.warmup, ..scale }).await?;
            }
        } else if matches!(self, Self::Resolve | Self::Start | Self::GigabitStart) {
            startup::prepare(&cluster).await?;
        }
        Ok(cluster)
    }

    async fn run(
        self,
        cluster: &Cluster,
        system: System,
        load: Load,
        scale: Scale,
    ) -> anyhow::Result<Measures> {
        let system = if matches!(self, Self::Http(_)) { system.over_http() } else { system };
        let (nodes, scale) = (cluster.addresses_for(system), Scale { warmup: 0, ..scale });
        measures(load, &drive::run(system, &nodes, load, scale, &cluster.pids()).await?)
    }

    pub async fn measure(
        self,
        name: &str,
        cluster: &mut Cluster,
        system: System,
        options: &Options,
    ) -> anyhow::Result<Measures> {
        match self {
            Self::Load(load) | Self::Secure(load) | Self::Http(load) | Self::Distant(load, _) => {
                self.run(cluster, system, load, rows::scale(name, options.scale)).await
            }
            Self::Resolve => startup::resolve(cluster).await,
            Self::Start => startup::start(cluster, system).await,
            Self::GigabitStart => startup::start_over_gigabit(cluster, system).await,
            Self::Propagation(sdk) => propagation::measure(cluster, system, sdk).await,
            Self::FanOut => fan_out::measure(cluster, system).await,
            Self::IdleWatchers => idle_watchers::measure(cluster, options.idle_watchers).await,
            Self::Failover(failure) => {
                let outage = median(failover::outages_ms(cluster, failure).await?);
                Ok(vec![("ms without writes", outage.context("no trials were run")?)])
            }
            Self::EmptyStore => memory(cluster).await,
            Self::FullStore => full_store(cluster, system, options).await,
        }
    }
}

fn measures(load: Load, outcome: &Outcome) -> anyhow::Result<Measures> {
    ensure!(outcome.failures() == 0 && outcome.operations > 0, "requests failed: {outcome:?}");
    let measures = [
        (THROUGHPUT, load.rate.is_none().then_some(outcome.ops_per_second)),
        ("p50 ms", outcome.latency.p50_ms),
        ("p99 ms", outcome.latency.p99_ms),
        ("CPU µs/op", outcome.server_cpu_us_per_op),
        ("last watcher p99 ms", outcome.last_watcher.p99_ms),
    ];
    Ok(measures.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
}

async fn memory(cluster: &Cluster) -> anyhow::Result<Measures> {
    tokio::time::sleep(SETTLE).await;
    let average = |mib: fn(i32) -> anyhow::Result<f64>| {
        anyhow::Ok(cluster.pids().into_iter().map(mib).sum::<anyhow::Result<f64>>()? / NODES as f64)
    };
    Ok(vec![
        ("RSS MiB/node", average(process::rss_mib)?),
        ("anonymous MiB/node", average(process::anonymous_mib)?),
    ])
}

/// Loads a large data set. Then measures memory usage, writes to a full change log, the time for a
/// restarted node to serve a linearizable read, and the time for a replacement node to catch up.
async fn full_store(
    cluster: &mut Cluster,
    system: System,
    options: &Options,
) -> anyhow::Result<Measures> {
    let scale = Scale { keys: options.store_keys, value_bytes: STORE_VALUE_BYTES, ..options.scale };
    let nodes = cluster.addresses();
    drive::preload(system, &nodes, scale).await?;
    let memory = memory(cluster).await?;
    let puts = drive::run(system, &nodes, PUT_ALL, scale, &cluster.pids()).await?;
    let mut measures = measures(PUT_ALL, &puts)?;
    // This key is written last, so a node that has it has caught up.
    let (leader, last) = (cluster.leader().await?, scale.keys);
    cluster.link(leader).await?.put(last, "0".into()).await?;
    let follower = (leader + 1) % NODES;
    cluster.stop(follower)?;
    let started_at = Instant::now();
    cluster.spawn(follower)?;
    let get = async |mut link: Link| link.get(last, Reads::Linearizable).await;
    cluster.retry(follower, get).await?;
    let restart = millis(started_at.elapsed());
    let catch_up = millis(cluster.replace(follower, last).await?.elapsed());
    measures.extend(memory);
    measures.extend([("restart ms", restart), ("catch-up ms", catch_up)]);
    Ok(measures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_failed_request_fails_the_workload() {
        let clean = || Outcome { operations: 1000, ops_per_second: 500.0, ..Outcome::default() };
        assert_eq!(measures(PUT_ALL, &clean()).unwrap(), [(THROUGHPUT, 500.0)]);
        for failed in [
            Outcome { errors: 1, ..clean() },
            Outcome { unanswered: 1, ..clean() },
            Outcome { undelivered: 1, ..clean() },
            Outcome::default(),
        ] {
            assert!(measures(PUT_ALL, &failed).is_err(), "{failed:?}");
        }
    }
}
