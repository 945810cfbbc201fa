//! The components of a running node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use llm_config_domain::{Applied, Operation};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::{Raft, ServerState};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tonic::Request;

use crate::batch::Batcher;
use crate::batch::write::{Attempt, Write};
use crate::error::ProposeError;
use crate::local::{Local, Proof};
use crate::network::connections::{PeerClient, Purpose};
use crate::network::peer_identity;
use crate::peers::voters::Voters;
use crate::requests::{group, stream};
use crate::status::EngineStats;
use crate::storage::directory::Directory;
use crate::storage::hang::DiskWait;
use crate::storage::log::LogStore;
use crate::storage::space::{Space, grows};
use crate::storage::state::StateMachine;
use crate::timings::Durations;
use crate::types::Types;

/// How long shutdown waits for a running compaction.
const MAINTENANCE_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Node-level counters that don't belong to a specific component.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) proposals: AtomicU64,
    pub(crate) forwarded: AtomicU64,
    failed: [AtomicU64; FAILURES.len()],
    pub(crate) write_time: Durations,
    pub(crate) read_rounds: AtomicU64,
    pub(crate) read_served: AtomicU64,
    pub(crate) read_failed: AtomicU64,
    pub(crate) read_index_time: Durations,
    pub(crate) leader_changes: AtomicU64,
    pub(crate) elections: AtomicU64,
}

/// The failure reasons for client writes. A write that failed as `unknown` may still have been
/// applied.
const FAILURES: [&str; 4] = ["no_leader", "overloaded", "storage_full", "unknown"];

