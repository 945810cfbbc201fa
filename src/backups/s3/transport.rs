//! The HTTP client for `object_store`. It uses the same TLS stack as all other outbound requests.

use std::io;
use std::time::Duration;

use futures::stream;
use http_body_util::{BodyExt as _, StreamBody};
use llm_config_net::outbound::External;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use tokio::sync::watch;

/// The timeout for the response to a request that has no body.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout for uploading one part, and for receiving each chunk of a response.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone)]
pub(super) struct Transport {
    client: External<HttpRequestBody>,
    /// Why the last request failed, if `object_store` may be retrying it.
    pub(super) failure: watch::Sender<Option<String>>,
}

impl Transport {
    pub(super) fn new(tls: rustls::ClientConfig) -> Self {
        Self { client: External::new(tls, false), failure: watch::Sender::default() }
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let length = request.body().content_length();
        // hyper omits a length of zero, but some stores reject a POST or PUT without one.
        if matches!(request.method().as_str(), "POST" | "PUT") {
            request.headers_mut().entry("content-length").or_insert(length.into());
        }
        let timeout = if length == 0 { RESPONSE_TIMEOUT } else { TRANSFER_TIMEOUT };
        let response = within(timeout, self.client.request(request)).await?.map_err(|error| {
            // Repeating any of these requests is harmless, and both kinds are retried.
            let kind =
                if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
            HttpError::new(kind, error)
        })?;
        Ok(response.map(|body| {
            let frames = stream::try_unfold(body, |mut body| async move {
                let frame = within(TRANSFER_TIMEOUT, body.frame()).await?.transpose();
                let frame = frame.map_err(|e| HttpError::new(HttpErrorKind::Interrupted, e))?;
                Ok::<_, HttpError>(frame.map(|frame| (frame, body)))
            });
            HttpResponseBody::new(StreamBody::new(frames))
        }))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[tonic::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let result = self.send(request).await;
        let failure = match &result {
            Ok(response) if response.status().is_server_error() => {
                Some(format!("HTTP {}", response.status()))
            }
            Ok(_) => None,
            Err(error) => anyhow::Chain::new(error).last().map(ToString::to_string),
        };
        self.failure.send_replace(failure);
        result
    }
}

async fn within<T>(timeout: Duration, future: impl Future<Output = T>) -> Result<T, HttpError> {
    tokio::time::timeout(timeout, future).await.map_err(|_| {
        let error = io::Error::other(format!("no response within {timeout:?}"));
        HttpError::new(HttpErrorKind::Timeout, error)
    })
}
