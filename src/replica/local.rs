//! Node-local shared state, including what this node knows about its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use llm_config_domain::query;
use llm_config_net::tls::{Failures, NodeTls};
use llm_config_proto::internal::identify_reply::StopState;
use openraft::RaftMetrics;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::cluster::comparison::Comparison;
use crate::cluster::reports::Reports;
use crate::cluster::resign::Backoff;
use crate::cluster::upgrade::Upgrade;
use crate::config::{Join, Tuning};
use crate::error::StartError;
use crate::fitness::{self, History};
use crate::network::connections::{Connections, Link};
use crate::peers::addresses::Addresses;
use crate::peers::clocks::Clocks;
use crate::peers::leader_silence::LeaderSilence;
use crate::peers::quorum_contact::QuorumContact;
use crate::peers::voters::Voters;
use crate::progress::Tracker;
use crate::storage::directory::Identity;
use crate::storage::state;
use crate::timings::{Peers, SnapshotTimings};
use crate::types::Types;

/// Allows for the one-second ping interval plus up to one second for the ping itself.
const PING_MARGIN: Duration = Duration::from_secs(2);

/// The node state that is shared with the networking code.
pub(crate) struct Local {
    pub(crate) identity: Identity,
    /// The version this node is running.
    pub(crate) release: String,
    /// Set if this node was started to join a cluster.
    pub(crate) join: Option<Join>,
    /// The peer TLS state, or `None` if nodes communicate in plaintext.
    pub(crate) secure: Option<Arc<Secure>>,
    /// The ID of the cluster this node has joined. Used until the ID is available from the state.
    joined: OnceLock<String>,
    pub(crate) tuning: Tuning,
    pub(crate) state: Arc<state::Shared>,
    pub(crate) contacts: Contacts,
    pub(crate) leader_silence: LeaderSilence,
    pub(crate) progress: Tracker,
    pub(crate) yields: Backoff,
    /// See `cluster::leader_change`.
    pub(crate) leader_change_reason: Mutex<Option<(String, Instant)>>,
    pub(crate) clocks: Clocks,
    pub(crate) reports: Reports,
    pub(crate) history: Mutex<History>,
    pub(crate) upgrade: Mutex<Upgrade>,
    pub(crate) addresses: Addresses,
    pub(crate) connections: Connections,
    pub(crate) comparison: Comparison,
    /// Follower acknowledgments. Only used while this node is the leader.
    pub(crate) followers: QuorumContact,
    /// Whether the leader can commit entries without the nodes whose disks are full.
    pub(crate) majority_has_space: AtomicBool,
    /// The voters that pause at their quotas. The leader decides this too.
    pub(crate) smaller_quotas: Mutex<Vec<u64>>,
    /// On the leader, a lower bound for the log index of the newest write, which may still be held.
    pub(crate) expected_index: AtomicU64,
    pub(crate) peers: Peers,
    pub(crate) snapshots_sent: SnapshotTimings,
    last_vote_micros: AtomicU64,
    stop_state: Mutex<StopState>,
    /// The fatal error that is stopping this node, if any.
    failure: watch::Sender<Option<StartError>>,
    raft: OnceLock<WatchReceiverOf<Types, RaftMetrics<Types>>>,
}

/// The peer TLS configuration and connection failure counters.
pub(crate) struct Secure {
    pub(crate) tls: Arc<NodeTls>,
    /// Handshake failures on inbound connections.
    pub(crate) inbound: Failures,
    /// Handshake failures on outbound connections.
    pub(crate) outbound: Failures,
    /// Messages whose claimed sender does not match the peer certificate.
    pub(crate) impersonations: Failures,
}

impl Secure {
    pub(crate) fn new(tls: Arc<NodeTls>) -> Self {
        Self {
            tls,
            inbound: Failures::new("inbound peer connection failed"),
            outbound: Failures::new("outbound peer connection failed"),
            impersonations: Failures::new("rejected message from peer"),
        }
    }
}

