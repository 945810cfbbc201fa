//! Reports on the HTTP, gRPC and metrics ports why a node is waiting for a cluster.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use llm_config_replica::StartError;
use llm_config_service::metrics::{Metrics, Waiting};
use llm_config_service::settings::Settings;

use super::certificates::Certificates;
use super::listener::Listener;
use super::{CLIENT_CONNECTIONS_MAX, NodeError, Running, Sockets, browser, serve_metrics};

/// How long the responses that are in progress can take when the wait ends.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves `router` on both API ports until `wait` completes.
pub(super) async fn serve_during<T>(
    settings: &Settings,
    sockets: &Sockets,
    reason: Waiting,
    router: Router,
    wait: impl Future<Output = T>,
) -> Result<T, NodeError> {
    let share = |socket: &TcpListener| {
        let socket = socket.try_clone();
        socket.map_err(|error| StartError::Runtime(format!("failed to set up listener: {error}")))
    };
    let (metrics, running) = (Arc::new(Metrics::new()), Running::default());
    metrics.waiting(Some(reason));
    let _cancel_on_drop = running.closing.clone().drop_guard();
    let certificates = Certificates::load_for_clients(settings)?;
    certificates.watch(&metrics, &running);
    let router = browser(settings).protect(router);
    for (name, socket) in [("http", &sockets.http), ("grpc", &sockets.grpc)] {
        let (router, tls) = (router.clone(), certificates.clients.clone());
        Listener::new(name, router, tls, CLIENT_CONNECTIONS_MAX, &metrics, &running)
            .start(share(socket)?)?;
    }
    serve_metrics(share(&sockets.metrics)?, sockets.addresses, &metrics, &running)?;
    let result = wait.await;
    running.closing.cancel();
    running.tasks.close();
    drop(tokio::time::timeout(DRAIN_TIMEOUT, running.tasks.wait()).await);
    running.abort.cancel();
    running.tasks.wait().await;
    Ok(result)
}
