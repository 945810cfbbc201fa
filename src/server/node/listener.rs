//! Serves HTTP/1.1 and HTTP/2 on a socket, with optional TLS. The protocol is detected from the
//! first bytes of each connection.
//!
//! Every resource that an unauthenticated client can consume is bounded: connections, streams,
//! header size, and the time allowed for the TLS handshake and the first request bytes. During
//! shutdown, the listener rejects new requests and lets in-flight requests finish.

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::rt::Timer;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use llm_config_net::tls::server::TlsStream;
use llm_config_net::tls::{Failures, Names, ServerTls, describe_handshake_error};
use llm_config_replica::StartError;
use llm_config_service::auth::peer::{ClientCertificate, Peer, PeerAddress};
use llm_config_service::metrics::Metrics;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, BufWriter, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Sleep, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Running;
use super::activity::{Activity, Counted, HttpService};

/// Timeout for completing the TLS handshake and receiving the first bytes.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than typical load balancer idle timeouts (60 to 600 seconds), so that the load balancer
/// closes idle connections first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(620);
/// How long a write can block before the client is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for an idle connection to close gracefully.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed `accept`, usually caused by too many open files, to avoid a busy loop.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
const HTTP1_BUFFER_BYTES: usize = 64 << 10;
const HTTP2_STREAMS_MAX: u32 = 1_024;
const HTTP2_HEADER_BYTES_MAX: u32 = 32 << 10;
const HTTP2_STREAM_WINDOW_BYTES: u32 = 512 << 10;
/// The maximum amount of unread data per connection. Unauthenticated clients can make the node
/// buffer this much on every connection.
const HTTP2_CONNECTION_WINDOW_BYTES: u32 = 1 << 20;
const HTTP2_SEND_BUFFER_BYTES: usize = 256 << 10;
const HTTP2_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);
const HTTP2_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Writes smaller than this are buffered. Larger writes bypass the buffer.
const WRITE_BUFFER_BYTES: usize = 16 << 10;
/// The HTTP/2 client connection preface (RFC 9113, section 3.4).
const HTTP2_PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The TLS handshake record type, which is the first byte a TLS client sends (RFC 8446, section
/// 5.1).
const TLS_HANDSHAKE: u8 = 22;

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

#[derive(Clone)]
pub(super) struct Listener<S> {
    name: &'static str,
    router: S,
    tls: Option<Arc<ServerTls>>,
    /// Logs connections that fail before sending a request.
    failures: Arc<Failures>,
    connections_max: usize,
    metrics: Arc<Metrics>,
    running: Running,
}

impl<A: HttpService> Listener<A> {
    pub(super) fn new(
        name: &'static str,
        router: A,
        tls: Option<Arc<ServerTls>>,
        connections_max: usize,
        metrics: &Arc<Metrics>,
        running: &Running,
    ) -> Self {
        let failures = Arc::new(Failures::new(format!("{name} listener")));
        let (metrics, running) = (Arc::clone(metrics), running.clone());
        Self { name, router, tls, failures, connections_max, metrics, running }
    }

    pub(super) fn start(self, socket: std::net::TcpListener) -> Result<(), StartError> {
        let socket = TcpListener::from_std(socket).map_err(|error| {
            StartError::Runtime(format!("failed to set up {} listener: {error}", self.name))
        })?;
        self.running.tasks.clone().spawn(self.serve(socket));
        Ok(())
    }

    /// Accepts connections until shutdown. Connections over the limit wait in the kernel's accept
    /// queue.
    async fn serve(self, listener: TcpListener) {
        self.metrics.known_listener(self.name, self.connections_max);
        let connections = Arc::new(Semaphore::new(self.connections_max));
        let accept_errors = Failures::new("failed to accept connection");
        loop {
            let connection = tokio::select! {
                () = self.running.closing.cancelled() => return,
                permit = Arc::clone(&connections).acquire_owned() => match permit {
                    Ok(permit) => tokio::select! {
                        () = self.running.closing.cancelled() => return,
                        result = listener.accept() => result.map(|socket| (socket, permit)),
                    },
                    // The semaphore is never closed.
                    Err(_) => return,
                },
            };
            match connection {
                Ok(((stream, address), permit)) => {
                    let this = self.clone();
                    let open = self.metrics.connection(self.name);
                    self.running.tasks.spawn(async move {
                        // Per-connection errors are routine, so ignore them.
                        let _result = this.serve_connection(stream, address).await;
                        drop((open, permit));
                    });
                }
                Err(error) => {
                    accept_errors.note(self.name, &error.to_string());
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    async fn serve_connection(&self, stream: TcpStream, address: SocketAddr) -> Outcome {
        stream.set_nodelay(true)?;
        let peer = Peer { address: PeerAddress::new(address), certificate: None };
        match &self.tls {
            None => {
                let Some(sniffed) = self.with_setup_timeout(SniffedStream::read(stream)).await?
                else {
                    return Ok(());
                };
                if sniffed.is_tls() {
                    self.failures.note(
                        address,
                        "client attempted TLS on a plaintext listener; set --tls-cert and --tls-key \
                         on the node, or connect with http://",
                    );
                    return Ok(());
                }
                self.serve_http(sniffed, peer).await
            }
            Some(tls) => {
                let setup = async {
                    let stream = self.accept_tls(tls, stream, address).await?;
                    let certificate = client_certificate(&stream)?;
                    Ok::<_, io::Error>((SniffedStream::read(stream).await?, certificate))
                };
                match self.with_setup_timeout(setup).await? {
                    Some((sniffed, certificate)) => {
                        self.serve_http(sniffed, Peer { certificate, ..peer }).await
                    }
                    None => Ok(()),
                }
            }
        }
    }

    /// Runs connection setup with a timeout. Returns `None` if the listener is shutting down.
    async fn with_setup_timeout<T>(
        &self,
        setup: impl Future<Output = io::Result<T>>,
    ) -> io::Result<Option<T>> {
        tokio::select! {
            () = self.running.closing.cancelled() => Ok(None),
            sniffed = timeout(SETUP_TIMEOUT, setup) => sniffed?.map(Some),
        }
    }

    async fn accept_tls(
        &self,
        tls: &ServerTls,
        stream: TcpStream,
        address: SocketAddr,
    ) -> io::Result<TlsStream<TcpStream>> {
        tls.acceptor().accept(stream).await.inspect_err(|error| {
            if let Some(reason) = describe_handshake_error(error) {
                self.metrics.tls_handshake_failed(self.name);
                self.failures.note(address, &format!("TLS handshake failed: {reason}"));
            }
        })
    }

    async fn serve_http<S>(&self, sniffed: SniffedStream<S>, peer: Peer) -> Outcome
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let builder = protocol(sniffed.is_http2(), TokioTimer::new());
        let activity = Arc::new(Activity::new());
        let stop = CancellationToken::new();
        let inner = Counted::new(self.router.clone(), peer, Arc::clone(&activity), stop.clone());
        let service = TowerToHyperService::new(inner);
        let connection = builder.serve_connection(TokioIo::new(sniffed), service);
        let mut connection = pin!(connection);
        let is_idle = async {
            tokio::select! {
                () = activity.idle_for(IDLE_TIMEOUT) => true,
                () = stop.cancelled() => false,
                () = self.running.closing.cancelled() => false,
            }
        };
        let is_idle = tokio::select! {
            // Poll the connection first, because most wake-ups are for it.
            biased;
            done = &mut connection => return done,
            is_idle = is_idle => is_idle,
        };
        if stop.is_cancelled() {
            return Ok(());
        }
        connection.as_mut().graceful_shutdown();
        if is_idle {
            return timeout(CLOSE_TIMEOUT, connection).await?;
        }
        tokio::select! {
            () = stop.cancelled() => Ok(()),
            done = connection => done,
            () = self.running.abort.cancelled() => Ok(()),
        }
    }
}

fn client_certificate(stream: &TlsStream<TcpStream>) -> io::Result<Option<ClientCertificate>> {
    let cert = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let names = cert.map(Names::of).transpose().map_err(io::Error::other)?;
    Ok(names.map(ClientCertificate::new))
}

fn protocol(
    http2: bool,
    timer: impl Timer + Clone + Send + Sync + 'static,
) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(timer.clone())
        // hyper starts this timer at the end of the previous request.
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(HTTP1_BUFFER_BYTES);
    builder
        .http2()
        .timer(timer)
        .max_concurrent_streams(HTTP2_STREAMS_MAX)
        .max_header_list_size(HTTP2_HEADER_BYTES_MAX)
        .initial_stream_window_size(HTTP2_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(HTTP2_CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(HTTP2_SEND_BUFFER_BYTES)
        .keep_alive_interval(HTTP2_KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(HTTP2_KEEP_ALIVE_TIMEOUT);
    if http2 { builder.http2_only() } else { builder.http1_only() }
}

/// A connection whose first bytes have been read to detect the protocol. hyper-util can do this
/// too, but without a timeout.
struct SniffedStream<S> {
    stream: BufWriter<S>,
    first: [u8; HTTP2_PREFACE.len()],
    read: usize,
    replayed: usize,
    /// The write timeout, which is armed while the socket is not writable.
    blocked: Option<Pin<Box<Sleep>>>,
    /// Whether a flush has already yielded to other tasks.
    has_yielded: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> SniffedStream<S> {
    async fn read(stream: S) -> io::Result<Self> {
        let mut this = Self {
            stream: BufWriter::with_capacity(WRITE_BUFFER_BYTES, stream),
            first: [0; HTTP2_PREFACE.len()],
            read: 0,
            replayed: 0,
            blocked: None,
            has_yielded: false,
        };
        while this.read < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&this.first[..this.read])
        {
            match this.stream.read(&mut this.first[this.read..]).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                n => this.read += n,
            }
        }
        Ok(this)
    }

    /// Yields once before flushing so that responses from other ready tasks are batched into one
    /// system call.
    fn yield_before_flush(&mut self, cx: &Context<'_>) -> bool {
        let should_yield = !self.has_yielded && self.is_http2() && !self.stream.buffer().is_empty();
        self.has_yielded = true;
        if should_yield {
            cx.waker().wake_by_ref();
        }
        should_yield
    }

    /// Fails a pending write once it has been blocked for `WRITE_TIMEOUT`.
    fn with_write_timeout<T>(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if result.is_ready() {
            self.blocked = None;
            return result;
        }
        let timer = self.blocked.get_or_insert_with(|| Box::pin(sleep(WRITE_TIMEOUT)));
        match timer.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }

    fn is_http2(&self) -> bool {
        self.first == *HTTP2_PREFACE
    }

    fn is_tls(&self) -> bool {
        self.first[0] == TLS_HANDSHAKE
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for SniffedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let pending = &self.first[self.replayed..self.read];
        if pending.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let n = pending.len().min(buf.remaining());
        buf.put_slice(&pending[..n]);
        self.replayed += n;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for SniffedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.with_write_timeout(cx, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.with_write_timeout(cx, result)
    }

    /// Disabled for HTTP/2 so that small chunks are copied into frames instead of being flushed one
    /// at a time.
    fn is_write_vectored(&self) -> bool {
        !self.is_http2() && self.stream.is_write_vectored()
    }

    /// The write timeout also applies here, because the TLS layer buffers writes and only blocks on
    /// flush.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.yield_before_flush(cx) {
            return Poll::Pending;
        }
        let result = Pin::new(&mut self.stream).poll_flush(cx);
        if result.is_ready() {
            self.has_yielded = false;
        }
        self.with_write_timeout(cx, result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.with_write_timeout(cx, result)
    }
}

#[cfg(test)]
#[path = "../../net/tests/authority/mod.rs"]
mod authority;

#[cfg(test)]
mod tests {
    use axum::{Extension, Router};
    use llm_config_net::tls::pki_types::pem::PemObject as _;
    use llm_config_net::tls::pki_types::{CertificateDer, PrivateKeyDer};
    use llm_config_net::tls::{File, Files, TlsConnector, client, provider};
    use parking_lot::Mutex;
    use rustls::{ClientConfig, RootCertStore};
    use std::time::Instant;
    use tokio::io::AsyncWriteExt;

    use super::authority::{Issued, TestCa};
    use super::*;

    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";

    struct TestServer {
        address: std::net::SocketAddr,
        metrics: Arc<Metrics>,
        running: Running,
    }

    impl TestServer {
        /// Opens a keep-alive connection and completes one request on it.
        async fn idle_connection(&self) -> TcpStream {
            let mut stream = TcpStream::connect(self.address).await.unwrap();
            stream.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
            stream.read_exact(&mut [0; 12]).await.unwrap();
            stream
        }

        async fn close(&self) {
            self.running.closing.cancel();
            self.running.tasks.close();
            let shutdown = timeout(Duration::from_secs(10), self.running.tasks.wait());
            shutdown.await.expect("connections should close");
        }
    }

    async fn serve(
        router: Router,
        connections_max: usize,
        tls: Option<Arc<ServerTls>>,
    ) -> TestServer {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        socket.set_nonblocking(true).unwrap();
        let address = socket.local_addr().unwrap();
        let (metrics, running) = (Arc::new(Metrics::new()), Running::default());
        let listener = Listener::new("http", router, tls, connections_max, &metrics, &running);
        listener.start(socket).unwrap();
        TestServer { address, metrics, running }
    }

    fn hello() -> Router {
        Router::new().route("/", axum::routing::get(|| async { "hello" }))
    }

    fn echo_peer() -> Router {
        let handler = async |peer: Extension<PeerAddress>,
                             cert: Option<Extension<ClientCertificate>>| {
            let name = cert.and_then(|cert| cert.names().common_name.clone());
            format!("{} {}", peer.0.0, name.as_deref().unwrap_or("anonymous"))
        };
        Router::new().route("/", axum::routing::get(handler))
    }

    fn server_tls(ca: &TestCa, clients: &TestCa) -> Arc<ServerTls> {
        let dir = tempfile::tempdir().unwrap();
        let paths = ca.issue("server", &["localhost"]).write(dir.path(), "server");
        let ca = dir.path().join("ca.pem");
        std::fs::write(&ca, clients.pem()).unwrap();
        let file = |option, path| File { option, path };
        let files = Files {
            certificate: file("--tls-cert", paths.certificate),
            key: file("--tls-key", paths.key),
        };
        ServerTls::for_clients(files, Some(file("--tls-client-ca", ca)), Default::default())
            .unwrap()
    }

    async fn connect(
        server: &TestServer,
        ca: &TestCa,
        client_cert: Option<Issued>,
    ) -> io::Result<client::TlsStream<TcpStream>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca.pem().as_bytes()).unwrap()).unwrap();
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let config = match client_cert {
            None => builder.with_no_client_auth(),
            Some(cert) => {
                let chain = CertificateDer::from_pem_slice(cert.certificate.as_bytes()).unwrap();
                let key = PrivateKeyDer::from_pem_slice(cert.key.as_bytes()).unwrap();
                builder.with_client_auth_cert(vec![chain], key).unwrap()
            }
        };
        let stream = TcpStream::connect(server.address).await.unwrap();
        let name = "localhost".try_into().unwrap();
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }

    async fn round_trip<S>(stream: &mut S, request: &[u8]) -> String
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        stream.write_all(request).await.unwrap();
        let mut response = Vec::new();
        timeout(Duration::from_secs(10), stream.read_to_end(&mut response)).await.unwrap().unwrap();
        String::from_utf8_lossy(&response).into_owned()
    }

    #[tokio::test]
    async fn serves_request_sent_byte_by_byte() {
        let server = serve(hello(), 10, None).await;
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        for byte in &REQUEST[..REQUEST.len() - 1] {
            stream.write_all(&[*byte]).await.unwrap();
            stream.flush().await.unwrap();
        }
        let response = round_trip(&mut stream, &REQUEST[REQUEST.len() - 1..]).await;
        assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("hello"), "{response}");
    }

    #[tokio::test]
    async fn serves_http2_with_prior_knowledge() {
        let server = serve(hello(), 10, None).await;
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(HTTP2_PREFACE).await.unwrap();
        stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        let mut frame = [0; 9];
        timeout(Duration::from_secs(10), stream.read_exact(&mut frame)).await.unwrap().unwrap();
        assert_eq!(frame[3], 4, "expected a SETTINGS frame: {frame:?}");
    }

    #[tokio::test]
    async fn shutdown_closes_idle_connections_and_rejects_new_ones() {
        let server = serve(hello(), 10, None).await;
        let _idle = server.idle_connection().await;
        server.close().await;
        assert!(TcpStream::connect(server.address).await.is_err());
    }

    #[tokio::test]
    async fn queues_connections_over_limit() {
        let server = serve(hello(), 1, None).await;
        let first = server.idle_connection().await;
        let mut second = TcpStream::connect(server.address).await.unwrap();
        second.write_all(REQUEST).await.unwrap();
        let page = server.metrics.render().unwrap();
        assert!(page.contains("llm_config_connections{listener=\"http\"} 1"), "{page}");
        drop(first);
        assert!(round_trip(&mut second, b"").await.starts_with("HTTP/1.1 200"));
    }

    /// A timer that records every requested delay.
    #[derive(Clone, Default)]
    struct RecordingTimer(Arc<Mutex<Vec<Duration>>>);

    impl Timer for RecordingTimer {
        fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
            self.0.lock().push(duration);
            TokioTimer::new().sleep(duration)
        }

        fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
            self.sleep(deadline.saturating_duration_since(Instant::now()))
        }
    }

    #[tokio::test]
    async fn idle_timeout_exceeds_load_balancer_timeouts() {
        let waits = RecordingTimer::default();
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let service = TowerToHyperService::new(hello());
        let builder = protocol(false, waits.clone());
        let connection = builder.serve_connection(TokioIo::new(server), service);
        let talk = async {
            client.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
            let mut response = Vec::new();
            while !response.ends_with(b"hello") {
                client.read_buf(&mut response).await.unwrap();
            }
            client.shutdown().await.unwrap();
        };
        let (result, ()) = tokio::join!(connection, talk);
        result.unwrap();
        let waits = waits.0.lock();
        let shortest = waits.iter().min().expect("an idle timeout should be set");
        assert!(*shortest >= Duration::from_secs(600), "{waits:?}");
    }

    #[derive(Default)]
    struct CountingWriter {
        writes: usize,
        written: Vec<u8>,
    }

    impl AsyncWrite for CountingWriter {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.writes += 1;
            self.written.extend_from_slice(bytes);
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn batches_ready_responses_into_one_write() {
        let mut connection = SniffedStream {
            stream: BufWriter::new(tokio::io::join(tokio::io::empty(), CountingWriter::default())),
            first: *HTTP2_PREFACE,
            read: 0,
            replayed: 0,
            blocked: None,
            has_yielded: false,
        };
        for flushes in 1..=2 {
            let mut more = 0;
            std::future::poll_fn(|cx| {
                // Each of the first three polls produces one more response.
                if more < 3 {
                    more += 1;
                    let result = Pin::new(&mut connection).poll_write(cx, b"result");
                    assert!(matches!(result, Poll::Ready(Ok(6))), "{result:?}");
                }
                Pin::new(&mut connection).poll_flush(cx)
            })
            .await
            .unwrap();
            let output = connection.stream.get_ref().writer();
            assert_eq!(
                (output.writes, output.written.len()),
                (flushes, flushes * 12),
                "expected two responses per write"
            );
        }
    }

    #[tokio::test]
    async fn attaches_peer_address() {
        let server = serve(echo_peer(), 10, None).await;
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let local_addr = stream.local_addr().unwrap();
        let response = round_trip(&mut stream, REQUEST).await;
        assert!(response.ends_with(&format!("{local_addr} anonymous")), "{response}");
    }

    #[tokio::test]
    async fn attaches_client_certificate() {
        let (ca, clients) = (TestCa::new("a"), TestCa::new("b"));
        let server = serve(echo_peer(), 10, Some(server_tls(&ca, &clients))).await;
        let robot = clients.issue("robot", &[]);
        for (client, name) in [(Some(robot), "robot"), (None, "anonymous")] {
            let mut stream = connect(&server, &ca, client).await.unwrap();
            let local_addr = stream.get_ref().0.local_addr().unwrap();
            let response = round_trip(&mut stream, REQUEST).await;
            assert!(response.ends_with(&format!("{local_addr} {name}")), "{response}");
        }
    }

    #[tokio::test]
    async fn pending_handshakes_count_toward_limit_and_close_on_shutdown() {
        let ca = TestCa::new("a");
        let server = serve(hello(), 1, Some(server_tls(&ca, &ca))).await;
        let silent = TcpStream::connect(server.address).await.unwrap();
        let mut second = std::pin::pin!(connect(&server, &ca, None));
        let early = timeout(Duration::from_millis(200), second.as_mut()).await;
        assert!(early.is_err(), "the connection limit should be reached");
        drop(silent);
        let mut stream = timeout(Duration::from_secs(10), second).await.unwrap().unwrap();
        assert!(round_trip(&mut stream, REQUEST).await.ends_with("hello"));

        let _silent = TcpStream::connect(server.address).await.unwrap();
        server.close().await;
    }

    #[tokio::test]
    async fn counts_failed_handshakes_but_not_empty_connections() {
        let ca = TestCa::new("a");
        let server = serve(hello(), 10, Some(server_tls(&ca, &ca))).await;
        drop(TcpStream::connect(server.address).await.unwrap());
        let mut plain = TcpStream::connect(server.address).await.unwrap();
        plain.write_all(REQUEST).await.unwrap();
        let mut alert = Vec::new();
        // The connection may close before or after the alert is read.
        let _result = plain.read_to_end(&mut alert).await;
        assert!(!String::from_utf8_lossy(&alert).contains("HTTP"));
        let page = server.metrics.render().unwrap();
        let line = "tls_handshake_failures_total{listener=\"http\"} 1\n";
        assert!(page.contains(line), "{page}");
    }
}
