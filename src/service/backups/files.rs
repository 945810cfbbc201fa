//! File naming, listing and retention in the backup directory.
//!
//! Files are named `{9999999999 − seconds}-{YYYYMMDDTHHMMSSZ}-r{revision}.backup`, so the newest
//! sorts first. A backup is atomically renamed to its final name once it is complete and synced.
//! All other files are ignored, except for `.tmp-…` files left behind by a crash.

use std::fs::{self, DirEntry, File};
use std::io;
use std::path::Path;

use jiff::Timestamp;
use llm_config_archive::Reader;
use llm_config_replica::is_generated_name;

/// The largest ten-digit Unix timestamp (in the year 2286).
const SECONDS_MAX: u64 = 9_999_999_999;
const DIGITS: usize = 10;
const EXTENSION: &str = ".backup";
pub(super) const TEMPORARY: &str = ".tmp-";
/// The file that stores a backup while `bootstrap --from` uploads it.
pub const UPLOAD_FILE: &str = ".tmp-restore";
/// Maximum number of backups in a listing. This exceeds any retention setting, so it only bounds
/// memory use when the directory contains extra files.
const LISTED_MAX: usize = 10_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kept {
    pub name: String,
    pub bytes: u64,
    pub revision: u64,
    /// Creation time in seconds since the Unix epoch.
    pub created_at_s: u64,
}

/// Iterates over the directory entries. A missing directory is treated as empty.
fn entries(dir: &Path) -> io::Result<impl Iterator<Item = io::Result<DirEntry>>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        entries => Some(entries?),
    };
    Ok(entries.into_iter().flatten())
}

/// Lists the complete backups in a directory, newest first.
pub(super) fn list(dir: &Path) -> io::Result<Vec<Kept>> {
    let mut backups = Vec::new();
    for entry in entries(dir)? {
        let entry = entry?;
        let Some((name, created_at_s, revision)) = entry.file_name().to_str().and_then(parse)
        else {
            continue;
        };
        // The file may have been deleted since the directory was read.
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_file() && backups.len() < LISTED_MAX {
            backups.push(Kept { name, bytes: metadata.len(), revision, created_at_s });
        }
    }
    backups.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(backups)
}

pub(super) fn name(created_at_s: u64, revision: u64) -> String {
    let sort_key = SECONDS_MAX.saturating_sub(created_at_s);
    format!("{sort_key:0DIGITS$}-{}-r{revision}{EXTENSION}", stamp(created_at_s))
}

/// Formats a timestamp for use in file names, e.g. `20260131T235959Z`.
pub fn stamp(seconds: u64) -> String {
    let at = i64::try_from(seconds).ok().and_then(|s| Timestamp::from_second(s).ok());
    at.unwrap_or(Timestamp::UNIX_EPOCH).strftime("%Y%m%dT%H%M%SZ").to_string()
}

fn parse(text: &str) -> Option<(String, u64, u64)> {
    let (inverted, rest) = text.split_once('-')?;
    let (_, rest) = rest.split_once("-r")?;
    let revision: u64 = rest.strip_suffix(EXTENSION)?.parse().ok()?;
    let seconds = SECONDS_MAX.checked_sub(inverted.parse().ok()?)?;
    (name(seconds, revision) == text).then(|| (text.to_owned(), seconds, revision))
}

/// Deletes all but a cluster's newest `keep` backups. Files from an earlier cluster may be the only
/// copy of its data. Must only be called after a new backup has completed.
pub(super) fn retain(dir: &Path, cluster_id: &str, keep: usize) -> io::Result<()> {
    let is_own = |backup: &&Kept| {
        let opened = File::open(dir.join(&backup.name)).map(Reader::open);
        matches!(opened, Ok(Ok((manifest, _))) if manifest.cluster_id == cluster_id)
    };
    for old in list(dir)?.iter().filter(is_own).skip(keep.max(1)) {
        fs::remove_file(dir.join(&old.name))?;
    }
    Ok(())
}

pub(super) fn sweep(dir: &Path) -> io::Result<()> {
    for entry in entries(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == UPLOAD_FILE || is_generated_name(&name.to_string_lossy(), TEMPORARY) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use llm_config_archive::Writer;

    use super::*;

    fn write_backup(dir: &Path, cluster_id: &str, revision: u64) {
        let manifest = serde_json::json!({
            "product_version": "0.2.0", "cluster_id": cluster_id, "node_id": 1, "voters": {},
            "revision": revision, "applied_term": 1, "applied_index": 1, "created_at_ms": 0,
            "history_limit": 1,
        });
        let file = File::create(dir.join(name(revision, revision))).unwrap();
        Writer::new(file, &serde_json::from_value(manifest).unwrap()).unwrap().finish().unwrap();
    }

    #[test]
    fn lists_newest_first() {
        let dir = tempfile::tempdir().unwrap();
        for (seconds, revision) in [(1_700_000_000, 9), (1_800_000_000, 11), (1_700_000_001, 10)] {
            fs::write(dir.path().join(name(seconds, revision)), "x").unwrap();
        }
        let backups = list(dir.path()).unwrap();
        let revisions: Vec<_> = backups.iter().map(|file| file.revision).collect();
        assert_eq!(revisions, [11, 10, 9]);
        assert_eq!(backups[0].created_at_s, 1_800_000_000);
        assert_eq!(backups[0].name, "8199999999-20270115T080000Z-r11.backup");
    }

    #[test]
    fn retention_ignores_other_clusters_and_unrelated_files() {
        let dir = tempfile::tempdir().unwrap();
        let others = [
            ".tmp-6000e21501e042f5ba986a36bfb39daf",
            ".tmp-1",
            "notes.txt",
            "8199999999-20270115T080000Z-r11.backup.part",
            "8199999999-20270115T080001Z-r11.backup",
            "8199999999-20270115T080000Z-r011.backup",
            "x-20270115T080000Z-r11.backup",
        ];
        for other in others {
            fs::write(dir.path().join(other), "x").unwrap();
        }
        for (revision, cluster_id) in (1..).zip(["old", "new", "new", "new", "old"]) {
            write_backup(dir.path(), cluster_id, revision);
        }
        retain(dir.path(), "new", 2).unwrap();
        let rest: Vec<_> = list(dir.path()).unwrap().iter().map(|file| file.revision).collect();
        assert_eq!(rest, [5, 4, 3, 1]);
        sweep(dir.path()).unwrap();
        assert!(!dir.path().join(others[0]).exists());
        assert!(others[1..].iter().all(|other| dir.path().join(other).exists()));
    }

    #[test]
    fn missing_directory_is_empty() {
        let dir = tempfile::tempdir().unwrap();
        let absent = dir.path().join("absent");
        assert_eq!(list(&absent).unwrap(), []);
        assert!(sweep(&absent).is_ok() && retain(&absent, "new", 1).is_ok());
    }
}
