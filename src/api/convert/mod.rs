//! Conversions between service types and protobuf messages. The gRPC API returns these messages
//! directly, and the HTTP API converts them to JSON.

use std::sync::Arc;

use bytes::Bytes;
use llm_config_domain::{Details, Entry, MASK, Review, Schema, TxnResult, Value};
use llm_config_proto::v1;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::secrets::Plaintext;
use llm_config_service::{
    CompareRequest, DeleteRequest, DiffAnswer, ResolveAnswer, SetRequest, Target, TxnAnswer,
    TxnOpRequest,
};
use prost_types::Timestamp;

pub(crate) mod change;
pub(crate) mod cluster;
pub(crate) mod plan;
pub(crate) mod policy;
pub(crate) mod rollout;
pub(crate) mod security;

pub(crate) fn target(namespace: String, key: String, environment: String) -> Target {
    Target { namespace, key, environment }
}

/// Maps an empty string to `None`, since protobuf does not distinguish empty from unset.
pub(crate) fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

pub(crate) fn compare(compare: v1::Compare) -> CompareRequest {
    CompareRequest {
        target: target(compare.namespace, compare.key, compare.environment),
        version: compare.version,
    }
}

pub(crate) fn set(message: v1::txn_op::Set) -> SetRequest {
    SetRequest {
        target: target(message.namespace, message.key, message.environment),
        value: message.value,
        secret: message.secret,
        details: Details { description: message.description, tags: message.tags },
        comment: message.comment,
        expected_version: message.expected_version,
        idempotency_key: None,
    }
}

pub(crate) fn set_request(message: v1::SetRequest) -> SetRequest {
    SetRequest {
        target: target(message.namespace, message.key, message.environment),
        value: message.value,
        secret: message.secret,
        details: Details { description: message.description, tags: message.tags },
        comment: message.comment,
        expected_version: message.expected_version,
        idempotency_key: non_empty(message.idempotency_key),
    }
}

pub(crate) fn txn_op(op: v1::TxnOp) -> Result<TxnOpRequest> {
    use v1::txn_op::Op;
    match op.op {
        Some(Op::Set(message)) => Ok(TxnOpRequest::Set(set(message))),
        Some(Op::Delete(delete)) => Ok(TxnOpRequest::Delete(DeleteRequest {
            target: target(delete.namespace, delete.key, delete.environment),
            expected_version: delete.expected_version,
            comment: delete.comment,
            idempotency_key: None,
        })),
        Some(Op::Get(get)) => {
            Ok(TxnOpRequest::Get(target(get.namespace, get.key, get.environment)))
        }
        None => Err(ServiceError::invalid("op", "is required; expected one of: set, delete, get")),
    }
}

pub(crate) fn txn_response(result: TxnAnswer) -> v1::TxnResponse {
    v1::TxnResponse {
        succeeded: result.succeeded,
        revision: result.revision,
        results: result.results.into_iter().map(txn_result).collect(),
    }
}

fn txn_result(result: TxnResult) -> v1::TxnResult {
    let (op, entry) = match result {
        TxnResult::Set(entry) => ("set", Some(entry)),
        TxnResult::Delete(entry) => ("delete", Some(entry)),
        TxnResult::Get(entry) => ("get", entry),
    };
    v1::TxnResult { op: op.to_owned(), entry: entry.map(shared) }
}

/// Converts an entry, masking the value if it is a secret.
pub(crate) fn entry(entry: Entry) -> v1::Entry {
    full_entry(entry, None)
}

/// Like [`entry`], but clones the entry only if it is shared.
pub(crate) fn shared(shared_entry: Arc<Entry>) -> v1::Entry {
    entry(Arc::unwrap_or_clone(shared_entry))
}

/// Converts an entry, omitting authors, timestamps, description, tags and comment.
pub(crate) fn brief(entry: &Entry, revealed: Option<&Plaintext>) -> v1::Entry {
    v1::Entry {
        namespace: entry.address.namespace.as_str().to_owned(),
        key: entry.address.key.as_str().to_owned(),
        environment: entry.address.environment.as_str().to_owned(),
        deleted: entry.value.is_none(),
        secret: entry.value.as_ref().is_some_and(Value::is_secret),
        value: entry.value.as_ref().map(|stored| value(stored, revealed)).unwrap_or_default(),
        version: entry.version,
        revision: entry.revision,
        rollout_id: entry.rollout_id().unwrap_or_default(),
        rollout_users: entry.rollout_users().to_vec(),
        rollout_guarded: entry.rollout_guarded(),
        erased: entry.is_erased,
        ..Default::default()
    }
}

