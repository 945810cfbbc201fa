//! Endpoints for role bindings and users.

use std::collections::BTreeMap;

use axum::response::IntoResponse;
use http::StatusCode;
use llm_config_api_types::{BindingView, SuspensionView, UserView};
use llm_config_service::auth::bindings::{CreateBindingRequest, PutBindingRequest};
use llm_config_service::auth::users::BlockRequest;
use llm_config_service::error::{Result, ServiceError};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::HandlerResult;
use super::body::{JsonBody, check_matches_url};
use super::call::Call;
use super::params::{CURSOR, Forceable, USER_NAME, parameters, parse_time};
use super::problem::{ReadErrors, WriteErrors};
use super::security::context;
use crate::convert::security as convert;

parameters! { UserParameters: [USER_NAME, CURSOR] }

/// A list of role bindings.
#[derive(Serialize, ToSchema)]
pub(super) struct BindingList {
    items: Vec<BindingView>,
}

/// A role binding that was created or replaced.
#[derive(Serialize, ToSchema)]
pub(super) struct CreatedBinding {
    binding: BindingView,
    /// Effects that the caller might not expect.
    notes: Vec<String>,
}

/// A page of users.
#[derive(Serialize, ToSchema)]
pub(super) struct UserList {
    items: Vec<UserView>,
    /// The cursor for the next page, or null on the last page.
    next_cursor: Option<String>,
}

/// The result of blocking a user.
#[derive(Serialize, ToSchema)]
pub(super) struct BlockedUser {
    user: UserView,
    /// The names of the personal tokens that stopped working.
    disabled_tokens: Vec<String>,
    /// The other tokens and the pending proposals that the user created. The block doesn't affect them.
    notes: Vec<String>,
}

/// Create a role binding
///
/// Callers can only grant permissions they already have.
#[utoipa::path(
    post, path = "/api/v1/auth/bindings", tag = "access", operation_id = "createBinding",
    params(Forceable),
    request_body = CreateBindingRequest,
    responses((status = 201, description = "The binding was created", body = CreatedBinding), WriteErrors)
)]
pub(super) async fn create_binding(call: Call<Forceable>, body: JsonBody) -> HandlerResult {
    let (binding, notes) = call.service.create_binding(&context(&call)?, body.required()?).await?;
    let binding = convert::binding(binding).into();
    Ok(call.respond(StatusCode::CREATED, &CreatedBinding { binding, notes }))
}

/// List role bindings
#[utoipa::path(
    get, path = "/api/v1/auth/bindings", tag = "access", operation_id = "bindings",
    responses((status = 200, description = "All bindings, sorted by name", body = BindingList), ReadErrors)
)]
pub(super) async fn bindings(call: Call) -> HandlerResult {
    let bindings = call.service.bindings(&call.context()).await?;
    let items = bindings.into_iter().map(|binding| convert::binding(binding).into()).collect();
    Ok(call.respond(StatusCode::OK, &BindingList { items }))
}

/// Get a role binding
#[utoipa::path(
    get, path = "/api/v1/auth/bindings/{name}", tag = "access", operation_id = "binding",
    params(("name" = String, Path, description = "The binding name.")),
    responses((status = 200, description = "The binding", body = BindingView), ReadErrors)
)]
pub(super) async fn binding(call: Call) -> HandlerResult {
    let binding = call.service.binding(&call.context(), &call.path.name("name")?).await?;
    Ok(call.respond(StatusCode::OK, &BindingView::from(convert::binding(binding))))
}

