//! Tells whether a stored prompt can be rendered at all, whichever variables a request supplies.

use serde_json::Value;

use super::text::{find_tag, has_front_matter};
use super::{is_block_tag, locate, placeholder, substitute_with};
use crate::variables::{PREFIX, may_be_prompt};

/// The number of characters of a tag that an error quotes.
const QUOTED_CHARACTERS: usize = 40;

/// The result of parsing a prompt's templates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Syntax {
    /// Describes and quotes the first text that the SDKs can't parse. Never show it for a secret.
    pub error: Option<String>,
    /// Whether the prompt has tags of a language such as Jinja, which an application can render itself.
    pub is_other_language: bool,
}

impl Syntax {
    /// Parses the JSON value of the entry `key`. Returns `None` if it isn't a prompt.
    #[must_use]
    pub fn of(key: &str, json: &str) -> Option<Self> {
        if !may_be_prompt(key, json) {
            return None;
        }
        let value = crate::json::parse(json.as_bytes()).ok()?;
        if let Some(text) = value.as_str().filter(|_| key.starts_with(PREFIX)) {
            let mut syntax = Self::default();
            syntax.add_text_prompt(text);
            return Some(syntax);
        }
        Self::of_chat(&value)
    }

    /// Returns `None` if the value isn't a chat prompt.
    #[must_use]
    pub fn of_chat(value: &Value) -> Option<Self> {
        let mut syntax = Self::default();
        for (index, message) in value.get("messages")?.as_array()?.iter().enumerate() {
            if placeholder(message).is_none()
                && let Some(content) = message.get("content")
            {
                syntax.add_content(&format!("message {}, ", index + 1), content);
            }
        }
        Some(syntax)
    }

    /// Returns whether the prompt is written for the SDKs, and they can render it.
    #[must_use]
    pub fn renders(&self) -> bool {
        self.error.is_none() && !self.is_other_language
    }

    /// Returns the message for a prompt that can't be rendered. It follows the prompt's key.
    #[must_use]
    pub fn outage(&self) -> Option<String> {
        let error = self.error.as_ref()?;
        Some(format!("is not a valid prompt, so every request will fail: {error}"))
    }

    /// Unlike a chat prompt, a text prompt also fails because of front matter or a statement.
    fn add_text_prompt(&mut self, text: &str) {
        if has_front_matter(text) {
            self.is_other_language = true;
            self.error = Some("line 1: remove the front matter".to_owned());
        }
        self.add_template("", text);
        if let Some(at) = first_statement(text) {
            self.error.get_or_insert_with(|| describe(text, at));
        }
    }

    fn add_content(&mut self, location: &str, content: &Value) {
        match content {
            Value::String(text) => self.add_template(location, text),
            Value::Array(parts) => parts.iter().for_each(|part| self.add_content(location, part)),
            Value::Object(part) => part.values().for_each(|part| self.add_content(location, part)),
            _ => {}
        }
    }

    fn add_template(&mut self, location: &str, text: &str) {
        self.is_other_language |= first_statement(text).is_some();
        if let Err(at) = substitute_with(text, &mut |_, _| Ok(String::new()), |at| at) {
            let tag = tag_at(text, at);
            self.is_other_language |= is_block_tag(&tag) || tag.contains(['|', '(', '[']);
            self.error.get_or_insert_with(|| format!("{location}{}", describe(text, at)));
        }
    }
}

/// Returns the offset of the first Jinja statement or comment.
fn first_statement(text: &str) -> Option<usize> {
    let found = [("{%", "%}"), ("{#", "#}")].map(|(open, close)| find_tag(text, open, close));
    found.into_iter().flatten().min()
}

/// Returns the text from `at` to the end of the next closing braces, within one line.
fn tag_at(text: &str, at: usize) -> String {
    let line = text[at..].chars().take_while(|character| !character.is_control());
    let mut tag: String = line.take(QUOTED_CHARACTERS).collect();
    if let Some(close) = tag.find('}') {
        let rest = tag[close..].trim_start_matches('}');
        tag.truncate(tag.len() - rest.len());
    }
    tag
}

fn describe(text: &str, at: usize) -> String {
    let (line, _) = locate(text, at);
    let tag = tag_at(text, at);
    let inner = tag.trim_matches(['{', '}']).trim();
    let problem = if !tag.starts_with("{{") || is_block_tag(&tag) {
        "is not supported; prompts have no conditionals, loops or comments"
    } else if !tag.ends_with("}}") {
        r"is not closed with }}; for literal braces, write \{{"
    } else if inner.split_whitespace().count() > 1 && inner.split_whitespace().all(super::is_name) {
        "has a space in the variable's name; use an underscore instead"
    } else {
        r"is not a variable name; for literal braces, write \{{"
    };
    format!("line {line}: \"{tag}\" {problem}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::template::{Prompt, text_problem};

    fn of_text(text: &str) -> Syntax {
        Syntax::of("prompt/a", &json!(text).to_string()).unwrap()
    }

    #[test]
    fn error_quotes_the_tag_and_names_the_mistake() {
        for (text, expected) in [
            ("Hi\n{{agent name}} here", "line 2: \"{{agent name}}\" has a space in the"),
            ("{{name} and {{other}}", "line 1: \"{{name}\" is not closed"),
            ("{{name\nnext", "line 1: \"{{name\" is not closed"),
            ("{{}}", "line 1: \"{{}}\" is not a variable name"),
            ("{{#if vip}}a{{/if}}", "line 1: \"{{#if vip}}\" is not supported"),
            ("a {% if vip %}b{% endif %}", "line 1: \"{% if vip %}\" is not supported"),
        ] {
            let error = of_text(text).error.unwrap();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn finds_an_error_exactly_if_rendering_does() {
        let texts = [
            "{{a}}",
            r"\{{a b}}",
            "{{a b}}",
            "{{a",
            "{% if a %}{{a}}{% endif %}",
            "{%s}",
            "{# note #}",
            "---\na: 1\n---\nHi",
            "{{a | upper}}",
        ];
        for text in texts {
            assert_eq!(of_text(text).error.is_some(), text_problem(text).is_some(), "{text}");
            let chat = json!({"messages": [{"role": "user", "content": [{"text": text}]}]});
            let prompt: Prompt = serde_json::from_value(chat.clone()).unwrap();
            let syntax = Syntax::of("any", &chat.to_string()).unwrap();
            assert_eq!(
                syntax.error.is_some(),
                prompt.request([("a", json!(1))]).is_err(),
                "{text}"
            );
        }
    }

    #[test]
    fn tells_other_languages_from_typos() {
        for text in ["{% for a in b %}{% endfor %}", "{{ a | upper }}", "{{#each a}}", "{{ a[0] }}"]
        {
            assert!(of_text(text).is_other_language, "{text}");
        }
        for text in ["{{a}}", "{{agent name}}", "{{a}"] {
            assert!(!of_text(text).is_other_language, "{text}");
        }
        assert_eq!(Syntax::of("notes", "\"{{a b}}\""), None);
    }
}
