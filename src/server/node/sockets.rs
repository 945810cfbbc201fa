//! Binds a node's listen addresses. This happens before the data directory is opened.

use std::io::{Error, ErrorKind};
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use llm_config_service::settings::Settings;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::{Addresses, NodeError};

/// Slightly longer than the 60 seconds that a closed connection spends in `TIME_WAIT`.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(65);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Sockets {
    pub(super) http: TcpListener,
    pub(super) metrics: TcpListener,
    pub(super) grpc: TcpListener,
    pub(super) raft: TcpListener,
    pub(super) addresses: Addresses,
}

impl Sockets {
    pub async fn bind(settings: &Settings) -> Result<Self, NodeError> {
        let mut listeners = Vec::with_capacity(4);
        for (flag, address) in settings.listeners() {
            let listener = listen(address).await;
            listeners.push(listener.map_err(|source| NodeError::Bind { flag, address, source })?);
        }
        let Ok([http, metrics, grpc, raft]) = <[_; 4]>::try_from(listeners) else {
            unreachable!("there are always four listeners");
        };
        Ok(Self {
            addresses: Addresses { http: http.1, metrics: metrics.1, grpc: grpc.1, raft: raft.1 },
            http: http.0,
            metrics: metrics.0,
            grpc: grpc.0,
            raft: raft.0,
        })
    }

    pub fn addresses(&self) -> Addresses {
        self.addresses
    }
}

/// Checks that [`Sockets::bind`] would succeed after this process has released `held`.
pub(super) async fn rehearse_bind(settings: &Settings, held: Addresses) -> Result<(), NodeError> {
    let held_ports = [held.http, held.metrics, held.grpc, held.raft].map(|address| address.port());
    let listeners = settings.listeners();
    for (position, (flag, address)) in listeners.into_iter().enumerate() {
        let bind_error = |source| NodeError::Bind { flag, address, source };
        if listeners[..position].iter().any(|(_, earlier)| overlaps(*earlier, address)) {
            return Err(bind_error(ErrorKind::AddrInUse.into()));
        }
        // For a port that this process holds, any other port shows whether the host has the IP address.
        let port = if held_ports.contains(&address.port()) { 0 } else { address.port() };
        let Err(error) = TcpListener::bind(SocketAddr::new(address.ip(), port)) else { continue };
        // A start waits for an outgoing connection to release the port.
        if error.kind() != ErrorKind::AddrInUse || has_listener(address).await {
            return Err(bind_error(error));
        }
    }
    Ok(())
}

/// Returns whether two listeners would need the same port.
fn overlaps(a: SocketAddr, b: SocketAddr) -> bool {
    let has_wildcard = a.ip().is_unspecified() || b.ip().is_unspecified();
    let shares_ip = a.ip() == b.ip() || (has_wildcard && a.is_ipv4() == b.is_ipv4());
    a.port() != 0 && a.port() == b.port() && shares_ip
}

/// Binds `address`, retrying while an outgoing connection is using the port. This can happen
/// because some default ports are in the ephemeral port range.
async fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), Error> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    let mut warned = false;
    let listener = loop {
        match TcpListener::bind(address) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                if Instant::now() >= deadline || has_listener(address).await {
                    return Err(error);
                }
                if !warned {
                    tracing::warn!(
                        "{address} is in use by an outgoing connection; waiting for the port to be released"
                    );
                    warned = true;
                }
                sleep(RETRY_INTERVAL).await;
            }
            result => break result?,
        }
    };
    listener.set_nonblocking(true)?;
    let local = listener.local_addr()?;
    Ok((listener, local))
}

async fn has_listener(address: SocketAddr) -> bool {
    !matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Err(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waits_for_port_used_by_outgoing_connection() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let connection = std::net::TcpStream::connect(other.local_addr().unwrap()).unwrap();
        let port = connection.local_addr().unwrap();
        let waiting = tokio::spawn(listen(port));
        tokio::task::yield_now().await; // Let the first bind attempt run.
        assert!(!waiting.is_finished());
        // Close the remote side first, because the side that closes first enters `TIME_WAIT`.
        drop(other.accept().unwrap());
        drop(connection);
        assert_eq!(waiting.await.unwrap().unwrap().1, port);
    }
}
