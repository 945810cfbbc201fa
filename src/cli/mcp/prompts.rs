//! Exposes `prompt/NAME` entries as MCP prompts, rendered with the SDK's `Prompt`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use llm_config_client::{Prompt, v1};
use llm_config_values::json::{MASK, parse};
use llm_config_values::template;
use llm_config_values::variables::PREFIX;
use serde_json::{Map, Value, json};

use super::scope::Scope;
use crate::session::pagination::{self, PAGE_LIMIT};

/// Pages are large because the list goes to the host rather than the model, and some hosts only
/// fetch the first page.
const PAGE_BYTES_MAX: usize = 256 << 10;
/// The maximum total size of substituted values, counting each use separately.
const SUBSTITUTED_BYTES_MAX: usize = 8 << 20;

/// Lists a page of prompts after the key in `cursor`, skipping entries that aren't valid prompts.
pub(super) async fn list(scope: &Scope<'_>, cursor: Option<String>) -> anyhow::Result<Value> {
    let mut entries = scope.resolve(PREFIX, None).await?;
    entries.retain(|entry| cursor.as_ref().is_none_or(|after| entry.key > *after));
    let descriptions = descriptions(scope, &entries).await?;
    let (mut prompts, mut bytes, mut next) = (Vec::new(), 0, None);
    for (index, entry) in entries.iter().enumerate() {
        let Ok((prompt, variables)) = read(&entry.key, &entry.value) else { continue };
        let name = entry.key.strip_prefix(PREFIX);
        let mut item = json!({"name": name, "arguments": arguments(&prompt, &variables)});
        describe(&mut item, descriptions.get(&entry.key).map_or("", String::as_str));
        bytes += item.to_string().len();
        prompts.push(item);
        if bytes >= PAGE_BYTES_MAX && index + 1 < entries.len() {
            next = Some(entry.key.as_str());
            break;
        }
    }
    let mut page = json!({"prompts": prompts});
    if let Some(next) = next {
        page["nextCursor"] = next.into();
    }
    Ok(page)
}

/// Fetches entry descriptions by key. Resolved values don't include them, so this lists each source
/// namespace and environment.
async fn descriptions(
    scope: &Scope<'_>,
    entries: &[v1::ResolvedValue],
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut keys_by_source: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for entry in entries {
        let layer = if entry.namespace.is_empty() { &scope.namespace } else { &entry.namespace };
        keys_by_source.entry((layer, &entry.source)).or_default().insert(&entry.key);
    }
    let mut descriptions = BTreeMap::new();
    for ((namespace, environment), keys) in keys_by_source {
        let listed = pagination::all(async |cursor| {
            let request = v1::ListRequest {
                namespace: namespace.clone(),
                environment: environment.clone(),
                prefix: PREFIX.to_owned(),
                limit: PAGE_LIMIT,
                cursor,
                read: None,
            };
            let page = scope.client.list(request).await?;
            let items = page.items.into_iter().filter(|entry| keys.contains(&entry.key));
            Ok((items.map(|entry| (entry.key, entry.description)).collect(), page.next_cursor))
        });
        descriptions.extend(listed.await?);
    }
    Ok(descriptions)
}

pub(super) async fn get(
    scope: &Scope<'_>,
    name: &str,
    values: Map<String, Value>,
) -> anyhow::Result<Value> {
    let entry = scope.get(&format!("{PREFIX}{name}"), None).await?;
    let request = request(&entry.key, &entry.value, values)?;
    let all = request["messages"].as_array().into_iter().flatten();
    let mut result = json!({"messages": all.flat_map(messages).collect::<Vec<_>>()});
    describe(&mut result, &entry.description);
    Ok(result)
}

/// Renders a text prompt as `{"text": ...}`, or a chat prompt as a chat completion request.
pub(super) fn render(key: &str, json: &[u8], values: Map<String, Value>) -> anyhow::Result<Value> {
    ensure!(json != MASK.as_bytes(), "{key} is a secret, so it can't be rendered");
    let text = match serde_json::from_slice::<String>(json) {
        Ok(text) if key.starts_with(PREFIX) => text,
        _ => return request(key, json, values),
    };
    let names = template::names(&text, |name| values.contains_key(name));
    check_size(key, names.iter().filter_map(|(_, name)| values.get(name)))?;
    let rendered = template::render_text(&text, &values.into_iter().collect());
    let rendered = rendered.with_context(|| key.to_owned())?;
    Ok(json!({"text": rendered}))
}

