//! Entry history, diff and erasure endpoints.

use http::StatusCode;
use llm_config_api_types::{Diff, Entry, Erasure};
use llm_config_service::{DiffRequest, EraseRequest, HistoryRequest};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::body::JsonBody;
use super::call::Call;
use super::configs::target;
use super::params::{ENV, ENV_FROM, ENV_TO, EnvOnly, EnvPage, FROM, KeyPath, TO, parameters};
use super::problem::{ReadErrors, WriteErrors};
use super::{HandlerResult, render};
use crate::convert;

/// A page of versions, newest first.
#[derive(Serialize, ToSchema)]
pub(super) struct VersionList {
    items: Vec<Entry>,
    /// The cursor for the next page, or null on the last page.
    next_cursor: Option<String>,
}

/// List entry versions
///
/// Returns versions newest first, including deletions (`"deleted": true`). Returns 404 if the entry
/// has never existed.
#[utoipa::path(
    get, path = "/api/v1/configs/{ns}/{key}/history", tag = "configs", operation_id = "configHistory",
    params(KeyPath, EnvPage),
    responses((status = 200, description = "A page of versions", body = VersionList), ReadErrors)
)]
pub(super) async fn history(call: Call<EnvPage>) -> HandlerResult {
    let request = HistoryRequest {
        target: target(&call.path, call.query.text(ENV))?,
        page: call.query.page()?,
    };
    let result = call.service.history(&call.context(), request).await?;
    let items = result.items.into_iter().map(|entry| convert::entry(entry).into()).collect();
    let list = VersionList { items, next_cursor: result.next_cursor };
    Ok(render::serialized(StatusCode::OK, result.revision, &list))
}

parameters! {
    DiffParameters: [ENV, FROM, TO, ENV_FROM, ENV_TO, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
}

/// Compare two versions or two environments
///
/// Returns the diff as a JSON Patch (RFC 6902). A deleted version is treated as `null`. An
/// environment's value can be inherited from an environment that the caller can read.
#[utoipa::path(
    get, path = "/api/v1/configs/{ns}/{key}/diff", tag = "configs", operation_id = "configDiff",
    params(KeyPath, DiffParameters),
    responses((status = 200, description = "Both versions and the patch", body = Diff), ReadErrors)
)]
pub(super) async fn diff(call: Call<DiffParameters>) -> HandlerResult {
    let request = DiffRequest {
        target: target(&call.path, call.query.text(ENV))?,
        from: call.query.number(FROM)?,
        to: call.query.number(TO)?,
        environment_from: call.query.text(ENV_FROM),
        environment_to: call.query.text(ENV_TO),
        read: call.query.read_options()?,
    };
    let result = call.service.diff(&call.context(), request).await?;
    let revision = result.revision;
    Ok(render::serialized(StatusCode::OK, revision, &Diff::from(convert::diff(result))))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EraseBody {
    /// The reason for the audit log.
    reason: String,
    /// If set, the request fails with 409 unless the entry is at this version.
    expected_version: Option<u64>,
    /// Only report what would be erased.
    #[serde(default)]
    dry_run: bool,
}

/// Erase an entry's old values
///
/// Erases the values of the entry's old versions, ended rollouts and closed proposals. This cannot
/// be undone. The current version keeps its value. Requires the cluster-wide `auth` permission, and
/// `delete` for the entry. Returns 409 if the entry has a rollout or a pending proposal.
#[utoipa::path(
    post, path = "/api/v1/configs/{ns}/{key}/erase", tag = "configs", operation_id = "eraseConfig",
    params(KeyPath, EnvOnly),
    request_body = EraseBody,
    responses((status = 200, description = "What was erased", body = Erasure), WriteErrors)
)]
pub(super) async fn erase(call: Call<EnvOnly>, body: JsonBody) -> HandlerResult {
    let EraseBody { reason, expected_version, dry_run } = body.required()?;
    let target = target(&call.path, call.query.text(ENV))?;
    let request = EraseRequest { target, reason, expected_version, dry_run };
    let erasure = call.service.erase(&call.context(), request).await?;
    Ok(call.respond(StatusCode::OK, &Erasure::from(erasure)))
}
