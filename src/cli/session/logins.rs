//! Stores the tokens of `llm-config login`, in one file per endpoint. A token is used only if it was
//! saved for every endpoint of a command, so it is never sent to another cluster.

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use anyhow::Context as _;
use sha2::{Digest as _, Sha256};

use super::context_file;
use crate::formats::atomic_file;

pub(crate) struct Logins {
    directory: PathBuf,
    files: Vec<PathBuf>,
}

impl Logins {
    /// Returns `None` if there is no configuration directory.
    pub(crate) fn new(
        endpoints: &[String],
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Option<Self> {
        let directory = context_file::path(variable)?.with_file_name("logins");
        let file = |endpoint: &String| {
            directory
                .join(hex::encode(&Sha256::digest(endpoint.trim().trim_end_matches('/'))[..16]))
        };
        Some(Self { files: endpoints.iter().map(file).collect(), directory })
    }

    pub(crate) fn token_file(&self) -> Option<PathBuf> {
        let (first, others) = self.files.split_first()?;
        let token = fs::read(first).ok()?;
        others
            .iter()
            .all(|file| fs::read(file).is_ok_and(|other| other == token))
            .then(|| first.clone())
    }

    pub(crate) fn save(&self, token: &str) -> anyhow::Result<()> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.directory);
        created
            .and_then(|()| {
                self.files.iter().try_for_each(|file| atomic_file::replace(file, token, 0o600))
            })
            .with_context(|| format!("cannot save the login in {}", self.directory.display()))
    }

    pub(crate) fn delete(&self) -> anyhow::Result<()> {
        self.files.iter().try_for_each(|file| match fs::remove_file(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.with_context(|| format!("cannot delete {}", file.display())),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn token_is_private_and_only_used_for_its_endpoints() {
        let home = tempfile::tempdir().unwrap();
        let logins = |endpoints: &str| {
            let endpoints: Vec<_> = endpoints.split(',').map(str::to_owned).collect();
            Logins::new(&endpoints, |name| (name == "HOME").then(|| home.path().into())).unwrap()
        };
        logins("a:1,b:1").save("first").unwrap();
        logins("c:1").save("second").unwrap();
        for endpoints in ["b:1,a:1", "b:1"] {
            let file = logins(endpoints).token_file().unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), "first");
            assert_eq!(fs::metadata(file).unwrap().mode() & 0o777, 0o600);
        }
        for endpoints in ["a:2", "a:1,c:1", "a:1,d:1"] {
            assert_eq!(logins(endpoints).token_file(), None, "{endpoints}");
        }
    }
}
