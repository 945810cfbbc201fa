//! The LLM Config Manager gRPC client.

use anyhow::Context as _;
use bytes::Bytes;
use futures::StreamExt as _;
use llm_config_client::v1;
use llm_config_tests::Ports;
use tonic::codec::CompressionEncoding;
use v1::cluster_service_client::ClusterServiceClient;
use v1::config_service_client::ConfigServiceClient;

use super::remote::Connection;
use super::{NAMESPACE, Reads, Status, Watch, name, namespace};
use crate::values::number_in;

#[derive(Debug, Clone)]
pub struct Link {
    config: ConfigServiceClient<Connection>,
    cluster: ClusterServiceClient<Connection>,
}

impl Link {
    pub fn new(channel: Connection) -> Self {
        Self {
            config: ConfigServiceClient::new(channel.clone()),
            cluster: ClusterServiceClient::new(channel),
        }
    }

    pub async fn put(&mut self, key: usize, value: Bytes) -> anyhow::Result<()> {
        let (namespace, key) = (namespace(key), name(key));
        let idempotency_key = uuid::Uuid::now_v7().to_string();
        let request =
            v1::SetRequest { namespace, key, value, idempotency_key, ..Default::default() };
        self.config.set(request).await?;
        Ok(())
    }

    pub async fn get(&mut self, key: usize, reads: Reads) -> anyhow::Result<()> {
        let consistency = match reads {
            Reads::Cached => v1::Consistency::Cached,
            Reads::Linearizable => v1::Consistency::Linearizable,
        };
        let read = v1::ReadOptions { consistency: consistency.into(), ..Default::default() };
        let (namespace, key) = (namespace(key), name(key));
        let request = v1::GetRequest { namespace, key, read: Some(read), ..Default::default() };
        self.config.get(request).await?;
        Ok(())
    }

    pub async fn load(&self) -> anyhow::Result<usize> {
        let request = v1::ResolveRequest { namespace: NAMESPACE.to_owned(), ..Default::default() };
        // Like the SDKs, accept a compressed response.
        let mut config = self.config.clone().accept_compressed(CompressionEncoding::Gzip);
        Ok(config.resolve(request).await?.into_inner().values.len())
    }

    pub async fn status(&mut self) -> anyhow::Result<Status> {
        let status = self.cluster.status(v1::StatusRequest {}).await?.into_inner();
        let member = status.node_id;
        Ok(Status { is_leader: status.leader_id == Some(member), member, version: status.version })
    }

    pub async fn add(&mut self, id: u64, addresses: &Ports) -> anyhow::Result<()> {
        let [http, grpc, raft] =
            [addresses.http, addresses.grpc, addresses.raft].map(|address| address.to_string());
        let request = v1::MemberAddRequest { id, raft, http, grpc, force: false };
        self.cluster.member_add(request).await?;
        Ok(())
    }

    pub async fn promote(&mut self, id: u64) -> anyhow::Result<()> {
        self.cluster.member_promote(v1::MemberPromoteRequest { id, force: false }).await?;
        Ok(())
    }

    pub async fn remove(&mut self, id: u64) -> anyhow::Result<()> {
        self.cluster.member_remove(v1::MemberRemoveRequest { id, force: false }).await?;
        Ok(())
    }

    pub async fn watch(&mut self, namespace: &str) -> anyhow::Result<Watch> {
        let request = v1::WatchRequest { namespace: namespace.to_owned(), ..Default::default() };
        let messages = self.config.watch(request).await?.into_inner();
        Ok(messages
            .map(|message| {
                let events = message.context("watch failed")?.events;
                let values = events.iter().filter_map(|event| event.entry.as_ref());
                Ok(values.filter_map(|entry| number_in(&entry.value)).collect())
            })
            .boxed())
    }
}
