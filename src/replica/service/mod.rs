//! The gRPC service for peer messages. It verifies identities, decodes messages, and passes them to
//! the Raft core.

mod append_stream;
mod forwarded;
mod meter;
pub(crate) mod peer_listener;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::stream::{BoxStream, FuturesOrdered};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use llm_config_domain::COMMAND_FORMAT;
use llm_config_proto::internal as pb;
use llm_config_proto::internal::replication_server::{Replication, ReplicationServer};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use openraft::vote::RaftLeaderId as _;
use tokio::sync::{Mutex, watch};
use tonic::{Request, Response, Status, Streaming};

use crate::cluster::confirmed;
use crate::cluster::leader_change;
use crate::cluster::{full_disk, links, membership, reports};
use crate::error::is_corruption;
use crate::failpoint::crash_point;
use crate::format::codec::{
    self, CodecError, entry_from_proto, log_id_from_proto, log_id_to_proto, required_vote,
    vote_to_proto,
};
use crate::format::{ENTRIES_FORMAT, NewerFormat};
use crate::local::{Local, Proof};
use crate::network::connections::MESSAGE_BYTES_MAX;
use crate::network::peer_identity;
use crate::network::snapshot_receiver::{ReceiveError, Receiver};
use crate::node::Node;
use crate::platform;
use crate::progress;
use crate::requests::read;
use crate::storage::directory::Identity;
use crate::types::{LogId, Types, Vote};

/// Upper bound on the write timeout requested by a peer.
const PROPOSE_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Idle timeout for a snapshot transfer.
const SNAPSHOT_IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The node-to-node gRPC service.
pub(crate) struct Service {
    node: Arc<Node>,
    /// Ensures that only one snapshot is received at a time.
    receiving: Mutex<()>,
    /// Ensures that a node started with `--join` joins only one cluster.
    joining: Mutex<()>,
    /// Closes idle append streams on shutdown. They would otherwise keep their connections and the
    /// storage open.
    stop: watch::Receiver<bool>,
}

impl Service {
    pub(crate) fn server(node: Arc<Node>, stop: watch::Receiver<bool>) -> ReplicationServer<Self> {
        ReplicationServer::new(Self {
            node,
            receiving: Mutex::new(()),
            joining: Mutex::new(()),
            stop,
        })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    #[allow(clippy::result_large_err, reason = "tonic's error type is large by design")]
    fn check<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        let caller = peer_identity::check(&self.node.local, request)?;
        if caller.joins.is_some() {
            return Err(Status::failed_precondition("this node is waiting to join a cluster"));
        }
        self.check_own_disk(request)?;
        Ok(caller.source)
    }

