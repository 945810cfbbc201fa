//! One number of a large namespace changes, and every application that follows it has to hear of it.

use std::io::Write as _;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use llm_config_client::{Client, Config};
use serde::Deserialize;
use tokio::sync::mpsc::{Sender, channel};
use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::drive::{Scale, preload};
use crate::process::{cpu_us, sent_bytes};
use crate::system::{Link, NAMESPACE, System};
use crate::values::{NUMBERED_BYTES_MIN, number_in, numbered};

const APPLICATIONS: usize = 1000;
/// 2 MB of prompts.
const PROMPTS: Scale = Scale { value_bytes: 5000, keys: 400, seconds: 0, warmup: 0, seed: 0 };
/// They last as long as the pause between two regular reports, so the idle time has as many of those.
const CHANGES: u64 = 50;
/// Longer than a change takes, so that the changes last as long as the idle time that is subtracted.
const PACE: Duration = Duration::from_millis(600);
const PATIENCE: Duration = Duration::from_secs(60);
const STARTING: usize = 16;
/// About the size of an event with a number.
const EVENT: [u8; 100] = [0; 100];
const BARE_ROUNDS: usize = 15;

/// The values that an application reads.
#[derive(Debug, Deserialize)]
struct Settings {
    #[serde(rename = "key-0")]
    number: Box<serde_json::value::RawValue>,
}

/// The cost of one change.
#[derive(Debug)]
pub struct Cost {
    /// Until the last application has it.
    pub last_ms: Vec<f64>,
    pub server_cpu_ms: f64,
    /// Over the loopback, the messages between the nodes included.
    pub sent_kb: f64,
}

pub async fn measure(cluster: &Cluster, system: System) -> anyhow::Result<Cost> {
    let nodes = cluster.addresses();
    preload(system, &nodes, PROMPTS).await?;
    let mut link = cluster.link(cluster.leader().await?).await?;
    link.put(0, numbered(&mut rand::rng(), NUMBERED_BYTES_MIN, 0)).await?;
    let (tell, mut told) = channel(APPLICATIONS);
    let mut applications = JoinSet::new();
    let mut started = stream::iter(nodes.iter().cycle().take(APPLICATIONS))
        .map(|node| Application::start(system, node))
        .buffer_unordered(STARTING);
    while let Some(application) = started.try_next().await? {
        applications.spawn(application.follow(tell.clone()));
    }
    drop(tell);

    let spent = || anyhow::Ok([cpu_us(&cluster.pids())?.context("no server runs")?, sent_bytes()?]);
    let before = spent()?;
    tokio::time::sleep(PACE * u32::try_from(CHANGES)?).await;
    let idle = spent()?;
    let mut last_ms = Vec::new();
    for number in 1..=CHANGES {
        let begun = Instant::now();
        link.put(0, numbered(&mut rand::rng(), NUMBERED_BYTES_MIN, number)).await?;
        let mut missing = APPLICATIONS;
        while missing > 0 {
            let news = tokio::time::timeout(PATIENCE, told.recv()).await;
            let news = news.context("an application does not hear of a change")?;
            missing -= usize::from(news.context("an application has ended")? == number);
        }
        last_ms.push(begun.elapsed().as_secs_f64() * 1e3);
        tokio::time::sleep_until((begun + PACE).into()).await;
    }
    let after = spent()?;
    let [cpu_us, bytes] = [0, 1].map(|at| (after[at] - idle[at]) - (idle[at] - before[at]));
    #[allow(clippy::cast_precision_loss, reason = "a small constant")]
    let changes = CHANGES as f64;
    Ok(Cost { last_ms, server_cpu_ms: cpu_us / changes / 1e3, sent_kb: bytes / changes / 1e3 })
}

/// The times that this machine takes to write an event to a socket for each application. No server can take less.
pub async fn bare_writes_ms() -> anyhow::Result<Vec<f64>> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut connections = Vec::with_capacity(APPLICATIONS);
    for _ in 0..APPLICATIONS {
        let writer = TcpStream::connect(listener.local_addr()?)?;
        writer.set_nodelay(true)?;
        connections.push((writer, listener.accept()?));
    }
    let mut times = Vec::with_capacity(BARE_ROUNDS);
    for _ in 0..BARE_ROUNDS {
        tokio::time::sleep(PACE).await;
        let begun = Instant::now();
        // Nobody reads: the buffers hold all rounds.
        for (writer, _) in &mut connections {
            writer.write_all(&EVENT)?;
        }
        times.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    Ok(times)
}

enum Application {
    Live(Box<Config<Settings>>),
    Watch(Box<Link>),
}

impl Application {
    async fn start(system: System, node: &str) -> anyhow::Result<Self> {
        if system == System::Etcd {
            return Ok(Self::Watch(Box::new(Link::open(system, node).await?)));
        }
        let client = Client::builder().endpoint(node).follow_members(false).build()?;
        Ok(Self::Live(Box::new(client.namespace(NAMESPACE).live().await?)))
    }

    /// Tells the numbers that it gets.
    async fn follow(self, tell: Sender<u64>) -> anyhow::Result<()> {
        match self {
            Self::Live(mut config) => loop {
                config.changed().await?;
                let number = number_in(config.get().number.get().as_bytes());
                tell.send(number.context("no number")?).await?;
            },
            Self::Watch(mut link) => {
                let mut watch = link.watch().await?;
                while let Some(numbers) = watch.try_next().await? {
                    for number in numbers {
                        tell.send(number).await?;
                    }
                }
                anyhow::bail!("the watch has ended")
            }
        }
    }
}
