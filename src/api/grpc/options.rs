//! Conversions for gRPC request options and watch messages.

use std::time::Duration;

use llm_config_domain::{Change, ChangeKind};
use llm_config_proto::v1;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::watch::WatchBatch;
use llm_config_service::{
    Consistency, PageOptions, ReadOptions, ResolveRequest, WatchFrom, WatchRequest,
};
use prost_types::Timestamp;
use tonic::metadata::MetadataMap;

use crate::convert::{brief, non_empty, shared};
use crate::timeout;

/// Builds pagination options. A `limit` of 0 selects the default page size.
pub(super) fn page(
    limit: u32,
    cursor: String,
    read: Option<v1::ReadOptions>,
) -> Result<PageOptions> {
    let limit = (limit != 0).then_some(u64::from(limit));
    Ok(PageOptions { limit, cursor: non_empty(cursor), read: read_options(read)? })
}

/// Parses a consistency level, returning `default` if it is unspecified.
pub(super) fn consistency(
    field: &'static str,
    number: i32,
    default: Consistency,
) -> Result<Consistency> {
    match v1::Consistency::try_from(number) {
        Ok(v1::Consistency::Unspecified) => Ok(default),
        Ok(v1::Consistency::Cached) => Ok(Consistency::Cached),
        Ok(v1::Consistency::Linearizable) => Ok(Consistency::Linearizable),
        Err(_) => Err(ServiceError::invalid(field, format!("unknown enum value {number}"))),
    }
}

pub(super) fn read_options(read: Option<v1::ReadOptions>) -> Result<ReadOptions> {
    let Some(read) = read else { return Ok(ReadOptions::default()) };
    let consistency = consistency("read.consistency", read.consistency, Consistency::Cached)?;
    Ok(ReadOptions {
        consistency,
        min_revision: read.min_revision,
        max_staleness_ms: read.max_staleness_ms,
    })
}

pub(super) fn resolve(request: v1::ResolveRequest) -> Result<ResolveRequest> {
    let v1::ResolveRequest { namespace, environment, read, reveal } = request;
    Ok(ResolveRequest {
        namespace,
        environment,
        reveal,
        read: read_options(read)?,
        ..Default::default()
    })
}

pub(super) fn watch(request: v1::WatchRequest) -> WatchRequest {
    WatchRequest {
        namespace: non_empty(request.namespace),
        namespace_prefix: request.namespace_prefix,
        prefix: request.prefix,
        environment: non_empty(request.environment),
        from: match request.from_revision {
            0 => WatchFrom::Now,
            revision => WatchFrom::Revision(revision),
        },
    }
}

pub(super) fn watch_batch(mut batch: WatchBatch, is_brief: bool) -> v1::WatchResponse {
    let changes = std::mem::take(&mut batch.changes);
    v1::WatchResponse {
        revision: batch.revision,
        events: changes.into_iter().map(|change| event(&batch, change, is_brief)).collect(),
        // One flag has both meanings, because the 0.6 SDK reads both from it.
        report: batch.report || batch.members_changed,
    }
}

fn event(batch: &WatchBatch, change: Change, is_brief: bool) -> v1::WatchEvent {
    let kind = match change.kind {
        ChangeKind::Set => v1::watch_event::Kind::Set,
        ChangeKind::Delete => v1::watch_event::Kind::Delete,
    };
    let allows_fallback = batch.allows_fallback(&change);
    let entry = if is_brief { brief(&change.entry, None) } else { shared(change.entry) };
    v1::WatchEvent { kind: kind.into(), entry: Some(v1::Entry { allows_fallback, ..entry }) }
}

pub(super) fn milliseconds(field: &'static str, time: Timestamp) -> Result<u64> {
    let invalid = || ServiceError::invalid(field, "must not be before 1970");
    let seconds = u64::try_from(time.seconds).map_err(|_| invalid())?;
    let nanos = u64::try_from(time.nanos).map_err(|_| invalid())?;
    let ms = seconds.checked_mul(1_000).and_then(|ms| ms.checked_add(nanos / 1_000_000));
    ms.ok_or_else(invalid)
}

/// Returns the server-side timeout. It is slightly shorter than the client's, to leave time to
/// return an error.
pub(super) fn timeout(metadata: &MetadataMap) -> Option<Duration> {
    caller_timeout(metadata).map(timeout::subtract_margin)
}

/// Parses the `grpc-timeout` header. Invalid values are ignored.
fn caller_timeout(metadata: &MetadataMap) -> Option<Duration> {
    let text = metadata.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    // The protocol allows at most 8 digits, so the multiplications below cannot overflow.
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let n: u64 = digits.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(n * 3600)),
        "M" => Some(Duration::from_secs(n * 60)),
        "S" => Some(Duration::from_secs(n)),
        "m" => Some(Duration::from_millis(n)),
        "u" => Some(Duration::from_micros(n)),
        "n" => Some(Duration::from_nanos(n)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert;

    fn with_timeout(text: &str) -> MetadataMap {
        let mut metadata = MetadataMap::new();
        metadata.insert("grpc-timeout", text.parse().unwrap());
        metadata
    }

    #[test]
    fn timeout_leaves_margin() {
        let parse = |text| timeout(&with_timeout(text));
        assert_eq!(parse("10S"), Some(Duration::from_millis(9_500)));
        assert_eq!(parse("100m"), Some(Duration::from_millis(75)));
        assert_eq!(parse(""), None);
    }

    #[test]
    fn parses_grpc_timeout() {
        let parse = |text| caller_timeout(&with_timeout(text));
        assert_eq!(parse("1H"), Some(Duration::from_secs(3600)));
        assert_eq!(parse("250m"), Some(Duration::from_millis(250)));
        assert_eq!(parse("99999999u"), Some(Duration::from_micros(99_999_999)));
        for text in ["", "S", "1", "1x", "-1S", "+1S", "999999999S", "1.5S"] {
            assert_eq!(parse(text), None, "{text:?}");
        }
        assert_eq!(timeout(&MetadataMap::new()), None);
    }

    #[test]
    fn timestamp_round_trip() {
        for ms in [0, 1, 1_234_567] {
            assert_eq!(milliseconds("from", convert::timestamp(ms)).unwrap(), ms);
        }
        for (seconds, nanos) in [(-1, 0), (0, -1), (i64::MAX, 0)] {
            let error = milliseconds("from", Timestamp { seconds, nanos }).unwrap_err();
            assert!(error.to_string().starts_with("from: "), "{error}");
        }
        assert_eq!(convert::optional_time(0), None);
    }

    #[test]
    fn rejects_unknown_consistency() {
        let read = v1::ReadOptions { consistency: 9, min_revision: None, max_staleness_ms: None };
        assert!(read_options(Some(read)).unwrap_err().to_string().contains("read.consistency"));
    }
}
