//! Atomic updates for files that other processes may be reading.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;

/// Out-of-space errors. After one of these, overwriting in place would put the old contents at
/// risk.
const OUT_OF_SPACE: [ErrorKind; 2] = [ErrorKind::StorageFull, ErrorKind::QuotaExceeded];

/// Replaces a file's contents, atomically if the directory allows it. Symlinks are preserved.
///
/// A new file is created with `mode`, subject to the umask. An existing file keeps its owner and
/// mode, except that group and other read/write bits not set in `mode` are cleared.
pub(crate) fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let Ok(existing) = fs::metadata(&path) else {
        return write_and_rename(&path, text, mode, None);
    };
    // Write directly to devices and pipes.
    if !existing.is_file() {
        return fs::write(&path, text);
    }
    let mode = existing.mode() & 0o7777 & !(0o066 & !mode);
    match write_and_rename(&path, text, mode, Some(&existing)) {
        // The file is bind-mounted or its directory isn't writable.
        Err(error) if !OUT_OF_SPACE.contains(&error.kind()) => overwrite(&path, text, mode),
        result => result,
    }
}

/// Writes a temporary file and renames it over `path`.
fn write_and_rename(
    path: &Path,
    text: &str,
    mode: u32,
    existing: Option<&Metadata>,
) -> io::Result<()> {
    let dir = path.parent().filter(|dir| *dir != Path::new(""));
    let mut file = tempfile::Builder::new()
        .prefix(".llm-config-")
        .permissions(Permissions::from_mode(mode))
        .tempfile_in(dir.unwrap_or(Path::new(".")))?;
    file.write_all(text.as_bytes())?;
    if let Some(existing) = existing {
        // Only root can chown to another user. If that fails, write in place to preserve the owner.
        let is_owner_set = fchown(&file, Some(existing.uid()), Some(existing.gid())).is_ok();
        if !is_owner_set && overwrite(path, text, mode).is_ok() {
            return Ok(());
        }
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
    }
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

/// Overwrites the file in place. The file is extended first, so the old contents survive if the
/// disk is full.
fn overwrite(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let existing = file.metadata()?;
    if existing.mode() & 0o7777 != mode {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    let common = text.len().min(usize::try_from(existing.len()).unwrap_or(usize::MAX));
    let (head, tail) = text.as_bytes().split_at(common);
    if let Err(error) = file.write_all_at(tail, common as u64).and_then(|()| file.sync_all()) {
        file.set_len(existing.len())?;
        return Err(error);
    }
    file.write_all_at(head, 0)?;
    file.set_len(text.len() as u64)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::chown;

    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o7777
    }

    #[test]
    fn preserves_owner_and_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.yaml");
        // A new file gets the usual umask-based mode.
        replace(&path, "1", 0o666).unwrap();
        fs::write(dir.path().join("plain"), "").unwrap();
        assert_eq!(mode(&path), mode(&dir.path().join("plain")));

        // This only succeeds when running as root.
        let _not_root = chown(&path, Some(65534), Some(65534));
        let owner = |path| fs::metadata(path).map(|file| (file.uid(), file.gid())).unwrap();
        let before = owner(&path);
        fs::set_permissions(&path, Permissions::from_mode(0o664)).unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        replace(&link, "2", 0o666).unwrap();
        assert_eq!((fs::read_to_string(&path).unwrap(), mode(&path)), ("2".into(), 0o664));
        assert_eq!(owner(&path), before);
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        replace(&path, "token", 0o600).unwrap();
        assert_eq!((mode(&path), owner(&path)), (0o600, before));
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
    fn falls_back_to_writing_in_place() {
        // Files can't be created in /proc/self/fd, so the rename strategy fails.
        let mut file = tempfile::tempfile().unwrap();
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        for text in ["first", "the second is longer", "3"] {
            replace(Path::new(&path), text, 0o666).unwrap();
            let mut contents = String::new();
            io::Seek::rewind(&mut file).unwrap();
            file.read_to_string(&mut contents).unwrap();
            assert_eq!(contents, text);
        }
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
    fn writes_to_pipe() {
        let (mut reader, writer) = io::pipe().unwrap();
        let path = format!("/proc/self/fd/{}", writer.as_raw_fd());
        replace(Path::new(&path), "text", 0o666).unwrap();
        drop(writer);
        let mut contents = String::new();
        reader.read_to_string(&mut contents).unwrap();
        assert_eq!(contents, "text");
    }
}