impl Local {
    pub(crate) fn new(
        identity: Identity,
        addresses: Addresses,
        release: String,
        join: Option<Join>,
        secure: Option<Arc<Secure>>,
        tuning: Tuning,
        state: Arc<state::Shared>,
    ) -> Self {
        let upgrade = Mutex::new(Upgrade::new(tuning.auto_finalize_after));
        Self {
            connections: Connections::new(secure.clone(), &tuning),
            progress: Tracker::default(),
            yields: Backoff::new(tuning.progress_timeout()),
            history: Mutex::new(History::new(fitness::link_timeout(&tuning))),
            identity,
            release,
            join,
            secure,
            joined: OnceLock::new(),
            tuning,
            state,
            contacts: Contacts::new(),
            leader_silence: LeaderSilence::default(),
            leader_change_reason: Mutex::default(),
            clocks: Clocks::default(),
            reports: Reports::default(),
            upgrade,
            addresses,
            comparison: Comparison::default(),
            followers: QuorumContact::default(),
            expected_index: AtomicU64::new(0),
            majority_has_space: AtomicBool::new(false),
            smaller_quotas: Mutex::default(),
            peers: Peers::default(),
            snapshots_sent: SnapshotTimings::default(),
            last_vote_micros: AtomicU64::new(0),
            stop_state: Mutex::default(),
            failure: watch::Sender::new(None),
            raft: OnceLock::new(),
        }
    }

    /// Passes the time of the last applied entry to `clocks`, as long as it can improve the estimate.
    pub(crate) fn record_applied_time(&self) {
        if self.clocks.handle().is_agreed() {
            return;
        }
        // The log time only helps to choose between clocks, so the node can run without it.
        if let Ok(meta) = query::meta(&self.state.view()) {
            self.clocks.record_log_time(meta.last_time_ms);
        }
    }

    pub(crate) fn node_id(&self) -> u64 {
        self.identity.node_id
    }

    /// Returns the connections to node `id`. `address` is the node's address in the membership.
    pub(crate) fn link(&self, id: u64, address: &str) -> Arc<Link> {
        self.connections.link(id, &self.addresses.of(id, address))
    }

    /// Returns whether a peer has recently responded to this node. Requests from the peer don't
    /// count, because they can arrive even when the peer itself is unreachable.
    pub(crate) fn reachable(&self, id: u64) -> bool {
        let fresh = self.tuning.election_timeout_max
            + PING_MARGIN
            + self.progress.allowances.excused_silence();
        self.contacts.age(id).is_some_and(|age| age <= fresh)
    }

    /// Returns how long this node can go without evidence of a quorum before it reports that it has no
    /// leader. No read depends on this for its freshness.
    ///
    /// Unlike in [`Self::reachable`], the whole allowance applies immediately. A leader only learns of
    /// congestion from a response that is already late, and must then resume its heartbeats.
    pub(crate) fn contact_timeout(&self) -> Duration {
        self.tuning.election_timeout_max + self.progress.allowances.total()
    }

    /// Returns whether this node has detected corruption and is about to exit.
    pub(crate) fn is_corrupt(&self) -> bool {
        self.state.directory.corruption().is_some()
    }

    /// Returns whether this node's state may be incorrect and therefore must not be copied. If no
    /// majority can settle a mismatch, an operator resolves it by stopping the faulty node.
    pub(crate) fn is_suspect(&self) -> bool {
        let mut differing = self.comparison.outcome().differing;
        let differs = differing.remove(&self.node_id()).is_some();
        self.is_corrupt() || differs && differing.into_keys().any(|id| self.reachable(id))
    }

    /// Stores the Raft metrics receiver once the core has been created.
    pub(crate) fn set_metrics(&self, raft: WatchReceiverOf<Types, RaftMetrics<Types>>) {
        if self.raft.set(raft).is_err() {
            tracing::debug!("Raft metrics already set");
        }
    }

    pub(crate) fn is_voter(&self, id: u64) -> bool {
        self.raft.get().is_some_and(|raft| Voters::of(&raft.borrow_watched()).contains(id))
    }

    /// Records the latency of a vote request.
    pub(crate) fn voted(&self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.last_vote_micros.store(micros, Ordering::Relaxed);
    }

    /// Returns the latency of the most recent vote request.
    pub(crate) fn last_vote(&self) -> Duration {
        Duration::from_micros(self.last_vote_micros.load(Ordering::Relaxed))
    }

    /// Returns the time since a quorum last acknowledged this leader, or `None` if that has never
    /// happened. Called for every outgoing peer message.
    pub(crate) fn unconfirmed(&self) -> Option<Duration> {
        self.confirmed().map(|at| at.elapsed())
    }

    /// Returns the most recent time at which a quorum acknowledged this leader.
    fn confirmed(&self) -> Option<Instant> {
        let metrics = self.raft.get()?.borrow_watched();
        let voters = metrics.membership_config.membership().get_joint_config();
        self.followers.confirmed(self.node_id(), metrics.current_term, voters)
    }

