//! Audit log endpoints.

use http::StatusCode;
use llm_config_api_types::{AuditRecordView, AuditVerdictView, RetentionView};
use llm_config_domain::AuditRetention;
use llm_config_service::AuditRequest;
use llm_config_service::error::{Result, ServiceError};
use serde::Serialize;
use utoipa::ToSchema;

use super::body::JsonBody;
use super::call::Call;
use super::params::{
    ACTOR, AUDIT_KEY, AUDIT_NAMESPACE, AUDIT_TYPE, ORDER, Param, Query, SINCE, UNTIL, parameters,
    parse_time,
};
use super::problem::{ReadErrors, WriteErrors};
use super::{HandlerResult, render};
use crate::convert::security as convert;

parameters! {
    AuditParameters: [
        AUDIT_TYPE, ACTOR, AUDIT_NAMESPACE, AUDIT_KEY, SINCE, UNTIL, ORDER, LIMIT, CURSOR,
        CONSISTENCY, MIN_REVISION, MAX_STALENESS,
    ]
}

/// A page of audit records.
#[derive(Serialize, ToSchema)]
pub(super) struct AuditList {
    /// The matching records. A page can be empty even if more pages follow, when none of the
    /// scanned records match the filter.
    items: Vec<AuditRecordView>,
    /// The cursor for the next page, or null on the last page.
    next_cursor: Option<String>,
    /// The revision at which the page was read.
    revision: u64,
    /// Present if the requested period starts before the oldest record, whose time this is. The
    /// earlier records were deleted, so the result may be incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    truncated_at: Option<String>,
}

/// List audit records
///
/// The audit log records every write, denied request, revealed secret and administrative action.
#[utoipa::path(
    get, path = "/api/v1/audit", tag = "audit", operation_id = "audit",
    params(AuditParameters),
    responses((status = 200, description = "A page of audit records", body = AuditList), ReadErrors)
)]
pub(super) async fn audit(call: Call<AuditParameters>) -> HandlerResult {
    let oldest_first = match call.query.get(ORDER) {
        None | Some("newest") => false,
        Some("oldest") => true,
        Some(_) => return Err(ServiceError::invalid("order", "must be newest or oldest").into()),
    };
    let text = |param| call.query.get(param).filter(|text| !text.is_empty()).map(str::to_owned);
    let request = AuditRequest {
        kind: text(AUDIT_TYPE),
        actor: text(ACTOR),
        namespace: text(AUDIT_NAMESPACE),
        key: text(AUDIT_KEY),
        from_ms: time(&call.query, SINCE)?,
        to_ms: time(&call.query, UNTIL)?,
        oldest_first,
        page: call.query.page()?,
    };
    let (result, truncated_at_ms) = call.service.audit_page(&call.context(), request).await?;
    let format = |time_ms| llm_config_api_types::time(Some(crate::convert::timestamp(time_ms)));
    let list = AuditList {
        items: result.items.into_iter().map(|record| convert::record(record).into()).collect(),
        next_cursor: result.next_cursor,
        revision: result.revision,
        truncated_at: truncated_at_ms.map(format),
    };
    Ok(render::serialized(StatusCode::OK, result.revision, &list))
}

fn time(query: &Query<AuditParameters>, param: Param) -> Result<Option<u64>> {
    let text = query.get(param).filter(|text| !text.is_empty());
    text.map(|text| parse_time(param.name, text)).transpose()
}

/// Verify the audit log
///
/// Verifies the hash chain on this node from the oldest record to the newest. Detects modified,
/// deleted and reordered records.
#[utoipa::path(
    get, path = "/api/v1/audit/verify", tag = "audit", operation_id = "verifyAudit",
    responses(
        (status = 200, description = "The chain is intact", body = AuditVerdictView),
        (status = 409, description = "The chain is broken; `broken` identifies the first invalid record", body = AuditVerdictView),
        ReadErrors
    )
)]
pub(super) async fn verify(call: Call) -> HandlerResult {
    let verdict = call.service.verify_audit(&call.context()).await?;
    let message = convert::verdict(call.service.replica().node_id(), &verdict);
    let view = AuditVerdictView::from(message);
    let status = if view.whole { StatusCode::OK } else { StatusCode::CONFLICT };
    Ok(render::serialized(status, verdict.revision, &view))
}

/// Get audit log retention
#[utoipa::path(
    get, path = "/api/v1/audit/retention", tag = "audit", operation_id = "auditRetention",
    responses((status = 200, description = "The retention limits", body = RetentionView), ReadErrors)
)]
pub(super) async fn retention(call: Call) -> HandlerResult {
    let retention = call.service.audit_retention(&call.context()).await?;
    Ok(call.respond(StatusCode::OK, &RetentionView::from(convert::retention(retention))))
}

/// Update audit log retention
#[utoipa::path(
    put, path = "/api/v1/audit/retention", tag = "audit", operation_id = "setAuditRetention",
    request_body = RetentionView,
    responses((status = 200, description = "The updated retention limits", body = RetentionView), WriteErrors)
)]
pub(super) async fn set_retention(call: Call, body: JsonBody) -> HandlerResult {
    let RetentionView { max_age_ms, max_bytes } = body.required()?;
    let context = call.context();
    let retention = AuditRetention { max_age_ms, max_bytes };
    let retention = call.service.set_audit_retention(&context, retention).await?;
    Ok(call.respond(StatusCode::OK, &RetentionView::from(convert::retention(retention))))
}
