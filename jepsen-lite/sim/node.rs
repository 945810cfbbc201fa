//! The process that runs on each simulated machine: a replica and its request handler.

use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use llm_config_domain::{Address, Applied, Change, Command, Outcome, Reader, Rejection, query};
use llm_config_replica::simulation::{Connection, DurableLog, Listener, World};
use llm_config_replica::{
    Advertise, Config, Join, MemberChange, Observer, Op, ProposeError, Replica, Tuning, View,
};
use tokio::sync::mpsc;

use crate::plan::{Mistake, Plan};

const PORT: u16 = 50_061;
/// The wall-clock time at the start of the simulation (2026-01-01T00:00:00Z).
const EPOCH_MS: u64 = 1_767_225_600_000;
const ACCEPT_QUEUE_SIZE: usize = 256;
const REQUEST_QUEUE_SIZE: usize = 256;

pub fn name(id: u64) -> String {
    format!("n{id}")
}

pub fn address(id: u64) -> String {
    format!("n{id}:{PORT}")
}

pub fn data_dir(id: u64) -> PathBuf {
    PathBuf::from(format!("/n{id}"))
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Maps each tokio runtime to its node, and each node to its wall-clock skew and runtime metrics.
#[derive(Default)]
struct Registry {
    nodes: HashMap<tokio::runtime::Id, u64>,
    skew_ms: BTreeMap<u64, i64>,
    metrics: BTreeMap<u64, tokio::runtime::RuntimeMetrics>,
}

static REGISTRY: LazyLock<Mutex<Registry>> = LazyLock::new(Mutex::default);

pub fn set_skew(id: u64, skew_ms: i64) {
    lock(&REGISTRY).skew_ms.insert(id, skew_ms);
}

/// Returns the number of task polls on all nodes since they last started.
pub fn task_polls() -> u64 {
    lock(&REGISTRY).metrics.values().map(|metrics| metrics.worker_poll_count(0)).sum()
}

fn current_node() -> u64 {
    let runtime = tokio::runtime::Handle::current().id();
    lock(&REGISTRY).nodes.get(&runtime).copied().unwrap_or(0)
}

/// Connects the replica to turmoil's network and clock, and to the simulated disks.
pub struct SimWorld;

impl World for SimWorld {
    fn connect(
        &self,
        address: String,
    ) -> Pin<Box<dyn Future<Output = io::Result<Connection>> + Send>> {
        let from = current_node();
        Box::pin(async move { crate::partial::connect(from, address).await.map(Connection::new) })
    }

    fn wall_clock_ms(&self) -> u64 {
        let elapsed = turmoil::sim_elapsed().unwrap_or_default().as_millis();
        let node = current_node();
        let skew = lock(&REGISTRY).skew_ms.get(&node).copied().unwrap_or(0);
        (EPOCH_MS + u64::try_from(elapsed).unwrap_or(0)).saturating_add_signed(skew)
    }

    fn disk_latency(&self) -> Option<Duration> {
        llm_config_simdisk::latency(&data_dir(current_node()))
    }
}

/// A request sent to a node.
#[derive(Debug, Clone)]
pub enum Request {
    Write(Box<Command>),
    /// A read that must reflect all previously acknowledged writes.
    Linearizable(Address),
    /// A read at the given revision or later.
    Session(Address, u64),
    /// A read from the node's local state that also reports its staleness.
    Stale(Address),
    Members(MemberChange),
    /// Takes a snapshot and purges all but this many log entries.
    Snapshot(u64),
    Election,
    Transfer(u64),
}

/// An entry returned by a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadEntry {
    pub version: u64,
    pub revision: u64,
    /// The operation that wrote this version.
    pub operation: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    Written {
        revision: u64,
        version: u64,
        replayed: bool,
    },
    /// The state machine rejected the write.
    Rejected(String),
    /// The write was definitely not applied.
    NotApplied(String),
    /// The write might have been applied.
    Unknown,
    Read {
        revision: u64,
        entry: Option<ReadEntry>,
        age: Option<Duration>,
    },
    ReadFailed(String),
    Done,
    MemberChangeFailed(String),
    /// An unexpected response, which counts as a violation.
    Unexpected(String),
}

pub struct Submission {
    pub number: u64,
    pub request: Request,
    pub timeout: Duration,
}

