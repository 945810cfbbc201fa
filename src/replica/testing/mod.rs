//! Tests that need access to crate internals. Tests for the public API are in `tests/`.

mod ahead;
mod apply;
#[path = "../tests/it/child.rs"]
mod child;
mod conformance;
mod crash;
mod damage;
mod deposed;
mod diverged;
mod format_1;
mod log;
mod restore;
#[path = "../tests/it/support.rs"]
mod support;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use llm_config_domain::{Change, Reader};
use rocksdb::Cache;

use crate::config::{Advertise, Config, Tuning};
use crate::observer::Observer;
use crate::storage::directory::Directory;
use crate::storage::engine::Op;
use crate::storage::state::StateMachine;

/// An observer that ignores all notifications.
pub(crate) struct NoopObserver;

impl Observer for NoopObserver {
    fn applied(&self, _revision: u64, _changes: &[Change]) {}
    fn access_changed(&self, _: &dyn Reader, _: Option<&[Op]>) {}

    fn reset(&self, _revision: u64) {}
}

/// Returns the configuration for node 1, which bootstraps a cluster with `others` unless its
/// directory already belongs to a cluster.
pub(crate) fn config(root: &Path, others: BTreeMap<u64, String>, tuning: Tuning) -> Config {
    let raft_listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = raft_listener.local_addr().unwrap().to_string();
    let mut initial_cluster = others;
    initial_cluster.insert(1, address.clone());
    Config {
        node_id: 1,
        data_dir: root.to_owned(),
        raft_listener,
        advertise: Advertise {
            http: "127.0.0.1:1".into(),
            grpc: "127.0.0.1:2".into(),
            raft: address,
        },
        initial_cluster,
        peer_addresses: BTreeMap::new(),
        join: None,
        tls: None,
        history_limit: 100,
        version: "test".into(),
        tuning,
    }
}

pub(crate) fn open_state(root: &Path) -> (Arc<Directory>, StateMachine) {
    let (directory, _) = Directory::open(root, 1).unwrap();
    let directory = Arc::new(directory);
    let mut state = StateMachine::open(
        Arc::clone(&directory),
        Cache::new_lru_cache(1 << 20),
        Arc::new(NoopObserver),
        Duration::ZERO,
    )
    .unwrap();
    state.reconcile(None).unwrap();
    (directory, state)
}
