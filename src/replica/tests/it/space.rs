//! Tests write rejection and space reclamation when storage is full.

use std::time::Duration;

use llm_config_domain::{
    Address, AuditEvent, AuditKind, AuditQuery, Command, Compact, Delete, Operation, Set, audit,
    query,
};
use llm_config_replica::{MemberChange, MemberError, ProposeError, Replica, Tuning};

use crate::support::{
    Cluster, address, assert_contains, delete, eventually, set, set_large, test_deadline,
};

const QUOTA: u64 = 96 << 20;

fn tuning() -> Tuning {
    Tuning {
        storage_quota_bytes: QUOTA,
        disk_reserve_bytes: 0,
        // These snapshots are too large for the 1 KiB chunks that other tests use.
        snapshot_chunk_bytes: Tuning::default().snapshot_chunk_bytes,
        ..crate::support::tuning()
    }
}

fn key(number: u64) -> String {
    format!("key-{number}")
}

fn large(number: u64) -> Command {
    set_large(&key(number % 10))
}

async fn propose(replica: &Replica, command: Command) -> Result<(), ProposeError> {
    replica.propose(command, test_deadline()).await.map(|applied| {
        applied.result.unwrap();
    })
}

/// Restarts nodes with a quota that the entries alone exceed, so that purging the log can't help.
async fn start_with_smaller_quota_on(ids: &[u64]) -> Cluster {
    let mut cluster = Cluster::start_tuned(3, &Tuning { storage_quota_bytes: 0, ..tuning() }).await;
    for number in 0..20 {
        propose(cluster.node(1), large(number)).await.unwrap();
    }
    cluster.converged().await;
    for id in ids {
        cluster.stop_node(*id).await;
    }
    for id in ids {
        let small = Tuning { storage_quota_bytes: 16 << 20, ..tuning() };
        cluster.start_node_tuned(*id, small).await.unwrap();
    }
    cluster
}

/// Writes large values until a write is rejected, and returns the reason.
async fn write_until_full(replica: &Replica) -> String {
    for number in 0..10_000 {
        match propose(replica, large(number)).await {
            Ok(()) => {}
            Err(ProposeError::StorageFull(reason)) => return reason,
            Err(error) => panic!("{error}"),
        }
    }
    panic!("wrote 10 GB without reaching the quota of {QUOTA} bytes");
}

