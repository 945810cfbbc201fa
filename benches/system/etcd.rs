//! The etcd gRPC client.

use std::net::SocketAddr;

use anyhow::Context as _;
use bytes::Bytes;
use futures::{StreamExt as _, future, stream};

use super::remote::Connection;
use super::{NAMESPACE, Reads, Status, Watch, name};
use crate::values::number_in;

#[allow(clippy::all, clippy::allow_attributes_without_reason, reason = "generated")]
mod pb {
    tonic::include_proto!("etcdserverpb");
}

#[derive(Debug, Clone)]
pub struct Link {
    kv: pb::kv_client::KvClient<Connection>,
    /// The channel for infrequent requests, whose clients are created on demand.
    channel: Connection,
}

impl Link {
    pub fn new(channel: Connection) -> Self {
        Self { kv: pb::kv_client::KvClient::new(channel.clone()), channel }
    }

    fn cluster(&self) -> pb::cluster_client::ClusterClient<Connection> {
        pb::cluster_client::ClusterClient::new(self.channel.clone())
    }

    pub async fn put(&mut self, key: usize, value: Bytes) -> anyhow::Result<()> {
        self.kv.put(pb::PutRequest { key: path(key), value }).await?;
        Ok(())
    }

    pub async fn get(&mut self, key: usize, reads: Reads) -> anyhow::Result<()> {
        let serializable = reads == Reads::Cached;
        let request = pb::RangeRequest { key: path(key), serializable, ..Default::default() };
        let kvs = self.kv.range(request).await?.into_inner().kvs;
        anyhow::ensure!(!kvs.is_empty(), "key not found");
        Ok(())
    }

    pub async fn load(&mut self) -> anyhow::Result<usize> {
        let (key, range_end) = range(NAMESPACE);
        let request = pb::RangeRequest { key, range_end, serializable: true };
        Ok(self.kv.range(request).await?.into_inner().kvs.len())
    }

    pub async fn status(&self) -> anyhow::Result<Status> {
        let mut client = pb::maintenance_client::MaintenanceClient::new(self.channel.clone());
        let status = client.status(pb::StatusRequest {}).await?.into_inner();
        let member = status.header.context("response is missing a header")?.member_id;
        Ok(Status { is_leader: status.leader == member, member, version: status.version })
    }

    pub async fn add(&self, raft: SocketAddr) -> anyhow::Result<()> {
        let peer_urls = vec![format!("http://{raft}")];
        self.cluster().member_add(pb::MemberAddRequest { peer_urls }).await?;
        Ok(())
    }

    pub async fn remove(&self, id: u64) -> anyhow::Result<()> {
        self.cluster().member_remove(pb::MemberRemoveRequest { id }).await?;
        Ok(())
    }

    pub async fn watch(&self, namespace: &str) -> anyhow::Result<Watch> {
        let (key, range_end) = range(namespace);
        let create = pb::WatchCreateRequest { key, range_end, progress_notify: true };
        let create = pb::watch_request::RequestUnion::CreateRequest(create);
        let request = pb::WatchRequest { request_union: Some(create) };
        // Keep the request stream open, or etcd closes the watch.
        let requests = stream::once(future::ready(request)).chain(stream::pending());
        let mut client = pb::watch_client::WatchClient::new(self.channel.clone());
        let messages = client.watch(requests).await?.into_inner();
        Ok(messages
            .map(|message| {
                let message = message.context("watch failed")?;
                anyhow::ensure!(!message.canceled, "watch canceled: {}", message.cancel_reason);
                let values = message.events.iter().filter_map(|event| event.kv.as_ref());
                Ok(values.filter_map(|kv| number_in(&kv.value)).collect())
            })
            .boxed())
    }
}

/// Creates the root user, enables authentication and returns a token.
pub async fn enable_auth(connection: Connection, password: String) -> anyhow::Result<String> {
    let mut auth = pb::auth_client::AuthClient::new(connection);
    let login = pb::Login { name: "root".into(), password };
    auth.user_add(login.clone()).await?;
    auth.role_add(pb::Role { name: "root".into() }).await?;
    auth.user_grant_role(pb::Grant { user: "root".into(), role: "root".into() }).await?;
    auth.auth_enable(pb::Empty {}).await?;
    Ok(auth.authenticate(login).await?.into_inner().token)
}

/// Returns the range with the prefix `NAMESPACE/`. In ASCII, `0` follows `/`.
fn range(namespace: &str) -> (Bytes, Bytes) {
    (format!("{namespace}/").into(), format!("{namespace}0").into())
}

pub fn path(key: usize) -> Bytes {
    format!("{NAMESPACE}/{}", name(key)).into()
}