    #[allow(clippy::result_large_err, reason = "tonic's error type is large by design")]
    fn check_own_disk<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let source = peer_identity::source(request.metadata());
        if confirmed::rejects_request(&self.node, source, request.metadata()) {
            return Err(Status::failed_precondition("this node's data directory is a stale copy"));
        }
        Ok(())
    }

    /// Like [`Self::check`], but for messages that only a leader sends. A node that is waiting to
    /// join a cluster joins the cluster of the first such message. It persists the cluster ID in
    /// the identity file before appending any log entries.
    async fn check_leader<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let local = &self.node.local;
        if peer_identity::check(local, request)?.joins.is_none() {
            return self.check_own_disk(request);
        }
        let _guard = self.joining.lock().await;
        // Check again under the lock. Another message may have won the race, possibly from a
        // different cluster.
        let caller = peer_identity::check(local, request)?;
        let Some(cluster_id) = caller.joins else { return Ok(()) };
        let (node, source) = (Arc::clone(&self.node), caller.source);
        let identity = Identity { cluster_id: Some(cluster_id.clone()), ..local.identity.clone() };
        platform::spawn_blocking(move || {
            crash_point("members.join.before-identity");
            node.directory.write_identity(&identity)?;
            crash_point("members.join.after-identity");
            Ok::<_, std::io::Error>(())
        })
        .await
        .map_err(|error| Status::internal(error.to_string()))?
        .map_err(|error| {
            Status::resource_exhausted(format!("failed to write identity file: {error}"))
        })?;
        tracing::info!(cluster_id, leader = source, "joined cluster");
        local.joined(cluster_id);
        Ok(())
    }

    /// Rejects requests from a diverged node, which must not become leader or replicate its state.
    #[allow(clippy::result_large_err, reason = "tonic's error type is large by design")]
    fn check_not_diverged<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let source = peer_identity::source(request.metadata());
        if self.node.local.comparison.has_diverged(source) {
            return Err(Status::permission_denied(format!(
                "the state of node {source} has diverged"
            )));
        }
        Ok(())
    }

    /// Converts a snapshot error into a status for the sender. A snapshot in a newer format also
    /// stops this node, which cannot catch up without it.
    #[allow(clippy::result_large_err, reason = "tonic's error type is large by design")]
    fn to_status<T>(&self, outcome: Result<T, ReceiveError>) -> Result<T, Status> {
        outcome.map_err(|error| {
            tracing::warn!(reason = %error, "rejected incoming snapshot");
            match &error {
                ReceiveError::Malformed(_) => Status::data_loss(error.to_string()),
                // Tables that were already corrupt on the sender pass the transfer checksums.
                ReceiveError::Io(cause) if is_corruption(cause) => {
                    Status::data_loss(error.to_string())
                }
                ReceiveError::Io(_) => Status::resource_exhausted(error.to_string()),
                ReceiveError::Newer(newer) => {
                    self.node.local.fail(newer.into());
                    Status::failed_precondition(error.to_string())
                }
            }
        })
    }

    async fn receive(
        &self,
        chunks: &mut Streaming<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotReply, Status> {
        let Some(pb::SnapshotChunk { part: Some(pb::snapshot_chunk::Part::Header(header)) }) =
            next_chunk(chunks).await?
        else {
            return Err(Status::invalid_argument("missing snapshot header"));
        };
        let bytes = header.files.iter().map(|file| file.size).fold(0, u64::saturating_add);
        let fits = self.node.space.admit_snapshot(bytes, self.node.appended_bytes());
        if !fits || full_disk::rejects_entries(&self.node) {
            return Err(Status::resource_exhausted("disk is full"));
        }
        let mut receiver = self
            .to_status(platform::block_in_place(|| Receiver::new(&self.node.directory, header)))?;
        while let Some(chunk) = next_chunk(chunks).await? {
            let Some(pb::snapshot_chunk::Part::Data(data)) = chunk.part else {
                return Err(Status::invalid_argument("unexpected chunk: expected snapshot data"));
            };
            let write = blocking(move || {
                receiver.write(&data)?;
                Ok(receiver)
            });
            receiver = self.to_status(write.await?)?;
            self.to_status(receiver.keep_up().await)?;
        }
        let check = blocking(move || {
            receiver.check()?;
            Ok(receiver)
        });
        let (vote, snapshot) = self.to_status(self.to_status(check.await?)?.finish().await)?;
        check_history(&self.node, &vote, snapshot.meta.last_log_id.into_iter())?;
        let result = self.node.raft.install_full_snapshot(vote, snapshot).await;
        let reply = result.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(pb::SnapshotReply { vote: Some(vote_to_proto(&reply.vote)) })
    }
}

async fn next_chunk(
    chunks: &mut Streaming<pb::SnapshotChunk>,
) -> Result<Option<pb::SnapshotChunk>, Status> {
    tokio::time::timeout(SNAPSHOT_IDLE_TIMEOUT, chunks.message())
        .await
        .map_err(|_| Status::deadline_exceeded("snapshot transfer stalled"))?
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ReceiveError> + Send + 'static,
) -> Result<Result<T, ReceiveError>, Status> {
    platform::spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))
}

pub(crate) fn append_from_proto(
    message: pb::AppendRequest,
) -> Result<AppendEntriesRequest<Types>, CodecError> {
    NewerFormat::check("the append request", message.format, ENTRIES_FORMAT)?;
    Ok(AppendEntriesRequest {
        vote: required_vote(message.vote)?,
        prev_log_id: message.prev_log_id.as_ref().map(log_id_from_proto),
        entries: message.entries.into_iter().map(entry_from_proto).collect::<Result<_, _>>()?,
        leader_commit: message.leader_commit.as_ref().map(log_id_from_proto),
    })
}

