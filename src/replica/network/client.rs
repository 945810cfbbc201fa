//! Sends Raft messages to peers by implementing openraft's network traits on top of tonic.

mod pipeline;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use llm_config_proto::internal as pb;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::BasicNode;
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use tonic::{Code, Request, Status};

use super::connections::{Link, PeerClient, Purpose};
use super::peer_identity;
use crate::cluster::confirmed;
use crate::cluster::ping::root_cause;
use crate::format::ENTRIES_FORMAT;
use crate::format::codec::{
    entry_to_proto, log_id_from_proto, log_id_to_proto, required_vote, vote_to_proto,
};
use crate::local::{Local, PeerClock};
use crate::platform;
use crate::storage::snapshot::{self, Snapshot, SnapshotDir};
use crate::timings::{PeerTimings, Rpc};
use crate::types::{Types, Vote};

/// The response to a leadership transfer request. The transport wraps it in another `Result`.
type TransferLeaderResponse = openraft::raft::TransferLeaderResponse<Types>;

/// The responses on an append stream, in request order.
type Responses<'s> = BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>;

/// A voter only responds once its vote is durable, so this timeout has to allow for slow disks.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// The length of a pause in heartbeats, in leases. It must outlast a follower's lease and an election.
const QUIET_LEASES: u32 = 3;

/// A factory for openraft network clients. All clients share the node's connections.
pub(crate) struct Network {
    local: Arc<Local>,
}

impl Network {
    pub(crate) fn new(local: Arc<Local>) -> Self {
        Self { local }
    }

    fn peer(&self, target: u64, node: &BasicNode, sends_heartbeats: bool) -> Peer {
        Peer {
            local: Arc::clone(&self.local),
            target,
            address: node.addr.clone(),
            sends_heartbeats,
            timings: self.local.peers.of(target),
            clock: Arc::default(),
            created_at: Instant::now(),
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        self.peer(target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        self.peer(target, node, true)
    }
}

/// A Raft client for a single peer.
pub(crate) struct Peer {
    local: Arc<Local>,
    target: u64,
    address: String,
    /// Whether openraft uses this client for heartbeats rather than for entries.
    sends_heartbeats: bool,
    timings: Arc<PeerTimings>,
    /// The peer's clock, as reported in its append and heartbeat responses.
    clock: Arc<PeerClock>,
    created_at: Instant,
}

impl Peer {
    fn link(&self) -> Arc<Link> {
        self.local.link(self.target, &self.address)
    }

    fn client(&self, purpose: Purpose) -> Result<PeerClient, Unreachable<Types>> {
        self.link().client(purpose).map_err(Unreachable::from_string)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        peer_identity::stamp(&self.local, self.target, &mut request);
        confirmed::stamp(&self.local, self.target, request.metadata_mut());
        request
    }

    /// Records metrics for an RPC that was sent at `started_at`.
    fn count(&self, rpc: Rpc, succeeded: bool, started_at: Instant) {
        if succeeded {
            self.timings.responded(rpc, started_at.elapsed());
        } else {
            self.timings.failed(rpc);
        }
    }

    fn report(&self, purpose: Purpose, error: &dyn std::fmt::Display) {
        // A paused node rejects data on purpose.
        if !is_out_of_space(&self.local, self.target) {
            self.local.connections.call_failed(&self.link(), purpose, &error.to_string());
        }
    }

    /// Handles the response to a message that this node sent at `sent` as the leader of `term`.
    fn handle_reply(
        &self,
        reply: pb::AppendReply,
        last: Option<crate::types::LogId>,
        (term, sent): (u64, Instant),
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.local.progress.record_activity(self.target, reply.activity);
        let result = append_from_proto(reply, last, &self.clock);
        self.local.contacts.record_contact(self.target);
        // A log conflict still means that the follower accepts this node as leader.
        match &result {
            Ok(Ok(last)) => self.local.followers.accept(self.target, term, sent, *last),
            Ok(Err(AppendError::Conflict { .. })) => {
                self.local.followers.accept(self.target, term, sent, None);
            }
            _ => {}
        }
        result
    }

    /// Returns whether heartbeats are paused. A leader without a quorum alternates between pausing and
    /// sending them, so that the followers that it still reaches can vote for another leader.
    ///
    /// openraft's `quorum_loss_probe_interval` also pauses replication. With slow disks, the first
    /// acknowledgment of a term arrives after the lease, and only another append can renew the lease.
    fn is_quiet(&self) -> bool {
        let lease = self.local.tuning.election_timeout_max;
        let unconfirmed = self.local.unconfirmed().unwrap_or_else(|| self.created_at.elapsed());
        let period = |expired: Duration| expired.div_duration_f64(lease * QUIET_LEASES) as u64;
        unconfirmed
            .checked_sub(self.local.contact_timeout())
            .is_some_and(|expired| period(expired).is_multiple_of(2))
    }

    async fn heartbeats<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> Result<Responses<'s>, RPCError<Types>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        if self.is_quiet() {
            return Err(unreachable("heartbeats are paused, because this leader has no quorum"));
        }
        let peer: &'s Self = self;
        let responses = futures::stream::unfold(Some(input), move |state| {
            // Keep the timeout short. This heartbeat blocks the next one, and a follower with a
            // slow disk must keep receiving heartbeats.
            let timeout = option.hard_ttl() * 2;
            async move {
                let mut input = state?;
                let message = input.next().await?;
                let started_at = Instant::now();
                let result = peer.heartbeat(message, timeout).await;
                peer.count(Rpc::Heartbeat, result.is_ok(), started_at);
                let next = matches!(result, Ok(Ok(_))).then_some(input);
                Some((result, next))
            }
        });
        Ok(responses.boxed())
    }

