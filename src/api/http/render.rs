//! Renders responses as JSON.

use std::convert::Infallible;

use axum::Extension;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::StreamExt as _;
use http::{HeaderValue, StatusCode, header};
use llm_config_api_types as api_types;
use llm_config_domain::Entry;
use llm_config_service::error::ServiceError;
use llm_config_service::large_reads::LARGE_BYTES;
use llm_config_service::secrets::Plaintext;
use serde::Serialize;
use tokio::sync::Semaphore;

use super::compression::Revealed;
use super::problem::Failure;
use crate::convert;
use crate::shared_body::SharedBody;

/// The revision a response was read at, reported in the `X-Config-Revision` header.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResponseRevision(pub(super) u64);

pub(super) fn serialized<T: Serialize>(status: StatusCode, revision: u64, value: &T) -> Response {
    let body = match serde_json::to_vec(value) {
        Ok(body) => body,
        Err(error) => return Failure(ServiceError::internal(error.to_string())).into_response(),
    };
    let mut response = (status, body).into_response();
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.extensions_mut().insert(ResponseRevision(revision));
    response
}

/// Renders a shared JSON body that ends with `suffix`. The middleware treats it as a stream, so it
/// neither compresses the body nor reserves memory for it again.
pub(super) fn shared(body: SharedBody, suffix: String, revision: u64) -> Response {
    let encoding = body.is_gzip.then_some([(header::CONTENT_ENCODING, "gzip")]);
    let chunks = body.finish(suffix.into());
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("application/json")),
        (header::CONTENT_LENGTH, (chunks[0].len() + chunks[1].len()).into()),
        (header::VARY, HeaderValue::from_static("accept-encoding")),
    ];
    let body = Body::from_stream(futures::stream::iter(chunks).then(take_turn));
    (headers, encoding, Extension(ResponseRevision(revision)), body).into_response()
}

/// Releases large chunks one at a time. Writing one to a socket takes milliseconds, so a thousand
/// runnable connections would delay writes and Raft heartbeats by a second.
async fn take_turn(chunk: Bytes) -> Result<Bytes, Infallible> {
    static TURN: Semaphore = Semaphore::const_new(1);
    if chunk.len() >= LARGE_BYTES {
        // Use a separate task, because a stalled connection may stop polling its body.
        let turn = tokio::spawn(async {
            let _turn = TURN.acquire().await;
            tokio::task::yield_now().await;
        });
        turn.await.unwrap_or_default();
    }
    Ok(chunk)
}

pub(super) fn not_modified(revision: u64) -> Response {
    (StatusCode::NOT_MODIFIED, Extension(ResponseRevision(revision))).into_response()
}

pub(super) fn weak_etag(digest: &str) -> String {
    format!("W/\"{digest}\"")
}

/// Finalizes a write response. The write's revision is not reported in `X-Config-Revision`, because
/// this node might not have applied it yet.
pub(super) fn written(response: impl IntoResponse, replayed: bool) -> Response {
    let mut response = response.into_response();
    response.extensions_mut().remove::<ResponseRevision>();
    if replayed {
        response.headers_mut().insert("idempotency-replayed", HeaderValue::from_static("true"));
    }
    response
}

/// Sets the `ETag` header for use with `If-Match` and `If-None-Match`.
pub(super) fn tagged(mut response: Response, tag: &str) -> Response {
    if let Ok(tag) = HeaderValue::from_str(tag) {
        response.headers_mut().insert(header::ETAG, tag);
    }
    response
}

/// Renders a single entry, using its version as the `ETag`.
pub(super) fn entry_response(
    status: StatusCode,
    revision: u64,
    value: &Entry,
    plaintext: Option<&Plaintext>,
) -> Response {
    let entry = api_types::Entry::from(convert::full_entry(value.clone(), plaintext));
    let mut response = serialized(status, revision, &entry);
    if plaintext.is_some() {
        response.extensions_mut().insert(Revealed);
    }
    tagged(response, &format!("\"{}\"", value.version))
}
