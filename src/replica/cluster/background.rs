//! Background tasks: node registration, pings, format upgrades, and monitoring of the Raft core and
//! storage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::{
    Applied, BootstrapCluster, Command, Node as Registration, Operation, Rejection, query,
};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::metrics::{RaftMetrics, WaitError};
use tokio::sync::watch;
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::cluster::ping::ping_node;
use crate::cluster::{
    bootstrap, comparison, confirmed, election, full_disk, hung_disk, leader_change,
    leader_failure, lineage, links, log_retention, lost_files, membership, migration, resign,
    sweep,
};
use crate::error::StartError;
use crate::node::Node;
use crate::progress;
use crate::requests::{group, propose, stream};
use crate::status::Replay;
use crate::storage::directory::Identity;
use crate::types::Types;

const INTERVAL: Duration = Duration::from_millis(250);
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(1);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The actor recorded for commands proposed by these tasks.
const ACTOR: &str = "system";

/// A node's background tasks and their configuration.
pub(crate) struct BackgroundTasks {
    pub(crate) node: Arc<Node>,
    pub(crate) registration: Registration,
    pub(crate) history_limit: u64,
    pub(crate) replay: watch::Sender<Replay>,
}

impl BackgroundTasks {
    /// Runs all tasks until the node stops.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        let work = async {
            let mut ticks = tokio::time::interval(INTERVAL);
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            let mut last_ping: Option<Instant> = None;
            let mut identity_written = self.node.local.identity.cluster_id.is_some();
            loop {
                ticks.tick().await;
                identity_written = identity_written || self.write_identity();
                self.check_own_removal();
                if self.node.leads() && self.node.local.state.cluster_id().is_none() {
                    // The ping activates the base format, which every other command needs.
                    last_ping = Some(Instant::now());
                    self.ping().await;
                    self.propose_cluster_id().await;
                }
                self.register().await;
                self.limit_change_log().await;
                if last_ping.is_none_or(|at| at.elapsed() >= PING_INTERVAL) {
                    last_ping = Some(Instant::now());
                    self.ping().await;
                }
            }
        };
        // Run the detectors in separate tasks, because the futures below may block on disk I/O.
        let mut tasks = JoinSet::new();
        let node = Arc::clone(&self.node);
        tasks.spawn(async move { hung_disk::watch(&node).await });
        let node = Arc::clone(&self.node);
        tasks.spawn(async move {
            futures::future::join(progress::watch(&node), resign::watch(&node)).await;
        });
        tasks.spawn(group::run(Arc::clone(&self.node)));
        tasks.spawn(stream::maintain(Arc::clone(&self.node)));
        tasks.spawn(links::watch(Arc::clone(&self.node)));
        tasks.spawn(super::usage::watch(Arc::clone(&self.node)));
        // On a follower, every append wakes this future, which would poll all of those below.
        tasks.spawn(Self::watch_core(Arc::clone(&self.node)));
        tokio::select! {
            () = work => {}
            () = self.watch_corruption() => {}
            () = log_retention::watch(&self.node) => {}
            () = sweep::watch(&self.node) => {}
            () = comparison::watch(&self.node) => {}
            () = confirmed::watch(&self.node) => {}
            () = election::watch(&self.node) => {}
            () = lost_files::watch(&self.node) => {}
            () = leader_failure::watch_silence(&self.node) => {}
            () = self.watch_recovery() => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
        tasks.shutdown().await;
    }

    /// Fails the node if the Raft core exits unexpectedly. The core shuts itself down after a
    /// storage error. If it panics, the only signal is that its channel closes.
    async fn watch_core(node: Arc<Node>) {
        leader_change::watch(&node).await;
        let state = node.raft.metrics().borrow_watched().running_state.clone();
        let local = &node.local;
        match state {
            // Normal shutdown.
            Err(Fatal::Stopped) => {}
            Err(error) => local.fail(match (local.state.newer(), node.directory.corruption()) {
                (Some(newer), _) => newer.into(),
                (None, Some(corruption)) => StartError::DataDir(corruption),
                (None, None) => StartError::Runtime(format!("replication stopped: {error}")),
            }),
            Ok(()) => local.fail(StartError::Runtime("replication stopped unexpectedly".into())),
        }
    }

    /// Stops the node as soon as any read detects corruption, since other data may be corrupt too.
    async fn watch_corruption(&self) {
        let mut corruption = self.node.directory.watch_corruption();
        // The directory outlives this node's tasks.
        if let Ok(report) = corruption.wait_for(Option::is_some).await
            && let Some(message) = report.clone()
        {
            self.node.local.fail(StartError::DataDir(message));
        }
        std::future::pending::<()>().await;
    }

    /// Persists the cluster ID in the identity file. The ID is needed at startup, before the state
    /// machine is opened.
    fn write_identity(&self) -> bool {
        let Some(cluster_id) = self.node.local.state.cluster_id() else { return false };
        let identity =
            Identity { cluster_id: Some(cluster_id), ..self.node.local.identity.clone() };
        match self.node.directory.write_identity(&identity) {
            Ok(()) => true,
            Err(error) => {
                tracing::error!(%error, "failed to write identity file");
                false
            }
        }
    }

    /// Stops this node if its local state marks it as removed. `ping` performs the same check on
    /// peer responses.
    fn check_own_removal(&self) {
        let local = &self.node.local;
        if local.failure().is_none() && local.state.is_removed(local.node_id()) {
            bootstrap::stop_removed(&self.node);
        }
    }

    async fn propose_cluster_id(&self) {
        if !self.node.leads() || self.node.local.state.cluster_id().is_some() {
            return;
        }
        let bootstrap_command = BootstrapCluster {
            cluster_id: Uuid::new_v4().to_string(),
            history_limit: self.history_limit,
        };
        let cluster_id = bootstrap_command.cluster_id.clone();
        if let Some(Applied { result: Ok(_), .. }) =
            self.propose(Operation::BootstrapCluster(bootstrap_command)).await
        {
            tracing::info!(cluster_id, "bootstrapped cluster");
        }
    }

    async fn limit_change_log(&self) {
        let Some(entries) = self.node.local.tuning.change_log_entries_max else { return };
        let Ok(meta) = query::meta(&self.node.local.state.view()) else { return };
        let is_due = meta.history.change_log_entries_max != Some(entries);
        if is_due && self.node.leads() {
            self.propose(Operation::LimitChangeLog(entries)).await;
        }
    }

    async fn register(&self) {
        let own_id = self.node.local.node_id();
        let state = &self.node.local.state;
        if state.cluster_id().is_none()
            || state.registered(own_id).is_some_and(|existing| existing == self.registration)
            // The node is being removed, so its registration would be rejected.
            || state.registry().removed.contains_key(&own_id)
            // The node would never see its registration, and would propose it on every tick.
            || full_disk::rejects_entries(&self.node)
        {
            return;
        }
        let applied = self.propose(Operation::RegisterNode(self.registration.clone())).await;
        if let Some(Applied { result: Err(Rejection::NodeIdTaken { .. }), .. }) = applied {
            self.node.local.fail(StartError::DataDir(format!(
                "node ID {own_id} is already registered with a different data directory; node IDs \
                cannot be reused, so start this node with a new ID"
            )));
        }
    }

    /// Proposes `operation`. Returns `None` on failure, and the caller retries on the next tick.
    async fn propose(&self, operation: Operation) -> Option<Applied> {
        let command = Command::new(ACTOR, operation);
        propose::propose(&self.node, &command.into(), Instant::now() + PROPOSE_TIMEOUT).await.ok()
    }

    async fn ping(&self) {
        let replay = *self.replay.borrow();
        let mut members = self.node.members();
        // A learner has no membership config until it receives its first snapshot, but it still
        // needs to detect that it has been removed.
        if members.is_empty() && self.node.local.cluster_id().is_some() {
            members = self.node.local.addresses.claimed();
        }
        let member_ids = members.keys().copied().collect();
        self.node.local.contacts.keep(&member_ids);
        self.node.local.progress.keep(&member_ids);
        self.node.local.reports.keep(&member_ids);
        self.node.local.peers.keep(&member_ids);
        self.node.local.connections.prune(&member_ids);
        self.node.local.addresses.set_registered(members.clone());
        let own_id = self.node.local.node_id();
        let pings = members.iter().filter(|(id, _)| **id != own_id);
        let replies = futures::future::join_all(
            pings.map(|(id, address)| ping_node(&self.node, *id, address)),
        )
        .await;
        let responded = |id| replies.iter().flatten().any(|reply| reply.node_id == id);
        let unresponsive: BTreeSet<u64> =
            member_ids.iter().copied().filter(|id| *id != own_id && !responded(*id)).collect();
        let results = members.keys().filter(|id| **id != own_id).zip(&replies);
        let errors = results.filter_map(|(id, reply)| Some((*id, reply.as_ref().err()?)));
        lineage::stop_if_superseded(&self.node, errors);
        self.probe_new_addresses(&members, &unresponsive).await;
        if replies.iter().flatten().any(|reply| reply.removed)
            && self.node.local.failure().is_none()
        {
            bootstrap::stop_removed(&self.node);
        }
        comparison::compare(&self.node, &member_ids);
        let peers: BTreeSet<u64> = member_ids.into_iter().filter(|id| *id != own_id).collect();
        // Learners have no say in the time, because their own clocks may be the problem.
        let voters = self.node.voters();
        let voting_peers: BTreeSet<u64> =
            peers.iter().copied().filter(|id| voters.contains(*id)).collect();
        // Only learners can correct a sole voter's clock.
        let has_sole_voter = voters.0.iter().all(|set| set.len() == 1);
        let clock_peers = if has_sole_voter { &peers } else { &voting_peers };
        // A node that doesn't know the members yet would take its own clock for a majority.
        if !members.is_empty() {
            self.compare_clocks(clock_peers, replay);
        }
        if self.node.leads() {
            membership::resume_changes(&self.node).await;
        }
        if !members.is_empty() {
            let responses = replies.iter().map(|reply| reply.as_ref().ok());
            let replies = peers.into_iter().zip(responses).collect();
            self.node.local.upgrade.lock().observe(&replies, Instant::now());
            migration::activate(&self.node, &replies).await;
        }
    }

    /// Pings unresponsive members at the addresses they last advertised. Without this, a candidate
    /// could not collect votes from nodes whose address has changed.
    async fn probe_new_addresses(
        &self,
        members: &BTreeMap<u64, String>,
        unresponsive: &BTreeSet<u64>,
    ) {
        if members.is_empty() {
            // Return early so that a new learner keeps the addresses it has received.
            return;
        }
        let addresses = &self.node.local.addresses;
        let moved = addresses.moved(members).into_iter();
        for (id, address) in moved.filter(|(id, _)| unresponsive.contains(id)) {
            let previous = addresses.set_override(id, Some(address.clone()));
            if ping_node(&self.node, id, &members[&id]).await.is_ok() {
                tracing::info!(node = id, address, "reached member at new address");
            } else {
                addresses.set_override(id, previous);
            }
        }
    }

    /// Updates the cluster time after a round of pings that began in the state `replay`.
    fn compare_clocks(&self, peers: &BTreeSet<u64>, replay: Replay) {
        let local = &self.node.local;
        local.record_applied_time();
        local.clocks.compare(peers);
        // A round that began before the replay ended may have missed the peers that made it possible.
        let is_settled = replay != Replay::Running && replay == *self.replay.borrow();
        local.clocks.set_guess_settled(is_settled);
    }

    /// Waits until the entries that are in the log when a leader makes contact have been applied or
    /// replaced. openraft's `wait_for_recovery` also waits for later entries, and under steady writes
    /// the newest one is never committed yet.
    async fn replayed(&self) -> Result<(), WaitError> {
        let wait = self.node.raft.wait(None);
        let committed = |metrics: &RaftMetrics<Types>| metrics.cluster_committed.map(|id| id.index);
        let first = wait.metrics(|now| committed(now).is_some(), "leader contact").await?;
        let covers_log = |now: &RaftMetrics<Types>| {
            committed(now) >= now.last_log_index.min(first.last_log_index)
        };
        let covered = wait.metrics(covers_log, "log is committed").await?;
        wait.applied_index_at_least(committed(&covered), "log is applied").await?;
        Ok(())
    }

    /// Enables cached reads once all entries committed before the restart have been reapplied, or
    /// once it is clear that there is no leader to provide the commit index.
    async fn watch_recovery(&self) {
        loop {
            if let Ok(Ok(())) = tokio::time::timeout(Duration::from_secs(5), self.replayed()).await
            {
                // A guess from before the leader made contact is missing that leader's clock.
                self.node.local.clocks.set_guess_settled(false);
                self.replay.send_replace(Replay::Complete);
                break;
            }
            // The Raft core may still report the leader from before the restart.
            // A node with a full disk may never have caught up with a leader that is now gone.
            let lease = self.node.local.tuning.election_timeout_max;
            let counts = |age| age <= lease || !self.node.space.is_disk_full();
            let leader_age = self.node.local.contacts.leader_quorum_age();
            let has_leader = self.node.leads() || leader_age.is_some_and(counts);
            if !has_leader && self.replay.send_replace(Replay::WithoutLeader) == Replay::Running {
                if self.node.local.state.cluster_id().is_some() {
                    tracing::warn!("no leader since startup; serving cached reads from local data");
                } else if !self.node.local.awaits_cluster() {
                    tracing::warn!(
                        "no leader has contacted this node; if the cluster was bootstrapped without \
                        it, restart it with --join and an empty data directory, then run \
                        `llm-config cluster add`"
                    );
                }
            }
            // The wait timed out or the core has stopped. In the latter case it returns
            // immediately, so sleep to avoid a busy loop.
            tokio::time::sleep(INTERVAL).await;
        }
        std::future::pending::<()>().await;
    }
}