    async fn heartbeat(
        &self,
        message: AppendEntriesRequest<Types>,
        timeout: Duration,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let mut client = self.client(Purpose::Control)?;
        let last = message.last_log_id();
        let term = message.vote.leader_id.term;
        let request = self.request(append_to_proto(message, &self.local, &self.clock));
        let sent = Instant::now();
        let mut call = Box::pin(async move { client.heartbeat(request).await });
        if let Ok(response) = tokio::time::timeout(timeout, &mut call).await {
            let reply = response.map_err(|status| rpc_error(&status))?;
            return self.handle_reply(reply.into_inner(), last, (term, sent));
        }
        // The heartbeat may be queued behind a large entry. openraft never sees a late response, and
        // rejects new writes once its lease expires. The response therefore only counts while the
        // follower is working on earlier writes.
        let late_call = tokio::time::timeout(self.local.tuning.progress_timeout(), call);
        let local = Arc::downgrade(&self.local);
        let target = self.target;
        tokio::spawn(async move {
            if let Ok(Ok(reply)) = late_call.await
                && let Some(local) = local.upgrade()
                && reply.get_ref().kind() == pb::append_reply::Kind::Success
            {
                let activity = reply.get_ref().activity;
                if !local.is_voter(target) {
                    // A learner's slow link must not extend the voters' deadlines.
                    local.progress.record_activity(target, activity);
                } else if local.progress.record_late_response(target, activity) {
                    local.contacts.record_contact(target);
                    local.followers.accept(target, term, sent, None);
                }
            }
        });
        Err(timed_out("heartbeat"))
    }
}

fn is_out_of_space(local: &Local, peer: u64) -> bool {
    let has_smaller_quota = local.smaller_quotas.lock().contains(&peer);
    local.reports.is_disk_full(peer)
        || (has_smaller_quota && local.reports.evidence(peer).is_quota_full)
}

fn append_to_proto(
    message: AppendEntriesRequest<Types>,
    local: &Local,
    clock: &PeerClock,
) -> pb::AppendRequest {
    // Read the time first, so that every write acknowledged by that time is covered by the applied
    // index.
    let sent_ms = clock.lower_bound_ms();
    let sent_applied = local.state.progress().index;
    let contact_age = local.unconfirmed();
    let own_term_commit =
        message.leader_commit.filter(|commit| commit.leader_id == message.vote.leader_id);
    if let (Some(unconfirmed), Some(commit)) = (contact_age, own_term_commit) {
        local.contacts.leads(commit.index, unconfirmed, sent_applied);
    }
    let age_ms = contact_age.and_then(|age| u64::try_from(age.as_millis()).ok());
    let allowance = local.progress.allowances.total();
    pb::AppendRequest {
        vote: Some(vote_to_proto(&message.vote)),
        prev_log_id: message.prev_log_id.as_ref().map(log_id_to_proto),
        entries: message.entries.iter().map(entry_to_proto).collect(),
        leader_commit: message.leader_commit.as_ref().map(log_id_to_proto),
        format: ENTRIES_FORMAT,
        sent_ms,
        sent_applied,
        unconfirmed_ms: age_ms.unwrap_or(u64::MAX),
        majority_has_space: local.majority_has_space.load(Ordering::Relaxed),
        is_stalled: local.progress.is_stalled(),
        yields: local.yields.to_proto(),
        is_reply_optional: false,
        smaller_quotas: local.smaller_quotas.lock().clone(),
        allowance_ms: u64::try_from(allowance.as_millis()).unwrap_or(u64::MAX),
    }
}

