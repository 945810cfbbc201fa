//! The cache file stores a namespace's last valid values, so that an application can start while
//! the cluster is unreachable.
//!
//! ```text
//! magic 8 | format u32 | flags u8 | saved at, ms since 1970 u64 | revision u64
//! | namespace: length u16, bytes | environment: length u16, bytes
//! | body: length u64, bytes | SHA-256 of all preceding bytes 32
//! ```
//!
//! Integers are big-endian. The body is a `ResolveResponse` with the cluster ID appended as field
//! 1000. A multi-tenant config has its own [`Body`].
//!
//! If the *sealed* flag is set, the body is encrypted with AES-256-GCM and consists of a 12-byte
//! nonce, the ciphertext and a 16-byte tag. Everything before the body length is used as associated
//! data. The *revealed* flag indicates that the body contains unmasked secrets, and requires
//! *sealed*.
//!
//! A file with withheld secrets has format 2, because a format 1 reader would serve them as `null`. Field
//! 1001 of its body has the keys that are withheld because the application didn't list them.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use prost::Message as _;

use super::Values;
use super::state::Resolution;
use crate::client::RESPONSE_BYTES_MAX;
use crate::secrets::{Secrets, is_withheld};
use crate::v1::{ResolveResponse, ResolvedValue};

const MAGIC: &[u8; 8] = b"LCMCACHE";
const FORMAT: u32 = 1;
const FORMAT_WITHHELD: u32 = 2;
const SEALED: u8 = 1;
const REVEALED: u8 = 2;
/// The maximum response size, plus room for the header.
const FILE_BYTES_MAX: u64 = RESPONSE_BYTES_MAX as u64 + (1 << 20);

/// A cache file's path and the configuration it belongs to.
#[derive(Debug, Clone)]
pub(super) struct CacheFile {
    pub(super) path: PathBuf,
    pub(super) namespace: String,
    pub(super) environment: String,
    pub(super) secrets: Secrets,
    pub(super) key: Option<CacheKey>,
}

#[derive(Clone)]
pub(super) struct CacheKey(pub(super) [u8; 32]);

/// Redacts the key.
impl std::fmt::Debug for CacheKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CacheKey(..)")
    }
}

/// The decoded contents of a cache file.
pub(super) struct Saved<B = Resolution> {
    pub(super) values: B,
    pub(super) saved_at: SystemTime,
}

/// An extra field appended to the `ResolveResponse`.
#[derive(Clone, PartialEq, prost::Message)]
struct Origin {
    #[prost(string, tag = "1000")]
    cluster: String,
}

/// An extra field appended to every kind of body.
#[derive(Clone, PartialEq, prost::Message)]
struct Unlisted {
    #[prost(string, repeated, tag = "1001")]
    keys: Vec<String>,
}

/// The values that a cache file stores.
pub(super) trait Body: Sized + Send + Sync + 'static {
    fn revision(&self) -> u64;
    fn entries(&self) -> impl Iterator<Item = &ResolvedValue>;
    fn to_bytes(&self) -> Vec<u8>;
    fn from_bytes(bytes: &[u8], file: &CacheFile) -> Option<Self>;
}

impl Body for Resolution {
    fn revision(&self) -> u64 {
        self.resolved.revision
    }

    fn entries(&self) -> impl Iterator<Item = &ResolvedValue> {
        self.resolved.values.iter().map(AsRef::as_ref)
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = ResolveResponse::from(&self.resolved).encode_to_vec();
        bytes.extend(Origin { cluster: self.cluster.clone() }.encode_to_vec());
        bytes
    }

    fn from_bytes(bytes: &[u8], file: &CacheFile) -> Option<Self> {
        let resolved = ResolveResponse::decode(bytes).ok()?;
        let Origin { cluster } = Origin::decode(bytes).ok()?;
        if resolved.namespace != file.namespace || resolved.environment != file.environment {
            return None;
        }
        let resolved = Values::from(resolved).restricted_to(&file.secrets);
        Some(Self { resolved, cluster, revealed: file.secrets.are_revealed(), etag: None })
    }
}

/// The reason a cache file cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unusable {
    Missing,
    /// The file is corrupt or incompatible, and is safe to overwrite.
    Corrupt(String),
    /// The file belongs to something else and must not be overwritten.
    Foreign(String),
}

impl CacheFile {
    pub(super) fn load<B: Body>(&self) -> Result<Saved<B>, Unusable> {
        let corrupt = |error: io::Error| Unusable::Corrupt(error.to_string());
        let file = match File::open(&self.path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(Unusable::Missing),
            Err(error) => return Err(corrupt(error)),
        };
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(corrupt)?;
        self.decode(&bytes)
    }