/// State shared between a machine and the simulation driver.
#[derive(Default)]
pub struct Slot {
    pub replica: Option<Replica>,
    /// The exit reason, if the process exited on its own.
    pub exit_reason: Option<String>,
    requests: Option<mpsc::Sender<Submission>>,
    pub responses: Vec<(u64, Response)>,
}

impl Slot {
    /// Submits a request. Returns false if the node isn't accepting requests.
    pub fn submit(&self, submission: Submission) -> bool {
        self.replica.is_some()
            && self.requests.as_ref().is_some_and(|requests| requests.try_send(submission).is_ok())
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

pub type Shared<T> = Arc<Mutex<T>>;

/// Digests of the changes applied at each revision, which must match across nodes.
#[derive(Default)]
pub struct Seen {
    changes: BTreeMap<u64, (u64, u32)>,
    pub contradictions: Vec<String>,
}

struct ChangeObserver {
    id: u64,
    seen: Shared<Seen>,
}

impl Observer for ChangeObserver {
    fn applied(&self, revision: u64, changes: &[Change]) {
        let digest = crc32fast::hash(format!("{changes:?}").as_bytes());
        let mut seen = lock(&self.seen);
        let (first, known) = *seen.changes.entry(revision).or_insert((self.id, digest));
        if known != digest {
            let contradiction =
                format!("revision {revision} differs between n{first} and n{}", self.id);
            seen.contradictions.push(contradiction);
        }
    }

    fn access_changed(&self, _state: &dyn Reader, _changed: Option<&[Op]>) {}

    fn reset(&self, _revision: u64) {}
}

#[derive(Clone)]
pub struct NodeProcess {
    pub id: u64,
    pub initial_members: u64,
    pub tuning: Tuning,
    history_limit: u64,
    pub mistake: Option<Mistake>,
    pub slot: Shared<Slot>,
    pub seen: Shared<Seen>,
}

impl NodeProcess {
    pub fn new(plan: &Plan, id: u64, seen: &Shared<Seen>) -> Self {
        Self {
            id,
            initial_members: plan.initial_members,
            tuning: plan.tuning.clone(),
            history_limit: plan.history_limit,
            mistake: plan.mistake,
            slot: Arc::default(),
            seen: Arc::clone(seen),
        }
    }

    fn config(&self, listener: Listener) -> Config {
        let joins = self.id > self.initial_members;
        let advertise = Advertise {
            http: format!("{}:8080", name(self.id)),
            grpc: format!("{}:50051", name(self.id)),
            raft: address(self.id),
        };
        let peers = (1..=self.initial_members).map(|id| (id, address(id)));
        Config {
            node_id: self.id,
            data_dir: data_dir(self.id),
            raft_listener: listener,
            advertise,
            initial_cluster: if joins { BTreeMap::new() } else { peers.collect() },
            peer_addresses: BTreeMap::new(),
            join: joins.then(Join::default),
            tls: None,
            history_limit: self.history_limit,
            version: "simulated".into(),
            tuning: self.tuning.clone(),
        }
    }

    /// Runs the node. This never returns; the task is dropped when the machine is stopped.
    pub async fn run(self) -> turmoil::Result {
        let runtime = tokio::runtime::Handle::current();
        lock(&REGISTRY).nodes.insert(runtime.id(), self.id);
        lock(&REGISTRY).metrics.insert(self.id, runtime.metrics());
        let exit_reason = match self.serve().await {
            Ok(reason) => reason,
            Err(error) => format!("failed to start: {error}"),
        };
        {
            let mut slot = lock(&self.slot);
            slot.replica = None;
            slot.exit_reason = Some(exit_reason);
        }
        std::future::pending().await
    }

    async fn serve(&self) -> Result<String, Box<dyn std::error::Error>> {
        let socket = turmoil::net::TcpListener::bind(("0.0.0.0", PORT)).await?;
        let (accept_tx, accept_rx) = mpsc::channel(ACCEPT_QUEUE_SIZE);
        tokio::spawn(async move {
            loop {
                match socket.accept().await {
                    // Drop the connection if the accept queue is full.
                    Ok((stream, _)) => drop(accept_tx.try_send(Connection::new(stream))),
                    // The peer has already disconnected.
                    Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
                }
            }
        });
        let listener = Listener::new(accept_rx);
        let observer = ChangeObserver { id: self.id, seen: Arc::clone(&self.seen) };
        let replica = Replica::start(self.config(listener), Arc::new(observer)).await?;
        let (requests, mut receiver) = mpsc::channel::<Submission>(REQUEST_QUEUE_SIZE);
        {
            let mut slot = lock(&self.slot);
            slot.replica = Some(replica.clone());
            slot.requests = Some(requests);
        }
        let (shared_replica, slot, mistake) =
            (replica.clone(), Arc::clone(&self.slot), self.mistake);
        tokio::spawn(async move {
            while let Some(submission) = receiver.recv().await {
                let (replica, slot) = (shared_replica.clone(), Arc::clone(&slot));
                tokio::spawn(async move {
                    let response =
                        execute(&replica, submission.request, submission.timeout, mistake).await;
                    lock(&slot).responses.push((submission.number, response));
                });
            }
        });
        Ok(replica.failure().await.to_string())
    }
}

async fn execute(
    replica: &Replica,
    request: Request,
    timeout: Duration,
    mistake: Option<Mistake>,
) -> Response {
    let deadline = Instant::now() + timeout;
    match request {
        Request::Write(command) if mistake == Some(Mistake::AnswersEarly) => {
            let revision = replica.applied_revision() + 1;
            let replica = replica.clone();
            tokio::spawn(async move { drop(replica.propose(*command, deadline).await) });
            Response::Written { revision, version: 0, replayed: false }
        }
        Request::Write(command) => written(replica.propose(*command, deadline).await),
        Request::Linearizable(address) => {
            let confirmed = match mistake {
                Some(Mistake::ReadsUnconfirmed) => Ok(()),
                _ => replica.linearizable(deadline).await,
            };
            match confirmed {
                Ok(()) => read(&replica.view(), &address, None),
                Err(error) => Response::ReadFailed(error.to_string()),
            }
        }
        Request::Session(address, revision) => {
            match replica.wait_revision(revision, deadline).await {
                Ok(()) => read(&replica.view(), &address, None),
                Err(error) => Response::ReadFailed(error.to_string()),
            }
        }
        Request::Stale(address) => {
            let age = replica.staleness();
            read(&replica.view(), &address, age)
        }
        Request::Members(change) => {
            match replica.change_members(change, false, "operator", deadline).await {
                Ok(()) => Response::Done,
                Err(error) => Response::MemberChangeFailed(error.to_string()),
            }
        }
        Request::Snapshot(keep) => {
            replica.snapshot_and_purge(keep).await;
            Response::Done
        }
        Request::Election => {
            replica.start_election().await;
            Response::Done
        }
        Request::Transfer(target) => {
            replica.transfer_leadership_to(target).await;
            Response::Done
        }
    }
}

fn written(outcome: Result<Applied, ProposeError>) -> Response {
    match outcome {
        Ok(Applied { revision, result: Ok(outcome), replayed }) => match outcome {
            Outcome::Set { entry, .. } | Outcome::Deleted { entry } => {
                Response::Written { revision, version: entry.version, replayed }
            }
            other => Response::Unexpected(format!("unexpected write outcome: {other:?}")),
        },
        Ok(Applied {
            result:
                Err(
                    rejection @ (Rejection::NotFound
                    | Rejection::VersionConflict { .. }
                    | Rejection::ClusterNotBootstrapped),
                ),
            ..
        }) => Response::Rejected(rejection.to_string()),
        Ok(Applied { result: Err(rejection), .. }) => {
            Response::Unexpected(format!("unexpected rejection: {rejection}"))
        }
        Err(ProposeError::OutcomeUnknown) => Response::Unknown,
        Err(error) => Response::NotApplied(error.to_string()),
    }
}

fn read(view: &View, address: &Address, age: Option<Duration>) -> Response {
    let try_read = || -> Result<Response, Box<dyn std::error::Error>> {
        let revision = view.revision()?;
        let entry = match query::get(view, address)? {
            Some(entry) => Some(ReadEntry {
                version: entry.version,
                revision: entry.revision,
                operation: entry.comment.parse()?,
            }),
            None => None,
        };
        Ok(Response::Read { revision, entry, age })
    };
    try_read().unwrap_or_else(|error| Response::Unexpected(format!("read failed: {error}")))
}

/// Returns the log that would remain if a power failure discarded all unsynced data now.
pub fn durable_log(id: u64) -> io::Result<DurableLog> {
    const COPY: &str = "/survivors";
    llm_config_simdisk::add(&COPY[1..]);
    for (name, content) in llm_config_simdisk::survivors(&data_dir(id).join("log")) {
        llm_config_simdisk::fs::write(Path::new(COPY).join(name), content)?;
    }
    DurableLog::open(Path::new(COPY))
}
