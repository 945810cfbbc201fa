//! Prompt templates: messages with `{{variables}}`, and placeholders for additional messages.
//!
//! Substitution is a single pass, so substituted values are never expanded again. The test cases in
//! `prompts.json` ensure that all SDKs render the same requests.

mod parts;
mod required;
mod syntax;
mod text;
mod unfilled;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use serde::Deserialize;
use serde_json::{Map, Value};

pub use self::parts::Parts;
pub use self::required::{Required, required_by_text};
pub use self::syntax::Syntax;
pub use self::text::{has_front_matter, render_text, text_problem};
use crate::json::{Any, Object};

/// An error in a prompt or in the values used to render it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The location in the prompt, as a JSON Pointer (RFC 6901).
    pub path: String,
    /// A description of the problem.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.path.is_empty() { "" } else { ": " };
        write!(f, "{}{separator}{}", self.path, self.message)
    }
}

impl std::error::Error for Problem {}

/// A prompt template. See `prompt.json` for field descriptions.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(from = "Stored")]
pub struct Prompt {
    /// The message templates and placeholders, in order.
    pub messages: Vec<Value>,
    /// The model to use, if the prompt specifies one.
    pub model: Option<String>,
    /// Additional request parameters.
    pub params: Map<String, Value>,
}

#[derive(Deserialize)]
struct Stored {
    messages: Vec<Any>,
    #[serde(default)]
    variables: Any,
    model: Option<String>,
    params: Option<Object>,
}

impl From<Stored> for Prompt {
    /// Rewrites `\{{name}}` to the unambiguous `\{{name\}}` if `name` is not a declared variable,
    /// because the declarations aren't available at render time.
    fn from(stored: Stored) -> Self {
        let Stored { messages, variables: Any(variables), model, params } = stored;
        let mut messages = Vec::from_iter(messages.into_iter().map(|Any(message)| message));
        if let Value::Object(variables) = variables {
            let mut escape = |source: &str, braces: Braces<'_>| match braces {
                Braces::Name { inner, has_backslash: true }
                    if !variables.contains_key(inner.trim()) =>
                {
                    Ok(format!(r"\{{{{{inner}\}}}}"))
                }
                _ => Ok(source.to_owned()),
            };
            for content in messages.iter_mut().filter_map(|message| message.get_mut("content")) {
                // Leave an invalid template unchanged. The error is reported when it is rendered.
                fill(content, &mut escape).ok();
            }
        }
        Self { messages, model, params: params.unwrap_or_default().0 }
    }
}

impl Prompt {
    /// Renders the prompt as a chat completion request body. Each `{{name}}` is replaced with a
    /// string, number or boolean, and each placeholder with a list of messages. Unused values are
    /// ignored.
    ///
    /// # Errors
    /// Returns an error if a value is missing or has the wrong type, or if the template is invalid.
    pub fn request<N: Into<String>>(
        &self,
        values: impl IntoIterator<Item = (N, Value)>,
    ) -> Result<Value, Problem> {
        self.request_with(&values.into_iter().map(|(name, value)| (name.into(), value)).collect())
    }

    /// Like [`Prompt::request`], but borrows the values.
    #[doc(hidden)] // for the SDK, which may have to render a second prompt
    pub fn request_with(&self, values: &BTreeMap<String, Value>) -> Result<Value, Problem> {
        let mut request = self.params_and_model();
        request.insert("messages".into(), self.messages_with(values)?.into());
        Ok(request.into())
    }

    fn params_and_model(&self) -> Map<String, Value> {
        let model = self.model.clone().map(|model| ("model".into(), model.into()));
        self.params.clone().into_iter().chain(model).collect()
    }

