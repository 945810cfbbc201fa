//! Helpers for corrupting a stopped node's files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use anyhow::{Context as _, ensure};
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use crate::lab::{EXIT_BAD_DATA_DIR, Lab, command};

/// The exit code of a server that stops because of a runtime failure.
const FAULT: i32 = 1;
const PAGE_BYTES: usize = 4096;

#[derive(Debug)]
pub struct Corruption {
    pub description: String,
    /// The affected files, relative to the data directory.
    pub files: Vec<PathBuf>,
}

impl Corruption {
    /// Restores only the corrupted files from a copy of the directory.
    pub fn repair(&self, data: &Path, copy: &Path) -> anyhow::Result<()> {
        for file in &self.files {
            fs::create_dir_all(data.join(file).parent().context("path has no parent")?)?;
            fs::write(data.join(file), fs::read(copy.join(file))?)?;
        }
        Ok(())
    }
}

/// Replaces the directory `to` with a copy of `from`, preserving hard links. The copy is synced so
/// that it survives a power cut.
pub fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    command::run("rm", ["-rf".as_ref(), to.as_os_str()])?;
    command::run("cp", ["-a".as_ref(), from.as_os_str(), to.as_os_str()])?;
    command::run("sync", ["-f".as_ref(), to.as_os_str()]).map(drop)
}

/// Copies a stopped node's data directory to a location outside its disk.
pub fn save(lab: &mut Lab, slot: u8, name: &str) -> anyhow::Result<PathBuf> {
    let node = lab.node(slot)?;
    let saved = node.disk.path().with_extension(name);
    copy(&node.data(), &saved)?;
    Ok(saved)
}

/// Returns whether a node that detected corruption exited with the right exit code and an error
/// message. If it rejected its data directory, the message must identify the file and suggest a
/// fix.
pub fn is_explained(status: ExitStatus, started: bool, log: &str, data: &Path) -> bool {
    let reason = log.lines().rfind(|line| line.contains("ERROR ")).unwrap_or_default();
    // The server reports missing pointer files by name, after the directory.
    let mentions_file = ["/", ": CURRENT-"]
        .iter()
        .any(|file| reason.contains(&format!("{}{file}", data.display())));
    let suggests_fix = ["replace", "restore", "use "].iter().any(|word| reason.contains(word));
    !log.contains("panicked at")
        && match status.code() {
            Some(EXIT_BAD_DATA_DIR) => mentions_file && suggests_fix,
            Some(FAULT) => started && !reason.is_empty(),
            _ => false,
        }
}

/// Lists the files in a directory tree, excluding the storage engine's info logs and lock files.
pub fn files(root: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let (mut paths, mut dirs) = (Vec::new(), vec![root.to_path_buf()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type()?.is_dir() {
                dirs.push(entry.path());
            } else if entry.metadata()?.len() > 0 && !name.starts_with("LOG") && name != "LOCK" {
                paths.push(entry.path().strip_prefix(root)?.to_path_buf());
            }
        }
    }
    paths.sort();
    Ok(paths)
}

/// Corrupts one or two files. `older` is an earlier copy of the directory.
pub fn corrupt(data: &Path, older: Option<&Path>, rng: &mut StdRng) -> anyhow::Result<Corruption> {
    let paths = files(data)?;
    let mut file = paths.choose(rng).context("no files to corrupt")?;
    let kind = rng.random_range(0..12);
    if kind == 7 {
        // Target the newest log segment, which contains data that isn't stored anywhere else.
        let is_log = |file: &&PathBuf| file.extension().is_some_and(|end| end == "segment");
        let segments = paths.iter().filter(is_log);
        let modified = |file: &&PathBuf| fs::metadata(data.join(file)).and_then(|it| it.modified());
        file = segments.max_by_key(|file| modified(file).ok()).unwrap_or(file);
    }
    let name = file.display();
    let before = fs::read(data.join(file))?;
    let size = before.len();
    let at = rng.random_range(0..size);
    let mut after = before.clone();
    let page = at / PAGE_BYTES * PAGE_BYTES..size.min((at / PAGE_BYTES + 1) * PAGE_BYTES);
    let description = match kind {
        3 => {
            rng.fill(&mut after[page.clone()]);
            format!("random bytes at {page:?} of {size} in {name}")
        }
        4 => {
            after[page.clone()].fill(0);
            format!("zeros at {page:?} of {size} in {name}")
        }
        5 => {
            after.truncate(at);
            format!("{name} truncated from {size} to {at} bytes")
        }
        6 | 7 => {
            fs::remove_file(data.join(file))?;
            return Ok(Corruption {
                description: format!("{name} removed"),
                files: vec![file.clone()],
            });
        }
        8 | 9 => {
            let differs = |other: &&PathBuf| {
                other.extension() == file.extension()
                    && fs::read(data.join(other)).is_ok_and(|content| content != before)
            };
            let others: Vec<_> = paths.iter().filter(differs).collect();
            if let Some(other) = others.choose(rng) {
                after = fs::read(data.join(other))?;
                fs::write(data.join(other), &before)?;
                fs::write(data.join(file), &after)?;
                let description = format!("{name} and {} swapped", other.display());
                return Ok(Corruption { description, files: vec![file.clone(), (*other).clone()] });
            }
            String::new()
        }
        10 => {
            if let Some(Ok(content)) = older.map(|older| fs::read(older.join(file))) {
                after = content;
            }
            format!("stale copy of {name}")
        }
        _ => String::new(),
    };
    let changed = after != before;
    if !changed {
        after[at] ^= 1 << rng.random_range(0..8);
    }
    fs::write(data.join(file), &after)?;
    let description =
        if changed { description } else { format!("bit flip at {at} of {size} in {name}") };
    Ok(Corruption { description, files: vec![file.clone()] })
}

