//! `llmconfig.v1.ChangeService`.

use llm_config_proto::v1;
use llm_config_proto::v1::change_service_server::ChangeService;
use llm_config_service::error::Result;
use llm_config_service::{DecideRequest, Inherited, ProposeRequest, ResolveRequest};
use tonic::{Request, Response};

use super::call::{Handlers, Reply, read};
use super::options;
use crate::convert::change::change;
use crate::convert::{self, non_empty, target};

#[tonic::async_trait]
impl ChangeService for Handlers {
    async fn propose(&self, request: Request<v1::ProposeRequest>) -> Reply<v1::Change> {
        let (context, message) = self.open(request)?;
        let operations = message.operations.into_iter().map(convert::txn_op);
        let request = ProposeRequest {
            namespace: message.namespace,
            environment: message.environment,
            comment: message.comment,
            operations: self.ok(operations.collect::<Result<_>>())?,
            compare: message.compare.into_iter().map(convert::compare).collect(),
            idempotency_key: non_empty(message.idempotency_key),
        };
        Ok(Response::new(change(self.ok(self.0.propose_change(&context, request).await)?)))
    }

    async fn decide(&self, request: Request<v1::DecideRequest>) -> Reply<v1::Change> {
        let (context, message) = self.open(request)?;
        let request = DecideRequest {
            change: target(message.namespace, message.id, message.environment),
            decision: message.decision,
            comment: message.comment,
            idempotency_key: non_empty(message.idempotency_key),
        };
        Ok(Response::new(change(self.ok(self.0.decide(&context, request).await)?)))
    }

    async fn get_change(&self, request: Request<v1::GetChangeRequest>) -> Reply<v1::Change> {
        let (context, message) = self.open(request)?;
        let options = self.ok(options::read_options(message.read))?;
        let target = target(message.namespace, message.id, message.environment);
        Ok(Response::new(change(self.ok(self.0.get_change(&context, &target, &options).await)?)))
    }

    async fn list_changes(
        &self,
        request: Request<v1::ListChangesRequest>,
    ) -> Reply<v1::ListChangesResponse> {
        list(self, Inherited::Excluded, request).await
    }

    async fn list_changes_with_inherited(
        &self,
        request: Request<v1::ListChangesRequest>,
    ) -> Reply<v1::ListChangesResponse> {
        list(self, Inherited::Included, request).await
    }

    async fn preview(&self, request: Request<v1::PreviewRequest>) -> Reply<v1::ResolveResponse> {
        let (context, message) = self.open(request)?;
        let resolve = self.ok(options::resolve(message.resolve.unwrap_or_default()))?;
        let request = ResolveRequest { change: Some(message.change), ..resolve };
        let result = self.ok(self.0.resolve(&context, request).await)?;
        self.large_read(convert::resolved(&result), result.revision)
    }
}

async fn list(
    handlers: &Handlers,
    inherited: Inherited,
    request: Request<v1::ListChangesRequest>,
) -> Reply<v1::ListChangesResponse> {
    let (context, message) = handlers.open(request)?;
    let page = handlers.ok(options::page(message.limit, message.cursor, message.read))?;
    let listing =
        handlers.0.changes_with(&context, &message.namespace, message.environment, page, inherited);
    let result = handlers.ok(listing.await)?;
    let message = v1::ListChangesResponse {
        items: result.items.into_iter().map(change).collect(),
        next_cursor: result.next_cursor.unwrap_or_default(),
        revision: result.revision,
    };
    Ok(read(message, result.revision))
}
