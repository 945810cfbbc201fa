//! Reads, compares and formats JSON. There are three representations:
//!
//! - [`RawValue`] is validated text, which passes through serde unchanged.
//! - [`Tree`] preserves number literals and field order, for display and comparison.
//! - [`parse`] returns a `serde_json::Value`, for schemas, prompts and tokens.
//!
//! In all of them, the keys that `serde_json` reserves for itself are ordinary keys.

mod raw;
mod tokens;
mod value;

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};

pub use self::raw::{RESERVED_KEY, RawValue, to_raw_value};
use self::tokens::Tokens;
pub use self::value::{Any, Object, parse};
use crate::yaml;

/// The placeholder that replaces a secret value in responses.
pub const MASK: &str = "\"********\"";

const INDENT: &str = "  ";
/// The maximum nesting depth. It is higher than the server's limit.
const DEPTH_MAX: usize = 128;
/// Indentation can make a deeply nested value 65 times as large. A value is only indented if that adds
/// at most this many bytes, plus [`INDENTATION_FACTOR`] times its size.
const INDENTATION_BYTES_FREE: usize = 64 << 10;
const INDENTATION_FACTOR: usize = 4;

/// A JSON value that preserves number literals and the order of object fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tree {
    /// A number, `null`, `true` or `false`.
    Plain(String),
    String(String),
    Array(Vec<Tree>),
    Object(Vec<(String, Tree)>),
}

impl Tree {
    /// Parses a raw value. Returns `None` if it is nested too deeply.
    pub fn of(value: &RawValue) -> Option<Self> {
        let mut tokens = Tokens(value.get());
        Self::read(tokens.next()?, &mut tokens, DEPTH_MAX)
    }

    /// Reads the value that starts with the token `first`.
    fn read(first: &str, tokens: &mut Tokens<'_>, depth: usize) -> Option<Self> {
        let depth = depth.checked_sub(1)?;
        Some(match first.as_bytes().first()? {
            b'{' => Self::Object(read_list(tokens, |name, tokens| {
                Some((tokens::string(name)?, Self::read(tokens.next()?, tokens, depth)?))
            })?),
            b'[' => Self::Array(read_list(tokens, |item, tokens| Self::read(item, tokens, depth))?),
            b'"' => Self::String(tokens::string(first)?),
            _ => Self::Plain(first.to_owned()),
        })
    }

    /// Parses a string. Returns `None` if it is invalid JSON or nested too deeply.
    pub fn parse(json: &str) -> Option<Self> {
        Self::of(RawValue::parse(json).ok()?)
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// Returns the object's fields, or an empty slice if this is not an object.
    pub fn members(&self) -> &[(String, Self)] {
        if let Self::Object(members) = self { members } else { &[] }
    }

    /// Returns the array's items, or an empty slice if this is not an array.
    pub fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    /// Looks up an object field by name.
    pub fn get(&self, name: &str) -> Option<&Self> {
        self.members().iter().find(|(field, _)| field == name).map(|(_, value)| value)
    }

    pub fn compact(&self) -> String {
        let mut out = String::new();
        self.write(&mut out, None);
        out
    }

    /// Formats the value with indentation, or on one line if indentation would multiply its size.
    pub fn pretty(&self) -> String {
        let mut out = String::new();
        self.write(&mut out, self.is_indentable().then_some(0));
        out
    }

    pub(crate) fn is_indentable(&self) -> bool {
        let (text_bytes, indentation_bytes) = self.measure(0);
        indentation_bytes <= INDENTATION_BYTES_FREE + INDENTATION_FACTOR * text_bytes
    }

    /// Estimates the size of the text and of its indentation. YAML also indents the lines of a string.
    fn measure(&self, depth: usize) -> (usize, usize) {
        let line_bytes = depth * INDENT.len();
        let add = |(text, indentation), (name_bytes, child): (usize, &Self)| {
            let (child_text, child_indentation) = child.measure(depth + 1);
            (text + name_bytes + child_text + 1, indentation + child_indentation)
        };
        let brackets = (2, 2 * line_bytes);
        match self {
            Self::Plain(text) => (text.len(), line_bytes),
            Self::String(text) => (text.len() + 2, text.split('\n').count() * line_bytes),
            Self::Array(items) => items.iter().map(|item| (0, item)).fold(brackets, add),
            Self::Object(members) => {
                members.iter().map(|(name, value)| (name.len() + 3, value)).fold(brackets, add)
            }
        }
    }

    fn write(&self, out: &mut String, depth: Option<usize>) {
        match self {
            Self::Plain(text) => out.push_str(text),
            Self::String(text) => out.push_str(&quoted(text)),
            Self::Array(items) => list(out, depth, ('[', ']'), items, |out, item, depth| {
                item.write(out, depth);
            }),
            Self::Object(members) => {
                list(out, depth, ('{', '}'), members, |out, (name, value), depth| {
                    out.push_str(&quoted(name));
                    out.push_str(if depth.is_some() { ": " } else { ":" });
                    value.write(out, depth);
                });
            }
        }
    }

    /// Compares two values. Key order matters, because models write fields in schema order.
    pub fn same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Array(a), Self::Array(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.same(b))
            }
            (Self::Object(a), Self::Object(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && a.1.same(&b.1))
            }
            (Self::Plain(a), Self::Plain(b)) => yaml::number(a) == yaml::number(b),
            _ => self == other,
        }
    }

    /// Returns true if any string in the value contains `char`.
    pub fn has_char(&self, char: char) -> bool {
        match self {
            Self::Plain(_) => false,
            Self::String(text) => text.contains(char),
            Self::Array(items) => items.iter().any(|item| item.has_char(char)),
            Self::Object(members) => members.iter().any(|(_, value)| value.has_char(char)),
        }
    }
}

