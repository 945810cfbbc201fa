//! The endpoint that `llm-config-manager bootstrap` calls on a node with an empty disk.
//!
//! `GET` checks that the node could bootstrap. `POST` makes it the first member of a new cluster. If
//! the request has a body, the node restores it as a backup. The node checks its own `--join` addresses
//! for an existing cluster, because the command may have been given only some of them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::StreamExt as _;
use http::{HeaderMap, StatusCode, header};
use llm_config_api::http::error_response;
use llm_config_archive::{ArchiveError, Reader};
use llm_config_domain::UpdateMembership;
use llm_config_replica::{Disk, Enrollment, Restored, StartError};
use llm_config_service::auth::access::{presents_token, read_token_file};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::secrets::MasterKeys;
use llm_config_service::settings::Settings;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Mutex;
use tokio::task::block_in_place;
use uuid::Uuid;

use super::Joiner;
use crate::node_client::NodeClient;
use crate::survey::Survey;

pub(crate) const BOOTSTRAP_ROUTE: &str = "/internal/v1/bootstrap";
/// A web page can't send this content type to another origin without the server's consent.
pub(crate) const BOOTSTRAP_CONTENT_TYPE: &str = "application/octet-stream";
/// Where an upload is stored. A restore ignores this directory, and a node deletes files with this
/// prefix at startup.
const UPLOAD: [&str; 2] = ["backups", llm_config_service::backups::UPLOAD_FILE];

struct Bootstrapper {
    settings: Settings,
    raft: String,
    client: NodeClient,
    disk_lock: Arc<Mutex<()>>,
}

#[derive(Deserialize)]
struct Plan {
    voters_min: Option<usize>,
    /// The target size.
    voters: Option<u32>,
    restore: bool,
}

/// The response to a restore.
#[derive(Serialize, Deserialize)]
pub(crate) struct RestoredBackup {
    pub(crate) revision: u64,
    /// The old cluster's target size, unless the new cluster has its own.
    pub(crate) dropped_target: Option<u32>,
    /// The keys that the backup's secrets need, and that the node doesn't have.
    pub(crate) missing_master_keys: Vec<String>,
}

#[derive(Deserialize)]
struct Check {
    /// Whether the bootstrap would restore a backup. If unset, only the disk is checked.
    restore: Option<bool>,
}

pub(super) fn router(settings: &Settings, joiner: &Joiner, disk_lock: Arc<Mutex<()>>) -> Router {
    let (raft, client) = (joiner.advertise.raft.clone(), joiner.client.clone());
    let state = Bootstrapper { settings: settings.clone(), raft, client, disk_lock };
    Router::new().route(BOOTSTRAP_ROUTE, get(check).post(bootstrap)).with_state(Arc::new(state))
}

async fn check(
    State(node): State<Arc<Bootstrapper>>,
    Query(check): Query<Check>,
    headers: HeaderMap,
) -> Response {
    let result = node.authenticate(&headers).and_then(|()| node.check_empty());
    match (result, check.restore) {
        // Until the backup is uploaded, any cluster could be its source.
        (Ok(()), Some(restore)) => respond(node.check_no_cluster(|_| restore).await),
        (result, _) => respond(result),
    }
}

async fn bootstrap(
    State(node): State<Arc<Bootstrapper>>,
    Query(plan): Query<Plan>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    match node.bootstrap(plan, &headers, body).await {
        Ok(Some(backup)) => Json(backup).into_response(),
        result => respond(result.map(drop)),
    }
}

fn respond(result: Result<()>) -> Response {
    match result {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(error) => error_response(&error, BOOTSTRAP_ROUTE),
    }
}

impl Bootstrapper {
    fn authenticate(&self, headers: &HeaderMap) -> Result<()> {
        if !self.settings.auth {
            return Ok(());
        }
        let file = self.settings.security.bootstrap_token_file.as_deref();
        let token = file.and_then(|file| block_in_place(|| read_token_file(file)).ok());
        if token.is_some_and(|token| presents_token(headers, &token)) {
            return Ok(());
        }
        let reason = "pass the same --bootstrap-token-file to the nodes and to this command".into();
        Err(ServiceError::Unauthenticated { reason })
    }

