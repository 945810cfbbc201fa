//! Limits the threads and memory that large reads use, so that they cannot starve writes.
//!
//! A resolve waits for memory, because many applications often start at the same time. Other large
//! reads fail with a retryable `OVERLOADED` error while the memory is in use.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use llm_config_replica::View;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout_at;

use crate::error::{Result, ServiceError};
use crate::request_log::{Stage, Wait};
use crate::util::single_flight::SingleFlight;
use crate::{Context, Service};

/// Smaller responses need no reservation, so they never wait for slow clients.
pub const LARGE_BYTES: usize = 64 << 10;
const THREADS: usize = 16;
/// Resolves use only some of the threads, because writes also read from storage.
const RESOLVE_THREADS: usize = 4;

pub(crate) struct LargeReads {
    threads: Arc<Semaphore>,
    pub(crate) resolve_threads: Semaphore,
    /// Memory for resolved values. A request keeps its values while it waits for response memory, so
    /// a single pool could deadlock.
    pub(crate) values: MemoryPool,
    responses: MemoryPool,
    bodies: SingleFlight<String, Body>,
}

impl LargeReads {
    pub(crate) fn new(pool_bytes: usize) -> Self {
        Self {
            threads: Arc::new(Semaphore::new(THREADS)),
            resolve_threads: Semaphore::new(RESOLVE_THREADS),
            values: MemoryPool::new(pool_bytes),
            responses: MemoryPool::new(pool_bytes),
            bodies: SingleFlight::default(),
        }
    }
}

pub(crate) struct MemoryPool {
    free_bytes: Arc<Semaphore>,
    bytes: u32,
}

/// Memory that is reserved until the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Reservation {
    _permit: Option<Arc<OwnedSemaphorePermit>>,
}

impl MemoryPool {
    fn new(bytes: usize) -> Self {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        Self { free_bytes: Arc::new(Semaphore::new(bytes as usize)), bytes }
    }

    /// One slow client must not be able to reserve the whole pool.
    fn charge(&self, bytes: usize) -> u32 {
        let charged = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.bytes / 2);
        if bytes < LARGE_BYTES { 0 } else { charged }
    }

    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let permit =
            Arc::clone(&self.free_bytes).try_acquire_many_owned(self.charge(bytes)).ok()?;
        Some(Reservation { _permit: Some(Arc::new(permit)) })
    }

    pub(crate) async fn reserve(&self, bytes: usize) -> Reservation {
        let permit = Arc::clone(&self.free_bytes).acquire_many_owned(self.charge(bytes)).await;
        Reservation { _permit: permit.ok().map(Arc::new) }
    }
}

impl Reservation {
    /// Keeps the reservation until `bytes` is freed. A connection buffers the bytes long after it
    /// has dropped the response.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Body { bytes, _guard: Box::new(self) })
    }
}

struct Body {
    bytes: Bytes,
    _guard: Box<dyn Any + Send + Sync>,
}

impl AsRef<[u8]> for Body {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Service {
    /// Reserves memory for a response that has already been read.
    pub fn reserve_response(&self, bytes: usize) -> Result<Reservation> {
        self.inner.large_reads.responses.try_reserve(bytes).ok_or_else(|| self.reads_overloaded())
    }

    /// Encodes `source` as a response body of about `bytes` bytes, once memory is available. Requests
    /// with the same `content_id` share one body until all of them have been sent.
    pub async fn encode_response<T: Send + Sync + 'static>(
        &self,
        context: &Context,
        content_id: Option<String>,
        (source, bytes): (T, usize),
        encode: impl FnOnce(&T) -> Result<Bytes> + Send + 'static,
    ) -> Result<Bytes> {
        if bytes < LARGE_BYTES {
            return encode(&source);
        }
        let reads = &self.inner.large_reads;
        let is_shared = content_id.is_some();
        let body = reads.bodies.get(content_id, async move {
            let reservation = reads.responses.reserve(bytes).await;
            let encoding = self.on_thread(move || {
                let bytes = encode(&source)?;
                // Keep the source, so that later requests find this body without reading storage.
                Ok(Body { bytes, _guard: Box::new((reservation, is_shared.then_some(source))) })
            });
            encoding.await
        });
        self.until_deadline(context, body).await.map(Bytes::from_owner)
    }

    /// Like [`Self::encode_response`], for a body from the cache. It also needs a reservation, because
    /// a slow client can keep it in memory after its eviction.
    pub(crate) async fn reuse_response(
        &self,
        context: &Context,
        content_id: Option<String>,
        bytes: Bytes,
    ) -> Result<Bytes> {
        if bytes.len() < LARGE_BYTES {
            return Ok(bytes);
        }
        let reads = &self.inner.large_reads;
        let body = reads.bodies.get(content_id, async move {
            Ok(Body { _guard: Box::new(reads.responses.reserve(bytes.len()).await), bytes })
        });
        self.until_deadline(context, body).await.map(Bytes::from_owner)
    }

    /// Runs a long read on a blocking thread, so that it does not delay other requests.
    pub(crate) async fn on_view<T: Send + 'static>(
        &self,
        context: &Context,
        read: impl FnOnce(&View, u64) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let service = self.clone();
        let task = self.on_thread(move || {
            let started_at = Instant::now();
            let (view, revision) = service.view()?;
            let result = read(&view, revision);
            service.metrics.storage_read("scan", started_at.elapsed());
            Ok((result, revision))
        });
        let read = timeout_at(context.deadline.into(), task).await;
        let (result, revision) = read.map_err(|_| ServiceError::overloaded("read timed out"))??;
        self.await_published(context, revision).await?;
        result
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let _wait = Wait::start(Stage::Storage);
        let slot = Arc::clone(&self.inner.large_reads.threads).acquire_owned().await;
        // Return the slot with the result, so that uncollected results cannot pile up.
        let joined = tokio::task::spawn_blocking(move || (work(), slot)).await;
        joined.map_err(|error| ServiceError::internal(format!("read failed: {error}")))?.0
    }

    /// Limits the time that a large read spends waiting for threads and memory.
    pub(crate) async fn until_deadline<T>(
        &self,
        context: &Context,
        read: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let _wait = Wait::start(Stage::Storage);
        timeout_at(context.deadline.into(), read).await.map_err(|_| self.reads_overloaded())?
    }

    fn reads_overloaded(&self) -> ServiceError {
        self.metrics.overloaded("large_reads");
        ServiceError::overloaded("too many large reads in flight")
    }
}