    /// Atomically replaces the file. The new file is readable only by its owner.
    pub(super) fn save(&self, values: &impl Body, confirmed_at: SystemTime) -> Result<(), String> {
        let bytes = self.encode(values, confirmed_at)?;
        let mut name = self.path.file_name().ok_or("path has no file name")?.to_owned();
        name.push(format!(".{}.tmp", uuid::Uuid::new_v4().simple()));
        let temporary = self.path.with_file_name(name);
        let result = write_new(&temporary, &bytes)
            .and_then(|()| fs::rename(&temporary, &self.path))
            .and_then(|()| File::open(parent_directory(&self.path))?.sync_all());
        result.map_err(|error| {
            if let Err(error) = fs::remove_file(&temporary)
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!(file = %temporary.display(), reason = %error, "failed to remove temporary file");
            }
            error.to_string()
        })
    }

    fn flags(&self) -> u8 {
        let encryption_flag = if self.key.is_some() { SEALED } else { 0 };
        let reveal_flag = if self.secrets.are_revealed() { REVEALED } else { 0 };
        encryption_flag | reveal_flag
    }

    fn encode(&self, values: &impl Body, now: SystemTime) -> Result<Vec<u8>, String> {
        if self.secrets.are_revealed() && self.key.is_none() {
            return Err("caching revealed secrets requires an encryption key".to_owned());
        }
        let since = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let withheld = values.entries().filter(|entry| is_withheld(entry));
        let withheld: BTreeSet<_> = withheld.map(|entry| &entry.key).collect();
        let format = if withheld.is_empty() { FORMAT } else { FORMAT_WITHHELD };
        let mut bytes = MAGIC.to_vec();
        bytes.extend(format.to_be_bytes());
        bytes.push(self.flags());
        bytes.extend(u64::try_from(since).unwrap_or(u64::MAX).to_be_bytes());
        bytes.extend(values.revision().to_be_bytes());
        for text in [self.namespace.as_str(), &self.environment] {
            let length = u16::try_from(text.len()).map_err(|_| "name is too long")?;
            bytes.extend(length.to_be_bytes());
            bytes.extend(text.as_bytes());
        }
        let mut body = values.to_bytes();
        let keys = withheld.into_iter().filter(|key| self.secrets.excludes(key)).cloned().collect();
        body.extend(Unlisted { keys }.encode_to_vec());
        if let Some(key) = &self.key {
            let failure = |_| "failed to encrypt values".to_owned();
            let key = RandomizedNonceKey::new(&AES_256_GCM, &key.0).map_err(failure)?;
            let nonce =
                key.seal_in_place_append_tag(Aad::from(&bytes), &mut body).map_err(failure)?;
            body.splice(0..0, *nonce.as_ref());
        }
        bytes.extend(u64::try_from(body.len()).unwrap_or(u64::MAX).to_be_bytes());
        bytes.append(&mut body);
        let checksum = digest(&SHA256, &bytes);
        bytes.extend(checksum.as_ref());
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(format!("file would exceed {FILE_BYTES_MAX} bytes"));
        }
        Ok(bytes)
    }

    fn decode<B: Body>(&self, bytes: &[u8]) -> Result<Saved<B>, Unusable> {
        let corrupt = |reason: &str| Unusable::Corrupt(reason.to_owned());
        let foreign = |reason: String| Unusable::Foreign(reason);
        if !bytes.starts_with(MAGIC) {
            return Err(foreign("not a cache file; leaving it unchanged".to_owned()));
        }
        let content_length = bytes.len().checked_sub(SHA256_OUTPUT_LEN);
        let (content, checksum) = content_length
            .and_then(|at| bytes.split_at_checked(at))
            .ok_or_else(|| corrupt("file is truncated"))?;
        if digest(&SHA256, content).as_ref() != checksum {
            return Err(corrupt("file is corrupt: checksum mismatch"));
        }
        let mut rest = Reader(content);
        let header = rest.header().ok_or_else(|| corrupt("file is truncated"))?;
        if !matches!(header.format, FORMAT | FORMAT_WITHHELD) {
            let format = header.format;
            return Err(Unusable::Corrupt(format!(
                "unsupported format {format}; this release supports format {FORMAT} and {FORMAT_WITHHELD}"
            )));
        }
        if header.namespace != self.namespace || header.environment != self.environment {
            return Err(foreign(format!(
                "file belongs to {} in {} and will not be overwritten; use a different path",
                header.namespace, header.environment
            )));
        }
        if header.flags & REVEALED != self.flags() & REVEALED {
            return Err(corrupt("file was written with a different reveal setting"));
        }
        if header.flags & SEALED != self.flags() & SEALED {
            return Err(corrupt("file was written with a different encryption setting"));
        }
        let associated_data = content.split_at(content.len() - rest.0.len()).0;
        let body = rest.number().and_then(|length| rest.take(usize::try_from(length).ok()?));
        let body =
            body.filter(|_| rest.0.is_empty()).ok_or_else(|| corrupt("file is truncated"))?;
        let opened;
        let body = match &self.key {
            Some(key) => {
                opened = open(key, associated_data, body)
                    .ok_or_else(|| corrupt("file cannot be decrypted with this key"))?;
                &opened[..]
            }
            None => body,
        };
        let values = B::from_bytes(body, self)
            .ok_or_else(|| corrupt("file is corrupt: failed to decode values"))?;
        let unlisted = Unlisted::decode(body).unwrap_or_default();
        if unlisted.keys.iter().any(|key| !self.secrets.excludes(key)) {
            return Err(corrupt("file was written with a different list of secrets"));
        }
        let saved_at = UNIX_EPOCH.checked_add(Duration::from_millis(header.saved_at_ms));
        Ok(Saved { values, saved_at: saved_at.unwrap_or(UNIX_EPOCH) })
    }
}

