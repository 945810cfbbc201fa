//! Middleware applied to all routes. Handles admission control, authentication, request IDs, node
//! headers, error rendering and metrics.
//!
//! It also wraps the fallback handlers and catches panics, so every response includes the common
//! headers.

use std::borrow::Cow;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Instant;

use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use http::{HeaderName, HeaderValue, Method, Uri, header};
use llm_config_service::admission::Permit;
use llm_config_service::auth::limits::Decision;
use llm_config_service::auth::peer::{ClientCertificate, PeerAddress};
use llm_config_service::error::{Effect, Result, ServiceError};
use llm_config_service::large_reads::LARGE_BYTES;
use llm_config_service::request_log::{self, Protocol};
use llm_config_service::{Admitted, AuthRequest, Denied, JOIN_ROUTE, Service};

use super::body::TXN_BODY_BYTES_MAX;
use super::browser::Browser;
use super::problem::{self, Failure};
use super::render::ResponseRevision;
use super::{Frontend, compression};
use crate::guarded_body;
use crate::request_id::{REQUEST_ID, RequestId};
use crate::shared_body::encoding_error;

const NODE: HeaderName = HeaderName::from_static("x-config-node");
const CLUSTER: HeaderName = HeaderName::from_static("x-config-cluster");
const LEADER: HeaderName = HeaderName::from_static("x-config-leader");
const REVISION: HeaderName = HeaderName::from_static("x-config-revision");

/// Metric label for requests that match no route.
const UNMATCHED: &str = "unmatched";

/// The only route that streams indefinitely. Watches are limited separately from other requests.
pub(super) const WATCH_ROUTE: &str = "/api/v1/watch";

pub(super) fn handle<F: Frontend>(
    State((service, browser)): State<(Service, Browser)>,
    request: Request,
    next: Next,
) -> impl Future<Output = Response> {
    request_log::scope(respond::<F>(service, browser, request, next))
}

async fn respond<F: Frontend>(
    service: Service,
    browser: Browser,
    mut request: Request,
    next: Next,
) -> Response {
    let started_at = Instant::now();
    let id = RequestId::of(request.headers());
    let method = request.method().clone();
    let uri = request.uri().clone();
    let conditional = [header::IF_MATCH, header::IF_NONE_MATCH]
        .iter()
        .any(|name| request.headers().contains_key(name));
    let is_gzip_accepted = compression::is_accepted(request.headers());
    let route = request.extensions().get::<MatchedPath>().cloned();
    let route = route.as_ref().map_or(UNMATCHED, MatchedPath::as_str);
    let protocol = if F::owns(route) { Protocol::Console } else { Protocol::Http };
    let logged = service.request_log().start(protocol, route, id.text());

    if F::owns(uri.path()) {
        // The console's sign-in handler does its own authentication and must audit it under the
        // same request ID.
        request.headers_mut().insert(REQUEST_ID, id.clone().into_header());
    }

    let (mut frontend, mut permit) = (F::default(), None);
    let (response, rate_limit) = match admit::<F>(&service, &request, route) {
        Ok(granted) => {
            permit = granted;
            let authentication = authenticate::<F>(&service, &mut request, route, id.text()).await;
            let mut rejection = browser.check_request(&request);
            // Don't capture cross-site forms, or the error page would offer to resubmit them.
            if rejection.is_none() && F::owns(route) {
                rejection = frontend.capture(&service, &mut request).await.err();
            }
            match (authentication, rejection) {
                (Err(denied), _) => (Failure(denied.error).into_response(), denied.rate_limit),
                (Ok(rate_limit), Some(error)) => (Failure(error).into_response(), rate_limit),
                (Ok(rate_limit), None) => {
                    let mut response = run_handler(request, next, &method).await;
                    // Don't compress console pages, since other sites can make a browser load them.
                    if route.starts_with("/api/") {
                        response = compression::compressed(response, is_gzip_accepted).await;
                    }
                    let bytes = response.body().size_hint().exact().unwrap_or(0) as usize;
                    let is_read = method.is_safe() || route == super::plans::ROUTE;
                    if is_read && bytes >= LARGE_BYTES && permit.take().is_some() {
                        let reserved = reserve_memory(&service, response).await;
                        response = reserved.map_err(Failure).into_response();
                    }
                    (response, rate_limit)
                }
            }
        }
        Err(rejection) => (Failure(rejection).into_response(), None),
    };
    let mut response =
        hold_permit(permit, finish(&service, response, id, &uri, conditional, frontend));
    if let Some(rate_limit) = rate_limit {
        rate_limit.write(response.headers_mut());
    }
    let status = response.status().as_u16();
    service.metrics().http(method.as_str(), route, status, started_at.elapsed());
    logged.responded();
    response
}

fn admit<F: Frontend>(service: &Service, request: &Request, route: &str) -> Result<Option<Permit>> {
    if !(route.starts_with("/api/") || F::owns(route)) || route == WATCH_ROUTE {
        return Ok(None);
    }
    // If the body length is unknown, reserve the maximum size.
    let upper = HttpBody::size_hint(request.body()).upper().unwrap_or(u64::MAX);
    let bytes = usize::try_from(upper).unwrap_or(usize::MAX).min(TXN_BODY_BYTES_MAX);
    service.admission().enter(bytes).map(Some)
}

