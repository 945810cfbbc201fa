//! Tests for state comparison. A diverged node must stop, and the comparison must not disrupt
//! healthy nodes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use llm_config_domain::query;
use rocksdb::Cache;

use super::damage::pointer_target;
use super::open_state;
use super::support::{self, Cluster, address, eventually, retry, test_deadline, write};
use crate::storage::directory::STATE_POINTER;
use crate::storage::rocks;
use crate::{MemberChange, StartError, Tuning};

fn tuning() -> Tuning {
    Tuning { comparison_interval: Duration::from_secs(1), ..support::tuning() }
}

async fn start() -> Cluster {
    let mut cluster = Cluster::prepare(3);
    cluster.start_all(&tuning()).await;
    cluster.all_registered().await;
    for id in 1..=3 {
        write(cluster.node(id), "kept", 1_234_567).await;
    }
    cluster.converged().await;
    cluster
}

/// Restarts a node after modifying a stored value, leaving all on-disk checksums valid.
async fn corrupt(cluster: &mut Cluster, id: u64) {
    cluster.stop_node(id).await;
    let options = rocks::state_options(&Cache::new_lru_cache(1 << 20));
    let state = rocks::open(&options, &pointer_target(cluster.dir(id), STATE_POINTER)).unwrap();
    for (key, value) in state.iterator(rocksdb::IteratorMode::Start).map(Result::unwrap) {
        if let Some(at) = value.windows(7).position(|part| part == b"1234567") {
            let mut value = value.into_vec();
            value[at] = b'9';
            state.put(key, value).unwrap();
        }
    }
    state.flush().unwrap();
    drop(state);
    cluster.start_node_tuned(id, tuning()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn diverged_node_stops_when_store_is_idle() {
    let mut cluster = start().await;
    let revision = cluster.node(1).applied_revision();
    let agreed_at = |id| cluster.node(id).readings().state_agreed_at_ms;
    eventually("the nodes agree", || (1..=3).all(|id| agreed_at(id).is_some())).await;
    let first_agreement = agreed_at(1);
    eventually("the nodes agree again", || agreed_at(1) > first_agreement).await;
    assert!(cluster.running().all(|replica| replica.differing().is_empty()));
    assert_eq!(cluster.node(1).applied_revision(), revision);

    corrupt(&mut cluster, 3).await;
    let failure = tokio::time::timeout_at(test_deadline().into(), cluster.node(3).failure()).await;
    let Ok(StartError::DataDir(reason)) = failure else { panic!("{failure:?}") };
    assert!(reason.contains("diverged"), "{reason}");
    let all_report_divergence =
        || cluster.running().all(|replica| replica.diverged().into_iter().eq([3]));
    eventually("all nodes report the divergence", all_report_divergence).await;
    assert_eq!(cluster.node(3).readings().state_agreed_at_ms, None);

    // The process would normally exit at this point. Here it keeps running, as a slow process
    // would.
    let transfer = retry(cluster.node(1), MemberChange::TransferLeader { to: Some(3) }).await;
    assert!(transfer.unwrap_err().to_string().contains("diverged"));
    let leader = cluster.leader().await;
    let other = 3 - leader;
    cluster.stop_node(leader).await;
    assert_eq!(cluster.leader().await, other);
    assert!(cluster.node(other).failure().now_or_never().is_none());
    cluster.stop_node(3).await;
    assert!(matches!(cluster.start_node(3).await, Err(StartError::DataDir(_))));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undecided_mismatch_does_not_stop_nodes_or_spread() {
    let mut cluster = start().await;
    cluster.stop_node(2).await;
    let stopped_at = cluster.node(3).status().last_log_index;
    corrupt(&mut cluster, 1).await;
    cluster.all_ready().await;
    retry(cluster.node(1), MemberChange::TransferLeader { to: Some(1) }).await.unwrap();
    while [1, 3].iter().any(|id| cluster.node(*id).status().purged_index <= stopped_at + 10) {
        write(cluster.node(1), "other", 0).await;
    }
    let is_undecided = || cluster.running().all(|node| node.differing().into_keys().eq([1, 3]));
    eventually("both nodes detect the mismatch", is_undecided).await;
    assert!(cluster.running().all(|node| node.diverged().is_empty()));

    cluster.start_node_tuned(2, tuning()).await.unwrap();
    eventually("node 2 rejoins", || cluster.node(2).leader_id().is_some()).await;
    let withheld_snapshots = || {
        let peers = cluster.running().flat_map(|node| node.readings().peers);
        peers.filter(|peer| peer.id == 2).map(|peer| peer.failed[3].1).sum::<u64>()
    };
    let withheld_before = withheld_snapshots();
    eventually("node 2 needs a snapshot", || withheld_snapshots() > withheld_before + 5).await;
    assert_eq!(cluster.resets(2), 0);

    cluster.stop_node(1).await;
    write(cluster.node(2), "other", 1).await;
    cluster.converged().await;
    let entry = query::get(&cluster.node(2).view(), &address("kept")).unwrap();
    assert!(format!("{entry:?}").contains("1234567"), "{entry:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn digest_releases_view_when_full_or_superseded() {
    let root = tempfile::tempdir().unwrap();
    let (_directory, machine) = open_state(root.path());
    let state = machine.shared();
    let db = state.current();
    let open_views = || db.db().property_int_value("rocksdb.num-snapshots").unwrap().unwrap();
    let empty_view = state.view();
    // Write enough data that hashing takes over ten seconds at the normal pace.
    for number in 0..100_u8 {
        db.db().put([llm_config_domain::store::DOMAIN_FIRST, number], vec![0; 1 << 20]).unwrap();
    }
    let (checks, is_full) = (AtomicBool::new(false), AtomicBool::new(false));
    let digests = state.checksums.run(Duration::from_secs(1 << 20), || {
        checks.store(true, Ordering::Relaxed);
        is_full.load(Ordering::Relaxed)
    });
    let begin = async |index| {
        checks.store(false, Ordering::Relaxed);
        state.checksums.begin(index, state.view());
        eventually("the digest has started", || checks.load(Ordering::Relaxed)).await;
    };
    let scenario = async {
        begin(1).await;
        state.checksums.begin(2, empty_view);
        eventually("the next period is hashed", || open_views() == 0).await;
        eventually("the digest is stored", || !state.checksums.to_proto().is_empty()).await;
        begin(3).await;
        is_full.store(true, Ordering::Relaxed);
        eventually("the view is released", || open_views() == 0).await;
    };
    tokio::select! {
        () = digests => unreachable!(),
        () = scenario => {}
    }
    let indexes: Vec<u64> = state.checksums.to_proto().iter().map(|sum| sum.index).collect();
    assert_eq!(indexes, [2]);
}
