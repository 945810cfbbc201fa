//! Endpoints for tokens, roles, bans and encryption keys.

use axum::response::IntoResponse;
use http::StatusCode;
use llm_config_api_types::{
    BanView, KeyStatusView, KeysView, RoleView, RotateView, TokenView, WhoAmIView,
};
use llm_config_service::error::Result;
use llm_config_service::{
    Context, CreateTokenRequest, GrantRequest, PageOptions, PutRoleRequest, Rotation,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::body::{JsonBody, check_matches_url};
use super::call::Call;
use super::headers::Headers;
use super::params::{CURSOR, FORCE, Forceable, IdempotencyKey, LIMIT, PREFIX, parameters};
use super::problem::{ReadErrors, WriteErrors};
use super::{HandlerResult, render};
use crate::convert::security as convert;

/// A list of active tokens.
#[derive(Serialize, ToSchema)]
pub(super) struct TokenList {
    items: Vec<TokenView>,
    /// The cursor for the next page. Omitted on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_cursor: Option<String>,
}

/// A list of roles.
#[derive(Serialize, ToSchema)]
pub(super) struct RoleList {
    items: Vec<RoleView>,
    /// The cursor for the next page. Omitted on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_cursor: Option<String>,
}

/// A list of active bans.
#[derive(Serialize, ToSchema)]
pub(super) struct BanList {
    items: Vec<BanView>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RotateBody {
    /// The keys to rotate. `data` creates a new data key for each namespace and re-encrypts its
    /// secrets. `master` rewraps the data keys with the first key in this node's master key file.
    target: Rotation,
    /// If set, only this namespace's keys are rotated.
    namespace: Option<String>,
}

pub(super) fn context(call: &Call<Forceable>) -> Result<Context> {
    Ok(Context { force: call.query.flag(FORCE)?, ..call.context() })
}

parameters! {
    OptionalPage: [PREFIX, LIMIT, CURSOR]
}

/// Returns `None` if the request has no parameters, which selects the whole list.
fn requested_page(call: &Call<OptionalPage>) -> Result<Option<PageOptions>> {
    let (limit, cursor) = (call.query.number(LIMIT)?, call.query.get(CURSOR).map(str::to_owned));
    let is_paged = limit.is_some() || cursor.is_some() || call.query.get(PREFIX).is_some();
    Ok(is_paged.then(|| PageOptions { limit, cursor, ..PageOptions::default() }))
}

/// Create a token
///
/// Callers can only grant permissions they already have. The token string is returned in this
/// response and cannot be retrieved again.
#[utoipa::path(
    post, path = "/api/v1/auth/tokens", tag = "access", operation_id = "createToken",
    request_body = CreateTokenRequest,
    responses((status = 201, description = "The token was created", body = TokenView), WriteErrors)
)]
pub(super) async fn create_token(call: Call, body: JsonBody) -> HandlerResult {
    let request: CreateTokenRequest = body.required()?;
    let new_token = call.service.create_token(&call.context(), request).await?;
    let token = convert::token(new_token.token).into();
    let view = TokenView { token: new_token.text, ..token };
    Ok(call.respond(StatusCode::CREATED, &view))
}

/// List tokens
///
/// Without parameters, returns all tokens. With any parameter, returns one page, sorted by name.
#[utoipa::path(
    get, path = "/api/v1/auth/tokens", tag = "access", operation_id = "tokens",
    params(OptionalPage),
    responses((status = 200, description = "The active tokens known to this node", body = TokenList), ReadErrors)
)]
pub(super) async fn tokens(call: Call<OptionalPage>) -> HandlerResult {
    let (context, prefix) = (call.context(), call.query.text(PREFIX));
    let (tokens, next_cursor) = match requested_page(&call)? {
        Some(page) => {
            let page = call.service.token_page(&context, &prefix, page).await?;
            (page.items, page.next_cursor)
        }
        None => (call.service.tokens(&context).await?, None),
    };
    let items = tokens.into_iter().map(|token| convert::token(token).into()).collect();
    Ok(call.respond(StatusCode::OK, &TokenList { items, next_cursor }))
}

