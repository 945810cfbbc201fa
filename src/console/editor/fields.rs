//! Parses a value from the form fields rendered by `inputs`, preserving number formatting and key
//! order.
//!
//! Each field name has the form `TYPE:KEY`, for example `text:model` or `json:temperature`. If a form
//! shows an object's fields in a different order, an `order` field lists the original keys.

use llm_config_domain::JsonValue;
use llm_config_service::error::Violation;
use llm_config_service::schemas::below;
use llm_config_values::json::Tree;
use llm_config_values::json_problem;

use crate::request::Fields;

/// Maximum nesting depth of field groups.
pub(crate) const DEPTH_MAX: usize = 4;
/// Objects and arrays with more elements than this are edited as JSON.
pub(crate) const MEMBERS_MAX: usize = 50;
/// Maximum key length. Objects with longer keys are edited as JSON.
pub(crate) const NAME_BYTES_MAX: usize = 128;

pub(crate) fn string_object<const N: usize>(members: [(&str, &str); N]) -> Tree {
    Tree::Object(members.map(|(name, text)| (name.to_owned(), Tree::String(text.into()))).into())
}

/// Escapes CR and NUL, which browsers alter in form fields. Returns the escaped text and the
/// encoding to pass to `restored`, or `None` if the text cannot be round-tripped.
pub(crate) fn editable(text: &str) -> Option<(String, &'static str)> {
    if !text.contains('\r') && !text.contains('\0') {
        return Some((text.to_owned(), ""));
    }
    let forms = [
        (text.replace("\r\n", "\n"), "crlf"),
        (text.replace('\r', "␍").replace('\0', "␀"), "signs"),
    ];
    forms.into_iter().find(|(escaped, encoding)| {
        !escaped.contains(['\r', '\0']) && restored(escaped, encoding) == text
    })
}

fn restored(text: &str, encoding: &str) -> String {
    match encoding {
        "crlf" => text.replace('\n', "\r\n"),
        "signs" => text.replace('␍', "\r").replace('␀', "\0"),
        _ => text.to_owned(),
    }
}

/// Returns true if untyped input should be parsed as JSON. For example, `{"a": 1,}` is treated as
/// malformed JSON, while `{{name}}` is a string.
pub(crate) fn looks_like_json(text: &str) -> bool {
    let start: String = text.chars().filter(|char| !char.is_whitespace()).take(2).collect();
    ["{\"", "{'", "[{", "[\"", "['"].contains(&start.as_str()) || Tree::parse(text).is_some()
}

/// Parses the form into a value and a list of field errors. Invalid fields retain their raw text.
pub(crate) fn read(form: &Fields) -> (Tree, Vec<Violation>) {
    let mut errors = Vec::new();
    (group(&mut form.pairs(), "", false, &mut errors), errors)
}

