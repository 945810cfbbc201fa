//! Copies a backup while verifying it. Files get their final name only after they are verified.

use std::fs::File;
use std::io::{self, Read, Write as _};
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use anyhow::Context as _;
use bytes::{Buf as _, Bytes};
use futures::stream::{self, LocalBoxStream};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use llm_config_archive::{ArchiveError, Reader, Summary};
use tokio::task::yield_now;

use crate::Usage;

/// The size of each read. A manifest fits in the first one.
pub(crate) const CHUNK_BYTES: u64 = 256 << 10;
/// The maximum number of chunks buffered between the download and the verifier.
const CHUNKS_MAX: usize = 4;
pub(crate) const TEMPORARY_PREFIX: &str = ".llm-config-backup-";

/// The bytes of a backup.
pub type Source<'a> = LocalBoxStream<'a, anyhow::Result<Bytes>>;

pub(crate) fn from_file(file: File) -> Source<'static> {
    let chunks = std::iter::from_fn(move || match read_chunk(&file) {
        Ok(chunk) if chunk.is_empty() => None,
        result => Some(result.context("cannot read the backup")),
    });
    // Reading a file never waits, so yield to let the caller handle an interrupt.
    stream::iter(chunks).then(|chunk| yield_now().map(|()| chunk)).boxed_local()
}

pub(crate) fn read_chunk(file: &File) -> io::Result<Bytes> {
    let mut chunk = Vec::new();
    file.take(CHUNK_BYTES).read_to_end(&mut chunk)?;
    Ok(chunk.into())
}

/// Writes a backup to a temporary file in `directory`, and renames it to the result of `path`.
/// If `interrupt` completes first, the temporary file is removed.
pub async fn into_directory<P: AsRef<Path>>(
    source: Source<'_>,
    directory: &Path,
    path: impl FnOnce(&Summary) -> P,
    interrupt: impl Future<Output = ()>,
) -> anyhow::Result<Summary> {
    let mut temporary = tempfile::Builder::new()
        .prefix(TEMPORARY_PREFIX)
        .tempfile_in(directory)
        .map_err(|error| Usage(format!("cannot write to {}: {error}", directory.display())))?;
    let write = async |chunk: Bytes| temporary.write_all(&chunk).context("cannot write the backup");
    let summary = tokio::select! {
        copied = copy(source, write) => copied?,
        () = interrupt => anyhow::bail!("interrupted; the backup was not written"),
    };
    let file = path(&summary);
    let path = file.as_ref().display();
    temporary.as_file().sync_all().with_context(|| format!("cannot write {path}"))?;
    // Verify again to check the data that was actually written to disk.
    let read = llm_config_archive::verify(temporary.path());
    let read = read.map_err(|error| archive_error(file.as_ref(), error))?;
    anyhow::ensure!(read == summary, "{path} does not match the downloaded backup");
    temporary.persist(&file).with_context(|| format!("cannot write {path}"))?;
    let result = File::open(directory).and_then(|directory| directory.sync_all());
    result.with_context(|| format!("cannot write {path}"))?;
    Ok(summary)
}

/// Passes each chunk to `write`, and verifies the backup concurrently.
pub async fn copy(
    mut source: Source<'_>,
    mut write: impl AsyncFnMut(Bytes) -> anyhow::Result<()>,
) -> anyhow::Result<Summary> {
    let (sender, chunks) = sync_channel(CHUNKS_MAX);
    let verifier = thread::spawn(move || check(Chunks::new(chunks)));
    while let Some(chunk) = source.try_next().await? {
        write(chunk.clone()).await?;
        // The verifier failed. Its error is returned by `join` below.
        if sender.send(chunk).is_err() {
            break;
        }
    }
    drop::<SyncSender<_>>(sender);
    let Ok(checked) = verifier.join() else { anyhow::bail!("the backup verifier panicked") };
    checked.context("failed to verify the downloaded backup")
}

fn check(input: impl Read) -> Result<Summary, ArchiveError> {
    let (_, mut reader) = Reader::open(input)?;
    while reader.next_pair()?.is_some() {}
    reader.into_summary()
}

pub fn archive_error(file: &Path, error: ArchiveError) -> anyhow::Error {
    let text = format!("{}: {error}", file.display());
    match error {
        ArchiveError::Io(error) if error.kind() == io::ErrorKind::NotFound => Usage(text).into(),
        _ => anyhow::Error::msg(text),
    }
}

/// Adapts a channel of chunks to `Read`.
struct Chunks {
    chunks: Receiver<Bytes>,
    current: Bytes,
}

impl Chunks {
    fn new(chunks: Receiver<Bytes>) -> Self {
        Self { chunks, current: Bytes::new() }
    }
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Ok(next) = self.chunks.recv() else { return Ok(0) };
            self.current = next;
        }
        (&mut self.current).reader().read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_backups() {
        let (sender, chunks) = sync_channel(CHUNKS_MAX);
        sender.send(Bytes::from_static(b"LLMCONF-BACKUP\n\x01\0\0")).unwrap();
        drop(sender);
        assert!(matches!(check(Chunks::new(chunks)), Err(ArchiveError::Truncated { .. })));
        let (sender, chunks) = sync_channel(CHUNKS_MAX);
        sender.send(Bytes::from_static(b"<html>")).unwrap();
        drop(sender);
        assert!(matches!(check(Chunks::new(chunks)), Err(ArchiveError::NotABackup)));
    }
}
