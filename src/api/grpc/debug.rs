//! `llmconfig.v1.DebugService`.

use llm_config_proto::v1;
use llm_config_proto::v1::debug_service_server::DebugService;
use tonic::{Request, Response};

use super::call::{Handlers, Reply};

#[tonic::async_trait]
impl DebugService for Handlers {
    async fn get_diagnostics(
        &self,
        request: Request<v1::GetDiagnosticsRequest>,
    ) -> Reply<v1::Diagnostics> {
        let (context, _) = self.open(request)?;
        self.ok(self.0.diagnostics(&context).await).map(Response::new)
    }

    async fn set_debug_logging(
        &self,
        request: Request<v1::SetDebugLoggingRequest>,
    ) -> Reply<v1::SetDebugLoggingResponse> {
        let (context, message) = self.open(request)?;
        self.ok(self.0.set_debug_logging(&context, message.seconds).await)?;
        let (node_id, revision) = (self.0.replica().node_id(), self.0.replica().applied_revision());
        Ok(Response::new(v1::SetDebugLoggingResponse { node_id, revision }))
    }
}
