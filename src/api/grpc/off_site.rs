//! `llmconfig.v1.OffSiteBackupService`.

use llm_config_proto::v1;
use llm_config_proto::v1::off_site_backup_service_server::OffSiteBackupService;
use tonic::{Request, Response};

use super::call::{Handlers, Reply};
use crate::convert::cluster as convert;

#[tonic::async_trait]
impl OffSiteBackupService for Handlers {
    async fn get_off_site_backups(
        &self,
        request: Request<v1::GetOffSiteBackupsRequest>,
    ) -> Reply<v1::OffSiteBackups> {
        let (context, _) = self.open(request)?;
        self.ok(self.0.off_site_backups(&context).await).map(Response::new)
    }

    async fn upload_backup(
        &self,
        request: Request<v1::UploadBackupRequest>,
    ) -> Reply<v1::UploadBackupResponse> {
        let (context, message) = self.open(request)?;
        let upload =
            self.0.upload_backup(&context, message.allow_other_clusters, message.upload_id);
        let upload = self.ok(upload.await)?;
        Ok(Response::new(v1::UploadBackupResponse {
            node_id: self.0.replica().node_id(),
            upload_id: upload.id,
            location: upload.location,
            backup: upload.backup.map(convert::backup),
            revision: self.0.replica().applied_revision(),
        }))
    }
}
