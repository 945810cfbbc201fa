//! `llmconfig.v1.BackupService` and `llmconfig.v1.BackupCopyService`.

use futures::StreamExt;
use futures::stream::BoxStream;
use llm_config_domain::backups::ConfirmBackup;
use llm_config_proto::v1;
use llm_config_proto::v1::backup_copy_service_server::BackupCopyService;
use llm_config_proto::v1::backup_service_server::BackupService;
use llm_config_service::Consistency;
use llm_config_service::backups::{Download, VerifiedCopy};
use tonic::{Request, Response, Status};

use super::call::{Handlers, Reply, read};
use super::options;
use crate::convert::cluster::backup;

type Chunks = BoxStream<'static, Result<v1::CreateBackupResponse, Status>>;

#[tonic::async_trait]
impl BackupService for Handlers {
    type CreateStream = Chunks;

    async fn create(&self, request: Request<v1::CreateBackupRequest>) -> Reply<Self::CreateStream> {
        let (context, message) = self.open(request)?;
        let default = Consistency::Linearizable;
        let consistency = options::consistency("consistency", message.consistency, default);
        let consistency = self.ok(consistency)?;
        let download = if message.will_confirm { Download::Confirmed } else { Download::Plain };
        let stream = self.ok(self.0.download_backup(&context, consistency, download).await)?;
        let handlers = self.clone();
        let chunks = stream.chunks.into_stream().map(move |chunk| match chunk {
            Ok(chunk) => Ok(v1::CreateBackupResponse { chunk }),
            Err(error) => Err(handlers.to_status(error)),
        });
        Ok(read(chunks.boxed(), stream.manifest.revision))
    }

    async fn list(
        &self,
        request: Request<v1::ListBackupsRequest>,
    ) -> Reply<v1::ListBackupsResponse> {
        let (context, _) = self.open(request)?;
        let backups = self.ok(self.0.kept_backups(&context).await)?;
        Ok(Response::new(v1::ListBackupsResponse {
            node_id: self.0.replica().node_id(),
            items: backups.into_iter().map(backup).collect(),
        }))
    }

    async fn keep(&self, request: Request<v1::KeepBackupRequest>) -> Reply<v1::KeepBackupResponse> {
        let (context, _) = self.open(request)?;
        let new_backup = self.ok(self.0.keep_backup(&context).await)?;
        Ok(Response::new(v1::KeepBackupResponse {
            node_id: self.0.replica().node_id(),
            backup: new_backup.map(backup),
        }))
    }
}

#[tonic::async_trait]
impl BackupCopyService for Handlers {
    async fn get_backup_state(
        &self,
        request: Request<v1::GetBackupStateRequest>,
    ) -> Reply<v1::BackupState> {
        let (context, message) = self.open(request)?;
        self.ok(self.0.backup_state(&context, message.is_frequent).await).map(Response::new)
    }

    async fn confirm_backup(
        &self,
        request: Request<v1::ConfirmBackupRequest>,
    ) -> Reply<v1::ConfirmBackupResponse> {
        let (context, v1::ConfirmBackupRequest { state, copy, is_off_site }) =
            self.open(request)?;
        let copy = state.map(|v1::BackupState { cluster_id, changes, read_at_ms, .. }| {
            let confirmation = ConfirmBackup { changes, read_at_ms, copy, is_off_site };
            VerifiedCopy { cluster_id, confirmation }
        });
        self.ok(self.0.confirm_backup(&context, copy).await)?;
        let revision = self.0.replica().applied_revision();
        Ok(Response::new(v1::ConfirmBackupResponse { revision }))
    }
}