fn open(key: &CacheKey, associated_data: &[u8], body: &[u8]) -> Option<Vec<u8>> {
    let (nonce, ciphertext) = body.split_at_checked(NONCE_LEN)?;
    let key = RandomizedNonceKey::new(&AES_256_GCM, &key.0).ok()?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let mut buffer = ciphertext.to_vec();
    let length = key.open_in_place(nonce, Aad::from(associated_data), &mut buffer).ok()?.len();
    buffer.truncate(length);
    Some(buffer)
}

struct Header {
    format: u32,
    flags: u8,
    saved_at_ms: u64,
    namespace: String,
    environment: String,
}

/// A cursor over the file's bytes. Methods return `None` on unexpected end of input.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn header(&mut self) -> Option<Header> {
        self.take(MAGIC.len())?;
        let format = u32::from_be_bytes(*self.0.split_off(..4)?.first_chunk()?);
        let flags = *self.take(1)?.first()?;
        let saved_at_ms = self.number()?;
        self.number()?;
        Some(Header {
            format,
            flags,
            saved_at_ms,
            namespace: self.text()?,
            environment: self.text()?,
        })
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn number(&mut self) -> Option<u64> {
        Some(u64::from_be_bytes(*self.take(8)?.first_chunk()?))
    }

    fn text(&mut self) -> Option<String> {
        let length = u16::from_be_bytes(*self.take(2)?.first_chunk()?);
        Some(std::str::from_utf8(self.take(length.into())?).ok()?.to_owned())
    }
}

fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn parent_directory(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(directory: &tempfile::TempDir, key: Option<[u8; 32]>) -> CacheFile {
        CacheFile {
            path: directory.path().join("cache"),
            namespace: "shop/assistant".to_owned(),
            environment: "production".into(),
            secrets: if key.is_some() { Secrets::All } else { Secrets::Masked },
            key: key.map(CacheKey),
        }
    }

    fn values() -> Resolution {
        let password = ResolvedValue {
            key: "password".into(),
            value: r#""hunter2""#.into(),
            source: "base".into(),
            secret: true,
            version: 1,
            ..Default::default()
        };
        let resolved = ResolveResponse {
            namespace: "shop/assistant".into(),
            environment: "production".into(),
            values: vec![password],
            revision: 42,
            overridden: None,
        };
        Resolution { resolved: resolved.into(), cluster: "c".into(), revealed: true, etag: None }
    }

    #[test]
    fn saved_file_is_private_and_round_trips() {
        let directory = tempfile::tempdir().unwrap();
        for key in [None, Some([7; 32])] {
            let file = file(&directory, key);
            let values = Resolution { revealed: key.is_some(), ..values() };
            file.save(&values, SystemTime::now()).unwrap();
            let contents = file.load::<Resolution>().unwrap();
            assert!(contents.values == values);
            assert!(contents.saved_at.elapsed().unwrap() < Duration::from_secs(60));
            use std::os::unix::fs::PermissionsExt as _;
            assert_eq!(fs::metadata(&file.path).unwrap().permissions().mode() & 0o777, 0o600);
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        }
    }

    #[test]
    fn format_is_compatible_with_older_releases() {
        let values = values();
        let old = ResolveResponse::from(&values.resolved).encode_to_vec();
        assert_eq!(Origin::decode(&old[..]).unwrap().cluster, "");
        let new = [old, Origin { cluster: "c".into() }.encode_to_vec()].concat();
        assert_eq!(ResolveResponse::decode(&new[..]).unwrap(), (&values.resolved).into());
    }

    #[test]
    fn only_a_withheld_secret_requires_the_newer_format() {
        let directory = tempfile::tempdir().unwrap();
        for (listed, format) in [("password", 1), ("other", 2)] {
            let secrets = Secrets::listed([listed]);
            let resolved = values().resolved.restricted_to(&secrets);
            let file = CacheFile { secrets, ..file(&directory, Some([7; 32])) };
            let bytes = file.encode(&Resolution { resolved, ..values() }, UNIX_EPOCH).unwrap();
            assert_eq!(Reader(&bytes).header().unwrap().format, format);
        }
    }

    #[test]
    fn detects_corruption() {
        let directory = tempfile::tempdir().unwrap();
        for key in [None, Some([7; 32])] {
            let file = file(&directory, key);
            let good = file.encode(&values(), SystemTime::now()).unwrap();
            assert!(file.decode::<Resolution>(&good).is_ok());
            for index in 0..good.len() {
                for bit in 0..8 {
                    let mut bad = good.clone();
                    bad[index] ^= 1 << bit;
                    assert!(file.decode::<Resolution>(&bad).is_err(), "byte {index}, bit {bit}");
                }
                assert!(file.decode::<Resolution>(&good[..index]).is_err(), "cut to {index}");
            }
            assert!(file.decode::<Resolution>(&[&good[..], b"x"].concat()).is_err());
        }
    }

    #[test]
    fn revealed_secrets_are_encrypted() {
        let directory = tempfile::tempdir().unwrap();
        let cache = file(&directory, Some([7; 32]));
        let bytes = cache.encode(&values(), SystemTime::now()).unwrap();
        assert!(!bytes.windows(7).any(|window| window == b"hunter2"));
        let unencrypted = CacheFile { key: None, ..cache.clone() };
        assert!(unencrypted.encode(&values(), SystemTime::now()).is_err());
        // Every write uses a fresh nonce.
        let second = cache.encode(&values(), SystemTime::now()).unwrap();
        assert_ne!(bytes[bytes.len() - 64..], second[second.len() - 64..]);
    }

    #[test]
    fn rejects_mismatched_files() {
        let directory = tempfile::tempdir().unwrap();
        let cache = file(&directory, Some([7; 32]));
        let bytes = cache.encode(&values(), SystemTime::now()).unwrap();
        let decode_error = |file: CacheFile| file.decode::<Resolution>(&bytes).err().unwrap();
        assert!(matches!(
            decode_error(CacheFile { namespace: "shop".into(), ..cache.clone() }),
            Unusable::Foreign(_)
        ));
        assert!(matches!(
            decode_error(CacheFile { environment: "staging".into(), ..cache.clone() }),
            Unusable::Foreign(_)
        ));
        let files = [
            CacheFile { key: Some(CacheKey([8; 32])), ..cache.clone() },
            CacheFile { key: None, ..cache.clone() },
            CacheFile { secrets: Secrets::Masked, ..cache.clone() },
        ];
        for file in files {
            assert!(matches!(decode_error(file), Unusable::Corrupt(_)));
        }
        assert!(matches!(cache.decode::<Resolution>(b"#!/bin/sh\n"), Err(Unusable::Foreign(_))));
        assert_eq!(cache.load::<Resolution>().err(), Some(Unusable::Missing));
    }

    #[test]
    fn reports_unsupported_format() {
        let directory = tempfile::tempdir().unwrap();
        let file = file(&directory, None);
        let mut bytes = file.encode(&values(), SystemTime::now()).unwrap();
        bytes.truncate(bytes.len() - SHA256_OUTPUT_LEN);
        bytes[11] = 3;
        bytes.extend(digest(&SHA256, &bytes.clone()).as_ref());
        let Err(Unusable::Corrupt(reason)) = file.decode::<Resolution>(&bytes) else {
            panic!("expected an error")
        };
        assert!(reason.contains("format 3"), "{reason}");
    }
}
