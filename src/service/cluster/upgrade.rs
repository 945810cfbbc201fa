//! Finalizes an upgrade, on request or when the replica's timer expires.

use std::time::Duration;

use llm_config_domain::{Action, AuditKind, COMMAND_FORMAT, Need, Operation};
use llm_config_proto::v1;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::error::{Result, ServiceError};
use crate::util::ticks::next_round;
use crate::{Context, Service};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest backoff after a failed automatic attempt. Each attempt can write a whole backup.
const LONGEST_BACKOFF: Duration = Duration::from_secs(3_600);

/// The finalization in progress, which returns its backup's name. A backup can outlast a request, so
/// a repeated request waits for the same task.
pub(crate) type Finalization = Mutex<Option<JoinHandle<Result<Option<String>>>>>;

impl Service {
    /// Returns the state of the upgrade. Any authenticated caller is allowed to see it.
    pub fn upgrade_status(&self) -> v1::Upgrade {
        let (replica, status) = (self.replica(), self.replica().upgrade_status());
        let is_idle = self
            .inner
            .finalization
            .try_lock()
            .is_ok_and(|task| task.as_ref().is_none_or(JoinHandle::is_finished));
        let state = match (status.is_finalized(), is_idle) {
            (true, _) => "finalized",
            (false, false) => "finalizing",
            (false, true) => "pending",
        };
        v1::Upgrade {
            state: state.into(),
            active_format: status.active_format.into(),
            supported_format: COMMAND_FORMAT.into(),
            blockers: status.blockers,
            finalize_in_seconds: status.finalize_in.map(|time| time.as_secs()),
            backup: None,
            node_id: replica.node_id(),
            revision: replica.applied_revision(),
        }
    }

    /// Finalizes the upgrade. At the deadline, returns the current state and continues in the background.
    pub async fn finalize_upgrade(
        &self,
        context: &Context,
        skip_backup: bool,
    ) -> Result<v1::Upgrade> {
        let work = async {
            self.authorize(context, &[Need::Everywhere(Action::Cluster)]).await?;
            self.catch_up(context.deadline).await?;
            let finalizing = self.join_finalization(context, skip_backup);
            let backup = tokio::time::timeout_at(context.deadline.into(), finalizing)
                .await
                .unwrap_or(Ok(None))?;
            Ok(v1::Upgrade { backup, ..self.upgrade_status() })
        };
        self.counted(context, "cluster", work).await
    }

    /// Finalizes the upgrade when it is due, if this node is the leader.
    pub async fn run_auto_finalization(self, closing: CancellationToken) {
        let mut interval = POLL_INTERVAL;
        while next_round(interval, &closing).await {
            let (replica, status) = (self.replica(), self.replica().upgrade_status());
            if status.is_finalized() {
                return;
            }
            if status.finalize_in == Some(Duration::ZERO)
                && replica.leader_id() == Some(replica.node_id())
            {
                // The task logs its own failure.
                closing.run_until_cancelled(self.join_finalization(&self.as_system(), false)).await;
                interval = (interval * 2).min(LONGEST_BACKOFF);
            }
        }
    }

    async fn join_finalization(
        &self,
        context: &Context,
        skip_backup: bool,
    ) -> Result<Option<String>> {
        let mut current = self.inner.finalization.lock().await;
        current.take_if(|task| task.is_finished());
        let task = current.get_or_insert_with(|| {
            let (service, context) = (self.clone(), context.clone());
            tokio::spawn(async move {
                let result = service.finalize(context, skip_backup).await;
                result.inspect_err(
                    |error| tracing::warn!(reason = %error, "failed to finalize the upgrade"),
                )
            })
        });
        task.await
            .map_err(|error| ServiceError::internal(format!("finalization failed: {error}")))?
    }

    async fn finalize(&self, context: Context, skip_backup: bool) -> Result<Option<String>> {
        self.catch_up(self.deadline(None)).await?;
        if self.replica().upgrade_status().is_finalized() {
            return Ok(None);
        }
        self.check_members_upgraded().await?;
        let mut backup = None;
        if !skip_backup {
            let name = backup.insert(self.backups().keep().await.map_err(backup_error)?.name);
            let detail =
                format!("before finalization, on node {}: {name}", self.replica().node_id());
            self.record_audit_event(&context, AuditKind::AdminBackup, detail).await;
            // A node could have been downgraded during the backup.
            self.check_members_upgraded().await?;
        }
        let context = Context { deadline: self.deadline(None), ..context };
        self.administer(
            &context,
            Operation::Upgrade(COMMAND_FORMAT),
            AuditKind::ClusterFinalize,
            "",
        )
        .await?;
        tracing::info!(format = COMMAND_FORMAT, backup, "finalized the upgrade");
        Ok(backup)
    }

    async fn check_members_upgraded(&self) -> Result<()> {
        let blockers = self.replica().upgrade_blockers().await;
        if blockers.is_empty() {
            return Ok(());
        }
        let reason = format!(
            "cannot finalize the upgrade: {}; run this release on every member, or remove the members that are gone",
            blockers.join(", ")
        );
        Err(ServiceError::UpgradePending { reason })
    }
}

fn backup_error(error: ServiceError) -> ServiceError {
    match error {
        // Another backup is running, so the client should retry.
        ServiceError::Overloaded { .. } => error,
        _ => ServiceError::UpgradePending {
            reason: format!(
                "cannot finalize the upgrade, because the backup failed: {error}; fix that, or create a backup elsewhere and run `llm-config cluster finalize --skip-backup`"
            ),
        },
    }
}
