//! Lasting partial faults on one node's connections. They let heartbeats through.
//!
//! Unlike a kernel, the simulated network never times out a dead connection, so the nodes have to
//! notice on their own.

use std::io;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::TcpStream;

use crate::counters::record_packet;
use crate::node::{address, lock};

/// The largest write that is not affected by these faults.
pub const SMALL_BYTES: usize = 1_400;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Partial {
    /// Every connection dies at its first large write.
    LargePackets,
    /// Like `LargePackets`, but only for connections that are already open.
    DeadConnections,
    NewConnections,
}

/// The active fault and its node.
static ACTIVE: Mutex<Option<(Partial, u64)>> = Mutex::new(None);
/// The number of connections that a fault has broken or prevented.
static EFFECTS: AtomicU64 = AtomicU64::new(0);
/// The number of calls to [`set`].
static GENERATION: AtomicU64 = AtomicU64::new(0);

/// Setting the same fault again extends it to the connections that were opened since.
pub fn set(fault: Option<(Partial, u64)>) {
    *lock(&ACTIVE) = fault;
    GENERATION.fetch_add(1, Ordering::Relaxed);
}

pub fn effects() -> u64 {
    EFFECTS.load(Ordering::Relaxed)
}

fn fault_between(from: u64, to: &str) -> Option<Partial> {
    let (fault, node) = (*lock(&ACTIVE))?;
    (node == from || address(node) == to).then_some(fault)
}

/// The dialing end of a connection.
pub struct Stream {
    inner: TcpStream,
    from: u64,
    to: String,
    generation: u64,
    is_dead: bool,
}

pub async fn connect(from: u64, to: String) -> io::Result<Stream> {
    let generation = GENERATION.load(Ordering::Relaxed);
    if fault_between(from, &to) == Some(Partial::NewConnections) {
        EFFECTS.fetch_add(1, Ordering::Relaxed);
        return std::future::pending().await;
    }
    let inner = TcpStream::connect(to.clone()).await?;
    Ok(Stream { inner, from, to, generation, is_dead: false })
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = Pin::new(&mut self.inner).poll_read(cx, buffer);
        // A read never spans two of the peer's writes.
        record_packet(buffer.filled().len() - before);
        result
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !self.is_dead && bytes.len() > SMALL_BYTES {
            self.is_dead = match fault_between(self.from, &self.to) {
                Some(Partial::LargePackets) => true,
                Some(Partial::DeadConnections) => {
                    self.generation < GENERATION.load(Ordering::Relaxed)
                }
                Some(Partial::NewConnections) | None => false,
            };
            EFFECTS.fetch_add(self.is_dead.into(), Ordering::Relaxed);
        }
        if self.is_dead {
            return Poll::Ready(Ok(bytes.len()));
        }
        record_packet(bytes.len());
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
