//! Gets an ID for a node that has no data.

use std::collections::BTreeMap;
use std::sync::Arc;

use llm_config_api::http::unready_with;
use llm_config_replica::{Disk, Enrollment, StartError};
use llm_config_service::JoinStep;
use llm_config_service::metrics::Waiting;
use llm_config_service::settings::Settings;
use tokio::sync::{Mutex, watch};
use tokio::task::block_in_place;
use uuid::Uuid;

use super::{Blocked, Joiner, bootstrap_route};
use crate::node::{NodeError, Sockets, placeholder};

/// Waits until the data directory belongs to a node, and returns the settings to start that node
/// with. Health checks report the reason for the wait.
pub(in crate::node) async fn enroll(
    joiner: &mut Joiner,
    settings: &Settings,
    sockets: &Sockets,
) -> Result<Settings, NodeError> {
    if let Some(settings) = settings_for_disk(joiner, settings)? {
        return Ok(settings);
    }
    block_in_place(|| Enrollment::check_writable(&settings.data_dir))?;
    let waiting = match block_in_place(|| Disk::inspect(&settings.data_dir))? {
        Disk::Removed { .. } => Waiting::Removed,
        Disk::Empty | Disk::Member { .. } => Waiting::EmptyDataDir,
    };
    let (reason, current_reason) = watch::channel("looking for a cluster to join".to_owned());
    // Held by whoever is about to give the directory an identity.
    let disk_lock = Arc::new(Mutex::new(()));
    let bootstrap = bootstrap_route::router(settings, joiner, Arc::clone(&disk_lock));
    let router = unready_with(current_reason).merge(bootstrap);
    let incarnation = Uuid::new_v4().simple().to_string();
    let enrolled = async {
        loop {
            let guard = disk_lock.lock().await;
            if let Some(settings) = settings_for_disk(joiner, settings)? {
                return Ok(settings);
            }
            let Some(blocked) = claim(joiner, settings, &incarnation).await? else {
                continue;
            };
            drop(guard);
            joiner.log_waiting(&blocked.reason);
            reason.send_replace(blocked.reason);
            tokio::time::sleep(blocked.retry_after).await;
        }
    };
    let result: Result<_, StartError> =
        placeholder::serve_during(settings, sockets, waiting, router, enrolled).await?;
    joiner.logged_at = None;
    Ok(result?)
}

/// If the directory belongs to a node, binds `joiner` to that node's cluster and returns its settings.
fn settings_for_disk(
    joiner: &mut Joiner,
    settings: &Settings,
) -> Result<Option<Settings>, StartError> {
    let disk = block_in_place(|| Disk::inspect(&settings.data_dir))?;
    let Disk::Member { node_id, is_bootstrapping } = disk else { return Ok(None) };
    joiner.cluster_id = block_in_place(|| Disk::cluster_id(&settings.data_dir))?;
    let initial_cluster = is_bootstrapping.then(|| (node_id, joiner.advertise.raft.clone()));
    let initial_cluster = BTreeMap::from_iter(initial_cluster);
    Ok(Some(Settings { node_id, initial_cluster, ..settings.clone() }))
}

/// Asks the cluster for an ID and stores it. If the node has to wait, returns the reason.
async fn claim(
    joiner: &mut Joiner,
    settings: &Settings,
    incarnation: &str,
) -> Result<Option<Blocked>, StartError> {
    let (contents, cluster_id) = match block_in_place(|| Disk::inspect(&settings.data_dir))? {
        Disk::Removed { cluster_id } => ("belongs to a removed node", cluster_id),
        Disk::Empty | Disk::Member { .. } => ("is empty", None),
    };
    // Only the node's own cluster can assign a new ID, so old data is never discarded unless a
    // quorum of that cluster is running.
    joiner.cluster_id = cluster_id;
    let request = joiner.request(JoinStep::Claim, settings.node_id, incarnation);
    let node_id = match joiner.send(&request).await {
        Ok(response) => response.node_id,
        Err(Blocked { reason, retry_after }) => {
            let reason = format!("data directory {contents}; waiting to join: {reason}");
            return Ok(Some(Blocked { reason, retry_after }));
        }
    };
    let (incarnation, initial_cluster) = (incarnation.to_owned(), BTreeMap::new());
    let enrollment =
        Enrollment { node_id, incarnation, initial_cluster, voters_min: 1, target_voters: None };
    let cluster_id = joiner.choose_cluster().await.map_err(StartError::Runtime)?;
    block_in_place(|| enrollment.join(&settings.data_dir, &cluster_id))?;
    tracing::info!(node_id, cluster_id, "data directory {contents}; joining with a new node ID");
    Ok(None)
}
