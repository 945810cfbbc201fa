//! Converts values between JSON text and types of the application. Numbers keep as many digits as the type holds.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_path_to_error::Segment;

use crate::error::Error;
use crate::object::Object;
use crate::v1;

/// The reason why a secret does not fit.
const SECRET: &str = "the secret has another type";
const REFUSED: &str = "the type refuses it";
/// How serde's own messages begin. Those of values go on with the value.
const OF_FIELDS: [&str; 3] = ["missing field `", "unknown field `", "duplicate field `"];
const OF_VALUES: [&str; 3] = ["invalid type: ", "invalid value: ", "unknown variant `"];

/// A version of an entry.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Versioned<T> {
    /// The value; `********` for a secret without `reveal`.
    pub value: T,
    /// The namespace of the entry: one of the layers, if several were read.
    pub namespace: String,
    /// The key of the entry.
    pub key: String,
    /// The environment of the value.
    pub environment: String,
    /// The version, from 1.
    pub version: u64,
    /// The revision of this version.
    pub revision: u64,
    /// Whether the value is encrypted.
    pub secret: bool,
    /// The time of the first version.
    pub created_at: Option<SystemTime>,
    /// The author of the first version.
    pub created_by: String,
    /// The time of this version.
    pub updated_at: Option<SystemTime>,
    /// The author of this version.
    pub updated_by: String,
    /// The purpose of the entry.
    pub description: String,
    /// Its tags.
    pub tags: Vec<String>,
    /// The reason of this version.
    pub comment: String,
}

/// The methods of a builder that set fields of a new version.
macro_rules! fields {
    () => {
        /// The purpose of the entry.
        pub fn description(self, description: impl Into<String>) -> Self {
            self.with_set("description", |set| set.description = description.into())
        }

        /// The tags of the entry.
        pub fn tags<S: Into<String>>(self, tags: impl IntoIterator<Item = S>) -> Self {
            self.with_set("tags", |set| set.tags = tags.into_iter().map(Into::into).collect())
        }

        /// Encrypts the value, a string, or not. Default: as the entry is.
        pub fn secret(self, secret: bool) -> Self {
            self.with_set("secret", |set| set.secret = Some(secret))
        }
    };
}
pub(crate) use fields;

/// A resolved namespace.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Resolved<T> {
    /// The values, with each key as a field.
    pub value: T,
    /// The revision of the values.
    pub revision: u64,
    /// The environment of each value, by key.
    pub sources: BTreeMap<String, String>,
    /// The layer of each value, by key; empty without layers.
    pub namespaces: BTreeMap<String, String>,
}

/// The environment of each value, by key.
pub(crate) fn sources(values: &[Arc<v1::ResolvedValue>]) -> BTreeMap<String, String> {
    values.iter().map(|value| (value.key.clone(), value.source.clone())).collect()
}

/// The layer of each value that has one, by key.
pub(crate) fn layers(values: &[Arc<v1::ResolvedValue>]) -> BTreeMap<String, String> {
    let layered = values.iter().filter(|value| !value.namespace.is_empty());
    layered.map(|value| (value.key.clone(), value.namespace.clone())).collect()
}

impl<T> Versioned<T> {
    pub(crate) fn new(value: T, entry: v1::Entry) -> Self {
        let time = |at: Option<_>| at.and_then(|at| SystemTime::try_from(at).ok());
        // Names every field, so that a new one cannot be forgotten.
        let v1::Entry {
            namespace,
            key,
            environment,
            value: _,
            version,
            revision,
            deleted: _,
            secret,
            created_at,
            created_by,
            updated_at,
            updated_by,
            description,
            tags,
            comment,
        } = entry;
        Self {
            value,
            namespace,
            key,
            environment,
            version,
            revision,
            secret,
            created_at: time(created_at),
            created_by,
            updated_at: time(updated_at),
            updated_by,
            description,
            tags,
            comment,
        }
    }
}

