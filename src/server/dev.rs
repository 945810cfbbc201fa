//! The `dev` command, which runs a local cluster in a single process.
//!
//! The nodes run the production code, but listen on loopback and have authentication disabled.
//! Because they all share one machine, this is not suitable for production.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{join_all, select_all, try_join_all};
use llm_config_replica::StartError;
use llm_config_service::auth::access::Caller;
use llm_config_service::sample_data::{NAMESPACE, Outcome, PROMPT_KEY};
use llm_config_service::secrets::generate_file;
use llm_config_service::settings::{SecuritySettings, Settings};
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::logging;
use crate::node::{Node, NodeError, Sockets};

/// The default data directory. It is relative to the working directory so that it is easy to find
/// and delete.
pub const DATA_DIR_DEFAULT: &str = "llm-config-dev";
const MASTER_KEY_FILE: &str = "master-key";
pub const NODES_MAX: u16 = 7;
/// The distance between the first ports of two protocols when a base port is set.
const PORT_STRIDE: u16 = 10;
/// The valid base ports. They need no privileges, and leave room for the last node's Raft port.
pub const BASE_PORTS: RangeInclusive<i64> =
    1024..=(u16::MAX - 3 * PORT_STRIDE - (NODES_MAX - 1)) as i64;
/// How long in-flight requests can delay the exit.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(300);
/// How long to wait for the cluster to elect a leader.
const SERVE_TIMEOUT: Duration = Duration::from_secs(60);
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// The highest soft limit on open files that every macOS version accepts (`OPEN_MAX`).
const OPEN_FILES: u64 = 10_240;

/// The first node's HTTP, metrics, gRPC and Raft ports. Each later node uses the next port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports([u16; 4]);

impl Ports {
    pub const DEFAULT: Self = Self([8080, 9090, 50051, 50061]);

    /// Returns the ports for `--base-port`. `base` must be in [`BASE_PORTS`].
    pub fn from_base(base: u16) -> Self {
        Self([0, 1, 2, 3].map(|index| base + index * PORT_STRIDE))
    }

    fn addresses(self, n: u16) -> [SocketAddr; 4] {
        self.0.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port + (n - 1))))
    }
}

pub struct Cluster {
    nodes: Vec<(u64, Node)>,
    /// The result of `--demo`, if it was passed.
    sample_data: Option<Outcome>,
}

impl Cluster {
    /// Starts `nodes` nodes, each in its own subdirectory of `data_dir`, and waits until all of
    /// them can serve linearizable reads.
    pub async fn start(nodes: u16, data_dir: &Path) -> Result<Self, NodeError> {
        Self::start_with(nodes, data_dir, Ports::DEFAULT, false).await
    }

    /// Like [`Self::start`], but listens on `ports`. If `demo` is set, it also loads the sample data.
    pub async fn start_with(
        nodes: u16,
        data_dir: &Path,
        ports: Ports,
        demo: bool,
    ) -> Result<Self, NodeError> {
        check_size(nodes, data_dir)?;
        raise_open_file_limit();
        generate_file(&data_dir.join(MASTER_KEY_FILE))
            .map_err(|error| StartError::DataDir(error.to_string()))?;
        let settings: Vec<_> = (1..=nodes).map(|n| settings(n, nodes, data_dir, ports)).collect();
        let sockets = try_join_all(settings.iter().map(bind)).await?;
        let starts = settings.iter().zip(sockets).map(|(settings, sockets)| async move {
            let result = Node::start(settings, sockets).await;
            result.map(|node| (settings.node_id, node))
        });
        let mut cluster = Self { nodes: try_join_all(starts).await?, sample_data: None };
        match cluster.prepare(demo).await {
            Ok(()) => Ok(cluster),
            Err(error) => {
                cluster.stop().await;
                Err(error)
            }
        }
    }

    async fn prepare(&mut self, demo: bool) -> Result<(), NodeError> {
        self.wait_until_ready().await?;
        let Some((_, node)) = self.nodes.first().filter(|_| demo) else { return Ok(()) };
        let outcome =
            node.service().load_sample_data(&Caller::anyone()).await.map_err(|error| {
                StartError::Runtime(format!(
                    "failed to load sample data ({error}); try again, or use a different --data-dir"
                ))
            })?;
        self.sample_data = Some(outcome);
        // Let every node apply the sample data before the welcome message suggests reading it.
        self.wait_until_ready().await
    }