    fn messages_with(&self, values: &BTreeMap<String, Value>) -> Result<Vec<Value>, Problem> {
        let value = |name: &str| values.get(name).ok_or_else(|| missing(name));
        let mut messages = Vec::new();
        for (index, message) in self.messages.iter().enumerate() {
            let to_problem = |message| Problem { path: format!("/messages/{index}"), message };
            if let Some(name) = placeholder(message) {
                let list = value(name).and_then(|value| list(name, value));
                messages.extend_from_slice(list.map_err(to_problem)?);
                continue;
            }
            let mut message = message.clone();
            if let Some(content) = message.get_mut("content") {
                let mut replacer = |_: &str, braces: Braces<'_>| {
                    let is_variable = |name: &str| values.contains_key(name);
                    braces.render(is_variable, |name| text(name, value(name)?))
                };
                fill(content, &mut replacer).map_err(to_problem)?;
            }
            messages.push(message);
        }
        Ok(messages)
    }
}

/// The checks that a schema selects with `x-prompt-version`. Stored schemas must keep their behavior,
/// so a new check needs a new version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Checks {
    /// Every variable must be declared.
    V1,
    /// `variables` is optional, and template syntax must not reach the model.
    V2,
    /// A string is checked as a text prompt.
    V3,
}

/// Checks a prompt for invalid template syntax and for undeclared or unused variables.
#[must_use]
pub fn problems(prompt: &Value, checks: Checks) -> Vec<Problem> {
    if let Some(text) = prompt.as_str().filter(|_| checks >= Checks::V3) {
        return Vec::from_iter(text_problem(text));
    }
    let variables = prompt.get("variables").and_then(Value::as_object);
    let is_inferred = checks >= Checks::V2 && variables.is_none();
    let variables: BTreeSet<&str> =
        variables.into_iter().flatten().map(|(name, _)| name.as_str()).collect();
    let mut report = if checks >= Checks::V2 { unfilled::find(prompt) } else { Vec::new() };
    let mut used = BTreeSet::new();
    let messages = prompt.get("messages").and_then(Value::as_array);
    for (index, message) in messages.into_iter().flatten().enumerate() {
        let mut names = BTreeSet::new();
        let (field, malformed) = if let Some(name) = placeholder(message) {
            names.insert(name.to_owned());
            ("name", None)
        } else {
            let mut content = message.get("content").cloned().unwrap_or_default();
            let result = fill(&mut content, &mut |_, braces| {
                let is_variable = |name: &str| variables.contains(name);
                braces.render(is_variable, |name| {
                    names.insert(name.to_owned());
                    Ok(String::new())
                })
            });
            ("content", result.err())
        };
        let unknown =
            names.iter().filter(|name| !is_inferred && !variables.contains(name.as_str()));
        let unknown = unknown.map(|name| format!("{name} is not declared in variables"));
        let path = format!("/messages/{index}/{field}");
        report.extend(
            unknown.chain(malformed).map(|message| Problem { path: path.clone(), message }),
        );
        used.extend(names);
    }
    let unused_variables =
        variables.into_iter().filter(|name| !used.contains(*name)).map(|name| Problem {
            path: format!("/variables/{}", name.replace('~', "~0").replace('/', "~1")),
            message: "declared but not used".into(),
        });
    report.extend(unused_variables);
    report
}

/// Returns each `{{name}}` in `text` with its byte range, stopping at the first invalid
/// placeholder. A name after a backslash is only included if it is a declared variable.
pub fn names(text: &str, is_variable: impl Fn(&str) -> bool) -> Vec<(Range<usize>, String)> {
    let mut names = Vec::new();
    let mut record = |source: &str, braces: Braces<'_>| {
        let start = source.as_ptr().addr() - text.as_ptr().addr();
        braces.render(&is_variable, |name| {
            names.push((start..start + source.len(), name.to_owned()));
            Ok(String::new())
        })
    };
    substitute(text, &mut record).ok();
    names
}

/// Returns the placeholder's name, or `None` if this is a regular message.
#[must_use]
pub fn placeholder(message: &Value) -> Option<&str> {
    (message.get("type")? == "placeholder").then(|| message.get("name")?.as_str()).flatten()
}