/// Revoke a token
///
/// Revoking the last token that can manage tokens requires `force`.
#[utoipa::path(
    delete, path = "/api/v1/auth/tokens/{id}", tag = "access", operation_id = "revokeToken",
    params(("id" = String, Path, description = "The token ID (not the token string)."), Forceable),
    responses((status = 204, description = "The token was revoked. Each node rejects it as soon as it applies the revocation"), WriteErrors)
)]
pub(super) async fn revoke_token(call: Call<Forceable>) -> HandlerResult {
    call.service.revoke_token(&context(&call)?, &call.path.name("id")?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// List roles
///
/// Without parameters, returns all roles. With any parameter, returns one page, sorted by name.
#[utoipa::path(
    get, path = "/api/v1/auth/roles", tag = "access", operation_id = "roles",
    params(OptionalPage),
    responses((status = 200, description = "All roles, including built-in roles", body = RoleList), ReadErrors)
)]
pub(super) async fn roles(call: Call<OptionalPage>) -> HandlerResult {
    let (context, prefix) = (call.context(), call.query.text(PREFIX));
    let (roles, next_cursor) = match requested_page(&call)? {
        Some(page) => {
            let page = call.service.role_page(&context, &prefix, page).await?;
            (page.items, page.next_cursor)
        }
        None => (call.service.roles(&context).await?, None),
    };
    let items = roles.into_iter().map(|role| convert::role(role).into()).collect();
    Ok(call.respond(StatusCode::OK, &RoleList { items, next_cursor }))
}

/// Get a role
#[utoipa::path(
    get, path = "/api/v1/auth/roles/{name}", tag = "access", operation_id = "role",
    params(("name" = String, Path, description = "The role name.")),
    responses((status = 200, description = "The role", body = RoleView), ReadErrors)
)]
pub(super) async fn role(call: Call) -> HandlerResult {
    let role = call.service.role(&call.context(), &call.path.name("name")?).await?;
    Ok(call.respond(StatusCode::OK, &RoleView::from(convert::role(role))))
}

/// A request to create or replace a role. The response to `GET` is a valid request.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "read-only fields are accepted and ignored")]
pub(super) struct RoleBody {
    #[serde(default)]
    description: String,
    /// The role's grants (1 to 32).
    grants: Vec<GrantRequest>,
    /// If set, must match the URL.
    name: Option<String>,
    /// Ignored.
    #[schema(read_only)]
    built_in: Option<bool>,
}

/// Create or replace a role
///
/// Changes apply to all tokens that have the role. Callers can only grant permissions they already
/// have. An unchanged role has no effect.
#[utoipa::path(
    put, path = "/api/v1/auth/roles/{name}", tag = "access", operation_id = "putRole",
    params(("name" = String, Path, description = "The role name."), Forceable),
    request_body = RoleBody,
    responses((status = 200, description = "The role was created or replaced", body = RoleView), WriteErrors)
)]
pub(super) async fn put_role(call: Call<Forceable>, body: JsonBody) -> HandlerResult {
    let name = call.path.name("name")?;
    let put: RoleBody = body.required()?;
    check_matches_url("name", put.name.as_deref(), &name)?;
    let request = PutRoleRequest { name, description: put.description, grants: put.grants };
    let role = call.service.put_role(&context(&call)?, request).await?;
    Ok(call.respond(StatusCode::OK, &RoleView::from(convert::role(role))))
}

