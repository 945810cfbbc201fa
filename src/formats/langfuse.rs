//! Converts prompts from Langfuse's export or API to `prompt/` entries.

mod config;
mod versions;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail};
use llm_config_values::json::Tree;
use llm_config_values::template;
use llm_config_values::variables::{PREFIX, placeholder};
use llm_config_yaml::NODES_MAX;

use self::versions::Versions;
use crate::document;
use crate::size::{self, Layout, TooLarge};
use crate::upload::Limits;
use crate::warnings::{Warnings, list_keys};

/// The number of characters of a tag that a warning quotes.
const TAG_CHARS_SHOWN: usize = 40;

const KEPT_AS_TEXT: &str = "imported as literal text, although Langfuse's SDKs can replace it; if it is a variable, write it like {{user_name}} in the file and in your application";

/// Converts a single prompt or a list of prompts. Without `label`, takes the deployed versions.
pub(crate) fn read(
    text: &str,
    label: Option<&str>,
    limits: Limits,
    warnings: &mut Warnings,
) -> anyhow::Result<Tree> {
    let json = document::json(text)?;
    let is_list = json.get().starts_with('[');
    let values = size::check_json(text, if is_list { Layout::Entries } else { Layout::Value })?;
    // Unlike a JSON file, the whole export becomes a tree.
    if values > NODES_MAX {
        let message = format!("the file exceeds the limit of {NODES_MAX} values; split it");
        return Err(TooLarge::Document(message).into());
    }
    let file = Tree::of(json).context("JSON is nested too deeply")?;
    let prompts = if is_list { file.items() } else { std::slice::from_ref(&file) };
    let versions = Versions::of(prompts, limits.text_bytes())?;
    let (mut entries, mut failures) = (Vec::new(), Vec::new());
    for name in versions.names() {
        let selected = match label {
            Some(label) => Ok(versions.labeled(name, label, warnings)),
            None => versions.deployed(name, is_list, warnings),
        };
        let converted = selected.and_then(|version| {
            version.map(|version| entry(name, version, &versions, warnings)).transpose()
        });
        match converted {
            Ok(Some(entry)) => entries.push(entry),
            Ok(None) => warnings.skipped_keys.push(format!("{PREFIX}{name}")),
            Err(_) if versions.is_exhausted() => return Err(limits.too_much_text().into()),
            Err(error) => failures.push(format!("\n  {name:?}: {error:#}")),
        }
    }
    if !failures.is_empty() {
        bail!(
            "nothing was imported; fix these prompts, or remove them from the file:{}",
            failures.concat()
        );
    }
    if entries.is_empty() && !warnings.skipped_keys.is_empty() {
        if let Some(label) = label {
            bail!("nothing was imported, because no version is labeled {label}; check --label");
        }
        warnings.add_message("skipped every prompt; to import drafts, pass --label latest".into());
    }
    Ok(Tree::Object(entries))
}

fn entry(
    name: &str,
    response: &Tree,
    versions: &Versions<'_>,
    warnings: &mut Warnings,
) -> anyhow::Result<(String, Tree)> {
    let key = format!("{PREFIX}{name}");
    let mut variables = BTreeSet::new();
    let text = |text: &str| Tree::String(text.to_owned());
    let mut inline = |text: &str| {
        let text = versions.inline(text)?;
        if let Some((line, tag)) = section(&text) {
            bail!(
                "line {line}: the section {tag:?} is not supported (see docs/guides/prompt-files.md)"
            );
        }
        variables.extend(tags(&text).filter_map(|tag| tag.variable()).map(str::to_owned));
        Ok(Tree::String(text))
    };
    let messages: Vec<Tree> = match response.get("prompt") {
        Some(Tree::String(prompt)) => {
            let content = ("content".to_owned(), inline(prompt)?);
            vec![Tree::Object(vec![("role".to_owned(), text("user")), content])]
        }
        Some(Tree::Array(messages)) => messages
            .iter()
            .map(|message| self::message(message, &mut inline))
            .collect::<anyhow::Result<_>>()?,
        _ => bail!("it has no content; export the prompts, or fetch each prompt by name"),
    };
    variables.extend(messages.iter().filter_map(placeholder).map(str::to_owned));
    // Escaping depends on the variables of all messages.
    let mut literals = BTreeSet::new();
    let mut escape = |text: &str| Ok(Tree::String(escape(text, &variables, &mut literals)));
    let messages = messages.iter().map(|message| self::message(message, &mut escape));
    let messages = messages.collect::<anyhow::Result<_>>()?;
    if !literals.is_empty() {
        let tags = list_keys(literals.iter().map(String::as_str));
        warnings.add_message(format!("{tags} in {key}: {KEPT_AS_TEXT}"));
    }
    let variables = variables.into_iter().map(|name| (name, text(""))).collect();
    let mut prompt = vec![
        ("messages".to_owned(), Tree::Array(messages)),
        ("variables".to_owned(), Tree::Object(variables)),
    ];
    if let Some(config) = response.get("config") {
        prompt.extend(config::fields(&key, config, warnings));
    }
    Ok((key, Tree::Object(prompt)))
}

