//! Renders prompts and finds their variables.

use std::collections::HashSet;

use llm_config_values::json::Tree;
use llm_config_values::variables::{Declared, is_prompt, occurrences};
use llm_config_values::{template, yaml};
use maud::{Markup, html};

use super::value::{cells, member, messages, placeholder, scalar, without};
use super::widgets::{listing, text, visible};

/// Maximum number of variables that a page lists.
const VARIABLES_MAX: usize = 100;

/// Renders a prompt template, or a request that was rendered from one.
pub(crate) fn render(prompt: &Tree, is_template: bool) -> Markup {
    let rest = without(prompt, &["messages", "variables"]);
    // A request has its parameters at the top level.
    let settings = match is_template {
        true => cells(&rest),
        false => rest.members().iter().map(|(name, value)| (name.clone(), value)).collect(),
    };
    let (simple, nested): (Vec<_>, Vec<_>) =
        settings.iter().partition(|(_, value)| matches!(value, Tree::Plain(_) | Tree::String(_)));
    html! {
        @if !simple.is_empty() { dl.chips { @for (name, value) in simple { div { dt { (text(name)) } dd { (scalar(value)) } } } } }
        (conversation(messages(prompt).unwrap_or_default(), is_template.then_some(prompt)))
        @for (name, value) in nested {
            @if name == "tools" && !value.items().is_empty() {
                @for tool in value.items() {
                    @let function = tool.get("function").unwrap_or(tool);
                    details.card {
                        summary { "Tool " code { (text(member(function, "name"))) } " " span.hint { (text(member(function, "description"))) } }
                        (listing("Tool definition", &tool.pretty()))
                    }
                }
            } @else {
                details.card { summary { code { (text(name)) } } (listing(name, &value.pretty())) }
            }
        }
    }
}

/// Renders messages as a conversation. If `prompt` is provided, its variables are highlighted.
fn conversation(messages: &[Tree], prompt: Option<&Tree>) -> Markup {
    let declared = prompt.map(Declared::of);
    let content = |part: &Tree| {
        let is_text = member(part, "type") == "text" && part.members().len() == 2;
        match part.as_str().or_else(|| part.get("text")?.as_str().filter(|_| is_text)) {
            Some(lines) => html! { div.prose { (highlight_variables(lines, declared.as_ref())) } },
            None => listing("Message part", &yaml::shown(part)),
        }
    };
    html! {
        @for message in messages {
            div.card.message data-role=(member(message, "role")) {
                @if let Some(name) = placeholder(message) {
                    p.role { "placeholder" }
                    "Messages from " var { (text(name)) }
                } @else if message.get("tool_calls").is_some() && matches!(message.get("content"), None | Some(Tree::Plain(_))) {
                    p.role { (text(member(message, "role"))) }
                    (content(&without(message, &["role", "content"])))
                } @else if let Some(body) = message.get("content") {
                    p.role { (text(member(message, "role"))) }
                    @if body.items().is_empty() { (content(body)) }
                    @for part in body.items() { (content(part)) }
                    @if message.members().len() > 2 { (content(&without(message, &["role", "content"]))) }
                } @else {
                    (content(message))
                }
            }
        }
    }
}

/// Renders text, and marks its variables if it is a part of a prompt.
pub(crate) fn highlight_variables(lines: &str, declared: Option<&Declared<'_>>) -> Markup {
    let mut end = 0;
    html! {
        @for (at, _) in declared.map(|declared| declared.names(lines)).unwrap_or_default() {
            (visible(&lines[std::mem::replace(&mut end, at.end)..at.start])) var { (visible(&lines[at])) }
        }
        (visible(&lines[end..]))
    }
}

/// Returns the distinct variables in a prompt, in order of first use.
pub(crate) fn variables(prompt: &Tree) -> Vec<(String, bool)> {
    let mut seen = HashSet::new();
    occurrences(prompt)
        .into_iter()
        .filter(|(name, _)| seen.insert(name.clone()))
        .take(VARIABLES_MAX)
        .collect()
}

/// Returns the names of all variables and placeholders that a prompt uses.
pub(crate) fn used_names(prompt: &Tree) -> HashSet<String> {
    occurrences(prompt).into_iter().map(|(name, _)| name).collect()
}

/// Renders warnings about parts of a prompt that are valid, but probably not what the author meant.
pub(crate) fn likely_mistakes(key: &str, prompt: &Tree) -> Markup {
    if !is_prompt(key, prompt) {
        return html! {};
    }
    let messages = messages(prompt).unwrap_or_default();
    let contents = || messages.iter().filter_map(|message| message.get("content")?.as_str());
    let texts = || contents().chain(prompt.as_str());
    let single_braces = texts().flat_map(|text| text.split('{').skip(1)).find_map(|rest| {
        rest.split_once('}')
            .filter(|(name, after)| template::is_name(name) && !after.starts_with('}'))
    });
    let schema = ["params", "response_format", "json_schema", "schema", "schema"];
    let warnings = [
        contents().any(|text| text.trim().is_empty()).then(|| "A message is empty.".to_owned()),
        single_braces.map(|(name, _)| format!("{{{name}}} is plain text. For a variable, write {{{{{name}}}}}.")),
        texts().any(|text| text.contains("@@@langfusePrompt:")).then(|| "References to other prompts aren't supported, and would reach the model as text.".to_owned()),
        schema.into_iter().try_fold(prompt, Tree::get).map(|_| "The response schema contains another “schema” field. Enter only the value of that field.".to_owned()),
    ];
    html! { @for warning in warnings.into_iter().flatten() { p.notice.warn { (text(warning)) } } }
}