/// Parses one group of fields, up to the next `end` marker.
fn group<'f>(
    fields: &mut impl Iterator<Item = (&'f str, &'f str)>,
    path: &str,
    is_array: bool,
    errors: &mut Vec<Violation>,
) -> Tree {
    let (mut members, mut restore) = (Vec::<(String, Tree)>::new(), "");
    let mut order: Vec<&str> = Vec::new();
    while let Some((name, text)) = fields.next() {
        let (kind, name) = name.split_once(':').unwrap_or((name, ""));
        let (encoding, index) = (std::mem::take(&mut restore), members.len());
        let at = || if is_array { format!("{path}/{index}") } else { below(path, name) };
        let string = || Tree::String(restored(text, encoding));
        let kind = match kind {
            // Treat `1,000` as a malformed number and `os.environ/RPM` as a string.
            "amount" if text.trim_start().starts_with(|char: char| char.is_ascii_digit()) => "json",
            "amount" => "any",
            kind => kind,
        };
        match (kind, members.last_mut()) {
            ("end", _) => break,
            ("order", _) => order = text.split('\n').take(MEMBERS_MAX).collect(),
            ("restore", _) => restore = text,
            ("whole-any", _) if !looks_like_json(text) => return string(),
            ("whole-text", _) => return string(),
            ("whole-json" | "whole-any", _) => return json(String::new(), text, errors),
            ("whole-array", _) if path.is_empty() && !is_array => {
                return group(fields, "", true, errors);
            }
            ("object" | "optional-object" | "array", _)
                if path.matches('/').count() < DEPTH_MAX && name.len() <= NAME_BYTES_MAX =>
            {
                let object = group(fields, &at(), kind == "array", errors);
                if kind != "optional-object" || !object.members().is_empty() {
                    members.push((name.to_owned(), object));
                }
            }
            ("json" | "any" | "message", _) if text.trim().is_empty() => {}
            ("optional", _) if text.is_empty() => {}
            ("any", _) if !looks_like_json(text) => members.push((name.to_owned(), string())),
            ("text" | "optional", _) => members.push((name.to_owned(), string())),
            ("json" | "any", _) => members.push((name.to_owned(), json(at(), text, errors))),
            ("messages", _) => members.push((kind.to_owned(), Tree::Array(Vec::new()))),
            ("message", Some((_, Tree::Array(messages)))) => {
                messages.push(json(format!("/messages/{}", messages.len()), text, errors));
            }
            ("role", Some((_, Tree::Array(messages)))) => {
                messages.push(string_object([("role", text)]))
            }
            ("placeholder", Some((_, Tree::Array(messages)))) => {
                let mut message = [("type", "placeholder"), ("name", text)];
                message.sort_by_key(|(field, _)| *field != name);
                messages.push(string_object(message));
            }
            ("content" | "content-first", Some((_, Tree::Array(messages)))) => {
                if let Some(Tree::Object(message)) = messages.last_mut() {
                    message.insert(
                        if kind == "content" { message.len() } else { 0 },
                        ("content".to_owned(), string()),
                    );
                }
            }
            _ => {}
        }
    }
    if is_array {
        Tree::Array(members.into_iter().map(|(_, item)| item).collect())
    } else {
        members.sort_by_key(|(name, _)| {
            order.iter().position(|known| *known == name.as_str()).unwrap_or(usize::MAX)
        });
        Tree::Object(members)
    }
}

fn json(path: String, text: &str, errors: &mut Vec<Violation>) -> Tree {
    let problem = match (
        serde_json::from_str::<serde::de::IgnoredAny>(text),
        JsonValue::parse(text.as_bytes()),
    ) {
        (Err(error), _) if text.trim_start().starts_with(['{', '[']) => {
            format!("invalid JSON: {}", json_problem(text, &error))
        }
        (Err(error), _) => {
            format!("expected a number (such as 1000 or 0.5) or valid JSON: {error}")
        }
        (_, Err(error)) => error.to_string().trim_start_matches("value: ").to_owned(),
        (_, Ok(value)) => match Tree::parse(value.as_str()) {
            Some(tree) => return tree,
            None => "value is nested too deeply".to_owned(),
        },
    };
    errors.push(Violation::new(path, problem));
    Tree::Plain(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_and_preserves_invalid_json() {
        let form = Fields(vec![("text:a".into(), "x".into()), ("json:b/c".into(), "{oops".into())]);
        let (value, errors) = read(&form);
        assert_eq!(value.get("b/c"), Some(&Tree::Plain("{oops".into())));
        assert_eq!(errors[0].path, "/b~1c");
    }

    #[test]
    fn reports_trailing_comma() {
        let (_, errors) = read(&Fields(vec![("whole-json".into(), r#"{"a": 1,}"#.into())]));
        assert!(errors[0].message.contains("trailing comma"), "{}", errors[0].message);
    }

    #[test]
    fn limits_nesting_depth() {
        let form = Fields::parse("whole-array&object:a&".repeat(4_000).as_bytes());
        assert_eq!(read(&form).0.compact(), r#"[{"a":{"a":{"a":{}}}}]"#);
    }
}
