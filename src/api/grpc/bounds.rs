//! Admission control for gRPC calls. Memory is reserved and the caller is authenticated before the
//! request message is read.
//!
//! A gRPC message starts with a five-byte prefix that includes its length, so oversized messages
//! can be rejected without reading them. All other messages must arrive within the request timeout.
//! The reserved memory is released once the response has been sent.

use std::net::{IpAddr, Ipv4Addr};

use bytes::{Bytes, BytesMut};
use http::Response;
use http::request::Parts;
use http_body::Body;
use http_body_util::BodyExt as _;
use llm_config_service::admission::Permit;
use llm_config_service::auth::access::Caller;
use llm_config_service::auth::limits::Decision;
use llm_config_service::auth::peer::{ClientCertificate, PeerAddress};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{Admitted, AuthRequest, Denied, Service};
use tokio::time::timeout_at;
use tonic::body::Body as TonicBody;

use super::paths::{self, PathKind};
use super::{REQUEST_BYTES_MAX, error, nested_messages};
use crate::request_id::RequestId;

pub(super) const PREFIX_BYTES: usize = 5;
/// Only calls with this path prefix are subject to admission control. Health checks and reflection
/// are exempt, since their messages are small and the codec rejects oversized ones.
const BOUNDED: &str = "/llmconfig.v1.";
/// Watches stream indefinitely, so they are limited separately.
const WATCH: &str = "/llmconfig.v1.ConfigService/Watch";
/// These calls need no valid credentials. Their messages are empty.
const ANONYMOUS: [&str; 2] =
    ["/llmconfig.v1.IdentityService/GetLoginUrl", "/llmconfig.v1.IdentityService/Logout"];

pub(super) struct AdmittedCall {
    pub(super) caller: Caller,
    pub(super) message: Bytes,
    pub(super) permit: Permit,
    pub(super) rate_limit: Option<Decision>,
}

/// Returns true if calls to this path are subject to admission control.
pub(super) fn is_bounded(path: &str) -> bool {
    path.starts_with(BOUNDED)
}

pub(super) fn is_watch(path: &str) -> bool {
    path == WATCH
}

pub(super) async fn admit<B>(
    service: &Service,
    parts: &Parts,
    path_kind: PathKind,
    body: B,
    id: &RequestId,
) -> Result<AdmittedCall, Denied>
where
    B: Body<Data = Bytes> + Unpin,
{
    let denied = |rate_limit| move |error| Denied { error, rate_limit };
    let mut permit = service.admission().enter(0).map_err(denied(None))?;
    // Authenticate before reading the message, so unauthenticated callers can't consume memory.
    let Admitted { caller, rate_limit } = authenticate(service, parts, id).await?;
    if ANONYMOUS.contains(&parts.uri.path()) {
        let message = Bytes::from_static(&[0; PREFIX_BYTES]);
        return Ok(AdmittedCall { caller, message, permit, rate_limit });
    }
    let deadline = service.deadline(None);
    let read = match timeout_at(deadline.into(), read(&mut permit, body)).await {
        Ok(read) => read,
        Err(_) => Err(ServiceError::invalid("message", "read timed out")),
    };
    let message = read.map_err(denied(rate_limit))?;
    let message = prepare(parts.uri.path(), path_kind, message).map_err(denied(rate_limit))?;
    Ok(AdmittedCall { caller, message, permit, rate_limit })
}

/// Checks a message before it is decoded, and returns the message for the handler.
fn prepare(path: &str, path_kind: PathKind, message: Bytes) -> Result<Bytes> {
    if let PathKind::Removed { replacement } = path_kind {
        return Err(paths::removed(path, replacement));
    }
    let Some(request) = without_prefix(&message) else { return Ok(message) };
    if path_kind == PathKind::NestedLeave {
        return paths::flatten_leave(request);
    }
    nested_messages::check(path, path_kind, request)?;
    Ok(message)
}

/// Returns `None` if the message is compressed, incomplete or too large. The codec rejects those.
fn without_prefix(message: &[u8]) -> Option<&[u8]> {
    let (&[is_compressed, a, b, c, d], rest) = message.split_first_chunk::<PREFIX_BYTES>()?;
    let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).ok()?;
    if is_compressed != 0 || length > REQUEST_BYTES_MAX {
        return None;
    }
    rest.get(..length)
}

async fn authenticate(
    service: &Service,
    parts: &Parts,
    id: &RequestId,
) -> Result<Admitted, Denied> {
    let peer = parts.extensions.get::<PeerAddress>();
    let auth_request = AuthRequest {
        // In-process calls have no peer address.
        peer: peer.map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |peer| peer.0.ip()),
        headers: &parts.headers,
        certificate: parts.extensions.get::<ClientCertificate>(),
        request_id: id.text(),
        verb: "",
        path: parts.uri.path(),
    };
    if ANONYMOUS.contains(&auth_request.path) {
        return service.admit_anonymous(&auth_request).await;
    }
    service.authenticate(auth_request).await
}

pub(super) fn deny(denied: Denied) -> Response<TonicBody> {
    let mut response = error::status(&denied.error, None).into_http();
    if let Some(rate_limit) = denied.rate_limit {
        rate_limit.write(response.headers_mut());
    }
    response
}

async fn read<B>(permit: &mut Permit, mut body: B) -> Result<Bytes>
where
    B: Body<Data = Bytes> + Unpin,
{
    let mut message = Message::default();
    let mut bytes_needed = PREFIX_BYTES;
    while message.len() < bytes_needed && !body.is_end_stream() {
        let Some(frame) = body.frame().await else { break };
        let frame =
            frame.map_err(|_| ServiceError::invalid("message", "unexpected end of stream"))?;
        let Ok(data) = frame.into_data() else { continue };
        message.push(data);
        if bytes_needed == PREFIX_BYTES
            && let Some(&[_, a, b, c, d]) = message.as_slice().first_chunk()
        {
            let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX);
            if length > REQUEST_BYTES_MAX {
                // Stop reading. The codec will reject the message based on its length prefix.
                break;
            }
            permit.grow(length)?;
            bytes_needed += length;
        }
    }
    Ok(message.into_bytes())
}

/// A buffer for an incoming message. Avoids a copy in the common case where the message arrives in
/// a single frame.
enum Message {
    Single(Bytes),
    Chunked(BytesMut),
}

impl Default for Message {
    fn default() -> Self {
        Self::Single(Bytes::new())
    }
}

impl Message {
    fn as_slice(&self) -> &[u8] {
        match self {
            Self::Single(bytes) => bytes,
            Self::Chunked(bytes) => bytes,
        }
    }

    fn len(&self) -> usize {
        self.as_slice().len()
    }

    fn push(&mut self, data: Bytes) {
        match self {
            Self::Single(first) if first.is_empty() => *first = data,
            Self::Single(first) => {
                let mut buffer = BytesMut::with_capacity(first.len() + data.len());
                buffer.extend_from_slice(first);
                buffer.extend_from_slice(&data);
                *self = Self::Chunked(buffer);
            }
            Self::Chunked(buffer) => buffer.extend_from_slice(&data),
        }
    }

    fn into_bytes(self) -> Bytes {
        match self {
            Self::Single(bytes) => bytes,
            Self::Chunked(buffer) => buffer.freeze(),
        }
    }
}
