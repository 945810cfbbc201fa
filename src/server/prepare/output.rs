//! Writes private files without replacing any. A new directory appears complete or not at all.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use llm_config_replica::StartError;
use llm_config_service::secrets::private_file::{self, parent_dir};
use tempfile::TempDir;

const DIRECTORY_MODE: u32 = 0o700;
const GIT_IGNORE: &str = ".gitignore";

/// Stages files next to their destination. Dropping it without a commit deletes them.
pub(super) struct Output {
    staging: TempDir,
    destination: PathBuf,
    destination_exists: bool,
}

impl Output {
    pub(super) fn create(destination: &Path) -> Result<Self, StartError> {
        // Drop a trailing slash, which would hide a file or a dangling symlink from the check.
        let destination: PathBuf = destination.components().collect();
        if destination.symlink_metadata().is_ok() {
            return Err(already_exists(&destination));
        }
        Self::stage(destination, false)
    }

    /// Like [`Self::create`], but can also add files, without subdirectories, to an existing directory.
    pub(super) fn create_or_extend(destination: &Path) -> Result<Self, StartError> {
        if destination.is_dir() {
            Self::stage(destination.to_owned(), true)
        } else {
            Self::create(destination)
        }
    }

    fn stage(destination: PathBuf, destination_exists: bool) -> Result<Self, StartError> {
        let parent =
            if destination_exists { destination.as_path() } else { parent_dir(&destination) };
        create_directories(parent).map_err(|error| write_error(parent, &error))?;
        let staging = tempfile::Builder::new()
            .prefix(".llm-config-incomplete-")
            .permissions(Permissions::from_mode(DIRECTORY_MODE))
            .tempdir_in(parent)
            .map_err(|error| write_error(&destination, &error))?;
        let output = Self { staging, destination, destination_exists };
        // This comes first, so that Git also ignores what a killed process leaves behind.
        output.write(GIT_IGNORE, "# This directory contains private keys.\n*\n")?;
        Ok(output)
    }

    /// Writes a file that only its owner can read. `name` is relative to the destination.
    pub(super) fn write(&self, name: impl AsRef<Path>, contents: &str) -> Result<(), StartError> {
        let path = self.staging.path().join(&name);
        let write = || -> io::Result<()> {
            create_directories(parent_dir(&path))?;
            let is_new = private_file::create(&path, &[contents.as_bytes()])?;
            if is_new { Ok(()) } else { Err(io::ErrorKind::AlreadyExists.into()) }
        };
        write().map_err(|error| write_error(&self.destination.join(&name), &error))
    }

    pub(super) fn commit(mut self) -> Result<(), StartError> {
        if self.destination_exists {
            return self.link_files();
        }
        let failed = |error: io::Error| write_error(&self.destination, &error);
        sync(self.staging.path()).map_err(failed)?;
        // Renaming a directory never replaces a file or a directory with contents, so only one of
        // several concurrent runs succeeds.
        fs::rename(self.staging.path(), &self.destination).map_err(failed)?;
        self.staging.disable_cleanup(true);
        sync(parent_dir(&self.destination)).map_err(failed)
    }

    /// Adds the staged files to an existing directory. Unlike a rename, a link never replaces a file.
    fn link_files(&self) -> Result<(), StartError> {
        let failed = |error: io::Error| write_error(&self.destination, &error);
        let mut links = Vec::new();
        for entry in fs::read_dir(self.staging.path()).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            // It would also hide the operator's own files from Git.
            if entry.file_name() == GIT_IGNORE {
                continue;
            }
            let target = self.destination.join(entry.file_name());
            if target.symlink_metadata().is_ok() {
                return Err(already_exists(&target));
            }
            links.push((entry.path(), target));
        }
        for (index, (source, target)) in links.iter().enumerate() {
            if let Err(error) = fs::hard_link(source, target) {
                for (_, linked) in &links[..index] {
                    fs::remove_file(linked).map_err(failed)?;
                }
                return Err(write_error(target, &error));
            }
        }
        sync(&self.destination).map_err(failed)
    }
}

fn already_exists(path: &Path) -> StartError {
    StartError::Usage(format!(
        "{} already exists, and nothing was changed; specify a new directory",
        path.display()
    ))
}

fn create_directories(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(path)
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn write_error(path: &Path, error: &io::Error) -> StartError {
    StartError::Runtime(format!("failed to write {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_first_concurrent_run_leaves_files() {
        let parent = tempfile::tempdir().unwrap();
        let destination = parent.path().join("out");
        let first = Output::create(&destination).unwrap();
        let second = Output::create(&destination).unwrap();
        first.write("key", "first").unwrap();
        second.write("key", "second").unwrap();
        assert!(!destination.exists());

        first.commit().unwrap();
        second.commit().unwrap_err();
        assert_eq!(fs::read_to_string(destination.join("key")).unwrap(), "first");
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1);
    }
}
