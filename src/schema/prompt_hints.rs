//! Suggests how to fix a validation error in a prompt.

use jsonschema::ValidationError;
use jsonschema::error::ValidationErrorKind as Kind;
use llm_config_values::closest_name;

use crate::VIOLATIONS_MAX;

/// Each unknown name is compared with every parameter, so larger schemas get no suggestion.
const COMPARED_PARAMS_MAX: usize = 100;

/// Returns a hint for an error. `params` lists the request parameters that the schema defines.
pub(super) fn hint(error: &ValidationError<'_>, params: &[&str]) -> Option<String> {
    let path: Vec<&str> = error.instance_path().as_str().split('/').skip(1).collect();
    let expected = match (&path[..], error.kind()) {
        (["params"], Kind::AdditionalProperties { unexpected }) => {
            return unknown_params(unexpected, params);
        }
        (["params"], Kind::PropertyNames { error }) => {
            return unknown_params(&[error.instance().as_str()?.to_owned()], params);
        }
        (["params", "model" | "messages"], Kind::FalseSchema) => {
            return Some("move it to the top level".to_owned());
        }
        (["params", "tools"], Kind::Type { .. }) => "a list of tools",
        (["params", "tools", _] | ["params", "tools", _, _], _) => {
            r#"{"type": "function", "function": {"name": …, "description": …, "parameters": {…}}}"#
        }
        (["params", "tools", _, "function", "parameters"], _) => {
            r#"a JSON Schema such as {"type": "object", "properties": {…}}"#
        }
        (["params", "response_format"] | ["params", "response_format", "json_schema"], _) => {
            r#"{"type": "json_object"} or {"type": "json_schema", "json_schema": {"name": …, "schema": {…}}}"#
        }
        (["messages", _], Kind::Type { .. }) => r#"{"role": …, "content": …}"#,
        (["messages", _, "content", _], _) => {
            r#"a content part such as {"type": "text", "text": …}"#
        }
        (["messages", _, "tool_calls", _, ..], _) => {
            r#"{"id": …, "type": "function", "function": {"name": …, "arguments": "JSON in a string"}}"#
        }
        _ => return None,
    };
    Some(format!("expected {expected}"))
}

fn unknown_params(names: &[String], params: &[&str]) -> Option<String> {
    if names == ["system"] {
        return Some("use a message with the role `system`".to_owned());
    }
    if params.len() > COMPARED_PARAMS_MAX {
        return None;
    }
    let closest = names.iter().take(VIOLATIONS_MAX).filter_map(|name| closest_name(name, params));
    let closest: Vec<_> = closest.filter(|name| !["model", "messages"].contains(name)).collect();
    if closest.is_empty() {
        let hint = "put provider-specific parameters under `extra_body`";
        return params.contains(&"extra_body").then(|| hint.to_owned());
    }
    Some(format!("did you mean `{}`?", closest.join("`, `")))
}