    async fn wait_until_ready(&self) -> Result<(), NodeError> {
        let deadline = Instant::now() + SERVE_TIMEOUT;
        for (id, node) in &self.nodes {
            let replica = node.service().replica();
            while let Err(error) = replica.linearizable(deadline).await {
                if Instant::now() >= deadline {
                    let message =
                        format!("node {id} is not ready after {SERVE_TIMEOUT:?}: {error}");
                    return Err(StartError::Runtime(message).into());
                }
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
            while replica.is_migrating() {
                if Instant::now() >= deadline {
                    let message =
                        format!("node {id} is still activating its format after {SERVE_TIMEOUT:?}");
                    return Err(StartError::Runtime(message).into());
                }
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Returns the welcome message, which lists the node addresses, the leader and example
    /// commands.
    pub fn welcome(&self, data_dir: &Path) -> String {
        let running = match self.nodes.len() {
            1 => "1 node is running".to_owned(),
            count => format!("{count} nodes are running"),
        };
        let mut lines = vec![format!("{running} (data directory: {})", data_dir.display())];
        for (id, node) in &self.nodes {
            let addresses = node.addresses();
            lines.push(format!(
                "  node {id}: HTTP http://{}  gRPC {}  metrics http://{}/metrics  raft {}",
                addresses.http, addresses.grpc, addresses.metrics, addresses.raft
            ));
        }
        if let Some((_, first)) = self.nodes.first()
            && let Some(leader) = first.service().replica().status().leader_id
        {
            lines.push(format!("node {leader} is the leader; any node accepts reads and writes"));
        }
        let http: Vec<_> = self.nodes.iter().map(|(_, node)| node.addresses().http).collect();
        lines.extend(next_steps(&http, self.sample_data));
        lines.push("Press Ctrl-C to stop. Data is preserved between runs.".to_owned());
        lines.join("\n")
    }

    pub async fn failure(&self) -> NodeError {
        let (error, _, _) =
            select_all(self.nodes.iter().map(|(_, node)| node.failure().boxed())).await;
        error
    }

    /// Stops accepting requests, and waits briefly for in-flight requests. The process can then
    /// exit without [`Self::stop`], because acknowledged writes are already in the Raft log.
    pub async fn drain(&self) {
        let drained = join_all(self.nodes.iter().map(|(_, node)| node.drain()));
        if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            tracing::warn!("aborting in-flight requests after {DRAIN_TIMEOUT:?}");
        }
    }

    /// Stops all nodes concurrently. If they were stopped sequentially, the last node would block
    /// waiting for a quorum.
    pub async fn stop(self) {
        join_all(self.nodes.into_iter().map(|(_, node)| node.stop())).await;
    }
}

/// Returns the part of the welcome message that suggests what to do next. `http` contains the HTTP
/// address of each node.
fn next_steps(http: &[SocketAddr], sample_data: Option<Outcome>) -> Vec<String> {
    let Some(first) = http.first() else { return Vec::new() };
    let mut lines = vec![String::new()];
    lines.extend(sample_data.map(|outcome| outcome.to_string()));
    lines.push(format!(
        "Open the console at http://{first}/ or try these commands in another terminal:"
    ));
    if *first != Ports::DEFAULT.addresses(1)[0] {
        let endpoints: Vec<_> = http.iter().map(ToString::to_string).collect();
        lines.push(format!("  export LLM_CONFIG_ENDPOINTS={}", endpoints.join(",")));
    }
    if matches!(sample_data, Some(Outcome::Loaded | Outcome::AlreadyLoaded)) {
        lines.push(format!("  llm-config list {NAMESPACE}"));
        lines.push(format!("  llm-config get {NAMESPACE} {PROMPT_KEY}"));
        lines.push(format!("  llm-config history {NAMESPACE} {PROMPT_KEY}"));
    } else {
        lines.push("  llm-config set my-app temperature 0.2".to_owned());
        lines.push("  llm-config get my-app temperature".to_owned());
    }
    if sample_data.is_none() {
        lines.push("To load sample prompts and models, restart with --demo.".to_owned());
    }
    lines.push(String::new());
    lines
}

/// Raises the soft limit on open files, which all nodes share. The default on macOS is only 256.
fn raise_open_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    let target = limit.maximum.map_or(OPEN_FILES, |maximum| maximum.min(OPEN_FILES));
    limit.current = limit.current.map(|current| current.max(target));
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "failed to raise the open file limit");
    }
}