fn append_reply(result: AppendResult<Types>, local: &Local) -> pb::AppendReply {
    use pb::append_reply::Kind;
    let (kind, log_id, vote) = match result {
        Ok(log_id) => (Kind::Success, log_id, None),
        Err(AppendError::Conflict { log_id, .. }) => (Kind::Conflict, Some(log_id), None),
        Err(AppendError::HigherVote(vote)) => (Kind::HigherVote, None, Some(vote)),
    };
    pb::AppendReply {
        kind: kind.into(),
        log_id: log_id.as_ref().map(log_id_to_proto),
        vote: vote.as_ref().map(vote_to_proto),
        clock_ms: local.contacts.clock_ms(),
        activity: Some(local.progress.received().wrapping_add(local.state.progress().index)),
        omitted_replies: 0,
    }
}

/// Resolves when the node stops.
pub(crate) async fn stopped(mut stop: watch::Receiver<bool>) {
    // An error means that the sender was dropped, which also signals shutdown.
    drop(stop.wait_for(|stop| *stop).await);
}

/// Decodes an append request. If it uses a newer format or conflicts with the committed log, the
/// node stops before storing any of it.
#[allow(clippy::result_large_err, reason = "tonic's error type is large by design")]
fn decode_append(
    node: &Node,
    mut message: pb::AppendRequest,
) -> Result<AppendEntriesRequest<Types>, Status> {
    let smaller_quotas = std::mem::take(&mut message.smaller_quotas);
    let pb::AppendRequest { majority_has_space, sent_applied, is_stalled, yields, .. } = message;
    let quorum_age_ms = quorum_age_ms(&message);
    let message = append_from_proto(message).inspect_err(|error| {
        if let CodecError::Newer(newer) = error {
            node.local.fail(newer.into());
        }
    })?;
    let entries = message.entries.iter().map(|entry| entry.log_id);
    let log_ids = entries.chain(message.prev_log_id).chain(message.leader_commit);
    check_history(node, &message.vote, log_ids)?;
    if node.log.position().vote.is_none_or(|own| own.leader_id <= message.vote.leader_id) {
        node.local.leader_silence.message_arrived();
        node.local.majority_has_space.store(majority_has_space, Ordering::Relaxed);
        *node.local.smaller_quotas.lock() = smaller_quotas;
        progress::record_leader(node, sent_applied, is_stalled);
        node.local.contacts.record_leader_quorum(quorum_age_ms);
        if let Some(yields) = yields {
            node.local.yields.learn(yields);
        }
    }
    Ok(message)
}

/// Returns how long the sender has been without a quorum. Delays that the sender excuses don't count,
/// because a follower with a fast link and a fast disk doesn't know about them.
fn quorum_age_ms(message: &pb::AppendRequest) -> u64 {
    message.unconfirmed_ms.saturating_sub(message.allowance_ms)
}

/// Stops this node if the leader's log conflicts with locally committed entries. This can only
/// happen if a majority has lost acknowledged writes, for example because their disks were restored
/// from stale copies.
#[allow(clippy::result_large_err, reason = "tonic's error type is large by design")]
fn check_history(
    node: &Node,
    leader: &Vote,
    log_ids: impl Iterator<Item = LogId>,
) -> Result<(), Status> {
    let Some((conflict, committed)) = node.log.committed_conflict(leader, log_ids) else {
        return Ok(());
    };
    let problem = format!(
        "log entry {conflict} from the leader (node {}) conflicts with committed entry {committed}. \
        The other nodes may have lost writes that exist only in this directory, so keep a copy of \
        it",
        leader.leader_id.node_id
    );
    node.directory.report_corruption(&node.directory.log(), &problem);
    Err(unavailable("this node has a conflicting committed log"))
}

/// Extracts the freshness proof from an append request. Returns `None` until the leader has
/// committed an entry in its own term, because before that its commit index may not cover all
/// entries acknowledged by previous leaders.
fn proof(message: &pb::AppendRequest) -> Option<Proof> {
    let (leader, commit) = (message.vote.as_ref()?, message.leader_commit.as_ref()?);
    if (commit.term, commit.node_id) != (leader.term, leader.node_id) || message.sent_ms == 0 {
        return None;
    }
    Some(Proof {
        // The commit index may be stale, because the message was built some time before it was
        // sent.
        index: commit.index.max(message.sent_applied),
        sent_ms: message.sent_ms,
        unconfirmed: Duration::from_millis(message.unconfirmed_ms),
    })
}

fn vote_from_proto(
    node: &Node,
    message: pb::VoteRequest,
) -> Result<VoteRequest<Types>, CodecError> {
    let last_log_id = message.last_log_id.as_ref().map(log_id_from_proto);
    let mut request = VoteRequest::new(required_vote(message.vote)?, last_log_id);
    // The message doesn't say which leader authorized a transfer, so assume the current one. This is
    // safe because reads don't depend on the lease.
    request.leadership_transfer_from =
        message.leadership_transfer.then(|| node.raft.metrics().borrow_watched().vote);
    Ok(request)
}

