//! Converts input files to JSON text. JSON is passed through unchanged, and other formats keep
//! their number literals.
//!
//! Files may contain secrets, so errors and warnings report locations and types but never values.

use std::borrow::Cow;
use std::collections::HashSet;
use std::path::Path;

use anyhow::{anyhow, bail};
use llm_config_values::json::{Members, RawValue, Tree};
use llm_config_values::{likely_cause, variables};
use serde::de::Deserialize;

use crate::size::{self, Layout, TooLarge};
use crate::upload::Limits;
use crate::warnings::Warnings;
use crate::yaml::{self, Reader};
use crate::{detect, dotenv, langfuse, litellm, toml};

pub type Entries = Vec<(String, Box<RawValue>)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Json,
    Yaml,
    Toml,
    Dotenv,
    /// LiteLLM's `config.yaml`. It is never detected, because it is also a valid YAML document.
    Litellm,
    /// Prompts from Langfuse's export or API. They are never detected either.
    Langfuse,
    /// The whole file as one string.
    Text,
}

impl Format {
    /// Returns whether a file in this format can contain the entry. An import that replaces a
    /// namespace deletes only such entries.
    pub fn can_contain(self, key: &str, is_secret: bool) -> bool {
        match self {
            // A LiteLLM file references its secrets instead of containing them.
            Self::Litellm => litellm::has(key) && !is_secret,
            _ => key.starts_with(self.replaced_prefix()),
        }
    }

    /// Returns the prefix under which a file in this format replaces every key.
    pub fn replaced_prefix(self) -> &'static str {
        match self {
            Self::Litellm => litellm::KEY,
            Self::Langfuse => variables::PREFIX,
            Self::Json | Self::Yaml | Self::Toml | Self::Dotenv | Self::Text => "",
        }
    }
}

/// The options of `import` that only apply to some formats.
#[derive(Clone, Copy, Default)]
pub struct FormatOptions<'a> {
    /// Selects Langfuse versions.
    pub label: Option<&'a str>,
    /// Expands the variables in a `.env` file.
    pub expand: bool,
    /// Limits what YAML aliases and Langfuse references expand to.
    pub limits: Limits,
}

impl FormatOptions<'_> {
    /// Fails if a label is set for a format that has none.
    pub fn check_label(&self, format: Option<Format>) -> Result<(), &'static str> {
        if self.label.is_some() && format != Some(Format::Langfuse) {
            return Err("--label requires --format langfuse");
        }
        Ok(())
    }
}

/// Converts a document to JSON text, detecting the format if `format` is `None`. The path `file` is
/// never opened.
pub fn convert<'a>(
    text: &'a str,
    format: Option<Format>,
    options: FormatOptions<'_>,
    layout: Layout,
    file: &Path,
    warnings: &mut Warnings,
) -> anyhow::Result<Cow<'a, str>> {
    let is_detected = format.is_none() && layout == Layout::Entries;
    if is_detected && text.lines().any(|line| line.starts_with("model_list:")) {
        let advice = "pass --format litellm to give each model its own entry";
        warnings.add_message(format!("this looks like a LiteLLM file; {advice}"));
    }
    let format = match format {
        Some(format) => format,
        None => match detect::by_name(file)? {
            Some(format) => format,
            None => detect::by_contents(text)?,
        },
    };
    if options.expand && format != Format::Dotenv {
        bail!("--expand requires a .env file");
    }
    let limits = options.limits;
    let compact = |tree: Tree| tree.compact().into();
    let converted = match format {
        Format::Text if layout != Layout::Value => {
            bail!("a text file is a single value; store it with `llm-config set`")
        }
        Format::Text if text.trim().is_empty() => bail!("file is empty"),
        // Git converts line endings on Windows, which must not change the value.
        Format::Text => Ok(serde_json::to_string(&text.replace("\r\n", "\n"))?.into()),
        _ if text.trim().is_empty() => bail!("file is empty; use {{}} for an empty object"),
        // YAML reads an empty document as null, which would replace the entry's value.
        Format::Yaml if layout == Layout::Value && has_only_comments(text) => {
            bail!("file contains no value; use `null` to store null")
        }
        Format::Json => json(text).map(|_| text.into()),
        Format::Toml => toml::read(text, warnings).map(compact),
        Format::Yaml => yaml::read(text, Reader::Any, layout, limits, warnings).map(compact),
        Format::Dotenv if options.expand => dotenv::read_expanded(text, warnings).map(compact),
        Format::Dotenv => dotenv::read(text, warnings).map(compact),
        Format::Litellm => yaml::read(text, Reader::Python, Layout::Litellm, limits, warnings)
            .and_then(|file| litellm::read(file, warnings))
            .map(compact),
        Format::Langfuse => langfuse::read(text, options.label, limits, warnings).map(compact),
    };
    let is_json = matches!(format, Format::Json | Format::Langfuse);
    let json: Cow<'a, str> = converted.map_err(|error| {
        if error.is::<TooLarge>() {
            return error;
        }
        match likely_cause(text, is_json) {
            Some(cause) => anyhow!("{error:#}; {cause}"),
            None => error,
        }
    })?;
    size::check_json(&json, layout)?;
    Ok(json)
}