impl<T: DeserializeOwned> Versioned<T> {
    pub(crate) fn of(entry: v1::Entry) -> Result<Self, Error> {
        let value = decode(&entry.value, &entry.namespace, &entry.key, entry.secret)?;
        Ok(Self::new(value, entry))
    }
}

pub(crate) fn encode<T: Serialize + ?Sized>(
    value: &T,
    namespace: &str,
    key: &str,
) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(|error| Error::Serialize {
        namespace: namespace.to_owned(),
        key: key.to_owned(),
        reason: error.to_string(),
    })
}

/// Reads one value. The error hides a secret.
pub(crate) fn decode<T: DeserializeOwned>(
    text: &[u8],
    namespace: &str,
    key: &str,
    secret: bool,
) -> Result<T, Error> {
    read(text).map_err(|error| Error::Deserialize {
        namespace: namespace.to_owned(),
        key: key.to_owned(),
        path: if secret { ".".to_owned() } else { error.path().to_string() },
        reason: if secret { SECRET.to_owned() } else { reason(error.inner(), false) },
    })
}

/// Reads a namespace as an object. With `revealed`, it may have the plaintext of secrets.
pub(crate) fn decode_namespace<T: DeserializeOwned>(
    namespace: &str,
    values: &[Arc<v1::ResolvedValue>],
    revealed: bool,
) -> Result<T, Error> {
    let object = Object { values, text: &OnceCell::new() };
    let mut track = serde_path_to_error::Track::new();
    T::deserialize(serde_path_to_error::Deserializer::new(object, &mut track)).map_err(|error| {
        let error = serde_path_to_error::Error::new(track.path(), error);
        let key = match error.path().iter().next() {
            Some(Segment::Map { key }) => key.clone(),
            _ => String::new(),
        };
        let value = values.iter().find(|value| value.key == key);
        let (path, reason) = match value {
            Some(value) if value.secret => (key.clone(), SECRET.to_owned()),
            _ => (error.path().to_string(), reason(error.inner(), revealed)),
        };
        let key = if value.is_some() { key } else { String::new() };
        Error::Deserialize { namespace: namespace.to_owned(), key, path, reason }
    })
}

fn read<T: DeserializeOwned>(
    text: &[u8],
) -> Result<T, serde_path_to_error::Error<serde_json::Error>> {
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let mut track = serde_path_to_error::Track::new();
    let value =
        T::deserialize(serde_path_to_error::Deserializer::new(&mut deserializer, &mut track));
    let value = value.and_then(|value| deserializer.end().map(|()| value));
    value.map_err(|error| serde_path_to_error::Error::new(track.path(), error))
}

/// The reason without the value. Only the application's own code may quote it, unless it can be a secret.
fn reason(error: &serde_json::Error, revealed: bool) -> String {
    // A position in a text that nobody has written.
    let position = format!(" at line {} column {}", error.line(), error.column());
    let text = error.to_string().replace(&position, "");
    let is = |kinds: &[&str]| kinds.iter().any(|kind| text.starts_with(kind));
    if is(&OF_FIELDS) {
        return text;
    }
    match text.rsplit_once(", expected ") {
        Some((value, expected)) if is(&OF_VALUES) => {
            let kind = value.split([':', '`']).next().unwrap_or_default().trim_end();
            format!("{kind}, expected {expected}")
        }
        _ if revealed => REFUSED.to_owned(),
        _ => text,
    }
}

