//! Renders values by type: prompts as conversations, records as tables and booleans as badges.

use std::collections::HashMap;

use llm_config_domain::{Entry, Value};
use llm_config_values::credentials::masked_preview;
use llm_config_values::json::Tree;
pub(crate) use llm_config_values::variables::{messages, placeholder};
use llm_config_values::yaml;
use maud::{Markup, html};

use super::prompt;
use super::widgets::{badge, count, listing, table, text, truncate, visible};

/// Values larger than this are not parsed for list views, which show only their size.
const SUMMARY_BYTES_MAX: usize = 64 << 10;
const SUMMARY_CHARS: usize = 90;
const COLUMNS_MAX: usize = 6;
/// Values with more elements than this are shown as YAML instead of a table.
const ROWS_MAX: usize = 1_000;

/// Returns the entry's JSON text, or `None` for secrets and tombstones.
pub(crate) fn json(entry: &Entry) -> Option<&str> {
    Some(entry.value.as_ref()?.json()?.as_str())
}

pub(crate) fn tree(entry: &Entry) -> Option<Tree> {
    Tree::parse(json(entry)?)
}

/// Returns a string property, or an empty string if it is missing or not a string.
pub(crate) fn member<'t>(value: &'t Tree, name: &str) -> &'t str {
    value.get(name).and_then(Tree::as_str).unwrap_or_default()
}

/// Returns a copy of an object with the specified keys removed.
pub(crate) fn without(value: &Tree, names: &[&str]) -> Tree {
    Tree::Object(
        value
            .members()
            .iter()
            .filter(|(name, _)| !names.contains(&name.as_str()))
            .cloned()
            .collect(),
    )
}

/// LiteLLM guardrails have `litellm_params` too, but they specify a `guardrail` instead of a model.
fn is_deployment(item: &Tree) -> bool {
    item.get("litellm_params").is_some_and(|params| params.get("guardrail").is_none())
}

pub(crate) fn kind(value: &Tree) -> &'static str {
    match value {
        Tree::String(_) => "text",
        Tree::Plain(literal) if literal == "true" || literal == "false" => "boolean",
        Tree::Plain(literal) if literal == "null" => "null",
        Tree::Plain(_) => "number",
        Tree::Array(items) if items.iter().any(is_deployment) => "model",
        Tree::Array(_) => "list",
        Tree::Object(_) if messages(value).is_some() => "prompt",
        Tree::Object(_) => "object",
    }
}

/// Renders a value's type and a short excerpt for list views, with its credentials masked.
pub(crate) fn summary(entry: &Entry) -> Markup {
    match &entry.value {
        Some(_) if entry.is_erased => badge("", "erased"),
        Some(value) => excerpt(entry.address.key.as_str(), value),
        None => badge("bad", "deleted"),
    }
}

pub(crate) fn excerpt(key: &str, value: &Value) -> Markup {
    let value = match value.json() {
        None => return badge("", "secret"),
        Some(_) if value.size() > SUMMARY_BYTES_MAX => {
            return badge("", format!("{} KiB", value.size() >> 10));
        }
        Some(json) => {
            Tree::parse(masked_preview(key, json.as_str()).as_deref().unwrap_or(json.as_str()))
        }
    };
    let Some(value) = value else { return html! {} };
    let model = |item: &'_ Tree| {
        item.get("litellm_params").map(|params| member(params, "model").to_owned())
    };
    let excerpt = match kind(&value) {
        "boolean" => return scalar(&value),
        "prompt" => messages(&value)
            .into_iter()
            .flatten()
            .map(|message| member(message, "content"))
            .collect::<Vec<_>>()
            .join(" "),
        "model" => value.items().iter().filter_map(model).collect::<Vec<_>>().join(", "),
        "text" => value.as_str().unwrap_or_default().to_owned(),
        _ => value.pretty(),
    };
    let line = excerpt.split_whitespace().take(SUMMARY_CHARS).collect::<Vec<_>>().join(" ");
    let line = text(truncate(&line, SUMMARY_CHARS));
    html! {
        @match kind(&value) {
            "text" => (line),
            kind @ ("prompt" | "model") => { (badge("", kind)) " " (line) }
            _ => code { (line) },
        }
    }
}

