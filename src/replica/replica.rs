//! The crate's public API. [`Replica`] starts and stops a node, and handles its reads and writes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use llm_config_archive::Summary;
use llm_config_domain::{Applied, CheckedCommand, IntendedMembership, Node as Registration};
use llm_config_proto::internal::identify_reply::StopState;
use llm_config_proto::internal::{IdentifyReply, NodeReport};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Raft, ServerState};
use rocksdb::statistics::Ticker;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::backup;
use crate::backup::BackupError;
use crate::cluster::background::BackgroundTasks;
use crate::cluster::membership::{self, MemberChange, MemberError};
use crate::cluster::upgrade::{self, UpgradeStatus};
use crate::cluster::{
    bootstrap, caches, clients, confirmed, leader_transfer, log_retention, lost_files, ping,
    reports, resign, safe_stop,
};
use crate::config::{Advertise, Config, Join};
use crate::error::{ProposeError, ReadError, StartError};
use crate::fitness::{self, Assessment};
use crate::lifecycle::{check, close, open_storage, raft_config, serve};
use crate::local::{Local, Secure};
use crate::network::client::Network;
use crate::node::Node;
use crate::observer::Observer;
use crate::peers::addresses::Addresses;
use crate::peers::clocks::ClusterClock;
use crate::progress::{self, ClusterProgress};
use crate::requests::{propose, read};
use crate::status::{Member, Probe, Readings, Replay, Role, SpaceStats, Stats, Status};
use crate::storage::directory::{Directory, Identity};
use crate::storage::hang;
use crate::storage::state::Shared;
use crate::storage::view::View;

/// How long shutdown waits for peer connections to close.
const SERVER_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to a running node. Clones refer to the same node.
///
/// Methods return boxed futures so that their implementations aren't recompiled in every binary
/// that awaits them.
#[derive(Clone)]
pub struct Replica {
    inner: Arc<Inner>,
}

struct Inner {
    node: Arc<Node>,
    advertise: Advertise,
    replay: watch::Receiver<Replay>,
    stop: watch::Sender<bool>,
    tasks: parking_lot::Mutex<Vec<JoinHandle<()>>>,
}

impl std::fmt::Debug for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replica")
            .field("node_id", &self.inner.node.local.node_id())
            .finish_non_exhaustive()
    }
}

