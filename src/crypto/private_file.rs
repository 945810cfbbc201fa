//! Creates key and token files that only their owner can read.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

const MODE: u32 = 0o600;

/// Creates and syncs a file, unless it already exists. Returns whether the file was created.
pub fn create(path: &Path, content: &[&[u8]]) -> io::Result<bool> {
    let mut file = match OpenOptions::new().write(true).create_new(true).mode(MODE).open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(false),
        Err(error) => return Err(error),
    };
    let mut write = || {
        // Set the mode explicitly so that it doesn't depend on the umask.
        file.set_permissions(Permissions::from_mode(MODE))?;
        content.iter().try_for_each(|part| file.write_all(part))?;
        file.sync_all()?;
        File::open(parent_dir(path))?.sync_all()
    };
    if let Err(error) = write() {
        if let Err(error) = fs::remove_file(path) {
            tracing::warn!(file = %path.display(), reason = %error, "failed to delete incomplete file");
        }
        return Err(error);
    }
    Ok(true)
}

pub fn parent_dir(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    }
}