/// Replaces either the log, or the state and its snapshots, with a stale copy.
pub fn age(data: &Path, old: &Path, log: bool) -> anyhow::Result<String> {
    let is_part = |name: &str| {
        if log {
            name == "log"
        } else {
            ["state-", "snapshot-", "CURRENT-"].iter().any(|start| name.starts_with(start))
        }
    };
    let parts = |dir: &Path| -> anyhow::Result<Vec<PathBuf>> {
        let entries = fs::read_dir(dir)?.collect::<Result<Vec<_>, _>>()?;
        let parts = entries.iter().filter(|entry| is_part(&entry.file_name().to_string_lossy()));
        Ok(parts.map(fs::DirEntry::path).collect())
    };
    for part in parts(data)? {
        if part.is_dir() { fs::remove_dir_all(&part) } else { fs::remove_file(&part) }?;
    }
    let from = parts(old)?;
    ensure!(!from.is_empty(), "no matching files in {}", old.display());
    for part in from {
        copy(&part, &data.join(part.file_name().context("path has no file name")?))?;
    }
    Ok(format!("replaced {} with a stale copy", if log { "the log" } else { "the state" }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng as _;
    use std::os::unix::process::ExitStatusExt as _;

    fn content(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
        let read = |file: PathBuf| (file.clone(), fs::read(dir.join(file)).unwrap());
        files(dir).unwrap().into_iter().map(read).collect()
    }

    #[test]
    fn corruption_is_repairable() {
        let root = tempfile::tempdir().unwrap();
        let [data, older, saved] = ["data", "older", "saved"].map(|name| root.path().join(name));
        for (dir, byte) in [(&data, 1), (&older, 9)] {
            fs::create_dir_all(dir.join("log")).unwrap();
            for (number, name) in (0..).zip(["1.sst", "2.sst", "3.segment", "CURRENT", "LOG"]) {
                fs::write(dir.join("log").join(name), vec![byte + number; 5000]).unwrap();
            }
        }
        fs::hard_link(data.join("log/1.sst"), data.join("linked.sst")).unwrap();
        let before = content(&data);
        copy(&data, &saved).unwrap();
        for seed in 0..200 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let corruption = corrupt(&data, Some(&older), rng).unwrap();
            assert_ne!(content(&data), before, "{corruption:?}");
            corruption.repair(&data, &saved).unwrap();
            assert_eq!(content(&data), before, "{corruption:?}");
        }
    }

    #[test]
    fn startup_error_must_include_file_and_fix() {
        let of = |code: i32, started, log: &str| {
            is_explained(ExitStatus::from_raw(code << 8), started, log, Path::new("/run/x/data"))
        };
        let good = "INFO starting\nERROR /run/x/data/log: Corruption: bad; restore it or replace this node\n";
        assert!(of(3, false, good) && of(3, true, good));
        assert!(of(3, false, "ERROR /run/x/data: CURRENT-STATE is missing; replace the node"));
        assert!(of(1, true, "ERROR state machine read a corrupt table"));
        for (code, started, log) in [
            (1, false, good),
            (2, false, good),
            (3, false, "ERROR Corruption: bad; replace the node"),
            (3, false, "ERROR /run/x/data: Corruption: bad; replace the node"),
            (3, false, "ERROR /run/x/data/log: Corruption: bad"),
            (3, false, "INFO starting"),
            (1, true, "thread 'x' panicked at y\nERROR z"),
        ] {
            assert!(!of(code, started, log), "{code} {started} {log}");
        }
    }

    #[test]
    fn stale_copy_replaces_only_selected_files() {
        let dir = tempfile::tempdir().unwrap();
        let (data, old) = (dir.path().join("data"), dir.path().join("old"));
        for (root, word) in [(&data, "new"), (&old, "old")] {
            for name in ["log/1", "state-1/1", "CURRENT-STATE", "watermark"] {
                let path = root.join(name);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, word).unwrap();
            }
        }
        age(&data, &old, true).unwrap();
        let word = |name: &str| fs::read_to_string(data.join(name)).unwrap();
        assert_eq!([word("log/1"), word("state-1/1"), word("watermark")], ["old", "new", "new"]);
        age(&data, &old, false).unwrap();
        assert_eq!(
            [word("state-1/1"), word("CURRENT-STATE"), word("watermark")],
            ["old", "old", "new"]
        );
    }
}
