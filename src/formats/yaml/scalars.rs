//! Plain (unquoted) scalars that YAML parsers interpret differently.

use llm_config_values::json::RawValue;
use llm_config_values::yaml;

const WORD: &str = "yes, no, on, off, y and n are read as strings; use true or false for a boolean";
pub(super) const ZERO: &str =
    "a number with a leading zero is read as a string; remove the zero to make it a number";
const COLON: &str = "colon-separated digits are read as a string";
const DECIMAL: &str =
    "a decimal with underscores is read as a string; remove the underscores to make it a number";
const UNDERSCORE: &str =
    "digits with underscores are read as a number; quote the value to make it a string";
pub(super) const EXPONENT: &str =
    "scientific notation is read as a number; quote the value to make it a string";
const OCTAL: &str =
    "a value starting with 0o is read as an octal number; quote it to make it a string";
const PLUS: &str = "the leading + is dropped from a number; quote the value to make it a string";
pub(super) const DATE: &str = "dates are read as strings";
pub(super) const KEY: &str = "keys are always read as strings";
pub(super) const DUPLICATE_KEY: &str = "duplicate key; the last value is used";

/// The parser that the file was written for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reader {
    /// An unknown parser. Follows YAML 1.2 and rejects duplicate keys.
    Any,
    /// PyYAML, which follows YAML 1.1.
    Python,
}

/// Parses the YAML 1.1 booleans that PyYAML accepts and YAML 1.2 treats as strings.
pub(super) fn yaml_1_1_bool(text: &str) -> Option<bool> {
    match text {
        "yes" | "Yes" | "YES" | "on" | "On" | "ON" => Some(true),
        "no" | "No" | "NO" | "off" | "Off" | "OFF" => Some(false),
        _ => None,
    }
}

/// Returns true if PyYAML would parse this key as a number, boolean or null.
pub(super) fn is_non_string_key(key: &str) -> bool {
    let is_digit = |char: char| char.is_ascii_digit() || "+-._".contains(char);
    let is_number = key.parse::<f64>().is_ok() && key.chars().all(is_digit);
    let is_word = matches!(key.to_ascii_lowercase().as_str(), "true" | "false" | "null" | "~");
    is_number || is_word || yaml_1_1_bool(key).is_some()
}

/// Converts a YAML number literal to JSON, preserving its digits. Non-decimal integers use the
/// parsed value instead.
pub(super) fn json_number(literal: &str, number: &str) -> Option<String> {
    let digits = literal.trim_matches(['"', '\'']).replace('_', "");
    let (sign, digits) = match digits.strip_prefix('-') {
        Some(digits) => ("-", digits),
        None => ("", digits.strip_prefix('+').unwrap_or(&digits)),
    };
    let zero = |missing: bool| if missing { "0" } else { "" };
    let end = digits.find(['e', 'E']).unwrap_or(digits.len());
    let (mantissa, exponent) = digits.split_at(end);
    let json = format!(
        "{sign}{}{mantissa}{}{exponent}",
        zero(mantissa.starts_with('.')),
        zero(mantissa.ends_with('.'))
    );
    let is_json = |text: &str| serde_json::from_str::<&RawValue>(text).is_ok();
    let same = json.parse::<f64>().ok().is_some_and(|value| number.parse() == Ok(value));
    if same && is_json(&json) {
        return Some(json);
    }
    number.parse::<i128>().is_ok().then(|| number.to_owned())
}

pub(super) fn has_leading_zero(literal: &str) -> bool {
    let digits = literal.trim_start_matches(['+', '-']).as_bytes();
    matches!(digits, [b'0', b'0'..=b'9', ..])
}

pub(super) fn number_warning(literal: &str) -> Option<&'static str> {
    let is_decimal = !literal.starts_with("0x");
    let is_number_everywhere = yaml::number(literal) == literal;
    if literal.starts_with("0o") {
        Some(OCTAL)
    } else if literal.contains('_') {
        Some(UNDERSCORE)
    } else if literal.starts_with('+') {
        Some(PLUS)
    } else if is_decimal && !is_number_everywhere {
        Some(EXPONENT)
    } else {
        None
    }
}

pub(super) fn string_warning(text: &str, reader: Reader) -> Option<&'static str> {
    const WORDS: [&str; 6] = ["yes", "no", "on", "off", "y", "n"];
    let is_for_python = reader == Reader::Python;
    let is_number = |others: &[char]| {
        let digits = text.trim_start_matches(['+', '-']);
        digits.contains(|char: char| char.is_ascii_digit())
            && digits.chars().all(|char| char.is_ascii_digit() || others.contains(&char))
    };
    if !is_for_python && WORDS.iter().any(|word| text.eq_ignore_ascii_case(word)) {
        Some(WORD)
    } else if has_leading_zero(text) && is_number(&['_']) {
        Some(ZERO)
    } else if text.contains(':') && is_number(&[':']) {
        Some(COLON)
    } else if text.contains('_') && is_number(&['_', '.']) {
        Some(DECIMAL)
    } else if is_for_python && is_date(text) {
        Some(DATE)
    } else {
        None
    }
}

/// Returns true for a date such as `2024-10-21` or `2024-10-21T12:00:00Z`.
fn is_date(text: &str) -> bool {
    let date = text.split(['T', 't', ' ']).next().unwrap_or_default();
    let parts: Vec<&str> = date.split('-').collect();
    let is_part = |part: &&str| part.bytes().all(|byte| byte.is_ascii_digit());
    matches!(parts.as_slice(), [year, month, day]
        if year.len() == 4 && (1..=2).contains(&month.len()) && (1..=2).contains(&day.len()))
        && parts.iter().all(is_part)
}
