//! Tests adding, promoting, demoting, removing, and replacing nodes in a running cluster.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use llm_config_domain::query;
use llm_config_proto::internal as pb;
use llm_config_proto::internal::replication_client::ReplicationClient;
use llm_config_replica::{MemberChange, MemberError, ProposeError, Replica, Role, Tuning};

use crate::support::{
    Cluster, address, assert_contains, eventually, from_to, retry, set, test_deadline, tuning,
    write,
};

const ACTOR: &str = "operator";

async fn change(replica: &Replica, change: MemberChange) -> Result<(), MemberError> {
    replica.change_members(change, false, ACTOR, test_deadline()).await
}

#[track_caller]
fn assert_conflict(error: MemberError, text: &str) {
    assert!(matches!(&error, MemberError::Conflict(reason) if reason.contains(text)), "{error}");
}

fn voters(replica: &Replica) -> Vec<u64> {
    let members = replica.status().members;
    members.iter().filter(|member| member.role != Role::Learner).map(|member| member.id).collect()
}

fn members(replica: &Replica) -> Vec<u64> {
    replica.status().members.iter().map(|member| member.id).collect()
}

async fn wait_for_voters(cluster: &Cluster, voter_ids: &[u64]) {
    eventually("all nodes agree on the voters", || {
        cluster.running().all(|replica| voters(replica) == voter_ids)
    })
    .await;
}

/// Spawns a task that writes continuously, round-robin across nodes, and returns the number of
/// acknowledged writes.
fn spawn_writer(replicas: Vec<Replica>, stop: Arc<AtomicBool>) -> tokio::task::JoinHandle<u64> {
    tokio::spawn(async move {
        let mut count = 0;
        for replica in replicas.iter().cycle() {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let command = set("counter", count).with_request_id(format!("write-{count}"));
            let response = replica.propose(command, test_deadline()).await.unwrap();
            assert!(response.result.is_ok(), "{response:?}");
            count += 1;
        }
        count
    })
}