impl Replica {
    /// Opens the data directory, bootstraps or joins the cluster, and starts serving peers.
    ///
    /// Returns as soon as the node is running, which may be before a leader is elected.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is modified if startup is rejected.
    pub fn start(
        config: Config,
        observer: Arc<dyn Observer>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::open(config, observer))
    }

    async fn open(config: Config, observer: Arc<dyn Observer>) -> Result<Self, StartError> {
        check(&config)?;
        if Directory::is_new(&config.data_dir)
            && config.initial_cluster.is_empty()
            && config.join.is_none()
        {
            return Err(StartError::Usage(format!(
                "{} is empty; start a new node with --initial-cluster (the list of all initial members) or --join",
                config.data_dir.display()
            )));
        }
        hang::probe(&config.data_dir).await?;
        let (directory, mut identity) = Directory::open(&config.data_dir, config.node_id)?;
        let founding = bootstrap::digest(&config.initial_cluster);
        if identity.cluster_id.is_none() && !founding.is_empty() && founding != identity.founding {
            identity.founding = founding;
            directory
                .write_identity(&identity)
                .map_err(|error| StartError::storage(&config.data_dir, &error))?;
        }
        let directory = Arc::new(directory);
        let (state, log) =
            open_storage(&directory, &config.tuning, observer, &mut identity).await?;
        let state_handle = state.shared();
        check_cluster_identity(&config, &directory, &identity, &state_handle)?;
        let registration = Registration {
            id: config.node_id,
            incarnation: identity.incarnation.clone(),
            http: config.advertise.http.clone(),
            grpc: config.advertise.grpc.clone(),
            raft: config.advertise.raft.clone(),
            version: config.version.clone(),
        };
        let addresses = Addresses::new(config.advertise.raft.clone(), config.peer_addresses);
        let local = Arc::new(Local::new(
            identity,
            addresses,
            config.version.clone(),
            config.join.clone(),
            config.tls.clone().map(|tls| Arc::new(Secure::new(tls))),
            config.tuning.clone(),
            state_handle,
        ));
        local.record_applied_time();
        // After a crash, the state can be much older than the log, and this node could be elected
        // before it has replayed the difference.
        if let Some(time_ms) = log.last_command_time_ms() {
            local.clocks.record_log_time(time_ms);
        }
        local.followers.restore(confirmed::load(&directory));
        let raft = Raft::build(
            config.node_id,
            Arc::new(raft_config(&config.tuning, config.node_id)?),
            Network::new(Arc::clone(&local)),
            log.clone(),
            state,
        )
        .await
        .map_err(|error| match directory.corruption() {
            Some(corruption) => StartError::DataDir(corruption),
            None => StartError::Runtime(format!("{}: {error}", config.data_dir.display())),
        })?;
        local.set_metrics(raft.metrics());
        let node = Arc::new(Node::new(local, raft, log, directory));
        log_retention::measure(&node).await;

        let (stop, stop_signal) = watch::channel(false);
        let server = serve(Arc::clone(&node), config.raft_listener, stop_signal.clone())?;
        let startup = match bootstrap::check_disk(&node).await {
            Ok(()) => {
                // From this point on, the node can vote and acknowledge entries.
                node.raft.run();
                bootstrap::create_cluster(&node, &config.initial_cluster).await
            }
            failure => failure,
        };
        if let Err(error) = startup {
            stop.send_replace(true);
            close(&node).await;
            return Err(error);
        }
        let (replay, current_replay) = watch::channel(Replay::Running);
        let background_tasks = BackgroundTasks {
            node: Arc::clone(&node),
            registration,
            history_limit: config.history_limit,
            replay,
        };
        let background_tasks = tokio::spawn(background_tasks.run(stop_signal));
        Ok(Self {
            inner: Arc::new(Inner {
                node,
                advertise: config.advertise,
                replay: current_replay,
                stop,
                tasks: parking_lot::Mutex::new(vec![server, background_tasks]),
            }),
        })
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn node(&self) -> &Arc<Node> {
        &self.inner.node
    }

    /// Returns whether a data directory does not belong to a cluster yet, in which case
    /// [`Config::join`] takes effect. The directory is not opened.
    #[must_use]
    pub fn is_unclaimed(data_dir: &Path) -> bool {
        Directory::is_unclaimed(data_dir)
    }

    /// Returns a consistent view of the applied state.
    #[must_use]
    pub fn view(&self) -> View {
        self.inner.node.local.state.view()
    }

    /// Returns the latest revision applied by this node.
    #[must_use]
    pub fn applied_revision(&self) -> u64 {
        self.inner.node.local.state.progress().revision
    }

    /// Sends a command to the leader and waits until the leader has applied it. Can be called on
    /// any node.
    ///
    /// If the state machine rejects the command, the rejection is returned in [`Applied::result`]
    /// rather than as an error.
    ///
    /// # Errors
    /// Returns [`ProposeError::OutcomeUnknown`] if the write may have been applied. Any other error
    /// means that it was not.
    pub fn propose(
        &self,
        command: impl Into<CheckedCommand>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        self.propose_checked(command.into(), deadline)
    }

    /// This is not generic, so that each caller's crate doesn't compile the whole write path.
    fn propose_checked(
        &self,
        command: CheckedCommand,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        Box::pin(async move {
            let started_at = Instant::now();
            let outcome = self.propose_in_cluster(&command, deadline).await;
            // Record the metrics here so that internally generated commands are excluded.
            self.inner.node.counters.observe_write(&outcome, started_at.elapsed());
            outcome
        })
    }

    async fn propose_in_cluster(
        &self,
        command: &CheckedCommand,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        let node = &self.inner.node;
        let is_writable = || node.local.cluster_id().is_some() && !node.is_migrating();
        if !is_writable() {
            let mut progress = node.local.state.watch_progress();
            let writable = progress.wait_for(|_| is_writable());
            drop(tokio::time::timeout_at(deadline.into(), writable).await);
            if node.local.cluster_id().is_none() {
                return Err(ProposeError::NotReady);
            }
            // Without a leader, a restarted node can't replay its log up to the active format.
            if node.is_migrating() && node.leader_id().is_none() {
                return Err(ProposeError::NoLeader);
            }
        }
        propose::propose(node, command, deadline).await
    }

    /// Changes the cluster membership. Can be called on any node, and is safe to retry because
    /// completed steps are skipped. `force` allows a change that would otherwise fail with
    /// [`MemberError::QuorumAtRisk`].
    ///
    /// # Errors
    /// Returns [`MemberError::OutcomeUnknown`] if the change may have been fully or partially
    /// applied.
    pub fn change_members<'s>(
        &'s self,
        change: MemberChange,
        force: bool,
        actor: &'s str,
        deadline: Instant,
    ) -> BoxFuture<'s, Result<(), MemberError>> {
        Box::pin(membership::change(&self.inner.node, change, force, actor, deadline))
    }

    /// Returns the registered nodes, and the disk IDs of the removed nodes.
    #[must_use]
    pub fn registrations(&self) -> (BTreeMap<u64, Registration>, BTreeMap<u64, String>) {
        let registry = self.inner.node.local.state.registry();
        (registry.nodes, registry.removed)
    }

    /// Returns the stored target size, read replicas and standbys.
    #[must_use]
    pub fn intended_membership(&self) -> IntendedMembership {
        self.inner.node.local.state.intended_membership()
    }

    /// Returns whether this node is a voter in a membership that a new leader can no longer undo.
    #[must_use]
    pub fn is_committed_voter(&self) -> bool {
        let metrics = self.inner.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        *metrics.membership_config.log_id() <= metrics.last_applied
            && metrics.membership_config.voter_ids().any(|id| id == self.node_id())
    }

    /// Returns whether no change to the Raft membership is under way.
    #[must_use]
    pub fn is_membership_settled(&self) -> bool {
        let metrics = self.inner.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        *metrics.membership_config.log_id() <= metrics.last_applied
            && metrics.membership_config.membership().get_joint_config().len() == 1
    }

    /// Returns the verdict on each member, without contacting them.
    #[must_use]
    pub fn assessments(&self) -> BTreeMap<u64, Assessment> {
        let node = &self.inner.node;
        fitness::assess(node, &fitness::evidence(node))
    }

    /// Returns the voters that count toward the failure tolerance.
    #[must_use]
    pub fn available_voters(&self) -> BTreeSet<u64> {
        fitness::available_voters(&self.inner.node)
    }

    /// Describes the members that look healthy by themselves, but that the cluster can't rely on.
    #[must_use]
    pub fn member_warnings(&self) -> Vec<String> {
        fitness::warnings(&self.inner.node)
    }

    /// Reports in ping responses that this node will stop soon.
    pub fn announce_stop(&self) {
        self.inner.node.local.set_stop_state(StopState::Requested);
    }

    /// Returns the random ID of this node's data directory.
    #[must_use]
    pub fn incarnation(&self) -> &str {
        &self.inner.node.local.identity.incarnation
    }

    /// Pings node `id`, which doesn't have to be a member yet.
    ///
    /// # Errors
    /// Returns the reason if that node does not respond at `address`.
    pub async fn probe(&self, id: u64, address: &str) -> Result<Probe, String> {
        let reply = ping::ping_node(&self.inner.node, id, address).await;
        let reply = reply.map_err(|error| error.to_string())?;
        let is_stopping = reply.stop_state() != StopState::Running;
        Ok(Probe { incarnation: reply.incarnation, is_stopping })
    }

    /// Stops this node permanently, because the cluster has reported that it was removed.
    pub fn stop_removed(&self) {
        bootstrap::stop_removed(&self.inner.node);
    }

    /// Waits for at most `limit` until the cluster can keep its quorum without this node, and then
    /// tells the other nodes that this node is stopping.
    pub fn wait_until_dispensable(&self, limit: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let node = &self.inner.node;
            let staleness_max = node.local.tuning.election_timeout_max * 2;
            let has_quorum = || self.staleness().is_some_and(|age| age <= staleness_max);
            let wait = safe_stop::wait(node, has_quorum);
            if !limit.is_zero() && tokio::time::timeout(limit, wait).await.is_err() {
                tracing::warn!("stopping after {limit:?}, although the cluster needs this node");
            }
            node.local.set_stop_state(StopState::Stopping);
        })
    }

    /// Clears the caches on all other members. Returns the number of entries removed, or an error,
    /// for each member.
    pub async fn clear_other_caches(&self, actor: &str) -> Vec<(u64, Result<u64, String>)> {
        let node = &self.inner.node;
        let replies = self.others().map(|Member { id, addresses, .. }| async move {
            (id, caches::clear(node, id, &addresses.raft, actor).await)
        });
        futures::future::join_all(replies).await
    }

    /// Sends a query to [`Observer::clients`] on all other members. Returns a response or an error
    /// for each member.
    pub async fn clients_of_others(&self, query: Bytes) -> Vec<(u64, Result<Bytes, String>)> {
        self.clients_of(query, |_| true).await
    }

    /// Like [`Self::clients_of_others`], but fails immediately for members that `should_ask` rejects.
    pub async fn clients_of(
        &self,
        query: Bytes,
        should_ask: impl Fn(&Member) -> bool,
    ) -> Vec<(u64, Result<Bytes, String>)> {
        let (node, query) = (&self.inner.node, &query);
        let (asked, skipped): (Vec<_>, Vec<_>) = self.others().partition(should_ask);
        let replies = asked.into_iter().map(|Member { id, addresses, .. }| async move {
            (id, clients::fetch(node, id, &addresses.raft, query.clone()).await)
        });
        let mut replies = futures::future::join_all(replies).await;
        replies.extend(skipped.iter().map(|member| (member.id, Err("no response".to_owned()))));
        replies
    }

    /// Returns this node's report and the recent reports of its peers, without contacting them.
    #[must_use]
    pub fn node_reports(&self) -> BTreeMap<u64, NodeReport> {
        reports::all(&self.inner.node)
    }

    /// Returns the names of every other member's master keys, current key first, or `None` for a
    /// member that did not respond.
    pub async fn master_keys_of_others(&self) -> Vec<(u64, Option<Vec<String>>)> {
        let replies = self.ping_others().await.into_iter();
        replies.map(|(id, reply)| (id, reply.map(|reply| reply.master_keys))).collect()
    }

    /// Returns the state of the upgrade as of the last round of pings.
    #[must_use]
    pub fn upgrade_status(&self) -> UpgradeStatus {
        let local = &self.inner.node.local;
        local.upgrade.lock().status(local.state.active_format())
    }

    /// Pings every other member, and describes the ones that prevent finalization.
    pub async fn upgrade_blockers(&self) -> Vec<String> {
        let replies = self.ping_others().await;
        upgrade::blockers(&replies.iter().map(|(id, reply)| (*id, reply.as_ref())).collect())
    }

    /// Pings every other member. Returns `None` for a member that did not respond.
    pub async fn ping_others(&self) -> Vec<(u64, Option<IdentifyReply>)> {
        let replies =
            self.others().map(|member| async move { (member.id, self.ping(&member).await) });
        futures::future::join_all(replies).await
    }

    /// Pings another member. Returns `None` if it did not respond.
    pub async fn ping(&self, member: &Member) -> Option<IdentifyReply> {
        ping::ping_node(&self.inner.node, member.id, &member.addresses.raft).await.ok()
    }

    fn others(&self) -> impl Iterator<Item = Member> {
        let local_id = self.inner.node.local.node_id();
        self.status().members.into_iter().filter(move |member| member.id != local_id)
    }

    /// Returns whether this node is still waiting to join a cluster.
    #[must_use]
    pub fn awaits_cluster(&self) -> bool {
        self.inner.node.local.awaits_cluster()
    }

    /// Uses ReadIndex to wait until [`Self::view`] reflects every write acknowledged before this
    /// call.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn linearizable(&self, deadline: Instant) -> BoxFuture<'_, Result<(), ReadError>> {
        Box::pin(read::linearizable(&self.inner.node, deadline))
    }

    /// Waits until this node has applied `revision`.
    ///
    /// # Errors
    /// Returns [`ReadError::Behind`] if the deadline expires first.
    pub async fn wait_revision(&self, revision: u64, deadline: Instant) -> Result<(), ReadError> {
        read::wait_revision(&self.inner.node, revision, deadline).await
    }

    /// Returns the time since the last contact with a leader that had a quorum, or with a quorum if
    /// this node is the leader. Returns `None` if there has been no such contact.
    #[must_use]
    pub fn leader_contact_age(&self) -> Option<Duration> {
        self.quorum_age().unwrap_or_else(|| self.inner.node.local.contacts.leader_quorum_age())
    }

    /// Returns an upper bound on the age of this node's state, or `None` if unknown. The state
    /// includes every write acknowledged longer ago than this. Time spent suspended is not counted
    /// if the monotonic clock stops during suspend.
    #[must_use]
    pub fn staleness(&self) -> Option<Duration> {
        let local = &self.inner.node.local;
        match self.quorum_age() {
            Some(age) if self.has_applied_all() => age,
            Some(_) | None => local.contacts.staleness(local.state.progress().index),
        }
    }

    /// Returns whether this leader has applied all committed entries, including at least one from
    /// its own term. Until then, other nodes may already expose entries that the leader has not
    /// applied. That can't happen in a single-node cluster.
    fn has_applied_all(&self) -> bool {
        let metrics = self.inner.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_single_node = metrics.membership_config.nodes().count() == 1;
        metrics.last_applied.is_some_and(|applied| {
            applied.leader_id == metrics.vote.leader_id
                && (is_single_node || Some(applied) >= metrics.cluster_committed)
        })
    }

    /// Returns the time since a quorum last acknowledged this leader. The outer `Option` is `None`
    /// if this node is not the leader.
    fn quorum_age(&self) -> Option<Option<Duration>> {
        let node = &self.inner.node;
        node.leads().then(|| node.local.unconfirmed())
    }

    /// Returns this node's ID.
    #[must_use]
    pub fn node_id(&self) -> u64 {
        self.inner.node.local.node_id()
    }

    /// Returns the time that most members agree on, which is the time that commands are stamped with.
    #[must_use]
    pub fn cluster_time_ms(&self) -> u64 {
        self.clock().now_ms()
    }

    /// Returns a handle for reading cluster time. A clone doesn't keep the node running.
    #[must_use]
    pub fn clock(&self) -> &ClusterClock {
        self.inner.node.local.clocks.handle()
    }

    /// Returns the path to this node's data directory.
    #[must_use]
    pub fn data_dir(&self) -> &std::path::Path {
        self.inner.node.directory.root()
    }

    /// Returns the leader's ID, if known. This is cheaper than [`Self::status`].
    #[must_use]
    pub fn leader_id(&self) -> Option<u64> {
        let last_leader = self.inner.node.raft.metrics().borrow_watched().current_leader;
        last_leader.filter(|_| self.has_quorum_contact())
    }

    /// Returns whether the leader is in contact with this node and with a quorum. This check is needed
    /// because openraft keeps reporting a leader that has failed or has lost its quorum.
    fn has_quorum_contact(&self) -> bool {
        let timeout = self.inner.node.local.contact_timeout();
        self.leader_contact_age().is_some_and(|age| age <= timeout)
    }

    /// Returns the leader's addresses, if known. This is cheaper than [`Self::status`].
    #[must_use]
    pub fn leader_addresses(&self) -> Option<Advertise> {
        let node = &self.inner.node;
        let leader = self.leader_id()?;
        if leader == node.local.node_id() {
            return Some(self.inner.advertise.clone());
        }
        let info = node.local.state.registered(leader)?;
        Some(Advertise { http: info.http, grpc: info.grpc, raft: info.raft })
    }

    /// Returns the cluster ID, or `None` if the cluster has not been bootstrapped.
    #[must_use]
    pub fn cluster_id(&self) -> Option<String> {
        self.inner.node.local.state.cluster_id()
    }

    /// Returns whether the data directory already belonged to a cluster when this process started.
    #[must_use]
    pub fn is_restarted(&self) -> bool {
        self.inner.node.local.identity.cluster_id.is_some()
    }

    /// Returns whether all entries committed before this process started have been reapplied. Until
    /// then, or while the node [is paused](Self::is_paused), a missing entry may still appear.
    #[must_use]
    pub fn recovered(&self) -> bool {
        self.replay() == Replay::Complete && !self.is_paused()
    }

    /// Returns whether this node has stopped replicating because it is out of space, while the rest
    /// of the cluster accepts writes.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.inner.node.is_paused()
    }

    /// Returns the namespaces whose versions use the most space, with their sizes. The list is empty
    /// unless this node is short of space, or a full voter blocks writes.
    #[doc(hidden)]
    #[must_use]
    pub fn largest_namespaces(&self) -> Vec<(llm_config_domain::Namespace, u64)> {
        self.inner.node.space.largest_namespaces.load().to_vec()
    }

    /// Returns the status of the startup log replay.
    #[must_use]
    pub fn replay(&self) -> Replay {
        // A node has no state until it belongs to a cluster.
        let state = &self.inner.node.local.state;
        let has_state = state.cluster_id().is_some() && !state.progress().is_restore_pending;
        if has_state { *self.inner.replay.borrow() } else { Replay::Running }
    }

    /// Returns whether writes wait for the cluster to activate the base format.
    #[must_use]
    pub fn is_migrating(&self) -> bool {
        self.inner.node.is_migrating()
    }

    /// Returns whether the node has recovered and migrated, can reach a leader, and has caught up.
    /// Stalled writes alone don't make a node unready, because its values are still current.
    #[must_use]
    pub fn ready(&self) -> bool {
        let status = self.status();
        self.recovered()
            && !self.is_migrating()
            && status.leader_id.is_some()
            && status.unreachable_leader().is_none()
            && !self.inner.node.local.progress.is_behind(status.applied_index)
    }

    /// Returns whether writes complete and which members keep up, without contacting them.
    #[must_use]
    pub fn progress(&self) -> ClusterProgress {
        progress::summarize(&self.inner.node, self.leader_id())
    }

    /// Returns this node's view of the cluster.
    #[must_use]
    pub fn status(&self) -> Status {
        let node = &self.inner.node;
        let has_quorum = self.has_quorum_contact();
        let metrics = node.raft.metrics();
        let metrics = metrics.borrow_watched().clone();
        let leader_id = metrics.current_leader.filter(|_| has_quorum);
        let role = role_of(metrics.state);
        let registry = node.local.state.registry();
        let local_id = node.local.node_id();
        let addresses = |id: u64, raft: String| match registry.nodes.get(&id) {
            Some(info) => Advertise { http: info.http.clone(), grpc: info.grpc.clone(), raft },
            None if id == local_id => Advertise { raft, ..self.inner.advertise.clone() },
            None => Advertise { raft, ..Advertise::default() },
        };
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        let match_index = |id: u64| match &metrics.replication {
            Some(_) if id == local_id => metrics.last_log_index,
            Some(replication) => {
                replication.get(&id).and_then(|log_id| log_id.as_ref().map(|id| id.index))
            }
            None => None,
        };
        let members: Vec<Member> = metrics
            .membership_config
            .nodes()
            .map(|(id, info)| Member {
                id: *id,
                role: match leader_id {
                    _ if *id == local_id => role,
                    Some(leader) if leader == *id => Role::Leader,
                    _ if voters.contains(id) => Role::Follower,
                    _ => Role::Learner,
                },
                addresses: addresses(*id, info.addr.clone()),
                reachable: if *id == local_id {
                    self.hung_disk().is_none()
                } else {
                    node.local.reachable(*id)
                },
                disk_full: node.is_disk_full(*id),
                matched_index: match_index(*id),
                version: registry.nodes.get(id).map_or_else(
                    || if *id == local_id { node.local.release.clone() } else { String::new() },
                    |info| info.version.clone(),
                ),
            })
            .collect();
        let leader = leader_id
            .and_then(|id| members.iter().find(|member| member.id == id))
            .map(|member| member.addresses.clone());
        let progress = node.local.state.progress();
        Status {
            cluster_id: node.local.cluster_id(),
            node_id: local_id,
            role,
            leader_id,
            leader,
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            purged_index: metrics.purged.map_or(0, |id| id.index),
            committed_index: metrics
                .cluster_committed
                .max(metrics.local_committed)
                .map_or(0, |id| id.index),
            applied_index: progress.index,
            revision: progress.revision,
            has_quorum: leader_id.is_some_and(|leader| progress::stall(node, leader).is_none()),
            members,
        }
    }

    /// Returns the node's counters and gauges.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let node = &self.inner.node;
        let load = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        let log = node.log.stats();
        let state = &node.local.state.stats;
        let counters = &node.counters;
        let current = node.local.state.current();
        let inserted_bytes = current.options().get_ticker_count(Ticker::BlockCacheBytesWrite);
        let insertions = current.options().get_ticker_count(Ticker::BlockCacheAdd);
        let cache_bytes = node.local.state.cache().get_usage() as u64;
        let UpgradeStatus { active_format, finalize_in, .. } = self.upgrade_status();
        Stats {
            active_format,
            finalize_in,
            log_fsyncs: log.fsyncs.count(),
            log_entries_appended: load(&log.entries),
            log_bytes_appended: load(&log.bytes),
            entries_applied: load(&state.entries),
            proposals: load(&counters.proposals),
            proposals_forwarded: load(&counters.forwarded),
            proposals_failed: counters.failures(),
            proposals_in_flight: (node.local.tuning.proposals_in_flight_max
                - node.slots.available_permits()) as u64,
            read_index_rounds: load(&counters.read_rounds),
            read_index_reads: load(&counters.read_served),
            read_index_failures: load(&counters.read_failed),
            leader_changes: load(&counters.leader_changes),
            elections: load(&counters.elections),
            clock_ahead_ms: node.local.clocks.ahead_ms(),
            tls_handshake_failures: node
                .local
                .secure
                .as_ref()
                .map_or(0, |secure| secure.inbound.count()),
            snapshots_built: state.built.durations.count(),
            snapshots_installed: state.installed.durations.count(),
            space: SpaceStats { full_peer: node.full_peer(), ..node.space.stats() },
            block_cache_hits: current.options().get_ticker_count(Ticker::BlockCacheHit),
            block_cache_misses: current.options().get_ticker_count(Ticker::BlockCacheMiss),
            block_cache_evictions: evicted_blocks(insertions, inserted_bytes, cache_bytes),
            block_cache_bytes: cache_bytes,
            block_cache_capacity_bytes: node.local.tuning.block_cache_bytes as u64,
        }
    }

    /// Returns latency, age, and size metrics without blocking other operations.
    #[must_use]
    pub fn readings(&self) -> Readings {
        let node = &self.inner.node;
        let local_id = node.local.node_id();
        let (voters, members, snapshot) = {
            let metrics = node.raft.metrics();
            let metrics = metrics.borrow_watched();
            let members: Vec<u64> = metrics.membership_config.nodes().map(|(id, _)| *id).collect();
            (metrics.membership_config.voter_ids().count(), members, metrics.snapshot)
        };
        let others = members.iter().filter(|id| **id != local_id);
        let contact_ages = others.filter_map(|id| Some((*id, node.local.contacts.age(*id)?)));
        let state = &node.local.state.stats;
        let comparison = node.local.comparison.outcome();
        let [log, applied] = *node.engines.lock();
        Readings {
            voters,
            learners: members.len().saturating_sub(voters),
            snapshot_index: snapshot.map_or(0, |id| id.index),
            log_bytes: node.space.measured().log_bytes,
            quorum_ack_age: self.quorum_age().flatten(),
            disk_wait: node.disk_wait.age(),
            differing: comparison.differing,
            state_agreed_at_ms: comparison.last_agreement.map(|(_, time_ms)| time_ms),
            contact_ages: contact_ages.collect(),
            log_fsync: node.log.stats().fsyncs.sample(),
            apply: state.applies.sample(),
            proposal: node.counters.write_time.sample(),
            read_index: node.counters.read_index_time.sample(),
            snapshots: [
                state.built.sample("build"),
                node.local.snapshots_sent.sample("send"),
                state.installed.sample("install"),
            ],
            peers: node.local.peers.sample(),
            engines: [("log", log), ("state", applied)],
        }
    }

    /// Returns the error for each running peer that a new connection can't reach.
    #[must_use]
    pub fn link_problems(&self) -> BTreeMap<u64, String> {
        self.inner.node.local.connections.link_problems()
    }

    /// Returns the error for each running peer whose name no longer resolves.
    #[must_use]
    pub fn dns_problems(&self) -> BTreeMap<u64, String> {
        self.inner.node.local.connections.dns_problems()
    }

    /// Describes the problem if this node rejects writes because its data directory is gone.
    #[must_use]
    pub fn data_loss(&self) -> Option<String> {
        lost_files::data_loss(&self.inner.node)
    }

    /// Checks that the data directory has the files that the next start needs, and can take a new one.
    /// This method blocks.
    ///
    /// # Errors
    /// Describes the first missing or unreadable file.
    pub fn check_files(&self) -> Result<(), String> {
        lost_files::check(&self.inner.node)
    }

    /// Returns the last error for each member that has a failing connection.
    #[must_use]
    pub fn connection_errors(&self) -> BTreeMap<u64, String> {
        self.inner.node.local.connections.errors()
    }

    /// Returns how long the disk has been unresponsive, if it is hung.
    #[must_use]
    pub fn hung_disk(&self) -> Option<Duration> {
        self.inner.node.hung_disk()
    }

    /// Returns the nodes whose state differs from the majority, along with the log index at which
    /// each mismatch was detected. If no majority agrees, all nodes are returned.
    #[must_use]
    pub fn differing(&self) -> BTreeMap<u64, u64> {
        self.inner.node.local.comparison.outcome().differing
    }

    /// Returns the mismatched nodes that were outvoted by a majority of voters. These nodes stop
    /// and must be replaced.
    #[must_use]
    pub fn diverged(&self) -> BTreeSet<u64> {
        self.inner.node.local.comparison.outcome().diverged
    }

    /// Waits for a fatal error. The process should then exit with the error's exit code.
    pub async fn failure(&self) -> StartError {
        let mut failure = self.inner.node.local.watch_failure();
        match failure.wait_for(Option::is_some).await.map(|failure| failure.clone()) {
            Ok(Some(failure)) => failure,
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    /// Writes a consistent backup of the applied state at a single revision. This method blocks, so
    /// call it from a blocking thread. Disk space used by old data in the view can't be reclaimed
    /// until it returns.
    ///
    /// To include all previously acknowledged writes, call [`Self::linearizable`] first.
    ///
    /// # Errors
    /// See [`BackupError`]. A partial backup is unusable and is rejected by all readers.
    pub fn backup(&self, out: &mut dyn std::io::Write) -> Result<Summary, BackupError> {
        self.backup_with(false, out)
    }

    /// Like [`Self::backup`], but can compress the backup if the cluster's format allows it.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub fn backup_with(
        &self,
        compress: bool,
        out: &mut dyn std::io::Write,
    ) -> Result<Summary, BackupError> {
        if self.replay() == Replay::Running {
            return Err(BackupError::NotReady);
        }
        backup::write(&self.view(), self.node_id(), self.cluster_time_ms(), compress, out)
    }

    /// Returns the estimated size of a backup of the current state.
    #[must_use]
    pub fn backup_bytes_estimate(&self) -> u64 {
        self.view().estimate_bytes()
    }

    /// Compacts RocksDB to reclaim space from overwritten and deleted data. This method blocks, so
    /// call it from a blocking thread.
    pub fn compact(&self) {
        self.inner.node.local.state.current().db().compact_range(None::<&[u8]>, None::<&[u8]>);
    }

    /// Transfers leadership if this node is the leader and another voter is available. The node
    /// continues to accept and forward writes, so call this before [`Self::shutdown`], while
    /// requests are still in flight.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(resign::before_exit(&self.inner.node))
    }

    /// Transfers leadership if possible, stops serving peers, and closes storage.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let node = &self.inner.node;
            self.hand_over().await;
            tokio::join!(leader_transfer::finish_writes(node), ping::announce_exit(node));
            self.inner.stop.send_replace(true);
            let tasks = std::mem::take(&mut *self.inner.tasks.lock());
            close(node).await;
            for mut task in tasks {
                if tokio::time::timeout(SERVER_STOP_TIMEOUT, &mut task).await.is_err() {
                    tracing::warn!("timed out waiting for peer connections to close");
                    task.abort();
                }
            }
        })
    }
}