/// Waits until a small write succeeds again.
async fn wait_until_writable(replica: &Replica) {
    let deadline = test_deadline();
    while let Err(error) = propose(replica, set("small", 1)).await {
        assert!(matches!(error, ProposeError::StorageFull(_)), "{error}");
        assert!(
            std::time::Instant::now() < deadline,
            "space was not reclaimed: {:?}",
            replica.stats().space
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_store_rejects_only_new_values() {
    let cluster = Cluster::start_tuned(1, &tuning()).await;
    let node = cluster.node(1);
    // Each round refills the space freed by the previous round.
    for _ in 0..3 {
        let reason = write_until_full(node).await;
        assert!(reason.contains("node 1 is using") && reason.contains("quota"), "{reason}");
        let space = node.stats().space;
        assert!(space.quota_full && space.rejected > 0, "{space:?}");
        query::get(&node.view(), &address("key-0")).unwrap();
        node.linearizable(test_deadline()).await.unwrap();
        for number in 0..10 {
            // Some keys may not have been written in this round, so ignore not-found results.
            node.propose(delete(&key(number)), test_deadline()).await.unwrap();
        }
        propose(node, Command::new("test", Operation::Compact(Compact { revision: 1 })))
            .await
            .unwrap();
        wait_until_writable(node).await;
        eventually("usage is below the quota", || node.stats().space.used_bytes < QUOTA).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_voters_block_writes_cluster_wide() {
    let cluster = start_with_smaller_quota_on(&[2, 3]).await;
    cluster.all_ready().await;
    write_until_full(cluster.node(1)).await;
    for node in cluster.running() {
        let error = propose(node, set("small", 1)).await.unwrap_err();
        assert!(matches!(&error, ProposeError::StorageFull(_)), "{error}");
    }
    for number in 0..10 {
        propose(cluster.node(2), delete(&key(number))).await.unwrap();
    }
    for id in 1..=3 {
        wait_until_writable(cluster.node(id)).await;
    }
    cluster.converged().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_with_a_smaller_quota_pauses_and_keeps_history() {
    let mut cluster = start_with_smaller_quota_on(&[3]).await;
    eventually("node 3 is paused", || cluster.node(3).is_paused()).await;
    wait_until_writable(cluster.node(1)).await;
    for number in 0..10 {
        propose(cluster.node(1), delete(&key(number))).await.unwrap();
    }

    // Node 3 is needed now, and could make room by discarding the deleted entries.
    cluster.stop_node(2).await;
    cluster.converged().await;
    wait_for_cleanups(cluster.node(3)).await;
    assert_eq!(oldest_revision(cluster.node(1)), 1);
    assert!(has_history(cluster.node(1), &key(0)));
    assert_contains(&write_until_full(cluster.node(1)).await, "node 3");

    cluster.start_node(2).await.unwrap();
    cluster.stop_node(3).await;
    wait_until_writable(cluster.node(1)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purges_large_log_with_few_entries() {
    let small_log = Tuning {
        storage_quota_bytes: 0,
        log_bytes_max: 8 << 20,
        snapshot_log_entries: 1_000_000,
        ..tuning()
    };
    let cluster = Cluster::start_tuned(1, &small_log).await;
    let node = cluster.node(1);
    for number in 0..20 {
        propose(node, large(number)).await.unwrap();
    }
    eventually("the log is purged after a snapshot", || node.status().purged_index > 5).await;
    assert!(node.stats().snapshots_built > 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shrinks_audit_log_that_fills_the_quota() {
    const QUOTA: u64 = 20 << 20;
    let cluster = Cluster::start_tuned(1, &Tuning { storage_quota_bytes: QUOTA, ..tuning() }).await;
    let node = cluster.node(1);
    let event = |_| AuditEvent {
        kind: AuditKind::AccessDenied,
        actor: "test".into(),
        principal: String::new(),
        source: String::new(),
        request_id: String::new(),
        node: 1,
        targets: Vec::new(),
        comment: (0..250).map(|_| format!("{:016x}", rand::random::<u64>())).collect(),
        detail: String::new(),
    };
    let record = Command::new("test", Operation::Record((0..100).map(event).collect()));
    let usage = || audit::usage(&node.view()).unwrap();
    // On a slow machine, the limit is lowered before the records alone fill the quota.
    while usage().bytes < QUOTA && usage().retention.max_bytes > QUOTA {
        propose(node, record.clone()).await.unwrap();
    }
    wait_until_writable(node).await;
    assert_eq!(usage().retention.max_bytes, QUOTA / 4);
    let query = AuditQuery { kind: Some(AuditKind::AdminAuditRetention), ..AuditQuery::default() };
    assert_eq!(audit::records(&node.view(), &query).unwrap().page.items[0].event.actor, "system");
    cluster.stop().await;
}

async fn restart_with_full_disk(cluster: &mut Cluster, id: u64) {
    cluster.stop_node(id).await;
    let full = Tuning { disk_reserve_bytes: u64::MAX, ..tuning() };
    cluster.start_node_tuned(id, full).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_pauses_until_the_quorum_needs_it() {
    let mut cluster = Cluster::start_tuned(3, &tuning()).await;
    restart_with_full_disk(&mut cluster, 3).await;
    eventually("node 3 is paused", || cluster.node(3).is_paused()).await;
    let last_log_index = cluster.node(3).status().last_log_index;
    for number in 0..200 {
        propose(cluster.node(1), set(&key(number), number)).await.unwrap();
    }
    let leader = cluster.node(cluster.leader().await);
    eventually("the log is purged", || leader.status().purged_index > last_log_index).await;
    assert_eq!(leader.stats().space.full_peer, None);
    assert_eq!(cluster.node(3).status().last_log_index, last_log_index);
    assert!(!cluster.node(3).ready());
    leader.probe(3, cluster.raft_address(3)).await.unwrap();
    let transfer =
        crate::support::retry(leader, MemberChange::TransferLeader { to: Some(3) }).await;
    assert!(transfer.unwrap_err().to_string().contains("disk of node 3 is full"));
    let change = MemberChange::Remove { id: 2 };
    let removal = leader.change_members(change, false, "operator", test_deadline()).await;
    assert!(matches!(removal, Err(MemberError::QuorumAtRisk(_))), "{removal:?}");

    cluster.stop_node(2).await;
    cluster.converged().await;
    let error = propose(cluster.node(1), set("small", 1)).await.unwrap_err();
    assert!(matches!(error, ProposeError::StorageFull(_)), "{error}");
    propose(cluster.node(1), delete(&key(0))).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_node_with_the_latest_entries_hands_them_over() {
    let mut cluster = Cluster::start_tuned(3, &tuning()).await;
    cluster.all_registered().await;
    cluster.stop_node(1).await;
    propose(cluster.node(3), set("latest", 1)).await.unwrap();
    cluster.stop_node(2).await;
    restart_with_full_disk(&mut cluster, 3).await;
    cluster.start_node(1).await.unwrap();
    cluster.converged().await;
    cluster.start_node(2).await.unwrap();
    eventually("node 3 is paused", || cluster.node(3).is_paused()).await;
    wait_until_writable(cluster.node(1)).await;
    query::get(&cluster.node(1).view(), &address("latest")).unwrap();
    cluster.stop().await;
}

fn oldest_revision(replica: &Replica) -> u64 {
    query::meta(&replica.view()).unwrap().oldest_revision
}

/// Waits until a full node has had several chances to discard history. Each cleanup takes a snapshot.
async fn wait_for_cleanups(replica: &Replica) {
    let before = replica.stats().snapshots_built;
    eventually("four cleanups", || replica.stats().snapshots_built >= before + 4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_beside_a_stopped_voter_keeps_history() {
    let mut cluster = Cluster::start_tuned(3, &tuning()).await;
    propose(cluster.node(1), set("prompt", 1)).await.unwrap();
    propose(cluster.node(1), delete("prompt")).await.unwrap();
    restart_with_full_disk(&mut cluster, 3).await;
    eventually("node 3 is paused", || cluster.node(3).is_paused()).await;
    cluster.stop_node(2).await;
    let blocks_writes = || cluster.node(1).stats().space.full_peer == Some(3);
    eventually("node 3 blocks writes", blocks_writes).await;
    // A new entry restarts the cleanup backoff, so the next four cleanups span 15 seconds.
    cluster.node(1).propose(delete("absent"), test_deadline()).await.unwrap();
    cluster.converged().await;
    wait_for_cleanups(cluster.node(3)).await;
    cluster.start_node(2).await.unwrap();
    wait_until_writable(cluster.node(1)).await;
    assert_eq!(oldest_revision(cluster.node(1)), 1);
    cluster.stop().await;
}

/// Starts a node with 30 MB of deleted entries, and restarts it with a quota.
async fn start_with_deleted_entries(storage_quota_bytes: u64) -> Cluster {
    let mut cluster = Cluster::start_tuned(1, &Tuning { storage_quota_bytes: 0, ..tuning() }).await;
    for number in 0..30 {
        propose(cluster.node(1), set_large(&key(number))).await.unwrap();
        propose(cluster.node(1), delete(&key(number))).await.unwrap();
    }
    for number in 30..33 {
        propose(cluster.node(1), set_large(&key(number))).await.unwrap();
    }
    cluster.stop_node(1).await;
    cluster.start_node_tuned(1, Tuning { storage_quota_bytes, ..tuning() }).await.unwrap();
    cluster.all_ready().await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quota_discards_only_the_oldest_history_and_audits_it() {
    let cluster = start_with_deleted_entries(30 << 20).await;
    let node = cluster.node(1);
    wait_until_writable(node).await;
    let oldest = oldest_revision(node);
    assert!((2..=31).contains(&oldest), "half of the history fits, but it starts at {oldest}");
    let query = AuditQuery { kind: Some(AuditKind::AdminCompact), ..AuditQuery::default() };
    let records = audit::records(&node.view(), &query).unwrap().page.items;
    let detail = format!("changes before revision {oldest}");
    assert!(records.iter().any(|it| it.event.actor == "system" && it.event.detail == detail));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quota_below_the_live_data_keeps_history() {
    let cluster = start_with_deleted_entries(1 << 20).await;
    wait_for_cleanups(cluster.node(1)).await;
    assert_eq!(oldest_revision(cluster.node(1)), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_is_kept_while_a_backup_pins_its_space() {
    let cluster = start_with_deleted_entries(30 << 20).await;
    let node = cluster.node(1);
    let backup_view = node.view();
    wait_for_cleanups(node).await;
    assert_eq!(oldest_revision(node), 1);
    drop(backup_view);
    cluster.stop().await;
}

/// Creates and deletes an entry of 1 MB in a namespace of its own.
async fn churn_namespace(replica: &Replica, number: u64) {
    let address = Address::parse(&format!("preview-{number}"), "k", "base").unwrap();
    for mut command in [set_large("k"), delete("k")] {
        match &mut command.operation {
            Operation::Set(set) => set.address = address.clone(),
            Operation::Delete(delete) => delete.address = address.clone(),
            other => panic!("{other:?}"),
        }
        propose(replica, command).await.unwrap();
    }
}

fn has_history(replica: &Replica, key: &str) -> bool {
    query::history(&replica.view(), &address(key), None, 1).is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_lived_namespaces_stay_within_a_quarter_of_the_quota() {
    let tuning = Tuning { change_log_entries_max: Some(4), ..tuning() };
    let cluster = Cluster::start_tuned(1, &tuning).await;
    let node = cluster.node(1);
    let history = || query::meta(&node.view()).unwrap().history;
    eventually("the change log is limited", || history().change_log_entries_max.is_some()).await;
    for command in [set("live", 1), set("withdrawn", 1), delete("withdrawn")] {
        propose(node, command).await.unwrap();
    }
    for number in 0..32 {
        churn_namespace(node, number).await;
    }
    eventually("the purge", || history().deleted_bytes <= QUOTA / 4).await;
    assert!(history().deleted_bytes > QUOTA / 8 && has_history(node, "withdrawn"));
    let query = AuditQuery { kind: Some(AuditKind::AdminCompact), ..AuditQuery::default() };
    let record = audit::records(&node.view(), &query).unwrap().page.items.remove(0);
    assert!(record.event.comment.starts_with("purged the oldest deleted entries of preview-"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_store_names_its_largest_namespace_and_keeps_the_others_history() {
    let mut cluster = Cluster::start_tuned(1, &Tuning { storage_quota_bytes: 0, ..tuning() }).await;
    for command in [set("live", 1), set("withdrawn", 1), delete("withdrawn")] {
        propose(cluster.node(1), command).await.unwrap();
    }
    let large = Address::parse("busy", "k", "base").unwrap();
    for _ in 0..20 {
        let Operation::Set(set) = set_large("k").operation else { unreachable!() };
        let set = Set { address: large.clone(), ..set };
        propose(cluster.node(1), Command::new("test", Operation::Set(set))).await.unwrap();
    }
    cluster.stop_node(1).await;
    cluster
        .start_node_tuned(1, Tuning { storage_quota_bytes: 16 << 20, ..tuning() })
        .await
        .unwrap();
    cluster.all_ready().await;
    let node = cluster.node(1);
    eventually("the namespaces are measured", || node.largest_namespaces().len() == 2).await;
    assert_eq!(node.largest_namespaces()[0].0, large.namespace);

    let delete = Delete { address: large, expected_version: None, comment: String::new() };
    propose(node, Command::new("test", Operation::Delete(delete))).await.unwrap();
    wait_until_writable(node).await;
    assert!(oldest_revision(node) > 3 && has_history(node, "withdrawn"));
    cluster.stop().await;
}
