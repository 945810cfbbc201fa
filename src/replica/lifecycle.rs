//! Node startup and shutdown sequences.
//!
//! Startup validates the configuration, opens and verifies storage, and then starts serving peers.
//! Shutdown follows a leadership transfer (see `cluster::leader_transfer`). It stops the Raft core,
//! closes the log, and flushes the state.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::SnapshotPolicy;
use openraft::storage::RaftStateMachine as _;
use rocksdb::Cache;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::cluster::confirmed;
use crate::config::{Config, Tuning};
use crate::error::StartError;
use crate::format::DIRECTORY_FORMAT;
use crate::network::peer_tls;
use crate::node::Node;
use crate::observer::Observer;
use crate::platform;
use crate::service::{Service, peer_listener};
use crate::storage::directory::{Directory, Identity, sync_dir, with_path};
use crate::storage::format_1;
use crate::storage::log::LogStore;
use crate::storage::state::StateMachine;
use crate::storage::watermark::Watermark;

/// Validates the configuration before any files are opened.
pub(crate) fn check(config: &Config) -> Result<(), StartError> {
    let usage = |message: String| Err(StartError::Usage(message));
    if config.node_id == 0 {
        return usage("--node-id must not be 0".into());
    }
    if config.initial_cluster.contains_key(&0) {
        return usage("--initial-cluster: node ID 0 is not allowed".into());
    }
    if config.join.is_some() && !config.initial_cluster.is_empty() {
        return usage(
            "--join cannot be used with --initial-cluster; a node either bootstraps a new cluster or joins an existing one".into(),
        );
    }
    if !config.initial_cluster.is_empty() && !config.initial_cluster.contains_key(&config.node_id) {
        return usage(format!(
            "--initial-cluster does not include this node ({}); start every initial member with the same, complete list",
            config.node_id
        ));
    }
    Ok(())
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Builds the openraft configuration. The openraft defaults are too low for a heavily loaded
/// machine.
pub(crate) fn raft_config(tuning: &Tuning, node_id: u64) -> Result<openraft::Config, StartError> {
    // Building a snapshot slows a node down, so stagger snapshots across nodes.
    let snapshot_entries = tuning.snapshot_log_entries * (8 + node_id % 4) / 8;
    openraft::Config {
        cluster_name: "llm-config".into(),
        heartbeat_interval: millis(tuning.heartbeat_interval),
        election_timeout_min: millis(tuning.election_timeout_min),
        election_timeout_max: millis(tuning.election_timeout_max),
        heartbeat_min_interval: Some(millis(tuning.heartbeat_interval) * 2 / 3),
        // Without pre-vote, a partitioned node would rejoin with a higher term and disrupt a
        // healthy leader.
        enable_pre_vote: Some(true),
        // A restarted leader would otherwise campaign without a pre-vote, and depose its successor.
        enable_leader_restore: Some(false),
        max_payload_entries: 4096,
        max_append_entries: Some(4096),
        api_batch_capacity: Some(4096),
        purge_batch_size: tuning.log_entries_kept.clamp(1, 4096),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_entries),
        max_in_snapshot_log_to_keep: tuning.log_entries_kept,
        replication_lag_threshold: snapshot_entries.max(tuning.log_entries_kept) + 1,
        install_snapshot_timeout: 60_000,
        ..openraft::Config::default()
    }
    .validate()
    .map_err(|error| StartError::Usage(format!("invalid timing configuration: {error}")))
}

/// Opens and verifies storage, recovering from a previous crash if necessary.
pub(crate) async fn open_storage(
    directory: &Arc<Directory>,
    tuning: &Tuning,
    observer: Arc<dyn Observer>,
    identity: &mut Identity,
) -> Result<(StateMachine, LogStore), StartError> {
    let (directory, tuning) = (Arc::clone(directory), tuning.clone());
    let mut identity_copy = identity.clone();
    let root = directory.root().to_owned();
    let open = move || -> io::Result<(StateMachine, LogStore, Identity)> {
        let cache = Cache::new_lru_cache(tuning.block_cache_bytes);
        let interval = tuning.comparison_interval;
        let mut state = StateMachine::open(Arc::clone(&directory), cache, observer, interval)?;
        let engine = format_1::open_log(&directory, &mut identity_copy)?;
        let watermark = Watermark::open(&directory.watermark())?;
        // Fsync the parent as well. Otherwise, a power loss could lose the new directory and all of
        // its contents.
        sync_dir(directory.root())?;
        let log = LogStore::open(engine, Some(watermark), tuning.log_cache_bytes)
            .map_err(|error| with_path(&directory.log(), error))?;
        state.reconcile(log.range().0)?;
        if identity_copy.format == DIRECTORY_FORMAT {
            // The log migration is complete, so the old log can be removed.
            format_1::sweep(&directory)?;
        }
        Ok((state, log, identity_copy))
    };
    let (mut state, mut log, new_identity) = platform::spawn_blocking(open)
        .await
        .map_err(|error| StartError::Runtime(error.to_string()))?
        .map_err(|error| StartError::storage(&root, &error))?;
    *identity = new_identity;
    if let (Some(stored), Some(owner)) = (state.shared().cluster_id(), &identity.cluster_id)
        && stored != *owner
    {
        return Err(StartError::DataDir(format!(
            "{}: cluster ID mismatch: the identity file has {owner}, but the data belongs to cluster {stored}; restore the directory",
            root.display()
        )));
    }
    let storage_error = |error| StartError::storage(&root, &error);
    let snapshot = state.get_current_snapshot().await.map_err(storage_error)?;
    if let Some(log_id) = snapshot.and_then(|snapshot| snapshot.meta.last_log_id) {
        log.purge_replaced_tail(log_id).await.map_err(storage_error)?;
    }
    Ok((state, log))
}

/// Serves peer requests until `stop` is set.
pub(crate) fn serve(
    node: Arc<Node>,
    listener: platform::Listener,
    stop: watch::Receiver<bool>,
) -> Result<JoinHandle<()>, StartError> {
    let listener_error =
        |error: io::Error| StartError::Runtime(format!("failed to start peer listener: {error}"));
    let listener = platform::listen(listener).map_err(listener_error)?;
    let service = Service::server(Arc::clone(&node), stop.clone());
    Ok(tokio::spawn(async move {
        match node.local.secure.clone() {
            Some(secure) => {
                peer_listener::serve(peer_tls::incoming(listener, secure), service, stop).await;
            }
            None => peer_listener::serve(platform::incoming(listener), service, stop).await,
        }
    }))
}

/// Stops the Raft core and the log writer, in that order, and then flushes the state.
pub(crate) async fn close(node: &Arc<Node>) {
    if let Err(error) = node.raft.shutdown().await {
        tracing::error!(%error, "failed to shut down Raft core cleanly");
    }
    node.maintenance.end().await;
    let node = Arc::clone(node);
    let task = platform::spawn_blocking(move || {
        confirmed::store(&node);
        node.log.close();
        // The state has no WAL. Flushing it now avoids a log replay on the next startup.
        if let Err(error) = node.local.state.current().db().flush() {
            tracing::error!(%error, "failed to flush state");
        }
    });
    if let Err(error) = task.await {
        tracing::error!(%error, "failed to close storage cleanly");
    }
}