/// Renders a chat prompt as a chat completion request.
fn request(key: &str, json: &[u8], mut values: Map<String, Value>) -> anyhow::Result<Value> {
    let (prompt, _) = read(key, json)?;
    let uses = uses(&prompt, &|_| true);
    for (name, is_placeholder) in &uses {
        // MCP prompt arguments are always strings, so message lists arrive as JSON text.
        if *is_placeholder
            && let Some(value) = values.get_mut(name)
            && let Some(Ok(list)) = value.as_str().map(|text| parse(text.as_bytes()))
        {
            *value = list;
        }
    }
    check_size(key, uses.iter().filter_map(|(name, _)| values.get(name)))?;
    prompt.request(values).with_context(|| key.to_owned())
}

fn check_size<'v>(key: &str, substituted: impl Iterator<Item = &'v Value>) -> anyhow::Result<()> {
    let limit_mib = SUBSTITUTED_BYTES_MAX >> 20;
    let mut bytes = 0;
    for value in substituted {
        bytes += value.as_str().map_or_else(|| value.to_string().len(), str::len);
        ensure!(
            bytes <= SUBSTITUTED_BYTES_MAX,
            "{key} would exceed {limit_mib} MiB; use shorter values"
        );
    }
    Ok(())
}

/// Parses a prompt and returns it with its `variables` field.
fn read(key: &str, json: &[u8]) -> anyhow::Result<(Prompt, Value)> {
    let mut value = parse(json).ok().filter(Value::is_object).unwrap_or_default();
    let prompt = serde_json::from_value(value.clone()).ok();
    let prompt = prompt
        .with_context(|| format!("{key} is not a prompt; expected an object with `messages`"))?;
    Ok((prompt, value["variables"].take()))
}

/// Returns every variable use in order, with a flag for message placeholders. A variable may be
/// undeclared.
fn uses(prompt: &Prompt, is_variable: &dyn Fn(&str) -> bool) -> Vec<(String, bool)> {
    fn texts(content: &Value) -> Vec<&str> {
        match content {
            Value::Array(parts) => parts.iter().flat_map(texts).collect(),
            Value::Object(part) => part.values().flat_map(texts).collect(),
            other => other.as_str().into_iter().collect(),
        }
    }
    let message_uses = |message| match template::placeholder(message) {
        Some(name) => vec![(name.to_owned(), true)],
        None => texts(&message["content"])
            .into_iter()
            .flat_map(|text| template::names(text, is_variable))
            .map(|(_, name)| (name, false))
            .collect(),
    };
    prompt.messages.iter().flat_map(message_uses).collect()
}

fn arguments(prompt: &Prompt, variables: &Value) -> Vec<Value> {
    let mut seen = BTreeSet::new();
    let uses = uses(prompt, &|name| variables.get(name).is_some());
    let first = uses.iter().filter(|(name, _)| seen.insert(name.clone()));
    let argument = |(name, is_placeholder): &(String, bool)| {
        let description = variables[name].as_str().unwrap_or_default();
        let form = if *is_placeholder { " (a JSON list of messages, or [])" } else { "" };
        let mut argument = json!({"name": name, "required": true});
        describe(&mut argument, format!("{description}{form}").trim());
        argument
    };
    first.map(argument).collect()
}

fn describe(item: &mut Value, description: &str) {
    if !description.is_empty() {
        item["description"] = description.into();
    }
}

/// Converts a chat message to MCP messages, which have a single content part and a user or
/// assistant role.
fn messages(message: &Value) -> Vec<Value> {
    let role = if message["role"] == "assistant" { "assistant" } else { "user" };
    let parts = match &message["content"] {
        Value::Array(parts) => parts.iter().collect(),
        Value::Null => vec![message],
        content => vec![content],
    };
    parts.into_iter().map(|part| json!({"role": role, "content": content(part)})).collect()
}

