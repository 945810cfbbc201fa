//! The transaction endpoint, which compares versions and then atomically runs one of two branches.

use http::StatusCode;
use llm_config_api_types::{CompareBody, JsonObject, OpBody, TxnAnswer, TxnBody};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{CompareRequest, TxnOpRequest, TxnRequest};

use super::body::{JsonBody, TXN_BODY_BYTES_MAX};
use super::call::Call;
use super::headers::Headers;
use super::params::{Bypass, DRY_RUN, IdempotencyKey, parameters};
use super::problem::WriteErrors;
use super::{HandlerResult, render};
use crate::convert;

parameters! {
    TxnParameters: [DRY_RUN]
}

/// Run a transaction
///
/// Runs the `success` operations if all comparisons succeed, and the `failure` operations
/// otherwise. The operations are applied atomically in a single revision.
#[utoipa::path(
    post, path = "/api/v1/txn", tag = "configs", operation_id = "transact",
    params(IdempotencyKey, Bypass, TxnParameters),
    request_body = TxnBody,
    responses((status = 200, description = "The branch that ran and its results", body = TxnAnswer), WriteErrors)
)]
pub(super) async fn txn(
    call: Call<TxnParameters>,
    headers: Headers,
    body: JsonBody<TXN_BODY_BYTES_MAX>,
) -> HandlerResult {
    let input: TxnBody<'_> = body.required()?;
    let request = TxnRequest {
        compare: input.compare.into_iter().map(compare).collect(),
        success: ops("success", input.success, &body)?,
        failure: ops("failure", input.failure, &body)?,
        idempotency_key: headers.idempotency_key()?,
        dry_run: call.query.flag(DRY_RUN)?,
    };
    let result = call.service.txn(&call.context(), request).await?;
    let (revision, replayed) = (result.revision, result.replayed);
    let result = TxnAnswer::from(convert::txn_response(result));
    Ok(render::written(render::serialized(StatusCode::OK, revision, &result), replayed))
}

pub(super) fn compare(JsonObject(body): JsonObject<CompareBody>) -> CompareRequest {
    convert::compare(body.into())
}

pub(super) fn ops(
    list: &'static str,
    bodies: Vec<JsonObject<OpBody<'_>>>,
    body: &JsonBody<TXN_BODY_BYTES_MAX>,
) -> Result<Vec<TxnOpRequest>> {
    let op = |(index, JsonObject(op)): (usize, JsonObject<OpBody<'_>>)| {
        let message = op.message(|value| body.text(value)).map_err(|(field, reason)| {
            ServiceError::invalid(format!("{list}[{index}].{field}"), reason)
        })?;
        convert::txn_op(message)
    };
    bodies.into_iter().enumerate().map(op).collect()
}
