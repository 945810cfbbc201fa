//! Streams a backup to a client. A blocking thread reads from storage, with backpressure from the
//! client.
//!
//! An incomplete stream ends with an error, which makes the transport close the connection, so the
//! client cannot mistake a truncated backup for a complete one. Slow clients are disconnected
//! because each backup pins a RocksDB snapshot.

use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures::Stream;
use llm_config_archive::{Manifest, Reader, Summary};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::{Backups, failed};
use crate::error::{Result, ServiceError};

const CHUNK_BYTES: usize = 256 << 10;
/// Maximum number of queued chunks. A stream buffers this many chunks plus the one being filled.
const QUEUED_CHUNKS_MAX: usize = 4;
/// How long the reader thread sleeps when the queue is full.
const FULL_PAUSE: Duration = Duration::from_millis(5);

enum Part {
    Chunk(Bytes),
    Failed(ServiceError),
    /// Marks the stream as complete. If the channel closes before this is sent, the backup failed.
    End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Download {
    /// The backup is uncompressed, and counts as taken once it is sent.
    Plain,
    /// The backup is compressed, and counts as taken once the client confirms it.
    Confirmed,
}

pub struct BackupStream {
    pub manifest: Manifest,
    pub chunks: BackupChunks,
}

pub struct BackupChunks {
    first: Option<Bytes>,
    parts: Receiver<Part>,
    done: bool,
}

impl Backups {
    /// Starts a backup and waits for the first chunk, so that early failures produce a regular
    /// error response.
    pub(super) async fn stream_as(
        &self,
        download: Download,
        deadline: Instant,
    ) -> Result<BackupStream> {
        let inner = &self.inner;
        let Ok(permit) = inner.streams.clone().try_acquire_owned() else {
            inner.metrics.overloaded("backups");
            let reason = format!("{} backups are already running", inner.limits.streams);
            return Err(ServiceError::overloaded(reason));
        };
        let (sender, mut parts) = channel(QUEUED_CHUNKS_MAX);
        let mut out = Chunks {
            buffer: BytesMut::with_capacity(CHUNK_BYTES),
            sender,
            stall_timeout: inner.limits.stall_timeout,
            deadline: Instant::now() + inner.limits.stream_timeout,
            disconnected: false,
        };
        let replica = inner.replica.clone();
        let metrics = Arc::clone(&inner.metrics);
        // The task is detached. It exits when the channel closes or the stream times out.
        tokio::task::spawn_blocking(move || {
            let outcome =
                replica.backup_with(download == Download::Confirmed, &mut out).map_err(failed);
            if let Some(backup) = out.finish(outcome)
                && download == Download::Plain
            {
                metrics.backup_taken(backup.manifest.created_at_ms / 1000);
            }
            drop(permit);
        });
        let first = match tokio::time::timeout_at(deadline.into(), parts.recv()).await {
            Ok(Some(Part::Chunk(first))) => first,
            Ok(Some(Part::Failed(error))) => return Err(error),
            Ok(Some(Part::End) | None) => {
                return Err(ServiceError::internal("the backup is empty"));
            }
            Err(_) => {
                return Err(ServiceError::overloaded("timed out reading from storage"));
            }
        };
        let (manifest, _) = Reader::open(first.as_ref())
            .map_err(|error| ServiceError::internal(format!("invalid backup header: {error}")))?;
        Ok(BackupStream {
            manifest,
            chunks: BackupChunks { first: Some(first), parts, done: false },
        })
    }
}

impl BackupChunks {
    /// Returns the next chunk, or `None` once the stream has ended or failed.
    pub async fn next(&mut self) -> Option<Result<Bytes>> {
        if let Some(first) = self.first.take() {
            return Some(Ok(first));
        }
        if self.done {
            return None;
        }
        let part = self.parts.recv().await;
        self.done = !matches!(part, Some(Part::Chunk(_)));
        match part {
            Some(Part::Chunk(chunk)) => Some(Ok(chunk)),
            Some(Part::End) => None,
            Some(Part::Failed(error)) => Some(Err(error)),
            None => Some(Err(ServiceError::overloaded("the client read the backup too slowly"))),
        }
    }

    pub fn into_stream(self) -> impl Stream<Item = Result<Bytes>> + Send {
        futures::stream::unfold(self, |mut chunks| async move {
            let next = chunks.next().await?;
            Some((next, chunks))
        })
    }
}

struct Chunks {
    buffer: BytesMut,
    sender: Sender<Part>,
    stall_timeout: Duration,
    deadline: Instant,
    /// Set once the client has disconnected or timed out. Nothing is sent after that.
    disconnected: bool,
}

impl Chunks {
    fn send(&mut self, part: Part) -> io::Result<()> {
        let result = self.wait_and_send(part);
        self.disconnected |= result.is_err();
        result
    }

    fn wait_and_send(&self, mut part: Part) -> io::Result<()> {
        let stall_deadline = Instant::now() + self.stall_timeout;
        loop {
            match self.sender.try_send(part) {
                Ok(()) => return Ok(()),
                Err(TrySendError::Closed(_)) => return Err(io::ErrorKind::BrokenPipe.into()),
                Err(TrySendError::Full(unsent)) => part = unsent,
            }
            if Instant::now() >= stall_deadline.min(self.deadline) {
                return Err(io::ErrorKind::TimedOut.into());
            }
            thread::sleep(FULL_PAUSE);
        }
    }

    fn send_buffer(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let chunk = self.buffer.split().freeze();
        self.send(Part::Chunk(chunk))
    }

    /// Sends the final status and returns the summary if the backup was delivered. If the client
    /// has disconnected, this only closes the channel.
    fn finish(mut self, outcome: Result<Summary>) -> Option<Summary> {
        let end = match &outcome {
            Ok(_) => self.send_buffer().and_then(|()| self.send(Part::End)),
            Err(_) if self.disconnected => Err(io::ErrorKind::BrokenPipe.into()),
            Err(error) => self.send(Part::Failed(error.clone())),
        };
        if let Err(error) = end {
            tracing::warn!(reason = %error, "client aborted backup download");
            return None;
        }
        outcome.ok()
    }
}

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let remaining = CHUNK_BYTES - self.buffer.len();
        let length = bytes.len().min(remaining);
        self.buffer.extend_from_slice(&bytes[..length]);
        if self.buffer.len() == CHUNK_BYTES {
            self.send_buffer()?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.send_buffer()
    }
}
