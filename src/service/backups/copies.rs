//! Records the backups that a client or the leader has verified. See [`llm_config_domain::backups`].

use llm_config_domain::backups::{ConfirmBackup, UNVERIFIED_SUFFIX};
use llm_config_domain::{Operation, query};
use llm_config_proto::v1;

use super::take::NEED;
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

/// A backup that a client has verified at its destination.
pub struct VerifiedCopy {
    pub cluster_id: String,
    pub confirmation: ConfirmBackup,
}

impl Service {
    /// Returns the linearizable backup state. Jobs poll it, so it isn't audited.
    pub async fn backup_state(
        &self,
        context: &Context,
        is_frequent: bool,
    ) -> Result<v1::BackupState> {
        let work = async {
            self.authorize(context, &[NEED]).await?;
            if is_frequent {
                self.metrics.backup_job_ran(self.now_ms() / 1_000);
            }
            self.read_backup_state(context).await
        };
        self.counted(context, "backups", work).await
    }

    pub(super) async fn read_backup_state(&self, context: &Context) -> Result<v1::BackupState> {
        let read_at_ms = self.now_ms();
        self.catch_up(context.deadline).await?;
        let meta = query::meta(&self.replica().view())?;
        Ok(v1::BackupState {
            cluster_id: meta.cluster_id.unwrap_or_default(),
            changes: meta.backups.changes,
            read_at_ms,
            copies: meta.backups.copies,
            revision: meta.revision,
        })
    }

    /// Counts a backup as taken. Only recording a `copy` needs a leader.
    pub async fn confirm_backup(
        &self,
        context: &Context,
        copy: Option<VerifiedCopy>,
    ) -> Result<()> {
        let work = async {
            self.authorize(context, &[NEED]).await?;
            self.record_copy(context, copy).await
        };
        self.counted(context, "backups", work).await
    }

    pub(super) async fn record_copy(
        &self,
        context: &Context,
        copy: Option<VerifiedCopy>,
    ) -> Result<()> {
        let is_unverified =
            copy.as_ref().is_some_and(|copy| copy.confirmation.copy.ends_with(UNVERIFIED_SUFFIX));
        // A copy without counted changes has nothing to confirm.
        if let Some(copy) = copy.filter(|copy| copy.confirmation.changes > 0) {
            if self.replica().status().cluster_id != Some(copy.cluster_id) {
                return Err(ServiceError::invalid("state", "belongs to another cluster"));
            }
            let operation = Operation::ConfirmBackup(copy.confirmation);
            self.execute(context, operation, None, String::new()).await?;
        }
        if !is_unverified {
            self.metrics.backup_taken(self.now_ms() / 1_000);
        }
        Ok(())
    }
}
