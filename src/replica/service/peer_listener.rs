//! Accepts and serves peer connections.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::transport::server::Connected;
use tower::Service;

use super::meter::{Meter, Metered};
use super::stopped;
use crate::network::connections::{
    CONNECTION_WINDOW_BYTES, KEEP_ALIVE_TIMEOUT, STREAM_WINDOW_BYTES,
};
use crate::network::peer_tls::ACCEPT_PAUSE;

const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// The sender needs one system call per HTTP/2 frame, and the default frame size is 16 KiB.
const FRAME_BYTES: u32 = 256 << 10;
/// Each forwarded write can have its own stream. If they could use all streams, they would block reads.
const STREAMS_MAX: u16 = 6_000;

/// Serves connections until the node stops, then waits for them to drain. Dropping the future
/// aborts all connections.
pub(crate) async fn serve<S, R>(
    incoming: impl Stream<Item = io::Result<S>>,
    service: R,
    stop: watch::Receiver<bool>,
) where
    S: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
    R: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
        + Clone
        + Send
        + 'static,
{
    let mut connections = JoinSet::new();
    {
        // Close the listener before draining, so that new connections fail immediately instead of
        // waiting in the backlog.
        let mut incoming = pin!(incoming.take_until(stopped(stop.clone())));
        while let Some(accepted) = incoming.next().await {
            match accepted {
                Ok(stream) => {
                    while connections.try_join_next().is_some() {}
                    connections.spawn(serve_peer(stream, service.clone(), stop.clone()));
                }
                Err(error) => {
                    tracing::warn!(listener = "raft", reason = %error, "failed to accept connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
    while connections.join_next().await.is_some() {}
}

async fn serve_peer<S, R>(stream: S, service: R, stop: watch::Receiver<bool>)
where
    S: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
    R: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
        + Clone
        + Send
        + 'static,
{
    let (peer, has_request) = (stream.connect_info(), &AtomicBool::new(false));
    let meter = Meter::default();
    let stream = Metered::new(stream, meter.clone());
    let service = service_fn(move |mut request: Request<Incoming>| {
        has_request.store(true, Ordering::Relaxed);
        request.extensions_mut().insert(peer.clone());
        request.extensions_mut().insert(meter.clone());
        service.clone().call(request.map(Body::new))
    });
    let connection = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .max_concurrent_streams(u32::from(STREAMS_MAX))
        // After a pause, this node receives many requests that have already timed out.
        .max_pending_accept_reset_streams(usize::from(STREAMS_MAX))
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    // hyper waits indefinitely for the HTTP/2 preface and only starts sending pings after receiving
    // it. A peer that cancels a request while connecting never sends the preface.
    let first_request_timeout = async {
        tokio::time::sleep(KEEP_ALIVE_TIMEOUT).await;
        if has_request.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    };
    // Connection errors are reported to the callers that are waiting for a response.
    tokio::select! {
        biased;
        _ = &mut connection => return,
        () = first_request_timeout => return,
        () = stopped(stop) => connection.as_mut().graceful_shutdown(),
    }
    drop(connection.await);
}

#[cfg(test)]
mod tests {
    use hyper::client::conn::http2::handshake;
    use tokio::io::{AsyncReadExt as _, DuplexStream, duplex};
    use tokio::task::JoinHandle;
    use tokio::time::{sleep, timeout};

    use super::*;

    /// Starts a listener with one connection. Returns its task, the client end of the connection,
    /// and the shutdown signal.
    fn connected() -> (JoinHandle<()>, DuplexStream, watch::Sender<bool>) {
        let ((server_end, client_end), (stop, stopped)) = (duplex(1 << 16), watch::channel(false));
        let incoming = futures::stream::iter([Ok(server_end)]).chain(futures::stream::pending());
        let service = tower::service_fn(|_| async { Ok(Response::new(Body::empty())) });
        (tokio::spawn(serve(incoming, service, stopped)), client_end, stop)
    }

    async fn closes_within(limit: Duration, mut stream: DuplexStream) -> bool {
        timeout(limit, stream.read_to_end(&mut Vec::new())).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn closes_connection_without_preface() {
        let (_listener, idle_stream, _stop) = connected();
        assert!(closes_within(KEEP_ALIVE_TIMEOUT * 2, idle_stream).await);
    }

    #[tokio::test(start_paused = true)]
    async fn aborting_listener_closes_draining_connection() {
        let (mut listener, mut idle_stream, stop) = connected();
        idle_stream.read_u8().await.unwrap();
        stop.send_replace(true);
        timeout(KEEP_ALIVE, &mut listener).await.unwrap_err();
        listener.abort();
        assert!(closes_within(KEEP_ALIVE, idle_stream).await);
    }

    #[tokio::test(start_paused = true)]
    async fn keeps_used_connection_open() {
        let (_listener, stream, _stop) = connected();
        let (mut sender, connection) =
            handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        for _ in 0..2 {
            let request = Request::post("http://node/").body(Body::empty()).unwrap();
            sender.send_request(request).await.unwrap();
            sleep(KEEP_ALIVE_TIMEOUT * 2).await;
        }
    }
}
