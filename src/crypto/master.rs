//! Loads master keys from a file and reloads it on change. The file has one key per line, starting
//! with the current key.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;
use zeroize::Zeroizing;

use super::envelope::{Fault, KEY_BYTES, KeyBytes};
use crate::private_file;

/// The maximum number of keys in the file. Old keys are needed until all data keys have been
/// rewrapped with the current key.
pub const KEYS_MAX: usize = 8;
const FILE_BYTES_MAX: usize = 16 << 10;
/// The group and other permission bits.
const GROUP_OTHER_BITS: u32 = 0o077;
const GROUP_READ_BIT: u32 = 0o040;
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const ID_LABEL: &[u8] = b"llm-config master key id v1";
const ID_BYTES: usize = 8;
const GENERATE_HINT: &str = "generate a key with `head -c 32 /dev/urandom | base64`";

const ANY_PADDING: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, ANY_PADDING);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, ANY_PADDING);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MasterKeyId([u8; ID_BYTES]);

impl MasterKeyId {
    pub fn from_bytes(bytes: [u8; ID_BYTES]) -> Self {
        Self(bytes)
    }

    pub fn to_bytes(self) -> [u8; ID_BYTES] {
        self.0
    }
}

impl fmt::Display for MasterKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for MasterKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[derive(Debug)]
pub struct MasterKey {
    id: MasterKeyId,
    bytes: KeyBytes,
}

impl MasterKey {
    fn new(bytes: KeyBytes) -> Self {
        let mut context = Context::new(&SHA256);
        context.update(ID_LABEL);
        context.update(bytes.expose());
        let mut id = [0; ID_BYTES];
        id.copy_from_slice(&context.finish().as_ref()[..ID_BYTES]);
        Self { id: MasterKeyId(id), bytes }
    }

    pub fn id(&self) -> MasterKeyId {
        self.id
    }

    pub(super) fn bytes(&self) -> &KeyBytes {
        &self.bytes
    }
}

