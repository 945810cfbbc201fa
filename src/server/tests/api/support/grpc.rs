//! A test node with real listeners, and helpers for gRPC calls.

use std::net::SocketAddr;

pub use llm_config_proto::v1;
pub use llm_config_proto::v1::config_service_client::ConfigServiceClient;
use llm_config_server::node::{Node, Sockets};
use llm_config_service::Service;
use llm_config_service::settings::Settings;
use llm_config_tests::{Ports, own_ip};
pub use tonic::Code;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status, Streaming};
pub use tonic_types::StatusExt;

use super::{wait_until, with_timeout};

pub struct ListeningNode {
    node: Option<Node>,
    pub ports: Ports,
    dir: tempfile::TempDir,
}

impl Drop for ListeningNode {
    fn drop(&mut self) {
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(self.stop()));
    }
}

impl ListeningNode {
    /// Starts a node and connects a client to it.
    pub async fn connect() -> (Self, ConfigServiceClient<Channel>) {
        let dir = tempfile::tempdir().unwrap();
        let mut node = Self { node: None, ports: Ports::free(own_ip()), dir };
        let client = node.start().await;
        (node, client)
    }

    pub async fn start(&mut self) -> ConfigServiceClient<Channel> {
        let Ports { http, metrics, grpc, raft } = self.ports;
        let (data_dir, members) = (self.dir.path().join("data"), [(1, raft.to_string())].into());
        let settings = Settings::without_auth(1, data_dir, [http, metrics, grpc, raft], members);
        let settings =
            Settings { backup_interval: None, storage_quota: 0, disk_reserve: 0, ..settings };
        let node = Node::start(&settings, Sockets::bind(&settings).await.unwrap()).await.unwrap();
        wait_until("the node to become ready", async || node.service().ready()).await;
        self.node = Some(node);
        ConfigServiceClient::new(channel(grpc).await)
    }

    pub async fn stop(&mut self) {
        if let Some(node) = self.node.take() {
            node.stop().await;
        }
    }

    pub fn service(&self) -> &Service {
        self.node.as_ref().unwrap().service()
    }

    pub fn metrics(&self) -> String {
        self.service().metrics().render().unwrap()
    }
}

/// Returns the response message, or panics if the call fails.
pub async fn ok<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> T {
    call.await.unwrap().into_inner()
}

/// Waits for a watch to fail and returns the error. Panics if any events arrive first.
pub async fn watch_error(watch: &mut Streaming<v1::WatchResponse>) -> Status {
    let error = async {
        loop {
            match watch.message().await {
                Ok(message) => {
                    assert!(message.expect("watch closed without an error").events.is_empty())
                }
                Err(status) => return status,
            }
        }
    };
    with_timeout(error).await
}

/// Builds a request for a key in namespace `ns`, with optional extra fields.
macro_rules! key_request {
    ($($message:ident)::+, $key:expr $(, $field:ident: $value:expr)*) => {
        llm_config_proto::v1::$($message)::+ {
            namespace: "ns".to_owned(),
            key: $key.to_owned(),
            $($field: $value,)*
            ..Default::default()
        }
    };
}
pub(crate) use key_request;

/// Builds a message, using defaults for any unspecified fields.
macro_rules! message {
    ($message:ident $(, $field:ident: $value:expr)* $(,)?) => {
        llm_config_proto::v1::$message { $($field: $value.into(),)* ..Default::default() }
    };
}
pub(crate) use message;

pub fn op(op: v1::txn_op::Op) -> v1::TxnOp {
    v1::TxnOp { op: Some(op) }
}

pub async fn channel(address: SocketAddr) -> Channel {
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
}

pub fn set(key: &str, value: &str) -> v1::SetRequest {
    key_request!(SetRequest, key, value: value.to_owned().into())
}

pub fn get(key: &str) -> v1::GetRequest {
    let read =
        v1::ReadOptions { consistency: v1::Consistency::Linearizable.into(), ..Default::default() };
    key_request!(GetRequest, key, read: Some(read))
}

pub fn reason(status: &Status) -> String {
    let info = status
        .get_details_error_info()
        .unwrap_or_else(|| panic!("missing ErrorInfo in {status:?}"));
    assert_eq!(info.domain, "llm-config");
    assert!(
        ["retryable", "applied"].iter().all(|key| info.metadata.contains_key(*key)),
        "{info:?}"
    );
    info.reason
}

pub fn revision(metadata: &MetadataMap) -> u64 {
    metadata.get("x-config-revision").unwrap().to_str().unwrap().parse().unwrap()
}

/// A `GetRequest` that allows invalid UTF-8 in the namespace.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RawGet {
    #[prost(bytes = "vec", tag = "1")]
    pub namespace: Vec<u8>,
}

pub async fn raw(channel: Channel, path: &str, request: Request<RawGet>) -> Result<(), Status> {
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.unwrap();
    let codec = tonic_prost::ProstCodec::<RawGet, RawGet>::default();
    let path = http::uri::PathAndQuery::try_from(path).unwrap();
    grpc.server_streaming(request, path, codec).await.map(drop)
}
