//! Gives the widgets the cluster time, so that every node renders the same relative times.

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use llm_config_replica::ClusterClock;

tokio::task_local! {
    /// Set per request, because several nodes can share a process.
    static CLOCK: ClusterClock;
}

/// Middleware that makes [`now_ms`] available to a page's handler.
pub(crate) async fn provide(
    State(clock): State<ClusterClock>,
    request: Request,
    next: Next,
) -> Response {
    CLOCK.scope(clock, next.run(request)).await
}

/// Returns the cluster time, or `None` outside a page's handler.
pub(super) fn now_ms() -> Option<u64> {
    CLOCK.try_with(ClusterClock::now_ms).ok()
}
