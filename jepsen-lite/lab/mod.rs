//! A cluster of real servers, each with its own network namespace and disk.
//!
//! Every resource is named after the run, recorded in the run file before it is created, and
//! removed when the lab is dropped.

mod addresses;
pub mod ballast;
mod certificates;
pub mod command;
pub mod control;
pub mod disk;
pub mod doctor;
pub mod group;
pub mod leak;
pub mod net;
pub mod process;
mod rejoin;
pub mod run_file;
pub mod shim;
pub mod wire;

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::{Arc, PoisonError, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};

use control::View;
use disk::{Disk, Unsynced};
use group::Group;
use leak::Needles;
use net::{Network, Port};
use process::Server;
use rejoin::UNASSIGNED_ID;
use run_file::{Resource, RunFile};
use rustix::process::Signal;
use shim::{Page, Shim};

const HTTP: u16 = 8080;
const METRICS: u16 = 9090;
/// Each node adds its slot number to this port, so a client with a stale address can't reach the
/// wrong node and record the wrong node ID.
const GRPC_BASE: u16 = 50100;
/// A wiped node gets a new ID, so it also needs a new gRPC port. Must be larger than any slot number.
const GRPC_PORTS_PER_WIPE: u16 = 10;
/// The gap between IDs that the harness picks, which leaves room for those that the cluster assigns.
const ID_STEP: u64 = 100;
pub const RAFT: u16 = 50061;
/// The disk size. The image is a sparse file.
const DISK_MEBIBYTES: u64 = 384;
/// The default reserve is too large for these disks.
const DISK_RESERVE: &str = "32MiB";
/// Only debug builds read this variable.
const SNAPSHOT_ENTRIES: (&str, &str) = ("LLM_CONFIG_TEST_SNAPSHOT_ENTRIES", "300");
/// The interval between state comparisons. The default is longer than a whole run.
pub const COMPARISON_SECONDS: u64 = 2;
/// The bootstrap admin token. It is only valid in the lab, which has no route to the outside.
pub const ADMINISTRATOR: &str = "lcjl-bootstrap-admin-token-for-the-isolated-test-cluster";
const ADMINISTRATOR_FILE: &str = "administrator";
const MASTER_KEY_FILE: &str = "master-key";
const MASTER_KEY: &str = "bGNqbCBtYXN0ZXIga2V5IG9mIGEgdGVzdCBjbHVzdGU=";
const JOIN_TOKEN_FILE: &str = "join-token";
const JOIN_TOKEN: &str = "lcjl-join-token-for-the-isolated-test-cluster";
const POLL: Duration = Duration::from_millis(50);
/// The exit code of a server that rejects its data directory.
pub const EXIT_BAD_DATA_DIR: i32 = 3;
/// How long after a fault is healed a node may still exit because of it.
const RECOVERY_PERIOD: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Default)]
pub struct Settings {
    pub run: String,
    pub initial_members: u8,
    pub spares: u8,
    pub server: PathBuf,
    /// If set, the initial members start with this binary instead of `server`.
    pub previous_server: Option<PathBuf>,
    pub server_options: Vec<String>,
    pub out: PathBuf,
    pub shim: bool,
    /// Whether nodes address each other by DNS name. Requires the shim.
    pub dns: bool,
    pub groups: bool,
    pub environment: Vec<(&'static str, String)>,
    /// Whether to take a snapshot every few hundred log entries.
    pub snapshots: bool,
    /// Whether members have the join token, so that wiped nodes can rejoin.
    pub automatic_membership: bool,
    /// Whether the leader evicts a dead member after seconds instead of minutes.
    pub quick_eviction: bool,
    pub peer_tls: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target {
    pub id: u64,
    pub grpc: SocketAddr,
}

impl Target {
    pub fn http(&self) -> SocketAddr {
        SocketAddr::new(self.grpc.ip(), HTTP)
    }

    pub fn metrics(&self) -> SocketAddr {
        SocketAddr::new(self.grpc.ip(), METRICS)
    }
}

/// The nodes that clients send requests to.
#[derive(Debug, Clone, Default)]
pub struct Targets(Arc<RwLock<Vec<Target>>>);

impl Targets {
    pub fn now(&self) -> Vec<Target> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, targets: Vec<Target>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = targets;
    }
}

/// The expected state of a node's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expectation {
    Running,
    /// An active fault may cause the process to exit.
    MayExit,
    /// A fault was just healed. If the process exits before this deadline, it is restarted.
    Recover(Instant),
    Stopped,
}

