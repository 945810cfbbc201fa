//! Approval policy endpoints.

use axum::response::IntoResponse as _;
use http::StatusCode;
use llm_config_api_types::{EffectivePolicyView, PolicyBody, PolicyList};
use llm_config_domain::Approvals;
use llm_config_service::{GetPolicyRequest, SetPolicyRequest};

use super::HandlerResult;
use super::body::JsonBody;
use super::call::Call;
use super::headers::Headers;
use super::params::{
    Bypass, ENV, EnvOnly, IdempotencyKey, NamespacePath, OVERRIDING_KEY, parameters,
};
use super::problem::{ReadErrors, WriteErrors};
use crate::convert::non_empty;
use crate::convert::policy::{effective_policy, policies, required};

parameters! {
    GetParameters: [ENV, OVERRIDING_KEY, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
    ListParameters: [CONSISTENCY, MIN_REVISION, MAX_STALENESS]
}

/// List approval policies
///
/// Lists the policies of the namespaces that the caller can read.
#[utoipa::path(
    get, path = "/api/v1/policies", tag = "changes", operation_id = "listPolicies",
    params(ListParameters),
    responses((status = 200, description = "The policies", body = PolicyList), ReadErrors)
)]
pub(super) async fn list(call: Call<ListParameters>) -> HandlerResult {
    let found = call.service.policies(&call.context(), &call.query.read_options()?).await?;
    Ok(call.respond(StatusCode::OK, &PolicyList::from(policies(found))))
}

/// Get the effective approval policy
///
/// Combines the policies that apply to a namespace and environment.
#[utoipa::path(
    get, path = "/api/v1/policies/{ns}", tag = "changes", operation_id = "getEffectivePolicy",
    params(NamespacePath, GetParameters),
    responses((status = 200, description = "The effective policy", body = EffectivePolicyView), ReadErrors)
)]
pub(super) async fn get(call: Call<GetParameters>) -> HandlerResult {
    let request = GetPolicyRequest {
        namespace: call.path.namespace()?,
        environment: call.query.text(ENV),
        keys: Vec::from_iter(non_empty(call.query.text(OVERRIDING_KEY))),
        omit_holders: false,
        read: call.query.read_options()?,
    };
    let policy = call.service.effective_policy(&call.context(), request).await?;
    Ok(call.respond(StatusCode::OK, &EffectivePolicyView::from(effective_policy(policy))))
}

/// Create or replace an approval policy
///
/// Protects an environment of a namespace and its descendants, or of all namespaces (`*`). Requires
/// the `write` and `bypass` permissions. Removing a requirement also needs `X-Config-Bypass`.
#[utoipa::path(
    put, path = "/api/v1/policies/{ns}", tag = "changes", operation_id = "setPolicy",
    params(NamespacePath, IdempotencyKey, Bypass, EnvOnly),
    request_body = PolicyBody,
    responses((status = 204, description = "The policy is enforced"), WriteErrors)
)]
pub(super) async fn set(call: Call<EnvOnly>, headers: Headers, body: JsonBody) -> HandlerResult {
    let PolicyBody { approvals, checks, comment } = body.required()?;
    update(&call, &headers, required(approvals, checks), comment).await
}

/// Delete an approval policy
///
/// Requires the `write` and `bypass` permissions, and `X-Config-Bypass`.
#[utoipa::path(
    delete, path = "/api/v1/policies/{ns}", tag = "changes", operation_id = "deletePolicy",
    params(NamespacePath, IdempotencyKey, Bypass, EnvOnly),
    responses((status = 204, description = "The policy was deleted"), WriteErrors)
)]
pub(super) async fn delete(call: Call<EnvOnly>, headers: Headers) -> HandlerResult {
    update(&call, &headers, None, String::new()).await
}

async fn update(
    call: &Call<EnvOnly>,
    headers: &Headers,
    required: Option<Approvals>,
    comment: String,
) -> HandlerResult {
    let request = SetPolicyRequest {
        namespace: call.path.namespace()?,
        environment: call.query.text(ENV),
        required,
        comment,
        idempotency_key: headers.idempotency_key()?,
    };
    call.service.set_policy(&call.context(), request).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
