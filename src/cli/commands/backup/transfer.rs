//! Downloads a backup from the cluster, and writes a backup to a file or stdout.

use std::io::{self, BufWriter, IsTerminal as _, Write as _};
use std::path::Path;

use anyhow::Context as _;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use llm_config_archive::Summary;
use llm_config_backups::transfer::{Source, copy, into_directory};
use llm_config_client::{Client, Error, v1};

use crate::error::Usage;
use crate::output::cell;
use crate::session::signals::Signals;

/// The file name that selects stdin or stdout.
pub(super) const PIPE: &str = "-";

/// Returns a new backup of the cluster. The request is sent when the stream is first polled.
pub(super) fn from_cluster(client: &Client, consistency: v1::Consistency) -> Source<'_> {
    let start = async move {
        let request =
            v1::CreateBackupRequest { consistency: consistency.into(), will_confirm: true };
        let backup = match client.backup(request).await {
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
    let directory = directory.unwrap_or(Path::new("."));
    // Handle signals so that the temporary file is removed on exit.
    let mut signals = Signals::new()?;
    into_directory(source, directory, |_| file.to_owned(), signals.any()).await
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
