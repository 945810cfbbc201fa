//! Completes large unary responses after tonic has encoded them. tonic cannot share a body between
//! calls, and its compression applies to every response and blocks the request thread.

use bytes::Bytes;
use http::{HeaderValue, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use llm_config_service::large_reads::Reservation;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;

use super::bounds::PREFIX_BYTES;
use crate::shared_body::SharedBody;

/// Marks a response whose memory is reserved separately from the request's permit.
#[derive(Clone)]
pub(super) enum LargeResponse {
    Reserved(Reservation),
    /// Encoded fields to send before the handler's message. Protobuf merges concatenated messages.
    Shared(SharedBody),
}

pub(super) fn accepts_gzip(metadata: &MetadataMap) -> bool {
    let list = metadata.get("grpc-accept-encoding").and_then(|list| list.to_str().ok());
    list.is_some_and(|list| list.split(',').any(|coding| coding.trim() == "gzip"))
}

impl LargeResponse {
    pub(super) async fn complete(self, response: Response<Body>) -> Response<Body> {
        let (mut parts, body) = response.into_parts();
        let (trailers, frame) = match body.collect().await {
            Ok(body) => (body.trailers().cloned(), body.to_bytes()),
            Err(status) => return status.into_http(),
        };
        let chunks = match self {
            Self::Reserved(reservation) => vec![reservation.attach(frame)],
            Self::Shared(body) => {
                let flag = [u8::from(body.is_gzip)];
                if body.is_gzip {
                    parts.headers.insert("grpc-encoding", HeaderValue::from_static("gzip"));
                }
                let [shared, own] = body.finish(frame.slice(PREFIX_BYTES..));
                let length = ((shared.len() + own.len()) as u32).to_be_bytes();
                vec![Bytes::from([&flag[..], &length].concat()), shared, own]
            }
        };
        let frames = chunks.into_iter().map(Frame::data).chain(trailers.map(Frame::trailers));
        let body = StreamBody::new(futures::stream::iter(frames.map(Ok::<_, Status>)));
        Response::from_parts(parts, Body::new(body))
    }
}