fn follower(cluster: &Cluster, leader: u64) -> u64 {
    cluster.running().map(Replica::node_id).find(|id| *id != leader).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joins_via_snapshot_and_is_promoted_under_load() {
    let mut cluster = Cluster::start(3).await;
    for number in 0..300 {
        write(cluster.node(1), &format!("key-{}", number % 10), number).await;
    }
    eventually("the log is purged", || {
        cluster.running().all(|replica| replica.status().purged_index > 0)
    })
    .await;
    let stop = Arc::new(AtomicBool::new(false));
    let writer = spawn_writer(cluster.running().cloned().collect(), Arc::clone(&stop));
    cluster.start_joiner(4).await;
    assert!(cluster.node(4).awaits_cluster());
    let entry_node = follower(&cluster, cluster.leader().await);
    change(cluster.node(entry_node), cluster.add(4)).await.unwrap();
    assert!(members(cluster.node(cluster.leader().await)).contains(&4));
    eventually("the learner is ready", || cluster.node(4).ready()).await;
    assert_eq!(cluster.node(4).status().role, Role::Learner);
    assert!(!cluster.node(4).awaits_cluster());
    assert!(
        cluster.node(4).stats().snapshots_installed > 0,
        "the learner caught up without a snapshot"
    );
    retry(cluster.node(entry_node), MemberChange::Promote { id: 4 }).await.unwrap();
    wait_for_voters(&cluster, &[1, 2, 3, 4]).await;
    stop.store(true, Ordering::Relaxed);
    let write_count = writer.await.unwrap();
    assert!(write_count > 0);
    cluster.converged().await;
    let counter = query::get(&cluster.node(4).view(), &address("counter")).unwrap().unwrap();
    assert_eq!(counter.version, write_count, "an acknowledged write was lost or applied twice");
    eventually("the new node has registered", || {
        cluster.node(1).status().members.iter().all(|member| member.version == "test")
    })
    .await;
    // Check that the new node counts toward quorum. Without it, only two of four voters would be
    // up.
    let leader = cluster.leader().await;
    let stopped = (1..=3).find(|id| *id != leader).unwrap();
    cluster.stop_node(stopped).await;
    write(cluster.node(4), "after", 1).await;
    // The new node can restart without `--join`.
    cluster.stop_node(4).await;
    cluster.start_node(4).await.unwrap();
    eventually("the new node is ready again", || cluster.node(4).ready()).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promotes_learner_once_caught_up() {
    // Seven nodes share two threads. At the usual rate, heartbeats time out on a busy machine.
    let slow = Tuning {
        heartbeat_interval: Duration::from_secs(1),
        election_timeout_min: Duration::from_secs(3),
        election_timeout_max: Duration::from_secs(5),
        ..tuning()
    };
    let mut cluster = Cluster::start_tuned(3, &slow).await;
    let leader = cluster.node(cluster.leader().await).clone();
    for id in 4..8 {
        cluster.prepare_joiner(id, None);
        cluster.start_node_tuned(id, slow.clone()).await.unwrap();
        change(&leader, cluster.add(id)).await.unwrap();
        eventually("the leader has the learner's match index", || {
            let members = leader.status().members;
            members.iter().any(|member| member.id == id && member.matched_index.is_some())
        })
        .await;
        // On a busy machine, the other voters can miss a ping. The learner must never be the reason.
        while let Err(error) = change(&leader, MemberChange::Promote { id }).await {
            assert!(matches!(error, MemberError::QuorumAtRisk(_)), "{error}");
        }
    }
    drop(leader);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaces_dead_node() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    let leader = cluster.leader().await;
    let dead = follower(&cluster, leader);
    cluster.stop_node(dead).await;
    cluster.start_joiner(4).await;
    change(cluster.node(leader), cluster.add(4)).await.unwrap();
    let replace = MemberChange::Replace { old: dead, new: 4 };
    retry(cluster.node(leader), replace.clone()).await.unwrap();
    let voter_ids: Vec<u64> = (1..=4).filter(|id| *id != dead).collect();
    wait_for_voters(&cluster, &voter_ids).await;
    assert_eq!(members(cluster.node(leader)), voter_ids);
    // The change is idempotent.
    change(cluster.node(4), replace).await.unwrap();
    write(cluster.node(4), "key", 1).await;

    // When the replaced node restarts, it detects its removal and cannot be started again.
    cluster.start_node(dead).await.unwrap();
    assert_contains(&cluster.exit_reason(dead).await, "was removed");
    cluster.stop_node(dead).await;
    assert!(cluster.dir(dead).join("removed").exists());
    assert_contains(&cluster.start_error(dead).await, "was removed");
    // The ID cannot be reused with either the old disk or a new one.
    cluster.wipe(dead);
    let disk = cluster.dir(dead).to_owned();
    assert_contains(&cluster.start_error(dead).await, "was removed");
    cluster.forget(dead).await;
    std::fs::remove_dir_all(disk).unwrap();
    cluster.start_joiner(dead).await;
    let again = change(cluster.node(leader), cluster.add(dead)).await.unwrap_err();
    assert_conflict(again, "cannot be reused");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partial_replace_reports_unknown_outcome() {
    let mut cluster = Cluster::start(3).await;
    cluster.start_joiner(4).await;
    let leader = cluster.node(cluster.leader().await);
    change(leader, cluster.add(4)).await.unwrap();
    eventually("the learner is ready", || cluster.node(4).ready()).await;
    // The voter swap succeeds, but the write that marks the old node as removed is rejected.
    let no_writes = Tuning { proposals_in_flight_max: 0, ..tuning() };
    cluster.stop_all().await;
    cluster.start_all(&no_writes).await;
    let old = follower(&cluster, cluster.leader().await);
    let replace = MemberChange::Replace { old, new: 4 };
    let voter_ids: Vec<u64> = (1..=4).filter(|id| *id != old).collect();
    let deadline = test_deadline();
    loop {
        assert!(Instant::now() < deadline, "timed out waiting for the voter swap");
        let soon = Instant::now() + Duration::from_secs(1);
        let leader = cluster.node(cluster.leader().await);
        match leader.change_members(replace.clone(), false, ACTOR, soon).await {
            // The learner has not caught up yet.
            Err(MemberError::Conflict(_)) => tokio::time::sleep(Duration::from_millis(20)).await,
            // Until the leader hears from the old node, it writes the mark before the swap.
            Err(MemberError::Overloaded) => assert_eq!(voters(leader), [1, 2, 3]),
            other => break assert_eq!(other, Err(MemberError::OutcomeUnknown)),
        }
    }
    wait_for_voters(&cluster, &voter_ids).await;
    cluster.stop_all().await;
    cluster.start_all(&tuning()).await;
    change(cluster.node(4), replace).await.unwrap();
    eventually("the old node is removed", || members(cluster.node(4)) == voter_ids).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_node_waits_for_membership() {
    let mut cluster = Cluster::prepare(0);
    cluster.start_joiner(4).await;
    let node = cluster.node(4);
    let address = format!("http://{}", cluster.raft_address(4));
    let mut leader = ReplicationClient::connect(address).await.unwrap();
    let vote = Some(pb::Vote { term: 1, node_id: 1, committed: true });
    let heartbeat = pb::AppendRequest { vote, ..pb::AppendRequest::default() };
    leader.heartbeat(from_to(heartbeat, 1, 4, "a-cluster")).await.unwrap();
    assert!(!node.awaits_cluster());
    {
        let soon = Instant::now() + Duration::from_millis(200);
        let mut write = pin!(node.propose(set("key", 1), soon));
        let yields = futures::poll!(write.as_mut()).is_pending();
        assert!(yields, "the write blocked its thread until the deadline");
        assert_eq!(write.await.unwrap_err(), ProposeError::NoLeader);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_leadership_before_demote_or_remove() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    let stop = Arc::new(AtomicBool::new(false));
    let first = cluster.leader().await;
    let entry_node = follower(&cluster, first);
    let writer = spawn_writer(vec![cluster.node(entry_node).clone()], Arc::clone(&stop));
    change(cluster.node(first), MemberChange::Demote { id: first }).await.unwrap();
    let second = cluster.leader().await;
    assert_ne!(second, first);
    let two: Vec<u64> = (1..=3).filter(|id| *id != first).collect();
    wait_for_voters(&cluster, &two).await;
    assert_eq!(cluster.node(first).status().role, Role::Learner);
    change(cluster.node(first), MemberChange::Demote { id: first }).await.unwrap();
    retry(cluster.node(first), MemberChange::Promote { id: first }).await.unwrap();
    wait_for_voters(&cluster, &[1, 2, 3]).await;

    change(cluster.node(entry_node), MemberChange::TransferLeader { to: Some(first) })
        .await
        .unwrap();
    eventually("the requested node is the leader", || {
        cluster.running().all(|replica| replica.leader_id() == Some(first))
    })
    .await;
    change(cluster.node(entry_node), MemberChange::TransferLeader { to: None }).await.unwrap();
    let third = cluster.leader().await;
    assert_ne!(third, first);
    change(cluster.node(entry_node), MemberChange::TransferLeader { to: Some(first) })
        .await
        .unwrap();
    change(cluster.node(entry_node), MemberChange::Remove { id: first }).await.unwrap();
    change(cluster.node(entry_node), MemberChange::Remove { id: first }).await.unwrap();
    cluster.exit_reason(first).await;
    stop.store(true, Ordering::Relaxed);
    let write_count = writer.await.unwrap();
    let counter =
        query::get(&cluster.node(entry_node).view(), &address("counter")).unwrap().unwrap();
    assert_eq!(counter.version, write_count);
    cluster.forget(first).await;
    wait_for_voters(&cluster, &two).await;
    write(cluster.node(entry_node), "key", 1).await;
    cluster.converged().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_that_risks_quorum_requires_force() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    let leader = cluster.leader().await;
    let dead = follower(&cluster, leader);
    let other = (1..=3).find(|id| *id != leader && *id != dead).unwrap();
    cluster.stop_node(dead).await;
    let via = cluster.node(leader);
    // Try immediately, while the leader still considers the stopped node live.
    for unsafe_change in [MemberChange::Remove { id: other }, MemberChange::Demote { id: other }] {
        let error = change(cluster.node(other), unsafe_change).await.unwrap_err();
        assert!(
            matches!(&error, MemberError::QuorumAtRisk(text) if text.contains(&dead.to_string())),
            "{error}"
        );
    }
    write(via, "key", 1).await;
    // The failed node can be removed, because the remaining voters still form a quorum.
    change(via, MemberChange::Remove { id: dead }).await.unwrap();
    let two: Vec<u64> = (1..=3).filter(|id| *id != dead).collect();
    assert_eq!(members(via), two);
    let voters_both = MemberChange::Replace { old: other, new: leader };
    let error = change(via, voters_both).await.unwrap_err();
    assert_conflict(error, "already a voter");
    // With `force`, one of two voters can be removed even if the other might be down. The last
    // voter can never be removed.
    via.change_members(MemberChange::Remove { id: other }, true, ACTOR, test_deadline())
        .await
        .unwrap();
    eventually("one voter is left", || voters(via) == [leader]).await;
    for last in [MemberChange::Remove { id: leader }, MemberChange::Demote { id: leader }] {
        let error = via.change_members(last, true, ACTOR, test_deadline()).await.unwrap_err();
        assert!(matches!(error, MemberError::Conflict(_)), "{error}");
    }
    write(via, "key", 2).await;
    cluster.stop().await;
}

/// A new leader has no heartbeat history, and its last ping of the stopped node is still recent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_leader_does_not_count_stopped_node() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    let old = cluster.leader().await;
    let dead = follower(&cluster, old);
    let new = (1..=3).find(|id| *id != old && *id != dead).unwrap();
    cluster.node(new).probe(dead, cluster.raft_address(dead)).await.unwrap();
    cluster.stop_node(dead).await;
    retry(cluster.node(old), MemberChange::TransferLeader { to: Some(new) }).await.unwrap();
    let error = change(cluster.node(new), MemberChange::Remove { id: old }).await.unwrap_err();
    assert!(matches!(error, MemberError::QuorumAtRisk(_)), "{error}");
    write(cluster.node(new), "key", 1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_invalid_changes() {
    let mut cluster = Cluster::start(1).await;
    cluster.all_registered().await;

    for unknown in [
        MemberChange::Promote { id: 9 },
        MemberChange::Demote { id: 9 },
        MemberChange::Remove { id: 9 },
        MemberChange::Replace { old: 9, new: 1 },
        MemberChange::Replace { old: 1, new: 9 },
        MemberChange::TransferLeader { to: Some(9) },
    ] {
        let error = change(cluster.node(1), unknown).await.unwrap_err();
        assert_eq!(error, MemberError::Unknown { id: 9 });
    }
    let voter = change(cluster.node(1), MemberChange::Promote { id: 1 }).await;
    assert_eq!(voter, Ok(()), "promoting a voter is a no-op");
    let same = change(cluster.node(1), MemberChange::Replace { old: 1, new: 1 }).await;
    assert!(matches!(same, Err(MemberError::Invalid(_))), "{same:?}");
    assert_conflict(
        change(cluster.node(1), MemberChange::TransferLeader { to: None }).await.unwrap_err(),
        "no other voter",
    );

    // Try an address with no node, then a node with the wrong ID, then a node in another cluster.
    cluster.prepare_joiner(2, Some("another cluster".into()));
    let add = cluster.add(2);
    assert_conflict(change(cluster.node(1), add.clone()).await.unwrap_err(), "cannot reach a node");
    cluster.start_node(2).await.unwrap();
    assert_conflict(
        change(cluster.node(1), add).await.unwrap_err(),
        "waiting to join cluster another cluster",
    );
    let result = change(cluster.node(2), MemberChange::Promote { id: 1 }).await;
    assert_eq!(result, Err(MemberError::NotReady));
    let wrong_id = MemberChange::Add { id: 3, addresses: cluster.advertise(2) };
    assert_conflict(change(cluster.node(1), wrong_id).await.unwrap_err(), "has ID 2, not 3");
    let taken_address = MemberChange::Add { id: 3, addresses: cluster.advertise(1) };
    assert_conflict(
        change(cluster.node(1), taken_address).await.unwrap_err(),
        "already used by node 1",
    );
    let duplicate = MemberChange::Add { id: 1, addresses: cluster.advertise(2) };
    assert_conflict(change(cluster.node(1), duplicate).await.unwrap_err(), "is already a member");
    let mut other_cluster = Cluster::start(2).await;
    let foreign = MemberChange::Add { id: 2, addresses: other_cluster.advertise(2) };
    assert_conflict(
        change(cluster.node(1), foreign).await.unwrap_err(),
        "belongs to another cluster",
    );
    cluster.forget(2).await;

    // Try a learner whose disk was wiped.
    cluster.start_joiner(4).await;
    let add = cluster.add(4);
    change(cluster.node(1), add.clone()).await.unwrap();
    eventually("the learner is ready", || cluster.node(4).ready()).await;
    cluster.stop_node(4).await;
    let is_unreachable = || cluster.node(1).status().members.iter().any(|member| !member.reachable);
    eventually("the learner is marked unreachable", is_unreachable).await;
    let result = change(cluster.node(1), MemberChange::Promote { id: 4 }).await;
    assert_conflict(result.unwrap_err(), "is not responding");
    // Re-adding an existing member succeeds even if it is down.
    change(cluster.node(1), add.clone()).await.unwrap();
    // The leader's first request can abort the start, but the last check needs a node that responds.
    loop {
        cluster.wipe(4);
        match cluster.start_node(4).await {
            Ok(()) => break,
            Err(error) => assert_contains(&error.to_string(), "different data directory"),
        }
    }
    assert_contains(&cluster.exit_reason(4).await, "different data directory");
    assert_conflict(change(cluster.node(1), add).await.unwrap_err(), "cannot be reused");
    other_cluster.stop_node(1).await;
    other_cluster.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_are_serialized_and_require_quorum() {
    let mut cluster = Cluster::start(3).await;
    cluster.start_joiner(4).await;
    cluster.start_joiner(5).await;
    let leader = cluster.node(cluster.leader().await).clone();
    let (one, two) = tokio::join!(change(&leader, cluster.add(4)), change(&leader, cluster.add(5)));
    assert!(one.is_ok(), "{one:?}");
    assert_conflict(two.unwrap_err(), "in progress");
    change(&leader, cluster.add(5)).await.unwrap();
    for id in [4, 5] {
        retry(&leader, MemberChange::Promote { id }).await.unwrap();
    }
    wait_for_voters(&cluster, &[1, 2, 3, 4, 5]).await;
    let stopped: Vec<u64> = (1..=5).filter(|id| *id != leader.node_id()).take(3).collect();
    cluster.stop_nodes(stopped.clone()).await;
    let soon = Instant::now() + Duration::from_secs(1);
    let stuck = leader
        .change_members(MemberChange::Remove { id: stopped[0] }, true, ACTOR, soon)
        .await
        .unwrap_err();
    assert!(matches!(stuck, MemberError::OutcomeUnknown | MemberError::NoLeader), "{stuck}");
    cluster.start_nodes(stopped.clone()).await;
    // The retried change is applied exactly once, regardless of the outcome of the first attempt.
    retry(&leader, MemberChange::Remove { id: stopped[0] }).await.unwrap();
    let rest: Vec<u64> = (1..=5).filter(|id| *id != stopped[0]).collect();
    eventually("the node is removed", || members(&leader) == rest).await;
    drop(leader);
    cluster.forget(stopped[0]).await;
    wait_for_voters(&cluster, &rest).await;
    cluster.stop().await;
}