/// A request to create or replace a role binding. Set exactly one of `user`, `group`, `workload` and
/// `kind`. The response to `GET` is a valid request.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "read-only fields are accepted and ignored")]
pub(super) struct PutBindingBody {
    /// A user's email address or `sub` claim, or the name of a user who has signed in. An existing
    /// binding for this name stays with its account.
    user: Option<String>,
    /// A value of the issuer's roles claim.
    group: Option<String>,
    /// The `sub` claim of an application or a CI job.
    workload: Option<String>,
    /// What `subject` identifies: a `user`, a `group` or a `workload`.
    kind: Option<String>,
    /// The `sub` claim or the group name. Requires `kind`.
    subject: Option<String>,
    /// The name of a user who has not signed in. Ignored if `subject` is set.
    user_name: Option<String>,
    /// Further claims that the workload must have, by name or dotted path.
    #[serde(default)]
    claims: BTreeMap<String, String>,
    /// The issuer's name or URL. Defaults to the issuer that is used for sign-in.
    #[serde(default)]
    issuer: String,
    /// The roles to grant.
    roles: Vec<String>,
    /// Restricts the roles to these namespaces and their descendants.
    #[serde(default)]
    namespaces: Vec<String>,
    /// Restricts the roles to these environments. Inherited values remain readable.
    #[serde(default)]
    environments: Vec<String>,
    /// An RFC 3339 timestamp. If omitted, the binding never expires. With a time in the past, it
    /// grants nothing.
    expires_at: Option<String>,
    /// If set, must match the URL.
    name: Option<String>,
    /// Ignored.
    #[schema(read_only)]
    created_at: Option<String>,
    /// Ignored.
    #[schema(read_only)]
    created_by: Option<String>,
}

impl PutBindingBody {
    fn into_request(self, name: String) -> Result<PutBindingRequest> {
        check_matches_url("name", self.name.as_deref(), &name)?;
        let has_grantee = self.user.is_some() || self.group.is_some() || self.workload.is_some();
        let expires_at_ms = self.expires_at.map(|text| parse_time("expires_at", &text));
        let binding = CreateBindingRequest {
            name,
            user: self.user,
            group: self.group,
            workload: self.workload,
            claims: self.claims,
            issuer: self.issuer,
            roles: self.roles,
            namespaces: self.namespaces,
            environments: self.environments,
            expires_in_seconds: None,
        };
        let mut request = PutBindingRequest::new(binding, expires_at_ms.transpose()?);
        match (self.kind.as_deref(), self.subject, self.user_name) {
            (None, None, None) => {}
            _ if has_grantee => {
                let reason = "specify either kind and subject, or one of user, group and workload";
                return Err(ServiceError::invalid("kind", reason));
            }
            (Some("user"), Some(subject), _) => {
                request.binding.user = Some(subject);
                request.is_user_subject = true;
            }
            (Some("user"), None, Some(user_name)) => request.binding.user = Some(user_name),
            (Some("group"), Some(subject), _) => request.binding.group = Some(subject),
            (Some("workload"), Some(subject), _) => request.binding.workload = Some(subject),
            (Some("user" | "group" | "workload"), None, _) => {
                return Err(ServiceError::invalid("subject", "is required"));
            }
            _ => {
                return Err(ServiceError::invalid(
                    "kind",
                    "expected one of: user, group, workload",
                ));
            }
        }
        Ok(request)
    }
}

/// Create or replace a role binding
///
/// Replaces the whole binding without interrupting access. An unchanged binding has no effect. Callers
/// can only grant permissions they already have.
#[utoipa::path(
    put, path = "/api/v1/auth/bindings/{name}", tag = "access", operation_id = "putBinding",
    params(("name" = String, Path, description = "The binding name."), Forceable),
    request_body = PutBindingBody,
    responses(
        (status = 200, description = "The binding was replaced or is unchanged", body = CreatedBinding),
        (status = 201, description = "The binding was created", body = CreatedBinding),
        WriteErrors,
    )
)]
pub(super) async fn put_binding(call: Call<Forceable>, body: JsonBody) -> HandlerResult {
    let put: PutBindingBody = body.required()?;
    let request = put.into_request(call.path.name("name")?)?;
    let response = call.service.put_binding(&context(&call)?, request).await?;
    let status = if response.created { StatusCode::CREATED } else { StatusCode::OK };
    let binding = convert::binding(response.binding).into();
    Ok(call.respond(status, &CreatedBinding { binding, notes: response.notes }))
}