#[derive(Debug)]
pub struct Node {
    /// The node's port number on the bridge.
    pub slot: u8,
    pub ip: Ipv4Addr,
    host_name: Option<String>,
    /// The Raft node ID. A wiped node is assigned a new ID.
    pub id: u64,
    /// The number of times that the `wipe` fault erased the disk.
    wipes: u16,
    pub disk: Disk,
    pub group: Option<Group>,
    pub page: Option<Page>,
    /// The binary to use the next time the node starts.
    pub binary: PathBuf,
    /// Options that only this node gets at its next start.
    pub options: Vec<String>,
    pub server: Option<Server>,
    pub member: bool,
    pub expectation: Expectation,
    /// The exit status, if the server exited on its own.
    pub exit_status: Option<ExitStatus>,
    /// Whether the node's disk is corrupt, or was wiped and the node hasn't rejoined yet. A node
    /// with a corrupt disk may exit, and is replaced at the end of the run.
    pub suspect: bool,
    log: PathBuf,
}

impl Node {
    fn address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(IpAddr::V4(self.ip), port)
    }

    pub fn http(&self) -> SocketAddr {
        self.address(HTTP)
    }

    pub fn grpc(&self) -> SocketAddr {
        self.address(GRPC_BASE + self.wipes * GRPC_PORTS_PER_WIPE + u16::from(self.slot))
    }

    pub fn metrics(&self) -> SocketAddr {
        self.address(METRICS)
    }

    /// Returns the address that peers connect to.
    pub fn raft(&self) -> String {
        format!("{}:{RAFT}", self.host_name.clone().unwrap_or_else(|| self.ip.to_string()))
    }

    pub fn data(&self) -> PathBuf {
        self.disk.path().join("data")
    }

    pub fn log_tail(&self, lines: usize) -> String {
        let text = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let all: Vec<_> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }
}

#[derive(Debug, Clone)]
pub struct Crash {
    pub id: u64,
    pub status: ExitStatus,
    pub log: String,
}

#[derive(Debug)]
pub struct Lab {
    settings: Settings,
    run_file: RunFile,
    pub network: Network,
    pub nodes: Vec<Node>,
    pub targets: Targets,
    /// Like `targets`, but includes a member that is hidden from clients.
    pub all_targets: Targets,
    pub crashes: Vec<Crash>,
    /// The number of times a node lost unsynced data, and the number of times all members did so
    /// simultaneously.
    pub power_cuts: [u64; 2],
    shim: Option<Shim>,
    last_id: u64,
}

impl Lab {
    /// Creates the lab without starting any servers.
    pub fn create(settings: Settings) -> anyhow::Result<Self> {
        let mut run_file = RunFile::create(&settings.run)?;
        match Self::create_in(&settings, &mut run_file) {
            Ok((network, nodes, shim)) => Ok(Self {
                last_id: 0,
                settings,
                run_file,
                network,
                nodes,
                targets: Targets::default(),
                all_targets: Targets::default(),
                crashes: Vec::new(),
                power_cuts: [0; 2],
                shim,
            }),
            Err(error) => match run_file.undo() {
                Ok(()) => Err(error),
                Err(cleanup_error) => {
                    Err(error.context(format!("cleanup also failed: {cleanup_error:#}")))
                }
            },
        }
    }