/// Checks that `nodes` matches the size of the existing cluster, which is fixed at bootstrap.
fn check_size(nodes: u16, data_dir: &Path) -> Result<(), StartError> {
    let cluster_size = (1..=u16::MAX).take_while(|n| node_dir(data_dir, *n).exists()).count();
    if cluster_size == 0 || cluster_size == usize::from(nodes) {
        return Ok(());
    }
    Err(StartError::Usage(format!(
        "{} contains a {cluster_size}-node cluster; pass --nodes {cluster_size} to reuse it, or use a different --data-dir to start a new cluster",
        data_dir.display()
    )))
}

/// Binds a node's sockets. `dev` doesn't have the address flags of `serve`, so bind errors are
/// reworded to suggest `--base-port`.
async fn bind(settings: &Settings) -> Result<Sockets, NodeError> {
    Sockets::bind(settings).await.map_err(|error| match error {
        NodeError::Bind { address, source, .. } => {
            let message = format!(
                "node {} cannot listen on {address} ({source}); stop the process that uses this port, such as another `dev` cluster, or choose other ports with --base-port",
                settings.node_id
            );
            StartError::Runtime(message).into()
        }
        NodeError::Tls(_) | NodeError::Replica(_) => error,
    })
}

fn settings(n: u16, nodes: u16, data_dir: &Path, ports: Ports) -> Settings {
    let initial_cluster: BTreeMap<_, _> =
        (1..=nodes).map(|n| (u64::from(n), ports.addresses(n)[3].to_string())).collect();
    let addresses = ports.addresses(n);
    Settings {
        // The data directory has the previous run's addresses, which may have used other ports.
        peer_addresses: initial_cluster.clone(),
        security: SecuritySettings::of_dev(data_dir.join(MASTER_KEY_FILE)),
        ..Settings::without_auth(u64::from(n), node_dir(data_dir, n), addresses, initial_cluster)
    }
}

fn node_dir(data_dir: &Path, n: u16) -> PathBuf {
    data_dir.join(format!("node-{n}"))
}

/// Prints the welcome message. A closed stdout is not an error.
pub fn greet(cluster: &Cluster, data_dir: &Path) {
    use std::io::Write;
    let result = writeln!(std::io::stdout(), "{}", cluster.welcome(data_dir));
    if let Err(error) = result {
        logging::say(&format!("failed to write to stdout: {error}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_documented_ports_and_separate_directories() {
        let third = settings(3, 3, Path::new("d"), Ports::DEFAULT);
        assert_eq!(third.listeners().map(|(_, a)| a.port()), [8082, 9092, 50053, 50063]);
        assert!(third.listeners().iter().all(|(_, a)| a.ip().is_loopback()));
        assert_eq!(third.data_dir, Path::new("d/node-3"));
        assert_eq!(third.initial_cluster[&1], "127.0.0.1:50061");
        assert_eq!(third.initial_cluster.len(), 3);
    }

    #[test]
    fn base_port_moves_every_port() {
        let third = settings(3, 3, Path::new("d"), Ports::from_base(7000));
        assert_eq!(third.listeners().map(|(_, a)| a.port()), [7002, 7012, 7022, 7032]);
        assert_eq!(third.initial_cluster[&1], "127.0.0.1:7030");
        let highest = Ports::from_base(u16::try_from(*BASE_PORTS.end()).unwrap());
        assert_eq!(highest.addresses(NODES_MAX)[3].port(), u16::MAX);
    }

    #[test]
    fn suggests_commands_that_match_the_data() {
        let text = |outcome| next_steps(&Ports::DEFAULT.addresses(1)[..1], outcome).join("\n");
        let empty = text(None);
        for part in ["http://127.0.0.1:8080/", "llm-config set", "--demo"] {
            assert!(empty.contains(part), "{empty}");
        }
        assert!(!empty.contains("LLM_CONFIG_ENDPOINTS"), "{empty}");
        assert!(text(Some(Outcome::Loaded)).contains("get shop/assistant prompt/support"));
        assert!(!text(Some(Outcome::NamespaceInUse)).contains(PROMPT_KEY));
    }

    #[test]
    fn rejects_different_cluster_size() {
        let dir = tempfile::tempdir().unwrap();
        assert!(check_size(5, dir.path()).is_ok());
        for n in 1..=3 {
            std::fs::create_dir(node_dir(dir.path(), n)).unwrap();
        }
        assert!(check_size(3, dir.path()).is_ok());
        assert!(check_size(5, dir.path()).unwrap_err().to_string().contains("--nodes 3"));
    }
}
