//! Cluster status and maintenance endpoints.

use http::StatusCode;
use llm_config_api_types::{Addresses, ClusterView, UpgradeView};
use llm_config_replica::{Advertise, Status};
use llm_config_service::{CacheCleared, CompactAnswer, CompactRequest, UpdateMembershipRequest};
use serde::Deserialize;
use utoipa::ToSchema;

use super::body::JsonBody;
use super::call::Call;
use super::params::{ALL_NODES, parameters};
use super::problem::{MemberErrors, ReadErrors, WriteErrors};
use super::{HandlerResult, render};
use crate::convert::cluster as convert;

/// Get cluster status
#[utoipa::path(
    get, path = "/api/v1/cluster", tag = "cluster", operation_id = "cluster",
    responses((status = 200, description = "The cluster members, leader and replication progress", body = ClusterView), ReadErrors)
)]
pub(super) async fn cluster(call: Call) -> HandlerResult {
    respond_with_status(&call, call.service.cluster(&call.context()).await?)
}

/// Set the target size or mark a read replica
///
/// The leader promotes nodes that joined automatically until the cluster has the target size.
#[utoipa::path(
    post, path = "/api/v1/cluster/membership", tag = "cluster", operation_id = "updateMembership",
    request_body = UpdateMembershipRequest,
    responses((status = 200, description = "The cluster status", body = ClusterView), MemberErrors)
)]
pub(super) async fn update_membership(call: Call, body: JsonBody) -> HandlerResult {
    let status = call.service.update_membership(&call.context(), body.required()?).await?;
    respond_with_status(&call, status)
}

fn respond_with_status(call: &Call, status: Status) -> HandlerResult {
    let (revision, has_quorum) = (status.revision, Some(status.has_quorum));
    let leader =
        status.leader.clone().map(|Advertise { http, grpc, raft }| Addresses { http, grpc, raft });
    let upgrade = Some(call.service.upgrade_status().into());
    let view = ClusterView {
        has_quorum,
        leader,
        upgrade,
        ..convert::status(&call.service, &call.context(), status).into()
    };
    Ok(render::serialized(StatusCode::OK, revision, &view))
}

#[derive(Deserialize, ToSchema, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct FinalizeBody {
    /// Don't save a backup on the responding node first.
    #[serde(default)]
    skip_backup: bool,
}

/// Finalize an upgrade
///
/// Saves a backup, then activates the newest format. Afterward, the previous release can't run.
#[utoipa::path(
    post, path = "/api/v1/cluster/finalize", tag = "cluster", operation_id = "finalizeUpgrade",
    request_body = Option<FinalizeBody>,
    responses(
        (status = 200, description = "The upgrade is finalized", body = UpgradeView),
        (status = 202, description = "The backup is still running; repeat the request", body = UpgradeView),
        WriteErrors
    )
)]
pub(super) async fn finalize(call: Call, body: JsonBody) -> HandlerResult {
    let FinalizeBody { skip_backup } = body.optional()?;
    let view =
        UpgradeView::from(call.service.finalize_upgrade(&call.context(), skip_backup).await?);
    Ok(call.respond(if view.is_finalized() { StatusCode::OK } else { StatusCode::ACCEPTED }, &view))
}

parameters! {
    ClearCacheParameters: [ALL_NODES]
}

/// Clear the cache
#[utoipa::path(
    post, path = "/api/v1/admin/cache/clear", tag = "cluster", operation_id = "clearCache",
    params(ClearCacheParameters),
    responses((status = 200, description = "The cache was cleared", body = CacheCleared), WriteErrors)
)]
pub(super) async fn clear_cache(call: Call<ClearCacheParameters>) -> HandlerResult {
    let all_nodes = call.query.flag(ALL_NODES)?;
    Ok(call.respond(StatusCode::OK, &call.service.clear_cache(&call.context(), all_nodes).await?))
}

/// Compact the change log and this node's storage
#[utoipa::path(
    post, path = "/api/v1/admin/compact", tag = "cluster", operation_id = "compact",
    request_body = Option<CompactRequest>,
    responses((status = 200, description = "Compaction has started or completed", body = CompactAnswer), WriteErrors)
)]
pub(super) async fn compact(call: Call, body: JsonBody) -> HandlerResult {
    let request: CompactRequest = body.optional()?;
    let result = call.service.compact(&call.context(), request).await?;
    Ok(render::serialized(StatusCode::OK, result.revision, &result))
}