/// Converts a message or placeholder. A message's `type` field is dropped because it isn't valid in
/// a request.
fn message(
    message: &Tree,
    convert: &mut impl FnMut(&str) -> anyhow::Result<Tree>,
) -> anyhow::Result<Tree> {
    if message.members().is_empty() || placeholder(message).is_some() {
        return Ok(message.clone());
    }
    let fields = message.members().iter().filter(|(name, _)| name != "type");
    let field = |(name, value): &(String, Tree)| match value {
        Tree::String(text) if name == "content" => Ok((name.clone(), convert(text)?)),
        _ if value.compact().contains(versions::REFERENCE) => {
            bail!("{name} has a reference outside of plain text")
        }
        _ => Ok((name.clone(), value.clone())),
    };
    fields.map(field).collect::<anyhow::Result<_>>().map(Tree::Object)
}

/// Finds the line and name of a Mustache section, which Langfuse's JavaScript SDK renders.
fn section(text: &str) -> Option<(usize, &str)> {
    let mut opened = BTreeMap::new();
    for (at, _) in text.match_indices("{{") {
        let tag = text[at + 2..].trim_start();
        let Some(name) = tag.strip_prefix(['#', '^', '/']).map(str::trim_start) else { continue };
        let name = name.split([' ', '{', '}']).next().unwrap_or_default();
        match opened.get(name) {
            Some(&start) if tag.starts_with('/') => {
                return Some((text[..start].matches('\n').count() + 1, name));
            }
            None if !tag.starts_with('/') => drop(opened.insert(name, at)),
            _ => {}
        }
    }
    None
}

/// A run of two or more opening braces.
struct Tag<'t> {
    start: usize,
    braces: usize,
    /// The text between the braces, if it is closed and has no opening brace.
    inner: Option<&'t str>,
}

impl<'t> Tag<'t> {
    fn variable(&self) -> Option<&'t str> {
        let name = self.inner?.trim();
        (self.braces == 2 && template::is_name(name)).then_some(name)
    }
}

fn tags(text: &str) -> impl Iterator<Item = Tag<'_>> {
    let mut position = 0;
    std::iter::from_fn(move || {
        let start = position + text[position..].find("{{")?;
        let inside = text[start..].trim_start_matches('{');
        position = text.len() - inside.len();
        // A name has no braces. Searching further would take quadratic time.
        let tag = inside.split('{').next().unwrap_or_default();
        let inner = tag.split_once("}}").map(|(inner, _)| inner);
        Some(Tag { start, braces: position - start, inner })
    })
}

/// Escapes the tags that aren't variables, and adds those that Langfuse could replace to `literals`.
///
/// Langfuse's Python SDK replaces any `{{…}}` for which it gets a value, and keeps the others. Its
/// JavaScript SDK uses Mustache, which also has `{{{name}}}`, `{{&name}}` and comments. The file
/// doesn't say which SDK was used, and a new variable would make requests fail.
fn escape(text: &str, variables: &BTreeSet<String>, literals: &mut BTreeSet<String>) -> String {
    let last_close = text.rfind("}}");
    let (mut result, mut copied) = (String::new(), 0);
    for tag in tags(text).filter(|tag| tag.variable().is_none()) {
        // In a run of opening braces, only the last two need escaping.
        let opening = tag.start + tag.braces - 2;
        result.push_str(&text[copied..opening]);
        result.push('\\');
        copied = opening;
        // Before a declared variable, a backslash is only an escape if the tag's end has one too.
        if let Some(inner) = tag.inner.filter(|inner| variables.contains(inner.trim())) {
            copied = opening + 2 + inner.len();
            result.push_str(&text[opening..copied]);
            result.push('\\');
        }
        if last_close.is_some_and(|close| close > tag.start) {
            literals.insert(excerpt(&text[tag.start..]));
        }
    }
    result + &text[copied..]
}

