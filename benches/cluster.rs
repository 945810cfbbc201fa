//! Runs a three-node cluster on loopback, with default settings and data in a temporary directory.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use llm_config_tests::Node;
use procfs::Current as _;
use tempfile::TempDir;

use crate::delay::Delay;
use crate::deployment::text;
use crate::process::file_system;
use crate::security;
use crate::system::{Authorization, Link, Reads, Remote, System, etcd};

pub const NODES: usize = 3;
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(5);
const LOG_TAIL_LINES: usize = 15;

/// The server binaries and data directory for a new cluster.
#[derive(Debug, Clone, Args)]
pub struct ClusterArgs {
    /// Path to the LLM Config Manager server binary
    #[arg(long, env = "LLM_CONFIG_SERVER", value_name = "FILE")]
    server: Option<PathBuf>,
    /// Path to the etcd binary
    #[arg(long, env = "LLM_CONFIG_ETCD", value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// Data directory, on the disk to benchmark [default: the system temporary directory]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl ClusterArgs {
    pub fn server(&self) -> anyhow::Result<PathBuf> {
        self.server.clone().context("--server is required")
    }

    pub fn with_server(&self, server: PathBuf) -> Self {
        Self { server: Some(server), ..self.clone() }
    }

    pub fn create_data_dir(&self) -> anyhow::Result<TempDir> {
        let parent = self.data_dir.clone().unwrap_or_else(std::env::temp_dir);
        TempDir::with_prefix_in("llm-config-load-", &parent)
            .with_context(|| format!("failed to create a data directory in {}", parent.display()))
    }
}

#[derive(Debug)]
pub struct Cluster {
    system: System,
    binary: PathBuf,
    servers: llm_config_tests::Cluster,
    credentials: Remote,
    /// The relays in front of the peer ports, if any.
    delays: Vec<Delay>,
}

impl Cluster {
    /// Starts the nodes and waits until each one accepts a write.
    pub async fn start(system: System, cluster_args: &ClusterArgs) -> anyhow::Result<Self> {
        Self::new(system, cluster_args)?.serve().await
    }

    /// Like [`Self::start`], but messages between nodes take `round_trip` there and back.
    pub async fn start_distant(
        system: System,
        cluster_args: &ClusterArgs,
        round_trip: Duration,
    ) -> anyhow::Result<Self> {
        let mut cluster = Self::new(system, cluster_args)?;
        let mut peers = Vec::new();
        for node in &mut cluster.servers.nodes {
            let delay = Delay::start(node.ports.raft, round_trip).await?;
            if system != System::Etcd {
                node.extra_args.push(format!("--advertise-raft={}", delay.address));
            }
            peers.push(format!("{}={}", node.id, delay.address));
            cluster.delays.push(delay);
        }
        cluster.servers.nodes.iter_mut().for_each(|node| node.initial_cluster = peers.join(","));
        cluster.serve().await
    }

    /// Like [`Self::start`], but with a token and optionally with TLS.
    pub async fn start_secure(
        system: System,
        cluster_args: &ClusterArgs,
        has_tls: bool,
    ) -> anyhow::Result<Self> {
        let mut cluster = Self::new(system, cluster_args)?;
        cluster.credentials.authorization = security::require_token(system, &mut cluster.servers)?;
        if has_tls {
            cluster.credentials.ca = Some(security::require_tls(system, &mut cluster.servers)?);
        }
        let mut cluster = cluster.serve().await?;
        let node = Remote { authorization: Authorization(None), ..cluster.addresses().remove(0) };
        if system == System::Etcd {
            let token = etcd::enable_auth(node.connect().await?, text(20)).await?;
            cluster.credentials.authorization = Authorization(Some(token.parse()?));
            cluster.wait_until_writable().await?;
        }
        let anonymous_read = Link::open(system, &node).await?.get(0, Reads::Linearizable).await;
        anyhow::ensure!(anonymous_read.is_err(), "the cluster accepted a read without a token");
        Ok(cluster)
    }