/// Authenticates the caller. Health checks and API docs are public and exempt from rate limiting.
/// To prevent CSRF, the console cookie is only accepted on console routes.
async fn authenticate<F: Frontend>(
    service: &Service,
    request: &mut Request,
    route: &str,
    request_id: &Arc<str>,
) -> Result<Option<Decision>, Denied> {
    let headers = match F::credentials(route, request.headers()) {
        Some(headers) => headers,
        None if route.starts_with("/api/") || route == JOIN_ROUTE => {
            Cow::Borrowed(request.headers())
        }
        None => return Ok(None),
    };
    let auth_request = AuthRequest {
        peer: PeerAddress::ip_of(request.extensions()),
        headers: &headers,
        certificate: request.extensions().get::<ClientCertificate>(),
        request_id,
        verb: request.method().as_str(),
        path: request.uri().path(),
    };
    let Admitted { caller, rate_limit } = match route {
        JOIN_ROUTE => service.authenticate_join(auth_request).await?,
        _ if F::owns(route) => service.authenticate_visitor(auth_request).await?,
        _ => service.authenticate(auth_request).await?,
    };
    request.extensions_mut().insert(caller);
    Ok(rate_limit)
}

/// Reserves memory for a large read. The reservation replaces the request's permit, so that slow
/// readers don't cause writes to be rejected.
async fn reserve_memory(service: &Service, response: Response) -> Result<Response> {
    let (parts, body) = response.into_parts();
    let bytes = to_bytes(body, usize::MAX).await.map_err(encoding_error)?;
    Ok(Response::from_parts(parts, service.reserve_response(bytes.len())?.attach(bytes).into()))
}

/// Holds the permit until the response has been sent, since a slow client keeps the response in
/// memory.
fn hold_permit(permit: Option<Permit>, response: Response) -> Response {
    let Some(mut permit) = permit else { return response };
    let bytes = HttpBody::size_hint(response.body()).exact().unwrap_or(0);
    permit.charge(usize::try_from(bytes).unwrap_or(0));
    guarded_body::guard_body(response, permit, |_, _| {}).map(Body::new)
}

async fn run_handler(request: Request, next: Next, method: &Method) -> Response {
    match AssertUnwindSafe(next.run(request)).catch_unwind().await {
        Ok(response) => response,
        Err(_) => {
            let effect = if method.is_safe() { Effect::No } else { Effect::Unknown };
            Failure(ServiceError::Internal { reason: "request handler panicked".into(), effect })
                .into_response()
        }
    }
}

/// Renders errors and adds the common headers. `conditional` is true if the request had a
/// precondition header.
fn finish<F: Frontend>(
    service: &Service,
    response: Response,
    id: RequestId,
    uri: &Uri,
    conditional: bool,
    frontend: F,
) -> Response {
    let path = uri.path();
    let request_id: &str = id.text();
    let mut revision = response.extensions().get::<ResponseRevision>().map(|revision| revision.0);
    let mut response = match response.extensions().get::<Failure>().cloned() {
        None => response,
        Some(Failure(error)) => {
            let (mut response, mut error) = (response, error);
            if conditional
                && let ServiceError::VersionConflict { expected_version, current_version } = error
            {
                error = ServiceError::PreconditionFailed { expected_version, current_version };
                *response.status_mut() = error.status();
            }
            request_log::note_error(&error);
            if matches!(error.code(), "NO_LEADER" | "NOT_READY" | "STALE") {
                // Close the connection so that a load balancer can route the retry to another node.
                // HTTP/2 strips this header.
                response
                    .headers_mut()
                    .insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            revision = error.revision();
            if F::owns(path) {
                frontend.error_page(service, &error, request_id, uri)
            } else {
                problem::render(response, &error, request_id, path)
            }
        }
    };
    let replica = service.replica();
    let headers = response.headers_mut();
    headers.insert(REQUEST_ID, id.into_header());
    headers.insert(NODE, HeaderValue::from(replica.node_id()));
    if let Some(cluster) = service.cluster_header() {
        headers.insert(CLUSTER, cluster.clone());
    }
    if let Some(leader) = replica.leader_id() {
        headers.insert(LEADER, HeaderValue::from(leader));
    }
    headers.insert(
        REVISION,
        HeaderValue::from(revision.unwrap_or_else(|| replica.applied_revision())),
    );
    if F::owns(path) {
        F::protect(headers);
    }
    let is_private = path.starts_with("/api/") || F::owns(path);
    if !headers.contains_key(header::CACHE_CONTROL) && is_private {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    response
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::middleware::from_fn;
    use axum::routing::any;
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn converts_panic_to_internal_error() {
        async fn handler() {
            panic!("test panic");
        }
        for (method, effect) in [(Method::GET, Effect::No), (Method::PUT, Effect::Unknown)] {
            let guard = |request: Request, next: Next| async move {
                let method = request.method().clone();
                run_handler(request, next, &method).await
            };
            let app = Router::new().route("/", any(handler)).layer(from_fn(guard));
            let request = Request::builder().method(method).uri("/").body(Body::empty()).unwrap();
            let response = app.oneshot(request).await.unwrap();
            let Failure(error) = response.extensions().get::<Failure>().unwrap();
            assert_eq!((error.code(), error.effect()), ("INTERNAL", effect));
        }
    }
}