    fn create_in(
        settings: &Settings,
        run_file: &mut RunFile,
    ) -> anyhow::Result<(Network, Vec<Node>, Option<Shim>)> {
        let dir = Path::new(run_file::DIR).join(&settings.run);
        run_file.add(Resource::Directory(dir.clone()))?;
        fs::create_dir(&dir)?;
        run_file.add(Resource::Mount(dir.clone()))?;
        let options = "size=4g,mode=0700,nr_inodes=4096";
        let target = dir.to_string_lossy();
        command::run("mount", ["-t", "tmpfs", "-o", options, &settings.run, &target])?;
        let slots: Vec<u8> = (1..=settings.initial_members + settings.spares).collect();
        let mut ports = vec![Port::Clients, Port::Control];
        ports.extend(slots.iter().map(|slot| Port::Node(*slot)));
        let network = Network::create(&settings.run, &ports, run_file)?;
        let shim = settings.shim.then(|| Shim::build(&dir)).transpose()?;
        for (file, text) in [
            (ADMINISTRATOR_FILE, ADMINISTRATOR),
            (MASTER_KEY_FILE, MASTER_KEY),
            (JOIN_TOKEN_FILE, JOIN_TOKEN),
        ] {
            fs::write(dir.join(file), text)?;
            fs::set_permissions(dir.join(file), fs::Permissions::from_mode(0o600))?;
        }
        let mut nodes = Vec::new();
        for slot in slots {
            let name = format!("n{slot}");
            let disk = Disk::create(&dir, &name, DISK_MEBIBYTES, run_file)?;
            let page = shim.as_ref().map(|_| Page::create(dir.join(format!("{name}.page"))));
            let group = settings.groups.then(|| {
                Group::create(&format!("{}-{name}", settings.run), run_file) //
            });
            let member = slot <= settings.initial_members;
            let previous_server = settings.previous_server.as_ref().filter(|_| member);
            nodes.push(Node {
                slot,
                ip: Port::Node(slot).address(),
                host_name: settings.dns.then(|| shim::host_name(slot)),
                id: u64::from(slot),
                wipes: 0,
                disk,
                group: group.transpose()?,
                page: page.transpose()?,
                binary: previous_server.unwrap_or(&settings.server).clone(),
                options: Vec::new(),
                server: None,
                member,
                expectation: Expectation::Stopped,
                suspect: false,
                exit_status: None,
                log: settings.out.join(format!("{name}.log")),
            });
        }
        Ok((network, nodes, shim))
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn namespace(&self, port: Port) -> String {
        self.network.namespace(port)
    }

    /// Starts the initial members and waits until they are ready.
    pub fn bootstrap(&mut self, timeout: Duration) -> anyhow::Result<()> {
        let slots: Vec<u8> = self.nodes.iter().map(|node| node.slot).collect();
        self.publish_addresses(&slots)?;
        if self.settings.peer_tls {
            self.create_certificates(&slots)?;
        }
        let initial_members: Vec<u8> = self.members();
        for slot in initial_members {
            self.start(slot)?;
        }
        self.publish_targets();
        self.wait_converged(timeout)
    }

    pub fn members(&self) -> Vec<u8> {
        self.nodes.iter().filter(|node| node.member).map(|node| node.slot).collect()
    }

    pub fn running(&self) -> Vec<u8> {
        let is_running = |node: &&Node| node.member && node.server.is_some();
        self.nodes.iter().filter(is_running).map(|node| node.slot).collect()
    }

    pub fn publish_targets(&self) {
        self.publish_targets_except(None);
    }

    /// Publishes the members to clients, optionally hiding one node.
    pub fn publish_targets_except(&self, slot: Option<u8>) {
        let members = self.nodes.iter().filter(|node| node.member && node.id != UNASSIGNED_ID);
        let target = |node: &Node| Target { id: node.id, grpc: node.grpc() };
        self.all_targets.set(members.clone().map(target).collect());
        self.targets.set(members.filter(|node| Some(node.slot) != slot).map(target).collect());
    }

    /// Returns the path of a file that exists for the duration of the run.
    fn file(&self, name: &str) -> PathBuf {
        Path::new(run_file::DIR).join(&self.settings.run).join(name)
    }

    /// Returns the file whose existence blocks a debug server's state machine.
    pub fn apply_gate(&self, slot: u8) -> PathBuf {
        self.file(&format!("n{slot}.gate"))
    }

    pub fn node(&mut self, slot: u8) -> anyhow::Result<&mut Node> {
        let node = self.nodes.iter_mut().find(|node| node.slot == slot);
        node.with_context(|| format!("no node in slot {slot}"))
    }

    pub fn server(&mut self, slot: u8) -> anyhow::Result<&mut Server> {
        self.node(slot)?.server.as_mut().with_context(|| format!("node {slot} is not running"))
    }

    pub fn page(&mut self, slot: u8) -> anyhow::Result<&mut Page> {
        self.node(slot)?.page.as_mut().context("the shim is not enabled for this run")
    }

    pub fn group(&mut self, slot: u8) -> anyhow::Result<&Group> {
        self.node(slot)?.group.as_ref().context("cgroups are not enabled for this run")
    }

    fn command(&self, slot: u8) -> anyhow::Result<Command> {
        let node = self.nodes.iter().find(|node| node.slot == slot).context("unknown slot")?;
        let mut command = Command::new(&node.binary);
        command.env_clear().envs(self.settings.environment.iter().cloned());
        let listen = |port: u16| node.address(port).to_string();
        command.arg("serve");
        // A wiped node gets its ID from the cluster, and later from its disk.
        let was_wiped = node.member && node.wipes > 0;
        if !was_wiped {
            command.args(["--node-id", &node.id.to_string()]);
        }
        command.arg("--data-dir").arg(node.data());
        command.args(["--http-addr", &listen(HTTP), "--metrics-addr", &listen(METRICS)]);
        command.args(["--grpc-addr", &node.grpc().to_string(), "--raft-addr", &listen(RAFT)]);
        command.args(["--advertise-raft", &node.raft()]);
        command.args(["--disk-reserve", DISK_RESERVE, "--backup-interval", "0"]);
        let dir = Path::new(run_file::DIR).join(&self.settings.run);
        command.arg("--bootstrap-token-file").arg(dir.join(ADMINISTRATOR_FILE));
        command.arg("--master-key-file").arg(dir.join(MASTER_KEY_FILE));
        // A spare must wait to be added manually.
        if self.settings.automatic_membership && node.member {
            command.arg("--join-token-file").arg(dir.join(JOIN_TOKEN_FILE));
            if self.settings.quick_eviction {
                command.args(["--dead-voter-timeout", "5s"]);
            }
        }
        // All clients share one IP address, and some use revoked tokens, so exempt them from
        // limits.
        command.args(["--limit-exempt", net::SUBNET]);
        if !was_wiped && node.id <= u64::from(self.settings.initial_members) {
            let initial_members =
                self.nodes.iter().take(usize::from(self.settings.initial_members));
            let initial_members =
                initial_members.map(|node| format!("{}={}", node.slot, node.raft()));
            let initial_members = initial_members.collect::<Vec<_>>().join(",");
            command.args(["--initial-cluster", &initial_members]);
        } else {
            let others = self.nodes.iter().filter(|other| other.member && other.slot != slot);
            let others = others.map(|other| format!("http://{}", other.http()));
            command.args(["--join", &others.collect::<Vec<_>>().join(",")]);
        }
        command.env("LLM_CONFIG_TEST_COMPARISON_SECONDS", COMPARISON_SECONDS.to_string());
        command.env("LLM_CONFIG_TEST_APPLY_GATE", self.apply_gate(slot));
        if self.settings.peer_tls {
            self.pass_certificates(slot, &mut command);
        }
        if self.settings.snapshots {
            command.env(SNAPSHOT_ENTRIES.0, SNAPSHOT_ENTRIES.1);
        }
        if let (Some(shim), Some(page)) = (&self.shim, &node.page) {
            command.env("LD_PRELOAD", shim.library()).env("LCJL_SHIM", page.path());
            command.env("LCJL_DATA", node.data());
        }
        command.args(&self.settings.server_options).args(&node.options);
        Ok(command)
    }

    pub fn start(&mut self, slot: u8) -> anyhow::Result<()> {
        let command = self.command(slot)?;
        let namespace = self.network.namespace(Port::Node(slot));
        let node = self.node(slot)?;
        ensure!(node.server.is_none(), "node {slot} is already running");
        node.disk.mount()?;
        let server = Server::start(command, &namespace, &node.log)?;
        if let Some(group) = &node.group {
            group.add(server.identity().pid)?;
        }
        let identity = server.identity();
        node.server = Some(server);
        node.exit_status = None;
        node.expectation = if node.suspect { Expectation::MayExit } else { Expectation::Running };
        self.run_file.add(Resource::Process(identity))
    }

    /// Starts a process in the clients' network namespace.
    pub fn start_client(&mut self, command: Command, log: &Path) -> anyhow::Result<Server> {
        let process = Server::start(command, &self.namespace(Port::Clients), log)?;
        self.run_file.add(Resource::Process(process.identity()))?;
        Ok(process)
    }

    pub fn kill(&mut self, slot: u8) -> anyhow::Result<()> {
        self.supervise()?;
        let node = self.node(slot)?;
        node.expectation = Expectation::Stopped;
        if let Some(mut server) = node.server.take() {
            server.kill()?;
        }
        Ok(())
    }

    pub fn stop(&mut self, slot: u8) -> anyhow::Result<()> {
        self.supervise()?;
        let node = self.node(slot)?;
        node.expectation = Expectation::Stopped;
        let Some(mut server) = node.server.take() else { return Ok(()) };
        let stopped = server.stop();
        let stop_error =
            stopped.as_ref().err().map(|error| format!("{error:#}\n")).unwrap_or_default();
        // Failing to stop is a server bug, not a harness error, so record it and continue.
        let status = stopped.or_else(|_| server.kill())?;
        // A process that has just started may not have installed its signal handler yet.
        let early = status.signal() == Some(Signal::TERM.as_raw());
        if !status.success() && !early {
            let (id, log) = (node.id, stop_error + &node.log_tail(15));
            self.crashes.push(Crash { id, status, log });
        }
        Ok(())
    }

    pub fn cut_power(&mut self, slots: &[u8]) -> anyhow::Result<Vec<Unsynced>> {
        for slot in slots {
            self.kill(*slot)?;
        }
        let cut = slots.iter().map(|slot| self.node(*slot)?.disk.cut_power());
        let cut = cut.collect::<anyhow::Result<Vec<_>>>()?;
        let lost = |(_, cut): &(&u8, &Unsynced)| **cut == Unsynced::Lost;
        let lost: Vec<_> = slots.iter().zip(&cut).filter(lost).map(|(slot, _)| *slot).collect();
        self.power_cuts[0] += lost.len() as u64;
        self.power_cuts[1] += u64::from(self.members().iter().all(|slot| lost.contains(slot)));
        Ok(cut)
    }

    /// Checks for servers that have exited, and restarts them or records a crash.
    pub fn supervise(&mut self) -> anyhow::Result<()> {
        let mut to_restart = Vec::new();
        for node in &mut self.nodes {
            let Some(server) = &mut node.server else { continue };
            let Some(status) = server.exit_status()? else { continue };
            node.server = None;
            node.exit_status = Some(status);
            match node.expectation {
                Expectation::Recover(until) if Instant::now() < until => to_restart.push(node.slot),
                Expectation::Running | Expectation::Recover(_) => {
                    let log = node.log_tail(15);
                    self.crashes.push(Crash { id: node.id, status, log });
                    if status.code() == Some(EXIT_BAD_DATA_DIR) {
                        archive_data(node, &self.settings.out)?;
                    }
                }
                Expectation::MayExit | Expectation::Stopped => {}
            }
            node.expectation = Expectation::Stopped;
        }
        to_restart.into_iter().try_for_each(|slot| self.start(slot))
    }

    /// Restarts a node after a fault. If it is still running, starts a grace period in which it may
    /// exit.
    pub fn recover(&mut self, slot: u8) -> anyhow::Result<()> {
        let node = self.node(slot)?;
        if node.server.is_none() {
            return self.start(slot);
        }
        node.expectation = Expectation::Recover(Instant::now() + RECOVERY_PERIOD);
        Ok(())
    }

    /// Returns each running member's view of the cluster. Paused processes are skipped.
    pub fn views(&self) -> Vec<(u8, View)> {
        let is_running = |server: &Server| server.state() != Some('T');
        let running = self
            .nodes
            .iter()
            .filter(|node| node.member && node.server.as_ref().is_some_and(is_running));
        let view = |node: &Node| Some((node.slot, control::view(node.http()).ok()?));
        running.filter_map(view).collect()
    }

    /// Returns the leader's slot and term. If several nodes claim to be leader, the highest term
    /// wins.
    pub fn leader(&self) -> Option<(u8, u64)> {
        self.leader_view().map(|(slot, view)| (slot, view.term))
    }

    /// Returns the leader's view of the cluster.
    pub fn leader_view(&self) -> Option<(u8, View)> {
        let leaders = self.views().into_iter().filter(|(_, view)| view.role == "leader");
        leaders.max_by_key(|(_, view)| view.term)
    }

    pub fn wait_leader(&self, timeout: Duration) -> anyhow::Result<u8> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some((slot, _)) = self.leader() {
                return Ok(slot);
            }
            ensure!(Instant::now() < deadline, "no leader within {timeout:?}");
            thread::sleep(POLL);
        }
    }

    /// Waits until a node is ready or has exited, or the timeout expires.
    pub fn settle(&mut self, slot: u8, timeout: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + timeout;
        self.supervise()?;
        while self.node(slot)?.server.is_some()
            && !control::is_ready(self.node(slot)?.http())
            && Instant::now() < deadline
        {
            thread::sleep(POLL);
            self.supervise()?;
        }
        Ok(())
    }

    /// Returns whether all members are ready.
    pub fn all_ready(&self) -> bool {
        let mut members = self.nodes.iter().filter(|node| node.member);
        members.all(|node| control::is_ready(node.http()))
    }

    /// Waits until all members are ready and have reached the highest applied index seen at that
    /// point. Clients may continue writing meanwhile.
    pub fn wait_converged(&mut self, timeout: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + timeout;
        let members = self.members();
        let mut goal = None;
        loop {
            self.supervise()?;
            let views = self.views();
            let ready = self.all_ready();
            if ready && views.len() == members.len() {
                let applied = || views.iter().map(|(_, view)| view.applied_index);
                let goal = *goal.get_or_insert_with(|| applied().max());
                if applied().min() >= goal {
                    return Ok(());
                }
            }
            if Instant::now() > deadline {
                let running = self.running();
                bail!(
                    "cluster did not converge within {timeout:?}: members {members:?}, \
                     running {running:?}, ready {ready}: {views:#?}"
                );
            }
            thread::sleep(POLL);
        }
    }

    /// Scans all disks for secrets. Returns the leaks and any reasons why the scan is inconclusive.
    /// `plain` is a positive control: every member stores it unencrypted, so the scan must find it.
    pub fn leaks(
        &self,
        hidden: &Needles,
        plain: &Needles,
    ) -> anyhow::Result<(Vec<String>, Vec<String>)> {
        let (mut leaks, mut inconclusive) = (Vec::new(), Vec::new());
        for node in &self.nodes {
            let disk = node.disk.synced_image()?;
            leaks.extend(hidden.file(disk)?);
            if node.member && plain.file(disk)?.is_empty() {
                let id = node.id;
                inconclusive.push(format!("known plaintext not found on the disk of node {id}"));
            }
        }
        Ok((leaks, inconclusive))
    }

    /// Copies a node's data directory to the output directory.
    pub fn archive_data(&mut self, slot: u8) -> anyhow::Result<()> {
        let out = self.settings.out.clone();
        archive_data(self.node(slot)?, &out)
    }

    /// Returns an unused node ID.
    pub fn new_id(&mut self) -> u64 {
        self.last_id += ID_STEP;
        self.last_id
    }
}

/// Copies a node's data directory to `out`, unless an earlier copy exists.
fn archive_data(node: &Node, out: &Path) -> anyhow::Result<()> {
    let (data, copy) = (node.data(), out.join(format!("n{}.data", node.slot)));
    if copy.exists() || !data.exists() {
        return Ok(());
    }
    command::run("cp", ["-a".as_ref(), data.as_os_str(), copy.as_os_str()]).map(drop)
}

impl Drop for Lab {
    fn drop(&mut self) {
        // Drop these first, because they use resources that are about to be removed.
        self.nodes.clear();
        self.shim = None;
        if let Err(error) = self.run_file.undo() {
            eprintln!("cleanup failed: {error:#}; run `jepsen-lite clean` to retry");
        }
    }
}