/// Decodes an append response. `last` is the log ID to report for a successful unary call, whose
/// response omits it.
fn append_from_proto(
    reply: pb::AppendReply,
    last: Option<crate::types::LogId>,
    clock: &PeerClock,
) -> Result<AppendResult<Types>, RPCError<Types>> {
    use pb::append_reply::Kind;
    clock.record(reply.clock_ms);
    let log_id = reply.log_id.as_ref().map(log_id_from_proto);
    match reply.kind() {
        Kind::Success => Ok(Ok(log_id.or(last))),
        Kind::PartialSuccess => Ok(Ok(log_id)),
        Kind::Conflict => match log_id {
            Some(log_id) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            None => Err(malformed("conflict is missing a log ID")),
        },
        Kind::HigherVote => match required_vote(reply.vote) {
            Ok(vote) => Ok(Err(AppendError::HigherVote(vote))),
            Err(error) => Err(malformed(&error.to_string())),
        },
        Kind::Unspecified => Err(malformed("missing kind")),
    }
}

fn malformed(detail: &str) -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string(format!("malformed reply: {detail}")))
}

fn unreachable(reason: &str) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

fn timed_out(operation: &str) -> RPCError<Types> {
    unreachable(&format!("{operation} timed out"))
}

/// Maps every RPC failure to `Unreachable` so that openraft backs off. Retrying immediately
/// wouldn't help even if the peer was reached and rejected the request.
pub(crate) fn rpc_error(status: &Status) -> RPCError<Types> {
    unreachable(&format!("{}: {}", status.code(), root_cause(status)))
}

impl NetBackoff<Types> for Peer {
    fn backoff(&self) -> Option<Backoff> {
        let (local, target) = (Arc::clone(&self.local), self.target);
        // Each attempt reads entries or a snapshot, and a disk can stay full for days.
        let steady =
            std::iter::repeat_with(
                move || if is_out_of_space(&local, target) { 1_000 } else { 150 },
            );
        Some(Backoff::new([20, 40, 80].into_iter().chain(steady).map(Duration::from_millis)))
    }
}

impl NetStreamAppend<Types> for Peer {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Responses<'s>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            if self.sends_heartbeats {
                self.heartbeats(input, option).await
            } else {
                self.pipeline(input).await
            }
        })
    }
}

impl NetVote<Types> for Peer {
    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let started_at = Instant::now();
        let reply = self.request_vote(&rpc, false).await;
        if reply.is_ok() {
            self.local.voted(started_at.elapsed());
        }
        if reply.as_ref().is_ok_and(|reply| reply.vote_granted) {
            self.local.followers.record_durable(self.target, rpc.vote.leader_id.term, None);
        }
        reply
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(&rpc, true).await
    }
}

fn vote_reply(
    outcome: Result<Result<tonic::Response<pb::VoteReply>, Status>, tokio::time::error::Elapsed>,
) -> Result<VoteResponse<Types>, RPCError<Types>> {
    let reply = outcome
        .map_err(|_| timed_out("vote request"))?
        .map_err(|status| rpc_error(&status))?
        .into_inner();
    let vote = required_vote(reply.vote).map_err(|error| malformed(&error.to_string()))?;
    Ok(VoteResponse::new(vote, reply.last_log_id.as_ref().map(log_id_from_proto), reply.granted))
}

impl NetTransferLeader<Types> for Peer {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse, RPCError<Types>> {
        let mut client = self.client(Purpose::Control)?;
        let message = pb::TransferLeaderRequest {
            from: Some(vote_to_proto(req.from_leader())),
            to: *req.to_node_id(),
            last_log_id: req.last_log_id().map(log_id_to_proto),
        };
        tokio::time::timeout(option.hard_ttl(), client.transfer_leader(self.request(message)))
            .await
            .map_err(|_| timed_out("leadership transfer"))?
            .map_err(|status| rpc_error(&status))?;
        Ok(Ok(()))
    }
}

