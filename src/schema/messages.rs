//! Converts validation errors into user-facing messages.
//!
//! The value may be a secret, so messages include field names and parts of the schema, but never
//! the value itself.

use std::cmp::Reverse;

use jsonschema::ValidationError;
use jsonschema::error::ValidationErrorKind as Kind;
use jsonschema::paths::LocationSegment;
use llm_config_values::json;
use serde_json::Value;

use crate::{Cause, VIOLATIONS_MAX, Violation, pattern, prompt_hints, truncate};

/// Common chat completion parameters, which users tend to put at the top level of a prompt.
pub(super) const REQUEST_PARAMS: [&str; 16] = [
    "frequency_penalty",
    "logit_bias",
    "max_completion_tokens",
    "max_tokens",
    "n",
    "parallel_tool_calls",
    "presence_penalty",
    "reasoning_effort",
    "response_format",
    "seed",
    "stop",
    "stream",
    "temperature",
    "tool_choice",
    "tools",
    "top_p",
];

/// Converts an error to violations. A failed `anyOf` or `oneOf` is replaced by the errors of the
/// branch that came closest to matching. `prompt_params` enables hints for common mistakes in prompts.
pub(super) fn violations(
    error: &ValidationError<'_>,
    prompt_params: Option<&[&str]>,
) -> Vec<Violation> {
    let (mut stack, mut violations) = (vec![error], Vec::new());
    while violations.len() < VIOLATIONS_MAX
        && let Some(error) = stack.pop()
    {
        let closest = closest_branches(error);
        let is_prompt_root = prompt_params.is_some() && error.instance_path().is_empty();
        let message = match (alternatives(error, &closest), closest.first()) {
            (Some(message), _) => message,
            (None, Some(branch)) => {
                stack.extend(branch.iter().rev());
                continue;
            }
            (None, None) => {
                let message = message(error, is_prompt_root);
                match prompt_params.and_then(|params| prompt_hints::hint(error, params)) {
                    Some(hint) => format!("{message}; {hint}"),
                    None => message,
                }
            }
        };
        let path = truncate(error.instance_path().to_string());
        let cause = (is_prompt_root && is_not_object(error)).then_some(Cause::NotChatPrompt);
        violations.push(Violation { path, message: truncate(message), cause });
    }
    violations
}

/// Returns the branches of a failed `anyOf` or `oneOf` that are tied for the closest match, or
/// nothing for other errors. Branches that accept the value's type rank first, followed by those
/// with fewer errors, and then by those whose errors are nested more deeply.
fn closest_branches<'e>(error: &'e ValidationError<'_>) -> Vec<&'e [ValidationError<'static>]> {
    let (Kind::AnyOf { context } | Kind::OneOfNotValid { context }) = error.kind() else {
        return Vec::new();
    };
    let distance = |branch: &[ValidationError<'_>]| {
        let wrong_type = branch.iter().any(|inner| {
            matches!(inner.kind(), Kind::Type { .. } | Kind::FalseSchema) && same_path(inner, error)
        });
        let depth = branch.iter().map(|inner| inner.instance_path().segments().count()).max();
        (wrong_type, branch.len(), Reverse(depth))
    };
    let branches = context.iter().map(Vec::as_slice).filter(|branch| !branch.is_empty());
    let best = branches.clone().map(distance).min();
    branches.filter(|branch| Some(distance(branch)) == best).collect()
}

/// Lists all tied branches if each failed a single check on the value itself, as in "a string or
/// null". Reporting just one of them would suggest that the others are not allowed.
fn alternatives<'e>(
    error: &ValidationError<'_>,
    tied: &[&'e [ValidationError<'static>]],
) -> Option<String> {
    if tied.len() < 2 {
        return None;
    }
    let only_error = |branch: &&'e [ValidationError<'static>]| match branch {
        [inner] if same_path(inner, error) => Some(inner),
        _ => None,
    };
    let errors: Vec<_> = tied.iter().map(only_error).collect::<Option<_>>()?;
    // More messages than this wouldn't survive truncation.
    let shown = errors.into_iter().take(VIOLATIONS_MAX);
    let messages: Vec<_> = shown.map(|inner| message(inner, false)).collect();
    Some(format!("no alternative matches: {}", messages.join("; ")))
}

fn is_not_object(error: &ValidationError<'_>) -> bool {
    matches!(error.kind(), Kind::Type { .. }) && !error.instance().is_object()
}

fn same_path(a: &ValidationError<'_>, b: &ValidationError<'_>) -> bool {
    a.instance_path().as_str() == b.instance_path().as_str()
}

