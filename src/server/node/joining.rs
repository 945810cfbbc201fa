//! Startup logic for `--join`: discovers the cluster and logs the command that adds this node to
//! it.

use std::path::Path;
use std::time::Duration;

use llm_config_api::http;
use llm_config_replica::{Advertise, Disk, Join, Replica};
use llm_config_service::metrics::Waiting;
use llm_config_service::settings::Settings;
use llm_config_values::scheme::Scheme;
use llm_config_values::shell_quoted;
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
        "llm-config {} cluster add --id {} --raft {} --http {} --grpc {}",
        connection_options(&settings.join, settings.security.tls_ca.as_deref()),
        settings.node_id,
        advertise.raft,
        advertise.http,
        advertise.grpc
    )
}

/// Returns the CLI options that reach the `--join` addresses. The CLI rejects a mix of plaintext and
/// TLS, so HTTPS addresses take precedence.
fn connection_options(urls: &[String], ca: Option<&Path>) -> String {
    let mut secure = urls.to_vec();
    secure.retain(|url| Scheme::split(url).0 == Some(Scheme::Https));
    if secure.is_empty() {
        return format!("--endpoints {}", urls.join(","));
    }
    let ca = ca.map(|ca| format!(" --tls-ca {}", shell_quoted(&ca.to_string_lossy())));
    format!("--endpoints {}{}", secure.join(","), ca.unwrap_or_default())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_command_never_mixes_plaintext_and_tls() {
        let urls = ["http://a:1".to_owned(), "https://b:1".to_owned()];
        let ca = Some(Path::new("/my ca.pem"));
        assert_eq!(connection_options(&urls, ca), "--endpoints https://b:1 --tls-ca '/my ca.pem'");
        assert_eq!(connection_options(&urls, None), "--endpoints https://b:1");
        assert_eq!(connection_options(&urls[..1], ca), "--endpoints http://a:1");
    }
}
