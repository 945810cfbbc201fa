//! Access tokens, provided as a string or loaded from a file. Tokens never appear in errors, logs
//! or `Debug` output.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use tonic::metadata::{Ascii, MetadataValue};

use crate::error::Error;

/// How often to check the token file for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for a new token to replicate to all nodes.
const REPLICATION_TIME: Duration = Duration::from_millis(500);
/// Maximum size of a token file.
const FILE_BYTES_MAX: u64 = 16 << 10;

/// An access token. See [`Options::token`](crate::Options::token) and
/// [`Options::token_file`](crate::Options::token_file).
#[derive(Clone)]
pub struct Token(Source);

#[derive(Clone)]
enum Source {
    Text(String),
    File(PathBuf),
}

impl Token {
    pub(crate) fn text(text: String) -> Self {
        Self(Source::Text(text))
    }

    pub(crate) fn file(path: PathBuf) -> Self {
        Self(Source::File(path))
    }
}

/// Redacts the token.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Source::Text(_) => f.write_str("Token(..)"),
            Source::File(path) => write!(f, "Token(in {})", path.display()),
        }
    }
}

/// An `authorization` header value and the token generation it came from.
#[derive(Debug, Clone)]
pub(crate) struct Credential {
    pub(crate) value: MetadataValue<Ascii>,
    generation: u64,
}

/// Whether to retry after a token is rejected.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// Give up.
    No,
    /// Try again after this time.
    After(Duration),
}

/// Holds the current token and reloads it when its file changes.
pub(crate) struct Bearer {
    source: Source,
    state: Mutex<State>,
}

struct State {
    credential: Credential,
    stamp: Option<Stamp>,
    checked_at: Instant,
    /// Whether the token has been accepted, or has already used its one retry.
    settled: bool,
}

/// File metadata used to detect changes without reading the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    modified: Option<SystemTime>,
    bytes: u64,
}

impl Bearer {
    pub(crate) fn new(token: &Token) -> Result<Self, Error> {
        let (value, stamp) = match &token.0 {
            Source::Text(text) => (header(text).map_err(invalid)?, None),
            Source::File(path) => {
                let (value, stamp) = read(path).map_err(invalid)?;
                (value, Some(stamp))
            }
        };
        let state = State {
            credential: Credential { value, generation: 0 },
            stamp,
            checked_at: Instant::now(),
            settled: false,
        };
        Ok(Self { source: token.0.clone(), state: Mutex::new(state) })
    }

    /// Returns the current token.
    pub(crate) fn credential(&self) -> Credential {
        let mut state = self.lock();
        // Blocking I/O is fine here: the file is small, local and rarely read.
        if let Source::File(path) = &self.source
            && state.checked_at.elapsed() >= CHECK_INTERVAL
        {
            state.checked_at = Instant::now();
            if stamp(path).ok() != state.stamp {
                state.reload(path);
            }
        }
        state.credential.clone()
    }

    /// Records that a node accepted the token.
    pub(crate) fn accepted(&self, credential: &Credential) {
        let mut state = self.lock();
        if state.credential.generation == credential.generation {
            state.settled = true;
        }
    }

    /// Records that a node rejected the token and decides whether to retry. If the token has
    /// changed, the retry is immediate. A token that has never been accepted is retried once, since
    /// it may not have replicated yet.
    pub(crate) fn rejected(&self, credential: &Credential) -> Retry {
        let mut state = self.lock();
        if let Source::File(path) = &self.source {
            state.reload(path);
        }
        if state.credential.generation != credential.generation {
            return Retry::After(Duration::ZERO);
        }
        if std::mem::replace(&mut state.settled, true) {
            return Retry::No;
        }
        Retry::After(REPLICATION_TIME)
    }

    /// Returns whether the token has changed since `credential` was sent.
    pub(crate) fn changed(&self, credential: &Credential) -> bool {
        let mut state = self.lock();
        if let Source::File(path) = &self.source {
            state.reload(path);
        }
        state.credential.generation != credential.generation
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing panics while holding the lock, so poisoning can be ignored.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Reloads the token. If the file is invalid, for example in the middle of a rotation, the
    /// previous token is kept.
    fn reload(&mut self, path: &Path) {
        let Ok((value, stamp)) = read(path) else { return };
        self.stamp = Some(stamp);
        if self.credential.value != value {
            self.credential =
                Credential { value, generation: self.credential.generation.wrapping_add(1) };
            self.settled = false;
        }
    }
}

impl fmt::Debug for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Bearer").field(&Token(self.source.clone())).finish()
    }
}