    /// Returns the cluster ID from the state, falling back to the identity file until the log has
    /// been replayed.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        let cluster_id = self.state.cluster_id().or_else(|| self.identity.cluster_id.clone());
        cluster_id.or_else(|| self.joined.get().cloned())
    }

    /// Records that this node has joined a cluster. The ID must already be stored in the identity
    /// file.
    pub(crate) fn joined(&self, cluster_id: String) {
        if let Err(other) = self.joined.set(cluster_id) {
            tracing::debug!(other, "cluster ID already set");
        }
    }

    /// Returns whether this node is still waiting to join a cluster.
    pub(crate) fn awaits_cluster(&self) -> bool {
        self.join.is_some() && self.cluster_id().is_none()
    }

    /// Returns the shutdown progress that this node reports to its peers.
    pub(crate) fn stop_state(&self) -> StopState {
        *self.stop_state.lock()
    }

    pub(crate) fn set_stop_state(&self, state: StopState) {
        *self.stop_state.lock() = state;
    }

    /// Stops the node with a fatal error. Only the first error is recorded.
    pub(crate) fn fail(&self, failure: StartError) {
        self.failure.send_if_modified(|current| {
            let first = current.is_none();
            if first {
                tracing::error!(reason = %failure, "stopping node");
                *current = Some(failure);
            }
            first
        });
    }

    pub(crate) fn failure(&self) -> Option<StartError> {
        self.failure.borrow().clone()
    }

    pub(crate) fn watch_failure(&self) -> watch::Receiver<Option<StartError>> {
        self.failure.subscribe()
    }
}

/// Tracks the last contact with each peer and the freshness of the local state.
pub(crate) struct Contacts {
    pub(crate) started: Instant,
    /// The initial value of [`Self::clock_ms`]. It is randomized so that timestamps from a previous
    /// process can't be mistaken for timestamps from this one.
    started_ms: u64,
    /// The [`Self::clock_ms`] time of the last contact with the leader, or 0 if there has been
    /// none.
    leader: AtomicU64,
    /// The latest time at which a leader has reported that it had a quorum, on the same clock.
    leader_quorum: AtomicU64,
    caught_up: Mutex<CaughtUp>,
    /// The last contact time for each node. This is updated on every message, so updating an
    /// existing entry is lock-free.
    nodes: ArcSwap<BTreeMap<u64, Arc<AtomicU64>>>,
}

/// The latest time as of which this node is known to have applied all committed entries.
#[derive(Default)]
struct CaughtUp {
    at: Option<Instant>,
    /// A commit index received from the leader, and the time it was current. Once that index is
    /// applied, the state is up to date as of that time.
    pending: Option<(u64, Instant)>,
}

/// A freshness proof attached to a message from the leader. It states that the log up to `index`
/// contains every write acknowledged before a certain time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Proof {
    pub(crate) index: u64,
    /// A lower bound on the time the message was sent, measured on the receiver's
    /// [`Contacts::clock_ms`].
    pub(crate) sent_ms: u64,
    /// The time since a quorum last acknowledged the leader. Another node may have been elected in
    /// that window.
    pub(crate) unconfirmed: Duration,
}

/// A lower bound on a peer's clock, derived from its most recent response.
///
/// This does not require synchronized clocks. Each response carries the time at which the peer sent
/// it. No matter how long messages are delayed, the peer's clock has since advanced by at least the
/// time elapsed locally since the response arrived.
#[derive(Default)]
pub(crate) struct PeerClock(Mutex<Option<(u64, Instant)>>);

/// Responses older than this are ignored to limit the effect of clock drift.
const RESPONSE_AGE_MAX: Duration = Duration::from_secs(10);

impl PeerClock {
    /// Records a response that the peer sent at `clock_ms`.
    pub(crate) fn record(&self, clock_ms: u64) {
        *self.0.lock() = Some((clock_ms, Instant::now()));
    }

    /// Returns a lower bound on the peer's current clock, or 0 if unknown.
    pub(crate) fn lower_bound_ms(&self) -> u64 {
        let Some((clock_ms, received_at)) = *self.0.lock() else { return 0 };
        let since = received_at.elapsed();
        if since > RESPONSE_AGE_MAX {
            return 0;
        }
        clock_ms.saturating_add(u64::try_from(since.as_millis()).unwrap_or(0))
    }
}

impl CaughtUp {
    fn advance(&mut self, applied: u64) {
        if let Some((commit, at)) = self.pending
            && applied >= commit
        {
            self.at = self.at.max(Some(at));
            self.pending = None;
        }
    }

    /// Records that `index` was the commit index at time `at`.
    fn committed(&mut self, index: u64, at: Instant, applied: u64) {
        if applied >= index {
            self.at = self.at.max(Some(at));
            self.pending = None;
        } else if self.pending.is_none() {
            self.pending = Some((index, at));
        }
    }
}