/// An error reading or writing the master key file. Messages never include the file's contents.
#[derive(Debug, thiserror::Error)]
pub enum MasterKeyError {
    #[error(
        "--master-key-file {}: failed to read file ({source}); check that it exists and is readable by the node's user",
        .path.display()
    )]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("--master-key-file {}: {problem}", .path.display())]
    NoKeyFile { path: PathBuf, problem: String },
    #[error(
        "{}: failed to write master key ({source}); make the directory writable or use a different --data-dir",
        .path.display()
    )]
    Unwritable { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Fault(#[from] Fault),
}

#[derive(Debug)]
struct Keys {
    current: Arc<MasterKey>,
    older: Vec<Arc<MasterKey>>,
    /// Keys that were removed from the file but are still needed to decrypt secrets.
    memory_only: Vec<Arc<MasterKey>>,
}

impl Keys {
    fn all(&self) -> impl Iterator<Item = &Arc<MasterKey>> {
        std::iter::once(&self.current).chain(&self.older).chain(&self.memory_only)
    }

    fn ids(&self) -> Vec<MasterKeyId> {
        self.all().map(|key| key.id).collect()
    }
}

pub struct MasterKeys {
    path: PathBuf,
    keys: RwLock<Keys>,
    /// The keys that existing secrets depend on.
    needed: RwLock<BTreeSet<MasterKeyId>>,
    /// The current problem with the file, if any. While this is set, some keys may exist only in
    /// memory.
    problem: RwLock<Option<String>>,
    /// Whether the warning about insecure file permissions has been logged.
    exposed: AtomicBool,
}

impl MasterKeys {
    pub fn load(path: &Path) -> Result<Self, MasterKeyError> {
        let (keys, _) = read(path)?;
        Ok(Self {
            path: path.to_owned(),
            keys: RwLock::new(keys),
            needed: RwLock::default(),
            problem: RwLock::default(),
            exposed: AtomicBool::new(false),
        })
    }

    pub fn current(&self) -> Arc<MasterKey> {
        Arc::clone(&self.keys.read().current)
    }

    pub fn by_id(&self, id: MasterKeyId) -> Option<Arc<MasterKey>> {
        self.keys.read().all().find(|key| key.id == id).map(Arc::clone)
    }

    pub fn ids(&self) -> Vec<MasterKeyId> {
        self.keys.read().ids()
    }

    /// Marks keys as required, so that they are retained in memory even if they are removed from
    /// the file.
    pub fn need(&self, ids: BTreeSet<MasterKeyId>) {
        *self.needed.write() = ids;
    }

    /// Returns the file problem, if any, that would leave a key unavailable after a restart.
    pub fn problem(&self) -> Option<String> {
        self.problem.read().clone()
    }

    /// Returns the IDs of keys that exist only in memory.
    fn memory_only(&self) -> Vec<MasterKeyId> {
        self.keys.read().memory_only.iter().map(|key| key.id).collect()
    }

    /// Reloads the file and returns whether the keys changed. Performs blocking I/O.
    pub fn reload(&self) -> Result<bool, MasterKeyError> {
        let (mut keys, metadata) = read(&self.path)?;
        self.warn_if_exposed(&metadata);
        let in_file = keys.ids();
        let needed = self.needed.read().clone();
        let is_removed =
            |key: &&Arc<MasterKey>| needed.contains(&key.id) && !in_file.contains(&key.id);
        keys.memory_only = self.keys.read().all().filter(is_removed).cloned().collect();
        if keys.ids() == self.ids() {
            return Ok(false);
        }
        *self.keys.write() = keys;
        Ok(true)
    }

    /// Reloads the file whenever it changes. If a reload fails, the error is logged once and the
    /// previous keys remain in use.
    pub async fn watch(self: Arc<Self>, closing: CancellationToken) {
        self.watch_every(POLL_INTERVAL, closing).await;
    }

    async fn watch_every(self: Arc<Self>, interval: Duration, closing: CancellationToken) {
        // The first poll checks the permissions. Loading is silent, so that a check can repeat it.
        let mut problem = self.poll(None).await;
        while closing.run_until_cancelled(tokio::time::sleep(interval)).await.is_some() {
            problem = self.poll(problem).await;
        }
    }

    /// Checks the file for changes by content, since modification times are unreliable. Each
    /// problem is logged once, and again when it is resolved.
    async fn poll(self: &Arc<Self>, last: Option<String>) -> Option<String> {
        let keys = Arc::clone(self);
        let file = self.path.display();
        let problem = match tokio::task::spawn_blocking(move || keys.reload()).await {
            Ok(Ok(changed)) => {
                if changed {
                    let ids = self.ids();
                    tracing::info!(%file, ?ids, "reloaded master keys");
                }
                let ids: Vec<_> = self.memory_only().iter().map(ToString::to_string).collect();
                (!ids.is_empty()).then(|| {
                    format!(
                        "{file}: missing master key {}, which is required by existing secrets",
                        ids.join(", ")
                    )
                })
            }
            Ok(Err(error)) => Some(error.to_string()),
            Err(error) => Some(format!("failed to read master keys: {error}")),
        };
        if problem != last {
            match &problem {
                Some(problem) => tracing::error!(
                    "{problem}; using the keys in memory; restore the file before restarting"
                ),
                None => tracing::info!(%file, "master key file is valid again"),
            }
        }
        self.problem.write().clone_from(&problem);
        problem
    }

    fn warn_if_exposed(&self, metadata: &Metadata) {
        let mode = metadata.mode();
        let is_exposed = is_exposed(mode, metadata.uid(), rustix::process::geteuid().as_raw());
        if is_exposed && !self.exposed.load(Ordering::Relaxed) {
            tracing::warn!(
                file = %self.path.display(),
                mode = format!("{:03o}", mode & 0o777),
                "master key file is accessible by other users; restrict it with chmod 600"
            );
        }
        self.exposed.store(is_exposed, Ordering::Relaxed);
    }
}

impl fmt::Debug for MasterKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MasterKeys").field("path", &self.path).field("ids", &self.ids()).finish()
    }
}

/// Returns whether a key file's mode allows more access than the node's user needs. An unprivileged
/// node needs group read permission for a file that root owns, which is how Kubernetes mounts
/// Secrets.
fn is_exposed(mode: u32, owner_uid: u32, node_uid: u32) -> bool {
    let needed_bits = if owner_uid == 0 && node_uid != 0 { GROUP_READ_BIT } else { 0 };
    mode & GROUP_OTHER_BITS & !needed_bits != 0
}

