//! `llmconfig.v1.ConfigService` and `SearchService`.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use llm_config_domain::Entry;
use llm_config_proto::v1;
use llm_config_proto::v1::config_service_server::ConfigService;
use llm_config_proto::v1::search_service_server::SearchService;
use llm_config_service::error::Result;
use llm_config_service::secrets::SecretSelection;
use llm_config_service::watch::Watcher;
use llm_config_service::{
    DeleteRequest, DiffRequest, Export, ExportRequest, GetRequest, HistoryRequest, ListRequest,
    Listed, NamespacesRequest, RollbackRequest, SearchRequest, TxnRequest,
};
use prost::Message as _;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::call::{Handlers, Reply, read};
use super::large_response::{LargeResponse, accepts_gzip};
use super::options;
use crate::convert;
use crate::shared_body::{Encoder, encoding_error};

/// Requests brief watch events.
const BRIEF: &str = "x-config-brief";

impl Handlers {
    fn entry_page(&self, result: Result<Listed<Entry>>) -> Reply<v1::ListResponse> {
        let result = self.ok(result)?;
        let message = v1::ListResponse {
            items: result.items.into_iter().map(convert::entry).collect(),
            next_cursor: result.next_cursor.unwrap_or_default(),
            revision: result.revision,
        };
        self.large_read(message, result.revision)
    }
}

#[tonic::async_trait]
impl SearchService for Handlers {
    async fn search(&self, request: Request<v1::SearchRequest>) -> Reply<v1::ListResponse> {
        let (context, message) = self.open(request)?;
        let v1::SearchRequest { query, namespace_prefix, environment, deleted, .. } = message;
        let page = self.ok(options::page(message.limit, message.cursor, message.read))?;
        let request = SearchRequest { query, namespace_prefix, environment, deleted, page };
        self.entry_page(self.0.search_page(&context, request).await)
    }
}

#[tonic::async_trait]
impl ConfigService for Handlers {
    async fn get(&self, request: Request<v1::GetRequest>) -> Reply<v1::GetResponse> {
        let secrets = self.ok(SecretSelection::from_headers(request.metadata().as_ref()))?;
        let (context, message) = self.open(request)?;
        let request = GetRequest {
            target: convert::target(message.namespace, message.key, message.environment),
            read: self.ok(options::read_options(message.read))?,
            resolve: message.resolve,
            version: message.version,
            reveal: message.reveal,
            secrets,
        };
        let result = self.ok(self.0.get(&context, request).await)?;
        let entry =
            convert::full_entry(Arc::unwrap_or_clone(result.entry), result.revealed.as_ref());
        self.large_read(v1::GetResponse { entry: Some(entry) }, result.revision)
    }

