//! Decides whether this release can restore a backup. `backup verify` and `restore` share this check.

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

use llm_config_domain::{StoreError, restore};

use crate::{ArchiveError, Reader, Summary};

/// Like [`crate::verify`], but also checks that this release can restore every record. Also returns
/// the record format, which determines the oldest release that can restore the backup.
///
/// # Errors
/// See [`ArchiveError`]. The message doesn't include the path.
pub fn verify_restorable(path: &Path) -> Result<(Summary, u8), ArchiveError> {
    check_restorable(BufReader::new(File::open(path)?))
}

/// Like [`verify_restorable`], for a buffered stream.
///
/// # Errors
/// See [`ArchiveError`].
pub fn check_restorable(input: impl Read) -> Result<(Summary, u8), ArchiveError> {
    let (manifest, mut reader) = Reader::open(input)?;
    let unsupported = |error| {
        let reason = match error {
            StoreError::Newer { found, known, .. } => {
                format!("it has format {found}, and this release supports up to {known}")
            }
            other => other.to_string(),
        };
        let release = match manifest.product_version.as_str() {
            own @ env!("CARGO_PKG_VERSION") => format!("a release newer than {own}"),
            writer => format!("release {} or newer", writer.escape_debug()),
        };
        ArchiveError::Unsupported { reason, release }
    };
    let mut meta = None;
    while let Some(pair) = reader.next_pair()? {
        meta = restore::check(pair.key, pair.value).map_err(unsupported)?.or(meta);
    }
    let Some(meta) = meta.filter(|meta| meta.revision == manifest.revision) else {
        let what = "the revision in the data does not match the manifest".into();
        return Err(ArchiveError::Corrupt { offset: 0, what });
    };
    Ok((reader.into_summary()?, meta.record_format()))
}
