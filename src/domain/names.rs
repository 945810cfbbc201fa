//! The address of an entry: namespace, key and environment, and the grammar of names.
//!
//! Values of these types are always valid. Storage keys (`keys.rs`) separate names with a zero byte, so names have no
//! control characters.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use crate::limits;

/// An invalid request: the wrong field, and what is allowed there.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct InvalidArgument {
    /// The field's name as in the JSON API.
    pub field: Cow<'static, str>,
    /// The fault, and what is allowed.
    pub reason: String,
}

impl InvalidArgument {
    /// Creates a rejection of a field.
    pub fn new(field: impl Into<Cow<'static, str>>, reason: impl Into<String>) -> Self {
        Self { field: field.into(), reason: reason.into() }
    }
}

/// Rejects a text that does not have `1..=max` bytes.
fn check_length(field: &'static str, text: &str, max: usize) -> Result<(), InvalidArgument> {
    if text.is_empty() {
        return Err(InvalidArgument::new(field, format!("must not be empty; 1 to {max} bytes")));
    }
    check_text(field, text, max)
}

/// Rejects a text of more than `max` bytes.
pub(crate) fn check_text(
    field: &'static str,
    text: &str,
    max: usize,
) -> Result<(), InvalidArgument> {
    if text.len() > max {
        let reason = format!("has {} bytes, at most {max} are allowed", text.len());
        return Err(InvalidArgument::new(field, reason));
    }
    Ok(())
}

/// Rejects a text that is empty, has more than `max` bytes, or contains control characters.
pub(crate) fn check_line(
    field: &'static str,
    text: &str,
    max: usize,
) -> Result<(), InvalidArgument> {
    check_length(field, text, max)?;
    if text.chars().any(char::is_control) {
        return Err(InvalidArgument::new(field, "must not contain control characters"));
    }
    Ok(())
}

/// A namespace: segments of `[A-Za-z0-9._-]+` joined by `/`, 1 to 256 bytes, not `.` or `..` as a whole.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Namespace(Arc<str>);

impl Namespace {
    /// Checks the grammar.
    pub fn parse(text: &str) -> Result<Self, InvalidArgument> {
        const FIELD: &str = "namespace";
        check_length(FIELD, text, limits::NAMESPACE_BYTES_MAX)?;
        // URL parsers remove these two as path segments, so no URL could name such a namespace.
        if text == "." || text == ".." {
            return Err(InvalidArgument::new(FIELD, format!("must not be {text:?}")));
        }
        if text.split('/').any(str::is_empty) {
            return Err(InvalidArgument::new(
                FIELD,
                "has an empty segment; write segments joined by single slashes, as in \"team/service\"",
            ));
        }
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '/');
        match text.chars().find(|c| !is_allowed(*c)) {
            Some(',') => Err(InvalidArgument::new(
                FIELD,
                "names layers, which are only for resolving and watching; name one namespace here",
            )),
            Some(c) => Err(InvalidArgument::new(
                FIELD,
                format!(
                    "contains {c:?}; allowed are letters, digits, '.', '_', '-', and '/' between segments"
                ),
            )),
            None => Ok(Self(text.into())),
        }
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A key: 1 to 512 bytes of UTF-8 without control characters, not `.` or `..`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Arc<str>);