/// Returns the tag at the start of `text`, shortened if necessary.
fn excerpt(text: &str) -> String {
    let shown: String = text.chars().take(TAG_CHARS_SHOWN).collect();
    match shown.split_once("}}") {
        Some((tag, rest)) if tag.starts_with("{{{") && rest.starts_with('}') => {
            format!("{tag}}}}}}}")
        }
        Some((tag, _)) => format!("{tag}}}}}"),
        None => shown + "…",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::config::{SENT, SKIPPED};
    use super::*;

    fn imported(text: &str) -> anyhow::Result<(String, Vec<String>)> {
        let mut warnings = Warnings::default();
        let tree = read(text, None, Limits::Local, &mut warnings)?;
        Ok((tree.compact(), warnings.messages().collect()))
    }

    #[test]
    fn accepts_non_ascii_variable_names() {
        let (entries, _) = imported(r#"{"name": "ask", "prompt": "{{प्रश्न}}"}"#).unwrap();
        assert!(entries.contains(r#""content":"{{प्रश्न}}"}],"variables":{"प्रश्न":""}"#), "{entries}");
    }

    #[test]
    fn converts_model_parameters_and_variables() {
        let text = r#"{"name": "shop/greet", "version": 3, "type": "text", "labels": ["production"],
            "prompt": "Greet {{ name }} as {{#if x}} or {{{y}}}.",
            "config": {"model": "chat", "temperature": 0.20, "languages": ["en"]}}"#;
        let expected = r#"{"prompt/shop/greet":{"messages":[{"role":"user","content":"Greet {{ name }} as \\{{#if x}} or {\\{{y}}}."}],"variables":{"name":""},"model":"chat","params":{"temperature":0.20}}}"#;
        let (entries, warnings) = imported(text).unwrap();
        assert_eq!(entries, expected);
        let tags = r#""{{#if x}}", "{{{y}}}""#;
        let expected = [
            format!("{tags} in prompt/shop/greet: {KEPT_AS_TEXT}"),
            format!("config.languages of prompt/shop/greet: {SKIPPED}"),
        ];
        assert_eq!(warnings, expected);
    }

    /// Imports a prompt, and returns its entry's value and the warnings.
    fn converted(prompt: &str, config: &Value) -> (Value, String) {
        let file = json!({"name": "p", "prompt": prompt, "config": config});
        let (entries, warnings) = imported(&file.to_string()).unwrap();
        (serde_json::from_str::<Value>(&entries).unwrap()["prompt/p"].take(), warnings.join("\n"))
    }

    fn rendered(prompt: Value) -> Value {
        let prompt: template::Prompt = serde_json::from_value(prompt).unwrap();
        prompt.request([("y", json!("Y"))]).unwrap()["messages"][0]["content"].take()
    }

    /// Langfuse's Python SDK fills in any text between `{{` and `}}`, and its JavaScript SDK renders
    /// Mustache.
    #[test]
    fn reports_every_tag_that_becomes_text() {
        for tag in
            ["{{user name}}", "{{1}}", "{{a/b}}", "{{{y}}}", "{{& y}}", "{{! note }}", "{{a{b}}"]
        {
            let (prompt, warnings) = converted(&format!("Hi {tag}."), &Value::Null);
            assert_eq!(warnings, format!("{tag:?} in prompt/p: {KEPT_AS_TEXT}"));
            assert_eq!(rendered(prompt), format!("Hi {tag}."));
        }
        for (text, expected) in
            [(r#"{"a": {"b": {{y}}}}"#, r#"{"a": {"b": Y}}"#), (r"\{{y}} {{", r"\Y {{")]
        {
            let (prompt, warnings) = converted(text, &Value::Null);
            assert_eq!((rendered(prompt), warnings), (json!(expected), String::new()));
        }
    }

    /// Neither of Langfuse's SDKs adds a backslash.
    #[test]
    fn literal_tag_can_have_the_name_of_a_variable() {
        assert_eq!(rendered(converted("{{{y}}} {{y}}", &Value::Null).0), "{{{y}}} Y");
    }

    /// Langfuse's `config` is any JSON, so it has the parameters of whichever API the application calls.
    #[test]
    fn keeps_the_parameters_of_other_providers() {
        let params = json!({
            "top_k": 5, "thinking": {"type": "enabled"}, "max_output_tokens": 9, "topP": 1,
            "thinkingConfig": {}, "reasoning": {"effort": "low"}, "text": {"verbosity": "low"},
        });
        let (prompt, warnings) = converted("Hi", &params);
        assert_eq!(prompt["params"], params);
        assert!(
            warnings.contains("config.top_k of prompt/p") && warnings.ends_with(SENT),
            "{warnings}"
        );
    }

    #[test]
    fn names_every_skipped_setting() {
        let mut config =
            json!({"text": "Hi", "reasoning": "why", "labels": [], "model": {}, "": 1});
        for number in 0..20 {
            config[format!("own{number}")] = json!(1);
        }
        let (prompt, warnings) = converted("Hi", &config);
        assert!(prompt.get("params").is_none(), "{prompt}");
        for name in config.as_object().unwrap().keys() {
            assert!(warnings.contains(&format!("config.{name}")), "{warnings}");
        }
        assert_eq!(converted("Hi", &json!(["en"])).1, format!("config of prompt/p: {SKIPPED}"));
    }

    #[test]
    fn preserves_chat_placeholders() {
        let text = r#"[{"name": "a", "config": {}, "prompt": [
            {"type": "chatmessage", "role": "system", "content": "Be {{tone}}."},
            {"type": "placeholder", "name": "history"}]}, {"name": "b", "prompt": "x"}]"#;
        let expected = r#"{"prompt/a":{"messages":[{"role":"system","content":"Be {{tone}}."},{"type":"placeholder","name":"history"}],"variables":{"history":"","tone":""}},"prompt/b":{"messages":[{"role":"user","content":"x"}],"variables":{}}}"#;
        assert_eq!(imported(text).unwrap().0, expected);
    }

    fn export(versions: &[(&str, u64, &str, &str)]) -> String {
        let version = |(name, version, labels, prompt): &(&str, u64, &str, &str)| {
            let labels = Vec::from_iter(labels.split_whitespace());
            serde_json::json!({"name": name, "version": version, "labels": labels, "prompt": prompt})
        };
        serde_json::Value::from_iter(versions.iter().map(version)).to_string()
    }

    #[test]
    fn imports_production_versions_with_their_references() {
        let (entries, warnings) = imported(&export(&[
            ("ask", 1, "production", "@@@langfusePrompt:name=safety|label=production@@@ {{q}}"),
            ("ask", 2, "latest", "draft"),
            ("idea", 1, "latest", "draft"),
            ("safety", 1, "", "Be {{tone}}."),
            ("safety", 2, "production latest", "@@@langfusePrompt:name=rules|version=1@@@!"),
            ("rules", 1, "staging", "Be {{tone}}"),
        ]))
        .unwrap();
        assert!(
            entries.contains(r#""Be {{tone}}! {{q}}"}],"variables":{"q":"","tone":""}"#),
            "{entries}"
        );
        assert!(!entries.contains("draft") && entries.contains("prompt/rules"), "{entries}");
        assert!(
            warnings[0].contains("skipped \"idea\"") && warnings[1].contains("\"rules\""),
            "{warnings:?}"
        );
        let (entries, _) = imported(
            r#"{"name": "a", "labels": ["latest"], "prompt": "x", "config": {"store": true}}"#,
        )
        .unwrap();
        assert!(entries.contains(r#""params":{"store":true}"#), "{entries}");
    }

    #[test]
    fn names_every_prompt_that_cannot_be_converted() {
        let error = imported(&export(&[
            ("section", 1, "production", "Hi\n{{#premium}}Refund.{{/premium}}"),
            ("missing", 1, "production", "@@@langfusePrompt:name=newer|label=production@@@"),
            ("cycle", 1, "production", "@@@langfusePrompt:name=cycle|version=1@@@"),
            ("newer", 4, "latest", "draft"),
            ("valid", 1, "production", "Hi"),
        ]));
        let error = error.unwrap_err().to_string();
        let causes = [
            "\"section\": line 2",
            "\"missing\": it references",
            "\"cycle\": its references",
            "\"newer\": the file only",
        ];
        assert!(
            causes.iter().all(|cause| error.contains(cause)) && !error.contains("valid"),
            "{error}"
        );
    }

    #[test]
    fn rejects_invalid_prompts() {
        for (text, cause) in [
            ("{\"data\": [], \"meta\": {}}", "missing prompt name"),
            ("[{\"name\": \"a\", \"versions\": [1]}]", "fetch each prompt by name"),
            ("name: a", "invalid JSON"),
        ] {
            let error = format!("{:#}", imported(text).unwrap_err());
            assert!(error.contains(cause), "{error}");
        }
    }
}