    fn check_empty(&self) -> Result<()> {
        let reason = match block_in_place(|| Disk::inspect(&self.settings.data_dir)) {
            Ok(Disk::Empty) => return Ok(()),
            Ok(Disk::Member { .. }) => "the node already belongs to a cluster".to_owned(),
            Ok(Disk::Removed { .. }) => "the node has the data of a removed member".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(ServiceError::MembershipConflict { reason })
    }

    fn missing_master_keys(&self, mut required: Vec<String>) -> Vec<String> {
        let file = self.settings.security.master_key_file.as_deref();
        let keys = file.and_then(|file| block_in_place(|| MasterKeys::load(file)).ok());
        let present: Vec<_> =
            keys.iter().flat_map(MasterKeys::ids).map(|id| id.to_string()).collect();
        required.retain(|id| !present.contains(id));
        required
    }

    async fn check_no_cluster(&self, is_predecessor: impl Fn(&str) -> bool) -> Result<()> {
        let mut survey = Survey::run(&self.client, &self.settings.join).await;
        if survey.reports.iter().any(|report| report.has_leader && is_predecessor(&report.id)) {
            // A node that has just lost its quorum reports a leader until the lease expires.
            tokio::time::sleep(self.settings.election_timeout * 2).await;
            survey = Survey::run(&self.client, &self.settings.join).await;
        }
        let result = survey.check_bootstrap(is_predecessor);
        result.map_err(|reason| ServiceError::MembershipConflict { reason })
    }

    async fn bootstrap(
        &self,
        plan: Plan,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Option<RestoredBackup>> {
        self.authenticate(headers)?;
        if headers.get(header::CONTENT_TYPE).is_none_or(|value| value != BOOTSTRAP_CONTENT_TYPE) {
            let reason = format!("expected {BOOTSTRAP_CONTENT_TYPE}");
            return Err(ServiceError::invalid("content-type", reason));
        }
        if plan.voters.is_some() {
            UpdateMembership { target_voters: plan.voters, ..Default::default() }.validate()?;
        }
        let _guard = self.disk_lock.lock().await;
        self.check_empty()?;
        let (root, node_id) = (&self.settings.data_dir, self.settings.node_id.max(1));
        let enrollment = Enrollment {
            node_id,
            incarnation: Uuid::new_v4().simple().to_string(),
            initial_cluster: [(node_id, self.raft.clone())].into(),
            voters_min: plan.voters_min.unwrap_or(2),
            target_voters: plan.voters,
        };
        // Block instead of spawning, so that a disconnect can't release the lock halfway.
        let result = if plan.restore {
            let upload = Upload(root.join(PathBuf::from_iter(UPLOAD)));
            receive(body, &upload.0).await.map_err(|error| {
                ServiceError::invalid("backup", format!("failed to store the upload: {error}"))
            })?;
            let source = block_in_place(|| upload.cluster_id())
                .map_err(|error| ServiceError::invalid("backup", error.to_string()))?;
            self.check_no_cluster(|id| id == source).await?;
            block_in_place(|| enrollment.restore(root, &upload.0)).map(
                |Restored { revision, dropped_target, source, .. }| {
                    let dropped_target = if plan.voters.is_some() { None } else { dropped_target };
                    let missing_master_keys = self.missing_master_keys(source.manifest.master_keys);
                    Some(RestoredBackup { revision, dropped_target, missing_master_keys })
                },
            )
        } else {
            self.check_no_cluster(|_| false).await?;
            block_in_place(|| enrollment.write(root)).map(|()| None)
        };
        match result {
            Ok(backup) => {
                tracing::info!(node_id, from_backup = plan.restore, "bootstrapping a new cluster");
                Ok(backup)
            }
            Err(StartError::Runtime(reason)) => Err(ServiceError::internal(reason)),
            Err(error) => Err(ServiceError::invalid("backup", error.to_string())),
        }
    }
}

/// A temporary file that is deleted on drop.
struct Upload(PathBuf);

impl Upload {
    fn cluster_id(&self) -> std::result::Result<String, ArchiveError> {
        let file = std::fs::File::open(&self.0).map_err(ArchiveError::Io)?;
        Ok(Reader::open(std::io::BufReader::new(file))?.0.cluster_id)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        drop(std::fs::remove_file(&self.0));
    }
}

async fn receive(body: Body, path: &Path) -> std::io::Result<()> {
    tokio::fs::create_dir_all(path.parent().unwrap_or(path)).await?;
    let mut options = tokio::fs::OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(path).await?;
    let mut chunks = body.into_data_stream();
    // A client that stalls must not keep the node from joining a cluster.
    while let Some(chunk) = tokio::time::timeout(super::STEP_TIMEOUT * 4, chunks.next()).await? {
        file.write_all(&chunk.map_err(std::io::Error::other)?).await?;
    }
    file.flush().await
}
