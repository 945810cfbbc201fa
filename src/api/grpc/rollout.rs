//! `llmconfig.v1.RolloutService`.

use llm_config_proto::v1;
use llm_config_proto::v1::rollout_service_server::RolloutService;
use llm_config_service::{Inherited, ListRolloutsRequest, RolloutAction};
use tonic::{Request, Response};

use super::call::{Handlers, Reply, read};
use super::options;
use crate::convert::rollout::{response, rollout, start_request, update_request};
use crate::convert::target;

type Update = Request<v1::UpdateRolloutRequest>;

#[tonic::async_trait]
impl RolloutService for Handlers {
    async fn start_rollout(
        &self,
        request: Request<v1::StartRolloutRequest>,
    ) -> Reply<v1::RolloutResponse> {
        let (context, message) = self.open(request)?;
        let result = self.0.start_rollout(&context, start_request(message)).await;
        Ok(Response::new(response(self.ok(result)?)))
    }

    async fn get_rollout(&self, request: Request<v1::GetRolloutRequest>) -> Reply<v1::Rollout> {
        let (context, message) = self.open(request)?;
        let options = self.ok(options::read_options(message.read))?;
        let target = target(message.namespace, message.key, message.environment);
        let result = self.0.get_rollout(&context, &target, message.id, &options).await;
        Ok(Response::new(rollout(self.ok(result)?)))
    }

    async fn list_rollouts(
        &self,
        request: Request<v1::ListRolloutsRequest>,
    ) -> Reply<v1::ListRolloutsResponse> {
        list(self, Inherited::Excluded, request).await
    }

    async fn list_rollouts_with_inherited(
        &self,
        request: Request<v1::ListRolloutsRequest>,
    ) -> Reply<v1::ListRolloutsResponse> {
        list(self, Inherited::Included, request).await
    }

    async fn advance_rollout(&self, request: Update) -> Reply<v1::RolloutResponse> {
        update(self, RolloutAction::Advance, request).await
    }

    async fn pause_rollout(&self, request: Update) -> Reply<v1::RolloutResponse> {
        update(self, RolloutAction::Pause, request).await
    }

    async fn resume_rollout(&self, request: Update) -> Reply<v1::RolloutResponse> {
        update(self, RolloutAction::Resume, request).await
    }

    async fn promote_rollout(&self, request: Update) -> Reply<v1::RolloutResponse> {
        update(self, RolloutAction::Promote, request).await
    }

    async fn abort_rollout(&self, request: Update) -> Reply<v1::RolloutResponse> {
        update(self, RolloutAction::Abort, request).await
    }
}

async fn update(
    handlers: &Handlers,
    action: RolloutAction,
    request: Update,
) -> Reply<v1::RolloutResponse> {
    let (context, message) = handlers.open(request)?;
    let result = handlers.0.update_rollout(&context, action, update_request(message)).await;
    Ok(Response::new(response(handlers.ok(result)?)))
}

async fn list(
    handlers: &Handlers,
    inherited: Inherited,
    request: Request<v1::ListRolloutsRequest>,
) -> Reply<v1::ListRolloutsResponse> {
    let (context, message) = handlers.open(request)?;
    let request = ListRolloutsRequest {
        namespace: message.namespace,
        environment: message.environment,
        ended: message.ended,
        page: handlers.ok(options::page(message.limit, message.cursor, message.read))?,
    };
    let result = handlers.ok(handlers.0.list_rollouts_with(&context, request, inherited).await)?;
    let message = v1::ListRolloutsResponse {
        items: result.items.into_iter().map(rollout).collect(),
        next_cursor: result.next_cursor.unwrap_or_default(),
        revision: result.revision,
    };
    Ok(read(message, result.revision))
}
