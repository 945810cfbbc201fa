//! Records a restore in the audit log. The hash chain stays intact across a restore, so nothing else
//! shows that the records after the backup are missing.

use std::time::Duration;

use llm_config_domain::audit::{self, AuditQuery};
use llm_config_domain::{AuditKind, Command, Operation};
use llm_config_replica::RestoreReceipt;
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

use crate::Service;
use crate::error::{Result, ServiceError};
use crate::util::ticks::next_round;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

impl Service {
    /// Appends one audit record if this node's data directory was created from a backup. Retries
    /// until the record exists, even across restarts.
    pub async fn audit_restore(self, closing: CancellationToken) {
        let mut delay = Duration::ZERO;
        while next_round(delay, &closing).await {
            match closing.run_until_cancelled(self.try_audit_restore()).await {
                Some(Err(error)) => {
                    tracing::warn!(reason = %error, "failed to audit the restore; retrying");
                }
                Some(Ok(())) | None => return,
            }
            delay = RETRY_INTERVAL;
        }
    }

    async fn try_audit_restore(&self) -> Result<()> {
        let data_dir = self.replica().data_dir();
        let file_error = |error| ServiceError::internal(format!("restored-from: {error}"));
        let receipt = block_in_place(|| RestoreReceipt::load(data_dir)).map_err(file_error)?;
        let Some(receipt) = receipt else { return Ok(()) };
        while !self.replica().ready() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let RestoreReceipt { previous_cluster_id, revision, last_audit_record, .. } = &receipt;
        let detail = format!(
            "restored from cluster {previous_cluster_id} at revision {revision}; the backup ends \
             with audit record {last_audit_record}"
        );
        let kind = AuditKind::ClusterRestore;
        if !self.has_audit_record(&detail, *last_audit_record).await? {
            let context = self.as_system();
            let event = self.event(&context.caller, kind, Vec::new(), detail.clone());
            // Every initial member has a receipt. The shared request ID lets only one of them
            // succeed, so the audit log decides the outcome, not the response.
            let command = Command::new(&*context.caller.name, Operation::Record(vec![event]))
                .with_request_id(format!("restore-{previous_cluster_id}"));
            if self.submit(&context, command.into()).await?.is_ok() {
                self.metrics.audit_event(kind.as_str());
            } else if !self.has_audit_record(&detail, *last_audit_record).await? {
                return Err(ServiceError::internal("the audit record was rejected"));
            }
        }
        block_in_place(|| RestoreReceipt::clear(data_dir)).map_err(file_error)
    }

    async fn has_audit_record(&self, detail: &str, after: u64) -> Result<bool> {
        self.catch_up(self.deadline(None)).await?;
        // The record is among the first ones after the restore, so one page is enough.
        let query = AuditQuery {
            kind: Some(AuditKind::ClusterRestore),
            after: Some(after),
            oldest_first: true,
            limit: 100,
            ..AuditQuery::default()
        };
        let records = block_in_place(|| audit::records(&self.replica().view(), &query))?;
        Ok(records.page.items.iter().any(|record| record.event.detail == detail))
    }
}
