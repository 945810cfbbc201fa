//! The platform used in deterministic simulation. Files are stored on a simulated disk, threads and
//! blocking calls run as async tasks, and the [`World`] provides the network and clocks.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::Connected;

pub(crate) use llm_config_simdisk::{fs, os};

/// Does nothing, because the simulated disk has no permissions.
#[allow(clippy::unnecessary_wraps, reason = "the signature matches the real platform's")]
pub(crate) fn restrict_to_owner(_path: &Path) -> io::Result<bool> {
    Ok(true)
}

/// The environment in which simulated nodes run. All methods are called from within a node.
pub trait World: Send + Sync {
    /// Connects to another node.
    fn connect(
        &self,
        address: String,
    ) -> Pin<Box<dyn Future<Output = io::Result<Connection>> + Send>>;

    /// Returns the calling node's wall clock time in milliseconds since the Unix epoch.
    fn wall_clock_ms(&self) -> u64;

    /// Returns the calling node's current disk latency, or `None` while the disk is unresponsive.
    fn disk_latency(&self) -> Option<Duration>;
}

static WORLD: OnceLock<Box<dyn World>> = OnceLock::new();

/// Installs the simulated world. Must be called only once per process.
pub fn set_world(world: Box<dyn World>) {
    assert!(WORLD.set(world).is_ok(), "the simulated world is already set");
}

#[allow(clippy::expect_used, reason = "the simulation cannot run without a world")]
fn world() -> &'static dyn World {
    WORLD.get().expect("`set_world` must be called first").as_ref()
}

/// A bidirectional byte stream.
trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// A connection between two nodes.
pub struct Connection(Box<dyn Wire>);

impl Connection {
    /// Creates a connection from a byte stream.
    pub fn new(wire: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        Self(Box::new(wire))
    }
}

impl Connected for Connection {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// A listener for peer connections. The simulator accepts connections and forwards them over a
/// channel.
#[derive(Debug)]
pub struct Listener {
    inbound: mpsc::Receiver<Connection>,
}

impl Listener {
    /// Creates a listener that receives connections from the channel.
    #[must_use]
    pub fn new(inbound: mpsc::Receiver<Connection>) -> Self {
        Self { inbound }
    }
}

/// The smallest step of simulated time.
const TICK: Duration = Duration::from_millis(1);

pub(crate) fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// Sleeps for the simulated disk latency.
async fn wait_for_disk() {
    loop {
        match world().disk_latency() {
            Some(latency) => return tokio::time::sleep(latency.max(TICK)).await,
            None => tokio::time::sleep(TICK).await,
        }
    }
}

pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(async move {
        wait_for_disk().await;
        work()
    })
}

/// Runs jobs inline instead of in the background.
#[derive(Default)]
pub(crate) struct Background;

impl Background {
    #[allow(
        clippy::unnecessary_wraps,
        clippy::unused_self,
        reason = "matches the real platform's signature"
    )]
    pub(crate) fn run(
        &mut self,
        _name: &str,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        work();
        Ok(())
    }
}

/// Processes the previously dequeued request and dequeues the next one. Returns `None` if the queue
/// is empty, and `Some(false)` once processing has stopped.
type Turn = Box<dyn FnMut() -> Option<bool> + Send>;

/// A handle to a task that processes a queue.
pub(crate) struct QueueThread(Arc<Mutex<Turn>>);

impl QueueThread {
    /// Processes all remaining requests.
    pub(crate) fn join(self) -> Result<(), String> {
        let mut turn = self.0.lock();
        while turn() == Some(true) {}
        Ok(())
    }
}

/// Spawns a task that processes the queue. The disk latency elapses before the first request is
/// handled, and requests that arrive in the meantime are handled along with it.
#[allow(clippy::unnecessary_wraps, reason = "spawning a real thread can fail")]
pub(crate) fn serve_queue<R: Send + 'static>(
    _name: &str,
    queue: Receiver<R>,
    idle: Duration,
    mut turn: impl FnMut(Result<R, RecvTimeoutError>, &Receiver<R>) -> bool + Send + 'static,
) -> io::Result<QueueThread> {
    let mut idle_time = Duration::ZERO;
    let mut first = None;
    // Drop the receiver when processing stops, as a real thread would, so that later sends fail.
    let mut receiver = Some(queue);
    let turn: Turn = Box::new(move || {
        let Some(queue) = &receiver else { return Some(false) };
        if let Some(first) = first.take()
            && !turn(first, queue)
        {
            receiver = None;
            return Some(false);
        }
        first = match queue.try_recv() {
            Ok(request) => Some(Ok(request)),
            Err(TryRecvError::Disconnected) => Some(Err(RecvTimeoutError::Disconnected)),
            Err(TryRecvError::Empty) if idle_time >= idle => Some(Err(RecvTimeoutError::Timeout)),
            Err(TryRecvError::Empty) => {
                idle_time += TICK;
                return None;
            }
        };
        idle_time = Duration::ZERO;
        Some(true)
    });
    let thread = QueueThread(Arc::new(Mutex::new(turn)));
    let turn = Arc::clone(&thread.0);
    tokio::spawn(async move {
        loop {
            let next = turn.lock()();
            match next {
                Some(true) => wait_for_disk().await,
                Some(false) => return,
                None => tokio::time::sleep(TICK).await,
            }
        }
    });
    Ok(thread)
}

/// Large enough for every chunk of a snapshot, because the reader cannot block in simulation.
pub(crate) const READ_AHEAD: usize = 16_384;

pub(crate) fn hand_over<T>(sender: &tokio::sync::mpsc::Sender<T>, message: T) -> bool {
    sender.try_send(message).is_ok()
}

/// Reports a disk that never fills up.
#[allow(clippy::unnecessary_wraps, reason = "querying a real disk can fail")]
pub(crate) fn disk_space(_path: &Path) -> io::Result<(u64, u64)> {
    Ok((1 << 40, 1 << 40))
}

pub(crate) fn reserve(file: &fs::File, _from: u64, to: u64) {
    drop(file.set_len(to));
}

#[must_use]
pub fn wall_clock_ms() -> u64 {
    world().wall_clock_ms()
}

/// A stand-in for tokio's `TcpListener`. TLS is not simulated.
pub(crate) struct TcpListener(Listener);

impl TcpListener {
    #[allow(clippy::unused_async, reason = "matches tokio's signature")]
    pub(crate) async fn accept(&self) -> io::Result<(tokio::net::TcpStream, SocketAddr)> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[allow(clippy::unnecessary_wraps, reason = "listening on a real socket can fail")]
pub(crate) fn listen(listener: Listener) -> io::Result<TcpListener> {
    Ok(TcpListener(listener))
}

pub(crate) fn incoming(listener: TcpListener) -> impl Stream<Item = io::Result<Connection>> {
    ReceiverStream::new(listener.0.inbound).map(Ok)
}

/// Returns the name unchanged, because the simulated network connects by name.
#[allow(clippy::unused_async, reason = "matches the real platform's signature")]
pub(crate) async fn resolve(name: String) -> io::Result<Vec<String>> {
    Ok(vec![name])
}

pub(crate) async fn connect(address: &str, timeout: Duration) -> io::Result<Connection> {
    tokio::time::timeout(timeout, world().connect(address.to_owned())).await?
}