impl NetSnapshot<Types> for Peer {
    type SnapshotData = SnapshotDir;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let started_at = Instant::now();
        let state = Arc::clone(&self.local.state);
        let sending = state.log_guard.sending(self.target);
        let local = Arc::clone(&self.local);
        let becomes_suspect = async {
            while !local.is_suspect() {
                tokio::time::sleep(local.tuning.heartbeat_interval).await;
            }
        };
        let result = tokio::select! {
            biased;
            () = becomes_suspect => Err(unreachable("local state may be inconsistent").into()),
            result = self.send_snapshot(vote, snapshot, cancel) => result,
        };
        if result.is_ok() {
            sending.arrived();
        }
        // Don't count a snapshot canceled by openraft as a failure.
        if !matches!(result, Err(StreamingError::Closed(_))) {
            self.local.snapshots_sent.record(result.is_ok(), started_at.elapsed());
            if let Err(error) = &result {
                self.timings.failed(Rpc::Snapshot);
                self.report(Purpose::Snapshot, error);
            }
        }
        result
    }
}

impl Peer {
    async fn request_vote(
        &mut self,
        rpc: &VoteRequest<Types>,
        pre_vote: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if self.local.is_corrupt() {
            return Err(unreachable("cannot request votes: local storage is corrupt"));
        }
        let mut client = self.client(Purpose::Control)?;
        let started_at = Instant::now();
        let request = self.request(pb::VoteRequest {
            vote: Some(vote_to_proto(&rpc.vote)),
            last_log_id: rpc.last_log_id.as_ref().map(log_id_to_proto),
            leadership_transfer: rpc.leadership_transfer_from.is_some(),
        });
        let call = async {
            if pre_vote { client.pre_vote(request).await } else { client.vote(request).await }
        };
        let outcome = tokio::time::timeout(VOTE_TIMEOUT, call).await;
        if let Ok(Ok(response)) = &outcome
            && response.get_ref().wall_clock_ms > 0
        {
            self.local.clocks.record_vote(response.get_ref().wall_clock_ms);
        }
        let reply = vote_reply(outcome);
        self.count(Rpc::Vote, reply.is_ok(), started_at);
        reply
    }

    async fn send_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        self.link().reset(Purpose::Snapshot);
        let mut client = self.client(Purpose::Snapshot)?;
        let read_error = Arc::new(Mutex::new(None));
        let chunks = super::snapshot_sender::chunks(
            vote,
            snapshot.clone(),
            self.local.tuning.snapshot_chunk_bytes,
            Arc::clone(&read_error),
        );
        tokio::pin!(cancel);
        // Read the first chunk before starting the call, because computing the checksums may take
        // longer than the receiver's timeout.
        let mut chunks = Box::pin(chunks);
        let first = tokio::select! {
            closed = &mut cancel => return Err(StreamingError::Closed(closed)),
            first = chunks.next() => first,
        };
        let call =
            client.install_snapshot(self.request(futures::stream::iter(first).chain(chunks)));
        let outcome = tokio::select! {
            closed = &mut cancel => return Err(StreamingError::Closed(closed)),
            outcome = call => outcome,
        };
        if let Some(error) = read_error.lock().take() {
            tracing::error!(%error, target = self.target, "failed to read snapshot");
            return Err(StreamingError::Network(NetworkError::from_string(error)));
        }
        let reply = match outcome {
            Ok(reply) => reply.into_inner(),
            Err(status) => {
                if status.code() == Code::DataLoss {
                    self.verify(snapshot).await;
                }
                return Err(rpc_error(&status).into());
            }
        };
        let vote = required_vote(reply.vote)
            .map_err(|error| StreamingError::from(malformed(&error.to_string())))?;
        Ok(SnapshotResponse::new(vote))
    }

    /// Verifies a snapshot that a peer rejected as corrupt. If the local copy is corrupt, this node
    /// must stop, because no other node could ever join or catch up from it.
    async fn verify(&self, snapshot: Snapshot) {
        let directory = Arc::clone(&self.local.state.directory);
        let check = platform::spawn_blocking(move || {
            let path = snapshot.snapshot.path();
            if let Err(error) = snapshot::verify(path, &snapshot.meta) {
                directory.report_if_corruption(path, &error);
            }
        });
        if let Err(error) = check.await {
            tracing::error!(%error, "failed to verify rejected snapshot");
        }
    }
}
