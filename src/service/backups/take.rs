//! `Service` methods that authorize requests to create and list backups.

use llm_config_domain::{Action, AuditKind, Need};

use super::{BackupStream, Backups, Download, Kept};
use crate::error::Result;
use crate::request::{Consistency, ReadOptions};
use crate::{Context, Service};

pub(super) const NEED: Need = Need::Everywhere(Action::Backup);

impl Service {
    pub fn backups(&self) -> &Backups {
        &self.inner.backups
    }

    /// Starts a backup of this node's state. A linearizable backup includes every acknowledged
    /// write.
    pub async fn backup(
        &self,
        context: &Context,
        consistency: Consistency,
    ) -> Result<BackupStream> {
        self.download_backup(context, consistency, Download::Plain).await
    }

    pub async fn download_backup(
        &self,
        context: &Context,
        consistency: Consistency,
        download: Download,
    ) -> Result<BackupStream> {
        let work = async {
            let read = ReadOptions { consistency, ..ReadOptions::default() };
            self.fresh(context, &read, &[NEED]).await?;
            self.record_audit_event(context, AuditKind::AdminBackup, "streamed".into()).await;
            self.backups().stream_as(download, context.deadline).await
        };
        self.counted(context, "backup", work).await
    }

    pub async fn kept_backups(&self, context: &Context) -> Result<Vec<Kept>> {
        let work = async {
            self.authorize(context, &[NEED]).await?;
            self.backups().list().await
        };
        self.counted(context, "backups", work).await
    }

    /// Creates a backup in the data directory. Returns `None` if the backup is still running at the
    /// deadline.
    pub async fn keep_backup(&self, context: &Context) -> Result<Option<Kept>> {
        let work = async {
            self.authorize(context, &[NEED]).await?;
            let detail = format!("kept on node {}", self.replica().node_id());
            self.record_audit_event(context, AuditKind::AdminBackup, detail).await;
            match tokio::time::timeout_at(context.deadline.into(), self.backups().keep()).await {
                Ok(result) => result.map(Some),
                Err(_) => Ok(None),
            }
        };
        self.counted(context, "backup", work).await
    }
}
