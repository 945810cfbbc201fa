//! Tests an in-process cluster through the public API, using real sockets.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use llm_config_domain::{Applied, Operation, Outcome, Rejection, query};
use llm_config_replica::{
    DurationSample, ProposeError, ReadError, Readings, Replica, Role, Tuning,
};
use tokio::runtime::{Builder, Runtime};
use tokio::task::block_in_place;

use crate::support::{
    Cluster, address, assert_contains, eventually, propose, set, test_deadline, tuning, write,
};

fn version(response: &Applied) -> u64 {
    match &response.result {
        Ok(Outcome::Set { entry, .. }) => entry.version,
        other => panic!("expected a version, got {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_serve_reads_and_writes() {
    let cluster = Cluster::start(3).await;
    let mut revision = 0;
    for round in 0..5 {
        for (number, replica) in cluster.running().enumerate() {
            let response = propose(replica, set("key", round * 10 + number as u64)).await;
            assert_eq!(response.revision, revision + 1);
            revision = response.revision;
            let local_entry = query::get(&replica.view(), &address("key")).unwrap();
            assert!(
                local_entry.is_some_and(|entry| entry.revision == revision),
                "the node cannot read its own write"
            );
            for reader in cluster.running() {
                reader.linearizable(test_deadline()).await.unwrap();
                let entry = query::get(&reader.view(), &address("key")).unwrap().unwrap();
                assert_eq!(
                    entry.revision, revision,
                    "a linearizable read missed an acknowledged write"
                );
            }
        }
    }
    cluster.converged().await;
    let cluster_ids: Vec<_> =
        cluster.running().map(|replica| replica.status().cluster_id).collect();
    assert!(cluster_ids[0].is_some() && cluster_ids.windows(2).all(|pair| pair[0] == pair[1]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batched_writes_get_matching_responses() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.node(leader % 3 + 1);
    let before = (follower.stats().proposals_forwarded, follower.status().term);
    // Every third write is rejected and must still get the right response.
    let write = |number: u64| {
        let mut command = set(&format!("key-{number}"), number);
        if let Operation::Set(set) = &mut command.operation {
            set.expected_version = number.is_multiple_of(3).then_some(7);
        }
        async move { (number, propose(follower, command).await) }
    };
    let responses = futures::future::join_all((0..200).map(write)).await;
    for (number, response) in responses {
        match response.result {
            Ok(Outcome::Set { entry, .. }) if !number.is_multiple_of(3) => {
                assert_eq!(entry.address, address(&format!("key-{number}")));
            }
            Err(Rejection::VersionConflict { .. }) if number.is_multiple_of(3) => {}
            other => panic!("{number}: {other:?}"),
        }
    }
    let after = (follower.stats().proposals_forwarded, follower.status().term);
    // After a leader change, some writes are forwarded twice, or not at all if this node became
    // leader.
    assert!(after.0 >= before.0 + 200 || after.1 > before.1, "{before:?}, {after:?}");
    cluster.converged().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn canceled_forwarded_write_stays_in_flight() {
    // Use long timeouts so that the quorum loss is not detected immediately.
    let long_timeouts = Tuning {
        election_timeout_min: Duration::from_secs(4),
        election_timeout_max: Duration::from_secs(8),
        ..tuning()
    };
    let mut cluster = Cluster::start_tuned(4, &long_timeouts).await;
    let leader = cluster.leader().await;
    cluster.all_registered().await;
    for offset in [1, 2] {
        cluster.stop_node((leader + offset - 1) % 4 + 1).await;
    }
    let follower = cluster.node((leader + 2) % 4 + 1);
    // Stopping the cluster may have to wait for this deadline.
    let write = follower.propose(set("key", 1), Instant::now() + Duration::from_secs(10));
    assert!(tokio::time::timeout(Duration::from_millis(100), write).await.is_err());
    assert_eq!(follower.stats().proposals_in_flight, 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_do_not_wait_for_earlier_requests() {
    const REQUESTS: u64 = 32;
    // The leader accepts writes until it detects the quorum loss.
    let long_timeouts = Tuning {
        election_timeout_min: Duration::from_secs(4),
        election_timeout_max: Duration::from_secs(8),
        ..tuning()
    };
    let mut cluster = Cluster::start_tuned(4, &long_timeouts).await;
    let id = cluster.leader().await;
    cluster.all_registered().await;
    cluster.stop_nodes([id % 4 + 1, (id + 1) % 4 + 1]).await;
    let (leader, follower) = (cluster.node(id), cluster.node((id + 2) % 4 + 1));
    let mut pending = tokio::task::JoinSet::new();
    let deadline = Instant::now() + Duration::from_secs(10);
    for node in [leader, follower].into_iter().cycle().take(REQUESTS as usize) {
        let (index, rounds) = (leader.status().last_log_index, node.stats().read_index_rounds);
        let (writer, reader) = (node.clone(), node.clone());
        pending.spawn(async move { writer.propose(set("key", 1), deadline).await.is_ok() });
        pending.spawn(async move { reader.linearizable(deadline).await.is_ok() });
        eventually("the write is in the log", || leader.status().last_log_index > index).await;
        eventually("the read has a round", || node.stats().read_index_rounds > rounds).await;
    }
    assert!(pending.try_join_next().is_none(), "no request can complete without a quorum");

    // The leader's memory stays reserved, even though no caller is waiting.
    pending.shutdown().await;
    assert!(leader.stats().proposals_in_flight >= REQUESTS);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_transfers_on_shutdown_and_rejoins() {
    let mut cluster = Cluster::start(3).await;
    for round in 0..3_u64 {
        let leader = cluster.leader().await;
        cluster.stop_node(leader).await;
        let survivor = cluster.running().next().unwrap();
        let response = propose(survivor, set("key", round)).await;
        assert_eq!(version(&response), round + 1);
        cluster.start_node(leader).await.unwrap();
    }
    cluster.all_ready().await;
    cluster.converged().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_survives_full_restart() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    for number in 0..50 {
        propose(cluster.node(1), set(&format!("key-{number}"), number)).await;
    }
    cluster.converged().await;
    let before = cluster.digests()[0];
    cluster.stop_all().await;
    cluster.start_all(&tuning()).await;
    assert_eq!(cluster.digests(), vec![before; 3]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_node_serves_reads_during_snapshot_install() {
    let mut cluster = Cluster::start(3).await;
    let lagging = (1..=3).find(|id| cluster.node(*id).status().role != Role::Leader).unwrap();
    propose(cluster.node(lagging), set("before", 1)).await;
    let last_index = cluster.node(lagging).status().last_log_index;
    cluster.stop_node(lagging).await;
    let writer = cluster.running().next().unwrap();
    for number in 0..400 {
        propose(writer, set(&format!("key-{}", number % 20), number)).await;
    }
    eventually("the log is purged up to the snapshot", || {
        cluster.running().all(|replica| replica.status().purged_index > last_index)
    })
    .await;
    cluster.start_node(lagging).await.unwrap();
    let target = cluster.running().map(Replica::applied_revision).max().unwrap();
    let restarted = cluster.node(lagging);
    // Reads are served from the old state during the transfer, so a value may be stale but never
    // missing.
    while restarted.applied_revision() < target {
        assert!(query::get(&restarted.view(), &address("before")).unwrap().is_some());
        tokio::task::yield_now().await;
    }
    assert!(restarted.stats().snapshots_installed > 0, "the node caught up without a snapshot");
    assert!(cluster.resets(lagging) > 0, "the observer was not reset");
    cluster.converged().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distinguishes_unknown_outcome_from_no_leader() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    propose(cluster.node(leader), set("key", 0)).await;
    cluster.stop_nodes((1..=3).filter(|id| *id != leader)).await;
    let isolated = cluster.node(leader);
    let unknown = set("key", 1).with_request_id("retried");
    let soon = Instant::now() + Duration::from_millis(150);
    // The lease has not expired yet, so the leader appends the entry but cannot commit it.
    let first = isolated.propose(unknown.clone(), soon).await;
    assert_eq!(first.unwrap_err(), ProposeError::OutcomeUnknown);
    eventually("the leader detects the quorum loss", || !isolated.status().has_quorum).await;
    let result = isolated.propose(set("key", 2), Instant::now() + Duration::from_millis(300)).await;
    assert_eq!(result.unwrap_err(), ProposeError::NoLeader);
    let read = isolated.linearizable(Instant::now() + Duration::from_millis(300)).await;
    assert_eq!(read.unwrap_err(), ReadError::NoLeader);
    let old_entry = query::get(&isolated.view(), &address("key")).unwrap().unwrap();
    assert_eq!(old_entry.version, 1, "uncommitted writes must not be visible");

    cluster.start_nodes((1..=3).filter(|id| *id != leader)).await;
    cluster.all_ready().await;
    let response = propose(cluster.node(leader), unknown).await;
    assert_eq!(version(&response), 2, "a retried write must be applied exactly once");
    let next = propose(cluster.node(leader), set("key", 3)).await;
    assert_eq!(version(&next), 3, "the rejected write must not be applied");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retry_is_idempotent_across_leader_change() {
    let mut cluster = Cluster::start(3).await;
    let command = set("key", 1).with_request_id("one");
    let first = propose(cluster.node(1), command.clone()).await;
    let leader = cluster.leader().await;
    cluster.stop_node(leader).await;
    let retry = propose(cluster.running().next().unwrap(), command).await;
    assert!(retry.replayed && !first.replayed);
    assert_eq!((retry.revision, version(&retry)), (first.revision, version(&first)));
    let response =
        propose(cluster.running().next().unwrap(), set("key", 2).with_request_id("one")).await;
    assert_eq!(response.result.unwrap_err(), Rejection::IdempotencyKeyReused);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_invalid_command_before_append() {
    let cluster = Cluster::start(1).await;
    let mut command = set("key", 1);
    command.actor = String::new();
    let error = cluster.node(1).propose(command, test_deadline()).await.unwrap_err();
    assert!(matches!(error, ProposeError::Invalid(_)), "{error}");
    assert_eq!(version(&propose(cluster.node(1), set("key", 1)).await), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_wiped_disk_with_registered_id() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    cluster.stop_node(2).await;
    cluster.wipe(2);
    assert_contains(&cluster.start_error(2).await, "different data directory");
    propose(cluster.node(1), set("key", 1)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_initial_members_join_same_cluster() {
    let mut cluster = Cluster::prepare(3);
    cluster.start_node(3).await.unwrap();
    let result =
        cluster.node(3).propose(set("key", 0), Instant::now() + Duration::from_millis(300)).await;
    assert_eq!(result.unwrap_err(), ProposeError::NotReady);
    assert!(!cluster.node(3).recovered(), "a node without a cluster must not serve cached reads");
    cluster.start_node(1).await.unwrap();
    propose(cluster.node(1), set("key", 1)).await;
    cluster.start_node(2).await.unwrap();
    cluster.all_ready().await;
    cluster.converged().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_node_from_other_cluster() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    let mut other_cluster = Cluster::start(1).await;
    let foreign_dir = other_cluster.dir(1).to_owned();
    other_cluster.stop_node(1).await;
    cluster.stop_node(1).await;
    // Start node 1 with the other cluster's data directory.
    cluster.start_node_on(1, &foreign_dir).await.unwrap();
    let other_cluster_id = cluster.node(1).status().cluster_id;
    propose(cluster.node(2), set("key", 1)).await;
    let members: Vec<_> = [2, 3].map(|id| cluster.node(id).status().cluster_id).into();
    assert!(members.iter().all(|id| id.is_some() && *id != other_cluster_id));
    assert!(query::get(&cluster.node(1).view(), &address("key")).unwrap().is_none());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_reads_share_read_index_rounds() {
    let cluster = Cluster::start(3).await;
    let follower = cluster.running().find(|replica| replica.status().role != Role::Leader).unwrap();
    let before = follower.stats();
    let reads = (0..500).map(|_| follower.linearizable(test_deadline()));
    for read in futures::future::join_all(reads).await {
        read.unwrap();
    }
    let after = follower.stats();
    assert_eq!(after.read_index_reads - before.read_index_reads, 500);
    let rounds = after.read_index_rounds - before.read_index_rounds;
    assert!((1..=50).contains(&rounds), "{rounds} ReadIndex rounds for 500 concurrent reads");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backs_off_from_failed_peer() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let dead = (1..=3).find(|id| *id != leader).unwrap();
    cluster.stop_node(dead).await;
    // Count incoming connections at the stopped peer's address.
    let listener = tokio::net::TcpListener::bind(cluster.raft_address(dead)).await.unwrap();
    let connections = std::sync::atomic::AtomicU32::new(0);
    let count = async {
        loop {
            let (connection, _) = listener.accept().await.unwrap();
            drop(connection);
            connections.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        }
    };
    let write = async {
        for number in 0..20 {
            propose(cluster.node(leader), set("key", number)).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = write => {}
        () = count => {}
    }
    let attempts = connections.into_inner();
    // This covers two seconds of votes, heartbeats, pings, and retries. Without backoff there would
    // be thousands of attempts.
    assert!((1..200).contains(&attempts), "{attempts} connections to a dead peer in two seconds");
    drop(listener);
    cluster.stop().await;
}

fn count_of(sample: &DurationSample) -> u64 {
    sample.counts.iter().sum()
}

/// Returns the number of successful and failed `rpc` calls to `peer`.
fn messages(readings: &Readings, peer: u64, rpc: &str) -> (u64, u64) {
    let Some(stats) = readings.peers.iter().find(|stats| stats.id == peer) else { return (0, 0) };
    let successes = stats.responded.iter().find(|(kind, _)| *kind == rpc).unwrap();
    let failures = stats.failed.iter().find(|(kind, _)| *kind == rpc).unwrap();
    (count_of(&successes.1), failures.1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_reflect_operations() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    let leader = cluster.leader().await;
    let other = (1..=3).find(|id| *id != leader).unwrap();
    let before = cluster.node(other).readings();
    for number in 0..5 {
        propose(cluster.node(other), set("key", number)).await;
    }
    cluster.node(other).linearizable(test_deadline()).await.unwrap();
    let after = cluster.node(other).readings();
    assert_eq!(
        count_of(&after.proposal) - count_of(&before.proposal),
        5,
        "writes are counted on the node that received them"
    );
    assert!(count_of(&after.log_fsync) > count_of(&before.log_fsync));
    assert!(count_of(&after.apply) > count_of(&before.apply) && after.apply.seconds > 0.0);
    assert_eq!(count_of(&after.read_index) - count_of(&before.read_index), 1);
    assert_eq!((after.voters, after.learners), (3, 0));
    assert!(after.quorum_ack_age.is_none(), "only the leader reports a quorum ack age");
    let readings = cluster.node(leader).readings();
    assert!(readings.quorum_ack_age.is_some());
    assert!(messages(&readings, other, "append").0 > 0, "{:?}", readings.peers);
    assert!(messages(&readings, other, "heartbeat").0 > 0, "{:?}", readings.peers);
    assert!(readings.contact_ages.iter().any(|(id, _)| *id == other));
    assert!(cluster.running().map(|node| node.stats().elections).sum::<u64>() > 0);
    let engines = || cluster.node(leader).readings().engines;
    eventually("both storage engines report metrics", || {
        engines().iter().all(|(_, engine)| engine.estimated_keys > 0)
    })
    .await;
    cluster.stop_node(other).await;
    eventually("heartbeats to the stopped node fail", || {
        messages(&cluster.node(leader).readings(), other, "heartbeat").1 > 0
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn counts_failed_requests_without_leader() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let [one, two] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..]
    else {
        panic!("expected two followers")
    };
    cluster.stop_node(leader).await;
    cluster.stop_node(two).await;
    let isolated = cluster.node(one);
    let soon = || Instant::now() + Duration::from_millis(300);
    eventually("the follower has no leader", || isolated.status().leader_id.is_none()).await;
    let error = isolated.propose(set("key", 1), soon()).await.unwrap_err();
    assert_eq!(error, ProposeError::NoLeader);
    assert_eq!(isolated.linearizable(soon()).await.unwrap_err(), ReadError::NoLeader);
    let stats = isolated.stats();
    let [(_, no_leader), (_, overloaded), (_, storage_full), (_, unknown)] = stats.proposals_failed;
    assert_eq!((no_leader, overloaded, storage_full, unknown), (1, 0, 0, 0));
    // The read timed out before its ReadIndex round did.
    eventually("the ReadIndex round fails", || isolated.stats().read_index_failures > 0).await;
    cluster.stop().await;
}

/// Returns tuning with timeouts long enough that no election timer fires during a test.
fn long_timeouts() -> Tuning {
    Tuning {
        election_timeout_min: Duration::from_secs(600),
        election_timeout_max: Duration::from_secs(1200),
        ..tuning()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaces_killed_leader_before_election_timeout() {
    let mut cluster = Cluster::prepare(3);
    // Give each node its own runtime. Dropping a runtime simulates killing the process: its sockets
    // close without a leadership transfer.
    let mut runtimes: BTreeMap<u64, Runtime> = BTreeMap::new();
    for id in 1..=3 {
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let result =
            block_in_place(|| runtime.block_on(cluster.start_node_tuned(id, long_timeouts())));
        result.unwrap();
        runtimes.insert(id, runtime);
    }
    cluster.all_ready().await;
    let leader = cluster.leader().await;
    let survivors: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    propose(cluster.node(leader), set("key", 1)).await;
    eventually("both followers have applied the write", || {
        survivors.iter().all(|id| cluster.node(*id).applied_revision() == 1)
    })
    .await;
    runtimes.remove(&leader).unwrap().shutdown_background();
    let survivor = cluster.node(survivors[0]);
    eventually("another node is the leader", || {
        survivor.status().leader_id.is_some_and(|now| now != leader)
    })
    .await;
    assert_eq!(version(&propose(survivor, set("key", 2)).await), 2);
    for (_, runtime) in runtimes {
        runtime.shutdown_background();
    }
    for id in 1..=3 {
        cluster.wait_for_close(id).await;
    }
}

/// Followers have applied a write that the leader has not, and their clients may already have read
/// it.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn leader_with_blocked_apply_becomes_stale() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    write(cluster.node(leader), "key", 1).await;
    cluster.pause_apply(leader, true);
    let revision = cluster.node(leader).applied_revision();
    let writing = write(cluster.node(leader), "key", 2);
    let reading = async {
        let other = cluster.node(leader % 3 + 1);
        other.wait_revision(revision + 1, test_deadline()).await.unwrap();
        let is_stale = || {
            let age = cluster.node(leader).staleness();
            age.is_none_or(|age| age > Duration::from_millis(500))
        };
        eventually("the leader reports itself as stale", is_stale).await;
        cluster.pause_apply(leader, false);
    };
    futures::future::join(writing, reading).await;
    cluster.stop().await;
}
