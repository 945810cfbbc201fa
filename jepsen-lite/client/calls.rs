//! gRPC calls that read and write entries.

use jepsen_lite::history::{Call, Reply};
use llm_config_client::v1;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use v1::config_service_client::ConfigServiceClient;

use super::{Address, Credential, Vault, convert};

/// The page size for list requests. Large enough to return any workload's namespace in one page.
pub(super) const PAGE: u32 = 1000;
const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The credential and metadata to attach to a request.
pub(super) struct RequestContext<'a> {
    pub(super) vault: &'a Vault,
    pub(super) credential: &'a Credential,
    pub(super) request: String,
}

impl RequestContext<'_> {
    pub(super) fn wrap<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let headers = [
            ("authorization", format!("Bearer {}", self.credential.text())),
            ("x-request-id", self.request.clone()),
        ];
        for (name, text) in headers {
            // Both strings are always valid header values.
            if let Ok(value) = text.parse() {
                request.metadata_mut().insert(name, value);
            }
        }
        request
    }
}

pub(super) type CallResult = Result<(Option<u64>, Option<Reply>), Status>;

pub(super) fn config(channel: Channel) -> ConfigServiceClient<Channel> {
    ConfigServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

pub(super) async fn invoke(
    channel: Channel,
    call: &Call,
    context: &RequestContext<'_>,
) -> CallResult {
    let mut stub = config(channel);
    match call {
        Call::Get { key, read, version } => {
            let request = convert::get(key, *read, *version);
            let response = stub.get(context.wrap(request)).await?;
            let revision = revision_of(response.metadata());
            let entry = convert::present(response.into_inner().entry)?;
            Ok((revision, Some(Reply::Entry { entry: Some(entry) })))
        }
        Call::Set { key, value, expected_version, idempotency_key } => {
            let address = Address::parse(key);
            let (value, secret) = context.vault.encode(value);
            let request = v1::SetRequest {
                namespace: address.namespace,
                key: address.key,
                environment: address.environment,
                value: value.into(),
                secret,
                expected_version: *expected_version,
                idempotency_key: idempotency_key.clone().unwrap_or_default(),
                ..v1::SetRequest::default()
            };
            let entry =
                convert::present(stub.set(context.wrap(request)).await?.into_inner().entry)?;
            Ok(written(entry.version, entry.revision))
        }
        Call::Delete { key, expected_version, idempotency_key } => {
            let address = Address::parse(key);
            let request = v1::DeleteRequest {
                namespace: address.namespace,
                key: address.key,
                environment: address.environment,
                expected_version: *expected_version,
                idempotency_key: idempotency_key.clone().unwrap_or_default(),
                ..v1::DeleteRequest::default()
            };
            let deleted = stub.delete(context.wrap(request)).await?.into_inner();
            Ok(written(deleted.version, deleted.revision))
        }
        Call::Rollback { key, to_version, idempotency_key } => {
            let address = Address::parse(key);
            let request = v1::RollbackRequest {
                namespace: address.namespace,
                key: address.key,
                environment: address.environment,
                version: *to_version,
                idempotency_key: idempotency_key.clone().unwrap_or_default(),
                ..v1::RollbackRequest::default()
            };
            let entry =
                convert::present(stub.rollback(context.wrap(request)).await?.into_inner().entry)?;
            let reply = Reply::Written { version: entry.version, value: entry.value };
            Ok((Some(entry.revision), Some(reply)))
        }
        Call::Txn { compare, success, failure, idempotency_key } => {
            let key = idempotency_key.as_deref();
            let request = convert::txn(compare, success, failure, key, context.vault);
            let response = stub.txn(context.wrap(request)).await?.into_inner();
            let steps = if response.succeeded { success } else { failure };
            let results = convert::results(steps, response.results)?;
            let reply = Reply::Txn { succeeded: response.succeeded, results };
            Ok((Some(response.revision), Some(reply)))
        }
        Call::List { scope, read } => {
            let request = v1::ListRequest {
                namespace: scope.prefix.trim_end_matches('/').to_owned(),
                environment: scope.environment.clone().unwrap_or_default(),
                limit: PAGE,
                read: Some(convert::read(*read)),
                ..v1::ListRequest::default()
            };
            let page = stub.list(context.wrap(request)).await?.into_inner();
            if !page.next_cursor.is_empty() {
                return Err(Status::internal("workload has more entries than fit in one page"));
            }
            let entries = page.items.into_iter().map(convert::keyed).collect::<Result<_, _>>()?;
            Ok((Some(page.revision), Some(Reply::Entries { entries })))
        }
        Call::Resolve { scope, read } => {
            let request = v1::ResolveRequest {
                namespace: scope.prefix.trim_end_matches('/').to_owned(),
                environment: scope.environment.clone().unwrap_or_default(),
                read: Some(convert::read(*read)),
                reveal: read.reveal,
            };
            let response = stub.resolve(context.wrap(request)).await?.into_inner();
            let values = response.values.iter().map(|item| {
                let key = format!("{}{}@{}", scope.prefix, item.key, item.source);
                Ok((key, (item.version, convert::value(&item.value)?)))
            });
            let values = values.collect::<Result<_, Status>>()?;
            Ok((Some(response.revision), Some(Reply::Values { values })))
        }
        Call::History { key, read } => {
            let address = Address::parse(key);
            let request = v1::HistoryRequest {
                namespace: address.namespace,
                key: address.key,
                environment: address.environment,
                limit: PAGE,
                read: Some(convert::read(*read)),
                ..v1::HistoryRequest::default()
            };
            let response: Response<v1::HistoryResponse> =
                stub.history(context.wrap(request)).await?;
            let revision = revision_of(response.metadata());
            let items = response.into_inner().items;
            let versions = items.into_iter().map(convert::entry).collect::<Result<_, _>>()?;
            Ok((revision, Some(Reply::Versions { versions })))
        }
        _ => Err(Status::internal("operation is not a single RPC")),
    }
}

fn written(version: u64, revision: u64) -> (Option<u64>, Option<Reply>) {
    (Some(revision), Some(Reply::Written { version, value: None }))
}

pub(super) fn revision_of(metadata: &MetadataMap) -> Option<u64> {
    metadata.get("x-config-revision")?.to_str().ok()?.parse().ok()
}
