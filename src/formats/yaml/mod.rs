//! A YAML reader that preserves number literals.

mod scalars;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;

use anyhow::{Context as _, anyhow, bail, ensure};
use llm_config_values::import::is_reference;
use llm_config_values::json::Tree;
use llm_config_values::likely_cause;
use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::options::{DuplicateKeyPolicy, NonFiniteFloatPolicy};
use serde_saphyr::{Error, Location, Spanned};

pub use llm_config_values::yaml::{document, number, of};

use crate::size::{self, Layout};
use crate::stack;
use crate::upload::{self, Limits};
use crate::warnings::{REFERENCE, Warnings};
pub(crate) use scalars::Reader;
use scalars::{
    DUPLICATE_KEY, KEY, ZERO, has_leading_zero, is_non_string_key, json_number, number_warning,
    string_warning, yaml_1_1_bool,
};

/// Parses a single YAML document, preserving number literals. Adds a warning for each value that
/// YAML 1.1 and 1.2 interpret differently.
pub(crate) fn read(
    text: &str,
    reader: Reader,
    layout: Layout,
    limits: Limits,
    warnings: &mut Warnings,
) -> anyhow::Result<Tree> {
    stack::run(|| parse(text, reader, layout, limits, warnings))
}

fn parse(
    text: &str,
    reader: Reader,
    layout: Layout,
    limits: Limits,
    warnings: &mut Warnings,
) -> anyhow::Result<Tree> {
    let mut options = size::check_yaml(text, layout)?;
    options.budget = limits.yaml_budget();
    options.strict_booleans = true;
    options.leading_zero_numbers_as_strings = true;
    options.duplicate_keys = match reader {
        Reader::Any => DuplicateKeyPolicy::Error,
        Reader::Python => DuplicateKeyPolicy::PassThrough,
    };
    // Preserve numbers that overflow an f64.
    options.non_finite_float_policy = NonFiniteFloatPolicy::PassThrough;
    let mut documents: Vec<Spanned<Node>> = serde_saphyr::from_multiple_with_options(text, options)
        .map_err(|error| {
            if exceeds_budget(&error) {
                upload::too_large().into()
            } else if let Some(line) = unquoted_template_line(text, &error) {
                anyhow!("line {line}: quote a value that starts with `{{{{`")
            } else {
                anyhow!(reason(&error))
            }
        })?;
    if let ([document], Layout::Entries) = (documents.as_slice(), layout) {
        report_references(&document.value, warnings);
    }
    match documents.len() {
        0 => Ok(Tree::Plain("null".to_owned())),
        1 => Source { text, reader, warnings }.tree(documents.remove(0)),
        count => bail!("found {count} documents; put each one in a separate file"),
    }
}

/// Reports the entries that are references, which an import skips if they would replace a secret.
fn report_references(document: &Node, warnings: &mut Warnings) {
    let Node::Object(entries) = document else { return };
    for (key, value) in entries {
        if matches!(&value.value, Node::String(text) if is_reference(&key.value, text)) {
            warnings.add(key.defined.line(), REFERENCE);
        }
    }
}

/// Returns the line of an error if it has a value such as `{{question}}`, which YAML reads as a
/// mapping whose key is a mapping.
fn unquoted_template_line(text: &str, error: &Error) -> Option<u64> {
    let number = error.location()?.line();
    let line = text.lines().nth(usize::try_from(number).ok()?.checked_sub(1)?)?;
    let before = line.split_once("{{")?.0.trim();
    (before.is_empty() || before.ends_with([':', '-', '[', ','])).then_some(number)
}

/// Deserializes a value from YAML.
pub fn typed<T: DeserializeOwned>(text: &str) -> anyhow::Result<T> {
    let options = llm_config_yaml::check(text, None)?;
    ensure!(!text.trim().is_empty(), "file is empty");
    serde_saphyr::from_str_with_options(text, options).map_err(|error| {
        let cause =
            likely_cause(text, false).map_or_else(String::new, |cause| format!("; {cause}"));
        anyhow!("{}{cause}", reason(&error))
    })
}

fn exceeds_budget(error: &Error) -> bool {
    match error {
        Error::AliasError { error, .. } => exceeds_budget(error),
        other => matches!(other, Error::Budget { .. }),
    }
}

/// Formats an error with its location but without the offending value, which may be a secret.
fn reason(error: &Error) -> String {
    let expected = match error {
        Error::SerdeInvalidType { expected, .. } | Error::SerdeInvalidValue { expected, .. } => {
            expected.clone()
        }
        Error::SerdeUnknownVariant { expected, .. } => format!("one of {}", expected.join(", ")),
        other => return other.render_with_formatter(&serde_saphyr::UserMessageFormatter),
    };
    let location = error.location().map(|at| format!("line {}: ", at.line())).unwrap_or_default();
    format!("{location}expected {expected}")
}