impl Counters {
    pub(crate) fn add(counter: &AtomicU64) {
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the result of a client write received by this node.
    pub(crate) fn observe_write(&self, outcome: &Result<Applied, ProposeError>, latency: Duration) {
        let [no_leader, overloaded, storage_full, unknown] = &self.failed;
        match outcome {
            Ok(_) => self.write_time.observe(latency),
            Err(ProposeError::NoLeader | ProposeError::NotReady | ProposeError::Migrating) => {
                Self::add(no_leader)
            }
            Err(ProposeError::Overloaded) => Self::add(overloaded),
            Err(ProposeError::StorageFull(_)) => Self::add(storage_full),
            Err(ProposeError::OutcomeUnknown) => Self::add(unknown),
            // Invalid commands, incomplete upgrades, and shutdowns are not counted.
            Err(
                ProposeError::Invalid(_) | ProposeError::NotFinalized | ProposeError::Failed(_),
            ) => {}
        }
    }

    pub(crate) fn failures(&self) -> [(&'static str, u64); FAILURES.len()] {
        let mut failures = FAILURES.map(|reason| (reason, 0));
        for (failure, count) in failures.iter_mut().zip(&self.failed) {
            failure.1 = count.load(Ordering::Relaxed);
        }
        failures
    }
}

/// Coordinates background maintenance such as compaction. Shutdown waits for the running task.
pub(crate) struct Maintenance {
    /// Allows one task at a time. Closed on shutdown.
    pub(crate) busy: Arc<Semaphore>,
    pub(crate) stop: Arc<AtomicBool>,
}

impl Maintenance {
    fn new() -> Self {
        Self { busy: Arc::new(Semaphore::new(1)), stop: Arc::new(AtomicBool::new(false)) }
    }

    /// Stops the running task and prevents new tasks from starting.
    pub(crate) async fn end(&self) {
        self.stop.store(true, Ordering::Release);
        if tokio::time::timeout(MAINTENANCE_STOP_TIMEOUT, self.busy.acquire()).await.is_err() {
            tracing::warn!("timed out waiting for compaction to stop");
        }
        self.busy.close();
    }
}

/// A running node.
pub(crate) struct Node {
    pub(crate) local: Arc<Local>,
    pub(crate) raft: Raft<Types, StateMachine>,
    pub(crate) log: LogStore,
    pub(crate) directory: Arc<Directory>,
    pub(crate) counters: Counters,
    pub(crate) space: Space,
    /// The most recently sampled statistics for the log and state engines.
    pub(crate) engines: Mutex<[EngineStats; 2]>,
    pub(crate) maintenance: Maintenance,
    pub(crate) disk_wait: DiskWait,
    /// Signals a change of the leader or of this node's role. openraft's own channel changes with
    /// every append, which would wake every request in flight.
    pub(crate) leader_changed: watch::Sender<()>,
    pub(crate) held_writes: group::Queue,
    /// The newest stream to a leader, which may be closed.
    pub(crate) forward_stream: Mutex<Option<Arc<stream::Writes>>>,
    /// Writes to be forwarded to the leader while no stream is open.
    pub(crate) forwards: Batcher<Write, Attempt>,
    /// Local reads waiting for the leader's commit index. The response is `None` if no leader
    /// confirmed it.
    pub(crate) reads: Batcher<(), Option<u64>>,
    /// Limits the number of in-flight proposals on this node.
    pub(crate) slots: Arc<Semaphore>,
    /// Limits the total size of in-flight commands, in units of [`Node::BYTES_UNIT`].
    pub(crate) bytes: Arc<Semaphore>,
    /// Held by the leader for the duration of a membership change.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
}

impl Node {
    /// The number of bytes represented by one permit in the byte budget.
    pub(crate) const BYTES_UNIT: usize = 1024;

    pub(crate) fn new(
        local: Arc<Local>,
        raft: Raft<Types, StateMachine>,
        log: LogStore,
        directory: Arc<Directory>,
    ) -> Self {
        let slots = Arc::new(Semaphore::new(local.tuning.proposals_in_flight_max));
        let space = Space::new(&local.tuning);
        let units = local.tuning.proposal_bytes_in_flight_max / Self::BYTES_UNIT;
        Self {
            held_writes: group::Queue::new(local.tuning.proposals_in_flight_max),
            local,
            raft,
            log,
            directory,
            counters: Counters::default(),
            space,
            engines: Mutex::default(),
            maintenance: Maintenance::new(),
            disk_wait: DiskWait::default(),
            leader_changed: watch::Sender::default(),
            forward_stream: Mutex::default(),
            forwards: Batcher::default(),
            reads: Batcher::default(),
            slots,
            bytes: Arc::new(Semaphore::new(units)),
            changing: Arc::default(),
        }
    }

    /// Returns the leader's ID and peer address, if known.
    pub(crate) fn leader(&self) -> Option<(u64, String)> {
        let server = self.raft.server_metrics();
        leader_of(&server.borrow_watched()).map(|(id, address)| (id, address.to_owned()))
    }

    /// Like [`Self::leader`], without the address.
    pub(crate) fn leader_id(&self) -> Option<u64> {
        leader_of(&self.raft.server_metrics().borrow_watched()).map(|(id, _)| id)
    }

    pub(crate) fn appended_bytes(&self) -> u64 {
        self.log.stats().bytes.load(Ordering::Relaxed)
    }

    /// Returns the reason this node is out of space, if it is.
    pub(crate) fn full(&self) -> Option<String> {
        let reason = self.space.full(self.appended_bytes())?;
        Some(format!("node {} {reason}", self.local.node_id()))
    }

    pub(crate) fn is_disk_full(&self, id: u64) -> bool {
        let is_local = id == self.local.node_id();
        if is_local { self.space.is_disk_full() } else { self.space.is_peer_disk_full(id) }
    }

    /// Returns whether the leader reaches a majority of voters whose disks are not full.
    pub(crate) fn majority_has_space(&self) -> bool {
        if !self.leads() {
            return self.local.majority_has_space.load(Ordering::Relaxed);
        }
        let (voters, own_id) = (self.voters(), self.local.node_id());
        let has_space =
            |id: &u64| (*id == own_id || self.local.reachable(*id)) && !self.is_disk_full(*id);
        voters.is_majority(&voters.0.iter().flatten().copied().filter(has_space).collect())
    }

    /// Returns whether node `id` is out of space, and the cluster can continue without it.
    pub(crate) fn must_pause(&self, id: u64) -> bool {
        if self.is_disk_full(id) {
            return self.majority_has_space();
        }
        let is_local = id == self.local.node_id();
        let is_full =
            if is_local { self.space.is_quota_full() } else { self.space.is_peer_full(id) };
        is_full && self.local.smaller_quotas.lock().contains(&id)
    }

    /// Returns whether a leader is currently committing entries without this node.
    pub(crate) fn is_paused(&self) -> bool {
        let timeout = self.local.contact_timeout();
        self.must_pause(self.local.node_id())
            && !self.leads()
            && self.local.contacts.leader_quorum_age().is_some_and(|age| age <= timeout)
    }

    /// Returns whether this node is out of space and cannot pause instead of blocking writes.
    pub(crate) fn blocks_writes(&self) -> bool {
        self.full().is_some() && !self.must_pause(self.local.node_id())
    }

    /// Returns the ID of another voter that blocks writes, if any.
    pub(crate) fn full_peer(&self) -> Option<u64> {
        let blocks_writes = |id: &u64| self.voters().contains(*id) && !self.must_pause(*id);
        self.space.full_peers().into_iter().find(blocks_writes)
    }

    /// Rejects operations that consume space if any voter blocks writes. The leader enforces this
    /// for all voters based on their reports. Learners are ignored because they can't delay a
    /// commit.
    pub(crate) fn check_space(&self, operation: &Operation) -> Result<(), ProposeError> {
        if !grows(operation) {
            return Ok(());
        }
        // A leader that is about to pause uses its reserve until another voter has taken over.
        let local_reason = self.full().filter(|_| {
            self.voters().contains(self.local.node_id())
                && (self.blocks_writes() || self.space.is_exhausted(self.appended_bytes()))
        });
        let reason = local_reason.or_else(|| {
            let peer = self.full_peer().filter(|_| self.leads())?;
            Some(format!("node {peer} is out of space"))
        });
        match reason {
            Some(reason) => {
                self.space.rejected();
                Err(ProposeError::StorageFull(reason))
            }
            None => Ok(()),
        }
    }

    /// Returns how long a disk write can take before the disk is considered hung.
    pub(crate) fn disk_wait_max(&self) -> Duration {
        self.local.tuning.election_timeout_max * 2
    }

    /// Returns how long the disk has been unresponsive, if it is hung.
    pub(crate) fn hung_disk(&self) -> Option<Duration> {
        Some(self.disk_wait.age()).filter(|age| *age >= self.disk_wait_max())
    }

    /// Returns whether this node's disk is hung and its peers have moved on to another leader.
    pub(crate) fn is_deposed(&self) -> bool {
        let lease = self.local.tuning.election_timeout_max;
        self.hung_disk().is_some() && self.local.unconfirmed().is_none_or(|age| age > lease)
    }

    /// Returns whether this node's state is below the base format.
    pub(crate) fn is_migrating(&self) -> bool {
        self.local.state.active_format() < llm_config_domain::BASE_FORMAT
    }

    pub(crate) fn leads(&self) -> bool {
        let metrics = self.raft.metrics();
        metrics.borrow_watched().state == ServerState::Leader
    }

    /// Waits until this node observes that it is no longer the leader.
    pub(crate) async fn deposed(&self) {
        let server = self.raft.server_metrics();
        self.wait_for_leadership(|| server.borrow_watched().state != ServerState::Leader).await;
    }

    async fn wait_for_leadership(&self, condition: impl Fn() -> bool) {
        // This cannot fail, because the node owns the sender.
        drop(self.leader_changed.subscribe().wait_for(|()| condition()).await);
    }

    /// Returns the peer address of every voter and learner.
    pub(crate) fn members(&self) -> BTreeMap<u64, String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.nodes().map(|(id, node)| (*id, node.addr.clone())).collect()
    }

    pub(crate) fn voters(&self) -> Voters {
        Voters::of(&self.raft.metrics().borrow_watched())
    }

    /// Records an accepted message from the leader.
    pub(crate) fn record_leader_contact(&self, proof: Option<Proof>) {
        self.local.contacts.record_leader_contact(proof, self.local.state.progress().index);
    }

    /// Returns a peer client for requests made on behalf of this node's clients.
    pub(crate) fn peer(&self, id: u64, address: &str) -> Result<PeerClient, String> {
        self.local.link(id, address).client(Purpose::Request)
    }

    pub(crate) fn request<T>(&self, target: u64, message: T, timeout: Duration) -> Request<T> {
        let mut request = Request::new(message);
        peer_identity::stamp(&self.local, target, &mut request);
        request.set_timeout(timeout);
        request
    }

    /// Waits briefly before a retry, returning early if a leader other than `previous` is elected.
    pub(crate) async fn wait_for_leader(&self, previous: Option<u64>, deadline: Instant) {
        let until = deadline.min(Instant::now() + Duration::from_millis(100));
        // A timeout is expected here.
        drop(tokio::time::timeout_at(until.into(), self.another_leader(previous)).await);
    }

    /// Waits until a node other than `previous` becomes the leader.
    pub(crate) async fn another_leader(&self, previous: Option<u64>) {
        self.wait_for_leadership(|| self.leader_id().is_some_and(|id| Some(id) != previous)).await;
    }
}

/// Returns the leader's ID and address, or `None` if either is unknown. For example, a joining node
/// has no addresses until it receives the membership.
fn leader_of(server: &RaftServerMetrics<Types>) -> Option<(u64, &str)> {
    let id = server.current_leader?;
    Some((id, &server.membership_config.get_node(&id)?.addr))
}
