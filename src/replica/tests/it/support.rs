//! An in-process test cluster with one loopback address per node.
#![allow(dead_code, reason = "each test binary uses only some of the helpers")]

#[path = "../../../../tests/framework/rust/address.rs"]
mod loopback;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use llm_config_domain::{
    Address, Applied, Change, Command, Delete, JsonValue, Operation, Reader, Set, digest, query,
};
use llm_config_net::tls::NodeTls;
use llm_config_replica::{
    Advertise, Config, Join, MemberChange, MemberError, Observer, Op, Replica, StartError, Tuning,
};
use tonic::Request;

const TIMEOUT: Duration = Duration::from_secs(60);

pub fn test_deadline() -> Instant {
    Instant::now() + TIMEOUT
}

#[track_caller]
pub fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} not found in: {text}");
}

pub fn address(key: &str) -> Address {
    Address::parse("ns", key, "base").unwrap()
}

pub fn set(key: &str, value: u64) -> Command {
    set_text(key, &value.to_string())
}

pub fn set_text(key: &str, json: &str) -> Command {
    let set = Set::new(address(key), JsonValue::parse(json.as_bytes()).unwrap());
    Command::new("test", Operation::Set(set))
}

/// Returns a command that sets a poorly compressible value of almost 1 MiB.
pub fn set_large(key: &str) -> Command {
    static NOISE: LazyLock<String> =
        LazyLock::new(|| (0..65_500).map(|_| format!("{:016x}", rand::random::<u64>())).collect());
    set_text(key, &format!("\"{}\"", *NOISE))
}

pub fn delete(key: &str) -> Command {
    let delete = Delete { address: address(key), expected_version: None, comment: String::new() };
    Command::new("test", Operation::Delete(delete))
}

pub fn tuning() -> Tuning {
    Tuning {
        heartbeat_interval: Duration::from_millis(100),
        election_timeout_min: Duration::from_millis(500),
        election_timeout_max: Duration::from_millis(1000),
        snapshot_log_entries: 100,
        log_entries_kept: 20,
        snapshot_chunk_bytes: 1024,
        ..Tuning::default()
    }
}

/// Proposes a command and waits until it is applied. The state machine may still reject it.
pub async fn propose(replica: &Replica, command: Command) -> Applied {
    replica.propose(command, test_deadline()).await.unwrap()
}

pub async fn write(replica: &Replica, key: &str, value: u64) {
    propose(replica, set(key, value)).await.result.unwrap();
}

