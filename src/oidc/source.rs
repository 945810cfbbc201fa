//! Loads the issuer's key set from a file, a URL or the discovered `jwks_uri`.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use http::Uri;
use llm_config_settings::{JwtKeys, JwtSettings};

use super::discovery::Discovery;
use super::remote::{RESPONSE_BYTES_MAX as SET_BYTES_MAX, Remote};

pub(super) enum Source {
    File(PathBuf),
    Url(String, Box<Remote>),
    Issuer(Box<Discovery>),
}

pub(super) type Stamp = (SystemTime, u64);

impl Source {
    pub(super) fn new(settings: &JwtSettings) -> Result<Self, String> {
        Ok(match &settings.keys {
            Some(JwtKeys::File(path)) => Self::File(path.clone()),
            Some(JwtKeys::Url(url)) => {
                Self::Url(url.clone(), Box::new(Remote::new(url, settings)?))
            }
            None => Self::Issuer(Box::new(Discovery::new(settings)?)),
        })
    }

    pub(super) async fn read(&self) -> Result<Vec<u8>, String> {
        match self {
            Self::File(path) => {
                let path = path.clone();
                let read = tokio::task::spawn_blocking(move || read_now(&path)).await;
                read.unwrap_or_else(|error| Err(error.to_string()))
            }
            Self::Url(url, remote) => remote.get(url).await,
            Self::Issuer(issuer) => issuer.remote.get(&issuer.metadata().await?.jwks_uri).await,
        }
    }
}

/// Formats the source for logging. Only the host of a URL is shown, since URLs can contain
/// credentials.
impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Url(url, _) => {
                f.write_str(url.parse::<Uri>().unwrap_or_default().host().unwrap_or_default())
            }
            Self::Issuer(discovery) => f.write_str(&discovery.issuer),
        }
    }
}

pub(super) fn read_now(path: &Path) -> Result<Vec<u8>, String> {
    let text = llm_config_text::read_file(path, SET_BYTES_MAX as u64);
    text.map(String::into_bytes).map_err(|error| {
        format!("failed to read file ({error}); specify the path to the issuer's key set (JWKS)")
    })
}

/// Returns the file's modification time and size, or `None` if it does not exist.
pub(super) fn stamp(path: &Path) -> Option<Stamp> {
    let file = std::fs::metadata(path).ok()?;
    Some((file.modified().ok()?, file.len()))
}

pub(super) async fn stamp_of(path: &Path) -> Option<Stamp> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || stamp(&path)).await.ok().flatten()
}
