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

use std::time::{Duration, Instant};

use llm_config_domain::{Action, AuditKind, Need};
use llm_config_settings::OffSiteSettings;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use self::uploader::{Request, Uploader};
use super::Kept;
use super::take::NEED;
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

/// How long a client can pause between the requests that wait for one upload.
const POLL_GRACE: Duration = Duration::from_secs(30);

/// The result of [`Service::upload_backup`].
pub struct Upload {
    pub location: String,
    /// `None` if the upload is still running.
    pub backup: Option<Kept>,
}

/// Passes operators' requests to the uploader.
pub(super) struct Requests {
    location: String,
    sender: mpsc::Sender<Request>,
    /// An upload can outlast a request's deadline, so a repeated request waits for the same one.
    pending: Mutex<Option<Pending>>,
}

struct Pending {
    expires_at: Instant,
    has_consent: bool,
    result: oneshot::Receiver<Result<Kept>>,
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

    /// Uploads a linearizable backup from this node, and verifies the stored copy. At the deadline,
    /// the upload continues in the background.
    ///
    /// Fails if the node has no location or can't write to it. Unless `allow_other_clusters` is set,
    /// also fails if the location only has other clusters' backups.
    pub async fn upload_backup(
        &self,
        context: &Context,
        allow_other_clusters: bool,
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
            let upload = self.join_upload(context, requests, allow_other_clusters);
            let result = tokio::time::timeout_at(context.deadline.into(), upload).await;
            Ok(Upload { location: requests.location.clone(), backup: result.ok().transpose()? })
        };
        self.counted(context, "backup", work).await
    }

    async fn join_upload(
        &self,
        context: &Context,
        requests: &Requests,
        has_consent: bool,
    ) -> Result<Kept> {
        let stopped = || ServiceError::not_ready("it is shutting down");
        let mut slot = requests.pending.lock().await;
        // An abandoned upload can be arbitrarily old, so it must not satisfy a later request.
        slot.take_if(|pending| {
            pending.expires_at < Instant::now() || pending.has_consent != has_consent
        });
        let expires_at = context.deadline + POLL_GRACE;
        let pending = match &mut *slot {
            Some(pending) => pending,
            None => {
                let permit = requests.sender.reserve().await.map_err(|_| stopped())?;
                let consent = if has_consent { ", allowing other clusters' backups" } else { "" };
                let detail = format!("requested an off-site upload{consent}");
                self.record_audit_event(context, AuditKind::AdminBackup, detail).await;
                let (reply, result) = oneshot::channel();
                permit.send(Request { has_consent, reply });
                slot.insert(Pending { expires_at, has_consent, result })
            }
        };
        pending.expires_at = expires_at;
        let result = (&mut pending.result).await;
        *slot = None;
        result.map_err(|_| stopped())?
    }
}