pub(crate) fn render(value: &Tree) -> Markup {
    let rows: Vec<(String, &Tree)> = match value {
        Tree::String(lines) => return html! { div.card.prose { (visible(lines)) } },
        Tree::Plain(_) => return html! { p.card.figure { (scalar(value)) } },
        Tree::Array(items) => (1..).map(|number: usize| number.to_string()).zip(items).collect(),
        Tree::Object(members) => {
            members.iter().map(|(name, value)| (name.clone(), value)).collect()
        }
    };
    let first = if matches!(value, Tree::Array(_)) { "#" } else { "Name" };
    match messages(value) {
        Some(messages) if messages.len() <= ROWS_MAX => html! {
            (prompt::render(value, true))
            @if let Some(variables) = value.get("variables") { (descriptions(variables)) }
        },
        _ if rows.is_empty() || rows.len() > ROWS_MAX => listing("Value", &yaml::shown(value)),
        _ if rows.iter().all(|(_, row)| !row.members().is_empty()) => {
            let noun = if kind(value) == "model" { "deployment" } else { "row" };
            records(&count(rows.len(), noun), first, &rows)
        }
        _ => table(
            "Value",
            [first, "Value"],
            rows.iter().map(|(name, value)| [text(name), scalar(value)]),
        ),
    }
}

fn descriptions(variables: &Tree) -> Markup {
    let described = variables.members().iter().filter(|(_, text)| text.as_str() != Some(""));
    let rows: Vec<_> =
        described.map(|(name, description)| [text(name), scalar(description)]).collect();
    html! { @if !rows.is_empty() { (table("Variables", ["Name", "Description"], rows)) } }
}

/// Returns an object's properties, flattening nested objects by one level.
pub(super) fn cells(value: &Tree) -> Vec<(String, &Tree)> {
    let mut cells = Vec::new();
    for (name, value) in value.members() {
        let prefix = match name.as_str() {
            "litellm_params" | "params" => String::new(),
            group => truncate(group, SUMMARY_CHARS) + ".",
        };
        match value.members() {
            [] => cells.push((name.clone(), value)),
            inner => {
                cells.extend(inner.iter().map(|(name, value)| (format!("{prefix}{name}"), value)))
            }
        }
    }
    cells
}

/// Renders rows as a table, using the most common properties as columns.
fn records(caption: &str, first: &str, rows: &[(String, &Tree)]) -> Markup {
    let rows: Vec<_> = rows.iter().map(|(name, value)| (name, cells(value))).collect();
    let mut seen: HashMap<&str, (isize, usize)> = HashMap::new();
    for (order, (name, _)) in rows.iter().flat_map(|(_, cells)| cells).enumerate() {
        seen.entry(name).or_insert((0, order)).0 -= 1;
    }
    let mut columns: Vec<&str> = seen.keys().copied().collect();
    columns.sort_by_key(|name| seen.get(name));
    columns.truncate(COLUMNS_MAX);
    let mut has_more = false;
    let mut body = Vec::new();
    for (name, cells) in &rows {
        let (mut row, mut rest) = (vec![text(name)], cells.clone());
        for column in &columns {
            let at = rest.iter().position(|(name, _)| name == column);
            row.push(at.map(|at| scalar(rest.remove(at).1)).unwrap_or_default());
        }
        has_more |= !rest.is_empty();
        row.push(html! {
            @if !rest.is_empty() {
                details { summary { (rest.len()) } @for (name, value) in rest { div { (text(name)) ": " (scalar(value)) } } }
            }
        });
        body.push(row);
    }
    let heads: Vec<_> =
        [first].into_iter().chain(columns).chain(has_more.then_some("More")).collect();
    html! { div.dense { (table(caption, heads, body)) } }
}

/// Renders a value for a table cell. Strings that look like other JSON values are quoted.
pub(super) fn scalar(value: &Tree) -> Markup {
    match value {
        Tree::Plain(literal) if literal == "true" => badge("good", "on (true)"),
        Tree::Plain(literal) if literal == "false" => badge("", "off (false)"),
        Tree::String(lines) if lines.contains('\n') => html! { div.prose { (visible(lines)) } },
        Tree::String(literal) if !literal.is_empty() && Tree::parse(literal).is_none() => {
            text(literal)
        }
        Tree::Plain(_) | Tree::String(_) => html! { code { (text(value.compact())) } },
        _ => html! { code.prose { (visible(yaml::shown(value).trim_end())) } },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guardrails_are_not_models() {
        let kind_of = |json| kind(&Tree::parse(json).unwrap());
        assert_eq!(kind_of(r#"[{"litellm_params": {"model": "openai/gpt-4o"}}]"#), "model");
        assert_eq!(kind_of(r#"[{"litellm_params": {"guardrail": "presidio"}}]"#), "list");
    }
}
