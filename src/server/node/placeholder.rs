//! Serves health checks on the HTTP port while a node waits for a cluster.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use llm_config_replica::StartError;
use llm_config_service::metrics::Metrics;
use llm_config_service::settings::Settings;

use super::certificates::Certificates;
use super::listener::Listener;
use super::{CLIENT_CONNECTIONS_MAX, NodeError, Running, browser};

/// How long the responses that are in progress can take when the wait ends.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves `router` on `socket` until `wait` completes.
pub(super) async fn serve_during<T>(
    settings: &Settings,
    socket: &TcpListener,
    router: Router,
    wait: impl Future<Output = T>,
) -> Result<T, NodeError> {
    let socket = socket
        .try_clone()
        .map_err(|error| StartError::Runtime(format!("failed to set up http listener: {error}")))?;
    let (metrics, running) = (Arc::new(Metrics::new()), Running::default());
    let _cancel_on_drop = running.closing.clone().drop_guard();
    let certificates = Certificates::load_for_clients(settings)?;
    certificates.watch(&metrics, &running);
    let (router, tls) = (browser(settings).protect(router), certificates.clients);
    Listener::new("http", router, tls, CLIENT_CONNECTIONS_MAX, &metrics, &running).start(socket)?;
    let result = wait.await;
    running.closing.cancel();
    running.tasks.close();
    drop(tokio::time::timeout(DRAIN_TIMEOUT, running.tasks.wait()).await);
    running.abort.cancel();
    running.tasks.wait().await;
    Ok(result)
}