/// Delete a role binding
#[utoipa::path(
    delete, path = "/api/v1/auth/bindings/{name}", tag = "access", operation_id = "deleteBinding",
    params(("name" = String, Path, description = "The binding name."), Forceable),
    responses((status = 204, description = "The binding was deleted"), WriteErrors)
)]
pub(super) async fn delete_binding(call: Call<Forceable>) -> HandlerResult {
    call.service.delete_binding(&context(&call)?, &call.path.name("name")?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// List users
#[utoipa::path(
    get, path = "/api/v1/auth/users", tag = "access", operation_id = "users",
    params(UserParameters),
    responses((status = 200, description = "The users who have signed in or have been blocked", body = UserList), ReadErrors)
)]
pub(super) async fn users(call: Call<UserParameters>) -> HandlerResult {
    let (name, cursor) = (call.query.text(USER_NAME), call.query.text(CURSOR));
    let page = call.service.users(&call.context(), name, &cursor).await?;
    let items = page.items.into_iter().map(|user| convert::user(user).into()).collect();
    Ok(call.respond(StatusCode::OK, &UserList { items, next_cursor: page.next_cursor }))
}

/// Block a user
///
/// Rejects the user's JWTs and personal tokens, and closes the user's sessions.
#[utoipa::path(
    post, path = "/api/v1/auth/users/block", tag = "access", operation_id = "blockUser",
    params(Forceable),
    request_body = BlockRequest,
    responses((status = 200, description = "The user is blocked", body = BlockedUser), WriteErrors)
)]
pub(super) async fn block_user(call: Call<Forceable>, body: JsonBody) -> HandlerResult {
    let llm_config_service::BlockedUser { user, disabled_tokens, notes } =
        call.service.block_user(&context(&call)?, body.required()?).await?;
    let user = convert::user(user).into();
    Ok(call.respond(StatusCode::OK, &BlockedUser { user, disabled_tokens, notes }))
}

/// Unblock a user
#[utoipa::path(
    post, path = "/api/v1/auth/users/unblock", tag = "access", operation_id = "unblockUser",
    request_body = BlockRequest,
    responses((status = 200, description = "The block was removed", body = UserView), WriteErrors)
)]
pub(super) async fn unblock_user(call: Call, body: JsonBody) -> HandlerResult {
    let user = call.service.unblock_user(&call.context(), body.required()?).await?;
    Ok(call.respond(StatusCode::OK, &UserView::from(convert::user(user))))
}

/// Delete a user
///
/// Forgets the user's name, groups and sessions, and revokes their personal tokens. A block stays in
/// effect for the subject.
#[utoipa::path(
    post, path = "/api/v1/auth/users/delete", tag = "access", operation_id = "deleteUser",
    params(Forceable),
    request_body = BlockRequest,
    responses((status = 200, description = "The deleted user", body = UserView), WriteErrors)
)]
pub(super) async fn delete_user(call: Call<Forceable>, body: JsonBody) -> HandlerResult {
    let user = call.service.delete_user(&context(&call)?, body.required()?).await?;
    Ok(call.respond(StatusCode::OK, &UserView::from(convert::user(user))))
}

/// Get the suspension of personal tokens
#[utoipa::path(
    get, path = "/api/v1/auth/token-suspension", tag = "access", operation_id = "tokenSuspension",
    responses((status = 200, description = "The setting and the tokens that it affects", body = SuspensionView), ReadErrors)
)]
pub(super) async fn suspension(call: Call) -> HandlerResult {
    let status = call.service.token_suspension(&call.context()).await?;
    Ok(call.respond(StatusCode::OK, &SuspensionView::from(convert::suspension(status))))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SuspensionBody {
    /// How long personal tokens work after their owner's last sign-in. 0 turns suspension off.
    after_seconds: u64,
}

/// Set the suspension of personal tokens
#[utoipa::path(
    put, path = "/api/v1/auth/token-suspension", tag = "access", operation_id = "setTokenSuspension",
    params(Forceable),
    request_body = SuspensionBody,
    responses((status = 200, description = "The setting and the tokens that it affects", body = SuspensionView), WriteErrors)
)]
pub(super) async fn set_suspension(call: Call<Forceable>, body: JsonBody) -> HandlerResult {
    let SuspensionBody { after_seconds } = body.required()?;
    let status = call.service.set_token_suspension(&context(&call)?, after_seconds).await?;
    Ok(call.respond(StatusCode::OK, &SuspensionView::from(convert::suspension(status))))
}
