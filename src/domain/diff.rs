//! Computes the diff between two values as a JSON Patch (RFC 6902).
//!
//! Numbers are compared and copied as strings, because distinct numbers can round to the same
//! floating-point value.

use std::collections::BTreeMap;

use serde_json::Value as Json;
use serde_json::value::RawValue;

use crate::entry::Entry;
use crate::query::MASK;
use crate::sealed::Value;

/// Marker prefixes that distinguish numbers from strings in the parsed tree.
const NUMBER: char = '#';
const STRING: char = '=';

/// Returns the patch that transforms the value of `from` into the value of `to`. Tombstones are
/// treated as null and secrets as [`MASK`], so a changed secret is only detectable by its version.
pub fn diff(from: &Entry, to: &Entry) -> String {
    let tree = |entry: &Entry| match &entry.value {
        Some(Value::Json(json)) => serde_json::from_slice(json.as_bytes()).map_or(Json::Null, tree),
        Some(Value::Sealed(_)) => marked(STRING, MASK),
        None => Json::Null,
    };
    let patch = json_patch::diff(&tree(from), &tree(to));
    // A patch contains only strings and JSON values, so serialization cannot fail.
    let operations = serde_json::to_value(patch).unwrap_or_default();
    let mut text = String::new();
    list(&mut text, ('[', ']'), operations.as_array().into_iter().flatten(), |text, operation| {
        let fields = operation.as_object().into_iter().flatten();
        list(text, ('{', '}'), fields, |text, (name, value)| {
            *text += &format!("\"{name}\":");
            if name == "value" { write(text, value) } else { *text += &value.to_string() }
        });
    });
    text
}

fn marked(mark: char, text: &str) -> Json {
    Json::String(format!("{mark}{text}"))
}

/// Parses a value into a tree in which numbers and strings are both represented as marked strings.
fn tree(value: &RawValue) -> Json {
    let text = value.get();
    let parts = |text| serde_json::from_str::<Vec<&RawValue>>(text).unwrap_or_default();
    let fields =
        |text| serde_json::from_str::<BTreeMap<String, &RawValue>>(text).unwrap_or_default();
    match text.as_bytes().first() {
        Some(b'{') => fields(text).into_iter().map(|(name, value)| (name, tree(value))).collect(),
        Some(b'[') => parts(text).into_iter().map(tree).collect(),
        Some(b'"') => marked(STRING, &serde_json::from_str::<String>(text).unwrap_or_default()),
        Some(b't' | b'f' | b'n') | None => serde_json::from_str(text).unwrap_or_default(),
        Some(_) => marked(NUMBER, text),
    }
}

fn write(text: &mut String, tree: &Json) {
    match tree {
        Json::String(marked) => match marked.strip_prefix(NUMBER) {
            Some(number) => *text += number,
            None => *text += &Json::from(&marked[STRING.len_utf8()..]).to_string(),
        },
        Json::Array(parts) => list(text, ('[', ']'), parts, write),
        Json::Object(fields) => list(text, ('{', '}'), fields, |text, (name, value)| {
            *text += &Json::from(name.as_str()).to_string();
            text.push(':');
            write(text, value);
        }),
        plain => *text += &plain.to_string(),
    }
}

fn list<T>(
    text: &mut String,
    (open, close): (char, char),
    parts: impl IntoIterator<Item = T>,
    mut part: impl FnMut(&mut String, T),
) {
    text.push(open);
    for (number, item) in parts.into_iter().enumerate() {
        if number > 0 {
            text.push(',');
        }
        part(text, item);
    }
    text.push(close);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::details::Details;
    use crate::names::Address;
    use crate::value::JsonValue;

    fn entry(value: &str) -> Entry {
        Entry {
            address: Address::parse("ns", "k", "base").unwrap(),
            version: 1,
            revision: 1,
            value: Some(JsonValue::parse(value.as_bytes()).unwrap().into()),
            created_at_ms: 0,
            created_by: String::new(),
            updated_at_ms: 0,
            updated_by: String::new(),
            details: Details::default(),
            comment: String::new(),
            rollout: None,
        }
    }

    #[test]
    fn preserves_number_precision() {
        let patch = |from, to| diff(&entry(from), &entry(to));
        assert_eq!(
            patch("12345678901234567890123", "12345678901234567890124"),
            r#"[{"op":"replace","path":"","value":12345678901234567890124}]"#
        );
        assert_eq!(patch("{\"a\":1}", "{\"a\":1}"), "[]");
        assert_eq!(
            patch(r##"{"a":[1.10,"#1"]}"##, r##"{"a":[1.10,"#1"],"b":{"c":["=x",1e99,null]}}"##),
            r#"[{"op":"add","path":"/b","value":{"c":["=x",1e99,null]}}]"#
        );
    }
}
