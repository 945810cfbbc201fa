//! Configuration values, stored as validated JSON with insignificant whitespace removed.
//!
//! Numbers and strings are preserved exactly as written (`1.10`, `1e2`, 30-digit integers), so the
//! input is scanned rather than parsed into a tree. The scanner limits nesting depth and rejects
//! JSON that parsers disagree on: duplicate object keys, unpaired surrogates and numbers outside
//! the range of an `f64`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;

use crate::limits;
use crate::names::InvalidArgument;

/// A valid, compact JSON document of at most [`limits::VALUE_BYTES_MAX`] bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct JsonValue(Bytes);

/// An error parsing a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// The compact form exceeds the size limit. Input larger than twice the limit is rejected
    /// without being parsed.
    #[error("value: must be at most {} bytes, got {size}", limits::VALUE_BYTES_MAX)]
    TooLarge {
        /// The size of the compact form, or of the raw input if it was not parsed.
        size: usize,
    },
    /// The input is invalid or ambiguous JSON.
    #[error(transparent)]
    Invalid(#[from] InvalidArgument),
}

impl JsonValue {
    /// Validates JSON and strips whitespace between tokens. The result never shares memory with the
    /// input.
    ///
    /// The input can be up to twice the size limit to allow for whitespace. Anything larger is
    /// rejected without being parsed.
    pub fn parse(text: &[u8]) -> Result<Self, ValueError> {
        if text.len() > 2 * limits::VALUE_BYTES_MAX {
            return Err(ValueError::TooLarge { size: text.len() });
        }
        let text = std::str::from_utf8(text)
            .map_err(|error| invalid(error.valid_up_to(), "invalid UTF-8"))?;
        let compact = Scanner::new(text).document()?;
        if compact.len() > limits::VALUE_BYTES_MAX {
            return Err(ValueError::TooLarge { size: compact.len() });
        }
        Ok(Self(compact.into()))
    }

    /// Wraps stored or received bytes that were originally produced by [`JsonValue::parse`]. Only
    /// checks that they are valid UTF-8.
    pub(crate) fn from_stored(text: Bytes) -> Result<Self, std::str::Utf8Error> {
        std::str::from_utf8(&text)?;
        Ok(Self(text))
    }

    pub(crate) fn copied(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    /// Returns the JSON as a byte slice.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns whether the value is a JSON string.
    pub fn is_string(&self) -> bool {
        self.as_bytes().starts_with(b"\"")
    }

    /// Returns the JSON as a string slice.
    pub fn as_str(&self) -> &str {
        // Both constructors validate UTF-8, so this cannot fail.
        std::str::from_utf8(&self.0).unwrap_or_default()
    }

    /// Returns the JSON as reference-counted bytes.
    pub fn bytes(&self) -> Bytes {
        self.0.clone()
    }

    /// Parses the value into a tree. Numbers are converted to `i64`, `u64` or `f64` and may lose
    /// precision.
    pub fn to_json(&self) -> serde_json::Value {
        // This cannot fail: `parse` accepts a subset of what `serde_json` accepts, as verified by a
        // property test.
        llm_config_values::json::parse(&self.0).unwrap_or_default()
    }
}

impl fmt::Debug for JsonValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JsonValue({})", self.as_str())
    }
}

fn invalid(offset: usize, reason: impl fmt::Display) -> InvalidArgument {
    InvalidArgument::new("value", format!("invalid JSON at byte {offset}: {reason}"))
}

type ScanResult<T> = Result<T, InvalidArgument>;

/// A single-pass scanner that validates JSON and copies everything except insignificant whitespace.
struct Scanner<'a> {
    text: &'a str,
    offset: usize,
    run_start: usize,
    compact: Vec<u8>,
}

impl<'a> Scanner<'a> {
    fn new(text: &'a str) -> Self {
        Self { text, offset: 0, run_start: 0, compact: Vec::with_capacity(text.len()) }
    }

