//! Startup logic for `--join`: discovers the cluster and logs the command that adds this node to
//! it.

use std::time::Duration;

use llm_config_api::http;
use llm_config_replica::{Advertise, Disk, Join, Replica};
use llm_config_service::metrics::Waiting;
use llm_config_service::settings::Settings;
use tokio_util::sync::CancellationToken;

use super::{NodeError, Sockets, discovery, placeholder};

const REMINDER_INTERVAL: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Discovers the cluster to join, serving health checks in the meantime. Returns `None` if the node
/// is an initial member or already belongs to a cluster.
pub(super) async fn join(
    settings: &Settings,
    sockets: &Sockets,
) -> Result<Option<Join>, NodeError> {
    let is_joining = !settings.join.is_empty() && settings.initial_cluster.is_empty();
    if !is_joining || !Replica::is_unclaimed(&settings.data_dir) {
        return Ok(None);
    }
    if let Some(claimed) = tokio::task::block_in_place(|| Disk::cluster_id(&settings.data_dir))? {
        return Ok(Some(Join { cluster_id: Some(claimed) }));
    }
    let discovery = discovery::Discovery::new(&settings.join, settings.security.tls_ca.as_deref())?;
    let router = http::unready(format!("discovering the cluster via {}", settings.join.join(", ")));
    let cluster_id = placeholder::serve_during(
        settings,
        sockets,
        Waiting::Discovery,
        router,
        discovery.cluster_id(),
    );
    Ok(Some(Join { cluster_id: Some(cluster_id.await?) }))
}

pub(super) fn add_command(settings: &Settings, advertise: &Advertise) -> String {
    format!(
        "llm-config --endpoints {} cluster add --id {} --raft {} --http {} --grpc {}",
        settings.join.join(","),
        settings.node_id,
        advertise.raft,
        advertise.http,
        advertise.grpc
    )
}

pub(super) async fn announce(replica: Replica, add: String, closing: CancellationToken) {
    if !replica.awaits_cluster() {
        return;
    }
    let membership = async {
        while replica.awaits_cluster() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::pin!(membership);
    loop {
        tracing::info!("waiting to be added to the cluster; run: {add}");
        tokio::select! {
            () = closing.cancelled() => return,
            () = membership.as_mut() => break,
            () = tokio::time::sleep(REMINDER_INTERVAL) => {}
        }
    }
    tracing::info!(
        node_id = replica.node_id(),
        "joined the cluster as a learner; run `llm-config cluster promote {}` to make this node a voter",
        replica.node_id()
    );
}
