//! Entry points for the fuzz targets in `fuzz/`.

use std::collections::BTreeSet;
use std::path::Path;

use llm_config_values::credentials::credential_paths;
use llm_config_values::json::RawValue;
use llm_config_values::{json, template};
use serde_json::Value;

use crate::formats::document::{self, Format};
use crate::formats::size::Layout;
use crate::formats::warnings::Warnings;
use crate::mcp::protocol::Message;
use crate::mcp::{catalog, parts};

/// Fuzzes the `import` parsers and checks that values round-trip. The first byte selects the
/// format.
pub fn import(data: &[u8]) {
    let Some((format, text)) = data.split_first() else { return };
    let format = match format {
        b'j' => Some(Format::Json),
        b'y' => Some(Format::Yaml),
        b't' => Some(Format::Toml),
        b'e' => Some(Format::Dotenv),
        b'l' => Some(Format::Litellm),
        b'f' => Some(Format::Langfuse),
        _ => None,
    };
    let Ok(text) = llm_config_text::decode(text) else { return };
    let json =
        document::json(&text, format, Layout::Entries, Path::new("-"), &mut Warnings::default());
    let Ok(entries) = json.and_then(|json| document::entries(&json)) else { return };
    let keys: BTreeSet<&String> = entries.iter().map(|(key, _)| key).collect();
    assert_eq!(keys.len(), entries.len(), "duplicate key");
    for (key, value) in &entries {
        check(value);
        drop(credential_paths(key, value));
    }
}

/// Fuzzes text and chat prompts. A text prompt that passes validation must render.
pub fn prompt(data: &[u8]) {
    let Ok(text) = llm_config_text::decode(data) else { return };
    let names = template::names(&text, |_| true);
    let values = names.into_iter().map(|(_, name)| (name, Value::from("{{x}}"))).collect();
    let rendered = template::render_text(&text, &values);
    assert_eq!(rendered.is_ok(), template::text_problem(&text).is_none(), "{rendered:?}");
    if let Ok(chat) = serde_json::from_str::<template::Prompt>(&text) {
        assert!(chat.parts_with(&values).is_err() || chat.request_with(&values).is_ok());
    }
}

/// Fuzzes the parsing of an MCP request line, including tool arguments.
pub fn mcp(line: &[u8]) {
    let Message::Request { id, params, .. } = Message::read(line) else { return };
    assert!(id.is_string() || id.is_number());
    let Ok(tool) = catalog::find(params["name"].as_str().unwrap_or_default()) else { return };
    let raw_arguments = params["arguments"].as_object().cloned().unwrap_or_default();
    let Ok(arguments) = tool.read(raw_arguments) else { return };
    let part = parts::part("€", arguments.cursor.as_deref(), "");
    assert!(part.is_ok() || arguments.cursor.is_some());
}

fn check(value: &RawValue) {
    let compact = json::compact(value);
    assert!(compact.len() <= value.get().len());
    let Ok(reparsed) = serde_json::from_str::<Box<RawValue>>(&compact) else {
        panic!("not JSON: {compact}")
    };
    // Skip values that are nested too deeply to parse. The server rejects them anyway.
    let Ok(tree) = serde_json::from_str::<Value>(value.get()) else { return };
    assert!(json::same(value, &reparsed), "{value} became {compact}");
    let pretty = json::pretty(value);
    assert_eq!(serde_json::from_str(&pretty).ok(), Some(tree.clone()), "{pretty}");
    assert_eq!(serde_json::from_str(&compact).ok(), Some(tree));
}

#[cfg(test)]
mod tests {
    #[test]
    fn corpus_passes() {
        llm_config_fuzz_replay::run("import", super::import);
        llm_config_fuzz_replay::run("mcp", super::mcp);
        llm_config_fuzz_replay::run("prompt", super::prompt);
    }
}
