//! Tests for a suspended leader, which receives delayed responses to old messages and none to new
//! messages.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::BoxStream;
use llm_config_domain::query;
use llm_config_proto::internal as pb;
use llm_config_proto::internal::append_reply::Kind;
use llm_config_proto::internal::replication_server::{Replication, ReplicationServer};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};

use super::support::{eventually, set, test_deadline};
use super::{NoopObserver, config};
use crate::lifecycle::close;
use crate::requests::read;
use crate::types::Vote;
use crate::{Replica, Tuning};

const HEARTBEAT: Duration = Duration::from_millis(50);

/// A mock voter that accepts every request. The test controls when it responds.
#[derive(Clone)]
struct Follower {
    /// The number of appends that may receive a response. Heartbeats only receive one when this is
    /// `usize::MAX`.
    response_limit: watch::Sender<usize>,
    appends: Arc<Mutex<Vec<pb::AppendRequest>>>,
    heartbeats: Arc<Mutex<Vec<pb::AppendRequest>>>,
}

impl Follower {
    /// Starts the follower and returns it along with its address.
    fn start() -> (Self, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        listener.set_nonblocking(true).unwrap();
        let incoming = TcpIncoming::from(tokio::net::TcpListener::from_std(listener).unwrap());
        let response_limit = watch::Sender::new(usize::MAX);
        let follower = Self { response_limit, appends: Arc::default(), heartbeats: Arc::default() };
        let service = ReplicationServer::new(follower.clone());
        let server = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(incoming));
        (follower, address)
    }

    /// Withholds responses to all subsequent messages.
    fn withhold_responses(&self) {
        self.response_limit.send_replace(self.appends.lock().len());
    }

    /// Returns the 1-based number of the first non-empty append whose response is withheld, and
    /// whether an empty append followed it.
    fn first_withheld(&self) -> Option<(usize, bool)> {
        let (appends, responded) = (self.appends.lock(), *self.response_limit.borrow());
        let first = (responded..appends.len()).find(|at| !appends[*at].entries.is_empty())? + 1;
        Some((first, appends[first..].iter().any(|append| append.entries.is_empty())))
    }

    async fn wait_until_allowed(&self, append: usize) {
        let mut response_limit = self.response_limit.subscribe();
        response_limit.wait_for(|response_limit| *response_limit >= append).await.unwrap();
    }
}

fn accept() -> pb::AppendReply {
    pb::AppendReply { kind: Kind::Success.into(), clock_ms: 1, ..pb::AppendReply::default() }
}

fn grant_vote(request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteReply>, Status> {
    let pb::VoteRequest { vote, .. } = request.into_inner();
    Ok(Response::new(pb::VoteReply { vote, granted: true, ..Default::default() }))
}

fn not_implemented<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("not supported by the mock follower"))
}

