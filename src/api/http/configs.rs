//! Endpoints to get, set, delete and roll back a single entry.

use axum::response::Response;
use http::{HeaderValue, StatusCode, header};
use llm_config_api_types as api_types;
use llm_config_api_types::SetBody;
use llm_config_domain::{Details, Entry, TxnResult};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::secrets::SecretSelection;
use llm_config_service::{
    CompareRequest, Consistency, Context, DeleteRequest, GetRequest, ReadOptions, RollbackRequest,
    Service, SetAnswer, SetRequest, Target, TxnAnswer, TxnOpRequest, TxnRequest,
};
use serde::Deserialize;
use utoipa::ToSchema;

use super::HandlerResult;
use super::body::JsonBody;
use super::call::Call;
use super::headers::{Expected, Headers};
use super::params::{
    Bypass, COMMENT, ENV, EXPECTED_VERSION, EnvOnly, IdempotencyKey, IfMatch, IfMatchOrExists,
    KeyPath, RESOLVE, REVEAL, SecretHeaders, VERSION, parameters,
};
use super::path::{self, Segments};
use super::problem::{ConditionalErrors, ReadErrors};
use super::render::{entry_response, written};

/// Builds a target from the namespace and key in the request path.
pub(super) fn target(segments: &Segments, environment: String) -> Result<Target> {
    Ok(Target { namespace: segments.namespace()?, key: segments.key()?, environment })
}

parameters! {
    GetParameters: [ENV, RESOLVE, VERSION, REVEAL, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
    DeleteParameters: [ENV, EXPECTED_VERSION, COMMENT]
}

/// Get an entry
///
/// Returns 404 if the entry does not exist. Use `resolve=true` to search fallback environments,
/// `version=N` to get an earlier version, or `reveal=true` to get a secret in plaintext. Revealing
/// a secret requires the `reveal` permission and is recorded in the audit log before the value is
/// returned.
#[utoipa::path(
    get, path = "/api/v1/configs/{ns}/{key}", tag = "configs", operation_id = "getConfig",
    params(
        KeyPath,
        ("If-None-Match" = Option<String>, Header, description = "The `ETag` from a previous response. Ignored when `resolve` is set."),
        SecretHeaders,
        GetParameters,
    ),
    responses(
        (status = 200, description = "The entry. The `ETag` header contains its version", body = api_types::Entry),
        (status = 304, description = "Not modified"),
        ReadErrors,
    )
)]
pub(super) async fn get(call: Call<GetParameters>, headers: Headers) -> HandlerResult {
    let request = GetRequest {
        target: target(&call.path, call.query.text(ENV))?,
        read: call.query.read_options()?,
        resolve: call.query.flag(RESOLVE)?,
        version: call.query.number(VERSION)?,
        reveal: call.query.flag(REVEAL)?,
        secrets: SecretSelection::from_headers(&headers.0)?,
    };
    let is_resolve = request.resolve;
    let may_withhold = request.secrets.is_explicit();
    let result = call.service.get(&call.context(), request).await?;
    let plaintext = result.revealed.as_ref();
    let response = entry_response(StatusCode::OK, result.revision, &result.entry, plaintext);
    // The ETag is ambiguous when resolving, since different environments can have the same version
    // number. It also doesn't say whether a secret was withheld.
    let is_ambiguous = is_resolve || may_withhold || result.entry.may_reuse_version();
    Ok(if is_ambiguous { response } else { headers.or_not_modified(response) })
}

/// Create or update an entry
///
/// `If-Match: "N"` is equivalent to `expected_version`. Using `If-Match: *` also requires the
/// `read` permission. For at least 10 minutes, retries with the same `Idempotency-Key` return the
/// original response.
#[utoipa::path(
    method(put, post), path = "/api/v1/configs/{ns}/{key}", tag = "configs", operation_id = "setConfig",
    params(
        KeyPath,
        IdempotencyKey, Bypass,
        IfMatchOrExists,
        ("If-None-Match" = Option<String>, Header, description = "Set to `*` to require that the entry does not exist."),
    ),
    request_body = SetBody,
    responses(
        (status = 200, description = "The entry was updated", body = api_types::Entry),
        (status = 201, description = "The entry was created. The `Location` header contains its URL", body = api_types::Entry),
        ConditionalErrors,
    )
)]
pub(super) async fn set(call: Call, headers: Headers, body: JsonBody) -> HandlerResult {
    let set: SetBody<'_> = body.required()?;
    let expected = headers.expected(set.expected_version)?;
    let (namespace, key) = (call.path.namespace()?, call.path.key()?);
    let value = set.value().map_err(|(field, reason)| ServiceError::invalid(field, reason))?;
    let target = Target { namespace, key, environment: set.env.unwrap_or_default() };
    let kept = match set.keep_metadata {
        Some(true) => details(&call, target.clone()).await?,
        _ => Details::default(),
    };
    let request = SetRequest {
        target,
        value: body.text(value),
        secret: set.secret,
        details: Details {
            description: set.description.unwrap_or(kept.description),
            tags: set.tags.unwrap_or(kept.tags),
        },
        comment: set.comment.unwrap_or_default(),
        expected_version: expected.version(),
        idempotency_key: headers.idempotency_key()?,
    };
    let context = call.context();
    let result = if expected == Expected::Existing {
        replace(&call.service, &context, request).await?
    } else {
        call.service.set(&context, request).await?
    };
    let status = if result.created { StatusCode::CREATED } else { StatusCode::OK };
    let mut response = write_response(status, &result.entry, result.replayed);
    if result.created {
        let address = &result.entry.address;
        let location = path::entry_url(
            address.namespace.as_str(),
            address.key.as_str(),
            address.environment.as_str(),
        );
        if let Ok(location) = HeaderValue::from_str(&location) {
            response.headers_mut().insert(header::LOCATION, location);
        }
    }
    Ok(response)
}