/// Rejects a data directory that belongs to a removed node or conflicts with the startup options.
fn check_cluster_identity(
    config: &Config,
    directory: &Directory,
    identity: &Identity,
    state: &Shared,
) -> Result<(), StartError> {
    let path = config.data_dir.display();
    let cluster_id = state.cluster_id().or_else(|| identity.cluster_id.clone());
    match (cluster_id, &config.join) {
        (Some(cluster_id), _) if state.is_removed(config.node_id) => {
            let reason = bootstrap::mark_removed(directory, config.node_id, &cluster_id);
            Err(StartError::DataDir(format!("{path}: {reason}")))
        }
        (Some(local_cluster), Some(Join { cluster_id: Some(requested) }))
            if local_cluster != *requested =>
        {
            Err(StartError::DataDir(format!(
                "{path}: this directory belongs to cluster {local_cluster}, but --join specifies cluster {requested}; use \
                 an empty directory and a new node ID, or --join the original cluster"
            )))
        }
        (None, Some(_)) if !identity.founding.is_empty() => Err(StartError::Usage(format!(
            "{path} was used to bootstrap a cluster with members {}; restart this node with the same --initial-cluster, \
             or use --join with an empty directory",
            identity.founding
        ))),
        (None, None) if identity.founding.is_empty() => Err(StartError::Usage(format!(
            "{path} does not belong to a cluster yet; start this node with --join or --initial-cluster"
        ))),
        (Some(_), _) | (None, _) => Ok(()),
    }
}

/// Estimates the number of evicted blocks from the average block size. RocksDB reports inserted and
/// cached bytes, but not evictions.
fn evicted_blocks(insertions: u64, inserted_bytes: u64, cached_bytes: u64) -> u64 {
    if inserted_bytes <= cached_bytes || inserted_bytes == 0 {
        return 0;
    }
    let evictions = u128::from(insertions) * u128::from(inserted_bytes - cached_bytes)
        / u128::from(inserted_bytes);
    u64::try_from(evictions).unwrap_or(u64::MAX)
}

fn role_of(state: ServerState) -> Role {
    match state {
        ServerState::Leader => Role::Leader,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Follower | ServerState::Shutdown => Role::Follower,
    }
}
