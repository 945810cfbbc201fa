//! Simulated applications, which report the sequence number of each change that they receive.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use futures::TryStreamExt as _;
use llm_config_client::{Client, Config, Environment};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::mpsc::{Receiver, Sender};

use crate::cluster::Cluster;
use crate::drive::{Scale, preload};
use crate::meter::millis;
use crate::system::{Link, NAMESPACE, Remote, System, Watch};
use crate::values::{NUMBERED_BYTES_MIN, number_in, numbered};

/// A namespace containing 2 MB of prompts.
pub const PROMPTS: Scale = Scale { value_bytes: 5000, keys: 400, seconds: 0, warmup: 0, seed: 0 };
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

#[expect(clippy::disallowed_types, reason = "this is the type that an application has")]
type RawValue = serde_json::value::RawValue;

#[derive(Debug, Deserialize)]
pub struct Settings {
    #[serde(rename = "key-0")]
    number: Box<RawValue>,
}

pub enum Application {
    Live(Box<Config<Settings>>),
    Watch(Watch),
    Script { _process: Box<Child>, values: Lines<BufReader<ChildStdout>> },
}

impl Application {
    /// Starts a live config in this process. For etcd, it opens a plain watch.
    pub async fn start(system: System, node: &Remote) -> anyhow::Result<Self> {
        if system == System::Etcd {
            return Self::watch(Link::open(system, node).await?).await;
        }
        let client = Client::builder().endpoint(&node.address).follow_members(false).build()?;
        Ok(Self::Live(Box::new(
            client.namespace(NAMESPACE).environment(Environment::Production).live().await?,
        )))
    }

    /// Opens a plain watch.
    pub async fn watch(mut link: Link) -> anyhow::Result<Self> {
        let mut watch = link.watch(NAMESPACE).await?;
        if matches!(link, Link::Etcd(_)) {
            // The first message confirms that the watch exists.
            watch.try_next().await?;
        }
        Ok(Self::Watch(watch))
    }

    /// Starts a script from `applications/`, and waits until it prints the initial value.
    pub async fn spawn(command: &mut Command) -> anyhow::Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().with_context(|| format!("failed to run {command:?}"))?;
        let mut values = BufReader::new(process.stdout.take().context("missing stdout")?).lines();
        values.next_line().await?.context("the application exited during startup")?;
        Ok(Self::Script { _process: Box::new(process), values })
    }

    /// Sends the sequence number of each received change to `sender`.
    pub async fn run(mut self, sender: Sender<u64>) -> anyhow::Result<()> {
        let parse = |value: &str| number_in(value.as_bytes()).context("missing sequence number");
        match &mut self {
            Self::Live(config) => loop {
                config.changed().await?;
                let number = parse(config.get_for("user").number.get())?;
                sender.send(number).await?;
            },
            Self::Watch(watch) => {
                while let Some(numbers) = watch.try_next().await? {
                    for number in numbers {
                        sender.send(number).await?;
                    }
                }
            }
            Self::Script { values, .. } => {
                while let Some(value) = values.next_line().await? {
                    sender.send(parse(&value)?).await?;
                }
            }
        }
        bail!("the application stopped unexpectedly")
    }
}

/// Changes one small value in a large namespace, through the leader.
pub struct Publisher {
    leader: Link,
    pub number: u64,
}

impl Publisher {
    pub async fn prepare(cluster: &Cluster, system: System) -> anyhow::Result<Self> {
        preload(system, &cluster.addresses(), PROMPTS).await?;
        let mut leader = cluster.link(cluster.leader().await?).await?;
        leader.put(0, numbered(&mut rand::rng(), NUMBERED_BYTES_MIN, 0)).await?;
        Ok(Self { leader, number: 0 })
    }

    /// Writes a change, and returns the milliseconds until `applications` have received it.
    pub async fn deliver(
        &mut self,
        received: &mut Receiver<u64>,
        applications: usize,
    ) -> anyhow::Result<f64> {
        self.number += 1;
        let started_at = Instant::now();
        self.leader.put(0, numbered(&mut rand::rng(), NUMBERED_BYTES_MIN, self.number)).await?;
        receive(received, self.number, applications).await?;
        Ok(millis(started_at.elapsed()))
    }
}

/// Waits until `applications` have received the value with this sequence number.
pub async fn receive(
    received: &mut Receiver<u64>,
    expected: u64,
    applications: usize,
) -> anyhow::Result<()> {
    let mut missing = applications;
    while missing > 0 {
        let number = tokio::time::timeout(DELIVERY_TIMEOUT, received.recv()).await;
        let number = number.context("timed out waiting for a change to be delivered")?;
        missing -= usize::from(number.context("all applications exited")? == expected);
    }
    Ok(())
}