/// Returns an entry's description and tags. The write isn't conditional on this read, so that a retry
/// with the same idempotency key is the same request.
async fn details(call: &Call, target: Target) -> Result<Details> {
    let read = ReadOptions { consistency: Consistency::Linearizable, ..ReadOptions::default() };
    match call.service.get(&call.context(), GetRequest { target, read, ..Default::default() }).await
    {
        Err(ServiceError::NotFound { .. }) => Ok(Details::default()),
        result => Ok(result?.entry.details.clone()),
    }
}

/// Updates an entry only if it exists, at any version. Implemented as a transaction that writes
/// when the `version == 0` comparison fails.
async fn replace(
    service: &Service,
    context: &Context,
    mut request: SetRequest,
) -> Result<SetAnswer> {
    let idempotency_key = request.idempotency_key.take();
    let txn = TxnRequest {
        compare: vec![CompareRequest { target: request.target.clone(), version: 0 }],
        success: Vec::new(),
        failure: vec![TxnOpRequest::Set(request)],
        idempotency_key,
        dry_run: false,
    };
    let TxnAnswer { results, revision, replayed, .. } = service.txn(context, txn).await?;
    match results.into_iter().next() {
        Some(TxnResult::Set(entry)) => Ok(SetAnswer { entry, created: false, revision, replayed }),
        _ => Err(ServiceError::conflict(0)),
    }
}

/// Delete an entry
///
/// Deleting an entry creates a new version and preserves its history. Returns 404 if the entry does
/// not exist.
#[utoipa::path(
    delete, path = "/api/v1/configs/{ns}/{key}", tag = "configs", operation_id = "deleteConfig",
    params(KeyPath, IdempotencyKey, Bypass, IfMatchOrExists, DeleteParameters),
    responses((status = 204, description = "The entry was deleted"), ConditionalErrors)
)]
pub(super) async fn delete(call: Call<DeleteParameters>, headers: Headers) -> HandlerResult {
    let request = DeleteRequest {
        target: target(&call.path, call.query.text(ENV))?,
        // No extra check is needed for `Existing`, since deleting a missing entry already fails.
        expected_version: headers.expected(call.query.number(EXPECTED_VERSION)?)?.version(),
        comment: call.query.text(COMMENT),
        idempotency_key: headers.idempotency_key()?,
    };
    let result = call.service.delete(&call.context(), request).await?;
    Ok(written(StatusCode::NO_CONTENT, result.replayed))
}

#[derive(Deserialize, ToSchema, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RollbackBody {
    /// The reason for this change.
    comment: Option<String>,
    /// If set, the request fails with 409 unless the entry is at this version.
    expected_version: Option<u64>,
}

/// Roll back an entry
///
/// Restores the value of an earlier version by writing it as a new version. History is preserved.
/// Also aborts the rollouts that would hide the value, which requires the `rollback` or `abort`
/// permission in their environments.
#[utoipa::path(
    post, path = "/api/v1/configs/{ns}/{key}/rollback/{version}", tag = "configs", operation_id = "rollbackConfig",
    params(
        KeyPath,
        ("version" = u64, Path, description = "The version to restore."),
        IdempotencyKey, Bypass,
        IfMatch,
        EnvOnly,
    ),
    request_body = Option<RollbackBody>,
    responses((status = 200, description = "The new version", body = api_types::Entry), ConditionalErrors)
)]
pub(super) async fn rollback(
    call: Call<EnvOnly>,
    headers: Headers,
    body: JsonBody,
) -> HandlerResult {
    let fields: RollbackBody = body.optional()?;
    let request = RollbackRequest {
        target: target(&call.path, call.query.text(ENV))?,
        version: call.path.version()?,
        expected_version: headers.expected_version(fields.expected_version)?,
        comment: fields.comment.unwrap_or_default(),
        idempotency_key: headers.idempotency_key()?,
    };
    let result = call.service.rollback(&call.context(), request).await?;
    Ok(write_response(StatusCode::OK, &result.entry, result.replayed))
}

fn write_response(status: StatusCode, entry: &Entry, replayed: bool) -> Response {
    written(entry_response(status, entry.revision, entry, None), replayed)
}