    fn new(system: System, cluster_args: &ClusterArgs) -> anyhow::Result<Self> {
        let binary = match system {
            System::Etcd => cluster_args.etcd.clone().context("--etcd is required")?,
            _ => cluster_args.server()?,
        };
        let servers =
            llm_config_tests::Cluster::new_in(NODES as u64, cluster_args.create_data_dir()?);
        Ok(Self { system, binary, servers, credentials: Remote::default(), delays: Vec::new() })
    }

    async fn serve(mut self) -> anyhow::Result<Self> {
        for node in 0..NODES {
            self.spawn(node)?;
        }
        self.wait_until_writable().await?;
        Ok(self)
    }

    pub fn addresses(&self) -> Vec<Remote> {
        self.addresses_for(self.system)
    }

    /// Returns the addresses for the protocol of `system`.
    pub fn addresses_for(&self, system: System) -> Vec<Remote> {
        let http = system == system.over_http();
        let address = |node: &Node| if http { node.ports.http } else { node.ports.grpc };
        let remote =
            |node| Remote { address: address(node).to_string(), ..self.credentials.clone() };
        self.servers.nodes.iter().map(remote).collect()
    }

    pub fn pids(&self) -> Vec<i32> {
        self.servers.nodes.iter().map(|node| node.pid().cast_signed()).collect()
    }

    /// Describes the CPU and file system, since the results depend on both.
    pub fn describe_environment(&self) -> anyhow::Result<String> {
        let cores = std::thread::available_parallelism()?;
        let disk = file_system(self.servers.dir.path());
        let disk = disk.as_deref().unwrap_or("an unknown file system");
        let cpus = procfs::CpuInfo::current()?;
        let model = cpus.model_name(0).unwrap_or("unknown model");
        Ok(format!(
            "{NODES} nodes and the load generator on {cores} cores ({model}), data on {disk}"
        ))
    }

    pub async fn link(&self, node: usize) -> anyhow::Result<Link> {
        Link::open(self.system, self.addresses().get(node).context("node not found")?).await
    }

