//! Approval policy endpoints.

use axum::response::IntoResponse as _;
use http::StatusCode;
use llm_config_api_types::{EffectivePolicyView, PolicyList};
use llm_config_domain::Approvals;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{Enforcement, GetPolicyRequest, SetPolicyRequest, environment};
use llm_config_values::json::Any;
use serde::Deserialize;
use serde::de::IgnoredAny;
use utoipa::ToSchema;

use super::HandlerResult;
use super::body::{JsonBody, check_matches_url};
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

/// A request to create or replace an approval policy. An effective policy or an enforced policy from
/// `GET` is a valid request.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "read-only fields are accepted and ignored")]
pub(super) struct PolicyBody {
    /// The number of people who must approve. Defaults to 1.
    approvals: Option<u32>,
    /// The token or workload binding names of the automated checks that must approve.
    #[serde(default)]
    checks: Vec<String>,
    /// A comment for the audit log.
    #[serde(default)]
    comment: String,
    /// If set, must match the URL.
    namespace: Option<String>,
    /// If set, must match the URL.
    env: Option<String>,
    /// If set, must be `enforced`.
    mode: Option<String>,
    /// Only used to recognize an unchanged effective policy.
    #[schema(read_only)]
    enforced: Option<bool>,
    /// Only used to recognize an unchanged effective policy.
    #[schema(value_type = Option<Vec<serde_json::Value>>)]
    policies: Option<Vec<Any>>,
    /// Ignored.
    #[schema(read_only)]
    updated_at: Option<String>,
    /// Ignored.
    #[schema(read_only)]
    updated_by: Option<String>,
    /// Ignored.
    can_approve: Option<Vec<String>>,
    /// Ignored.
    can_bypass: Option<Vec<String>>,
    /// Ignored.
    can_approve_inherited: Option<Vec<String>>,
    /// Ignored.
    can_write: Option<Vec<String>>,
    /// Ignored.
    can_rotate_secrets: Option<Vec<String>>,
    /// Ignored.
    can_abort: Option<Vec<String>>,
    /// Ignored.
    can_change_schemas: Option<Vec<String>>,
    /// Ignored.
    #[schema(value_type = Option<Vec<serde_json::Value>>)]
    overrides: Option<Vec<IgnoredAny>>,
}

impl PolicyBody {
    /// Rejects a body that describes another policy than the URL does.
    fn check_target(&self, namespace: &str, env: &str) -> Result<()> {
        check_matches_url("namespace", self.namespace.as_deref(), namespace)?;
        if let Some(name) = &self.env {
            // Parsing resolves aliases such as `prod`.
            check_matches_url("env", Some(environment(name)?.as_str()), env)?;
        }
        if self.mode.as_deref().is_some_and(|mode| mode != "enforced") {
            let reason = "must be `enforced`, because this request enforces the policy";
            return Err(ServiceError::invalid("mode", reason));
        }
        Ok(())
    }

    /// Returns `None` unless the body is an effective policy.
    fn enforcement(&self, namespace: &str, env: &str) -> Option<Enforcement> {
        let policies = self.policies.as_ref()?;
        let is_enforced = self.enforced?;
        let is_own = |Any(policy): &Any| {
            policy["mode"] == "enforced" && policy["namespace"] == namespace && policy["env"] == env
        };
        if policies.iter().any(is_own) {
            Some(Enforcement::Own)
        } else if is_enforced {
            Some(Enforcement::Inherited)
        } else {
            Some(Enforcement::Unprotected)
        }
    }
}

/// Create or replace an approval policy
///
/// Protects an environment of a namespace and its descendants, or of all namespaces (`*`). Requires
/// the `write` and `bypass` permissions. Removing a requirement also needs `X-Config-Bypass`.
///
/// An unchanged policy has no effect, and neither has an effective policy that is still accurate.
/// Otherwise, `approvals` and `checks` become the namespace's own policy.
#[utoipa::path(
    put, path = "/api/v1/policies/{ns}", tag = "changes", operation_id = "setPolicy",
    params(NamespacePath, IdempotencyKey, Bypass, EnvOnly),
    request_body = PolicyBody,
    responses((status = 204, description = "The policy was stored or is unchanged"), WriteErrors)
)]
pub(super) async fn set(call: Call<EnvOnly>, headers: Headers, body: JsonBody) -> HandlerResult {
    let put: PolicyBody = body.required()?;
    let namespace = call.path.namespace()?;
    let env = environment(&call.query.text(ENV))?;
    put.check_target(&namespace, env.as_str())?;
    let enforcement = put.enforcement(&namespace, env.as_str());
    let request = set_request(&call, &headers, required(put.approvals, put.checks), put.comment)?;
    if let Some(enforcement) = enforcement {
        call.service.set_effective_policy(&call.context(), request, enforcement).await?;
    } else {
        call.service.set_policy(&call.context(), request).await?;
    }
    Ok(StatusCode::NO_CONTENT.into_response())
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
    let request = set_request(&call, &headers, None, String::new())?;
    call.service.set_policy(&call.context(), request).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Forget a check
///
/// Lets a name count as a person again, except under the enforced policies that list it as a check.
/// Requires the `auth` permission.
#[utoipa::path(
    delete, path = "/api/v1/auth/checks/{name}", tag = "changes", operation_id = "forgetCheck",
    params(("name" = String, Path, description = "The name that a policy has listed as a check.")),
    responses((status = 204, description = "The check was forgotten"), WriteErrors)
)]
pub(super) async fn forget_check(call: Call) -> HandlerResult {
    call.service.forget_check(&call.context(), &call.path.name("name")?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn set_request(
    call: &Call<EnvOnly>,
    headers: &Headers,
    required: Option<Approvals>,
    comment: String,
) -> Result<SetPolicyRequest> {
    Ok(SetPolicyRequest {
        namespace: call.path.namespace()?,
        environment: call.query.text(ENV),
        required,
        comment,
        idempotency_key: headers.idempotency_key()?,
    })
}
