//! Backup endpoints. A backup can be downloaded, saved to the node's data directory or uploaded.

use std::io;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use http::{HeaderValue, StatusCode, header};
use llm_config_api_types::{BackupView, OffSiteBackups};
use llm_config_service::Consistency;
use llm_config_service::backups::{BackupStream, stamp};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::HandlerResult;
use super::body::JsonBody;
use super::call::Call;
use super::params::{BACKUP_CONSISTENCY, parameters};
use super::problem::{ReadErrors, WriteErrors};
use super::render::ResponseRevision;
use crate::convert::cluster as convert;

parameters! {
    BackupParameters: [BACKUP_CONSISTENCY]
}

/// An empty request body. Used to reject unknown fields instead of silently ignoring them.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct NoFields {}

/// The backups in this node's data directory.
#[derive(Serialize, ToSchema)]
pub(super) struct BackupList {
    /// The backups, newest first.
    items: Vec<BackupView>,
    node_id: u64,
}

/// The result of creating a backup on the node.
#[derive(Serialize, ToSchema)]
pub(super) struct BackupMade {
    /// The new backup, or null if it is still in progress. It appears in the backup list once it
    /// completes.
    backup: Option<BackupView>,
    node_id: u64,
}

/// Download a backup
///
/// Streams a consistent, checksummed snapshot of the entire store, including all versions and
/// settings. If the backup fails or the client stops reading for 30 seconds, the connection is
/// closed early. `backup verify` and restore both reject truncated files.
#[utoipa::path(
    post, path = "/api/v1/admin/backup", tag = "cluster", operation_id = "backup",
    params(BackupParameters),
    responses(
        (status = 200, description = "The backup file", content_type = "application/octet-stream", body = Vec<u8>),
        WriteErrors
    )
)]
pub(super) async fn backup(call: Call<BackupParameters>, body: JsonBody) -> HandlerResult {
    let NoFields {} = body.optional()?;
    let consistency = call
        .query
        .get(BACKUP_CONSISTENCY)
        .map_or(Ok(Consistency::Linearizable), Consistency::parse)?;
    let stream = call.service.backup(&call.context(), consistency).await?;
    Ok(file(stream))
}

fn file(stream: BackupStream) -> Response {
    let BackupStream { manifest, chunks } = stream;
    let name = format!(
        "llm-config-{}-r{}.backup",
        stamp(manifest.created_at_ms / 1000),
        manifest.revision
    );
    // The status line has already been sent, so the only way to signal an error is to abort the
    // connection.
    let chunks = chunks.into_stream().map(|chunk| {
        chunk.map_err(|error| {
            tracing::warn!(reason = %error, "aborted backup download");
            io::Error::other(error.to_string())
        })
    });
    let mut response = Body::from_stream(chunks).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    if let Ok(disposition) = HeaderValue::from_str(&format!("attachment; filename=\"{name}\"")) {
        headers.insert(header::CONTENT_DISPOSITION, disposition);
    }
    response.extensions_mut().insert(ResponseRevision(manifest.revision));
    response
}

/// List backups on this node
#[utoipa::path(
    get, path = "/api/v1/admin/backups", tag = "cluster", operation_id = "backups",
    responses((status = 200, description = "The completed backups, newest first", body = BackupList), ReadErrors)
)]
pub(super) async fn list(call: Call) -> HandlerResult {
    let backups = call.service.kept_backups(&call.context()).await?;
    let items = backups.into_iter().map(|backup| convert::backup(backup).into()).collect();
    let view = BackupList { items, node_id: call.service.replica().node_id() };
    Ok(call.respond(StatusCode::OK, &view))
}

/// Create a backup on this node
///
/// As with scheduled backups, the oldest backups are then deleted if the retention count is
/// exceeded.
#[utoipa::path(
    post, path = "/api/v1/admin/backups", tag = "cluster", operation_id = "keep_backup",
    responses(
        (status = 201, description = "The backup was created", body = BackupMade),
        (status = 202, description = "The backup did not finish within the request timeout and continues in the background", body = BackupMade),
        WriteErrors
    )
)]
pub(super) async fn keep(call: Call, body: JsonBody) -> HandlerResult {
    let NoFields {} = body.optional()?;
    let new_backup = call.service.keep_backup(&call.context()).await?;
    let status = if new_backup.is_some() { StatusCode::CREATED } else { StatusCode::ACCEPTED };
    let node_id = call.service.replica().node_id();
    Ok(call.respond(
        status,
        &BackupMade { backup: new_backup.map(|backup| convert::backup(backup).into()), node_id },
    ))
}

/// Get the state of off-site backups
#[utoipa::path(
    get, path = "/api/v1/admin/off-site-backups", tag = "cluster", operation_id = "off_site_backups",
    responses((status = 200, description = "The state of the leader's uploads", body = OffSiteBackups), ReadErrors)
)]
pub(super) async fn off_site(call: Call) -> HandlerResult {
    let state = call.service.off_site_backups(&call.context()).await?;
    Ok(call.respond(StatusCode::OK, &OffSiteBackups::from(state)))
}

/// Options for an upload.
#[derive(Deserialize, Default, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UploadBody {
    /// Upload even if the location only has other clusters' backups. Scheduled uploads then start
    /// too. Requires the `cluster` permission.
    #[serde(default)]
    allow_other_clusters: bool,
    /// The ID in the previous response, to keep waiting for that upload. If omitted, a new upload starts.
    upload_id: Option<u32>,
}

/// The result of an upload.
#[derive(Serialize, ToSchema)]
pub(super) struct UploadResult {
    /// The verified backup, or null if the upload is still running.
    backup: Option<BackupView>,
    location: String,
    node_id: u64,
    upload_id: u32,
}

/// Upload an off-site backup now
///
/// This node uploads a backup to its `--off-site-location`, and reads it back.
#[utoipa::path(
    post, path = "/api/v1/admin/off-site-backups", tag = "cluster", operation_id = "upload_backup",
    request_body = Option<UploadBody>,
    responses(
        (status = 201, description = "The backup was uploaded and verified", body = UploadResult),
        (status = 202, description = "The upload is still running. To wait for it, repeat the request with `upload_id` within 30 seconds", body = UploadResult),
        WriteErrors
    )
)]
pub(super) async fn upload(call: Call, body: JsonBody) -> HandlerResult {
    let UploadBody { allow_other_clusters, upload_id } = body.optional()?;
    let upload =
        call.service.upload_backup(&call.context(), allow_other_clusters, upload_id).await?;
    let status = if upload.backup.is_some() { StatusCode::CREATED } else { StatusCode::ACCEPTED };
    let result = UploadResult {
        backup: upload.backup.map(|backup| convert::backup(backup).into()),
        location: upload.location,
        upload_id: upload.id,
        node_id: call.service.replica().node_id(),
    };
    Ok(call.respond(status, &result))
}
