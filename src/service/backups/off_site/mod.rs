//! The backups that the leader uploads to `--off-site-location`.
//!
//! Every node runs an [`uploader`] on a separate thread, so requests never wait for the bucket. The
//! leader uploads, and followers only check that they can list the location. Nodes share their
//! results in ping responses, and [`status`] evaluates them.
//!
//! A cluster doesn't upload to a location that only has other clusters' backups, because it may be
//! a restore rehearsal, or have started empty by accident. An operator consents by requesting the
//! first upload. That backup is the only record of the consent, so a cluster that is later restored
//! with the same options doesn't inherit it.

mod status;
mod uploader;

use std::collections::HashMap;
use std::time::{Duration, Instant};

use futures::future::{FutureExt as _, Shared};
use llm_config_domain::{Action, AuditKind, Need};
use llm_config_settings::OffSiteSettings;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::uploader::{Request, Uploader};
use super::Kept;
use super::take::NEED;
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

/// How long a client can pause between the requests that wait for one upload.
const POLL_GRACE: Duration = Duration::from_secs(30);

/// The result of [`Service::upload_backup`].
pub struct Upload {
    pub id: u32,
    pub location: String,
    /// `None` if the upload is still running.
    pub backup: Option<Kept>,
}

/// Passes operators' requests to the uploader.
pub(super) struct Requests {
    location: String,
    sender: mpsc::Sender<Request>,
    /// An upload can outlast a request's deadline, so a later request can wait for the same one.
    pending: Mutex<HashMap<Ticket, Pending>>,
}

/// Identifies a requested upload.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Ticket {
    id: u32,
    has_consent: bool,
}

type SharedResult = Shared<oneshot::Receiver<Result<Kept>>>;

struct Pending {
    expires_at: Instant,
    result: SharedResult,
}

impl Requests {
    /// Forgets abandoned uploads, and keeps this one until `expires_at`.
    fn resume(&self, ticket: Ticket, expires_at: Instant) -> Option<SharedResult> {
        let mut pending = self.pending.lock();
        pending.retain(|_, upload| upload.expires_at > Instant::now());
        let upload = pending.get_mut(&ticket)?;
        upload.expires_at = expires_at;
        Some(upload.result.clone())
    }
}

impl Service {
    /// Enables uploads, and returns a task that runs them until the node shuts down.
    pub fn run_uploads(
        self,
        settings: OffSiteSettings,
        closing: CancellationToken,
    ) -> impl Future<Output = ()> {
        let (sender, receiver) = mpsc::channel(1);
        let location = settings.location.clone();
        self.backups().inner.off_site.get_or_init(|| Requests {
            location,
            sender,
            pending: Mutex::default(),
        });
        let uploader = Uploader::new(self.clone(), settings, closing);
        async move {
            let run = move || Handle::current().block_on(uploader.run(receiver));
            if let Err(error) = tokio::task::spawn_blocking(run).await {
                tracing::error!(%error, "off-site backups have stopped");
                let mut report = self.metrics.backup_report().off_site.unwrap_or_default();
                report.failure = Some("the uploader crashed; restart the node".to_owned());
                self.metrics.report_off_site(&report);
            }
        }
    }

    /// Uploads a backup from this node, and verifies the stored copy. The backup includes every write
    /// that was acknowledged before the request.
    ///
    /// At the deadline, the upload continues in the background, and a request with its `upload_id`
    /// waits for it. A node that doesn't know the ID starts an upload with it, so that a client behind a
    /// load balancer causes only one upload per node.
    ///
    /// Fails if the node has no location or can't write to it. Unless `allow_other_clusters` is set,
    /// also fails if the location only has other clusters' backups.
    pub async fn upload_backup(
        &self,
        context: &Context,
        allow_other_clusters: bool,
        upload_id: Option<u32>,
    ) -> Result<Upload> {
        let work = async {
            self.authorize(context, &[NEED]).await?;
            if allow_other_clusters {
                self.authorize(context, &[Need::Everywhere(Action::Cluster)]).await?;
            }
            let Some(requests) = self.backups().inner.off_site.get() else {
                let reason =
                    format!("node {} has no --off-site-location", self.replica().node_id());
                return Err(ServiceError::UploadFailed { reason });
            };
            // A counter would repeat the IDs of other nodes. The first field of a UUID is random.
            let id = upload_id.unwrap_or_else(|| Uuid::new_v4().as_fields().0);
            let ticket = Ticket { id, has_consent: allow_other_clusters };
            let upload = self.join_upload(context, requests, ticket);
            let result = tokio::time::timeout_at(context.deadline.into(), upload).await;
            Ok(Upload { id, location: requests.location.clone(), backup: result.ok().transpose()? })
        };
        self.counted(context, "backup", work).await
    }

    async fn join_upload(
        &self,
        context: &Context,
        requests: &Requests,
        ticket: Ticket,
    ) -> Result<Kept> {
        let stopped = || ServiceError::not_ready("it is shutting down");
        let expires_at = context.deadline + POLL_GRACE;
        let result = if let Some(result) = requests.resume(ticket, expires_at) {
            result
        } else {
            let permit = requests.sender.reserve().await.map_err(|_| stopped())?;
            let has_consent = ticket.has_consent;
            let consent = if has_consent { ", allowing other clusters' backups" } else { "" };
            let detail = format!("requested an off-site upload{consent}");
            self.record_audit_event(context, AuditKind::AdminBackup, detail).await;
            let (reply, result) = oneshot::channel();
            permit.send(Request { has_consent, reply });
            let result = result.shared();
            requests.pending.lock().insert(ticket, Pending { expires_at, result: result.clone() });
            result
        };
        let result = result.await;
        requests.pending.lock().remove(&ticket);
        result.map_err(|_| stopped())?
    }
}
