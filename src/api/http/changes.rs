//! Proposal endpoints. A proposal is a write that requires approval before it is applied.

use axum::response::Response;
use http::StatusCode;
use llm_config_api_types::{Change, DecideBody, ProposeBody};
use llm_config_service::{DecideRequest, Listed, ProposeRequest};
use serde::Serialize;
use utoipa::ToSchema;

use super::body::{JsonBody, TXN_BODY_BYTES_MAX};
use super::call::Call;
use super::configs::target;
use super::headers::Headers;
use super::params::{
    ChangePath, ENV, ENV_FILTER, EnvOnly, IdempotencyKey, NamespacePath, parameters,
};
use super::problem::{ReadErrors, WriteErrors};
use super::{HandlerResult, render, txn};
use crate::convert::change::change;

/// Create a proposal
///
/// Creates a pending proposal whose operations are applied once it is approved. Requires the `read`
/// and `propose` permissions.
#[utoipa::path(
    post, path = "/api/v1/changes/{ns}", tag = "changes", operation_id = "proposeChange",
    params(NamespacePath, IdempotencyKey, EnvOnly),
    request_body = ProposeBody,
    responses((status = 201, description = "The new proposal", body = Change), WriteErrors)
)]
pub(super) async fn propose(
    call: Call<EnvOnly>,
    headers: Headers,
    body: JsonBody<TXN_BODY_BYTES_MAX>,
) -> HandlerResult {
    let input: ProposeBody<'_> = body.required()?;
    let request = ProposeRequest {
        namespace: call.path.namespace()?,
        environment: call.query.text(ENV),
        comment: input.comment,
        operations: txn::ops("operations", input.operations, &body)?,
        compare: input.compare.into_iter().map(txn::compare).collect(),
        idempotency_key: headers.idempotency_key()?,
    };
    let proposal = call.service.propose_change(&call.context(), request).await?;
    Ok(proposal_response(&call, StatusCode::CREATED, proposal))
}

/// Approve or reject a proposal
///
/// The final required approval applies the proposal atomically in a single revision. Requires the
/// `read` and `approve` permissions. Authors cannot approve their own proposals, but can withdraw
/// them with the `propose` permission.
///
/// If the proposal changes a protected environment, `approve` is required in that environment,
/// even for a proposal in `base`.
#[utoipa::path(
    post, path = "/api/v1/changes/{ns}/{id}", tag = "changes", operation_id = "decideChange",
    params(ChangePath, IdempotencyKey, EnvOnly),
    request_body = DecideBody,
    responses((status = 200, description = "The updated proposal", body = Change), WriteErrors)
)]
pub(super) async fn decide(call: Call<EnvOnly>, headers: Headers, body: JsonBody) -> HandlerResult {
    let input: DecideBody = body.required()?;
    let request = DecideRequest {
        change: target(&call.path, call.query.text(ENV))?,
        decision: input.decision,
        comment: input.comment.unwrap_or_default(),
        idempotency_key: headers.idempotency_key()?,
    };
    let proposal = call.service.decide(&call.context(), request).await?;
    Ok(proposal_response(&call, StatusCode::OK, proposal))
}

parameters! {
    GetParameters: [ENV, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
    ListParameters: [ENV, INCLUDE_INHERITED, LIMIT, CURSOR, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
    ListAllParameters: [
        ENV_FILTER, INCLUDE_INHERITED, LIMIT, CURSOR, CONSISTENCY, MIN_REVISION, MAX_STALENESS,
    ]
}

/// Get a proposal
///
/// A closed proposal remains available until it is purged, like a deleted entry.
#[utoipa::path(
    get, path = "/api/v1/changes/{ns}/{id}", tag = "changes", operation_id = "getChange",
    params(ChangePath, GetParameters),
    responses((status = 200, description = "The proposal", body = Change), ReadErrors)
)]
pub(super) async fn get(call: Call<GetParameters>) -> HandlerResult {
    let (target, read) = (target(&call.path, call.query.text(ENV))?, call.query.read_options()?);
    let proposal = call.service.get_change(&call.context(), &target, &read).await?;
    Ok(proposal_response(&call, StatusCode::OK, proposal))
}

/// A page of proposals.
#[derive(Serialize, ToSchema)]
pub(super) struct ChangeList {
    items: Vec<Change>,
    /// The cursor for the next page, or null on the last page.
    next_cursor: Option<String>,
    /// The revision at which the page was read.
    revision: u64,
}

/// List pending proposals
#[utoipa::path(
    get, path = "/api/v1/changes/{ns}", tag = "changes", operation_id = "listChanges",
    params(NamespacePath, ListParameters),
    responses((status = 200, description = "A page of proposals, sorted by ID", body = ChangeList), ReadErrors)
)]
pub(super) async fn list(call: Call<ListParameters>) -> HandlerResult {
    let (namespace, page) = (call.path.namespace()?, call.query.page()?);
    let environment = call.query.text(ENV);
    let inherited = call.query.inherited()?;
    let result = call
        .service
        .changes_with(&call.context(), &namespace, environment, page, inherited)
        .await?;
    Ok(list_response(result))
}

/// List pending proposals in all namespaces
///
/// Lists the pending proposals that the caller can read.
#[utoipa::path(
    get, path = "/api/v1/changes", tag = "changes", operation_id = "listAllChanges",
    params(ListAllParameters),
    responses((status = 200, description = "A page of proposals, sorted by namespace and ID", body = ChangeList), ReadErrors)
)]
pub(super) async fn list_all(call: Call<ListAllParameters>) -> HandlerResult {
    let (environment, page) = (call.query.text(ENV_FILTER), call.query.page()?);
    let inherited = call.query.inherited()?;
    let result =
        call.service.changes_with(&call.context(), "", environment, page, inherited).await?;
    Ok(list_response(result))
}

fn list_response(result: Listed<llm_config_service::Change>) -> Response {
    let items = result.items.into_iter().map(|item| change(item).into()).collect();
    let list = ChangeList { items, next_cursor: result.next_cursor, revision: result.revision };
    render::serialized(StatusCode::OK, result.revision, &list)
}

fn proposal_response<P>(
    call: &Call<P>,
    status: StatusCode,
    proposal: llm_config_service::Change,
) -> Response {
    call.respond(status, &Change::from(change(proposal)))
}
