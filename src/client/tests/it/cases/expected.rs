//! Compares the result of a step with its expected result.

use std::collections::BTreeMap;

use fancy_regex::Regex;
use serde_json::{Value, json};

use super::syntax::Arguments;

/// The values that `"?name"` has captured.
pub(super) struct Captures(BTreeMap<String, Value>);

impl Captures {
    pub(super) fn new() -> Self {
        // The compatibility tests compile this crate without Cargo.
        let sdk = option_env!("CARGO_PKG_VERSION").map(|version| json!(format!("rust {version}")));
        Self(sdk.map(|sdk| ("sdk".to_owned(), sdk)).into_iter().collect())
    }

    /// Replaces each `?name` with its value.
    pub(super) fn substitute(&self, text: &str) -> String {
        // In reverse order, a name comes before its prefixes.
        self.0.iter().rev().fold(text.to_owned(), |text, (name, value)| {
            text.replace(&format!("?{name}"), &unquoted(value))
        })
    }

    /// Returns the parts of `result` that `expected` refers to, unless they match.
    pub(super) fn mismatch(&mut self, expected: &Arguments, result: Value) -> Option<Value> {
        let field = |path: &String| (path.clone(), select(&result, path));
        let (expected, actual) = match expected.positional.front() {
            Some(whole) => (whole.clone(), result),
            None => (json!(expected.named), expected.named.keys().map(field).collect()),
        };
        (!self.matches(&expected, &actual)).then_some(actual)
    }

    fn matches(&mut self, expected: &Value, actual: &Value) -> bool {
        match (expected, actual) {
            (Value::Object(expected), Value::Object(actual)) if expected.len() == actual.len() => {
                expected.iter().all(|(key, expected)| {
                    actual.get(key).is_some_and(|actual| self.matches(expected, actual))
                })
            }
            (Value::Array(expected), Value::Array(actual)) if expected.len() == actual.len() => {
                expected.iter().zip(actual).all(|(expected, actual)| self.matches(expected, actual))
            }
            (Value::Number(expected), _) => expected.as_f64() == actual.as_f64(),
            (Value::String(pattern), _) => {
                !actual.is_null() && self.matches_pattern(pattern, actual)
            }
            _ => expected == actual,
        }
    }

    fn matches_pattern(&mut self, pattern: &str, actual: &Value) -> bool {
        if let Some(regex) = pattern.strip_prefix('~') {
            actual.as_str().is_some_and(|text| Regex::new(regex).unwrap().is_match(text).unwrap())
        } else if let Some(name) = pattern.strip_prefix('?') {
            self.0.entry(name.to_owned()).or_insert_with(|| actual.clone()) == actual
        } else if let Some(name) = pattern.strip_prefix('!') {
            self.0[name] != *actual
        } else if let Some(limit) = pattern.strip_prefix(">= ") {
            actual.as_f64().unwrap() >= limit.parse().unwrap()
        } else if let Some(limit) = pattern.strip_prefix("< ") {
            actual.as_f64().unwrap() < limit.parse().unwrap()
        } else {
            actual == pattern
        }
    }
}

pub(super) fn unquoted(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns the part of `value` at a path such as `items.*.key`.
pub(super) fn select(value: &Value, path: &str) -> Value {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    match (value, name) {
        (_, "") => value.clone(),
        (Value::Array(items), "length") => items.len().into(),
        (Value::Object(fields), "length") => fields.len().into(),
        (Value::Array(items), "*") => items.iter().map(|item| select(item, rest)).collect(),
        (Value::Array(items), "unique") => {
            let mut items: Vec<_> = items.iter().map(|item| select(item, rest)).collect();
            items.sort_by_key(|item| (item.as_i64(), unquoted(item)));
            items.dedup();
            items.into()
        }
        (Value::Array(items), _) => {
            let item = match name.strip_prefix('-') {
                Some(position) => items.iter().nth_back(position.parse::<usize>().unwrap() - 1),
                None => items.get(name.parse::<usize>().unwrap()),
            };
            item.map_or(Value::Null, |item| select(item, rest))
        }
        _ => select(&value[name], rest),
    }
}
