//! Schema endpoints.

use axum::response::Response;
use http::StatusCode;
use llm_config_api_types::{Schema, present};
use llm_config_service::error::ServiceError;
use llm_config_service::{
    DeleteSchemaRequest, GetSchemaRequest, ListSchemasRequest, PutSchemaRequest,
};
use llm_config_values::json::RawValue;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::body::{JsonBody, check_matches_url};
use super::call::Call;
use super::headers::Headers;
use super::params::{
    COMMENT, EXPECTED_VERSION, IdempotencyKey, IfMatch, KeyPath, NamespacePath, PREFIX, PrefixPage,
    parameters,
};
use super::problem::{ReadErrors, WriteErrors};
use super::{HandlerResult, render};
use crate::convert;

parameters! {
    GetParameters: [CONSISTENCY, MIN_REVISION, MAX_STALENESS]
    DeleteParameters: [EXPECTED_VERSION, COMMENT]
}

/// Get a schema
///
/// Returns 404 if the key has no schema.
#[utoipa::path(
    get, path = "/api/v1/schemas/{ns}/{key}", tag = "schemas", operation_id = "getSchema",
    params(KeyPath, GetParameters),
    responses((status = 200, description = "The schema. The `ETag` header contains its version", body = Schema), ReadErrors)
)]
pub(super) async fn get(call: Call<GetParameters>, headers: Headers) -> HandlerResult {
    let request = GetSchemaRequest {
        namespace: call.path.namespace()?,
        key: call.path.key()?,
        read: call.query.read_options()?,
    };
    let result = call.service.schema(&call.context(), request).await?;
    Ok(headers.or_not_modified(schema_response(StatusCode::OK, result.revision, result.schema)))
}

/// A request to create or replace a schema. The response to `GET` is a valid request.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "read-only fields are accepted and ignored")]
pub(super) struct PutSchemaBody<'a> {
    /// A JSON Schema (2020-12 or draft-07) of up to 64 KiB. External `$ref` targets are not supported.
    #[serde(borrow, default, deserialize_with = "present")]
    #[schema(value_type = serde_json::Value, required)]
    schema: Option<&'a RawValue>,
    /// The reason for this change.
    comment: Option<String>,
    /// If set, the request fails with 409 unless the schema is at this version. Use 0 to require
    /// that the key has no schema.
    expected_version: Option<u64>,
    /// If set, must match the URL.
    namespace: Option<String>,
    /// If set, must match the URL.
    key: Option<String>,
    /// Ignored. For compare-and-set, use `expected_version` or `If-Match`.
    #[schema(read_only)]
    version: Option<u64>,
    /// Ignored.
    #[schema(read_only)]
    created_at: Option<String>,
    /// Ignored.
    #[schema(read_only)]
    created_by: Option<String>,
    /// Ignored.
    #[schema(read_only)]
    updated_at: Option<String>,
    /// Ignored.
    #[schema(read_only)]
    updated_by: Option<String>,
}

/// Create or replace a schema
///
/// Subsequent writes to the key are validated in all environments, and invalid values are rejected
/// with 422 `SCHEMA_VIOLATION`. Existing values are not revalidated. Requires the `write`
/// permission on all environments of the namespace. An unchanged schema keeps its version and comment.
#[utoipa::path(
    put, path = "/api/v1/schemas/{ns}/{key}", tag = "schemas", operation_id = "putSchema",
    params(
        KeyPath,
        IdempotencyKey,
        IfMatch,
        ("If-None-Match" = Option<String>, Header, description = "Set to `*` to require that the key has no schema."),
    ),
    request_body = PutSchemaBody,
    responses(
        (status = 200, description = "The schema was replaced or is unchanged", body = Schema),
        (status = 201, description = "The schema was created", body = Schema),
        WriteErrors,
    )
)]
pub(super) async fn put(call: Call, headers: Headers, body: JsonBody) -> HandlerResult {
    let put: PutSchemaBody<'_> = body.required()?;
    let schema = put.schema.ok_or_else(|| ServiceError::invalid("schema", "is required"))?;
    let request = PutSchemaRequest {
        namespace: call.path.namespace()?,
        key: call.path.key()?,
        schema: body.text(schema),
        comment: put.comment.unwrap_or_default(),
        expected_version: headers.expected_version(put.expected_version)?,
        idempotency_key: headers.idempotency_key()?,
    };
    check_matches_url("namespace", put.namespace.as_deref(), &request.namespace)?;
    check_matches_url("key", put.key.as_deref(), &request.key)?;
    let result = call.service.put_schema(&call.context(), request).await?;
    let status = if result.created { StatusCode::CREATED } else { StatusCode::OK };
    Ok(render::written(schema_response(status, result.revision, result.schema), result.replayed))
}

/// Delete a schema
///
/// Returns 404 if the key has no schema.
#[utoipa::path(
    delete, path = "/api/v1/schemas/{ns}/{key}", tag = "schemas", operation_id = "deleteSchema",
    params(KeyPath, IdempotencyKey, IfMatch, DeleteParameters),
    responses((status = 204, description = "The schema was deleted"), WriteErrors)
)]
pub(super) async fn delete(call: Call<DeleteParameters>, headers: Headers) -> HandlerResult {
    let request = DeleteSchemaRequest {
        namespace: call.path.namespace()?,
        key: call.path.key()?,
        comment: call.query.text(COMMENT),
        expected_version: headers.expected_version(call.query.number(EXPECTED_VERSION)?)?,
        idempotency_key: headers.idempotency_key()?,
    };
    let result = call.service.delete_schema(&call.context(), request).await?;
    Ok(render::written(StatusCode::NO_CONTENT, result.replayed))
}

/// A page of schemas.
#[derive(Serialize, ToSchema)]
pub(super) struct SchemaPage {
    items: Vec<Schema>,
    /// The cursor for the next page, or null on the last page.
    next_cursor: Option<String>,
}

/// List schemas
///
/// Lists the schemas in a namespace, sorted by key.
#[utoipa::path(
    get, path = "/api/v1/schemas/{ns}", tag = "schemas", operation_id = "listSchemas",
    params(NamespacePath, PrefixPage),
    responses((status = 200, description = "A page of schemas", body = SchemaPage), ReadErrors)
)]
pub(super) async fn list(call: Call<PrefixPage>) -> HandlerResult {
    let request = ListSchemasRequest {
        namespace: call.path.namespace()?,
        prefix: call.query.text(PREFIX),
        page: call.query.page()?,
    };
    let result = call.service.schemas(&call.context(), request).await?;
    let items = result.items.into_iter().map(|schema| convert::schema(schema).into()).collect();
    let page = SchemaPage { items, next_cursor: result.next_cursor };
    Ok(render::serialized(StatusCode::OK, result.revision, &page))
}

fn schema_response(
    status: StatusCode,
    revision: u64,
    schema: llm_config_domain::Schema,
) -> Response {
    let schema = Schema::from(convert::schema(schema));
    render::tagged(
        render::serialized(status, revision, &schema),
        &format!("\"{}\"", schema.version),
    )
}
