//! Client workloads. Each workload uses a separate namespace.

mod access;
mod closing;
mod counter;
mod member;
mod register;
mod secret;
mod session;
mod staleness;
mod txn;
mod versions;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use clap::ValueEnum;
use jepsen_lite::history::{Call, Operation, Outcome, Reply, Scope, Sum};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::task::JoinSet;

use crate::client::{Client, Recorder, Watcher};
use crate::lab::{Target, Targets};
pub use closing::{NAMESPACE as PLAIN, read_all, scan, serve};

/// The maximum think time between operations. Clients share CPUs with the nodes.
const THINK_MS: u64 = 12;
/// The maximum delay after a failed operation.
const FAILED_MS: u64 = 60;
/// How long watches may take to catch up at the end of a run.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);
const ENVIRONMENT: &str = "production";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Workload {
    /// Read, write, compare-and-set and delete individual entries.
    Register,
    /// Increment counters with aggressive retries; each increment must apply exactly once.
    Counter,
    /// Build long version histories with writes, deletes and rollbacks.
    Versions,
    /// Transfer amounts between accounts in transactions.
    Txn,
    /// Watch the entries written by the other workloads.
    Watch,
    /// Check read-your-writes and monotonic reads across nodes.
    Session,
    /// Read with bounded staleness.
    Staleness,
    /// Write and reveal secrets during key rotation.
    Secret,
    /// Create, modify and revoke tokens and roles while they are in use.
    Access,
    /// Poll each node for its member list.
    Member,
}

impl Workload {
    fn namespace(self) -> &'static str {
        match self {
            Self::Register => "jl-register",
            Self::Counter => "jl-counter",
            Self::Versions => "jl-versions",
            Self::Txn => "jl-txn",
            Self::Watch => "jl-watch",
            Self::Session => "jl-session",
            Self::Staleness => "jl-staleness",
            Self::Secret => "jl-secret",
            Self::Access => "jl-access",
            Self::Member => "jl-member",
        }
    }

    pub fn scope(self) -> Scope {
        Scope {
            prefix: format!("{}/", self.namespace()),
            environment: Some(ENVIRONMENT.to_owned()),
        }
    }

    fn key(self, name: impl std::fmt::Display) -> String {
        format!("{}/{name}@{ENVIRONMENT}", self.namespace())
    }

    fn has_entries(self) -> bool {
        !matches!(self, Self::Watch | Self::Member)
    }

    pub fn sums(self) -> Vec<Sum> {
        if self == Self::Txn { txn::sums() } else { Vec::new() }
    }
}

#[derive(Debug, Clone)]
struct WorkerContext {
    recorder: Arc<Recorder>,
    targets: Targets,
    stop: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Worker {
    client: Client,
    rng: StdRng,
    context: WorkerContext,
    value: u64,
    name: u64,
    /// Whether the last operation succeeded.
    last_ok: bool,
}

impl Worker {
    fn new(context: &WorkerContext, seed: u64) -> Self {
        let client = Client::new(context.recorder.clone(), context.targets.clone());
        let name = context.recorder.process();
        let rng = StdRng::seed_from_u64(seed);
        Self { client, rng, context: context.clone(), value: 0, name, last_ok: false }
    }

    /// Sleeps between operations. Returns false once the run is over.
    async fn keep_running(&mut self) -> bool {
        let max_ms = if self.last_ok { THINK_MS } else { FAILED_MS };
        let pause = Duration::from_millis(self.rng.random_range(0..=max_ms));
        tokio::time::sleep(pause).await;
        !self.context.stop.load(Ordering::Relaxed)
    }

    /// Invokes an operation on a random node.
    async fn call(&mut self, call: Call) -> Option<Operation> {
        let target = choose(&self.client.targets(), &mut self.rng);
        let operation = self.client.call(target, call).await;
        self.last_ok = operation.as_ref().is_some_and(|operation| operation.outcome == Outcome::Ok);
        operation
    }

    fn roll(&mut self) -> u32 {
        self.rng.random_range(0..100)
    }

    /// Returns a unique value to write.
    fn unique(&mut self) -> serde_json::Value {
        self.value += 1;
        format!("{}.{}", self.name, self.value).into()
    }

    /// Returns a unique idempotency key.
    fn request(&mut self) -> String {
        self.value += 1;
        format!("r{}.{}", self.name, self.value)
    }
}

/// A sequence of keys that a group of clients works through.
#[derive(Debug, Default)]
struct Entries {
    calls: AtomicU64,
    /// The most recently observed version, used as the expected version for compare-and-set.
    seen: AtomicU64,
}

impl Entries {
    /// Returns the next operation number and key number. The key changes every `calls_per_key`
    /// operations.
    fn next(&self, calls_per_key: u64) -> (u64, u64) {
        let call = self.calls.fetch_add(1, Ordering::Relaxed);
        if call.is_multiple_of(calls_per_key) {
            self.seen.store(0, Ordering::Relaxed);
        }
        (call, call / calls_per_key)
    }

    fn seen(&self) -> u64 {
        self.seen.load(Ordering::Relaxed)
    }