/// Delete a role
#[utoipa::path(
    delete, path = "/api/v1/auth/roles/{name}", tag = "access", operation_id = "deleteRole",
    params(("name" = String, Path, description = "The role name."), Forceable),
    responses((status = 204, description = "The role was deleted. Tokens that had the role lose its permissions"), WriteErrors)
)]
pub(super) async fn delete_role(call: Call<Forceable>) -> HandlerResult {
    call.service.delete_role(&context(&call)?, &call.path.name("name")?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Get the caller's identity and permissions
#[utoipa::path(
    get, path = "/api/v1/auth/whoami", tag = "access", operation_id = "whoAmI",
    responses((status = 200, description = "The caller's identity and permissions", body = WhoAmIView), ReadErrors)
)]
pub(super) async fn who_am_i(call: Call) -> HandlerResult {
    let caller = call.service.who_am_i(&call.context()).await?;
    Ok(call.respond(StatusCode::OK, &WhoAmIView::from(convert::who_am_i(caller))))
}

/// List banned addresses
#[utoipa::path(
    get, path = "/api/v1/security/bans", tag = "access", operation_id = "bans",
    responses((status = 200, description = "The active bans", body = BanList), ReadErrors)
)]
pub(super) async fn bans(call: Call) -> HandlerResult {
    let bans = call.service.bans(&call.context()).await?;
    let items = bans.into_iter().map(|ban| convert::ban(ban).into()).collect();
    Ok(call.respond(StatusCode::OK, &BanList { items }))
}

/// Lift a ban
#[utoipa::path(
    delete, path = "/api/v1/security/bans/{ip}", tag = "access", operation_id = "liftBan",
    params(("ip" = String, Path, description = "The address as it appears in the ban list, percent-encoded.")),
    responses((status = 204, description = "The ban was lifted and the strike count was reset"), WriteErrors)
)]
pub(super) async fn lift_ban(call: Call) -> HandlerResult {
    call.service.lift_ban(&call.context(), &call.path.name("ip")?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// List encryption keys
#[utoipa::path(
    get, path = "/api/v1/admin/keys", tag = "access", operation_id = "keys",
    responses((status = 200, description = "The names and states of the keys known to this node", body = KeysView), ReadErrors)
)]
pub(super) async fn keys(call: Call) -> HandlerResult {
    let ring = call.service.key_ring(&call.context()).await?;
    let revision = ring.revision;
    let view = KeysView::from(convert::key_ring(call.service.replica().node_id(), ring));
    Ok(render::serialized(StatusCode::OK, revision, &view))
}

/// Get the progress of key rotations
#[utoipa::path(
    get, path = "/api/v1/admin/keys/status", tag = "access", operation_id = "keyStatus",
    responses((status = 200, description = "The number of keys that remain to be rotated", body = KeyStatusView), ReadErrors)
)]
pub(super) async fn key_status(call: Call) -> HandlerResult {
    let status = call.service.key_status(&call.context()).await?;
    let view = KeyStatusView::from(convert::key_status(&call.service, status));
    Ok(call.respond(StatusCode::OK, &view))
}

/// Rotate encryption keys
///
/// New secrets use the new data keys immediately. The leader re-encrypts existing secrets in the
/// background and deletes old keys once they are no longer in use. For ten minutes, a repeated
/// request continues an unfinished rotation instead of starting another. With `force`, secrets whose
/// master key is lost are discarded, and nodes that don't have the new master key are ignored.
#[utoipa::path(
    post, path = "/api/v1/admin/keys/rotate", tag = "access", operation_id = "rotateKeys",
    params(Forceable, IdempotencyKey),
    request_body = RotateBody,
    responses((status = 200, description = "The rotation has started or completed", body = RotateView), WriteErrors)
)]
pub(super) async fn rotate_keys(
    call: Call<Forceable>,
    headers: Headers,
    body: JsonBody,
) -> HandlerResult {
    let RotateBody { target, namespace } = body.required()?;
    let key = headers.idempotency_key()?;
    let keys = call.service.rotate_keys_once(&context(&call)?, target, namespace, key).await?;
    Ok(call.respond(StatusCode::OK, &RotateView { keys: keys as u64 }))
}