fn message(error: &ValidationError<'_>, is_prompt_root: bool) -> String {
    let subject = || match error.instance_path().iter().next_back() {
        Some(LocationSegment::Property(name)) => format!("`{name}`"),
        Some(LocationSegment::Index(index)) => format!("item {index}"),
        None => "value".to_owned(),
    };
    match error.kind() {
        Kind::AdditionalProperties { unexpected } | Kind::UnevaluatedProperties { unexpected } => {
            unexpected_fields(unexpected, is_prompt_root)
        }
        Kind::PropertyNames { error } if matches!(error.kind(), Kind::FalseSchema) => {
            format!("`{}` is not allowed", error.instance().as_str().unwrap_or_default())
        }
        Kind::FalseSchema => format!("{} is not allowed", subject()),
        Kind::Enum { options } => {
            let options: Vec<_> = options.as_array().into_iter().flatten().map(option).collect();
            format!("{} must be one of {}", subject(), options.join(", "))
        }
        _ if is_prompt_root && is_not_object(error) => {
            r#"a prompt needs `{"messages": […]}`"#.to_owned()
        }
        Kind::AnyOf { .. } | Kind::OneOfNotValid { .. } => {
            format!("{} does not match any of the alternatives", subject())
        }
        Kind::OneOfMultipleValid { .. } => {
            format!("{} matches several alternatives, but must match exactly one", subject())
        }
        _ => pattern::as_written(&error.masked().to_string()),
    }
}

fn unexpected_fields(fields: &[String], is_prompt_root: bool) -> String {
    let quote = |field: &String| format!("`{field}`");
    let names: Vec<_> = fields.iter().map(quote).collect();
    let verb = if names.len() == 1 { "is" } else { "are" };
    let message = format!("{} {verb} not allowed", names.join(", "));
    let params = fields.iter().filter(|field| REQUEST_PARAMS.contains(&field.as_str()));
    let params: Vec<_> = params.map(quote).collect();
    if !is_prompt_root || params.is_empty() {
        return message;
    }
    format!("{message} at the top level; put {} under `params`", params.join(", "))
}

/// Formats an `enum` option. Strings are unquoted unless they could be mistaken for another type.
fn option(option: &Value) -> String {
    match option.as_str() {
        Some(text) if !text.is_empty() && json::parse(text.as_bytes()).is_err() => text.to_owned(),
        _ => option.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use llm_config_values::schemas::PROMPT;
    use serde_json::{Value, json};

    use crate::{Contract, with_path};

    fn errors(schema: impl ToString, value: &Value) -> Vec<String> {
        let contract = Contract::read(schema.to_string().as_bytes()).unwrap();
        let violations = contract.violations(value);
        violations.iter().map(|violation| with_path(&violation.path, &violation.message)).collect()
    }

    #[test]
    fn misspelled_role_lists_valid_roles() {
        let prompt = json!({"messages": [{"role": "sytem", "content": "Hi"}]});
        assert_eq!(
            errors(PROMPT, &prompt),
            ["/messages/0/role: `role` must be one of system, developer, user, assistant, tool"]
        );
    }

    #[test]
    fn top_level_params_get_a_hint() {
        let messages = json!([{"role": "user", "content": "Hi"}]);
        assert_eq!(
            errors(PROMPT, &json!({"messages": messages, "tools": []})),
            ["`tools` is not allowed at the top level; put `tools` under `params`"]
        );
        assert_eq!(
            errors(PROMPT, &json!({"messages": messages, "modle": "chat"})),
            ["`modle` is not allowed"]
        );
        let other_schema = json!({"properties": {"params": {}}, "additionalProperties": false});
        assert_eq!(errors(other_schema, &json!({"tools": []})), ["`tools` is not allowed"]);
    }

    #[test]
    fn string_prompt_shows_expected_shape() {
        assert_eq!(errors(PROMPT, &json!("Be brief")), [r#"a prompt needs `{"messages": […]}`"#]);
        assert_eq!(
            errors(json!({"type": "object"}), &json!("Be brief")),
            [r#"value is not of type "object""#]
        );
    }

    #[test]
    fn reports_closest_branch() {
        for keyword in ["anyOf", "oneOf"] {
            let schema = json!({keyword: [
                {"type": "null"},
                {"type": "object", "required": ["a", "b"]},
                {"type": "object", "properties": {"c": {keyword: [
                    {"type": "integer"},
                    {"type": "string", "maxLength": 2},
                ]}}},
            ]});
            assert_eq!(
                errors(schema, &json!({"c": "hunter2"})),
                ["/c: value is longer than 2 characters"]
            );
        }
    }

    #[test]
    fn lists_equally_close_branches() {
        let schema = json!({"anyOf": [{"type": "integer"}, {"type": "null"}]});
        let expected = r#"no alternative matches: value is not of type "integer"; value is not of type "null""#;
        assert_eq!(errors(schema, &json!("hunter2")), [expected]);
    }

    #[test]
    fn reports_ambiguous_one_of() {
        let schema = json!({"oneOf": [{"type": "string"}, {"minLength": 1}]});
        assert_eq!(
            errors(schema, &json!("hunter2")),
            ["value matches several alternatives, but must match exactly one"]
        );
    }

    #[test]
    fn quotes_ambiguous_enum_options() {
        assert_eq!(
            errors(json!({"enum": ["low", "1", 2, ""]}), &json!("hunter2")),
            [r#"value must be one of low, "1", 2, """#]
        );
    }
}
