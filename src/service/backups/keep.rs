//! Saves backups in the data directory. Each backup is written to a temporary file, verified and
//! renamed before old backups are deleted.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufWriter, Seek as _, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Instant;

use uuid::Uuid;

use super::files::{self, Kept, TEMPORARY};
use super::{Backups, at, failed};
use crate::error::{Result, ServiceError};

/// Number of bytes to write between checks for low disk space.
const CHECK_INTERVAL_BYTES: u64 = 8 << 20;
const BUFFER_BYTES: usize = 256 << 10;
/// Backups contain the entire data set, so they are readable only by the owner.
const DIR_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

impl Backups {
    /// Creates a backup in the data directory and prunes old backups. The backup runs to completion
    /// even if the future is dropped.
    pub async fn keep(&self) -> Result<Kept> {
        let Ok(permit) = self.inner.keeping.clone().try_acquire_owned() else {
            self.inner.metrics.overloaded("backups");
            let reason = "a backup to the data directory is already running";
            return Err(ServiceError::overloaded(reason));
        };
        let this = self.clone();
        let task = tokio::task::spawn_blocking(move || {
            let start = Instant::now();
            let outcome = this.write();
            match &outcome {
                Ok(file) => {
                    this.inner.metrics.backup_made(file.created_at_s, file.bytes, start.elapsed());
                    tracing::info!(name = file.name, bytes = file.bytes, "created backup");
                }
                Err(error) => {
                    this.inner.metrics.backup_failed();
                    this.inner.metrics.backup_error(error.to_string());
                }
            }
            drop(permit);
            outcome
        });
        task.await.map_err(|error| ServiceError::internal(format!("backup failed: {error}")))?
    }

    fn write(&self) -> Result<Kept> {
        let dir = self.inner.dir.as_path();
        let dir_error = |error: io::Error| at(dir, error);
        if !dir.is_dir() {
            DirBuilder::new().mode(DIR_MODE).create(dir).map_err(dir_error)?;
            files::sync_dir(self.inner.replica.data_dir()).map_err(dir_error)?;
        }
        let newest = files::list(dir).map_err(dir_error)?.into_iter().next();
        let last_bytes = newest.as_ref().map_or(0, |file| file.bytes);
        let expected = last_bytes.max(self.inner.replica.backup_bytes_estimate());
        self.check_space(dir, expected).map_err(dir_error)??;

        let temporary = TempFile(dir.join(format!("{TEMPORARY}{}", Uuid::new_v4().simple())));
        let summary = self.write_file(&temporary.0)?;
        // The new backup must sort first, even if the clock moved backward or the previous backup
        // has the same timestamp.
        let created_at_s = (self.inner.replica.cluster_time_ms() / 1_000)
            .max(newest.map_or(0, |file| file.created_at_s + 1));
        let file = Kept {
            name: files::name(created_at_s, summary.manifest.revision),
            bytes: summary.file_bytes,
            revision: summary.manifest.revision,
            created_at_s,
        };
        fs::rename(&temporary.0, dir.join(&file.name)).map_err(dir_error)?;
        files::sync_dir(dir).map_err(dir_error)?;
        if let Err(error) = files::retain(dir, &summary.manifest.cluster_id, self.inner.limits.keep)
        {
            tracing::warn!(folder = %dir.display(), reason = %error, "failed to delete old backup");
        }
        Ok(file)
    }

    /// Returns an error unless `expected` bytes fit in `dir` in addition to the disk reserve. The
    /// backup directory can be on another file system than the data directory.
    fn check_space(&self, dir: &Path, expected: u64) -> io::Result<Result<()>> {
        let free = free_bytes(dir)?;
        let reserve = self.inner.limits.disk_reserve_bytes;
        if free >= reserve.saturating_add(expected) {
            return Ok(Ok(()));
        }
        tracing::warn!(free, expected, reserve, "skipping backup: not enough disk space");
        Ok(Err(ServiceError::StorageFull {
            reason: format!(
                "the disk has {free} bytes free, but the backup may need {expected} bytes and {reserve} bytes are reserved (--disk-reserve)"
            ),
        }))
    }

    /// Writes and syncs the backup file, then runs the same verification as a restore.
    fn write_file(&self, path: &Path) -> Result<llm_config_archive::Summary> {
        let file_error = |error: io::Error| at(path, error);
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(FILE_MODE)
            .open(path)
            .map_err(file_error)?;
        let summary = self.write_guarded(&file, path)?;
        file.sync_all().map_err(file_error)?;
        let read = llm_config_archive::verify(path).map_err(|error| at(path, error))?;
        if read.digest != summary.digest {
            return Err(at(path, "checksum mismatch after writing the backup"));
        }
        Ok(read)
    }

    /// Writes a backup for an upload. The file has no name, so a crash leaves nothing behind. It is
    /// in the data directory, because `TMPDIR` often uses memory.
    pub(super) fn stage(&self) -> Result<File> {
        let dir = self.inner.replica.data_dir();
        let dir_error = |error: io::Error| at(dir, error);
        let headroom = self.inner.limits.disk_reserve_bytes;
        let expected = self.inner.replica.backup_bytes_estimate().saturating_add(headroom);
        self.check_space(dir, expected).map_err(dir_error)??;
        let mut file = tempfile::tempfile_in(dir).map_err(dir_error)?;
        self.write_guarded(&file, dir)?;
        file.rewind().map_err(dir_error)?;
        Ok(file)
    }

    /// Writes fail once the disk reaches its reserve, so a staged backup must make room before that.
    pub(super) fn is_short_of_space(&self) -> bool {
        let free = free_bytes(self.inner.replica.data_dir());
        free.is_ok_and(|free| free < self.inner.limits.disk_reserve_bytes.saturating_mul(2))
    }

    fn write_guarded(&self, file: &File, path: &Path) -> Result<llm_config_archive::Summary> {
        let writer = GuardedWriter { file, backups: self, path, bytes_until_check: 0 };
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, writer);
        let summary = self.inner.replica.backup_with(true, &mut out).map_err(failed)?;
        out.flush().map_err(|error| at(path, error))?;
        Ok(summary)
    }
}

/// A writer that fails when free space drops below the disk reserve or the node shuts down.
struct GuardedWriter<'a> {
    file: &'a File,
    backups: &'a Backups,
    path: &'a Path,
    bytes_until_check: u64,
}

impl GuardedWriter<'_> {
    fn check_limits(&mut self, bytes: u64) -> io::Result<()> {
        if self.backups.stopping() {
            // Don't use `ErrorKind::Interrupted`, which `write_all` would retry.
            return Err(io::Error::other("the node is shutting down"));
        }
        if self.bytes_until_check >= bytes {
            self.bytes_until_check -= bytes;
            return Ok(());
        }
        if free_bytes(self.path)? < self.backups.inner.limits.disk_reserve_bytes {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "the disk is nearly full; free up space or keep fewer backups",
            ));
        }
        self.bytes_until_check = CHECK_INTERVAL_BYTES;
        Ok(())
    }
}

impl Write for GuardedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.check_limits(bytes.len() as u64)?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// A temporary file that is deleted on drop unless it has been renamed.
struct TempFile(PathBuf);

impl Drop for TempFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.0.display(), reason = %error, "failed to delete incomplete backup");
        }
    }
}

fn free_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}