/// Converts a content part. Parts with no MCP equivalent are returned as JSON text.
fn content(part: &Value) -> Value {
    let url = part["image_url"]["url"].as_str();
    if let Some((kind, data)) =
        url.and_then(|url| url.strip_prefix("data:")?.split_once(";base64,"))
    {
        return json!({"type": "image", "mimeType": kind, "data": data});
    }
    let text = part.as_str().or(part["text"].as_str());
    json!({"type": "text", "text": text.map_or_else(|| part.to_string(), str::to_owned)})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_list_used_variables() {
        let json = json!({"variables": {"b": "the first", "unused": "x"}, "messages": [
            {"role": "user", "content": [{"type": "text", "text": r"{{b}} \{{text}} {{a}} {{b}}"}]},
            {"type": "placeholder", "name": "history"},
        ]});
        let (prompt, variables) = read("k", json.to_string().as_bytes()).unwrap();
        let history = "(a JSON list of messages, or [])";
        assert_eq!(
            arguments(&prompt, &variables),
            [
                json!({"name": "b", "required": true, "description": "the first"}),
                json!({"name": "a", "required": true}),
                json!({"name": "history", "required": true, "description": history}),
            ]
        );
        for other in ["\"text\"", "[[]]", "{}", "null"] {
            assert!(read("k", other.as_bytes()).is_err(), "{other}");
        }
    }

    fn render_string(key: &str, text: &str, name: &str) -> anyhow::Result<Value> {
        let values = Map::from_iter([("name".to_owned(), json!(name))]);
        render(key, json!(text).to_string().as_bytes(), values)
    }

    #[test]
    fn renders_text_prompts() {
        let rendered = render_string("prompt/greet", "Hi {{name}}", "Ada").unwrap();
        assert_eq!(rendered, json!({"text": "Hi Ada"}));
    }

    #[test]
    fn explains_why_a_string_cannot_be_rendered() {
        let long_name = "x".repeat(1 << 20);
        let repeated = "{{name}}".repeat(9);
        for (key, text, reason) in [
            ("prompt/greet", "Hi {{city}}", "missing value for variable city"),
            ("prompt/greet", repeated.as_str(), "shorter values"),
            ("prompt/greet", "********", "is a secret"),
            ("model", "gpt-4o", "is not a prompt"),
            ("rollout/prompt/greet", "Hi", "is not a prompt"),
        ] {
            let error = render_string(key, text, &long_name).unwrap_err();
            assert!(format!("{error:#}").contains(reason), "{text}: {error:#}");
        }
    }

    #[test]
    fn request_keeps_key_order() {
        let json = br#"{"messages":[],"params":{"z":{"b":1,"a":2}}}"#;
        assert_eq!(
            request("k", json, Map::new()).unwrap().to_string(),
            r#"{"z":{"b":1,"a":2},"messages":[]}"#
        );
    }

    #[test]
    fn size_limit_counts_every_use() {
        let fill = |times: usize| {
            let json = json!({"messages": [{"role": "user", "content": "{{a}}".repeat(times)}]});
            let values = Map::from_iter([("a".to_owned(), "x".repeat(1 << 20).into())]);
            request("k", json.to_string().as_bytes(), values).map(drop)
        };
        fill(8).unwrap();
        assert!(fill(9).unwrap_err().to_string().contains("shorter values"));
    }

    #[test]
    fn converts_all_content_parts() {
        let link = json!({"type": "image_url", "image_url": {"url": "https://example.com/a.png"}});
        let image =
            json!({"type": "image_url", "image_url": {"url": "data:image/png;base64,AA=="}});
        let parts = json!([{"type": "text", "text": "look"}, image, link]);
        assert_eq!(
            messages(&json!({"role": "system", "content": parts})),
            [
                json!({"type": "text", "text": "look"}),
                json!({"type": "image", "mimeType": "image/png", "data": "AA=="}),
                json!({"type": "text", "text": link.to_string()}),
            ]
            .map(|content| json!({"role": "user", "content": content}))
        );
    }
}