fn read(path: &Path) -> Result<(Keys, Metadata), MasterKeyError> {
    let unreadable = |source| MasterKeyError::Unreadable { path: path.to_owned(), source };
    let no_key_file =
        |problem: String| MasterKeyError::NoKeyFile { path: path.to_owned(), problem };
    // Check the file type first, because opening a pipe would block.
    if !fs::metadata(path).map_err(unreadable)?.is_file() {
        let problem =
            "not a regular file; a regular file is required so that the keys can be reloaded";
        return Err(no_key_file(problem.to_owned()));
    }
    let file = File::open(path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    // Allocate enough space up front, because reallocating would leave a copy of the keys behind.
    let mut text = Zeroizing::new(Vec::with_capacity(2 * FILE_BYTES_MAX));
    file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut text).map_err(unreadable)?;
    if text.len() > FILE_BYTES_MAX {
        return Err(no_key_file(format!(
            "file is longer than {FILE_BYTES_MAX} bytes; it should contain only keys (at most {KEYS_MAX})"
        )));
    }
    Ok((parse(&text).map_err(no_key_file)?, metadata))
}

fn parse(text: &[u8]) -> Result<Keys, String> {
    let mut keys_by_line: Vec<(usize, Arc<MasterKey>)> = Vec::new();
    for (index, line) in text.split(|byte| *byte == b'\n').enumerate() {
        let (number, line) = (index + 1, line.trim_ascii());
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }
        let key = decode(line).map_err(|problem| format!("line {number} {problem}"))?;
        let key = MasterKey::new(key);
        if let Some((first, _)) = keys_by_line.iter().find(|(_, other)| other.id == key.id) {
            return Err(format!(
                "line {number} has the same key as line {first}; remove the duplicate"
            ));
        }
        if keys_by_line.len() == KEYS_MAX {
            return Err(format!(
                "line {number} contains key {}, but at most {KEYS_MAX} keys are allowed; remove \
                 keys that are no longer in use",
                KEYS_MAX + 1
            ));
        }
        keys_by_line.push((number, Arc::new(key)));
    }
    let mut keys = keys_by_line.into_iter().map(|(_, key)| key);
    let current = keys.next().ok_or_else(|| format!("no key found; {GENERATE_HINT}"))?;
    Ok(Keys { current, older: keys.collect(), memory_only: Vec::new() })
}

/// Decodes a base64 key. The decoder's error is discarded because it can contain key material.
fn decode(line: &[u8]) -> Result<KeyBytes, String> {
    let url_safe = line.iter().any(|byte| matches!(byte, b'-' | b'_'));
    let engine = if url_safe { URL_SAFE } else { STANDARD };
    let bytes = engine
        .decode(line)
        .map(Zeroizing::new)
        .map_err(|_| format!("is not base64; {GENERATE_HINT}, and start comment lines with #"))?;
    KeyBytes::copy_of(&bytes).ok_or_else(|| {
        format!(
            "decodes to {} bytes, but a key must be {KEY_BYTES} bytes; {GENERATE_HINT}",
            bytes.len()
        )
    })
}

/// Returns a random key, encoded for a master key file.
pub fn generate_key_text() -> Result<Zeroizing<String>, MasterKeyError> {
    let key = KeyBytes::random()?;
    Ok(Zeroizing::new(STANDARD.encode(key.expose())))
}

/// Creates a file containing one random key, along with its parent directory. An existing file is
/// left untouched. Returns whether the file was created.
pub fn generate_file(path: &Path) -> Result<bool, MasterKeyError> {
    let unwritable = |source| MasterKeyError::Unwritable { path: path.to_owned(), source };
    fs::create_dir_all(private_file::parent_dir(path)).map_err(unwritable)?;
    let key_text = generate_key_text()?;
    private_file::create(
        path,
        &[
            b"# Master key for encrypting secrets. If it is lost, the secrets cannot be recovered.\n",
            key_text.as_bytes(),
            b"\n",
        ],
    )
    .map_err(unwritable)
}

#[cfg(test)]
pub(super) mod testing {
    //! Test fixtures with known master keys.