/// Reads the elements of an array or object, up to its closing bracket.
fn read_list<T>(
    tokens: &mut Tokens<'_>,
    mut read: impl FnMut(&str, &mut Tokens<'_>) -> Option<T>,
) -> Option<Vec<T>> {
    // A value can consist of 500,000 nested lists, and spare capacity would triple its size.
    let mut elements = Vec::with_capacity(1);
    loop {
        let first = tokens.next()?;
        if matches!(first.as_bytes(), [b']' | b'}']) {
            elements.shrink_to_fit();
            return Some(elements);
        }
        elements.push(read(first, tokens)?);
    }
}

fn list<T>(
    out: &mut String,
    depth: Option<usize>,
    (open, close): (char, char),
    items: &[T],
    mut write: impl FnMut(&mut String, &T, Option<usize>),
) {
    let line = |out: &mut String, depth: Option<usize>| {
        if let Some(depth) = depth {
            out.push('\n');
            out.push_str(&INDENT.repeat(depth));
        }
    };
    out.push(open);
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        let inner = depth.map(|depth| depth + 1);
        line(out, inner);
        write(out, item, inner);
    }
    if !items.is_empty() {
        line(out, depth);
    }
    out.push(close);
}

/// Encodes `text` as a JSON string.
pub fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// An object's fields in source order, including duplicates.
pub struct Members(pub Vec<(String, Box<RawValue>)>);

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Pairs;
        impl<'de> Visitor<'de> for Pairs {
            type Value = Members;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object of key-value pairs")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Members, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Members(members))
            }
        }
        deserializer.deserialize_map(Pairs)
    }
}

/// Removes insignificant whitespace.
pub fn compact(value: &RawValue) -> String {
    let mut compact = String::with_capacity(value.get().len());
    let (mut in_string, mut escaped) = (false, false);
    for char in value.get().chars() {
        if in_string {
            in_string = escaped || char != '"';
            escaped = !escaped && char == '\\';
        } else if char.is_ascii_whitespace() {
            continue;
        } else {
            in_string = char == '"';
        }
        compact.push(char);
    }
    compact
}

/// Pretty-prints the value, or returns it unchanged if it is nested too deeply.
pub fn pretty(value: &RawValue) -> String {
    Tree::of(value).map_or_else(|| value.get().to_owned(), |tree| tree.pretty())
}

/// Returns true if the values are equal. Numbers are compared as literals after normalizing them
/// with [`yaml::number`].
pub fn same(a: &RawValue, b: &RawValue) -> bool {
    same_text(a.get(), b.get())
}

