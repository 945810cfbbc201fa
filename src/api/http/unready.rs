//! A placeholder router used until the node joins a cluster. It serves the liveness check and
//! returns `NOT_READY` for everything else, including gRPC calls.

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use llm_config_service::error::ServiceError;
use tokio::sync::watch;
use uuid::Uuid;

use super::problem;
use crate::request_id::REQUEST_ID;
use crate::{grpc, health};

/// Returns the router for a node that has not joined a cluster. `reason` is included in the
/// `NOT_READY` error message.
pub fn unready(reason: String) -> Router {
    unready_with(watch::channel(reason).1)
}

/// Like [`unready`], but for a reason that changes.
pub fn unready_with(reason: watch::Receiver<String>) -> Router {
    Router::new().route("/health/live", get(health::live)).fallback(not_ready).with_state(reason)
}

async fn not_ready(State(reason): State<watch::Receiver<String>>, request: Request) -> Response {
    let error = ServiceError::NotReady { reason: reason.borrow().clone() };
    if grpc::is_grpc(request.headers()) {
        return grpc::error_status(&error, None).into_http();
    }
    error_response(&error, request.uri().path())
}

/// Renders an error on a node that doesn't run the regular middleware yet.
pub fn error_response(error: &ServiceError, path: &str) -> Response {
    let request_id = Uuid::now_v7().to_string();
    let empty = StatusCode::SERVICE_UNAVAILABLE.into_response();
    let mut response = problem::render(empty, error, &request_id, path);
    if let Ok(id) = HeaderValue::from_str(&request_id) {
        response.headers_mut().insert(REQUEST_ID, id);
    }
    response
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use http_body_util::BodyExt as _;
    use tower::ServiceExt as _;

    use super::*;

    async fn get(path: &str) -> (StatusCode, serde_json::Value) {
        let request = Request::builder().uri(path).body(Body::empty()).unwrap();
        let response =
            unready("waiting for cluster discovery".into()).oneshot(request).await.unwrap();
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, serde_json::from_slice(&body).unwrap())
    }

    #[tokio::test]
    async fn live_but_not_ready_without_cluster() {
        assert_eq!(get("/health/live").await.0, StatusCode::OK);
        for path in ["/health", "/health/ready", "/health/leader", "/api/v1/cluster", "/x"] {
            let (status, body) = get(path).await;
            assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{path}");
            assert_eq!((&body["code"], &body["applied"]), (&"NOT_READY".into(), &"no".into()));
            assert!(
                body["detail"].as_str().unwrap().contains("waiting for cluster discovery"),
                "{body}"
            );
        }
    }
}
