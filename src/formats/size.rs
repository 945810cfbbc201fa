//! Rejects oversized values before they are parsed into a tree, which takes up to 100 times their
//! size in memory.

pub use llm_config_domain::limits::VALUE_BYTES_MAX;
use llm_config_yaml::{Problem, Rejection, ValueLimit};

use crate::litellm;

/// Room for the fields around a value, such as an operation's key and description.
const METADATA_BYTES: usize = 64 << 10;
/// The number of top-level fields or items in a JSON document.
const ENTRIES_MAX: usize = 1_000_000;
const KEY_CHARS_SHOWN: usize = 100;

/// Where the values are in a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// The document is one value.
    Value,
    /// Each top-level field or item is a value.
    Entries,
    /// Each item of a top-level list contains a value.
    Transaction,
    /// Each section is a value, except that `model_list` is split by model.
    Litellm,
}

impl Layout {
    /// Returns the number of collections that enclose each value under a top-level key.
    fn depth(self, key: &str) -> usize {
        match self {
            Self::Value => 0,
            Self::Transaction => 2,
            Self::Litellm if key == litellm::MODELS => 2,
            Self::Entries | Self::Litellm => 1,
        }
    }

    /// Returns the error for an oversized value under a top-level key.
    pub fn too_large(self, key: &str) -> TooLarge {
        let key: String = key.chars().take(KEY_CHARS_SHOWN).collect();
        let subject = match self.depth(&key) {
            0 => "the value".to_owned(),
            _ if key.is_empty() => "a value".to_owned(),
            1 => format!("the value of {key:?}"),
            _ => format!("a value in {key:?}"),
        };
        TooLarge::Value(format!("{subject} exceeds the limit of {} MiB", VALUE_BYTES_MAX >> 20))
    }
}

/// The input exceeds a limit.
#[derive(Debug)]
pub enum TooLarge {
    Value(String),
    Document(String),
}

impl std::fmt::Display for TooLarge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Value(message) | Self::Document(message)) = self;
        f.write_str(message)
    }
}

impl std::error::Error for TooLarge {}

/// Checks a YAML document, and returns the options to deserialize it with.
pub(crate) fn check_yaml(text: &str, layout: Layout) -> anyhow::Result<serde_saphyr::Options> {
    let limit =
        ValueLimit { bytes: VALUE_BYTES_MAX + METADATA_BYTES, depth: &|key| layout.depth(key) };
    llm_config_yaml::check(text, Some(limit)).map_err(|error| match error {
        Rejection { line, problem: Problem::Value { key, has_aliases } } => {
            let cause = if has_aliases { " when its YAML aliases are expanded" } else { "" };
            TooLarge::Value(format!("line {line}: {}{cause}", layout.too_large(&key))).into()
        }
        Rejection { problem: Problem::Tag(_), .. } => error.into(),
        other => TooLarge::Document(other.to_string()).into(),
    })
}

/// Checks a valid JSON document without allocating, and returns roughly how many values it has.
///
/// A value can be longer in a file than in storage, because of escapes and number formats. This
/// therefore rejects only values of more than three times the limit, and leaves the exact check for
/// the write.
pub fn check_json(json: &str, layout: Layout) -> Result<usize, TooLarge> {
    let mut entries = 0;
    let mut values = 0;
    let (mut depth, mut value_bytes) = (0_usize, 0);
    let (mut in_string, mut escaped, mut string_start) = (false, false, 0);
    let (mut key, value_depth) = ("", layout.depth(""));
    for (offset, byte) in json.bytes().enumerate() {
        if !in_string && matches!(byte, b',' | b'[' | b'{') {
            values += 1;
        }
        match byte {
            _ if in_string => {
                in_string = escaped || byte != b'"';
                escaped = !escaped && byte == b'\\';
            }
            b'"' => (in_string, string_start) = (true, offset),
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            b':' if depth == 1 => key = json.get(string_start..offset).unwrap_or_default(),
            b',' if depth <= value_depth => {
                value_bytes = 0;
                entries += 1;
                if entries >= ENTRIES_MAX {
                    let message = format!("the file exceeds the limit of {ENTRIES_MAX} entries");
                    return Err(TooLarge::Document(message));
                }
            }
            b' ' | b'\t' | b'\r' | b'\n' => continue,
            _ => {}
        }
        value_bytes += 1;
        if value_bytes > 3 * VALUE_BYTES_MAX {
            return Err(layout.too_large(&serde_json::from_str::<String>(key).unwrap_or_default()));
        }
    }
    Ok(values)
}
