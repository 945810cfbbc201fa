//! Tests TLS between nodes. The cluster rejects peers with no certificate, a certificate from
//! another CA, or another node's certificate.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use llm_config_domain::query;
use llm_config_net::tls::pki_types::ServerName;
use llm_config_net::tls::{File, Files, NodeTls, node_name};
use llm_config_proto::internal as pb;
use llm_config_proto::internal::replication_client::ReplicationClient;
use llm_config_replica::{MemberError, Replica};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Status};

use crate::authority::{Issued, TestCa};
use crate::support::{Cluster, address, eventually, from_to, set, test_deadline, tuning, write};

/// Issues a certificate for node `owner` and returns its TLS configuration.
fn tls(ca: &TestCa, owner: u64, dir: &Path) -> Arc<NodeTls> {
    tls_with(ca, &ca.node(owner), owner, dir)
}

fn tls_with(ca: &TestCa, identity: &Issued, owner: u64, dir: &Path) -> Arc<NodeTls> {
    let paths = identity.write(dir, &format!("node-{owner}"));
    let ca_path = dir.join("ca.pem");
    std::fs::write(&ca_path, ca.pem()).unwrap();
    let file = |option, path| File { option, path };
    let files = Files {
        certificate: file("--raft-tls-cert", paths.certificate),
        key: file("--raft-tls-key", paths.key),
    };
    NodeTls::for_nodes(owner, files, file("--raft-tls-ca", ca_path)).unwrap()
}

/// Prepares a cluster with a certificate for each node, without starting any nodes.
fn prepare(nodes: u64, ca: &TestCa, dir: &Path) -> Cluster {
    let mut cluster = Cluster::prepare(nodes);
    for id in 1..=nodes {
        cluster.secure(id, tls(ca, id, dir));
    }
    cluster
}

async fn start_cluster(nodes: u64, ca: &TestCa, dir: &Path) -> Cluster {
    let mut cluster = prepare(nodes, ca, dir);
    cluster.start_all(&tuning()).await;
    cluster
}

fn handshake_failures(replica: &Replica) -> u64 {
    replica.stats().tls_handshake_failures
}

/// Returns a client for node `target` that presents the certificate in `identity`.
fn connection(identity: Arc<NodeTls>, target: u64, address: &str) -> ReplicationClient<Channel> {
    let to = address.to_owned();
    let connector = tower::service_fn(move |_: Uri| {
        let (identity, to) = (Arc::clone(&identity), to.clone());
        async move {
            let stream = TcpStream::connect(to).await?;
            let name = ServerName::try_from(node_name(target)).unwrap();
            identity.connector().connect(name, stream).await.map(TokioIo::new)
        }
    });
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    ReplicationClient::new(endpoint.connect_with_connector_lazy(connector))
}

