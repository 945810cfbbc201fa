//! Mutual TLS between nodes. A certificate is either issued to one node or shared by all nodes.
//!
//! A peer cannot send messages unless it presents a certificate signed by a trusted CA. Reloaded
//! certificates apply to new connections only, and existing connections remain open.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use llm_config_net::tls::pki_types::{CertificateDer, ServerName};
use llm_config_net::tls::{
    Names, PeerScope, SHARED_PEER_NAME, client, describe_handshake_error, node_name, server,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::transport::server::Connected;

use crate::local::Secure;
use crate::platform::TcpListener;

/// Handshake timeout for incoming connections.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of concurrent handshakes. This is separate from the connection limit, so clients
/// that never complete a handshake can block peers for at most `HANDSHAKE_TIMEOUT`.
const HANDSHAKES_MAX: usize = 256;
/// Maximum number of open connections. Each peer needs only a few.
const CONNECTIONS_MAX: usize = 1_024;
/// Delay after a failed `accept`, which prevents a busy loop. The usual cause is running out of
/// file descriptors.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The remote end of a connection. It is added to the extensions of every request on that
/// connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TlsPeer {
    pub(crate) scope: PeerScope,
    pub(crate) address: SocketAddr,
}

/// An incoming connection that has completed the TLS handshake.
pub(crate) struct TlsConnection {
    stream: server::TlsStream<TcpStream>,
    peer: TlsPeer,
    /// A permit that counts toward [`CONNECTIONS_MAX`].
    _slot: OwnedSemaphorePermit,
}

impl Connected for TlsConnection {
    type ConnectInfo = TlsPeer;

    fn connect_info(&self) -> TlsPeer {
        self.peer
    }
}

/// Accepts peer connections. Handshakes run concurrently, so a slow one doesn't delay the rest.
pub(crate) fn incoming(
    listener: TcpListener,
    secure: Arc<Secure>,
) -> impl Stream<Item = io::Result<TlsConnection>> {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    futures::stream::unfold(listener, |listener| async move {
        let accepted = accept(&listener).await;
        Some((accepted, listener))
    })
    .map(move |(stream, address)| admit(stream, address, Arc::clone(&secure), Arc::clone(&slots)))
    .buffer_unordered(HANDSHAKES_MAX)
    .filter_map(|connection| std::future::ready(connection.map(Ok)))
}

async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(connection) => return connection,
            Err(error) => {
                tracing::warn!(listener = "raft", reason = %error, "failed to accept connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn admit(
    stream: TcpStream,
    address: SocketAddr,
    secure: Arc<Secure>,
    slots: Arc<Semaphore>,
) -> Option<TlsConnection> {
    match timeout(HANDSHAKE_TIMEOUT, handshake(stream, &secure)).await {
        Ok(Ok((stream, scope))) => match slots.try_acquire_owned() {
            Ok(slot) => {
                Some(TlsConnection { stream, peer: TlsPeer { scope, address }, _slot: slot })
            }
            Err(_) => {
                secure.inbound.note(address, "too many open peer connections");
                None
            }
        },
        Ok(Err(error)) => {
            if let Some(reason) = describe_handshake_error(&error) {
                secure.inbound.note(address, &reason);
            }
            None
        }
        Err(_) => {
            secure.inbound.note(address, "TLS handshake timed out");
            None
        }
    }
}

async fn handshake(
    stream: TcpStream,
    secure: &Secure,
) -> io::Result<(server::TlsStream<TcpStream>, PeerScope)> {
    // Without TCP_NODELAY, every small response can be held up for 40 ms by a delayed ACK.
    stream.set_nodelay(true)?;
    let stream = secure.tls.acceptor().accept(stream).await?;
    let scope = peer_scope(stream.get_ref().1.peer_certificates())?;
    Ok((stream, scope))
}

/// Returns the nodes that a verified certificate is valid for.
fn peer_scope(certificates: Option<&[CertificateDer<'_>]>) -> io::Result<PeerScope> {
    let Some(certificate) = certificates.and_then(<[_]>::first) else {
        return Err(io::Error::other("peer did not present a certificate"));
    };
    let names = Names::of(certificate).map_err(io::Error::other)?;
    names.peer_scope().ok_or_else(|| {
        io::Error::other(format!(
            "peer certificate does not identify a node: expected the DNS name {SHARED_PEER_NAME} \
            or exactly one DNS name like {}, found {:?}",
            node_name(1),
            names.dns
        ))
    })
}

/// Performs the client side of the handshake. Fails unless the peer's certificate is valid for
/// node `target`.
pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    secure: &Secure,
    target: u64,
    address: &str,
    stream: S,
) -> io::Result<client::TlsStream<S>> {
    let connecting = async {
        let name = ServerName::try_from(node_name(target)).map_err(io::Error::other)?;
        let stream = secure.tls.connector().connect(name, stream).await?;
        // Check the ID explicitly, because the verifier also accepts wildcard certificates and
        // certificates for multiple nodes.
        match peer_scope(stream.get_ref().1.peer_certificates())? {
            PeerScope::Node(id) if id != target => {
                Err(io::Error::other(format!("peer certificate is for node {id}")))
            }
            PeerScope::Node(_) | PeerScope::AnyNode => Ok(stream),
        }
    };
    connecting.await.map_err(|error| {
        let reason = describe_handshake_error(&error).unwrap_or_else(|| {
            "peer closed the connection during the TLS handshake; is it running with \
            --raft-tls-cert?"
                .to_owned()
        });
        let reason = format!("node {target} at {address}: {reason}");
        secure.outbound.note(address, &reason);
        io::Error::new(error.kind(), reason)
    })
}

impl AsyncRead for TlsConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for TlsConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