impl Contacts {
    fn new() -> Self {
        Self {
            started: Instant::now(),
            started_ms: rand::random_range(1..1 << 60),
            leader: AtomicU64::new(0),
            leader_quorum: AtomicU64::new(0),
            caught_up: Mutex::default(),
            nodes: ArcSwap::default(),
        }
    }

    /// Returns the monotonic clock in milliseconds. The result is never 0.
    pub(crate) fn clock_ms(&self) -> u64 {
        let elapsed_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.started_ms.saturating_add(elapsed_ms)
    }

    /// Converts a [`Self::clock_ms`] timestamp to an `Instant`.
    fn at(&self, clock_ms: u64) -> Option<Instant> {
        self.started.checked_add(Duration::from_millis(clock_ms.checked_sub(self.started_ms)?))
    }

    fn since(&self, clock_ms: u64) -> Option<Duration> {
        self.at(clock_ms).map(|at| at.elapsed())
    }

    /// Records an accepted message from the leader. `applied` is this node's applied index.
    pub(crate) fn record_leader_contact(&self, proof: Option<Proof>, applied: u64) {
        self.leader.fetch_max(self.clock_ms(), Ordering::Relaxed);
        let mut caught_up = self.caught_up.lock();
        caught_up.advance(applied);
        let Some(proof) = proof else { return };
        // A timestamp in the future must refer to the clock of a previous process on this node.
        let sent_at = self.at(proof.sent_ms).filter(|sent| *sent <= Instant::now());
        if let Some(at) = sent_at.and_then(|sent| sent.checked_sub(proof.unconfirmed)) {
            caught_up.committed(proof.index, at, applied);
        }
    }

    /// Like [`Self::record_leader_contact`], but for the leader itself, whose applied index may trail
    /// its commit index.
    pub(crate) fn leads(&self, committed: u64, unconfirmed: Duration, applied: u64) {
        let mut caught_up = self.caught_up.lock();
        caught_up.advance(applied);
        if let Some(at) = Instant::now().checked_sub(unconfirmed) {
            caught_up.committed(committed, at, applied);
        }
    }

    /// Returns the time since the last accepted message from the leader.
    pub(crate) fn leader_age(&self) -> Option<Duration> {
        self.since(self.leader.load(Ordering::Relaxed))
    }

    /// Records that the leader last had a quorum `age_ms` ago.
    pub(crate) fn record_leader_quorum(&self, age_ms: u64) {
        self.leader_quorum.fetch_max(self.clock_ms().saturating_sub(age_ms), Ordering::Relaxed);
    }

    /// Returns the time since this node last followed a leader that had a quorum, or `None` if it
    /// hasn't since it started. A message alone proves nothing, because a leader without a quorum
    /// keeps sending heartbeats to the nodes that it still reaches.
    pub(crate) fn leader_quorum_age(&self) -> Option<Duration> {
        let quorum_age = self.since(self.leader_quorum.load(Ordering::Relaxed))?;
        Some(quorum_age.max(self.leader_age()?))
    }

    /// Returns an upper bound on the age of the state, given the applied index. Contact with the
    /// leader is not sufficient, because after a partition a node receives messages from the leader
    /// before it has caught up.
    pub(crate) fn staleness(&self, applied: u64) -> Option<Duration> {
        let mut caught_up = self.caught_up.lock();
        caught_up.advance(applied);
        caught_up.at.map(|at| at.elapsed())
    }

    /// Records contact with a node. Entries for non-members are removed by the next call to
    /// [`Self::keep`].
    pub(crate) fn record_contact(&self, id: u64) {
        let now = self.clock_ms();
        if let Some(last_contact) = self.nodes.load().get(&id) {
            last_contact.fetch_max(now, Ordering::Relaxed);
            return;
        }
        self.nodes.rcu(|nodes| {
            let mut nodes = BTreeMap::clone(nodes);
            nodes.entry(id).or_default().fetch_max(now, Ordering::Relaxed);
            nodes
        });
    }

    /// Removes all nodes that are not in `members`.
    pub(crate) fn keep(&self, members: &BTreeSet<u64>) {
        self.nodes.rcu(|nodes| {
            let mut nodes = BTreeMap::clone(nodes);
            nodes.retain(|id, _| members.contains(id));
            nodes
        });
    }