    fn document(mut self) -> ScanResult<Vec<u8>> {
        self.value(0)?;
        self.skip_whitespace();
        if self.offset < self.text.len() {
            return Err(invalid(self.offset, "trailing characters after value"));
        }
        self.copy_up_to(self.offset);
        Ok(self.compact)
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.offset).copied()
    }

    fn copy_up_to(&mut self, end: usize) {
        self.compact.extend_from_slice(&self.text.as_bytes()[self.run_start..end]);
        self.run_start = end;
    }

    fn skip_whitespace(&mut self) {
        let start = self.offset;
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.offset += 1;
        }
        if self.offset > start {
            self.copy_up_to(start);
            self.run_start = self.offset;
        }
    }

    /// Scans a value nested inside `depth` containers. Recursion is bounded by
    /// [`limits::VALUE_DEPTH_MAX`].
    fn value(&mut self, depth: usize) -> ScanResult<()> {
        self.skip_whitespace();
        match self.peek() {
            Some(b'{' | b'[') if depth == limits::VALUE_DEPTH_MAX => Err(invalid(
                self.offset,
                format_args!("nested deeper than {} levels", limits::VALUE_DEPTH_MAX),
            )),
            Some(b'{') => self.object(depth + 1),
            Some(b'[') => self.array(depth + 1),
            Some(b'"') => self.string().map(drop),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b't') => self.literal("true"),
            Some(b'f') => self.literal("false"),
            Some(b'n') => self.literal("null"),
            Some(_) => Err(invalid(self.offset, "expected a value")),
            None => Err(invalid(self.offset, "expected a value, found end of input")),
        }
    }

    fn object(&mut self, depth: usize) -> ScanResult<()> {
        let mut keys = BTreeSet::new();
        self.offset += 1;
        self.skip_whitespace();
        if self.peek() == Some(b'}') {
            self.offset += 1;
            return Ok(());
        }
        loop {
            self.skip_whitespace();
            let key_offset = self.offset;
            if self.peek() != Some(b'"') {
                return Err(invalid(key_offset, "expected an object key in double quotes"));
            }
            if !keys.insert(self.string()?) {
                return Err(invalid(key_offset, "duplicate object key"));
            }
            self.skip_whitespace();
            if self.peek() != Some(b':') {
                return Err(invalid(self.offset, "expected ':' after an object key"));
            }
            self.offset += 1;
            self.value(depth)?;
            if self.closes(b'}')? {
                return Ok(());
            }
        }
    }

    fn array(&mut self, depth: usize) -> ScanResult<()> {
        self.offset += 1;
        self.skip_whitespace();
        if self.peek() == Some(b']') {
            self.offset += 1;
            return Ok(());
        }
        loop {
            self.value(depth)?;
            if self.closes(b']')? {
                return Ok(());
            }
        }
    }

    /// Consumes the delimiter after an element. Returns `true` for the closing bracket and `false`
    /// for a comma.
    fn closes(&mut self, bracket: u8) -> ScanResult<bool> {
        self.skip_whitespace();
        let byte = self.peek();
        if byte != Some(bracket) && byte != Some(b',') {
            return Err(invalid(
                self.offset,
                format_args!("expected ',' or '{}'", char::from(bracket)),
            ));
        }
        self.offset += 1;
        Ok(byte == Some(bracket))
    }

    fn literal(&mut self, literal: &str) -> ScanResult<()> {
        if !self.text.as_bytes()[self.offset..].starts_with(literal.as_bytes()) {
            return Err(invalid(self.offset, format_args!("expected {literal}")));
        }
        self.offset += literal.len();
        Ok(())
    }

    fn digits(&mut self) -> ScanResult<()> {
        let start = self.offset;
        while matches!(self.peek(), Some(b'0'..=b'9')) {
            self.offset += 1;
        }
        if self.offset == start { Err(invalid(start, "expected a digit")) } else { Ok(()) }
    }

    fn number(&mut self) -> ScanResult<()> {
        let start = self.offset;
        if self.peek() == Some(b'-') {
            self.offset += 1;
        }
        if self.peek() == Some(b'0') {
            self.offset += 1;
            if matches!(self.peek(), Some(b'0'..=b'9')) {
                return Err(invalid(self.offset, "leading zeros are not allowed"));
            }
        } else {
            self.digits()?;
        }
        if self.peek() == Some(b'.') {
            self.offset += 1;
            self.digits()?;
        }
        if matches!(self.peek(), Some(b'e' | b'E')) {
            self.offset += 1;
            if matches!(self.peek(), Some(b'+' | b'-')) {
                self.offset += 1;
            }
            self.digits()?;
        }
        match self.text[start..self.offset].parse::<f64>() {
            Ok(number) if number.is_finite() => Ok(()),
            Ok(_) | Err(_) => Err(invalid(start, "number out of range for a 64-bit float")),
        }
    }

    /// Scans a string and returns its unescaped contents, which are used to detect duplicate keys.
    fn string(&mut self) -> ScanResult<Cow<'a, str>> {
        let start = self.offset;
        let mut has_escapes = false;
        self.offset += 1;
        loop {
            match self.peek() {
                Some(b'"') => break,
                Some(b'\\') => {
                    has_escapes = true;
                    self.escape()?;
                }
                Some(0..=0x1f) => {
                    return Err(invalid(
                        self.offset,
                        "control character in string; escape it as \\u00XX",
                    ));
                }
                Some(_) => self.offset += 1,
                None => return Err(invalid(self.offset, "unterminated string")),
            }
        }
        self.offset += 1;
        let text = self.text;
        if !has_escapes {
            return Ok(Cow::Borrowed(&text[start + 1..self.offset - 1]));
        }
        let decoded: String = serde_json::from_str(&text[start..self.offset])
            .map_err(|error| invalid(start, error))?;
        Ok(Cow::Owned(decoded))
    }

    fn escape(&mut self) -> ScanResult<()> {
        let start = self.offset;
        self.offset += 1;
        match self.peek() {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => {
                self.offset += 1;
                Ok(())
            }
            Some(b'u') => {
                let unit = self.unicode_unit()?;
                let is_valid = match unit {
                    0xd800..=0xdbff if self.text.as_bytes()[self.offset..].starts_with(b"\\u") => {
                        self.offset += 1;
                        matches!(self.unicode_unit()?, 0xdc00..=0xdfff)
                    }
                    0xd800..=0xdfff => false,
                    _ => true,
                };
                if is_valid { Ok(()) } else { Err(invalid(start, "unpaired surrogate")) }
            }
            _ => Err(invalid(start, "invalid escape sequence")),
        }
    }

    /// Scans the `uXXXX` part of a Unicode escape.
    fn unicode_unit(&mut self) -> ScanResult<u16> {
        let digits = self.text.as_bytes().get(self.offset + 1..self.offset + 5);
        let unit = digits
            .filter(|digits| digits.iter().all(u8::is_ascii_hexdigit))
            .and_then(|digits| std::str::from_utf8(digits).ok())
            .and_then(|digits| u16::from_str_radix(digits, 16).ok())
            .ok_or_else(|| invalid(self.offset, "expected four hexadecimal digits after \\u"))?;
        self.offset += 5;
        Ok(unit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compact(text: &str) -> String {
        JsonValue::parse(text.as_bytes()).unwrap().as_str().to_owned()
    }

    fn parse_error(text: impl AsRef<[u8]>) -> String {
        JsonValue::parse(text.as_ref()).unwrap_err().to_string()
    }

    #[test]
    fn strips_only_whitespace() {
        assert_eq!(
            compact(" { \"a b\" :\t[ 1.10 , 1E+2,-0 ,123456789012345678901234567890 ]\r\n} "),
            r#"{"a b":[1.10,1E+2,-0,123456789012345678901234567890]}"#
        );
        assert_eq!(compact("\n\"\\u00e9 \\ud83e\\udd80 \\/\""), r#""\u00e9 \ud83e\udd80 \/""#);
        for unchanged in ["null", "true", "false", "{}", "[]", "0", "\"ü\"", "1e-400", "[[],{}]"] {
            assert_eq!(compact(unchanged), unchanged);
        }
    }

    #[test]
    fn rejects_invalid_json_with_offset() {
        let table: [(&str, &str); 22] = [
            ("", "byte 0: expected a value, found end of input"),
            ("{\"a\":1,\"a\":2}", "byte 7: duplicate object key"),
            ("{\"a\":1,\"\\u0061\":2}", "byte 7: duplicate object key"),
            ("1e400", "byte 0: number out of range"),
            ("[-1e999999999999999999]", "byte 1: number out of range"),
            ("01", "byte 1: leading zeros are not allowed"),
            ("-", "byte 1: expected a digit"),
            ("1.", "byte 2: expected a digit"),
            (".5", "byte 0: expected a value"),
            ("+1", "byte 0: expected a value"),
            ("NaN", "byte 0: expected a value"),
            ("nul", "byte 0: expected null"),
            ("1 2", "byte 2: trailing characters"),
            ("[1,]", "byte 3: expected a value"),
            ("{\"a\":1,}", "byte 7: expected an object key"),
            ("{a:1}", "byte 1: expected an object key"),
            ("{\"a\" 1}", "byte 5: expected ':'"),
            ("[1", "byte 2: expected ',' or ']'"),
            ("\"a", "byte 2: unterminated string"),
            ("\"\n\"", "byte 1: control character"),
            ("\"\\ud800x\"", "byte 1: unpaired surrogate"),
            ("\"\\x\"", "byte 1: invalid escape"),
        ];
        for (text, expected) in table {
            let error = parse_error(text);
            assert!(error.starts_with("value: ") && error.contains(expected), "{text}: {error}");
        }
        assert!(parse_error(b"\"\xff\"").contains("byte 1: invalid UTF-8"));
        assert!(parse_error("\u{feff}1").contains("byte 0: expected a value"));
    }

    #[test]
    fn depth_is_bounded() {
        let arrays = |levels: usize| "[".repeat(levels) + &"]".repeat(levels);
        assert!(JsonValue::parse(arrays(limits::VALUE_DEPTH_MAX).as_bytes()).is_ok());
        assert!(
            parse_error(arrays(limits::VALUE_DEPTH_MAX + 1))
                .contains("byte 64: nested deeper than 64")
        );
        assert!(parse_error("[".repeat(1 << 20)).contains("byte 64: nested deeper"));
        assert!(parse_error("{\"a\":".repeat(100_000)).contains("nested deeper"));
    }

    #[test]
    fn size_limit_applies_to_compact_form() {
        let largest = format!("\"{}\"", "x".repeat(limits::VALUE_BYTES_MAX - 2));
        assert_eq!(
            JsonValue::parse(format!("  {largest}\n").as_bytes()).unwrap().as_bytes().len(),
            limits::VALUE_BYTES_MAX
        );
        let above = format!("\"{}\"", "x".repeat(limits::VALUE_BYTES_MAX - 1));
        assert_eq!(
            JsonValue::parse(above.as_bytes()),
            Err(ValueError::TooLarge { size: limits::VALUE_BYTES_MAX + 1 })
        );
        let oversized = vec![b' '; 2 * limits::VALUE_BYTES_MAX + 1];
        assert_eq!(
            JsonValue::parse(&oversized),
            Err(ValueError::TooLarge { size: oversized.len() })
        );
    }
}
