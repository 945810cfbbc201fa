//! Writes the cache file in the background, so that a slow disk doesn't delay updates.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use super::Clock;
use super::cache_file::{Body, CacheFile, Saved, Unusable};
use crate::error::Error;

type Write = Box<dyn Fn(&CacheFile, SystemTime) -> Result<(), String> + Send>;

pub(super) struct Saver {
    file: Option<CacheFile>,
    clock: Arc<Clock>,
    pending: Mutex<Option<Write>>,
    /// Held during a write, so that older values never replace newer ones.
    writing: Mutex<()>,
    pub(super) scheduled: Notify,
}

impl Saver {
    pub(super) fn new(file: Option<CacheFile>, clock: Arc<Clock>) -> Self {
        let (pending, writing, scheduled) = Default::default();
        Self { file, clock, pending, writing, scheduled }
    }

    /// Loads the cache file. If it is a foreign file, caching is disabled so that it is never
    /// overwritten.
    pub(super) async fn load<B: Body>(&mut self) -> Result<Option<Saved<B>>, Error> {
        let Some(file) = self.file.clone() else { return Ok(None) };
        let path = file.path.clone();
        let result = spawn_blocking(move || file.load()).await;
        let reason = match result.map_err(|_| Error::Stopped { what: "the runtime" })? {
            Ok(saved) => return Ok(Some(saved)),
            Err(Unusable::Missing) => return Ok(None),
            Err(Unusable::Corrupt(reason)) => reason,
            Err(Unusable::Foreign(reason)) => {
                self.file = None;
                reason
            }
        };
        tracing::warn!(file = %path.display(), %reason, "ignoring cache file");
        Err(Error::CacheFile { path, reason })
    }

    /// Replaces the pending write. `values` is called when the write starts.
    pub(super) fn schedule<B: Body>(&self, values: impl Fn() -> B + Send + 'static) {
        if self.file.is_some() {
            *self.pending() = Some(Box::new(move |file, time| file.save(&values(), time)));
            self.scheduled.notify_one();
        }
    }

    /// Runs [`Saver::flush`] without blocking the runtime.
    pub(super) async fn save(self: &Arc<Self>) -> Option<Result<(), Error>> {
        let saver = self.file.is_some().then(|| Arc::clone(self))?;
        spawn_blocking(move || saver.flush()).await.ok()?
    }

    /// Performs the pending write, if any. A failed write stays pending.
    pub(super) fn flush(&self) -> Option<Result<(), Error>> {
        let _writing = self.writing.lock();
        let (file, write) = (self.file.as_ref()?, self.pending().take()?);
        let confirmed_at = SystemTime::now().checked_sub(self.clock.age()).unwrap_or(UNIX_EPOCH);
        Some(write(file, confirmed_at).map_err(|reason| {
            tracing::warn!(file = %file.path.display(), %reason, "failed to write cache file");
            self.pending().get_or_insert(write);
            Error::CacheFile { path: file.path.clone(), reason }
        }))
    }

    fn pending(&self) -> MutexGuard<'_, Option<Write>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
