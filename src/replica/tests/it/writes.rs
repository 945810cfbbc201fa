//! Tests the leader's batches and the stream that forwards writes.

use std::time::{Duration, Instant};

use llm_config_domain::{Applied, Command, Compare, Operation, Txn, TxnOp, query};
use llm_config_proto::internal as pb;
use llm_config_proto::internal::proposed::Outcome;
use llm_config_proto::internal::replication_client::ReplicationClient;
use llm_config_replica::{MemberChange, ProposeError};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::support::{Cluster, address, eventually, from_to, propose, retry, set, write};

/// Returns true in a process that runs only `test`. Otherwise, runs `test` in such a process. A
/// failpoint would affect the other tests too.
fn isolate(test: &str) -> bool {
    if std::env::args().any(|argument| argument == "--exact") {
        return true;
    }
    let status = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test])
        .status();
    assert!(status.unwrap().success(), "{test} failed");
    false
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn held_write_is_not_proposed_if_leadership_ends() {
    if !isolate("writes::held_write_is_not_proposed_if_leadership_ends") {
        return;
    }
    let cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    let leader = cluster.node(cluster.leader().await);
    write(leader, "before", 1).await;
    let last_index = leader.status().last_log_index;
    fail::cfg("log.before-write", "pause").unwrap();
    let deadline = Instant::now() + Duration::from_secs(8);
    let held = async {
        eventually("the first write is sent", || leader.status().last_log_index > last_index).await;
        let mut held = leader.propose(set("held", 1), deadline);
        assert!(futures::poll!(&mut held).is_pending());
        assert_eq!(leader.stats().proposals_in_flight, 2, "a held write keeps its permit");
        held.await
    };
    let (sent, held) = tokio::join!(leader.propose(set("sent", 1), deadline), held);
    fail::remove("log.before-write");
    assert_eq!(sent, Err(ProposeError::OutcomeUnknown));
    assert_eq!(held, Err(ProposeError::NoLeader));
    propose(leader, set("after", 1).with_request_id("after")).await.result.unwrap();
    cluster.converged().await;
    assert_eq!(query::get(&leader.view(), &address("held")).unwrap(), None);
    cluster.stop().await;
}

/// A `Forward` stream from node 3 to the leader, node 1.
struct Stream {
    requests: mpsc::Sender<pb::ForwardRequest>,
    replies: tonic::Streaming<pb::ForwardReply>,
}

impl Stream {
    async fn open(cluster: &Cluster) -> Self {
        cluster.all_registered().await;
        retry(cluster.node(1), MemberChange::TransferLeader { to: Some(1) }).await.unwrap();
        write(cluster.node(1), "existing", 1).await;
        let address = format!("http://{}", cluster.raft_address(1));
        let mut client = ReplicationClient::connect(address).await.unwrap();
        let (requests, receiver) = mpsc::channel(1);
        let cluster_id = cluster.node(1).cluster_id().unwrap();
        let request = from_to(ReceiverStream::new(receiver), 3, 1, &cluster_id);
        Self { requests, replies: client.forward(request).await.unwrap().into_inner() }
    }

    async fn send(&mut self, command: bytes::Bytes) -> (Outcome, Vec<u32>) {
        let write = Some(pb::propose_request::Write { command, timeout_ms: 30_000 });
        self.requests.send(pb::ForwardRequest { id: 7, write }).await.unwrap();
        let reply = self.replies.message().await.unwrap().unwrap();
        assert_eq!(reply.id, 7);
        (reply.result.unwrap().outcome.unwrap(), reply.omitted_values)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_omits_only_the_values_that_the_sender_has() {
    const VALUE: u64 = 1_234_567_890;
    let cluster = Cluster::start(3).await;
    let mut stream = Stream::open(&cluster).await;
    let set_op = |key, value| match set(key, value).operation {
        Operation::Set(set) => TxnOp::Set(set),
        other => panic!("{other:?}"),
    };
    let txn = Txn {
        compare: vec![Compare { address: address("existing"), version: 9 }],
        success: vec![set_op("a", 1), set_op("b", 2)],
        failure: vec![TxnOp::Get(address("existing")), set_op("b", VALUE)],
        ..Txn::default()
    };
    let txn = Command::new("test", Operation::Txn(txn)).with_request_id("txn");
    for (command, position) in [(set("key", VALUE).with_request_id("set"), 0), (txn, 1)] {
        let (Outcome::Applied(bytes), omitted) = stream.send(command.encode()).await else {
            panic!("the write failed");
        };
        assert_eq!(omitted, [position]);
        assert!(!String::from_utf8_lossy(&bytes).contains(&VALUE.to_string()));
        let mut applied = Applied::decode(bytes).unwrap();
        applied.restore_values(&command.operation, &omitted);
        for id in [1, 2] {
            assert_eq!(propose(cluster.node(id), command.clone()).await.result, applied.result);
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_stream_rejects_invalid_commands_and_a_removed_sender() {
    let cluster = Cluster::start(3).await;
    let mut stream = Stream::open(&cluster).await;
    assert!(matches!(stream.send("not a command".into()).await.0, Outcome::Refused(_)));
    assert!(matches!(stream.send(set("key", 1).encode()).await.0, Outcome::Applied(_)));
    retry(cluster.node(1), MemberChange::Remove { id: 3 }).await.unwrap();
    assert!(matches!(stream.send(set("key", 2).encode()).await.0, Outcome::Refused(_)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn former_leader_leaves_an_unknown_command_to_its_successor() {
    let cluster = Cluster::start(3).await;
    let mut stream = Stream::open(&cluster).await;
    retry(cluster.node(1), MemberChange::TransferLeader { to: Some(2) }).await.unwrap();
    write(cluster.node(1), "key", 1).await;
    let (Outcome::Refused(rejection), _) = stream.send("a newer format".into()).await else {
        panic!("the write was accepted");
    };
    assert_eq!(rejection.reason(), pb::proposed::refused::Reason::NotLeader);
    cluster.stop().await;
}
