//! Converts values between JSON and application types. Numbers retain as much precision as the
//! target type allows.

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

/// The error message used when a secret fails to deserialize.
const SECRET_ERROR: &str = "secret does not match the expected type";
const REDACTED_ERROR: &str = "failed validation";
/// Prefixes of serde's built-in error messages. Value errors are followed by the offending value.
const FIELD_ERRORS: [&str; 3] = ["missing field `", "unknown field `", "duplicate field `"];
const VALUE_ERRORS: [&str; 3] = ["invalid type: ", "invalid value: ", "unknown variant `"];

/// A version of an entry.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Versioned<T> {
    /// The value. Secrets are masked as `********` unless revealed.
    pub value: T,
    /// The entry's namespace. With layers, this is the layer the value came from.
    pub namespace: String,
    /// The entry's key.
    pub key: String,
    /// The environment the value came from.
    pub environment: String,
    /// The version number. It starts at 1, unless the cluster was restored from a backup.
    pub version: u64,
    /// The revision at which this version was written.
    pub revision: u64,
    /// Whether the value is encrypted.
    pub secret: bool,
    /// When the entry was created.
    pub created_at: Option<SystemTime>,
    /// The user who created the entry.
    pub created_by: String,
    /// When this version was written.
    pub updated_at: Option<SystemTime>,
    /// The user who wrote this version.
    pub updated_by: String,
    /// The entry's description.
    pub description: String,
    /// The entry's tags.
    pub tags: Vec<String>,
    /// The comment attached to this version.
    pub comment: String,
    /// The ID of the rollout whose promotion wrote this version. For the key `rollout/KEY`, the ID
    /// of the rollout that this version is a step of.
    pub rollout_id: Option<u64>,
    /// Whether an administrator erased the value, which is now masked.
    pub erased: bool,
    /// The proposal or the bypass that wrote this version. Unlike a comment, a writer can't forge it.
    pub review: Option<v1::Review>,
}

/// Generates builder methods that set metadata on a new version.
macro_rules! fields {
    () => {
        /// Sets the entry's description.
        pub fn description(self, description: impl Into<String>) -> Self {
            self.with_set("description", |set| set.description = description.into())
        }

        /// Sets the entry's tags.
        pub fn tags<S: Into<String>>(self, tags: impl IntoIterator<Item = S>) -> Self {
            self.with_set("tags", |set| set.tags = tags.into_iter().map(Into::into).collect())
        }

        /// Sets whether the value is stored as an encrypted secret. Secrets must be strings.
        /// Defaults to the entry's current setting.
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
    /// The deserialized values, with one field per key.
    pub value: T,
    /// The revision these values were read at.
    pub revision: u64,
    /// Maps each key to the environment its value came from.
    pub sources: BTreeMap<String, String>,
    /// Maps each key to the layer its value came from. Empty if layers aren't used.
    pub namespaces: BTreeMap<String, String>,
}

/// Maps each key to the environment its value came from.
pub(crate) fn sources(values: &[Arc<v1::ResolvedValue>]) -> BTreeMap<String, String> {
    values.iter().map(|value| (value.key.clone(), value.source.clone())).collect()
}

/// Maps each key to the layer its value came from, skipping values without a layer.
pub(crate) fn layers(values: &[Arc<v1::ResolvedValue>]) -> BTreeMap<String, String> {
    let layered = values.iter().filter(|value| !value.namespace.is_empty());
    layered.map(|value| (value.key.clone(), value.namespace.clone())).collect()
}

impl<T> Versioned<T> {
    pub(crate) fn new(value: T, entry: v1::Entry) -> Self {
        let time = |at: Option<_>| at.and_then(|at| SystemTime::try_from(at).ok());
        // Destructure exhaustively so that adding a field causes a compile error here.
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
            rollout_id,
            rollout_users: _,
            rollout_guarded: _,
            allows_fallback: _,
            review,
            erased,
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
            rollout_id: Some(rollout_id).filter(|id| *id > 0),
            erased,
            review,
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

/// Deserializes a single value. Secrets are redacted from errors.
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
        reason: if secret { SECRET_ERROR.to_owned() } else { reason(error.inner(), false) },
    })
}

/// Deserializes a namespace as an object. Set `revealed` if the values may contain unmasked
/// secrets.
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
            Some(value) if value.secret => (key.clone(), SECRET_ERROR.to_owned()),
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

/// Formats a deserialization error with the value removed. Custom error messages may still include
/// the value, so they are redacted if it could be a secret.
fn reason(error: &serde_json::Error, revealed: bool) -> String {
    // Strip the line and column, which refer to internally generated JSON.
    let position = format!(" at line {} column {}", error.line(), error.column());
    let text = error.to_string().replace(&position, "");
    let is = |kinds: &[&str]| kinds.iter().any(|kind| text.starts_with(kind));
    if is(&FIELD_ERRORS) {
        return text;
    }
    match text.rsplit_once(", expected ") {
        Some((value, expected)) if is(&VALUE_ERRORS) => {
            let kind = value.split([':', '`']).next().unwrap_or_default().trim_end();
            format!("{kind}, expected {expected}")
        }
        _ if revealed => REDACTED_ERROR.to_owned(),
        _ => text,
    }
}

/// Returns an error message that is safe to report to the cluster. Custom messages are redacted,
/// since they may include the value.
pub(crate) fn public_reason(reason: &str) -> &str {
    let is_serde_error = |kind: &&str| {
        reason
            .strip_prefix(kind.trim_end_matches([':', ' ', '`']))
            .is_some_and(|rest| rest.starts_with(", expected "))
    };
    let is_known = reason == SECRET_ERROR
        || FIELD_ERRORS.iter().any(|kind| reason.starts_with(kind))
        || VALUE_ERRORS.iter().any(is_serde_error);
    if is_known { reason } else { REDACTED_ERROR }
}

#[cfg(test)]
#[expect(clippy::disallowed_types, reason = "applications can ask for serde_json's RawValue")]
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
            ..Default::default()
        })
    }

    #[derive(Debug, Deserialize)]
    struct Limits {
        #[expect(dead_code, reason = "only used to test deserialization")]
        max_tokens: Vec<u32>,
    }

    #[test]
    fn errors_include_namespace_key_and_path() {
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
    fn errors_include_expected_type_but_not_value() {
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
    fn preserves_number_precision() {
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