#[tonic::async_trait]
impl Replication for Follower {
    type AppendStream = BoxStream<'static, Result<pb::AppendReply, Status>>;
    type ProposeStream = BoxStream<'static, Result<pb::Proposed, Status>>;
    type ForwardStream = BoxStream<'static, Result<pb::ForwardReply, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let follower = self.clone();
        let replies = request.into_inner().map(move |message| {
            let follower = follower.clone();
            let number = message.as_ref().map_or(0, |message| {
                let mut appends = follower.appends.lock();
                appends.push(message.clone());
                appends.len()
            });
            async move {
                let message = message?;
                let last = message.entries.last().and_then(|entry| entry.log_id);
                follower.wait_until_allowed(number).await;
                Ok(pb::AppendReply { log_id: last.or(message.prev_log_id), ..accept() })
            }
        });
        Ok(Response::new(replies.buffered(64).boxed()))
    }

    async fn heartbeat(
        &self,
        request: Request<pb::AppendRequest>,
    ) -> Result<Response<pb::AppendReply>, Status> {
        self.heartbeats.lock().push(request.into_inner());
        self.wait_until_allowed(usize::MAX).await;
        Ok(Response::new(accept()))
    }

    async fn vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        grant_vote(request)
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        grant_vote(request)
    }

    async fn transfer_leader(
        &self,
        _: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderReply>, Status> {
        not_implemented()
    }

    async fn install_snapshot(
        &self,
        _: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotReply>, Status> {
        not_implemented()
    }

    async fn propose(
        &self,
        _: Request<pb::ProposeRequest>,
    ) -> Result<Response<Self::ProposeStream>, Status> {
        not_implemented()
    }

    async fn forward(
        &self,
        _: Request<Streaming<pb::ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        not_implemented()
    }

    async fn change_members(
        &self,
        _: Request<pb::ChangeMembersRequest>,
    ) -> Result<Response<pb::ChangeMembersReply>, Status> {
        not_implemented()
    }

    async fn clear_cache(
        &self,
        _: Request<pb::ClearCacheRequest>,
    ) -> Result<Response<pb::ClearCacheReply>, Status> {
        not_implemented()
    }

    async fn clients(
        &self,
        _: Request<pb::ClientsRequest>,
    ) -> Result<Response<pb::ClientsReply>, Status> {
        not_implemented()
    }

    async fn read_index(
        &self,
        _: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexReply>, Status> {
        not_implemented()
    }

    async fn identify(
        &self,
        _: Request<pb::IdentifyRequest>,
    ) -> Result<Response<pb::IdentifyReply>, Status> {
        not_implemented()
    }
}

/// Starts node 1 as the leader of `count` mock followers.
async fn start_leader(root: &Path, count: usize) -> (Replica, Vec<Follower>) {
    // Prevent elections while responses are withheld.
    start_with_lease(root, count, Duration::from_secs(60)).await
}

async fn start_with_lease(root: &Path, count: usize, lease: Duration) -> (Replica, Vec<Follower>) {
    let (followers, addresses): (Vec<_>, Vec<_>) = (0..count).map(|_| Follower::start()).unzip();
    let tuning = Tuning {
        heartbeat_interval: HEARTBEAT,
        election_timeout_min: lease / 2,
        election_timeout_max: lease,
        ..Tuning::default()
    };
    let config = config(root, (2..).zip(addresses).collect::<BTreeMap<_, _>>(), tuning);
    let leader = Replica::start(config, Arc::new(NoopObserver)).await.unwrap();
    leader.node().raft.trigger().elect(false).await.unwrap();
    let is_registered = || leader.ready() && query::nodes(&leader.view()).unwrap().len() == 1;
    eventually("the leader is ready", is_registered).await;
    (leader, followers)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_confirms_read_only_if_it_completes_a_quorum() {
    for count in [2, 4] {
        let root = tempfile::tempdir().unwrap();
        let (leader, followers) = start_leader(root.path(), count).await;
        let (node, vote) = (leader.node(), leader.node().log.position().vote.unwrap());
        let term = vote.leader_id.term;
        followers.iter().for_each(Follower::withhold_responses);
        let requests = [
            Some((2, vote)),
            None,
            Some((9, vote)),
            Some((1, vote)),
            Some((2, Vote::new(term + 1, 1))),
            Some((2, Vote::new(term, 3))),
            Some((2, Vote::new_committed(term - 1, 1))),
        ];
        for (number, follower) in requests.into_iter().enumerate() {
            let heartbeats = || followers[0].heartbeats.lock().len();
            let before = heartbeats();
            let is_confirmed = tokio::select! {
                biased;
                index = read::confirm(node, follower) => index.is_some(),
                () = eventually("heartbeats time out", || heartbeats() > before + 2) => false,
            };
            assert_eq!(is_confirmed, count == 2 && number == 0, "{count}: {follower:?}");
        }
        for follower in &followers {
            follower.response_limit.send_replace(usize::MAX);
        }
        close(node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_responses_do_not_confirm_later_messages() {
    let root = tempfile::tempdir().unwrap();
    let (leader, followers) = start_leader(root.path(), 2).await;
    let all_replicated = || {
        let status = leader.status();
        status.members.iter().all(|member| member.matched_index == Some(status.last_log_index))
    };
    eventually("both followers have the leader's initial entries", all_replicated).await;

    // Replicate a write to both followers, but delay their responses long enough that another node
    // could have become leader.
    followers.iter().for_each(Follower::withhold_responses);
    let write = tokio::spawn({
        let leader = leader.clone();
        async move { leader.propose(set("key", 1), test_deadline()).await }
    });
    eventually("both followers receive the write", || {
        followers.iter().all(|follower| follower.first_withheld().is_some())
    })
    .await;
    let [first, second] = [0, 1].map(|at: usize| followers[at].first_withheld().unwrap().0);
    let arrived_at = Instant::now();
    tokio::time::sleep(2 * HEARTBEAT).await;
    let rounds = leader.stats().read_index_rounds;
    let read = tokio::spawn({
        let leader = leader.clone();
        async move { leader.linearizable(test_deadline()).await }
    });
    eventually("the read starts a ReadIndex round", || leader.stats().read_index_rounds > rounds)
        .await;
    tokio::time::sleep(2 * HEARTBEAT).await;

    // The first response commits the write, and the leader notifies both followers. The second
    // response arrives after that.
    followers[0].response_limit.send_replace(first);
    eventually("an empty append is sent", || followers[1].first_withheld().unwrap().1).await;
    followers[1].response_limit.send_replace(second);
    assert!(write.await.unwrap().is_ok());
    eventually("both followers respond", all_replicated).await;

    let unconfirmed_for = arrived_at.elapsed();
    assert!(
        leader.staleness() >= Some(unconfirmed_for),
        "staleness is too low: {:?}",
        leader.staleness()
    );
    let count = followers[0].heartbeats.lock().len();
    // Only the second heartbeat is guaranteed to have been created after this point.
    eventually("a new heartbeat is sent", || followers[0].heartbeats.lock().len() >= count + 2)
        .await;
    let unconfirmed_ms = followers[0].heartbeats.lock().last().unwrap().unconfirmed_ms;
    assert!(
        u128::from(unconfirmed_ms) >= unconfirmed_for.as_millis(),
        "unconfirmed_ms sent to followers is too low: {unconfirmed_ms}"
    );
    assert!(!read.is_finished(), "linearizable read should still be pending");

    for follower in &followers {
        follower.response_limit.send_replace(usize::MAX);
    }
    read.await.unwrap().unwrap();
    assert!(leader.staleness() < Some(arrived_at.elapsed()));
    close(leader.node()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_a_quorum_pauses_its_heartbeats() {
    let root = tempfile::tempdir().unwrap();
    let (leader, followers) = start_with_lease(root.path(), 4, Duration::from_secs(1)).await;
    followers[1..].iter().for_each(Follower::withhold_responses);
    let has_heartbeat = |age_ms: std::ops::Range<u64>| {
        followers[0].heartbeats.lock().iter().any(|sent| age_ms.contains(&sent.unconfirmed_ms))
    };
    eventually("heartbeats resume", || has_heartbeat(4_000..u64::MAX)).await;
    assert!(!has_heartbeat(3_000..4_000));
    for follower in &followers {
        follower.response_limit.send_replace(usize::MAX);
    }
    close(leader.node()).await;
}