    use super::*;

    pub(crate) fn master(byte: u8) -> MasterKey {
        MasterKey::new(KeyBytes::copy_of(&[byte; KEY_BYTES]).unwrap())
    }

    /// A temporary master key file. Each key consists of a single repeated byte.
    pub(crate) struct KeyFile(tempfile::TempDir);

    impl KeyFile {
        pub(crate) fn new(keys: &[u8]) -> Self {
            let dir = Self(tempfile::tempdir().unwrap());
            dir.write(keys);
            dir
        }

        pub(crate) fn path(&self) -> PathBuf {
            self.0.path().join("keys")
        }

        pub(crate) fn write(&self, keys: &[u8]) {
            let lines = keys.iter().map(|byte| STANDARD.encode([*byte; KEY_BYTES]) + "\n");
            self.write_text(&lines.collect::<String>());
        }

        /// Replaces the file atomically, as the documentation recommends.
        pub(crate) fn write_text(&self, text: &str) {
            let next = self.0.path().join("next");
            fs::write(&next, text).unwrap();
            fs::rename(next, self.path()).unwrap();
        }

        pub(crate) fn load(&self) -> MasterKeys {
            MasterKeys::load(&self.path()).unwrap()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::time::Instant;

    use proptest::prelude::*;

    use super::testing::{KeyFile, master};
    use super::*;

    fn ids(keys: &[u8]) -> Vec<MasterKeyId> {
        keys.iter().map(|byte| master(*byte).id()).collect()
    }

    /// Encodes a key as 43 characters plus padding. Some keys encode differently in the two base64
    /// alphabets.
    fn text(byte: u8) -> String {
        STANDARD.encode([byte; KEY_BYTES])
    }

    #[test]
    fn ids_match_stored_records() {
        assert_eq!(master(0x11).id().to_string(), "9b6e206f4c108f95");
        assert_eq!(MasterKeyId::from_bytes(master(1).id().to_bytes()), master(1).id());
        assert_eq!(
            format!("{:?}", master(0x11)),
            "MasterKey { id: 9b6e206f4c108f95, bytes: KeyBytes(..) }"
        );
    }

    #[test]
    fn allows_comments_and_whitespace() {
        let url_safe = |byte| text(byte).replace('+', "-").replace('/', "_");
        let bare = |byte| text(byte).trim_end_matches('=').to_owned();
        assert!(
            text(0xfb).contains('+') && text(0xff).contains('/'),
            "these keys should differ between the alphabets"
        );
        for (file, keys) in [
            (text(1), vec![1]),
            (format!("{}\n", text(1)), vec![1]),
            (format!("{}\r\n{}\r\n", text(1), text(2)), vec![1, 2]),
            (format!("# words\n\n  {}\t\n  # more\n{}\n\n", text(2), text(1)), vec![2, 1]),
            (format!("{}\n{}", bare(3), bare(0xff)), vec![3, 0xff]),
            (format!("{}\n{}", url_safe(0xfb), url_safe(0xff)), vec![0xfb, 0xff]),
            (format!("{}\n{}", text(0xfb), text(0xff)), vec![0xfb, 0xff]),
            (url_safe(0xff).trim_end_matches('=').to_owned(), vec![0xff]),
            ((1..=8).map(|byte| text(byte) + "\n").collect(), (1..=8).collect()),
        ] {
            let master_keys =
                parse(file.as_bytes()).unwrap_or_else(|error| panic!("{file}: {error:?}"));
            assert_eq!(master_keys.ids(), ids(&keys), "{file}");
            assert_eq!(master_keys.current.id(), ids(&keys)[0]);
        }
    }

    #[test]
    fn errors_include_file_line_and_hint() {
        let key_file = KeyFile::new(&[1]);
        let hex = "0123456789abcdef".repeat(4);
        for (file, line, part) in [
            (String::new(), None, "no key"),
            ("# nothing\n\n".to_owned(), None, "no key"),
            (format!("{}\nhunter2!\n", text(1)), Some(2), "is not base64"),
            (format!("# one\n\n{}x\n", text(1)), Some(3), "is not base64"),
            (format!("{} # current\n", text(1)), Some(1), "is not base64"),
            (format!("key: {}\n", text(1)), Some(1), "is not base64"),
            (text(1).replace('A', "+_"), Some(1), "is not base64"),
            ("c2hvcnQ=".to_owned(), Some(1), "decodes to 5 bytes"),
            (hex, Some(1), "decodes to 48 bytes"),
            (STANDARD.encode([1; 33]), Some(1), "decodes to 33 bytes"),
            (format!("{}\n#\n{}\n", text(1), text(1)), Some(3), "same key as line 1"),
            ((1..=9).map(|byte| text(byte) + "\n").collect(), Some(9), "at most 8"),
            ("#".repeat(FILE_BYTES_MAX + 1), None, "longer than"),
        ] {
            key_file.write_text(&file);
            let report = MasterKeys::load(&key_file.path()).unwrap_err().to_string();
            assert!(report.contains(part), "{file}: {report}");
            let path = key_file.path();
            let line = line.map_or_else(String::new, |line| format!("line {line} "));
            let start = format!("--master-key-file {}: {line}", path.display());
            assert!(report.starts_with(&start), "{report}");
            assert!(report.contains(';'), "missing hint: {report}");
            let words = file.split_whitespace().filter(|word| word.len() > 5);
            for word in words.filter(|word| *word != "nothing" && *word != "current") {
                assert!(!report.contains(word), "error leaks {word}: {report}");
            }
        }
    }

    #[test]
    fn requires_regular_file() {
        let dir = tempfile::tempdir().unwrap();
        let absent = MasterKeys::load(&dir.path().join("absent")).unwrap_err();
        assert!(matches!(absent, MasterKeyError::Unreadable { .. }), "{absent}");
        let error = MasterKeys::load(dir.path()).unwrap_err().to_string();
        assert!(error.contains("not a regular file"), "{error}");
    }

    #[test]
    fn reloads_only_valid_file() {
        let key_file = KeyFile::new(&[1]);
        let keys = key_file.load();
        assert!(!keys.reload().unwrap());
        key_file.write(&[2, 1]);
        assert!(keys.reload().unwrap());
        assert_eq!(keys.ids(), ids(&[2, 1]));
        assert_eq!(keys.current().id(), master(2).id());
        key_file.write(&[1, 2]);
        assert!(keys.reload().unwrap(), "the current key changed");
        for bad in ["", "hunter2\n"] {
            key_file.write_text(bad);
            assert!(keys.reload().is_err());
            assert_eq!(keys.ids(), ids(&[1, 2]));
        }
        fs::remove_file(key_file.path()).unwrap();
        assert!(keys.reload().is_err());
        assert_eq!(keys.current().id(), master(1).id());
        assert!(keys.by_id(master(2).id()).is_some());
        assert!(keys.by_id(master(3).id()).is_none());
    }

    #[test]
    fn retains_required_key_in_memory() {
        let key_file = KeyFile::new(&[1]);
        let keys = key_file.load();
        keys.need(ids(&[1]).into_iter().collect());
        key_file.write(&[2]);
        assert!(keys.reload().unwrap());
        assert_eq!((keys.ids(), keys.memory_only()), (ids(&[2, 1]), ids(&[1])));
        assert!(!keys.reload().unwrap());
        // Simulate rewrapping the data keys with the new master key.
        keys.need(ids(&[2]).into_iter().collect());
        assert!(keys.reload().unwrap());
        assert_eq!(keys.ids(), ids(&[2]));
    }

    #[tokio::test]
    async fn watches_file() {
        let key_file = KeyFile::new(&[1]);
        let keys = Arc::new(key_file.load());
        let closing = CancellationToken::new();
        let interval = Duration::from_millis(5);
        let watch = tokio::spawn(Arc::clone(&keys).watch_every(interval, closing.clone()));
        let wait = async |expected: &[u8]| {
            let deadline = Instant::now() + Duration::from_secs(30);
            while keys.ids() != ids(expected) {
                assert!(Instant::now() < deadline, "{:?}, not {expected:?}", keys.ids());
                tokio::time::sleep(interval).await;
            }
        };
        key_file.write(&[2, 1]);
        wait(&[2, 1]).await;
        key_file.write_text("hunter2\n");
        key_file.write(&[3]);
        wait(&[3]).await;
        closing.cancel();
        watch.await.unwrap();
    }

    #[tokio::test]
    async fn logs_invalid_file_once() {
        let key_file = KeyFile::new(&[1]);
        let keys = Arc::new(key_file.load());
        let log = tempfile::NamedTempFile::new().unwrap();
        let writer = Arc::new(log.reopen().unwrap());
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(writer).finish();
        // With only one subscriber, tracing caches the interest of the first thread that hits a
        // callsite, which could disable the event for this test.
        drop(tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new()));
        let _guard = tracing::subscriber::set_default(subscriber);
        assert_eq!(keys.poll(None).await, None);
        key_file.write_text("hunter2\n");
        let problem = keys.poll(None).await;
        assert_eq!(keys.poll(problem.clone()).await, problem);
        assert_eq!(keys.ids(), ids(&[1]));
        key_file.write(&[2, 1]);
        assert_eq!(keys.poll(problem).await, None);
        assert_eq!(keys.ids(), ids(&[2, 1]));
        let log = fs::read_to_string(log.path()).unwrap();
        assert_eq!(log.matches("line 1 is not base64").count(), 1, "{log}");
        assert!(log.contains("ERROR") && log.contains("reloaded master keys"), "{log}");
        assert!(log.contains(&master(2).id().to_string()) && !log.contains("hunter2"), "{log}");
    }