    pub(crate) fn age(&self, id: u64) -> Option<Duration> {
        self.since(self.nodes.load().get(&id)?.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retains_only_members() {
        let contacts = Contacts::new();
        contacts.record_contact(1);
        contacts.record_contact(3);
        contacts.keep(&BTreeSet::from([1, 2]));
        assert!(contacts.age(1).is_some() && contacts.age(3).is_none());
    }

    #[test]
    fn leader_messages_prove_only_the_quorum_that_they_report() {
        let mut contacts = Contacts::new();
        contacts.started -= Duration::from_secs(600);
        let age_after_message = |quorum_age_ms| {
            contacts.record_leader_quorum(quorum_age_ms);
            contacts.record_leader_contact(None, 0);
            contacts.leader_quorum_age().map(|age| age.as_secs() / 60)
        };
        assert_eq!(age_after_message(u64::MAX), None, "the leader never had a quorum");
        assert_eq!(age_after_message(900_000), None, "the quorum predates this process");
        assert_eq!(age_after_message(300_000), Some(5));
        assert_eq!(age_after_message(150), Some(0));
        assert_eq!(age_after_message(u64::MAX), Some(0), "a new leader's first message");
    }

    /// Returns the proof for a message sent at the current time.
    fn proof(contacts: &Contacts, index: u64) -> Option<Proof> {
        Some(Proof { index, sent_ms: contacts.clock_ms(), unconfirmed: Duration::ZERO })
    }

    #[test]
    fn lagging_node_is_stale_despite_leader_contact() {
        let contacts = Contacts::new();
        assert_eq!(contacts.staleness(5), None);
        contacts.record_leader_contact(None, 5);
        assert!(contacts.leader_age().is_some());
        assert_eq!(contacts.staleness(5), None, "commit index is unknown");
        contacts.record_leader_contact(proof(&contacts, 100), 5);
        assert_eq!(contacts.staleness(5), None, "only 5 of 100 entries are applied");
        contacts.record_leader_contact(proof(&contacts, 120), 50);
        assert_eq!(contacts.staleness(99), None);
        assert!(contacts.staleness(100).is_some(), "commit index from the first proof is applied");
    }

    #[test]
    fn freshness_is_bounded_by_last_quorum_contact() {
        let mut contacts = Contacts::new();
        contacts.started -= Duration::from_secs(60);
        let caught_up_at = |unconfirmed| {
            let proof = proof(&contacts, 5).map(|proof| Proof { unconfirmed, ..proof });
            contacts.record_leader_contact(proof, 5);
            contacts.caught_up.lock().at
        };
        assert_eq!(caught_up_at(Duration::MAX), None, "no quorum acknowledgment yet");
        let before = Instant::now();
        let silent = caught_up_at(Duration::from_secs(1));
        assert!(silent.is_some_and(|at| at < before), "proof should predate the message");
        assert!(caught_up_at(Duration::ZERO) > silent);
    }

    #[test]
    fn caught_up_node_uses_message_time() {
        let contacts = Contacts::new();
        contacts.record_leader_contact(proof(&contacts, 100), 5);
        std::thread::sleep(Duration::from_millis(20));
        assert!(contacts.staleness(100).is_some_and(|age| age >= Duration::from_millis(20)));
        contacts.record_leader_contact(proof(&contacts, 100), 100);
        let fresh = contacts.staleness(100);
        assert!(fresh.is_some_and(|age| age < contacts.started.elapsed()));
    }

    #[test]
    fn freshness_is_bounded_by_send_time() {
        let delay = Duration::from_secs(3);
        let mut contacts = Contacts::new();
        // Simulate messages that are sent at startup but received three seconds later.
        let proofs: Vec<_> = (0..3).map(|_| proof(&contacts, 5)).collect();
        contacts.started -= delay;
        for proof in proofs {
            contacts.record_leader_contact(proof, 5);
            assert!(contacts.staleness(5).is_some_and(|age| age >= delay));
        }
        contacts.record_leader_contact(proof(&contacts, 5), 5);
        assert!(contacts.staleness(5).is_some_and(|age| age < delay));
    }

    #[test]
    fn ignores_proofs_for_previous_process() {
        let (contacts, before) = (Contacts::new(), Contacts::new());
        contacts.record_leader_contact(proof(&before, 5), 5);
        assert_eq!(contacts.staleness(5), None);
    }

    #[test]
    fn estimates_peer_clock_from_responses() {
        let (clock, contacts) = (PeerClock::default(), Contacts::new());
        assert_eq!(clock.lower_bound_ms(), 0, "no response yet");
        clock.record(contacts.clock_ms());
        std::thread::sleep(Duration::from_millis(20));
        let least = clock.lower_bound_ms();
        assert!(least >= contacts.started_ms + 20 && least <= contacts.clock_ms());
        *clock.0.lock() = Some((7, Instant::now() - 2 * RESPONSE_AGE_MAX));
        assert_eq!(clock.lower_bound_ms(), 0, "old response should be ignored");
    }
}
