//! Serves the console under the path of `--console-url`.
//!
//! Generated URLs always include the prefix, and requests are accepted with or without it. A node
//! therefore doesn't need to know whether a proxy stripped the prefix, or whether there is a proxy.
//! Routes and handlers only see paths without the prefix.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use http::Uri;

tokio::task_local! {
    /// Set per request, because several nodes can share a process. Spawned tasks don't inherit the
    /// value, so they must not build links.
    static PREFIX: Arc<str>;
}

pub(crate) fn mount(router: Router, prefix: &str) -> Router {
    if prefix.is_empty() {
        return router;
    }
    // A router's own layers run after routing, which is too late to change the path.
    Router::new()
        .fallback_service(router)
        .layer(from_fn_with_state(Arc::<str>::from(prefix), handle))
}

async fn handle(State(prefix): State<Arc<str>>, mut request: Request, next: Next) -> Response {
    if let Some(uri) = rewrite(request.uri(), &prefix) {
        *request.uri_mut() = uri;
    }
    PREFIX.scope(prefix, next.run(request)).await
}

fn rewrite(uri: &Uri, prefix: &str) -> Option<Uri> {
    let address = match uri.path().strip_prefix(prefix)? {
        "" | "/" | "/console" => "/",
        path if path.starts_with("/console/") => {
            uri.path_and_query()?.as_str().strip_prefix(prefix)?
        }
        _ => return None,
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(address.parse().ok()?);
    Uri::from_parts(parts).ok()
}

pub(crate) fn is_set() -> bool {
    PREFIX.try_with(|_| ()).is_ok()
}

pub(crate) fn add(path: &str) -> String {
    PREFIX.try_with(|prefix| format!("{prefix}{path}")).unwrap_or_else(|_| path.to_owned())
}

/// Removes the prefix from `path` if it is present.
pub(crate) fn strip(path: &str) -> &str {
    let rest = PREFIX.try_with(|prefix| path.strip_prefix(&**prefix)).ok().flatten();
    rest.filter(|rest| rest.starts_with('/')).unwrap_or(path)
}
