//! Tests for addresses that temporarily point to the wrong node, as with a stale DNS record.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use llm_config_proto::internal as pb;
use llm_config_proto::internal::replication_client::ReplicationClient;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tonic::transport::{Endpoint, Uri};

use crate::support::{Cluster, eventually, from_to, write};

/// A TCP proxy whose destination can be changed without affecting open connections.
struct Alias {
    address: String,
    destination: Mutex<String>,
    connections: AtomicUsize,
}

impl Alias {
    async fn start(destination: &str) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let alias = Arc::new(Self {
            address: listener.local_addr().unwrap().to_string(),
            destination: Mutex::new(destination.to_owned()),
            connections: AtomicUsize::new(0),
        });
        let proxy = Arc::clone(&alias);
        tokio::spawn(async move {
            while let Ok((mut inbound, _)) = listener.accept().await {
                let destination = proxy.destination.lock().clone();
                let Ok(mut outbound) = TcpStream::connect(destination).await else { continue };
                inbound.set_nodelay(true).unwrap();
                outbound.set_nodelay(true).unwrap();
                proxy.connections.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(async move {
                    tokio::io::copy_bidirectional(&mut inbound, &mut outbound).await
                });
            }
        });
        alias
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drops_connection_to_wrong_node() {
    let mut cluster = Cluster::prepare(3);
    let sockets = [1, 2, 3].map(|id| cluster.raft_address(id).to_owned());
    let mut aliases = Vec::new();
    for id in 1..=3 {
        // Point each address at the next node.
        let alias = Alias::start(&sockets[id as usize % 3]).await;
        cluster.reach_through(id, alias.address.clone());
        aliases.push(alias);
    }
    cluster.start_nodes(1..=3).await;
    let is_connected = |alias: &Arc<Alias>| alias.connections.load(Ordering::Relaxed) >= 2;
    eventually("the nodes are connected", || aliases.iter().all(is_connected)).await;
    eventually("node 1 reports the cause", || {
        let errors = cluster.node(1).connection_errors();
        errors.get(&2).is_some_and(|error| error.contains("reached node 3 instead of node 2"))
    })
    .await;

    for (alias, socket) in aliases.iter().zip(sockets) {
        *alias.destination.lock() = socket;
    }
    cluster.all_ready().await;
    for id in 1..=3 {
        write(cluster.node(id), "key", id).await;
    }
    let has_no_errors = || cluster.running().all(|node| node.connection_errors().is_empty());
    eventually("the errors are cleared", has_no_errors).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reaches_member_at_ping_source_while_dns_is_stale() {
    let mut cluster = Cluster::prepare(3);
    let [target, actual]: [SocketAddr; 2] =
        [1, 3].map(|id| cluster.raft_address(id).parse().unwrap());
    // Node 3's name resolves to an IP that rejects connections.
    let stale = TcpSocket::new_v4().unwrap();
    stale.bind(([127, 0, 0, 1], actual.port()).into()).unwrap();
    let name = format!("localhost:{}", actual.port());
    cluster.reach_through(3, name.clone());
    cluster.start_nodes(1..=3).await;
    let is_unreachable = || cluster.node(1).connection_errors().contains_key(&3);
    let cluster_id = || cluster.node(1).status().cluster_id;
    eventually("node 3 is unreachable", || is_unreachable() && cluster_id().is_some()).await;

    // Node 3's own pings come from 127.0.0.1, so send pings from the IP that it listens on.
    let connector = tower::service_fn(move |_: Uri| async move {
        let socket = TcpSocket::new_v4()?;
        socket.bind((actual.ip(), 0).into())?;
        socket.connect(target).await.map(TokioIo::new)
    });
    let endpoint = Endpoint::from_shared(format!("http://{target}")).unwrap();
    let mut client = ReplicationClient::new(endpoint.connect_with_connector_lazy(connector));
    let keep_pinging = async {
        loop {
            let ping = pb::IdentifyRequest { address: name.clone(), ..Default::default() };
            client.identify(from_to(ping, 3, 1, &cluster_id().unwrap())).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = keep_pinging => {}
        () = eventually("node 1 reaches node 3", || !is_unreachable()) => {}
    }
    drop(client);
    cluster.stop().await;
}