/// Waits for a condition. The timeout is generous and only serves to fail a hung test.
pub async fn eventually(description: &str, condition: impl Fn() -> bool) {
    let deadline = test_deadline();
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Retries a membership change until it succeeds or fails with a permanent error.
pub async fn retry(replica: &Replica, change: MemberChange) -> Result<(), MemberError> {
    loop {
        let result =
            replica.change_members(change.clone(), false, "operator", test_deadline()).await;
        match result {
            Err(MemberError::Conflict(text))
                if ["in progress", "caught up", "is not responding", "cannot reach a node"]
                    .iter()
                    .any(|temporary| text.contains(temporary)) => {}
            Err(MemberError::QuorumAtRisk(_) | MemberError::NoLeader) => {}
            other => return other,
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Copies a directory recursively.
pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Wraps `message` in a request with peer identity metadata.
pub fn from_to<T>(message: T, source: u64, target: u64, cluster_id: &str) -> Request<T> {
    let mut request = Request::new(message);
    let metadata = request.metadata_mut();
    metadata.insert("x-source-node", source.into());
    metadata.insert("x-target-node", target.into());
    metadata.insert("x-cluster-id", cluster_id.parse().unwrap());
    request
}

#[derive(Default)]
struct TestObserver {
    resets: AtomicU64,
    paused: AtomicBool,
}

impl Observer for TestObserver {
    fn applied(&self, _revision: u64, _changes: &[Change]) {
        while self.paused.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn access_changed(&self, _: &dyn Reader, _: Option<&[Op]>) {}

    fn reset(&self, _revision: u64) {
        self.resets.fetch_add(1, Ordering::Relaxed);
    }
}

struct Slot {
    dir: PathBuf,
    /// The advertised address. It differs from `socket` when the node is behind a proxy.
    address: String,
    socket: String,
    observer: Arc<TestObserver>,
    replica: Option<Replica>,
    /// Set for a node that joins a running cluster.
    join: Option<Join>,
    /// The peer TLS configuration.
    tls: Option<Arc<NodeTls>>,
}

impl Slot {
    /// Creates a slot. The address is saved next to the data directory so that another process can
    /// start the same node.
    fn new(root: &Path, id: u64, join: Option<Join>) -> Self {
        let address_file = root.join(format!("{id}.address"));
        let address = std::fs::read_to_string(&address_file).unwrap_or_else(|_| free_address());
        std::fs::write(&address_file, &address).unwrap();
        Self {
            dir: root.join(id.to_string()),
            socket: address.clone(),
            address,
            observer: Arc::default(),
            replica: None,
            join,
            tls: None,
        }
    }
}

pub struct Cluster {
    root: PathBuf,
    /// Deletes the root directory on drop. `None` if the caller owns the directory.
    owned: Option<tempfile::TempDir>,
    slots: BTreeMap<u64, Slot>,
    /// Address overrides that are passed to each node at startup.
    pub moved: BTreeMap<u64, String>,
}

impl Cluster {
    /// Allocates addresses and directories for a cluster without starting any nodes.
    pub fn prepare(nodes: u64) -> Self {
        let root = tempfile::tempdir().unwrap();
        let mut cluster = Self::prepare_in(root.path(), nodes);
        cluster.owned = Some(root);
        cluster
    }

    /// Like [`Self::prepare`], but uses a directory that outlives this process.
    pub fn prepare_in(root: &Path, nodes: u64) -> Self {
        let slots = (1..=nodes).map(|id| (id, Slot::new(root, id, None))).collect();
        Self { root: root.to_owned(), owned: None, slots, moved: BTreeMap::new() }
    }

    /// Assigns a new address to a stopped node.
    pub fn relocate(&mut self, id: u64) -> String {
        let slot = self.slots.get_mut(&id).unwrap();
        slot.socket = free_address();
        slot.address.clone_from(&slot.socket);
        slot.address.clone()
    }

    /// Starts a second node with this ID at a new address, and returns the first one, which keeps running.
    pub async fn start_clone(&mut self, id: u64, dir: &Path) -> Replica {
        let original = self.slots.get_mut(&id).unwrap().replica.take().unwrap();
        self.relocate(id);
        self.start_node_on(id, dir).await.unwrap();
        original
    }

    /// Makes a node advertise a different address, such as a proxy's. Must be called before the
    /// node first starts.
    pub fn reach_through(&mut self, id: u64, address: String) {
        self.slots.get_mut(&id).unwrap().address = address;
    }

    /// Prepares a node that will join the cluster later.
    pub fn prepare_joiner(&mut self, id: u64, cluster_id: Option<String>) {
        let slot = Slot::new(&self.root, id, Some(Join { cluster_id }));
        assert!(self.slots.insert(id, slot).is_none(), "node {id} already exists");
    }

    /// Sets a node's TLS configuration, which takes effect on its next start.
    pub fn secure(&mut self, id: u64, tls: Arc<NodeTls>) {
        self.slots.get_mut(&id).unwrap().tls = Some(tls);
    }

    pub async fn start_joiner(&mut self, id: u64) {
        self.prepare_joiner(id, None);
        self.start_node(id).await.unwrap();
    }

    /// Stops a removed node and drops it from the test cluster.
    pub async fn forget(&mut self, id: u64) {
        self.stop_node(id).await;
        self.slots.remove(&id);
    }

    /// Returns the membership change that adds node `id`.
    pub fn add(&self, id: u64) -> MemberChange {
        MemberChange::Add { id, addresses: self.advertise(id) }
    }

    pub fn advertise(&self, id: u64) -> Advertise {
        Advertise {
            http: format!("127.0.0.1:{}", 10_000 + id),
            grpc: format!("127.0.0.1:{}", 20_000 + id),
            raft: self.slots[&id].address.clone(),
        }
    }

    /// Starts a cluster and waits until every node is ready.
    pub async fn start(nodes: u64) -> Self {
        Self::start_tuned(nodes, &tuning()).await
    }

    pub async fn start_tuned(nodes: u64, tuning: &Tuning) -> Self {
        let mut cluster = Self::prepare(nodes);
        cluster.start_all(tuning).await;
        cluster
    }

    /// Starts the given nodes without waiting until they are ready.
    pub async fn start_nodes(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            self.start_node(id).await.unwrap();
        }
    }

    pub async fn stop_nodes(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            self.stop_node(id).await;
        }
    }

    /// Waits until a running node fails because of its data directory, and returns the reason.
    pub async fn exit_reason(&self, id: u64) -> String {
        let failure = tokio::time::timeout(TIMEOUT, self.node(id).failure()).await;
        let Ok(StartError::DataDir(reason)) = failure else { panic!("node {id}: {failure:?}") };
        reason
    }

    /// Asserts that a node rejects its data directory at startup, and returns the reason.
    pub async fn start_error(&mut self, id: u64) -> String {
        let result = self.start_node(id).await;
        let Err(StartError::DataDir(reason)) = result else { panic!("node {id}: {result:?}") };
        reason
    }

    /// Starts a node that fails on a peer's first request, and returns the reason. That request can
    /// arrive during startup or after it.
    pub async fn error_on_first_contact(&mut self, id: u64) -> String {
        match self.start_node(id).await {
            Ok(()) => self.exit_reason(id).await,
            Err(StartError::DataDir(reason)) => reason,
            Err(error) => panic!("node {id}: {error:?}"),
        }
    }

    fn ids(&self) -> Vec<u64> {
        self.slots.keys().copied().collect()
    }

    pub async fn start_all(&mut self, tuning: &Tuning) {
        for id in self.ids() {
            self.start_node_tuned(id, tuning.clone()).await.unwrap();
        }
        self.all_ready().await;
    }

    pub async fn stop_all(&mut self) {
        self.stop_nodes(self.ids()).await;
    }

    pub async fn start_node(&mut self, id: u64) -> Result<(), StartError> {
        let dir = self.dir(id).to_owned();
        self.start_node_on(id, &dir).await
    }

    pub async fn start_node_tuned(&mut self, id: u64, tuning: Tuning) -> Result<(), StartError> {
        let dir = self.dir(id).to_owned();
        self.start_with(id, &dir, tuning).await
    }

    pub async fn start_node_on(&mut self, id: u64, dir: &Path) -> Result<(), StartError> {
        self.start_with(id, dir, tuning()).await
    }

    async fn start_with(&mut self, id: u64, dir: &Path, tuning: Tuning) -> Result<(), StartError> {
        let initial_cluster = match self.slots[&id].join {
            None => self.initial_cluster(),
            Some(_) => BTreeMap::new(),
        };
        let advertise = self.advertise(id);
        let peer_addresses = self.moved.clone();
        let slot = self.slots.get_mut(&id).unwrap();
        let raft_listener = bind(&slot.socket).await;
        let config = Config {
            node_id: id,
            data_dir: dir.to_owned(),
            raft_listener,
            advertise,
            initial_cluster,
            peer_addresses,
            join: slot.join.clone(),
            tls: slot.tls.clone(),
            history_limit: 100,
            version: "test".into(),
            tuning,
        };
        let observer = Arc::clone(&slot.observer);
        slot.replica = Some(Replica::start(config, observer).await?);
        Ok(())
    }

    /// Returns the value of `--initial-cluster`.
    pub fn initial_cluster(&self) -> BTreeMap<u64, String> {
        let initial_members = self.slots.iter().filter(|(_, slot)| slot.join.is_none());
        initial_members.map(|(id, slot)| (*id, slot.address.clone())).collect()
    }

    /// Returns a path for a temporary file that is deleted with the cluster.
    pub fn file(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    pub async fn stop_node(&mut self, id: u64) {
        if let Some(replica) = &self.slots[&id].replica {
            replica.shutdown().await;
            self.wait_for_close(id).await;
        }
    }

    /// Waits until a stopped node has released its storage. Peer connections can keep it open
    /// briefly after shutdown.
    pub async fn wait_for_close(&mut self, id: u64) {
        drop(self.slots.get_mut(&id).unwrap().replica.take());
        // The directory lock is released last.
        let lock = std::fs::File::open(self.dir(id).join("LOCK")).unwrap();
        eventually("the storage is closed", || lock.try_lock().is_ok()).await;
    }

    pub async fn stop(mut self) {
        self.stop_all().await;
        // A node that failed to start also closes its storage asynchronously.
        for id in self.ids() {
            if self.dir(id).join("LOCK").exists() {
                self.wait_for_close(id).await;
            }
        }
        if let Some(root) = self.owned {
            root.close().unwrap();
        }
    }

    pub fn wipe(&self, id: u64) {
        std::fs::remove_dir_all(self.dir(id)).unwrap();
    }

    pub fn dir(&self, id: u64) -> &Path {
        &self.slots[&id].dir
    }

    pub fn raft_address(&self, id: u64) -> &str {
        &self.slots[&id].address
    }

    pub fn resets(&self, id: u64) -> u64 {
        self.slots[&id].observer.resets.load(Ordering::Relaxed)
    }

    /// Pauses or resumes applying entries on a node. A paused node blocks a thread.
    pub fn pause_apply(&self, id: u64, paused: bool) {
        self.slots[&id].observer.paused.store(paused, Ordering::Relaxed);
    }

    pub fn node(&self, id: u64) -> &Replica {
        self.slots[&id].replica.as_ref().unwrap()
    }

    pub fn is_running(&self, id: u64) -> bool {
        self.slots[&id].replica.is_some()
    }

    pub fn running(&self) -> impl Iterator<Item = &Replica> {
        self.slots.values().filter_map(|slot| slot.replica.as_ref())
    }

    pub async fn all_ready(&self) {
        eventually("every node is ready", || self.running().all(Replica::ready)).await;
    }

    pub async fn all_registered(&self) {
        let members = self.slots.len();
        eventually("every node is registered on every node", || {
            self.running().all(|replica| query::nodes(&replica.view()).unwrap().len() == members)
        })
        .await;
    }

    pub fn digests(&self) -> Vec<[u8; 32]> {
        // Hashing a large state is slow, so take all views before the state changes again.
        let views: Vec<_> = self.running().map(Replica::view).collect();
        views.iter().map(|view| digest(view).unwrap()).collect()
    }

    pub async fn converged(&self) {
        eventually("every node has applied the same entries", || {
            let applied: Vec<_> = self.running().map(|node| node.status().applied_index).collect();
            applied.windows(2).all(|pair| pair[0] == pair[1])
        })
        .await;
        let equal = || self.digests().windows(2).all(|pair| pair[0] == pair[1]);
        eventually("every node has the same state", equal).await;
    }

    /// Waits for a leader that has quorum and returns its ID.
    pub async fn leader(&self) -> u64 {
        let is_leader = |replica: &&Replica| {
            let status = replica.status();
            status.leader_id == Some(status.node_id) && status.has_quorum
        };
        let deadline = test_deadline();
        loop {
            if let Some(leader) = self.running().find(is_leader) {
                return leader.node_id();
            }
            assert!(Instant::now() < deadline, "timed out waiting for a leader");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

/// Returns an unused address. The port is left closed until its node starts, because a starting
/// node would wait on a peer that accepts connections but never responds. No other test uses this
/// IP address, so the port remains free.
fn free_address() -> String {
    loopback::free_port(loopback::own_ip()).to_string()
}

/// Binds to `address` with retries, because a stopped node's listener closes asynchronously.
async fn bind(address: &str) -> TcpListener {
    let deadline = test_deadline();
    loop {
        match TcpListener::bind(address) {
            Ok(listener) => return listener,
            Err(error) => assert!(Instant::now() < deadline, "{address} is still in use: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