pub(crate) fn full_entry(entry: Entry, revealed: Option<&Plaintext>) -> v1::Entry {
    let brief = brief(&entry, revealed);
    let Details { description, tags } = entry.details;
    v1::Entry {
        created_at: Some(timestamp(entry.created_at_ms)),
        created_by: entry.created_by,
        updated_at: Some(timestamp(entry.updated_at_ms)),
        updated_by: entry.updated_by,
        description,
        tags,
        comment: entry.comment,
        review: entry.review.map(|stored| review(*stored)),
        ..brief
    }
}

fn review(Review { proposal, author, approvers, bypass }: Review) -> v1::Review {
    v1::Review { proposal, proposed_by: author, approved_by: approvers, bypass }
}

/// Returns the value as JSON. Secrets are masked unless `revealed` is provided.
pub(crate) fn value(value: &Value, revealed: Option<&Plaintext>) -> Bytes {
    match (value, revealed) {
        (Value::Json(json), _) => json.bytes(),
        (Value::Sealed(_), Some(plaintext)) => Bytes::copy_from_slice(plaintext.expose()),
        (Value::Sealed(_), None) => format!("\"{MASK}\"").into(),
    }
}

pub(crate) fn schema(schema: Schema) -> v1::Schema {
    v1::Schema {
        namespace: schema.namespace.as_str().to_owned(),
        key: schema.key.as_str().to_owned(),
        schema: schema.schema.bytes(),
        version: schema.version,
        created_at: Some(timestamp(schema.created_at_ms)),
        created_by: schema.created_by,
        updated_at: Some(timestamp(schema.updated_at_ms)),
        updated_by: schema.updated_by,
        comment: schema.comment,
    }
}

pub(crate) fn diff(result: DiffAnswer) -> v1::DiffResponse {
    v1::DiffResponse {
        from: Some(entry(result.from)),
        to: Some(entry(result.to)),
        patch: result.patch.into(),
    }
}

/// Returns whether the client resolves entries itself, and fetches an overridden value when it
/// needs one.
pub(crate) fn tracks_overridden(headers: &http::HeaderMap) -> bool {
    headers.get("x-config-overridden").is_some_and(|value| value == "true")
}

/// Adds a warning about the request, which the SDKs log.
pub(crate) fn add_warning(headers: &mut http::HeaderMap, warning: Option<&str>) {
    if let Some(value) = warning.and_then(|warning| warning.parse().ok()) {
        headers.insert("x-config-warning", value);
    }
}

pub(crate) fn resolved(result: &ResolveAnswer) -> v1::ResolveResponse {
    let values = result.resolution.iter().flat_map(|resolution| resolution.values.iter());
    let values = values.map(|item| v1::ResolvedValue {
        key: item.key.as_str().to_owned(),
        value: value(&item.value, result.revealed.get(&item.key)),
        source: item.environment.as_str().to_owned(),
        secret: item.value.is_secret(),
        version: item.version,
        namespace: if result.layers.len() > 1 { item.namespace.to_string() } else { String::new() },
        rollout_id: item.rollout_id.unwrap_or_default(),
        rollout_users: item.rollout_users.clone(),
        rollout_guarded: item.rollout_guarded,
    });
    v1::ResolveResponse {
        namespace: result.layers.to_string(),
        environment: result.environment.as_str().to_owned(),
        values: values.collect(),
        revision: result.revision,
        overridden: result
            .resolution
            .as_ref()
            .and_then(|resolution| resolution.overridden.as_deref().cloned()),
    }
}

/// Converts an expiration time, where 0 means no expiration.
pub(crate) fn optional_time(ms: u64) -> Option<Timestamp> {
    (ms != 0).then(|| timestamp(ms))
}

pub fn timestamp(ms: u64) -> Timestamp {
    Timestamp {
        seconds: i64::try_from(ms / 1000).unwrap_or(i64::MAX),
        // The result is below one billion, so it fits in an i32.
        nanos: i32::try_from(ms % 1000).unwrap_or(0) * 1_000_000,
    }
}

/// Fuzzing helper that returns the parsed value, or asserts that the error is well-formed and
/// returns `None`.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn accepted<T>(parsed: Result<T>) -> Option<T> {
    let error = match parsed {
        Ok(parsed) => return Some(parsed),
        Err(error) => error,
    };
    let text = error.to_string();
    assert!(text.len() <= 2048, "error message too long: {} bytes", text.len());
    assert!(error.status().is_client_error() && text.contains(": "), "malformed error: {text}");
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_preserves_milliseconds() {
        assert_eq!(timestamp(1_234_567), Timestamp { seconds: 1234, nanos: 567_000_000 });
    }

    #[test]
    fn masks_secret_unless_revealed() {
        let secret = Value::Sealed(llm_config_domain::Sealed {
            key_version: 1,
            version: 1,
            bytes: Bytes::from_static(b"sealed"),
        });
        assert_eq!(&value(&secret, None)[..], br#""********""#);
        let plaintext = Plaintext::from("\"hunter2\"".to_owned());
        assert_eq!(&value(&secret, Some(&plaintext))[..], br#""hunter2""#);
    }
}
