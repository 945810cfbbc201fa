//! `llmconfig.v1.ErasureService`.

use llm_config_proto::v1;
use llm_config_proto::v1::erasure_service_server::ErasureService;
use llm_config_service::EraseRequest;
use tonic::{Request, Response};

use super::call::{Handlers, Reply};
use crate::convert::target;

#[tonic::async_trait]
impl ErasureService for Handlers {
    async fn erase(&self, request: Request<v1::EraseRequest>) -> Reply<v1::Erasure> {
        let (context, message) = self.open(request)?;
        let request = EraseRequest {
            target: target(message.namespace, message.key, message.environment),
            reason: message.reason,
            expected_version: message.expected_version,
            dry_run: message.dry_run,
        };
        self.ok(self.0.erase(&context, request).await).map(Response::new)
    }
}