fn missing(name: &str) -> String {
    format!("missing value for variable {name}")
}

fn list<'v>(name: &str, value: &'v Value) -> Result<&'v [Value], String> {
    let messages = value.as_array().filter(|items| items.iter().all(Value::is_object));
    messages.map(Vec::as_slice).ok_or_else(|| format!("{name} must be a list of messages"))
}

fn text(name: &str, value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err(format!("{name} must be a string, number or boolean")),
    }
}

/// A template token that starts with `{{`.
enum Braces<'t> {
    /// A `{{ name }}` reference. `inner` is everything between the braces.
    Name { inner: &'t str, has_backslash: bool },
    /// Escaped braces, as the literal text to send to the model.
    Text(String),
}

impl Braces<'_> {
    /// Returns the replacement text. A backslash before a variable is literal, as in `C:\{{dir}}`.
    fn render(
        self,
        is_variable: impl FnOnce(&str) -> bool,
        value: impl FnOnce(&str) -> Result<String, String>,
    ) -> Result<String, String> {
        Ok(match self {
            Braces::Name { inner, has_backslash: false } => value(inner.trim())?,
            Braces::Name { inner, .. } if is_variable(inner.trim()) => {
                format!("\\{}", value(inner.trim())?)
            }
            Braces::Name { inner, .. } => format!("{{{{{inner}}}}}"),
            Braces::Text(text) => text,
        })
    }
}

/// A callback that returns the replacement for a token, given its source text.
type Replacer<'p, E = String> = dyn FnMut(&str, Braces<'_>) -> Result<String, E> + 'p;

/// Replaces the tokens in every string of a message's content.
fn fill(content: &mut Value, replacer: &mut Replacer<'_>) -> Result<(), String> {
    match content {
        Value::String(text) => *text = substitute(text, replacer)?,
        Value::Array(parts) => parts.iter_mut().try_for_each(|part| fill(part, replacer))?,
        Value::Object(part) => part.values_mut().try_for_each(|part| fill(part, replacer))?,
        _ => {}
    }
    Ok(())
}

fn substitute(text: &str, replacer: &mut Replacer<'_>) -> Result<String, String> {
    substitute_with(text, replacer, |at| placeholder_error(text, at))
}

/// `invalid` builds the error for an invalid token at a byte offset.
fn substitute_with<E>(
    text: &str,
    replacer: &mut Replacer<'_, E>,
    invalid: impl Fn(usize) -> E,
) -> Result<String, E> {
    let (mut result, mut rest) = (String::new(), text);
    while let Some(at) = rest.find("{{") {
        // In a run of opening braces, only the last two start the token.
        let inside = rest[at..].trim_start_matches('{');
        let (before, opened) = rest.split_at(rest.len() - inside.len() - 2);
        let unescaped = before.strip_suffix('\\');
        let (inner, end) = inside.split_at(inside.find(['{', '}']).unwrap_or(inside.len()));
        let (braces, after) = match (end.strip_prefix("}}"), inner.strip_suffix('\\')) {
            (Some(after), _) if is_name(inner.trim()) => {
                (Braces::Name { inner, has_backslash: unescaped.is_some() }, after)
            }
            (Some(after), Some(inner)) if unescaped.is_some() && is_name(inner.trim()) => {
                (Braces::Text(format!("{{{{{inner}}}}}")), after)
            }
            _ if unescaped.is_some() => (Braces::Text("{{".to_owned()), inside),
            _ => return Err(invalid(text.len() - opened.len())),
        };
        let (before, source) = rest.split_at(unescaped.unwrap_or(before).len());
        result.push_str(before);
        result.push_str(&replacer(&source[..source.len() - after.len()], braces)?);
        rest = after;
    }
    Ok(result + rest)
}

/// Returns the line number of a byte offset, and an excerpt that starts there.
fn locate(text: &str, at: usize) -> (usize, String) {
    let (before, rest) = text.split_at(at);
    let excerpt = rest.chars().take_while(|c| !c.is_control()).take(24).collect();
    (before.matches('\n').count() + 1, excerpt)
}

