//! Measures the time from the start of a write until one application has the new value, and the
//! bytes that the application downloads. etcd has no rollouts, so each of its changes is a put.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use llm_config_client::{Client, v1};
use tokio::process::Command;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::task::JoinSet;

use crate::REPOSITORY;
use crate::application::{Application, Publisher, receive};
use crate::cluster::{Cluster, NODES};
use crate::meter::millis;
use crate::relay::Relay;
use crate::report::{Measures, median};
use crate::system::{NAMESPACE, Remote, System};
use crate::values::{NUMBERED_BYTES_MIN, numbered};

const CHANGES: usize = 31;
const PAUSE: Duration = Duration::from_millis(60);
/// The time for an application to open its watch.
const STARTUP: Duration = Duration::from_secs(2);
/// The sequence number of every candidate.
const CANDIDATE: u64 = 1_000_000;

#[derive(Debug, Clone, Copy)]
pub enum Sdk {
    Rust,
    Python,
    Node,
}

/// A change to one key. A set is in `base`, and the others are in production.
#[derive(Debug, Clone, Copy)]
enum Change {
    Set,
    Start,
    Abort,
    Promote,
    DeleteOverride,
}

struct Writer {
    publisher: Publisher,
    /// `None` for etcd.
    client: Option<Client>,
}

impl Writer {
    /// Makes a change, and returns the milliseconds until the application has received it.
    async fn deliver(
        &mut self,
        change: Change,
        received: &mut Receiver<u64>,
    ) -> anyhow::Result<f64> {
        tokio::time::sleep(PAUSE).await;
        let Some(client) = &self.client else { return self.publisher.deliver(received, 1).await };
        let [namespace, key, environment] = [NAMESPACE, "key-0", "production"].map(String::from);
        let started_at = Instant::now();
        let expected = match change {
            Change::Set => return self.publisher.deliver(received, 1).await,
            Change::Start => {
                let (value, steps) =
                    (numbered(&mut rand::rng(), NUMBERED_BYTES_MIN, CANDIDATE), vec![100.0]);
                let request = v1::StartRolloutRequest {
                    namespace,
                    key,
                    environment,
                    value,
                    steps,
                    ..Default::default()
                };
                client.start_rollout(request).await.map(|_| CANDIDATE)
            }
            Change::Abort => {
                let request =
                    v1::UpdateRolloutRequest { namespace, key, environment, ..Default::default() };
                client.abort_rollout(request).await.map(|_| self.publisher.number)
            }
            Change::Promote => {
                let request =
                    v1::UpdateRolloutRequest { namespace, key, environment, ..Default::default() };
                client.promote_rollout(request).await.map(|_| CANDIDATE)
            }
            Change::DeleteOverride => {
                let request =
                    v1::DeleteRequest { namespace, key, environment, ..Default::default() };
                client.delete(request).await.map(|_| self.publisher.number)
            }
        };
        receive(received, expected?, 1).await?;
        Ok(millis(started_at.elapsed()))
    }
}

pub async fn measure(cluster: &mut Cluster, system: System, sdk: Sdk) -> anyhow::Result<Measures> {
    use Change::{Abort, DeleteOverride, Promote, Set, Start};

    let (publisher, leader) = (Publisher::prepare(cluster, system).await?, cluster.leader().await?);
    let client =
        Client::builder().endpoint(&cluster.addresses()[leader].address).follow_members(false);
    let client = (system != System::Etcd).then(|| client.build()).transpose()?;
    let mut writer = Writer { publisher, client };
    let follower = (leader + 1) % NODES;
    let (sdk, address) = match (system, sdk) {
        (System::Etcd, _) | (_, Sdk::Rust) => {
            (Sdk::Rust, cluster.addresses()[follower].address.parse()?)
        }
        _ => (sdk, cluster.node(follower)?.ports.http),
    };

    let (_running, mut received) = start(system, sdk, address).await?;
    let (mut sets_ms, mut aborts_ms) = (Vec::new(), Vec::new());
    for _ in 0..CHANGES {
        sets_ms.push(writer.deliver(Set, &mut received).await?);
        writer.deliver(Start, &mut received).await?;
        aborts_ms.push(writer.deliver(Abort, &mut received).await?);
    }
    writer.deliver(Start, &mut received).await?;
    writer.deliver(Promote, &mut received).await?;

    // A relay adds latency, so use a second application. It has never seen the overridden value.
    let relay = Relay::start(address).await?;
    let (_running, mut received) = start(system, sdk, relay.address).await?;
    relay.take_bytes();
    let mut bytes = 0;
    for change in [DeleteOverride, Set, Start, Abort, Start, Promote] {
        writer.deliver(change, &mut received).await?;
        bytes = bytes.max(relay.take_bytes());
    }
    let [set, abort] =
        [sets_ms, aborts_ms].map(|times| median(times).context("no changes were measured"));
    Ok(vec![("p50 ms", set?), ("abort p50 ms", abort?), ("max bytes/change", bytes as f64)])
}

async fn start(
    system: System,
    sdk: Sdk,
    node: SocketAddr,
) -> anyhow::Result<(JoinSet<anyhow::Result<()>>, Receiver<u64>)> {
    let script = |interpreter: &str, file: &str| {
        let mut command = Command::new(interpreter);
        command.args([
            &format!("{REPOSITORY}/benches/applications/{file}"),
            &node.to_string(),
            NAMESPACE,
        ]);
        command.env("PYTHONPATH", format!("{REPOSITORY}/src/client-python"));
        command
    };
    let application = match sdk {
        Sdk::Rust => Application::start(system, &Remote::plaintext(node)).await?,
        Sdk::Python => Application::spawn(&mut script("python3", "live.py")).await?,
        Sdk::Node => Application::spawn(&mut script("node", "live.mjs")).await?,
    };
    let ((sender, received), mut running) = (channel(1), JoinSet::new());
    running.spawn(application.run(sender));
    tokio::time::sleep(STARTUP).await;
    Ok((running, received))
}
