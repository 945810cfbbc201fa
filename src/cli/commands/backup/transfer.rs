//! Copies a backup while verifying it. Files get their final name only after they are verified.

use std::fs::File;
use std::io::{self, BufWriter, IsTerminal as _, Read, Write as _};
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use anyhow::Context as _;
use bytes::{Buf as _, Bytes};
use futures::stream::{self, LocalBoxStream};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use llm_config_archive::{ArchiveError, Reader, Summary};
use llm_config_client::{Client, Error, v1};
use tokio::task::yield_now;

use crate::error::Usage;
use crate::output::cell;
use crate::session::signals::Signals;

/// The size of each read. A manifest fits in the first one.
pub(super) const CHUNK_BYTES: u64 = 256 << 10;
/// The maximum number of chunks buffered between the download and the verifier.
const CHUNKS_MAX: usize = 4;
/// The file name that selects stdin or stdout.
pub(super) const PIPE: &str = "-";
pub(super) const TEMPORARY_PREFIX: &str = ".llm-config-backup-";

/// The bytes of a backup.
pub(super) type Source<'a> = LocalBoxStream<'a, anyhow::Result<Bytes>>;

/// Returns a new backup of the cluster. The request is sent when the stream is first polled.
pub(super) fn from_cluster(client: &Client, consistency: v1::Consistency) -> Source<'_> {
    let start = async move {
        let backup = match client.compressed_backup(consistency).await {
            result if consistency == v1::Consistency::Cached => result?,
            result => result.map_err(suggest_cached)?,
        };
        anyhow::Ok(stream::try_unfold(backup, |mut backup| async move {
            anyhow::Ok(backup.next().await?.map(|chunk| (chunk, backup)))
        }))
    };
    stream::once(start).try_flatten().boxed_local()
}

pub(super) fn suggest_cached(error: Error) -> anyhow::Error {
    let hint = "if there is no leader, use `--consistency cached` to back up a single node";
    if error.is_outage() { anyhow::anyhow!("{error}; {hint}") } else { error.into() }
}

pub(super) fn from_file(file: File) -> Source<'static> {
    let chunks = std::iter::from_fn(move || match read_chunk(&file) {
        Ok(chunk) if chunk.is_empty() => None,
        result => Some(result.context("cannot read the backup")),
    });
    // Reading a file never waits, so yield to let the caller handle signals.
    stream::iter(chunks).then(|chunk| yield_now().map(|()| chunk)).boxed_local()
}

pub(super) fn read_chunk(file: &File) -> io::Result<Bytes> {
    let mut chunk = Vec::new();
    file.take(CHUNK_BYTES).read_to_end(&mut chunk)?;
    Ok(chunk.into())
}

pub(super) fn describe(Summary { manifest, file_bytes, .. }: &Summary) -> String {
    let (cluster, revision) = (cell(&manifest.cluster_id), manifest.revision);
    format!("backup of cluster {cluster} at revision {revision}, {file_bytes} bytes")
}

/// Writes a backup to `file`, or to stdout if `file` is `-`.
pub(super) async fn into_file(source: Source<'_>, file: &Path) -> anyhow::Result<Summary> {
    if file == Path::new(PIPE) {
        return into_stdout(source).await;
    }
    if file.file_name().is_none() || file.exists() && !file.is_file() {
        let reason =
            format!("{} is not a regular file; use `-` to write to stdout", file.display());
        return Err(Usage(reason).into());
    }
    let directory = file.parent().filter(|directory| *directory != Path::new(""));
    into_directory(source, directory.unwrap_or(Path::new(".")), |_| file.to_owned()).await
}

async fn into_stdout(source: Source<'_>) -> anyhow::Result<Summary> {
    if io::stdout().is_terminal() {
        let reason = "cannot write a backup to a terminal; redirect stdout or specify a file";
        return Err(Usage(reason.to_owned()).into());
    }
    let mut out = BufWriter::new(io::stdout());
    let write = async |chunk: Bytes| out.write_all(&chunk).context("cannot write the backup");
    let summary = copy(source, write).await?;
    out.flush().context("cannot write the backup")?;
    Ok(summary)
}

/// Writes a backup to a temporary file in `directory`, and renames it to the result of `path`.
pub(super) async fn into_directory<P: AsRef<Path>>(
    source: Source<'_>,
    directory: &Path,
    path: impl FnOnce(&Summary) -> P,
) -> anyhow::Result<Summary> {
    // Handle signals so that the temporary file is removed on exit.
    let mut signals = Signals::new()?;
    let mut temporary = tempfile::Builder::new()
        .prefix(TEMPORARY_PREFIX)
        .tempfile_in(directory)
        .map_err(|error| Usage(format!("cannot write to {}: {error}", directory.display())))?;
    let write = async |chunk: Bytes| temporary.write_all(&chunk).context("cannot write the backup");
    let summary = tokio::select! {
        copied = copy(source, write) => copied?,
        () = signals.any() => anyhow::bail!("interrupted; the backup was not written"),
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
pub(super) async fn copy(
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

pub(super) fn archive_error(file: &Path, error: ArchiveError) -> anyhow::Error {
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
