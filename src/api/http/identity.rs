//! Endpoints for role bindings and users.

use axum::response::IntoResponse;
use http::StatusCode;
use llm_config_api_types::{BindingView, SuspensionView, UserView};
use llm_config_service::auth::bindings::CreateBindingRequest;
use llm_config_service::auth::users::BlockRequest;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::HandlerResult;
use super::body::JsonBody;
use super::call::Call;
use super::params::{CURSOR, Forceable, USER_NAME, parameters};
use super::problem::{ReadErrors, WriteErrors};
use super::security::context;
use crate::convert::security as convert;

parameters! { UserParameters: [USER_NAME, CURSOR] }

/// A list of role bindings.
#[derive(Serialize, ToSchema)]
pub(super) struct BindingList {
    items: Vec<BindingView>,
}

/// A new role binding.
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
/// Callers can only grant permissions they already have. After an issuer's first binding, its groups
/// no longer grant the roles that they are named after.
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
