//! Detects a disk that hangs.
//!
//! An fsync that never returns doesn't show up in any latency histogram, so this module tracks the
//! age of the oldest pending write instead. If no write completes for a minute, the node exits so
//! that its supervisor and peers notice.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::error::StartError;
use crate::platform::{
    self,
    fs::{self, File},
};
use crate::storage::directory::is_dir;

/// A file that only exists for a moment. The next start deletes it after a crash.
pub(crate) const PROBE_FILE: &str = "disk-probe";
pub(crate) const ROUND: Duration = Duration::from_millis(250);
/// The node exits after its disk has been unresponsive for this long.
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_secs(60);
/// An error is logged if the first fsync at startup takes longer than this.
const SLOW_PROBE_THRESHOLD: Duration = Duration::from_secs(3);

/// Counts started and completed disk writes without taking locks or reading the clock.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    started: AtomicU64,
    finished: AtomicU64,
}

impl Pending {
    pub(crate) fn begin(&self) {
        self.started.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn end(&self, writes: u64) {
        self.finished.fetch_add(writes, Ordering::Relaxed);
    }
}

/// Counts consecutive polling rounds in which writes were pending but none completed. Using rounds
/// instead of elapsed time avoids mistaking a suspended process for a hung disk.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    finished: u64,
    idle: u32,
}

impl Rounds {
    pub(crate) fn next(&mut self, pending: &Pending) -> Duration {
        // Load `finished` first, so that a write that completes between the loads is not seen as
        // finished but never started.
        let completions = pending.finished.load(Ordering::Acquire);
        let is_waiting = pending.started.load(Ordering::Acquire) > completions;
        self.idle = if is_waiting && completions == self.finished { self.idle + 1 } else { 0 };
        self.finished = completions;
        // Skip the first round, since the write may have started just before it.
        ROUND * self.idle.saturating_sub(1)
    }
}

/// How long the disk had been unresponsive as of the last round.
#[derive(Debug, Default)]
pub(crate) struct DiskWait(AtomicU64);

impl DiskWait {
    pub(crate) fn set(&self, age: Duration) {
        self.0.store(u64::try_from(age.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn age(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
}

/// Returns an error if the disk is unresponsive. Startup blocks on the disk in many places before
/// the detector is running.
pub(crate) async fn probe(data_dir: &Path) -> Result<(), StartError> {
    if !is_dir(data_dir) {
        return Ok(());
    }
    let path = data_dir.join(PROBE_FILE);
    let mut probing = platform::spawn_blocking(move || {
        File::create(&path)?.sync_all()?;
        fs::remove_file(&path)
    });
    // Ignore I/O errors here. They are reported in more detail when the directory is opened.
    if tokio::time::timeout(SLOW_PROBE_THRESHOLD, &mut probing).await.is_ok() {
        return Ok(());
    }
    tracing::error!(data_dir = %data_dir.display(), "disk is not responding; delaying startup");
    match tokio::time::timeout(HANG_TIMEOUT, probing).await {
        Ok(_) => Ok(()),
        Err(_) => Err(hang_error(data_dir, HANG_TIMEOUT)),
    }
}

pub(crate) fn hang_error(data_dir: &Path, age: Duration) -> StartError {
    StartError::Runtime(format!(
        "{}: the disk has not responded for {}s; check the disk and restart the node",
        data_dir.display(),
        age.as_secs(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_hang_only_without_progress() {
        let (pending, mut rounds) = (Pending::default(), Rounds::default());
        assert_eq!(rounds.next(&pending), Duration::ZERO, "no pending writes");
        pending.begin();
        pending.begin();
        assert_eq!(rounds.next(&pending), Duration::ZERO, "writes just started");
        assert_eq!(rounds.next(&pending), ROUND);
        assert_eq!(rounds.next(&pending), ROUND * 2);
        pending.end(1);
        assert_eq!(rounds.next(&pending), Duration::ZERO, "disk is slow but making progress");
        rounds.next(&pending);
        assert_eq!(rounds.next(&pending), ROUND, "second write is still pending");
        pending.end(1);
        assert_eq!(rounds.next(&pending), Duration::ZERO);
        assert_eq!(rounds.next(&pending), Duration::ZERO);
    }
}