/// Returns a vote request with a very high term, which any authorized sender would win.
fn vote(node_id: u64) -> pb::VoteRequest {
    let vote = pb::Vote { term: 1_000_000, node_id, ..pb::Vote::default() };
    pb::VoteRequest { vote: Some(vote), ..pb::VoteRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_cluster_survives_node_failure() {
    let (ca, dir) = (TestCa::new("a"), tempfile::tempdir().unwrap());
    let mut cluster = start_cluster(3, &ca, dir.path()).await;
    for id in 1..=3 {
        write(cluster.node(id), &format!("by-{id}"), id).await;
    }
    for id in 1..=3 {
        let replica = cluster.node(id);
        replica.linearizable(test_deadline()).await.unwrap();
        for writer in 1..=3 {
            let entry = query::get(&replica.view(), &address(&format!("by-{writer}"))).unwrap();
            assert!(entry.is_some(), "node {id} is missing the write from node {writer}");
        }
        assert_eq!(handshake_failures(replica), 0);
    }
    let leader = cluster.leader().await;
    cluster.stop_node(leader).await;
    let other = leader % 3 + 1;
    write(cluster.node(other), "after", 1).await;
    cluster.start_node(leader).await.unwrap();
    cluster.all_ready().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_mixes_shared_and_per_node_certificates() {
    let (ca, dir) = (TestCa::new("a"), tempfile::tempdir().unwrap());
    let mut cluster = prepare(3, &ca, dir.path());
    let shared = ca.shared_peer();
    for id in [2, 3] {
        cluster.secure(id, tls_with(&ca, &shared, id, dir.path()));
    }
    cluster.start_all(&tuning()).await;
    for id in 1..=3 {
        write(cluster.node(id), "key", id).await;
    }
    let has_no_errors = || cluster.running().all(|node| node.connection_errors().is_empty());
    eventually("every node reaches its peers", has_no_errors).await;
    assert!(cluster.running().all(|node| handshake_failures(node) == 0));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn initial_member_with_untrusted_certificate_cannot_vote() {
    let (ca, other_ca) = (TestCa::new("a"), TestCa::new("a"));
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut cluster = prepare(3, &ca, dir.path());
    cluster.secure(3, tls(&other_ca, 3, other_dir.path()));
    cluster.start_nodes(1..=3).await;
    let leader = cluster.leader().await;
    assert_ne!(leader, 3);
    write(cluster.node(leader), "with-two", 1).await;
    eventually("both sides reject the handshake", || {
        handshake_failures(cluster.node(leader)) > 0 && handshake_failures(cluster.node(3)) > 0
    })
    .await;
    assert!(!cluster.node(3).ready());
    assert_eq!(cluster.node(3).status().cluster_id, None, "node 3 must not receive the cluster ID");

    // Stopping the other follower loses quorum, because node 3 cannot vote.
    let other = 3 - leader;
    cluster.stop_node(other).await;
    eventually("quorum is lost", || !cluster.node(leader).status().has_quorum).await;
    let failures_before = handshake_failures(cluster.node(leader));
    eventually("node 3 has retried several times", || {
        handshake_failures(cluster.node(leader)) > failures_before + 3
    })
    .await;
    let status = cluster.node(leader).status();
    assert!(!status.has_quorum && !cluster.node(3).ready(), "{status:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_requires_trusted_certificate() {
    let (ca, other_ca) = (TestCa::new("a"), TestCa::new("a"));
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut cluster = start_cluster(1, &ca, dir.path()).await;
    cluster.prepare_joiner(2, None);
    let add = cluster.add(2);

    // Try a certificate from another CA, then plaintext.
    for invalid in [Some(tls(&other_ca, 2, other_dir.path())), None] {
        let has_certificate = invalid.is_some();
        if let Some(invalid) = invalid {
            cluster.secure(2, invalid);
        } else {
            cluster.forget(2).await;
            cluster.prepare_joiner(2, None);
        }
        cluster.start_node(2).await.unwrap();
        let result =
            cluster.node(1).change_members(add.clone(), false, "test", test_deadline()).await;
        let Err(MemberError::Invalid(reason) | MemberError::Conflict(reason)) = result else {
            panic!("has_certificate={has_certificate}: {result:?}");
        };
        assert!(reason.contains("cannot reach a node"), "{reason}");
        assert!(cluster.node(2).awaits_cluster());
        cluster.stop_node(2).await;
    }

    cluster.secure(2, tls(&ca, 2, dir.path()));
    cluster.start_node(2).await.unwrap();
    cluster.node(1).change_members(add, false, "test", test_deadline()).await.unwrap();
    cluster.all_ready().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_spoofed_sender_id() {
    let (ca, dir) = (TestCa::new("a"), tempfile::tempdir().unwrap());
    let cluster = start_cluster(3, &ca, dir.path()).await;
    let target = cluster.leader().await;
    let (own, other) = (target % 3 + 1, (target + 1) % 3 + 1);
    let cluster_id = cluster.node(target).status().cluster_id.unwrap();
    let term = cluster.node(target).status().term;
    let identity = tls(&ca, own, dir.path());
    let mut peer = connection(identity, target, cluster.raft_address(target));

    let assert_rejected = |result: Result<(), Status>| {
        let status = result.expect_err("a spoofed sender ID must be rejected");
        assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
        let reason = status.message();
        assert!(reason.contains(&format!("claims to be node {other}")), "{reason}");
        assert!(reason.contains(&format!("certificate is for node {own}")), "{reason}");
    };
    let as_other = |message| from_to(message, other, target, &cluster_id);
    assert_rejected(peer.vote(as_other(vote(other))).await.map(drop));
    assert_rejected(peer.pre_vote(as_other(vote(other))).await.map(drop));
    let append = || pb::AppendRequest { vote: vote(other).vote, ..pb::AppendRequest::default() };
    assert_rejected(peer.heartbeat(from_to(append(), other, target, &cluster_id)).await.map(drop));
    let stream = futures::stream::iter([append()]);
    assert_rejected(peer.append(from_to(stream, other, target, &cluster_id)).await.map(drop));
    let no_chunks = futures::stream::empty::<pb::SnapshotChunk>();
    assert_rejected(
        peer.install_snapshot(from_to(no_chunks, other, target, &cluster_id)).await.map(drop),
    );
    let command = llm_config_domain::Command::encode(&set("pretended", 1));
    let propose = pb::ProposeRequest {
        writes: vec![pb::propose_request::Write { command, timeout_ms: 1_000 }],
    };
    assert_rejected(peer.propose(from_to(propose, other, target, &cluster_id)).await.map(drop));
    let no_writes = futures::stream::empty::<pb::ForwardRequest>();
    assert_rejected(peer.forward(from_to(no_writes, other, target, &cluster_id)).await.map(drop));
    let change = pb::ChangeMembersRequest::default();
    assert_rejected(
        peer.change_members(from_to(change, other, target, &cluster_id)).await.map(drop),
    );
    let read = pb::ReadIndexRequest::default();
    assert_rejected(peer.read_index(from_to(read, other, target, &cluster_id)).await.map(drop));
    let transfer = pb::TransferLeaderRequest::default();
    assert_rejected(
        peer.transfer_leader(from_to(transfer, other, target, &cluster_id)).await.map(drop),
    );
    let identify = pb::IdentifyRequest::default();
    assert_rejected(peer.identify(from_to(identify, other, target, &cluster_id)).await.map(drop));
    assert_eq!(
        cluster.node(target).status().term,
        term,
        "rejected requests must not change the term"
    );

    // The same connection works with the correct sender ID.
    let identify = from_to(pb::IdentifyRequest::default(), own, target, &cluster_id);
    assert_eq!(peer.identify(identify).await.unwrap().into_inner().node_id, target);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_handshakes_do_not_block_peers() {
    let (ca, dir) = (TestCa::new("a"), tempfile::tempdir().unwrap());
    let mut cluster = prepare(3, &ca, dir.path());
    cluster.start_node(1).await.unwrap();
    let mut idle_connections = Vec::new();
    for _ in 0..50 {
        idle_connections.push(TcpStream::connect(cluster.raft_address(1)).await.unwrap());
    }
    let before = std::time::Instant::now();
    cluster.start_nodes([2, 3]).await;
    cluster.all_ready().await;
    write(cluster.node(1), "beside-them", 1).await;
    assert!(before.elapsed() < Duration::from_secs(30), "took {:?}", before.elapsed());
    eventually("the idle handshakes time out", || handshake_failures(cluster.node(1)) >= 50).await;
    drop(idle_connections);
    cluster.stop().await;
}