    async fn set(&self, request: Request<v1::SetRequest>) -> Reply<v1::SetResponse> {
        let (context, message) = self.open(request)?;
        let request = convert::set_request(message);
        let result = self.ok(self.0.set(&context, request).await)?;
        let message =
            v1::SetResponse { entry: Some(convert::shared(result.entry)), created: result.created };
        Ok(Response::new(message))
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Reply<v1::DeleteResponse> {
        let (context, message) = self.open(request)?;
        let request = DeleteRequest {
            target: convert::target(message.namespace, message.key, message.environment),
            expected_version: message.expected_version,
            comment: message.comment,
            idempotency_key: convert::non_empty(message.idempotency_key),
        };
        let result = self.ok(self.0.delete(&context, request).await)?;
        let message = v1::DeleteResponse { version: result.version, revision: result.revision };
        Ok(Response::new(message))
    }

    async fn list(&self, request: Request<v1::ListRequest>) -> Reply<v1::ListResponse> {
        let (context, message) = self.open(request)?;
        let request = ListRequest {
            namespace: message.namespace,
            environment: message.environment,
            prefix: message.prefix,
            page: self.ok(options::page(message.limit, message.cursor, message.read))?,
            ..ListRequest::default()
        };
        self.entry_page(self.0.list(&context, request).await)
    }

    async fn list_namespaces(
        &self,
        request: Request<v1::ListNamespacesRequest>,
    ) -> Reply<v1::ListNamespacesResponse> {
        let (context, message) = self.open(request)?;
        let request = NamespacesRequest {
            prefix: message.prefix,
            page: self.ok(options::page(message.limit, message.cursor, message.read))?,
        };
        let result = self.ok(self.0.namespaces(&context, request).await)?;
        let item = |summary: llm_config_domain::NamespaceSummary| v1::NamespaceSummary {
            namespace: summary.namespace.as_str().to_owned(),
            entries: summary.entries,
        };
        let message = v1::ListNamespacesResponse {
            items: result.items.into_iter().map(item).collect(),
            next_cursor: result.next_cursor.unwrap_or_default(),
            revision: result.revision,
        };
        self.large_read(message, result.revision)
    }

    async fn history(&self, request: Request<v1::HistoryRequest>) -> Reply<v1::HistoryResponse> {
        let (context, message) = self.open(request)?;
        let request = HistoryRequest {
            target: convert::target(message.namespace, message.key, message.environment),
            page: self.ok(options::page(message.limit, message.cursor, message.read))?,
        };
        let result = self.ok(self.0.history(&context, request).await)?;
        let message = v1::HistoryResponse {
            items: result.items.into_iter().map(convert::entry).collect(),
            next_cursor: result.next_cursor.unwrap_or_default(),
        };
        self.large_read(message, result.revision)
    }

    async fn diff(&self, request: Request<v1::DiffRequest>) -> Reply<v1::DiffResponse> {
        let (context, message) = self.open(request)?;
        let request = DiffRequest {
            target: convert::target(message.namespace, message.key, message.environment),
            from: message.from,
            to: message.to,
            environment_from: message.environment_from,
            environment_to: message.environment_to,
            read: self.ok(options::read_options(message.read))?,
        };
        let result = self.ok(self.0.diff(&context, request).await)?;
        let revision = result.revision;
        self.large_read(convert::diff(result), revision)
    }

    async fn rollback(&self, request: Request<v1::RollbackRequest>) -> Reply<v1::RollbackResponse> {
        let (context, message) = self.open(request)?;
        let request = RollbackRequest {
            target: convert::target(message.namespace, message.key, message.environment),
            version: message.version,
            expected_version: message.expected_version,
            comment: message.comment,
            idempotency_key: convert::non_empty(message.idempotency_key),
        };
        let result = self.ok(self.0.rollback(&context, request).await)?;
        Ok(Response::new(v1::RollbackResponse { entry: Some(convert::shared(result.entry)) }))
    }

    async fn resolve(&self, request: Request<v1::ResolveRequest>) -> Reply<v1::ResolveResponse> {
        let client_etag = request.metadata().get("if-none-match").cloned();
        let allow_gzip = accepts_gzip(request.metadata()) && !request.get_ref().reveal;
        let secrets = self.ok(SecretSelection::from_headers(request.metadata().as_ref()))?;
        let overridden = convert::tracks_overridden(request.metadata().as_ref());
        let (context, message) = self.open(request)?;
        let mut request = self.ok(options::resolve(message))?;
        request.secrets = secrets;
        let client_has = |digest: &str| client_etag.as_ref().is_some_and(|tag| tag == digest);
        let result =
            self.ok(self.0.resolve_with(&context, request, overridden, client_has).await)?;
        let revision = result.revision;
        let mut response = read(v1::ResolveResponse { revision, ..Default::default() }, revision);
        response.metadata_mut().insert("x-config-staleness-ms", result.staleness_ms.into());
        convert::add_warning(response.metadata_mut().as_mut(), result.warning.as_deref());
        if let Ok(tag) = result.digest.parse() {
            response.metadata_mut().insert("etag", tag);
        }
        if result.resolution.is_none() {
            return Ok(response.map(|_| convert::resolved(&result)));
        }
        let encoder = Encoder { service: &self.0, context: &context, format: "grpc", allow_gzip };
        let body = encoder
            .encode_resolved(result, |message, out| message.encode(out).map_err(encoding_error));
        let body = self.ok(body.await)?;
        response.extensions_mut().insert(LargeResponse::Shared(body));
        Ok(response)
    }

    async fn txn(&self, request: Request<v1::TxnRequest>) -> Reply<v1::TxnResponse> {
        transact(self, request, false).await
    }

    async fn dry_run(&self, request: Request<v1::TxnRequest>) -> Reply<v1::TxnResponse> {
        transact(self, request, true).await
    }

    type ExportStream = BoxStream<'static, Result<v1::ExportResponse, Status>>;

    async fn export(&self, request: Request<v1::ExportRequest>) -> Reply<Self::ExportStream> {
        let (context, message) = self.open(request)?;
        let request = ExportRequest {
            namespace: message.namespace,
            environment: message.environment,
            read: self.ok(options::read_options(message.read))?,
        };
        let export = self.ok(self.0.export(&context, request).await)?;
        let revision = export.revision;
        let parts: Self::ExportStream = Box::pin(parts(export, self.clone()));
        Ok(read(parts, revision))
    }

    type WatchStream = BoxStream<'static, Result<v1::WatchResponse, Status>>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Reply<Self::WatchStream> {
        let timeout = options::timeout(request.metadata());
        let connection = request.extensions().get::<CancellationToken>().cloned();
        let is_brief = request.metadata().get(BRIEF).is_some_and(|value| value == "true");
        let (context, message) = self.open(request)?;
        let mut watcher = self.ok(self.0.watch(&context, options::watch(message)).await)?;
        watcher.cut_with(connection);
        Ok(Response::new(Box::pin(stream(watcher, self.clone(), timeout, is_brief))))
    }
}