fn placeholder_error(text: &str, at: usize) -> String {
    let (line, excerpt) = locate(text, at);
    if is_block_tag(&excerpt) {
        format!(
            "line {line}: unsupported tag \"{excerpt}\"; conditionals and loops are not supported"
        )
    } else {
        format!(
            "line {line}: invalid placeholder \"{excerpt}\"; use {{{{name}}}} for a variable, or \
             \\{{{{ for literal braces"
        )
    }
}

/// Returns true if `excerpt` starts with a Handlebars, Mustache or Go template block tag.
fn is_block_tag(excerpt: &str) -> bool {
    let tag = excerpt.trim_start_matches('{').trim_start_matches([' ', '~', '-']);
    ["#", "/", "^", "if ", "else ", "range "].iter().any(|prefix| tag.starts_with(prefix))
}

/// Returns true if `text` is a valid variable name. All non-ASCII characters other than whitespace
/// and control characters count as letters, so the result doesn't depend on an SDK's Unicode
/// version.
#[must_use]
pub fn is_name(text: &str) -> bool {
    let letter =
        |c: char| c.is_ascii_alphabetic() || c == '_' || (c > '\u{9f}' && !c.is_whitespace());
    text.starts_with(letter)
        && text.chars().all(|c| letter(c) || c.is_ascii_digit() || matches!(c, '.' | '-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_shared_test_cases() {
        let cases: Vec<Value> = serde_json::from_str(include_str!("prompts.json")).unwrap();
        for case in cases {
            let prompt: Prompt = serde_json::from_value(case["prompt"].clone()).unwrap();
            let values = case["values"].as_object().unwrap().clone();
            match prompt.request(values) {
                Ok(request) => assert_eq!(request, case["request"], "{case}"),
                Err(problem) => assert_eq!(problem.to_string(), case["error"], "{case}"),
            }
        }
    }

    #[test]
    fn requests_are_byte_identical_in_all_sdks() {
        let cases = include_str!("../../tests/sdk-cases/prompt-requests.json");
        for case in serde_json::from_str::<Vec<BTreeMap<String, String>>>(cases).unwrap() {
            let prompt: Prompt = serde_json::from_str(&case["prompt"]).unwrap();
            let variables: Map<String, Value> = serde_json::from_str(&case["variables"]).unwrap();
            let request = prompt.request(variables).unwrap();
            assert_eq!(request.to_string(), case["request"], "{}", case["name"]);
        }
    }

    #[test]
    fn validation_parses_braces_like_rendering() {
        let report = |content: &str| {
            let message = serde_json::json!({"role": "user", "content": content});
            let prompt = serde_json::json!({"messages": [message], "variables": {"dir": ""}});
            problems(&prompt, Checks::V2).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(report(r"C:\{{dir}} \{{ name }} \{{ name \}}"), [""; 0]);
        assert_eq!(report(r"\{{dir\}}"), ["/variables/dir: declared but not used"]);
        let path = "/messages/0/content: line 2: unsupported tag \"{{#if}}\"";
        assert!(
            report("{{dir}}\n{{#if}}")[0].starts_with(path),
            "{:?}",
            report("{{dir}}\n{{#if}}")
        );
    }

    #[test]
    fn distinguishes_block_tags_from_invalid_placeholders() {
        let error = |text: &str| substitute(text, &mut |_, _| Ok(String::new())).unwrap_err();
        for text in ["{{#if x}}", "{{~#each x}}", "{{/if}}", "{{^x}}", "{{- range .x }}"] {
            assert!(error(text).ends_with("conditionals and loops are not supported"), "{text}");
        }
        for text in ["{{2}}", "{{x", "{{iffy x}}", "{{x | upper}}"] {
            let error = error(text);
            assert!(error.contains("invalid placeholder") && error.contains(r"\{{"), "{error}");
        }
    }
}
