//! The production platform, backed by the operating system.

use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use rustix::process::geteuid;
pub(crate) use tokio::net::TcpListener;
use tokio::net::TcpStream;
use tokio::runtime::{Handle, RuntimeFlavor};
use tonic::transport::server::TcpIncoming;

pub(crate) use std::{fs, os};
pub(crate) use tokio::task::spawn_blocking;

/// Runs disk I/O on the current thread after moving its other tasks to another worker. A single
/// blocked tokio worker can stall all timers and sockets (tokio #4730).
pub(crate) fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        Ok(_) | Err(_) => work(),
    }
}

/// Removes the permissions of the group and of other users. Returns false and changes nothing if
/// `path` belongs to another user, or is a shared directory such as `/tmp`.
pub(crate) fn restrict_to_owner(path: &Path) -> io::Result<bool> {
    const STICKY: u32 = 0o1000;
    const GROUP_AND_OTHERS: u32 = 0o077;
    let metadata = fs::metadata(path)?;
    let mode = metadata.mode() & 0o7777;
    if metadata.uid() != geteuid().as_raw() || mode & STICKY != 0 {
        return Ok(false);
    }
    if mode & GROUP_AND_OTHERS != 0 {
        fs::set_permissions(path, fs::Permissions::from_mode(mode & !GROUP_AND_OTHERS))?;
    }
    Ok(true)
}

/// A handle to a thread that processes a queue.
pub(crate) type QueueThread = std::thread::JoinHandle<()>;

/// Spawns a thread that calls `turn` with each queued item, or with a timeout error if the queue
/// stays empty for `idle`. The thread exits when `turn` returns false.
pub(crate) fn serve_queue<R: Send + 'static>(
    name: &str,
    queue: Receiver<R>,
    idle: Duration,
    mut turn: impl FnMut(Result<R, RecvTimeoutError>, &Receiver<R>) -> bool + Send + 'static,
) -> io::Result<QueueThread> {
    std::thread::Builder::new()
        .name(name.into())
        .spawn(move || while turn(queue.recv_timeout(idle), &queue) {})
}

/// Runs jobs sequentially in the background. Dropping it waits for the last job to finish.
#[derive(Default)]
pub(crate) struct Background(Option<std::thread::JoinHandle<()>>);

impl Background {
    pub(crate) fn run(
        &mut self,
        name: &str,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        let previous = std::mem::take(self);
        let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
            drop(previous);
            work();
        });
        self.0 = Some(thread?);
        Ok(())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        drop(self.0.take().map(std::thread::JoinHandle::join));
    }
}

/// The number of snapshot chunks to read ahead of the network.
pub(crate) const READ_AHEAD: usize = 4;

/// Sends a message, blocking while the channel is full. Returns false if the receiver was dropped.
pub(crate) fn hand_over<T>(sender: &tokio::sync::mpsc::Sender<T>, message: T) -> bool {
    sender.blocking_send(message).is_ok()
}

/// The listener for peer connections.
pub type Listener = std::net::TcpListener;

/// Returns the capacity and free space, in bytes, of the file system containing `path`.
pub(crate) fn disk_space(path: &Path) -> io::Result<(u64, u64)> {
    let disk = rustix::fs::statvfs(path)?;
    // Like `df`, count blocks reserved for root as neither free nor used.
    let reserved = disk.f_bfree.saturating_sub(disk.f_bavail);
    Ok((disk.f_blocks.saturating_sub(reserved) * disk.f_frsize, disk.f_bavail * disk.f_frsize))
}

/// Preallocates space for a file. An fsync is faster when the file size doesn't change.
pub(crate) fn reserve(file: &fs::File, from: u64, to: u64) {
    // On macOS, rustix would allocate `to` additional bytes on every call.
    if cfg!(target_os = "macos") {
        return;
    }
    let flags = rustix::fs::FallocateFlags::empty();
    // Ignore failures. Subsequent writes will allocate the space and report any errors.
    let _ = rustix::fs::fallocate(file, flags, from, to.saturating_sub(from));
}

/// Returns the local wall clock time in milliseconds since the Unix epoch. This clock can be wrong,
/// so use [`crate::ClusterClock`] for anything that is stored or compared with a stored time.
#[must_use]
pub fn wall_clock_ms() -> u64 {
    let since =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Starts accepting connections.
pub(crate) fn listen(listener: Listener) -> io::Result<TcpListener> {
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Returns a stream of incoming plaintext connections.
pub(crate) fn incoming(listener: TcpListener) -> TcpIncoming {
    // Set `TCP_NODELAY` here because the server builder only sets it on sockets that it binds
    // itself. Without it, small responses can be held up for 40 ms by delayed ACKs.
    TcpIncoming::from(listener).with_nodelay(Some(true))
}

/// Resolves `host:port` to socket addresses.
pub(crate) async fn resolve(name: String) -> io::Result<Vec<String>> {
    Ok(tokio::net::lookup_host(name).await?.map(|address| address.to_string()).collect())
}

/// How long sent data can remain unacknowledged before the connection is dropped. A slow link still
/// acknowledges some data, so it is not treated as dead.
#[cfg(target_os = "linux")]
const TCP_USER_TIMEOUT_MS: u32 = 2_000;

/// Connects to a socket address returned by [`resolve`].
pub(crate) async fn connect(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let connecting = tokio::time::timeout(timeout, TcpStream::connect(address));
    let stream = connecting.await.map_err(|_| io::ErrorKind::TimedOut)??;
    stream.set_nodelay(true)?;
    #[cfg(target_os = "linux")]
    rustix::net::sockopt::set_tcp_user_timeout(&stream, TCP_USER_TIMEOUT_MS)?;
    Ok(stream)
}