    pub async fn leader(&self) -> anyhow::Result<usize> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            for node in 0..NODES {
                let status = async { self.link(node).await?.status().await };
                if status.await.is_ok_and(|status| status.is_leader) {
                    return Ok(node);
                }
            }
            anyhow::ensure!(Instant::now() < deadline, "timed out waiting for a leader");
            tokio::time::sleep(POLL).await;
        }
    }

    pub fn node(&mut self, node: usize) -> anyhow::Result<&mut Node> {
        self.servers.nodes.get_mut(node).context("node not found")
    }

    pub fn spawn(&mut self, node: usize) -> anyhow::Result<()> {
        self.node(node)?.binary = Some(self.binary.clone());
        let mut command = match self.system {
            System::Etcd => self.etcd_command(node)?,
            _ => self.node(node)?.command(),
        };
        self.node(node)?.start_command(command.env_clear());
        Ok(())
    }

    /// Stops a node with SIGTERM. Ignores the exit status, because etcd re-raises the signal.
    pub fn stop(&mut self, node: usize) -> anyhow::Result<()> {
        self.node(node)?.signal("TERM");
        self.node(node)?.wait_exit();
        Ok(())
    }

    /// Replaces a follower with a new, empty node and returns the time the new node was started.
    ///
    /// Waits until the new node is a voter and can serve the key `last` from its local state.
    pub async fn replace(&mut self, node: usize, last: usize) -> anyhow::Result<Instant> {
        let leader = self.leader().await?;
        let member = self.link(node).await?.status().await?.member;
        self.stop(node)?;
        self.retry(leader, async |mut link| link.remove(member).await).await?;
        let id = NODES as u64 + 1;
        self.servers.nodes.remove(node);
        let joining = Node::joining(id, self.servers.dir.path(), &self.servers.nodes);
        let ports = joining.ports.clone();
        self.servers.nodes.insert(node, joining);
        let add = async |mut link: Link| link.add(id, &ports).await;
        // etcd requires the member to be added before it starts, and rejects the request if another
        // member has been connected for less than 5s.
        let etcd = self.system == System::Etcd;
        if etcd {
            self.retry(leader, add).await?;
        }
        let started_at = Instant::now();
        self.spawn(node)?;
        if !etcd {
            self.retry(leader, add).await?;
        }
        self.retry(node, async |mut link| link.get(last, Reads::Cached).await).await?;
        self.retry(leader, async |mut link| link.promote(id).await).await?;
        Ok(started_at)
    }

    fn etcd_command(&self, node: usize) -> anyhow::Result<Command> {
        let scheme = if self.credentials.ca.is_some() { "https" } else { "http" };
        let url = |address| format!("{scheme}://{address}");
        let peer_url = |(index, node): (usize, &Node)| {
            url(self.delays.get(index).map_or(node.ports.raft, |delay| delay.address))
        };
        let peers = self.servers.nodes.iter().enumerate();
        let peers = peers.map(|peer| format!("{}={}", peer.1.id, peer_url(peer)));
        let (peers, index) = (peers.collect::<Vec<_>>().join(","), node);
        let node = self.servers.nodes.get(node).context("node not found")?;
        let state = if node.join.is_empty() { "new" } else { "existing" };
        let mut command = Command::new(&self.binary);
        command.args(["--name", &node.id.to_string(), "--initial-cluster", &peers]);
        command.args(["--initial-cluster-state", state]);
        command.args(["--listen-client-urls", &url(node.ports.grpc)]);
        // With both protocols on one TLS port, etcd uses a slower gRPC server and logs a warning.
        command.args(["--listen-client-http-urls", &url(node.ports.http)]);
        command.args(["--advertise-client-urls", &url(node.ports.grpc)]);
        command.args(["--listen-peer-urls", &url(node.ports.raft)]);
        command.args(["--initial-advertise-peer-urls", &peer_url((index, node))]);
        // This is the default since etcd 3.6. The older default doubles etcd's memory usage.
        command.args(["--snapshot-count", "10000"]);
        // Progress notifications are etcd's bookmarks.
        let interval = format!("{}ms", crate::idle_watchers::BOOKMARK_INTERVAL.as_millis());
        command.args(["--experimental-watch-progress-notify-interval", &interval]);
        command.arg("--data-dir").arg(&node.data_dir).args(&node.extra_args);
        Ok(command)
    }

    pub async fn wait_until_writable(&mut self) -> anyhow::Result<()> {
        for node in 0..NODES {
            let put = async |mut link: Link| link.put(0, Bytes::from_static(b"\"probe\"")).await;
            self.retry(node, put).await?;
        }
        Ok(())
    }

    /// Retries a request to a node until it succeeds.
    pub async fn retry(
        &mut self,
        node: usize,
        request: impl AsyncFn(Link) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let attempt = async { request(self.link(node).await?).await };
            let attempt = tokio::time::timeout(ATTEMPT_TIMEOUT, attempt).await;
            let Err(error) = attempt.map_err(Into::into).flatten() else { return Ok(()) };
            check(self.node(node)?)?;
            if Instant::now() >= deadline {
                return Err(error.context("timed out waiting for the node to serve requests"));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Returns an error containing the last log lines if the node has exited.
fn check(node: &mut Node) -> anyhow::Result<()> {
    if node.running() {
        return Ok(());
    }
    let (status, log) = (node.wait_exit(), node.log());
    let tail: Vec<_> =
        log.lines().skip(log.lines().count().saturating_sub(LOG_TAIL_LINES)).collect();
    anyhow::bail!("server exited ({status}); last log lines:\n{}", tail.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_exited_process_with_log() {
        let node = &mut llm_config_tests::Cluster::new(1).nodes[0];
        node.start_command(Command::new("sh").args(["-c", "echo no such flag >&2; exec sleep 60"]));
        check(node).unwrap();
        node.wait_for_log("no such flag");
        node.signal("TERM");
        let error =
            llm_config_tests::wait_for("the process to exit", || check(node).err()).to_string();
        assert!(error.contains("no such flag"), "{error}");
    }
}