    fn observe(&self, operation: Option<&Operation>) {
        let version = match operation.and_then(|operation| operation.reply.as_ref()) {
            Some(Reply::Entry { entry: Some(entry) }) => entry.version,
            Some(Reply::Written { version, .. }) => *version,
            Some(Reply::Conflict { current_version }) => *current_version,
            _ => return,
        };
        self.seen.store(version, Ordering::Relaxed);
    }
}

/// Spawns client tasks.
struct Spawner<'a> {
    clients: &'a mut JoinSet<()>,
    context: &'a WorkerContext,
    seeds: &'a mut StdRng,
}

impl Spawner<'_> {
    fn add<F>(&mut self, clients: u64, work: impl Fn(Worker) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        for _ in 0..clients {
            self.clients.spawn(work(Worker::new(self.context, self.seeds.random())));
        }
    }
}

fn choose(targets: &[Target], rng: &mut StdRng) -> Target {
    let unreachable = Target { id: 0, grpc: ([127, 0, 0, 1], 1).into() };
    if targets.is_empty() { unreachable } else { targets[rng.random_range(0..targets.len())] }
}

#[derive(Debug)]
pub struct Work {
    clients: JoinSet<()>,
    watchers: JoinSet<()>,
    stop: Arc<AtomicBool>,
    until: tokio::sync::watch::Sender<Option<u64>>,
}

impl Work {
    pub fn start(
        workloads: &BTreeSet<Workload>,
        recorder: &Arc<Recorder>,
        targets: &Targets,
        seed: u64,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (recorder, targets) = (recorder.clone(), targets.clone());
        let context = WorkerContext { recorder, targets, stop: stop.clone() };
        let (until, _) = tokio::sync::watch::channel(None);
        let mut work = Self { clients: JoinSet::new(), watchers: JoinSet::new(), stop, until };
        let mut seeds = StdRng::seed_from_u64(seed);
        let mut spawner =
            Spawner { clients: &mut work.clients, context: &context, seeds: &mut seeds };
        for workload in workloads {
            match workload {
                Workload::Register => register::start(&mut spawner),
                Workload::Counter => counter::start(&mut spawner),
                Workload::Versions => versions::start(&mut spawner),
                Workload::Txn => spawner.add(txn::CLIENTS, txn::work),
                Workload::Session => spawner.add(session::CLIENTS, session::work),
                Workload::Staleness => spawner.add(staleness::CLIENTS, staleness::work),
                Workload::Secret => secret::start(&mut spawner),
                Workload::Access => access::start(&mut spawner),
                Workload::Member => spawner.add(1, member::work),
                // Watchers are started below, because they watch the other workloads' entries.
                Workload::Watch => {}
            }
        }
        if workloads.contains(&Workload::Watch) {
            work.watch(workloads, &context, &mut seeds);
            work.watch_new_changes(&context, &mut seeds);
        }
        work
    }

    fn watch(
        &mut self,
        workloads: &BTreeSet<Workload>,
        context: &WorkerContext,
        seeds: &mut StdRng,
    ) {
        for watched in workloads.iter().filter(|workload| workload.has_entries()) {
            let (recorder, targets) = (context.recorder.clone(), context.targets.clone());
            let watcher = Watcher::new(recorder, targets, watched.scope());
            let mut rng = StdRng::seed_from_u64(seeds.random());
            let until = self.until.subscribe();
            let choose = move |targets: &[Target]| choose(targets, &mut rng);
            self.watchers.spawn(watcher.run(choose, until, WATCH_TIMEOUT));
        }
        let (recorder, targets) = (context.recorder.clone(), context.targets.clone());
        let ahead = Watcher::new(recorder, targets, Workload::Register.scope());
        let mut rng = StdRng::seed_from_u64(seeds.random());
        let choose = move |targets: &[Target]| choose(targets, &mut rng);
        self.watchers.spawn(ahead.watch_future(choose, self.until.subscribe()));
    }

    fn watch_new_changes(&mut self, context: &WorkerContext, seeds: &mut StdRng) {
        let (recorder, targets) = (context.recorder.clone(), context.targets.clone());
        let watcher = Watcher::new(recorder, targets, Workload::Register.scope());
        let mut rng = StdRng::seed_from_u64(seeds.random());
        let choose = move |targets: &[Target]| choose(targets, &mut rng);
        self.watchers.spawn(watcher.watch_new_changes(choose, self.until.subscribe()));
    }

    pub async fn stop(&mut self, timeout: Duration) -> anyhow::Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        join(&mut self.clients, timeout).await
    }

    /// Waits until every watch has delivered all changes up to `revision`.
    pub async fn drain_watches(&mut self, revision: u64) -> anyhow::Result<()> {
        self.until.send_replace(Some(revision));
        join(&mut self.watchers, WATCH_TIMEOUT * 2).await
    }
}

async fn join(tasks: &mut JoinSet<()>, timeout: Duration) -> anyhow::Result<()> {
    let all = async {
        while let Some(result) = tasks.join_next().await {
            result?;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(timeout, all).await.map_err(|_| {
        anyhow::anyhow!("clients did not stop within {timeout:?}") //
    })?
}
