//! `llmconfig.v1.UpgradeService`.

use llm_config_proto::v1;
use llm_config_proto::v1::upgrade_service_server::UpgradeService;
use tonic::{Request, Response};

use super::call::{Handlers, Reply};

#[tonic::async_trait]
impl UpgradeService for Handlers {
    async fn get_upgrade(&self, request: Request<v1::GetUpgradeRequest>) -> Reply<v1::Upgrade> {
        let (context, _) = self.open(request)?;
        self.ok(self.0.cluster(&context).await)?;
        Ok(Response::new(self.0.upgrade_status()))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<v1::FinalizeUpgradeRequest>,
    ) -> Reply<v1::Upgrade> {
        let (context, message) = self.open(request)?;
        self.ok(self.0.finalize_upgrade(&context, message.skip_backup).await).map(Response::new)
    }
}
