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

/// The timeout for the response to a request that has no body.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout for uploading one part, and for receiving each chunk of a response.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone)]
pub(super) struct Transport(External<HttpRequestBody>);

impl Transport {
    pub(super) fn new(tls: rustls::ClientConfig) -> Self {
        Self(External::new(tls, false))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[tonic::async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let length = request.body().content_length();
        // hyper omits a length of zero, but some stores reject a POST or PUT without one.
        if matches!(request.method().as_str(), "POST" | "PUT") {
            request.headers_mut().entry("content-length").or_insert(length.into());
        }
        let timeout = if length == 0 { RESPONSE_TIMEOUT } else { TRANSFER_TIMEOUT };
        let response = within(timeout, self.0.request(request)).await?.map_err(|error| {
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

async fn within<T>(timeout: Duration, future: impl Future<Output = T>) -> Result<T, HttpError> {
    tokio::time::timeout(timeout, future).await.map_err(|_| {
        let error = io::Error::other(format!("no response within {timeout:?}"));
        HttpError::new(HttpErrorKind::Timeout, error)
    })
}