fn has_only_comments(text: &str) -> bool {
    let mut lines = text.split(['\r', '\n']).map(|line| line.split('#').next().unwrap_or_default());
    lines.all(|line| matches!(line.trim(), "" | "---" | "..."))
}

/// Validates `text` as JSON.
pub(crate) fn json(text: &str) -> anyhow::Result<&RawValue> {
    RawValue::parse(text).map_err(|error| anyhow!("invalid JSON: {error}"))
}

/// Deserializes JSON text, reporting the path of the field that fails.
pub fn typed<'a, T: Deserialize<'a>>(json: &'a str) -> anyhow::Result<T> {
    serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(json)).map_err(
        |error| {
            let (path, reason) = (error.path().to_string(), reason(error.inner()));
            if path == "." { anyhow!(reason) } else { anyhow!("{path}: {reason}") }
        },
    )
}

/// Formats an error without the offending value, which may be a secret.
fn reason(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let text = text.rsplit_once(" at line ").map_or(text.as_str(), |(text, _)| text);
    match text.rsplit_once(", expected ") {
        Some((_, "u32" | "u64" | "usize")) => "expected a non-negative integer".to_owned(),
        Some((_, expected)) => format!("expected {expected}"),
        None => text.to_owned(),
    }
}

/// Returns an object's fields in order. Duplicate keys are rejected because one of the values would
/// be lost.
pub fn entries(json: &str) -> anyhow::Result<Entries> {
    let Members(entries) = typed(json)?;
    let mut keys = HashSet::new();
    let duplicate = entries.iter().find(|(key, _)| !keys.insert(key));
    if let Some((key, _)) = duplicate {
        bail!("duplicate key {key:?}");
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, name: &str) -> anyhow::Result<Entries> {
        let (options, warnings) = (FormatOptions::default(), &mut Warnings::default());
        entries(&super::convert(text, None, options, Layout::Entries, Path::new(name), warnings)?)
    }

    fn texts(text: &str, name: &str) -> Vec<(String, String)> {
        let entries = parse(text, name).unwrap().into_iter();
        entries.map(|(key, value)| (key, value.get().to_owned())).collect()
    }

    #[test]
    fn suggests_the_litellm_format_unless_a_format_is_selected() {
        for (format, count) in [(None, 1), (Some(Format::Yaml), 0)] {
            let (options, mut warnings) = (FormatOptions::default(), Warnings::default());
            let name = Path::new("config.yaml");
            super::convert("model_list: []", format, options, Layout::Entries, name, &mut warnings)
                .unwrap();
            assert_eq!(warnings.messages().filter(|text| text.contains("LiteLLM")).count(), count);
        }
    }

    #[test]
    fn json_preserves_order_and_number_literals() {
        let entries = texts("{\"b\": 1.10, \"a/x:0\": {\"n\": 2e-7}}", "f.json");
        assert_eq!(entries[0], ("b".into(), "1.10".into()));
        assert_eq!(entries[1], ("a/x:0".into(), "{\"n\": 2e-7}".into()));
    }

    #[test]
    fn yaml_becomes_json() {
        let entries = texts("a: [1, yes please, null, NO, true]\nb:\n  c: 0.5\n", "f.yml");
        assert_eq!(entries[0], ("a".into(), "[1,\"yes please\",null,\"NO\",true]".into()));
        assert_eq!(entries[1], ("b".into(), "{\"c\":0.5}".into()));
    }

    #[test]
    fn the_name_of_a_file_decides_its_format() {
        for (name, value) in [("settings.toml", "false"), ("settings.env", "\"false\"")] {
            assert_eq!(texts("stream = false", name), [("stream".into(), value.into())]);
        }
        assert_eq!(texts("{a: 1}", "f.yaml"), [("a".into(), "1".into())]);
    }

    #[test]
    fn requires_object_with_unique_keys() {
        for (text, name, cause) in [
            ("[1]", "f.json", "expected an object"),
            ("", "f.yaml", "is empty"),
            ("- a", "f.yaml", "expected an object"),
            ("{\"a\":1} x", "f.json", "trailing characters"),
            ("{\"a\":1,\"a\":2}", "f.json", "duplicate key \"a\""),
            ("a: 1\na: 2\n", "f.yaml", "`a`"),
            ("A=1\nA=2\n", ".env", "duplicate key \"A\""),
            ("a: .nan\n", "f.yaml", "line 1"),
        ] {
            let error = format!("{:#}", parse(text, name).unwrap_err());
            assert!(error.contains(cause), "{text:?}: {error}");
        }
    }

    #[test]
    fn accepts_large_yaml_but_rejects_alias_bomb() {
        let large: String =
            (0..60_000).map(|i| format!("key-{i}: {{a: {i}, b: [x, y]}}\n")).collect();
        assert_eq!(texts(&large, "f.yaml").len(), 60_000);
        let defaults = "defaults: &d {timeout: 1, retries: {most: 3}}\n".to_owned();
        let models = (0..9_000).map(|i| format!("m{i}: {{<<: *d, timeout: {i}}}\n"));
        let pairs = texts(&models.fold(defaults, |all, model| all + &model), "f.yaml");
        let value: serde_json::Value = serde_json::from_str(&pairs[9_000].1).unwrap();
        assert_eq!(value, serde_json::json!({"timeout": 8999, "retries": {"most": 3}}));
        let mut bomb = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for i in 1..12 {
            let aliases = vec![format!("*a{}", i - 1); 10].join(", ");
            bomb.push_str(&format!("a{i}: &a{i} [{aliases}]\n"));
        }
        assert_eq!(
            parse(&bomb, "f.yaml").unwrap_err().to_string(),
            "line 6: the value of \"a5\" exceeds the limit of 1 MiB when its YAML aliases are expanded"
        );
    }

    fn convert(text: &str, format: Format, layout: Layout) -> anyhow::Result<()> {
        let (options, warnings) = (FormatOptions::default(), &mut Warnings::default());
        super::convert(text, Some(format), options, layout, Path::new("-"), warnings).map(drop)
    }

    #[test]
    fn rejects_oversized_value_in_every_format() {
        use {Format as F, Layout as L};
        let large = "x".repeat(3 << 20);
        for (template, format, layout, subject) in [
            (r#"{"a": "\",[", "b" : ["@"]}"#, F::Json, L::Entries, "the value of \"b\""),
            (r#"{"success": [{"value": "@"}]}"#, F::Json, L::Transaction, "a value in \"success\""),
            (r#"{"a": "@"}"#, F::Json, L::Value, "the value"),
            // The syntax error on the last line is never reached.
            ("a: “1”\nb: @\nc: 1\n]", F::Yaml, L::Entries, "line 2: the value of \"b\""),
            ("model_list:\n- a: @", F::Litellm, L::Entries, "line 2: a value in \"model_list\""),
            ("A=1\nB=@", F::Dotenv, L::Entries, "the value of \"B\""),
            (r#"[{"prompt": "@"}]"#, F::Langfuse, L::Entries, "a value"),
        ] {
            let error = convert(&template.replace('@', &large), format, layout).unwrap_err();
            assert_eq!(error.to_string(), format!("{subject} exceeds the limit of 1 MiB"));
        }
    }

    #[test]
    fn reads_exports_of_the_largest_and_deepest_values() {
        let largest = Tree::String("x".repeat(size::VALUE_BYTES_MAX - 2));
        let deepest = (0..64).fold(Tree::Plain("1".into()), |inner, _| Tree::Array(vec![inner]));
        let mut fields = vec![("deep".to_owned(), deepest)];
        fields.extend((0..4).map(|n| (format!("k{n}"), largest.clone())));
        let export = Tree::Object(fields);
        assert_eq!(texts(&export.pretty(), "f.json").len(), 5);
        assert_eq!(texts(&yaml::document(&export), "f.yaml").len(), 5);
        let model = |name| format!("- {{model_name: {name}, a: {}}}\n", "x".repeat(700_000));
        let models = format!("model_list:\n{}{}", model("a"), model("b"));
        convert(&models, Format::Litellm, Layout::Entries).unwrap();
    }

    #[test]
    fn errors_report_the_cause() {
        for (text, name, cause) in [
            ("url=https\\://llm.example/v1", "application.properties", "Java properties files"),
            ("system=Ask in #help first", "application.properties", "Java properties files"),
            ("a: 1\napi_key: !ENV OPENAI_API_KEY", "f.yaml", "line 2: unsupported YAML tag !ENV"),
            (
                "a: 1\ncontent: {{question}}",
                "f.yaml",
                "line 2: quote a value that starts with `{{`",
            ),
            ("a:\n- {{name}}, hi", "f.yaml", "line 2: quote a value that starts with `{{`"),
            ("{\"a\": 1, // why\n\"b\": 2}", "f.json", "line 1 has a comment"),
            ("{\"a\": 1}\n{\"a\": 2}", "f.json", "JSON Lines is not supported"),
            ("Logging:Level=debug", ".env", "line 1: a name can't contain `:`"),
            ("A=1\nB=2\nA=3", ".env", "lines 1 and 3: duplicate key \"A\""),
            ("{\"a\": 1}", ".env", "line 1: expected NAME=VALUE"),
        ] {
            let error = format!("{:#}", parse(text, name).unwrap_err());
            assert!(error.contains(cause), "{text:?}: {error}");
        }
    }

    #[test]
    fn limits_the_number_of_values() {
        for (text, format, cause) in [
            (format!("{{{}\"\":1}}", "\"\":1,".repeat(1_000_000)), Format::Json, "1000000 entries"),
            (format!("[{}1]", "[[[1]]],".repeat(500_001)), Format::Langfuse, "2000000 values"),
        ] {
            let error = convert(&text, format, Layout::Entries).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