impl Key {
    /// Checks the grammar.
    pub fn parse(text: &str) -> Result<Self, InvalidArgument> {
        check_line("key", text, limits::KEY_BYTES_MAX)?;
        if text == "." || text == ".." {
            return Err(InvalidArgument::new("key", format!("must not be {text:?}")));
        }
        Ok(Self(text.into()))
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The environment of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Environment {
    /// The fallback of every other environment.
    Base = 1,
    /// `development`, `dev`.
    Development,
    /// `staging`, `stage`.
    Staging,
    /// `production`, `prod`.
    Production,
    /// `edge`: falls back to production, then base.
    Edge,
}

impl Environment {
    /// All of them, in the order of [`Environment::index`].
    pub const ALL: [Self; 5] =
        [Self::Base, Self::Development, Self::Staging, Self::Production, Self::Edge];

    /// Parses a name or one of the short forms `dev`, `stage`, `prod`.
    pub fn parse(text: &str) -> Result<Self, InvalidArgument> {
        match text {
            "base" => Ok(Self::Base),
            "development" | "dev" => Ok(Self::Development),
            "staging" | "stage" => Ok(Self::Staging),
            "production" | "prod" => Ok(Self::Production),
            "edge" => Ok(Self::Edge),
            _ => Err(InvalidArgument::new(
                "env",
                format!(
                    "{:?} is not an environment; allowed are base, development (dev), staging (stage), production (prod), edge; for another one use a layer over one of these, see docs/layers.md",
                    text.chars().take(64).collect::<String>()
                ),
            )),
        }
    }

    /// The full name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Base => "base",
            Self::Development => "development",
            Self::Staging => "staging",
            Self::Production => "production",
            Self::Edge => "edge",
        }
    }

    /// Its number in stored and sent bytes. Never 0, so that a missing field is detected.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// The inverse of [`Environment::code`].
    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|environment| environment.code() == code)
    }

    /// Its position in [`Environment::ALL`], for arrays with one element per environment.
    pub fn index(self) -> usize {
        usize::from(self.code()) - 1
    }

    /// The environments that a lookup searches, in order. Production never sees staging.
    pub fn lookup_order(self) -> &'static [Self] {
        match self {
            Self::Base => &[Self::Base],
            Self::Development => &[Self::Development, Self::Base],
            Self::Staging => &[Self::Staging, Self::Base],
            Self::Production => &[Self::Production, Self::Base],
            Self::Edge => &[Self::Edge, Self::Production, Self::Base],
        }
    }
}

impl fmt::Display for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The address of an entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// The namespace.
    pub namespace: Namespace,
    /// The key.
    pub key: Key,
    /// The environment.
    pub environment: Environment,
}

impl Address {
    /// Parses all three parts.
    pub fn parse(namespace: &str, key: &str, environment: &str) -> Result<Self, InvalidArgument> {
        Ok(Self {
            namespace: Namespace::parse(namespace)?,
            key: Key::parse(key)?,
            environment: Environment::parse(environment)?,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} in {}", self.namespace, self.key, self.environment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespaces_follow_the_grammar() {
        for good in ["a", "team/service", "A.b_c-9", "a/..", "...", &"n".repeat(256)] {
            assert!(Namespace::parse(good).is_ok(), "{good}");
        }
        for bad in ["", "/a", "a/", "a//b", "a b", "ä", "a\0", ".", "..", &"n".repeat(257)] {
            let error = Namespace::parse(bad).unwrap_err();
            assert_eq!(error.field, "namespace", "{bad}");
        }
    }

    #[test]
    fn keys_follow_the_grammar() {
        for good in
            ["a", "bedrock/us.anthropic.claude-3:0", "ключ 🦀", "...", " ", &"k".repeat(512)]
        {
            assert!(Key::parse(good).is_ok(), "{good}");
        }
        for bad in ["", ".", "..", "a\nb", "a\u{85}", "\u{7f}", &"k".repeat(513)] {
            assert_eq!(Key::parse(bad).unwrap_err().field, "key", "{bad}");
        }
    }

    #[test]
    fn environments_have_aliases_and_stable_codes() {
        for (alias, name) in [("dev", "development"), ("stage", "staging"), ("prod", "production")]
        {
            assert_eq!(Environment::parse(alias), Environment::parse(name));
        }
        for (index, environment) in Environment::ALL.into_iter().enumerate() {
            assert_eq!(Environment::parse(environment.as_str()), Ok(environment));
            assert_eq!(Environment::from_code(environment.code()), Some(environment));
            assert_eq!(environment.index(), index);
            assert_eq!(environment.lookup_order()[0], environment);
        }
        assert_eq!(Environment::from_code(0), None);
        assert_eq!(Environment::parse("Production").unwrap_err().field, "env");
    }
}