fn vote_reply(reply: &VoteResponse<Types>) -> Response<pb::VoteReply> {
    Response::new(pb::VoteReply {
        vote: Some(vote_to_proto(&reply.vote)),
        granted: reply.vote_granted,
        last_log_id: reply.last_log_id.as_ref().map(log_id_to_proto),
        wall_clock_ms: platform::wall_clock_ms(),
    })
}

fn unavailable(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

#[tonic::async_trait]
impl Replication for Service {
    type AppendStream = BoxStream<'static, Result<pb::AppendReply, Status>>;
    type ProposeStream = BoxStream<'static, Result<pb::Proposed, Status>>;
    type ForwardStream = BoxStream<'static, Result<pb::ForwardReply, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        self.check_leader(&request).await?;
        if full_disk::rejects_entries(&self.node) {
            return Err(Status::resource_exhausted("disk is full"));
        }
        meter::attach(&request, &self.node.local.progress.received);
        let node = Arc::clone(&self.node);
        let replies = append_stream::serve(node, request.into_inner(), self.stop.clone());
        Ok(Response::new(replies.boxed()))
    }

    async fn heartbeat(
        &self,
        request: Request<pb::AppendRequest>,
    ) -> Result<Response<pb::AppendReply>, Status> {
        self.check_leader(&request).await?;
        let message = request.into_inner();
        let proof = proof(&message);
        let message = decode_append(&self.node, message)?;
        // A leader has already persisted its own vote.
        let leader = &message.vote.leader_id;
        self.node.local.followers.record_durable(*leader.node_id(), leader.term, None);
        let last_log_id = self.node.log.position().last_log_id;
        let result = self.node.raft.append_entries(message).await.map_err(unavailable)?;
        match result {
            Ok(_) => {
                // The leader counts a responding node as available, and may transfer leadership to
                // it, so a node whose disk hangs must not respond.
                let timeout = self.node.local.tuning.election_timeout_max;
                tokio::time::timeout(timeout, self.node.log.wait_durable(last_log_id))
                    .await
                    .map_err(|_| unavailable("disk is not responding"))?;
                self.node.record_leader_contact(proof);
            }
            Err(AppendError::Conflict { log_id, .. }) => {
                // For a heartbeat, openraft only reports a conflict on an entry that this node has
                // already acknowledged to this leader.
                let problem = format!("acknowledged log entry {log_id} is missing");
                self.node.directory.report_corruption(&self.node.directory.log(), &problem);
                return Err(unavailable("this node has lost part of its log"));
            }
            Err(AppendError::HigherVote(_)) => {}
        }
        Ok(Response::new(append_reply(result, &self.node.local)))
    }

    async fn vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        let source = self.check(&request)?;
        self.check_not_diverged(&request)?;
        let message = vote_from_proto(&self.node, request.into_inner())?;
        // A candidate persists its own vote before requesting votes.
        self.node.local.followers.record_durable(source, message.vote.leader_id.term, None);
        let term = message.vote.leader_id.term;
        let reply = self.node.raft.vote(message).await.map_err(unavailable)?;
        tracing::debug!(candidate = source, term, granted = reply.vote_granted, "vote requested");
        Ok(vote_reply(&reply))
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        self.check(&request)?;
        self.check_not_diverged(&request)?;
        let message = vote_from_proto(&self.node, request.into_inner())?;
        let mut reply = self.node.raft.pre_vote(message).await.map_err(unavailable)?;
        // openraft does not restore a lease that this node has released, even if the leader is
        // reachable again.
        reply.vote_granted &= self.node.local.leader_silence.is_gone();
        Ok(vote_reply(&reply))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderReply>, Status> {
        let source = self.check(&request)?;
        let reason = format!("node {source} transferred leadership; its log has the reason");
        leader_change::expect(&self.node, reason);
        let message = request.into_inner();
        let transfer = TransferLeaderRequest::new(
            required_vote(message.from)?,
            message.to,
            message.last_log_id.as_ref().map(log_id_from_proto),
        );
        self.node
            .raft
            .handle_transfer_leader(transfer)
            .await
            .map_err(unavailable)?
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(pb::TransferLeaderReply {}))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotReply>, Status> {
        self.check_leader(&request).await?;
        self.check_not_diverged(&request)?;
        let Ok(_guard) = self.receiving.try_lock() else {
            return Err(Status::resource_exhausted("already receiving another snapshot"));
        };
        meter::attach(&request, &self.node.local.progress.received);
        self.receive(&mut request.into_inner()).await.map(Response::new)
    }

    async fn propose(
        &self,
        request: Request<pb::ProposeRequest>,
    ) -> Result<Response<Self::ProposeStream>, Status> {
        self.check(&request)?;
        let writes = request.into_inner().writes.into_iter();
        let attempts = writes.map(|write| forwarded::from_call(Arc::clone(&self.node), write));
        let mut attempts: FuturesOrdered<_> = attempts.collect();
        // Delay the response headers until the first result is ready, so that both are sent in one
        // packet.
        let attempts = futures::stream::iter(attempts.next().await).chain(attempts);
        Ok(Response::new(attempts.map(|attempt| Ok(attempt.into_proto())).boxed()))
    }

    async fn forward(
        &self,
        request: Request<Streaming<pb::ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let source = self.check(&request)?;
        let node = Arc::clone(&self.node);
        // The extra write lets admission reject the excess, which would otherwise wait in the stream.
        let concurrency = node.local.tuning.proposals_in_flight_max + 1;
        let requests = request.into_inner().take_until(stopped(self.stop.clone()));
        let replies = requests
            .map_ok(move |request| {
                forwarded::from_stream(Arc::clone(&node), source, request).map(Ok)
            })
            .try_buffer_unordered(concurrency);
        Ok(Response::new(replies.boxed()))
    }

    async fn change_members(
        &self,
        request: Request<pb::ChangeMembersRequest>,
    ) -> Result<Response<pb::ChangeMembersReply>, Status> {
        self.check(&request)?;
        let message = request.into_inner();
        let change = message
            .change
            .map(membership::change_from_proto)
            .ok_or_else(|| Status::invalid_argument("missing change"))?;
        let timeout = Duration::from_millis(message.timeout_ms).min(PROPOSE_TIMEOUT_MAX);
        let deadline = Instant::now() + timeout;
        let attempt =
            membership::on_leader(&self.node, change, message.force, message.actor, deadline).await;
        Ok(Response::new(membership::reply_to_proto(attempt)))
    }

    async fn clear_cache(
        &self,
        request: Request<pb::ClearCacheRequest>,
    ) -> Result<Response<pb::ClearCacheReply>, Status> {
        self.check(&request)?;
        let entries = self.node.local.state.observer().clear_cache(&request.get_ref().actor);
        Ok(Response::new(pb::ClearCacheReply { entries }))
    }

    async fn clients(
        &self,
        request: Request<pb::ClientsRequest>,
    ) -> Result<Response<pb::ClientsReply>, Status> {
        self.check(&request)?;
        let node = Arc::clone(&self.node);
        // Use a blocking thread so that listing thousands of reports doesn't delay Raft messages.
        let listing = crate::platform::spawn_blocking(move || {
            node.local.state.observer().clients(&request.get_ref().query)
        });
        let list = listing.await.ok().flatten();
        let list = list.ok_or_else(|| Status::invalid_argument("invalid query"))?;
        Ok(Response::new(pb::ClientsReply { list: list.into() }))
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexReply>, Status> {
        let source = self.check(&request)?;
        let follower =
            request.into_inner().vote.map(|vote| (source, codec::vote_from_proto(&vote)));
        match read::confirm(&self.node, follower).await {
            Some(index) => Ok(Response::new(pb::ReadIndexReply { index })),
            None => Err(Status::unavailable("this node is not the leader or has lost quorum")),
        }
    }

    async fn identify(
        &self,
        request: Request<pb::IdentifyRequest>,
    ) -> Result<Response<pb::IdentifyReply>, Status> {
        let local = &self.node.local;
        peer_identity::check_certificate(local, &request)?;
        if request.metadata().contains_key(links::METADATA_KEY) {
            let reply = pb::IdentifyReply { node_id: local.node_id(), ..Default::default() };
            return Ok(Response::new(reply));
        }
        let mut master_keys = Vec::new();
        let mut report = None;
        let mut progress = None;
        match peer_identity::check(local, &request) {
            Ok(caller) => {
                local.addresses.claim(caller.source, request.get_ref().address.clone());
                if let Some(is_stopping) = request.get_ref().is_stopping {
                    local.reports.record_stopping(caller.source, is_stopping);
                }
                peer_identity::record_ping_source(local, &request);
                master_keys = local.state.observer().master_keys();
                report = Some(reports::own(&self.node));
                progress = Some(local.progress.report(local.state.progress().index));
            }
            // Respond even if the check fails, because the peer uses this response to find out why
            // it is being rejected.
            Err(error) => {
                tracing::debug!(reason = error.message(), "responding to ping from rejected peer")
            }
        }
        let registry = local.state.registry();
        let disk = local.followers.disk(peer_identity::source(request.metadata()));
        let upgrade_timer = Some(local.upgrade.lock().timer());
        Ok(Response::new(pb::IdentifyReply {
            node_id: local.node_id(),
            cluster_id: local.cluster_id().unwrap_or_default(),
            founding: local.identity.founding.clone(),
            incarnations: registry
                .nodes
                .into_iter()
                .map(|(id, node)| (id, node.incarnation))
                .chain(registry.removed)
                .filter(|(_, incarnation)| !incarnation.is_empty())
                .collect(),
            removed: peer_identity::sender_was_removed(local, request.metadata()),
            release: local.release.clone(),
            command_format: COMMAND_FORMAT.into(),
            storage_full: self.node.full().is_some(),
            disk_full: self.node.space.is_disk_full(),
            quota_bytes: local.tuning.storage_quota_bytes,
            quota_full: self.node.space.stats().quota_full,
            awaits: local.awaits_cluster(),
            incarnation: local.identity.incarnation.clone(),
            wants: local.join.as_ref().and_then(|join| join.cluster_id.clone()).unwrap_or_default(),
            wall_clock_ms: platform::wall_clock_ms(),
            confirmed_term: disk.term,
            confirmed_last: disk.last.as_ref().map(log_id_to_proto),
            checksums: local.state.checksums.to_proto(),
            disks: Some(confirmed::shared(&self.node)),
            disk_stalled: self.node.hung_disk().is_some(),
            cannot_reach_you: !self.node.local.reachable(peer_identity::source(request.metadata())),
            master_keys,
            stop_state: local.stop_state().into(),
            lagging: !progress::is_current(&self.node),
            unreachable: links::unreachable(&self.node),
            progress,
            cannot_forward_to_you: local
                .connections
                .cannot_forward_to(peer_identity::source(request.metadata())),
            has_lost_files: self.node.log.stats().is_deleted(),
            report,
            upgrade_timer,
            address: local.addresses.own.clone(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(commit: Option<(u64, u64)>) -> pb::AppendRequest {
        pb::AppendRequest {
            vote: Some(pb::Vote { term: 3, node_id: 2, committed: true }),
            leader_commit: commit.map(|(term, node_id)| pb::LogId { term, node_id, index: 7 }),
            sent_ms: 1,
            sent_applied: 9,
            unconfirmed_ms: 40,
            ..pb::AppendRequest::default()
        }
    }

    #[test]
    fn proof_requires_commit_in_current_term() {
        for old in [None, Some((1, 2)), Some((3, 1))] {
            assert_eq!(proof(&message(old)), None, "{old:?}");
        }
        let own = message(Some((3, 2)));
        assert!(proof(&own).is_some());
        assert_eq!(
            proof(&pb::AppendRequest { sent_ms: 0, ..own }),
            None,
            "the send time is unknown"
        );
    }

    #[test]
    fn delay_that_the_leader_excuses_is_no_loss_of_quorum() {
        let age_ms = |unconfirmed_ms, allowance_ms| {
            quorum_age_ms(&pb::AppendRequest { unconfirmed_ms, allowance_ms, ..message(None) })
        };
        assert_eq!(age_ms(2_000, 0), 2_000);
        assert_eq!(age_ms(2_000, 3_000), 0);
        assert_eq!(age_ms(5_000, 3_000), 2_000);
    }

    #[test]
    fn proof_uses_applied_index_at_send_time() {
        let index = |message| proof(&message).map(|proof| proof.index);
        let request = message(Some((3, 2)));
        assert_eq!(
            index(request.clone()),
            Some(9),
            "the commit index was 7 when the message was built"
        );
        assert_eq!(index(pb::AppendRequest { sent_applied: 5, ..request }), Some(7));
    }
}
