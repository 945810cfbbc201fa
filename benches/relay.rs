//! A TCP relay that counts the bytes that a node sends.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

pub struct Relay {
    pub address: SocketAddr,
    bytes: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl Relay {
    pub async fn start(node: SocketAddr) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (address, bytes, mut task) = (listener.local_addr()?, Arc::default(), JoinSet::new());
        let counter = Arc::clone(&bytes);
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(forward(client, node, Arc::clone(&counter)));
            }
        });
        Ok(Self { address, bytes, _task: task })
    }

    /// Returns the number of bytes since the previous call.
    pub fn take_bytes(&self) -> usize {
        self.bytes.swap(0, Ordering::Relaxed)
    }
}

async fn forward(
    mut client: TcpStream,
    node: SocketAddr,
    bytes: Arc<AtomicUsize>,
) -> std::io::Result<()> {
    let mut node = TcpStream::connect(node).await?;
    let ((mut from_client, mut to_client), (mut from_node, mut to_node)) =
        (client.split(), node.split());
    let responses = async {
        let mut buffer = Vec::with_capacity(64 << 10);
        while from_node.read_buf(&mut buffer).await? > 0 {
            bytes.fetch_add(buffer.len(), Ordering::Relaxed);
            to_client.write_all(&buffer).await?;
            buffer.clear();
        }
        Ok(())
    };
    tokio::select! {
        result = responses => result,
        result = tokio::io::copy(&mut from_client, &mut to_node) => result.map(drop),
    }
}
