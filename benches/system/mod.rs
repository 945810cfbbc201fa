//! A common interface to the systems under test.
//!
//! Both systems are called through generated stubs, without retries. Writes to LLM Config Manager
//! have an idempotency key, like writes from its SDKs. etcd has no equivalent.

pub mod etcd;
pub mod http;
mod llm_config;
mod remote;

use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use clap::ValueEnum;
use futures::stream::BoxStream;
use llm_config_tests::Ports;
use serde::Serialize;

pub use self::remote::{Authorization, Remote};

const TIMEOUT: Duration = Duration::from_secs(5);
const GRPC_ONLY: &str = "this operation is only supported over gRPC";
/// The namespace that contains the first [`NAMESPACE_KEYS`] benchmark keys.
pub const NAMESPACE: &str = "bench/load";
const NAMESPACE_KEYS: usize = 50_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum System {
    /// LLM Config Manager over gRPC
    LlmConfig,
    /// LLM Config Manager over HTTP/1.1
    LlmConfigHttp,
    /// etcd over gRPC (v3)
    Etcd,
    /// etcd over HTTP/1.1, for reads only
    #[value(skip)]
    EtcdHttp,
}

impl System {
    pub fn over_http(self) -> Self {
        match self {
            Self::LlmConfig | Self::LlmConfigHttp => Self::LlmConfigHttp,
            Self::Etcd | Self::EtcdHttp => Self::EtcdHttp,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reads {
    /// Read the node's local state (etcd: serializable)
    Cached,
    /// Confirm the read with the leader
    Linearizable,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    Leader,
    Followers,
    All,
}

/// The status of a node.
#[derive(Debug)]
pub struct Status {
    pub is_leader: bool,
    pub member: u64,
    pub version: String,
}

/// A stream of the sequence numbers embedded by [`crate::values::numbered`], with one batch per
/// watch message.
pub type Watch = BoxStream<'static, anyhow::Result<Vec<u64>>>;

/// A connection to a node. Clones share the connection; with HTTP/1.1, they use it sequentially.
#[derive(Debug, Clone)]
pub enum Link {
    LlmConfig(llm_config::Link),
    Http(http::Link),
    Etcd(etcd::Link),
    EtcdHttp(http::Link),
}

impl Link {
    pub async fn open(system: System, node: &Remote) -> anyhow::Result<Self> {
        Ok(match system {
            System::LlmConfig => Self::LlmConfig(llm_config::Link::new(node.connect().await?)),
            System::LlmConfigHttp => Self::Http(http::Link::new(node)),
            System::EtcdHttp => Self::EtcdHttp(http::Link::new(node)),
            System::Etcd => Self::Etcd(etcd::Link::new(node.connect().await?)),
        })
    }

    pub async fn put(&mut self, key: usize, value: Bytes) -> anyhow::Result<()> {
        match self {
            Self::LlmConfig(link) => link.put(key, value).await,
            Self::Http(link) => link.put(key, value).await,
            Self::Etcd(link) => link.put(key, value).await,
            Self::EtcdHttp(_) => anyhow::bail!(GRPC_ONLY),
        }
    }

    /// Reads a key. Fails if the key doesn't exist.
    pub async fn get(&mut self, key: usize, reads: Reads) -> anyhow::Result<()> {
        match self {
            Self::LlmConfig(link) => link.get(key, reads).await,
            Self::Http(link) => link.get(key, reads).await,
            Self::Etcd(link) => link.get(key, reads).await,
            Self::EtcdHttp(link) => link.get_from_etcd(key, reads).await,
        }
    }

    /// Reads the whole namespace from the node's local state. Fails unless it has `keys` keys.
    pub async fn load(&mut self, keys: usize) -> anyhow::Result<()> {
        let found = match self {
            Self::LlmConfig(link) => link.load().await?,
            Self::Http(_) | Self::EtcdHttp(_) => anyhow::bail!(GRPC_ONLY),
            Self::Etcd(link) => link.load().await?,
        };
        anyhow::ensure!(found == keys, "expected {keys} keys, found {found}");
        Ok(())
    }

    pub async fn status(&mut self) -> anyhow::Result<Status> {
        let status = async {
            match self {
                Self::LlmConfig(link) => link.status().await,
                Self::Http(link) => link.status().await,
                Self::Etcd(link) => link.status().await,
                Self::EtcdHttp(_) => anyhow::bail!(GRPC_ONLY),
            }
        };
        tokio::time::timeout(TIMEOUT, status).await.context("status request timed out")?
    }

    /// Adds a cluster member. In etcd, the new member becomes a voter immediately.
    pub async fn add(&mut self, id: u64, addresses: &Ports) -> anyhow::Result<()> {
        match self {
            Self::LlmConfig(link) => link.add(id, addresses).await,
            Self::Http(_) | Self::EtcdHttp(_) => anyhow::bail!(GRPC_ONLY),
            Self::Etcd(link) => link.add(addresses.raft).await,
        }
    }

    pub async fn promote(&mut self, id: u64) -> anyhow::Result<()> {
        match self {
            Self::LlmConfig(link) => link.promote(id).await,
            Self::Http(_) | Self::EtcdHttp(_) => anyhow::bail!(GRPC_ONLY),
            Self::Etcd(_) => Ok(()),
        }
    }

    pub async fn remove(&mut self, member: u64) -> anyhow::Result<()> {
        match self {
            Self::LlmConfig(link) => link.remove(member).await,
            Self::Http(_) | Self::EtcdHttp(_) => anyhow::bail!(GRPC_ONLY),
            Self::Etcd(link) => link.remove(member).await,
        }
    }

    /// Watches all keys in a namespace.
    pub async fn watch(&mut self, namespace: &str) -> anyhow::Result<Watch> {
        match self {
            Self::LlmConfig(link) => link.watch(namespace).await,
            Self::Http(_) | Self::EtcdHttp(_) => anyhow::bail!(GRPC_ONLY),
            Self::Etcd(link) => link.watch(namespace).await,
        }
    }
}

/// Returns the addresses of the nodes that match `target`.
pub async fn choose(
    system: System,
    nodes: &[Remote],
    target: Target,
) -> anyhow::Result<Vec<Remote>> {
    let mut selected = Vec::new();
    for node in nodes {
        let matches = match target {
            Target::All => true,
            Target::Leader => Link::open(system, node).await?.status().await?.is_leader,
            Target::Followers => !Link::open(system, node).await?.status().await?.is_leader,
        };
        selected.extend(matches.then(|| node.clone()));
    }
    anyhow::ensure!(!selected.is_empty(), "no node matches {target:?}");
    Ok(selected)
}

/// Returns the namespace of a key. The 100 MB of `full-store` don't fit into one.
fn namespace(key: usize) -> String {
    match key / NAMESPACE_KEYS {
        0 => NAMESPACE.to_owned(),
        number => format!("{NAMESPACE}-{number}"),
    }
}

fn name(key: usize) -> String {
    format!("key-{key}")
}
