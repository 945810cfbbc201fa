//! A TOML reader that preserves number literals.

use std::ops::Range;

use anyhow::{Context as _, bail};
use llm_config_values::import::is_reference;
use llm_config_values::json::Tree;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::size::TooLarge;
use crate::stack;
use crate::warnings::{REFERENCE, Warnings};

/// The parser keeps every token in memory, which takes up to 50 times the size of the text.
const TEXT_BYTES_MAX: usize = 2 << 20;
/// The number of characters that can start a table or an array item. The two bytes `a.` create a
/// table that takes almost 1 KiB.
const SEPARATORS_MAX: usize = 200_000;
/// The same limit as for YAML.
const DEPTH_MAX: usize = 80;

const DATE: &str = "dates and times are read as strings";

/// The text isn't TOML. Other errors are about TOML that can't be stored.
#[derive(Debug)]
pub(crate) struct SyntaxError(String);

impl std::fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for SyntaxError {}

pub(crate) fn read(text: &str, warnings: &mut Warnings) -> anyhow::Result<Tree> {
    check_size(text)?;
    // Git and browsers convert line endings, which must not change a multi-line string.
    let text = text.replace("\r\n", "\n");
    stack::run(|| Source::new(&text, warnings).document())
}

fn check_size(text: &str) -> Result<(), TooLarge> {
    let limit = if text.len() > TEXT_BYTES_MAX {
        format!("{} MiB", TEXT_BYTES_MAX >> 20)
    } else if text.matches(['.', ',', '[', '{']).count() > SEPARATORS_MAX {
        format!("{SEPARATORS_MAX} dots, commas and opening brackets")
    } else {
        return Ok(());
    };
    Err(TooLarge::Document(format!("TOML is limited to {limit}; split the file, or use JSON")))
}

struct Source<'a> {
    text: &'a str,
    /// The offset of each line break.
    line_ends: Vec<usize>,
    warnings: &'a mut Warnings,
}

impl<'a> Source<'a> {
    fn new(text: &'a str, warnings: &'a mut Warnings) -> Self {
        let line_ends = text.match_indices('\n').map(|(offset, _)| offset).collect();
        Self { text, line_ends, warnings }
    }

    fn line(&self, span: &Range<usize>) -> u64 {
        self.line_ends.partition_point(|end| *end < span.start) as u64 + 1
    }

    fn document(&mut self) -> anyhow::Result<Tree> {
        // The error's `Display` quotes the line, which may contain a secret.
        let table = DeTable::parse(self.text).map_err(|error| {
            let location = error.span().map(|span| format!("line {}: ", self.line(&span)));
            SyntaxError(format!(
                "{}invalid TOML: {}",
                location.unwrap_or_default(),
                error.message()
            ))
        })?;
        for (name, value) in table.get_ref() {
            if value.get_ref().as_str().is_some_and(|text| is_reference(name.get_ref(), text)) {
                self.warnings.add(self.line(&value.span()), REFERENCE);
            }
        }
        self.table(table.get_ref(), 1)
    }

    fn table(&mut self, table: &DeTable<'_>, depth: usize) -> anyhow::Result<Tree> {
        let mut fields = Vec::with_capacity(table.len());
        for (name, value) in table {
            fields.push((name.get_ref().to_string(), self.value(value, depth)?));
        }
        Ok(Tree::Object(fields))
    }

    /// `depth` is the number of tables and arrays around the value.
    fn value(&mut self, value: &Spanned<DeValue<'_>>, depth: usize) -> anyhow::Result<Tree> {
        let line = self.line(&value.span());
        if depth > DEPTH_MAX {
            bail!("line {line}: nesting exceeds the limit of {DEPTH_MAX} levels");
        }
        Ok(match value.get_ref() {
            DeValue::String(text) => Tree::String(text.to_string()),
            DeValue::Boolean(flag) => Tree::Plain(flag.to_string()),
            DeValue::Integer(integer) => {
                let number = i128::from_str_radix(integer.as_str(), integer.radix()).ok();
                let number = number.with_context(|| format!("line {line}: invalid integer"))?;
                Tree::Plain(number.to_string())
            }
            DeValue::Float(float) => {
                let literal = float.as_str().trim_start_matches('+');
                if literal.ends_with("inf") || literal.ends_with("nan") {
                    bail!(
                        "line {line}: number cannot be represented in JSON; quote it to make it a string"
                    );
                }
                Tree::Plain(literal.to_owned())
            }
            DeValue::Datetime(date) => {
                self.warnings.add(line, DATE);
                Tree::String(date.to_string())
            }
            DeValue::Array(items) => {
                let items = items.iter().map(|item| self.value(item, depth + 1));
                Tree::Array(items.collect::<Result<_, _>>()?)
            }
            DeValue::Table(table) => self.table(table, depth + 1)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> Result<String, String> {
        let tree = read(text, &mut Warnings::default());
        tree.map(|tree| tree.compact()).map_err(|error| error.to_string())
    }

    #[test]
    fn keeps_types_order_and_digits() {
        for (text, expected) in [
            (
                "stream = false\ntemperature = 0.2\nstop = [\"END\"]",
                r#"{"stream":false,"temperature":0.2,"stop":["END"]}"#,
            ),
            (
                "n = [1_000, +5, -0, 0xff, 0o17, 0b11, +0.10, 1_0.5e-0_7, 9007199254740993]",
                r#"{"n":[1000,5,0,255,15,3,0.10,10.5e-07,9007199254740993]}"#,
            ),
            (
                "'prompt/a' = \"\"\"\r\nBe\r\nkind\"\"\"\r\n[z]\r\nb.c = 'C:\\'\r\n[[a]]\r\n[[a]]",
                r#"{"prompt/a":"Be\nkind","z":{"b":{"c":"C:\\"}},"a":[{},{}]}"#,
            ),
        ] {
            assert_eq!(json(text).unwrap(), expected);
        }
    }

    #[test]
    fn reports_dates_and_references() {
        let mut warnings = Warnings::default();
        let tree = read("key = '${KEY}'\nat = 2026-05-27 07:32:00Z", &mut warnings).unwrap();
        assert_eq!(tree.compact(), r#"{"key":"${KEY}","at":"2026-05-27T07:32:00Z"}"#);
        let messages = Vec::from_iter(warnings.messages());
        assert_eq!(messages, [format!("line 2: {DATE}"), format!("line 1: {REFERENCE}")]);
    }

    #[test]
    fn reports_the_line_without_its_contents() {
        for (text, cause) in [
            ("a = 1\nkey = SECRET", "line 2: invalid TOML"),
            ("a = 1\na = 'SECRET'", "line 2: invalid TOML: duplicate key"),
            ("a = 1\n\nb = -inf", "line 3: number cannot be represented"),
        ] {
            let error = json(text).unwrap_err();
            assert!(error.starts_with(cause) && !error.contains("SECRET"), "{error}");
        }
    }

    #[test]
    fn rejects_files_that_expand_too_much() {
        let key = ["a"; 79].join(".");
        let deepest = format!("{key} = {}1{}", format!("{{{key} = ").repeat(79), "}".repeat(79));
        for (text, cause) in [
            (format!("[{key}]\n{deepest}"), "line 2: nesting exceeds the limit of 80 levels"),
            (format!("{deepest}\n="), "line 2: invalid TOML"),
            (format!("a = {}", "[".repeat(100_000)), "invalid TOML"),
            (format!("{key} = 1\n").repeat(3_000), "limited to 200000 dots"),
            ("a ".repeat(TEXT_BYTES_MAX), "limited to 2 MiB"),
        ] {
            let error = json(&text).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