async fn transact(
    handlers: &Handlers,
    request: Request<v1::TxnRequest>,
    dry_run: bool,
) -> Reply<v1::TxnResponse> {
    let (context, message) = handlers.open(request)?;
    let ops = |ops: Vec<v1::TxnOp>| {
        handlers.ok(ops.into_iter().map(convert::txn_op).collect::<Result<Vec<_>>>())
    };
    let request = TxnRequest {
        compare: message.compare.into_iter().map(convert::compare).collect(),
        success: ops(message.success)?,
        failure: ops(message.failure)?,
        idempotency_key: convert::non_empty(message.idempotency_key),
        dry_run,
    };
    let result = handlers.ok(handlers.0.txn(&context, request).await)?;
    Ok(Response::new(convert::txn_response(result)))
}

fn parts(
    export: Export,
    handlers: Handlers,
) -> impl futures::Stream<Item = Result<v1::ExportResponse, Status>> + Send + 'static {
    futures::stream::unfold(Some((export, handlers)), move |state| async move {
        let (mut export, handlers) = state?;
        match export.next().await {
            Ok(Some(entries)) => {
                let items = entries.into_iter().map(convert::entry).collect();
                let part = v1::ExportResponse { revision: export.revision, items };
                Some((Ok(part), Some((export, handlers))))
            }
            Ok(None) => None,
            Err(error) => Some((Err(handlers.to_status(error)), None)),
        }
    })
}

fn stream(
    watcher: Watcher,
    handlers: Handlers,
    timeout: Option<Duration>,
    is_brief: bool,
) -> impl futures::Stream<Item = Result<v1::WatchResponse, Status>> + Send + 'static {
    let deadline = timeout.and_then(|timeout| tokio::time::Instant::now().checked_add(timeout));
    futures::stream::unfold(Some((watcher, handlers)), move |state| async move {
        let (mut watcher, handlers) = state?;
        let next = match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline, watcher.next()).await,
            None => Ok(watcher.next().await),
        };
        match next {
            Ok(Ok(batch)) => {
                Some((Ok(options::watch_batch(batch, is_brief)), Some((watcher, handlers))))
            }
            Ok(Err(error)) => Some((Err(handlers.to_status(error)), None)),
            Err(_) => {
                Some((Err(Status::deadline_exceeded("deadline exceeded; restart the watch")), None))
            }
        }
    })
}
