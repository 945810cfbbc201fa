//! Counts the bytes that arrive on a peer connection.
//!
//! On a slow link, one entry or even one HTTP/2 frame can take longer than the progress timeout, so
//! only the socket shows that a transfer is moving.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::Request;

/// The bytes that count as one step. Pings and the headers of failing retries stay well below this.
const STEP_BYTES: usize = 8 << 10;

/// A request extension that holds the counter for the request's connection, if it has one.
#[derive(Clone, Default)]
pub(super) struct Meter(Arc<OnceLock<Arc<AtomicU64>>>);

/// From now on, increments `steps` as data arrives on the connection of `request`.
pub(super) fn attach<T>(request: &Request<T>, steps: &Arc<AtomicU64>) {
    if let Some(meter) = request.extensions().get::<Meter>() {
        meter.0.get_or_init(|| Arc::clone(steps));
    }
}

pub(super) struct Metered<S> {
    stream: S,
    meter: Meter,
    uncounted_bytes: usize,
}

impl<S> Metered<S> {
    pub(super) fn new(stream: S, meter: Meter) -> Self {
        Self { stream, meter, uncounted_bytes: 0 }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let filled = buffer.filled().len();
        let result = Pin::new(&mut this.stream).poll_read(cx, buffer);
        if let Some(steps) = this.meter.0.get() {
            this.uncounted_bytes += buffer.filled().len() - filled;
            if this.uncounted_bytes >= STEP_BYTES {
                this.uncounted_bytes = 0;
                steps.fetch_add(1, Ordering::Relaxed);
            }
        }
        result
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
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
