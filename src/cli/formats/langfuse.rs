//! Converts prompts exported from the Langfuse API to `prompt/` entries.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use llm_config_values::json::Tree;
use llm_config_values::template;

use crate::formats::input;
use crate::formats::size::{self, Layout};
use crate::formats::warnings::Warnings;

pub(crate) const KEY: &str = "prompt/";

/// The known chat completion parameters. Other `config` fields are application-specific, and
/// providers may reject them.
const PARAMETERS: [&str; 22] = [
    "frequency_penalty",
    "logit_bias",
    "logprobs",
    "max_completion_tokens",
    "max_tokens",
    "metadata",
    "modalities",
    "n",
    "parallel_tool_calls",
    "presence_penalty",
    "reasoning_effort",
    "response_format",
    "seed",
    "service_tier",
    "stop",
    "stream",
    "temperature",
    "tool_choice",
    "tools",
    "top_logprobs",
    "top_p",
    "verbosity",
];

const SKIPPED: &str = "skipped because it is not a request parameter; store it in a separate entry";

/// Converts a single prompt or a list of prompts.
pub(crate) fn read(text: &str, warnings: &mut Warnings) -> anyhow::Result<Tree> {
    let json = input::json(text)?;
    let is_list = json.get().starts_with('[');
    size::check_json(text, if is_list { Layout::Entries } else { Layout::Value })?;
    let file = Tree::of(json).context("JSON is nested too deeply")?;
    let entries: anyhow::Result<_> = match file {
        Tree::Array(prompts) => {
            let convert = |(index, prompt)| {
                entry(prompt, warnings).with_context(|| format!("prompt [{index}]"))
            };
            prompts.into_iter().enumerate().map(convert).collect()
        }
        prompt => entry(prompt, warnings).map(|entry| vec![entry]),
    };
    entries.map(Tree::Object)
}

fn entry(response: Tree, warnings: &mut Warnings) -> anyhow::Result<(String, Tree)> {
    let Some(Tree::String(name)) = response.get("name") else {
        bail!("missing prompt name; expected a response from /api/public/v2/prompts/NAME");
    };
    let key = format!("{KEY}{name}");
    let mut variables = BTreeSet::new();
    let text = |text: &str| Tree::String(text.to_owned());
    let messages = match response.get("prompt") {
        Some(Tree::String(prompt)) => {
            let content = ("content".to_owned(), escape(prompt, &mut variables));
            vec![Tree::Object(vec![("role".to_owned(), text("user")), content])]
        }
        Some(Tree::Array(messages)) => {
            messages.iter().map(|message| self::message(message, &mut variables)).collect()
        }
        _ => bail!("prompt {name:?} has no content; fetch each prompt by name"),
    };
    let variables = variables.into_iter().map(|name| (name, text(""))).collect();
    let mut prompt = vec![
        ("messages".to_owned(), Tree::Array(messages)),
        ("variables".to_owned(), Tree::Object(variables)),
    ];
    let mut params = Vec::new();
    if let Some(Tree::Object(config)) = response.get("config") {
        for (name, value) in config {
            let field = (name.clone(), value.clone());
            match value {
                Tree::String(_) if name == "model" => prompt.push(field),
                _ if PARAMETERS.contains(&name.as_str()) => params.push(field),
                _ => warnings.add_at(format!("config.{name} of {key}"), SKIPPED),
            }
        }
    }
    if !params.is_empty() {
        prompt.push(("params".to_owned(), Tree::Object(params)));
    }
    Ok((key, Tree::Object(prompt)))
}

/// Converts a message or placeholder. A message's `type` field is dropped because it isn't valid in
/// a request.
fn message(message: &Tree, variables: &mut BTreeSet<String>) -> Tree {
    let Tree::Object(fields) = message else { return message.clone() };
    let placeholder = Tree::String("placeholder".to_owned());
    if message.get("type") == Some(&placeholder) {
        if let Some(Tree::String(name)) = message.get("name") {
            variables.insert(name.clone());
        }
        return message.clone();
    }
    let fields = fields.iter().filter(|(name, _)| name != "type");
    let field = |(name, value): &(String, Tree)| {
        let value = match value {
            Tree::String(text) if name == "content" => escape(text, variables),
            value => value.clone(),
        };
        (name.clone(), value)
    };
    Tree::Object(fields.map(field).collect())
}

/// Escapes the braces that Langfuse treats as literal text, and collects variable names.
fn escape(text: &str, variables: &mut BTreeSet<String>) -> Tree {
    let (mut result, mut rest) = (String::new(), text);
    while let Some(at) = rest.find("{{") {
        let (before, opened) = rest.split_at(at);
        let inside = opened.trim_start_matches('{');
        let (braces, _) = opened.split_at(opened.len() - inside.len());
        let name = inside.split_once("}}").map(|(name, _)| name.trim());
        result.push_str(before);
        match name.filter(|name| braces.len() == 2 && template::is_name(name)) {
            Some(name) => {
                variables.insert(name.to_owned());
                result.push_str(braces);
            }
            // In a run of opening braces, only the last two need escaping.
            None => result.push_str(&format!("{}\\{{{{", &braces[2..])),
        }
        rest = inside;
    }
    Tree::String(result + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn imported(text: &str) -> anyhow::Result<(String, Vec<String>)> {
        let mut warnings = Warnings::default();
        let tree = read(text, &mut warnings)?;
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
        assert_eq!(warnings, [format!("config.languages of prompt/shop/greet: {SKIPPED}")]);
    }

    #[test]
    fn preserves_chat_placeholders() {
        let text = r#"[{"name": "a", "config": {}, "prompt": [
            {"type": "chatmessage", "role": "system", "content": "Be {{tone}}."},
            {"type": "placeholder", "name": "history"}]}, {"name": "b", "prompt": "x"}]"#;
        let expected = r#"{"prompt/a":{"messages":[{"role":"system","content":"Be {{tone}}."},{"type":"placeholder","name":"history"}],"variables":{"history":"","tone":""}},"prompt/b":{"messages":[{"role":"user","content":"x"}],"variables":{}}}"#;
        assert_eq!(imported(text).unwrap().0, expected);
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