    #[test]
    fn generated_file_is_private_and_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("made/master-key");
        assert!(generate_file(&path).unwrap());
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let keys = MasterKeys::load(&path).unwrap();
        assert_eq!(keys.ids().len(), 1);
        assert!(!keys.exposed.load(Ordering::Relaxed));
        assert!(!generate_file(&path).unwrap());
        assert!(!keys.reload().unwrap(), "the existing key should be preserved");

        let other = dir.path().join("other");
        assert!(generate_file(&other).unwrap());
        assert_ne!(MasterKeys::load(&other).unwrap().ids(), keys.ids(), "keys should be random");

        fs::write(&other, "").unwrap();
        assert!(!generate_file(&other).unwrap());
        assert_eq!(fs::read(&other).unwrap(), b"", "an invalid file should be preserved too");
        let below_a_file = generate_file(&other.join("key")).unwrap_err();
        assert!(matches!(below_a_file, MasterKeyError::Unwritable { .. }), "{below_a_file}");
    }

    #[test]
    fn warns_about_insecure_permissions() {
        let key_file = KeyFile::new(&[1]);
        for (mode, exposed) in [(0o600, false), (0o640, true), (0o604, true), (0o400, false)] {
            fs::set_permissions(key_file.path(), fs::Permissions::from_mode(mode)).unwrap();
            let keys = key_file.load();
            keys.reload().unwrap();
            assert_eq!(keys.exposed.load(Ordering::Relaxed), exposed, "{mode:o}");
        }
    }