/// Like [`same`], for JSON text.
#[must_use]
pub fn same_text(a: &str, b: &str) -> bool {
    if a == b {
        return true;
    }
    // Plans compare the same large values many times, so this stops at the first difference.
    let is_same = |(a, b): (&str, &str)| {
        if a == b {
            true
        } else if a.starts_with('"') {
            tokens::string(a).is_some_and(|text| Some(text) == tokens::string(b))
        } else {
            yaml::number(a) == yaml::number(b)
        }
    };
    // If both are valid, neither can be a prefix of the other.
    Tokens(a).zip(Tokens(b)).all(is_same) && [a, b].iter().all(|json| RawValue::parse(json).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raw(text: &str) -> Box<RawValue> {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn compact_keeps_strings_and_numbers() {
        let value = raw("{ \"a b\" : [ 1.10 , 1E5 , \"x \\\" y\\\\\" , null ] ,\n\"c\":\t\" \" }");
        assert_eq!(compact(&value), r#"{"a b":[1.10,1E5,"x \" y\\",null],"c":" "}"#);
    }

    #[test]
    fn compares_key_order_and_number_literals() {
        for (a, b, equal) in [
            ("{\"a\":1,\"b\":[true]}", "{ \"b\": [ true ], \"a\": 1 }", false),
            ("{\"a\":1,\"b\":[true]}", "{ \"a\": 1, \"b\": [ true ] }", true),
            ("\"\\u0041\"", "\"A\"", true),
            ("1.0", "1.0", true),
            ("1.0", "1.00", false),
            ("[3e-07]", "[3.0e-07]", true),
            ("3e-07", "3.00e-07", false),
            ("12345678901234567890123", "12345678901234567890124", false),
            ("{\"a\":1}", "{\"a\":1,\"b\":null}", false),
            ("[1,2]", "[2,1]", false),
            ("\"1\"", "1", false),
        ] {
            assert_eq!(same(&raw(a), &raw(b)), equal, "{a} {b}");
            assert_eq!(Tree::parse(a).unwrap().same(&Tree::parse(b).unwrap()), equal, "{a} {b}");
        }
        for invalid in ["", "[1 2]", "[1,2", "[1,2]]", "[1,\"\\", "é"] {
            assert!(!same_text("[1,2]", invalid), "{invalid}");
        }
    }

    #[test]
    fn pretty_keeps_order_and_numbers() {
        let value = raw(r#"{"z":[1.10,{}],"a":{"e":2E-7,"q\"":"\u0041\n"},"n":[]}"#);
        let text = "{\n  \"z\": [\n    1.10,\n    {}\n  ],\n  \"a\": {\n    \"e\": 2E-7,\n    \
                    \"q\\\"\": \"A\\n\"\n  },\n  \"n\": []\n}";
        assert_eq!(pretty(&value), text);
        assert!(same(&value, &raw(text)));
    }

    #[test]
    fn tree_ignores_whitespace_and_keeps_reserved_keys() {
        let text =
            r#"{"$serde_json::private::RawValue":"[1]","b":[1.0,{},[],"],}",true,{"":null}]}"#;
        let spaced = r#" { "$serde_json::private::RawValue" : "[1]" ,
            "b" : [ 1.0 , { } , [ ] , "],}" , true , { "" : null } ] } "#;
        assert_eq!(Tree::parse(text).unwrap().compact(), text);
        assert_eq!(Tree::parse(spaced), Tree::parse(text));
    }

    #[test]
    fn indentation_never_multiplies_a_large_value() {
        let nested = |depth: usize, inner: &str| "[".repeat(depth) + inner + &"]".repeat(depth);
        let digits = "0,".repeat(10_000) + "0";
        let lines = quoted(&"a\n".repeat(10_000));
        for json in [nested(63, &digits), nested(63, &lines)] {
            let tree = Tree::parse(&json).unwrap();
            assert_eq!(tree.pretty(), json);
            assert_eq!(yaml::shown(&tree), json + "\n");
        }
        for json in [nested(63, "0"), nested(2, &digits)] {
            assert!(Tree::parse(&json).unwrap().pretty().starts_with("[\n  [\n"));
        }
    }

    #[test]
    fn deeply_nested_values_are_not_formatted() {
        let deep = raw(&format!("{}{}", "[".repeat(20_000), "]".repeat(20_000)));
        assert!(Tree::of(&deep).is_none());
        assert_eq!(pretty(&deep), deep.get());
    }
}
