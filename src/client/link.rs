//! A per-attempt connection wrapper that distinguishes a slow response from an unresponsive node.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http_body_util::BodyExt as _;
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, StdError, http};
use tonic::transport::{Channel, Error};

use crate::strict;

/// A channel that signals activity whenever it receives any part of a response.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    channel: Channel,
    activity: Arc<Notify>,
    is_strict: bool,
}

/// The connection was closed before the request was sent.
#[derive(Debug, thiserror::Error)]
#[error("connection closed")]
pub(crate) struct Closed(#[source] Error);

impl Link {
    pub(crate) fn new(channel: Channel) -> Self {
        Self { channel, activity: Arc::default(), is_strict: false }
    }

    /// Selects whether requests go to the strict path of their method. See [`strict`].
    pub(crate) fn strict(self, is_strict: bool) -> Self {
        Self { is_strict, ..self }
    }

    /// Waits until the link has been idle for `idle_timeout`, or until `end`, whichever comes first.
    pub(crate) async fn idle(&self, idle_timeout: Duration, end: Instant) {
        let deadline = || end.min(Instant::now() + idle_timeout);
        while tokio::time::timeout_at(deadline(), self.activity.notified()).await.is_ok() {}
    }
}

impl Service<http::Request<Body>> for Link {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, StdError>;

    /// Always ready. A closed connection is reported from `call` instead, because tonic only
    /// preserves the error type there.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let Self { mut channel, activity, is_strict } = self.clone();
        Box::pin(async move {
            if is_strict {
                *request.uri_mut() = strict::uri(request.uri())?;
            }
            std::future::poll_fn(|context| channel.poll_ready(context)).await.map_err(Closed)?;
            let response = channel.call(request).await?;
            activity.notify_one();
            Ok(response.map(|body| {
                Body::new(body.map_frame(move |frame| {
                    activity.notify_one();
                    frame
                }))
            }))
        })
    }
}

#[cfg(test)]
mod tests {
    use tonic::transport::Endpoint;

    use super::*;
    use crate::client::config;
    use crate::retry::{Failure, classify};
    use crate::v1::GetRequest;

    #[test]
    fn closed_connection_is_unreachable() {
        let runtime =
            || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let endpoint = Endpoint::from_static("http://127.0.0.1:1");
        let channel = runtime().block_on(async { endpoint.connect_lazy() });
        let call = async { config(Link::new(channel)).get(GetRequest::default()).await };
        let failure = classify(&runtime().block_on(call).unwrap_err(), "node:1");
        assert!(matches!(failure, Failure::Unreachable(_)), "{failure:?}");
    }
}