/// The reason for others than the application: without the words of its own code, which may quote the value.
pub(crate) fn public_reason(reason: &str) -> &str {
    let is_of_serde = |kind: &&str| {
        reason
            .strip_prefix(kind.trim_end_matches([':', ' ', '`']))
            .is_some_and(|rest| rest.starts_with(", expected "))
    };
    let is_known = reason == SECRET
        || OF_FIELDS.iter().any(|kind| reason.starts_with(kind))
        || OF_VALUES.iter().any(is_of_serde);
    if is_known { reason } else { REFUSED }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use serde_json::value::RawValue;

    fn value(key: &str, text: &str, secret: bool) -> Arc<v1::ResolvedValue> {
        Arc::new(v1::ResolvedValue {
            key: key.into(),
            value: text.to_owned().into(),
            source: "base".into(),
            secret,
            version: 1,
            namespace: String::new(),
        })
    }

    #[derive(Debug, Deserialize)]
    struct Limits {
        #[expect(dead_code, reason = "only whether it can be read matters")]
        max_tokens: Vec<u32>,
    }

    #[test]
    fn errors_name_namespace_key_and_path() {
        let error = decode::<Limits>(br#"{"max_tokens":[1,"x"]}"#, "n/s", "limits", false);
        let Err(Error::Deserialize { namespace, key, path, reason }) = error else {
            panic!("{error:?}")
        };
        assert_eq!((&*namespace, &*key, &*path), ("n/s", "limits", "max_tokens[1]"));
        assert!(reason.contains("u32"), "{reason}");

        let values = [value("a", "1", false), value("limits", r#"{"max_tokens":[-1]}"#, false)];
        let error =
            decode_namespace::<BTreeMap<String, Limits>>("n", &values[1..], false).unwrap_err();
        let message = error.to_string();
        assert!(
            message.contains("n limits") && message.contains("limits.max_tokens[0]"),
            "{message}"
        );
    }

    #[test]
    fn trailing_text_is_an_error() {
        assert!(decode::<u8>(b"1 2", "n", "k", false).is_err());
        assert!(decode::<u8>(b"", "n", "k", false).is_err());
        assert_eq!(decode::<u8>(b" 1 ", "n", "k", false).unwrap(), 1);
    }

    #[test]
    fn errors_hide_secrets() {
        let error = decode::<u8>(br#""hunter2""#, "n", "k", true).unwrap_err();
        assert!(!error.to_string().contains("hunter2"), "{error}");
        let values = [value("password", r#""hunter2""#, true)];
        let error = decode_namespace::<BTreeMap<String, u8>>("n", &values, true).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
        assert!(error.to_string().contains("password"), "{error}");
    }

    #[test]
    fn errors_say_what_was_expected_without_the_value() {
        #[derive(Debug, Deserialize)]
        #[serde(rename_all = "lowercase")]
        enum Mode {
            Fast,
        }
        let reason = |error: Error| match error {
            Error::Deserialize { reason, .. } => reason,
            other => panic!("{other}"),
        };
        let text = br#""hunter2, expected hunter2""#;
        let number = reason(decode::<u8>(text, "n", "k", false).unwrap_err());
        assert!(number.starts_with("invalid type, expected u8"), "{number}");
        let mode = reason(decode::<Mode>(text, "n", "k", false).unwrap_err());
        assert!(mode.starts_with("unknown variant, expected `fast`"), "{mode}");
        assert!(!format!("{number} {mode} {:?}", Mode::Fast).contains("hunter2"));
        let missing = decode_namespace::<Limits>("n", &[], true).unwrap_err();
        assert!(reason(missing).contains("missing field `max_tokens`"));
    }

    #[test]
    fn numbers_keep_their_digits() {
        let digits = "123456789012345678901234567890.12345678901234567890";
        let raw: Box<RawValue> = decode(digits.as_bytes(), "n", "k", false).unwrap();
        assert_eq!(raw.get(), digits);
        assert_eq!(encode(&raw, "n", "k").unwrap(), digits.as_bytes());
        let big = u128::MAX.to_string();
        assert_eq!(decode::<u128>(big.as_bytes(), "n", "k", false).unwrap(), u128::MAX);
        assert_eq!(decode::<f64>(b"0.1", "n", "k", false).unwrap().to_bits(), 0.1_f64.to_bits());

        let values = [value("a \" b", digits, false), value("b", &big, false)];
        let all: BTreeMap<String, Box<RawValue>> = decode_namespace("n", &values, false).unwrap();
        assert_eq!(all["a \" b"].get(), digits);
        assert_eq!(all["b"].get(), big);
    }
}
