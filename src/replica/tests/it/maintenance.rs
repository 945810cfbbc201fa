//! Tests planned changes to the disks and addresses of a cluster's machines.

use std::time::{Duration, Instant};

use llm_config_domain::query;
use llm_config_replica::Replica;

use crate::support::{Cluster, address, copy, eventually, set, test_deadline, tuning, write};

async fn has_key(replica: &Replica, key: &str) -> bool {
    replica.linearizable(test_deadline()).await.unwrap();
    query::get(&replica.view(), &address(key)).unwrap().is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_directory_can_move_behind_a_symlink() {
    let mut cluster = Cluster::start(1).await;
    cluster.all_registered().await;
    let new_path = cluster.file("moved");
    std::fs::rename(cluster.dir(1), &new_path).unwrap();
    std::os::unix::fs::symlink(&new_path, cluster.dir(1)).unwrap();
    write(cluster.node(1), "key", 1).await;
    cluster.node(1).check_files().unwrap();

    cluster.stop_all().await;
    cluster.start_all(&tuning()).await;
    assert!(has_key(cluster.node(1), "key").await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_disks_can_be_reverted_together() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    // Node 1 misses a write, so the copies have different log positions.
    cluster.stop_node(1).await;
    write(cluster.node(3), "before", 1).await;
    cluster.stop_all().await;
    for id in 1..=3 {
        copy(cluster.dir(id), &cluster.file(&format!("copy-{id}")));
    }
    cluster.start_all(&tuning()).await;
    write(cluster.node(1), "after", 1).await;
    cluster.stop_all().await;

    for id in 1..=3 {
        cluster.wipe(id);
        copy(&cluster.file(&format!("copy-{id}")), cluster.dir(id));
    }
    cluster.start_all(&tuning()).await;
    for id in 1..=3 {
        assert!(has_key(cluster.node(id), "before").await, "node {id}");
        assert!(!has_key(cluster.node(id), "after").await, "node {id}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_of_two_voters_can_change_address() {
    let mut cluster = Cluster::start(2).await;
    cluster.all_registered().await;
    let moving = cluster.leader().await;
    let other = 3 - moving;
    // This write isn't committed, but only the node with the longer log can win the next election.
    cluster.stop_node(other).await;
    let soon = Instant::now() + Duration::from_millis(200);
    assert!(cluster.node(moving).propose(set("pending", 1), soon).await.is_err());
    cluster.stop_node(moving).await;

    let new_address = cluster.relocate(moving);
    cluster.start_all(&tuning()).await;
    eventually("the membership has the new address", || {
        let status = cluster.node(other).status();
        status.members.iter().any(|member| member.addresses.raft == new_address)
    })
    .await;
    write(cluster.node(other), "key", 1).await;
    assert!(has_key(cluster.node(moving), "key").await);
    cluster.stop().await;
}
