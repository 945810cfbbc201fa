//! Creates backups of this node's state and streams them to a client, saves them in the data
//! directory or uploads them.

mod copies;
mod files;
mod keep;
mod off_site;
mod schedule;
mod stream;
mod take;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use llm_config_replica::{BackupError, Replica};
use tokio::sync::Semaphore;

use crate::error::{Result, ServiceError};
use crate::metrics::Metrics;

pub use copies::VerifiedCopy;
pub use files::{Kept, UPLOAD_FILE, stamp};
pub use off_site::Upload;
pub use stream::{BackupChunks, BackupStream, Download};

const BACKUP_DIR: &str = "backups";

#[derive(Debug, Clone, Copy)]
pub struct BackupLimits {
    /// Maximum number of concurrent downloads. Each one keeps a RocksDB snapshot open.
    pub streams: usize,
    /// How long to wait for a client that has stopped reading.
    pub stall_timeout: Duration,
    pub stream_timeout: Duration,
    pub keep: usize,
    /// Disk space, in bytes, that must remain free after a backup.
    pub disk_reserve_bytes: u64,
}

impl Default for BackupLimits {
    fn default() -> Self {
        Self {
            streams: 2,
            stall_timeout: Duration::from_secs(30),
            stream_timeout: Duration::from_secs(3600),
            keep: 7,
            disk_reserve_bytes: 256 << 20,
        }
    }
}

/// A handle to the backup subsystem. Clones share the same state.
#[derive(Clone)]
pub struct Backups {
    inner: Arc<Inner>,
}

struct Inner {
    replica: Replica,
    metrics: Arc<Metrics>,
    dir: PathBuf,
    limits: BackupLimits,
    streams: Arc<Semaphore>,
    keeping: Arc<Semaphore>,
    stopping: AtomicBool,
    off_site: OnceLock<off_site::Requests>,
}

impl Backups {
    pub fn new(replica: Replica, metrics: Arc<Metrics>, limits: BackupLimits) -> Self {
        metrics.backups_started();
        let inner = Inner {
            dir: replica.data_dir().join(BACKUP_DIR),
            replica,
            metrics,
            limits,
            streams: Arc::new(Semaphore::new(limits.streams)),
            keeping: Arc::new(Semaphore::new(1)),
            stopping: AtomicBool::new(false),
            off_site: OnceLock::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    pub async fn list(&self) -> Result<Vec<Kept>> {
        let this = self.clone();
        let list = tokio::task::spawn_blocking(move || files::list(&this.inner.dir));
        match list.await {
            Ok(Ok(backups)) => Ok(backups),
            Ok(Err(error)) => Err(at(&self.inner.dir, error)),
            Err(error) => Err(ServiceError::internal(format!("failed to list backups: {error}"))),
        }
    }

    /// Aborts running backups during shutdown and discards their incomplete files.
    pub fn stop(&self) {
        self.inner.stopping.store(true, Ordering::Release);
    }

    fn stopping(&self) -> bool {
        self.inner.stopping.load(Ordering::Acquire)
    }
}

fn at(path: &Path, error: impl Display) -> ServiceError {
    ServiceError::internal(format!("{}: {error}", path.display()))
}

fn failed(error: BackupError) -> ServiceError {
    match error {
        BackupError::NotReady => {
            ServiceError::not_ready("it has not joined a bootstrapped cluster yet")
        }
        other => ServiceError::internal(format!("backup failed: {other}")),
    }
}