fn invalid(reason: String) -> Error {
    Error::InvalidToken { reason }
}

fn stamp(path: &Path) -> std::io::Result<Stamp> {
    let metadata = std::fs::metadata(path)?;
    Ok(Stamp { modified: metadata.modified().ok(), bytes: metadata.len() })
}

/// Reads a token file. The metadata is captured first, so that a concurrent write is detected by
/// the next check.
fn read(path: &Path) -> Result<(MetadataValue<Ascii>, Stamp), String> {
    let file = path.display();
    let stamp = stamp(path).map_err(|error| format!("{file}: {error}"))?;
    let text = llm_config_text::read_file(path, FILE_BYTES_MAX)
        .map_err(|error| format!("{file}: {error}"))?;
    let value = header(text.trim()).map_err(|reason| format!("{file}: {reason}"))?;
    Ok((value, stamp))
}

fn header(text: &str) -> Result<MetadataValue<Ascii>, String> {
    if text.is_empty() {
        return Err("token is empty".to_owned());
    }
    if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("token must be printable ASCII without whitespace".to_owned());
    }
    let value = MetadataValue::try_from(format!("Bearer {text}"));
    let mut value = value.map_err(|_| "token is not a valid header value".to_owned())?;
    // Exclude the token from header compression and `Debug` output.
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(credential: &Credential) -> String {
        credential.value.to_str().unwrap().to_owned()
    }

    #[test]
    fn debug_output_redacts_token() {
        let token = Token::text("lcm_secret".to_owned());
        let bearer = Bearer::new(&token).unwrap();
        let output = format!("{token:?} {bearer:?} {:?}", bearer.credential().value);
        assert!(!output.contains("secret"), "{output}");
        let options = format!("{:?}", crate::Options::default().token("lcm_secret"));
        assert!(!options.contains("secret"), "{options}");
    }

    #[test]
    fn rejects_malformed_token() {
        for bad in ["", " ", "a b", "a\nb", "ü", "a\u{7}"] {
            let error = Bearer::new(&Token::text(bad.to_owned())).unwrap_err();
            assert!(matches!(error, Error::InvalidToken { .. }), "{bad:?}: {error}");
            assert!(bad.trim().is_empty() || !error.to_string().contains(bad), "{error}");
        }
        let bearer = Bearer::new(&Token::text("abc".to_owned())).unwrap();
        assert_eq!(text(&bearer.credential()), "Bearer abc");
    }

    #[test]
    fn retries_unconfirmed_token_once() {
        let bearer = Bearer::new(&Token::text("abc".to_owned())).unwrap();
        let token = bearer.credential();
        assert_eq!(bearer.rejected(&token), Retry::After(REPLICATION_TIME));
        assert_eq!(bearer.rejected(&token), Retry::No);

        let bearer = Bearer::new(&Token::text("abc".to_owned())).unwrap();
        bearer.accepted(&token);
        assert_eq!(bearer.rejected(&token), Retry::No);
    }

    #[test]
    fn reloads_file_after_rejection() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        std::fs::write(&path, "\u{feff}one\r\n").unwrap();
        let bearer = Bearer::new(&Token::file(path.clone())).unwrap();
        let first = bearer.credential();
        assert_eq!(text(&first), "Bearer one");
        bearer.accepted(&first);
        assert_eq!(bearer.rejected(&first), Retry::No);

        std::fs::write(&path, "two").unwrap();
        assert!(bearer.changed(&first));
        assert_eq!(bearer.rejected(&first), Retry::After(Duration::ZERO));
        let second = bearer.credential();
        assert_eq!(text(&second), "Bearer two");
        assert_eq!(bearer.rejected(&second), Retry::After(REPLICATION_TIME));

        for unusable in ["", "not a token"] {
            std::fs::write(&path, unusable).unwrap();
            assert!(!bearer.changed(&second));
        }
        std::fs::remove_file(&path).unwrap();
        assert_eq!(text(&bearer.credential()), "Bearer two");
    }

    #[test]
    fn detects_file_change() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        std::fs::write(&path, "one").unwrap();
        let bearer = Bearer::new(&Token::file(path.clone())).unwrap();
        std::fs::write(&path, "another").unwrap();
        bearer.lock().checked_at -= CHECK_INTERVAL;
        assert_eq!(text(&bearer.credential()), "Bearer another");
    }

    #[test]
    fn error_includes_file_path() {
        let error = Bearer::new(&Token::file("/nowhere/token".into())).unwrap_err().to_string();
        assert!(error.contains("/nowhere/token"), "{error}");
    }
}
