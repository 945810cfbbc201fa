//! Tests common failures: changed addresses, stale disks, and slow networks.

use std::time::Duration;

use llm_config_proto::internal as pb;
use llm_config_proto::internal::replication_client::ReplicationClient;
use llm_config_replica::{MemberChange, Tuning};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::support::{
    Cluster, assert_contains, copy, eventually, from_to, retry, set_large, set_text, test_deadline,
    tuning, write,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reaches_node_at_new_address() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    let moving = cluster.leader().await;
    let other = moving % 3 + 1;
    cluster.stop_node(moving).await;
    // Leadership has moved, so the restarted node won't know which node is the leader.
    write(cluster.node(other), "key", 1).await;
    cluster.relocate(moving);
    cluster.start_node(moving).await.unwrap();
    cluster.all_ready().await;
    write(cluster.node(moving), "key", 2).await;
    // Check that the node counts toward quorum at its new address.
    let third = 6 - moving - other;
    cluster.stop_node(third).await;
    write(cluster.node(moving), "key", 3).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moved_majority_uses_configured_addresses() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    write(cluster.node(1), "key", 1).await;
    cluster.stop_all().await;
    for id in 2..=3 {
        let address = cluster.relocate(id);
        cluster.moved.insert(id, address);
    }
    cluster.start_all(&tuning()).await;
    write(cluster.node(3), "key", 2).await;
    let addresses = std::mem::take(&mut cluster.moved);
    eventually("every node has the new addresses", || {
        let is_updated = |member: &llm_config_replica::Member| {
            addresses.get(&member.id).is_none_or(|address| *address == member.addresses.raft)
        };
        cluster.running().all(|replica| replica.status().members.iter().all(is_updated))
    })
    .await;
    cluster.stop_all().await;
    cluster.start_all(&tuning()).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moved_node_counts_toward_quorum() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    let leader = cluster.leader().await;
    let (moving, down) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.stop_node(down).await;
    cluster.stop_node(moving).await;
    cluster.relocate(moving);
    cluster.start_node(moving).await.unwrap();
    write(cluster.node(moving), "key", 1).await;
    write(cluster.node(leader), "key", 2).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_leader_steps_down() {
    let mut cluster = Cluster::prepare(3);
    let (link, connections) = slow_link(cluster.raft_address(3).to_owned()).await;
    cluster.reach_through(3, link);
    cluster.start_all(&tuning()).await;
    let to = MemberChange::TransferLeader { to: Some(3) };
    retry(cluster.node(1), to).await.unwrap();
    eventually("node 3 is the leader", || cluster.node(1).status().leader_id == Some(3)).await;
    connections.abort();
    eventually("another node is the leader", || {
        cluster.node(1).status().leader_id.is_some_and(|leader| leader != 3)
    })
    .await;
    write(cluster.node(1), "key", 1).await;
    cluster.stop().await;
}

/// The transfer target can grant votes, but cannot request them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stays_available_after_failed_leader_transfer() {
    let mut cluster = Cluster::prepare(3);
    let (link, connections) = slow_link(cluster.raft_address(1).to_owned()).await;
    cluster.reach_through(1, link);
    cluster.start_all(&tuning()).await;
    let to = |id| MemberChange::TransferLeader { to: Some(id) };
    retry(cluster.node(1), to(1)).await.unwrap();
    eventually("node 1 is the leader", || cluster.node(1).status().leader_id == Some(1)).await;
    cluster.stop_node(2).await;
    connections.abort();
    let result = cluster.node(1).change_members(to(3), false, "operator", test_deadline()).await;
    assert!(result.is_err());
    write(cluster.node(1), "key", 1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_member_can_change_address() {
    let mut cluster = Cluster::start(1).await;
    cluster.all_registered().await;
    cluster.stop_node(1).await;
    let address = cluster.relocate(1);
    cluster.start_node(1).await.unwrap();
    eventually("the membership has the new address", || {
        cluster.node(1).status().members.iter().all(|member| member.addresses.raft == address)
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_clone_does_not_take_over_address() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    retry(cluster.node(1), MemberChange::TransferLeader { to: Some(1) }).await.unwrap();
    write(cluster.node(3), "key", 1).await;
    cluster.stop_node(3).await;
    let copy_path = cluster.file("copy");
    copy(cluster.dir(3), &copy_path);
    cluster.start_node(3).await.unwrap();
    cluster.all_ready().await;
    let last_index = cluster.node(1).status().last_log_index;
    let original = cluster.start_clone(3, &copy_path).await;
    eventually("the clone has pinged its peers", || {
        cluster.node(3).status().members.iter().all(|member| member.reachable)
    })
    .await;
    // This write makes the clone outdated.
    write(cluster.node(1), "key", 2).await;
    cluster.exit_reason(3).await;
    assert_eq!(cluster.node(1).status().last_log_index, last_index + 1, "membership changed");
    assert!(original.ready());
    original.shutdown().await;
    drop(original);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_stale_copy_of_data_directory() {
    check_stale_copy_is_rejected(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_stale_copy_after_peers_restart() {
    check_stale_copy_is_rejected(true).await;
}

async fn check_stale_copy_is_rejected(others_restart: bool) {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    let to = MemberChange::TransferLeader { to: Some(1) };
    cluster.node(1).change_members(to, false, "operator", test_deadline()).await.unwrap();
    write(cluster.node(1), "key", 1).await;
    cluster.stop_node(3).await;
    let copy_path = cluster.file("copy");
    copy(cluster.dir(3), &copy_path);
    cluster.start_node(3).await.unwrap();
    cluster.all_ready().await;
    for value in 2..10 {
        write(cluster.node(3), "key", value).await;
    }
    cluster.stop_node(3).await;
    cluster.wipe(3);
    copy(&copy_path, cluster.dir(3));
    if others_restart {
        cluster.stop_nodes([1, 2]).await;
        cluster.start_nodes([1, 2]).await;
        cluster.all_ready().await;
    }
    assert_rejected_as_stale(&mut cluster, 3).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_disk_that_lost_its_own_vote() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    cluster.stop_node(3).await;
    // Simulate a vote request that node 3 sent before its disk was reverted to an older copy.
    let vote = pb::Vote { term: 1000, node_id: 3, committed: false };
    let message = pb::VoteRequest { vote: Some(vote), ..pb::VoteRequest::default() };
    let cluster_id = cluster.node(1).cluster_id().unwrap();
    let address = format!("http://{}", cluster.raft_address(1));
    let mut first = ReplicationClient::connect(address).await.unwrap();
    first.vote(from_to(message, 3, 1, &cluster_id)).await.unwrap();
    assert_rejected_as_stale(&mut cluster, 3).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_stale_disk_that_cannot_reach_its_peers() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    retry(cluster.node(1), MemberChange::TransferLeader { to: Some(1) }).await.unwrap();
    cluster.stop_node(3).await;
    let stale = cluster.file("stale");
    copy(cluster.dir(3), &stale);
    cluster.start_node(3).await.unwrap();
    cluster.all_ready().await;
    // Without node 2, this write needs node 3's acknowledgment.
    cluster.stop_node(2).await;
    write(cluster.node(1), "key", 1).await;
    cluster.stop_nodes([3, 1]).await;
    cluster.wipe(3);
    copy(&stale, cluster.dir(3));

    // Node 1 asks for a vote, but node 3 has the wrong address for it.
    cluster.start_node(1).await.unwrap();
    cluster.moved.insert(1, cluster.raft_address(2).to_owned());
    assert_contains(&cluster.error_on_first_contact(3).await, "stale copy");
    assert!(!cluster.node(1).ready(), "the stale copy must not vote");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_disk_rejects_vote_from_a_peer_that_it_reaches() {
    let cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    let vote = pb::Vote { term: 1001, node_id: 1, committed: false };
    let message = pb::VoteRequest { vote: Some(vote), ..pb::VoteRequest::default() };
    let mut request = from_to(message, 1, 3, &cluster.node(1).cluster_id().unwrap());
    let recorded = prost::Message::encode_to_vec(&pb::confirmed::Disk { term: 1000, last: None });
    let recorded = tonic::metadata::MetadataValue::from_bytes(&recorded);
    request.metadata_mut().insert_bin("x-target-position-bin", recorded);
    let address = format!("http://{}", cluster.raft_address(3));
    let mut client = ReplicationClient::connect(address).await.unwrap();
    client.vote(request).await.expect_err("the stale copy must not vote");
    assert_contains(&cluster.exit_reason(3).await, "stale copy");
    cluster.stop().await;
}

async fn assert_rejected_as_stale(cluster: &mut Cluster, id: u64) {
    let reason = cluster.start_error(id).await;
    assert!(reason.contains("stale copy") && reason.contains("replace this node"), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inbound_requests_do_not_mark_node_reachable() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let other = leader % 3 + 1;
    let cluster_id = cluster.node(leader).cluster_id().unwrap();
    cluster.stop_node(other).await;
    let reachable = || {
        let status = cluster.node(leader).status();
        status.members.iter().any(|member| member.id == other && member.reachable)
    };
    eventually("the node is marked unreachable", || !reachable()).await;
    let address = format!("http://{}", cluster.raft_address(leader));
    let mut sender = ReplicationClient::connect(address).await.unwrap();
    let message = from_to(pb::IdentifyRequest::default(), other, leader, &cluster_id);
    sender.identify(message).await.unwrap();
    assert!(!reachable());
    cluster.stop().await;
}

/// Starts a proxy that limits each connection to 300 kB/s. Returns its address and the task that
/// owns its connections.
async fn slow_link(to: String) -> (String, JoinHandle<()>) {
    const CHUNK_BYTES: usize = 6_000;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let task = tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((inbound, _)) = listener.accept().await {
            let Ok(outbound) = TcpStream::connect(&to).await else { continue };
            let ((mut client_read, mut client_write), (mut server_read, mut server_write)) =
                (inbound.into_split(), outbound.into_split());
            let throttled_copy = async move {
                let mut chunk = [0; CHUNK_BYTES];
                while let Ok(count @ 1..) = client_read.read(&mut chunk).await
                    && server_write.write_all(&chunk[..count]).await.is_ok()
                {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            connections.spawn(async move {
                tokio::select! {
                    () = throttled_copy => {}
                    _ = tokio::io::copy(&mut server_read, &mut client_write) => {}
                }
            });
        }
    });
    (address, task)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_follower_does_not_block_log_purge() {
    let mut cluster = Cluster::prepare(3);
    let (link, _connections) = slow_link(cluster.raft_address(3).to_owned()).await;
    cluster.reach_through(3, link);
    cluster.start_all(&Tuning { log_bytes_max: 4 << 20, ..tuning() }).await;
    let to = MemberChange::TransferLeader { to: Some(1) };
    cluster.node(1).change_members(to, false, "operator", test_deadline()).await.unwrap();
    let large = set_text("large", &format!("\"{}\"", "x".repeat(20_000)));
    let deadline = test_deadline();
    let follower_index = || cluster.node(3).status().last_log_index;
    while cluster.node(1).status().purged_index <= follower_index() {
        assert!(
            std::time::Instant::now() < deadline,
            "log was not purged: {:?}",
            cluster.node(1).status()
        );
        let writes = (0..20).map(|_| cluster.node(1).propose(large.clone(), test_deadline()));
        futures::future::try_join_all(writes).await.unwrap();
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_without_snapshot_is_not_promoted_and_detects_removal() {
    let mut cluster = Cluster::start(1).await;
    // Each megabyte takes more than three seconds on the slow link, while the log remains short.
    for number in 0..10 {
        cluster
            .node(1)
            .propose(set_large(&format!("large-{number}")), test_deadline())
            .await
            .unwrap();
    }
    while cluster.node(1).status().purged_index == 0 {
        write(cluster.node(1), "key", 0).await;
    }
    cluster.prepare_joiner(2, None);
    let (link, _connections) = slow_link(cluster.raft_address(2).to_owned()).await;
    cluster.reach_through(2, link);
    cluster.start_node(2).await.unwrap();
    retry(cluster.node(1), cluster.add(2)).await.unwrap();
    eventually("the learner has a leader", || cluster.node(2).leader_contact_age().is_some()).await;
    let is_reachable = || cluster.node(1).status().members.iter().all(|member| member.reachable);
    eventually("the leader can reach the learner", is_reachable).await;
    let promote = MemberChange::Promote { id: 2 };
    let result = cluster.node(1).change_members(promote, false, "operator", test_deadline()).await;
    assert!(
        result.as_ref().is_err_and(|error| error.to_string().contains("caught up")),
        "{result:?}"
    );

    retry(cluster.node(1), MemberChange::Remove { id: 2 }).await.unwrap();
    assert_contains(&cluster.exit_reason(2).await, "was removed");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_stops_accepting_entries_that_it_cannot_apply() {
    let mut cluster = Cluster::prepare(3);
    cluster
        .start_all(&Tuning { log_cache_bytes: 1 << 10, snapshot_log_entries: 1_000, ..tuning() })
        .await;
    cluster.all_registered().await;
    let leader = cluster.leader().await;
    let slow = leader % 3 + 1;
    cluster.pause_apply(slow, true);
    let value = format!("\"{}\"", "x".repeat(2 << 10));
    for _ in 0..100 {
        cluster.node(leader).propose(set_text("key", &value), test_deadline()).await.unwrap();
    }
    let status = cluster.node(slow).status();
    cluster.pause_apply(slow, false);
    assert!(status.last_log_index < status.applied_index + 80, "{status:?}");
    cluster.converged().await;
    cluster.stop().await;
}