/// A parsed YAML node.
enum Node {
    Word(&'static str),
    /// A number as normalized by the parser.
    Number(String),
    String(String),
    Array(Vec<Spanned<Node>>),
    Object(Vec<(Spanned<String>, Spanned<Node>)>),
}

struct Source<'a> {
    text: &'a str,
    reader: Reader,
    warnings: &'a mut Warnings,
}

impl<'a> Source<'a> {
    /// Returns the source text at a location, including any quotes.
    fn literal(&self, location: &Location) -> Option<&'a str> {
        let span = location.span();
        let start = usize::try_from(span.byte_offset()?).ok()?;
        let end = start.checked_add(usize::try_from(span.byte_len()?).ok()?)?;
        Some(self.text.get(start..end)?.trim())
    }

    fn has_string_tag(&self, location: &Location) -> bool {
        let start = location.span().byte_offset().and_then(|start| usize::try_from(start).ok());
        let before = start.and_then(|start| self.text.get(..start));
        before.is_some_and(|before| before.ends_with("!!str "))
    }

    fn tree(&mut self, node: Spanned<Node>) -> anyhow::Result<Tree> {
        let location = node.defined;
        let line = location.line();
        Ok(match node.value {
            Node::Word(plain_scalar) => Tree::Plain(plain_scalar.to_owned()),
            Node::Number(number) => {
                let literal = self.literal(&location).unwrap_or_default();
                if has_leading_zero(literal) {
                    self.warnings.add(line, ZERO);
                    return Ok(Tree::String(literal.to_owned()));
                }
                if let Some(warning) = number_warning(literal) {
                    self.warnings.add(line, warning);
                }
                Tree::Plain(json_number(literal, &number).with_context(|| {
                    format!("line {line}: number cannot be represented in JSON; quote it to make it a string")
                })?)
            }
            Node::String(text) if self.has_string_tag(&location) => Tree::String(text),
            Node::String(text) if self.literal(&location) == Some(&text) => {
                self.plain_scalar(text, line)
            }
            Node::String(text) => Tree::String(text),
            Node::Array(items) => {
                let items = items.into_iter().map(|item| self.tree(item));
                Tree::Array(items.collect::<Result<_, _>>()?)
            }
            Node::Object(fields) => self.object(fields)?,
        })
    }

    /// Converts a plain (unquoted) scalar.
    fn plain_scalar(&mut self, text: String, line: u64) -> Tree {
        if self.reader == Reader::Python
            && let Some(value) = yaml_1_1_bool(&text)
        {
            return Tree::Plain(value.to_string());
        }
        if let Some(warning) = string_warning(&text, self.reader) {
            self.warnings.add(line, warning);
        }
        Tree::String(text)
    }

    fn object(&mut self, fields: Vec<(Spanned<String>, Spanned<Node>)>) -> anyhow::Result<Tree> {
        let mut positions = HashMap::new();
        let mut object: Vec<(String, Tree)> = Vec::with_capacity(fields.len());
        for (name, value) in fields {
            let line = name.defined.line();
            let is_plain = self.literal(&name.defined) == Some(&name.value);
            if self.reader == Reader::Python && is_plain && is_non_string_key(&name.value) {
                self.warnings.add(line, KEY);
            }
            let value = self.tree(value)?;
            match positions.entry(name.value.clone()) {
                Entry::Vacant(slot) => {
                    slot.insert(object.len());
                    object.push((name.value, value));
                }
                Entry::Occupied(slot) if self.reader == Reader::Python => {
                    self.warnings.add(line, DUPLICATE_KEY);
                    object[*slot.get()].1 = value;
                }
                Entry::Occupied(_) => bail!("line {line}: duplicate key {:?}", name.value),
            }
        }
        Ok(Tree::Object(object))
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON-compatible value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Word(if value { "true" } else { "false" }))
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Word("null"))
    }

    fn visit_none<E>(self) -> Result<Node, E> {
        Ok(Node::Word("null"))
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        Node::deserialize(deserializer)
    }

    fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
        Ok(Node::Number(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Node, E> {
        Ok(Node::Number(value.to_string()))
    }

    fn visit_i128<E>(self, value: i128) -> Result<Node, E> {
        Ok(Node::Number(value.to_string()))
    }

    fn visit_u128<E>(self, value: u128) -> Result<Node, E> {
        Ok(Node::Number(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Node, E> {
        Ok(Node::Number(value.to_string()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Node, E> {
        Ok(Node::String(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Node, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element()? {
            items.push(item);
        }
        Ok(Node::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Node, A::Error> {
        let mut fields = Vec::new();
        while let Some(field) = map.next_entry()? {
            fields.push(field);
        }
        Ok(Node::Object(fields))
    }
}

#[cfg(test)]
mod tests {
    use llm_config_values::yaml::write;

    use llm_config_values::json::RawValue;

    use super::scalars::{DATE, EXPONENT};
    use super::*;
    use llm_config_values::json;

    fn read(text: &str) -> anyhow::Result<Tree> {
        super::read(text, Reader::Any, Layout::Value, Limits::Local, &mut Warnings::default())
    }

    fn raw(text: &str) -> Box<RawValue> {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn values_round_trip() {
        for text in [
            "null",
            "0.10",
            "\"yes\"",
            "\"\"",
            "[]",
            "{}",
            "[[],[{}],[[1]]]",
            "12345678901234567890123",
            r#"{"text":["yes","1.0","null","","a: b","- no","two\nlines","ü","😀"," lead","-","~","a\u0000b","\u007f\u2028","tail ","x #y","%","a\n","\na","a\n\n","a\n\n b","\t","1e3","0x10",".5",".inf","<<","=","2026-01-01"]}"#,
            r#"{"numbers":[0.1,1e-7,1E+5,12345678901234,-3,-0,1.00,9007199254740993,123456789012345678901234567890]}"#,
            r#"{"nested":{"a":{"b":["x\ny\n",{"c":"line\n  indented\n","d":[["s"]]}]},"<<":{"k":1},"yes":1,"1":2,"a:b/c":3,"":4,"sp ace":5}}"#,
            "\"one\\ntext\\n\"",
        ] {
            let yaml = write(&raw(text));
            let back = read(&yaml).unwrap_or_else(|error| panic!("{error:#}: {yaml}"));
            assert!(json::same(&raw(&back.compact()), &raw(text)), "{yaml}");
        }
        let long = format!("{{\"{}\":[1]}}", "k".repeat(3000));
        assert_eq!(read(&write(&raw(&long))).unwrap().compact(), long);
    }

    #[test]
    fn accepts_document_markers() {
        for text in ["a: 1\n---\n", "%YAML 1.2\n---\na: 1\n...\n", "---\n# x\n---\na: 1\n"] {
            assert_eq!(read(text).unwrap().compact(), "{\"a\":1}", "{text}");
        }
        assert!(read("a: 1\n---\nb: 2\n").unwrap_err().to_string().contains("2 documents"));
    }

    #[test]
    fn writes_multiline_strings_as_blocks() {
        let yaml = write(&raw(r#"{"model":"m-1","prompt":"You are\nkind.\n","max":[1,{"a":2}]}"#));
        let expected = "model: m-1\nprompt: |\n  You are\n  kind.\nmax:\n  - 1\n  - a: 2\n";
        assert_eq!(yaml, expected);
    }

    #[test]
    fn preserves_number_literals() {
        let text = |yaml: &str| read(yaml).map(|tree| tree.compact());
        assert_eq!(
            text("a: 12345678901234567890123\n").unwrap(),
            "{\"a\":12345678901234567890123}"
        );
        assert_eq!(
            text("[0.10, 1.50e-7, 0x10, +5, -0.0, .5, 5., -.5e3, 1_0.10, !!float \"1.50\", 0b11, 0o17]")
                .unwrap(),
            "[0.10,1.50e-7,16,5,-0.0,0.5,5.0,-0.5e3,\"1_0.10\",1.50,3,15]"
        );
        assert_eq!(text("a: &x 1.10\nb: *x\n").unwrap(), "{\"a\":1.10,\"b\":1.10}");
        let large = format!("[{}1e400]", "1".repeat(400) + ", ");
        assert_eq!(text(&large).unwrap(), large.replace(' ', ""));
        assert!(text("a: .nan\n").is_err());
        assert!(text("a: .inf\n").is_err());
        assert_eq!(
            text("+123456789012345678901234567890").unwrap(),
            "123456789012345678901234567890"
        );
    }

    #[test]
    fn a_string_tag_overrides_python_booleans() {
        let warnings = &mut Warnings::default();
        let tree =
            super::read("[!!str no, no]", Reader::Python, Layout::Value, Limits::Local, warnings);
        assert_eq!(tree.unwrap().compact(), r#"["no",false]"#);
    }

    #[test]
    fn python_mode_matches_pyyaml() {
        let file = "a: yes\nb: OFF\nc: 'on'\nd: yES\ne: y\nf: 1e-6\ng: 2024-10-21\nh: 2024-10-21-preview\n\
                    a: No\n8: {<<: &m {x: 1, y: 2}, x: on}\n'9': 1\n";
        let mut warnings = Warnings::default();
        let tree = super::read(file, Reader::Python, Layout::Litellm, Limits::Local, &mut warnings)
            .unwrap();
        assert_eq!(
            tree.compact(),
            r#"{"a":false,"b":false,"c":"on","d":"yES","e":"y","f":1e-6,"g":"2024-10-21","h":"2024-10-21-preview","8":{"x":true,"y":2},"9":1}"#
        );
        let warnings: Vec<String> = warnings.messages().collect();
        assert_eq!(warnings.len(), 4, "{warnings:?}");
        for (line, warning) in [(6, EXPONENT), (7, DATE), (9, DUPLICATE_KEY), (10, KEY)] {
            assert!(warnings.contains(&format!("line {line}: {warning}")), "{warnings:?}");
        }
        assert!(read("a: 1\na: 2\n").is_err());
    }
}