    #[test]
    fn allows_group_read_only_for_root_owned_file() {
        let (root, node) = (0, 10_001);
        assert!(!is_exposed(0o440, root, node) && !is_exposed(0o640, root, node));
        assert!(is_exposed(0o444, root, node) && is_exposed(0o460, root, node));
        assert!(is_exposed(0o440, node, node) && is_exposed(0o440, root, root));
    }

    proptest! {
        #[test]
        fn parse_never_panics_or_leaks_contents(
            lines in proptest::collection::vec("[!-~]{0,60}", 0..6),
        ) {
            let text = lines.join("\n");
            if let Err(problem) = parse(text.as_bytes()) {
                for word in lines.iter().filter(|line| line.len() >= 8) {
                    prop_assert!(!problem.contains(word.as_str()), "{}", problem);
                }
            }
        }

        #[test]
        fn parses_all_base64_variants(bytes: [u8; 32]) {
            let expected = MasterKey::new(KeyBytes::copy_of(&bytes).unwrap()).id();
            let standard = STANDARD.encode(bytes);
            let url_safe = URL_SAFE.encode(bytes);
            for text in [&standard, &url_safe] {
                for text in [text.as_str(), text.trim_end_matches('=')] {
                    prop_assert_eq!(parse(text.as_bytes()).unwrap().ids(), [expected]);
                }
            }
        }
    }
}
