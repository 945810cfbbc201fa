//! Converts values to and from the text shown in the editor.

use llm_config_values::json::{self, RawValue, Tree, quoted};

use crate::error::Usage;
use crate::formats::size::{self, Layout};

/// The prefix for error lines inserted above the value. Valid JSON never starts with it.
const MESSAGE_PREFIX: &str = "# ";

/// How a value is presented in the editor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Json,
    /// An unquoted string. A trailing newline is added if missing, because editors expect one.
    Text {
        line_break_added: bool,
    },
}

impl Form {
    pub(super) fn of(value: &RawValue, text: bool) -> Result<Self, Usage> {
        match (text, Tree::of(value)) {
            (false, _) => Ok(Self::Json),
            (true, Some(Tree::String(text))) => {
                Ok(Self::Text { line_break_added: !text.ends_with('\n') })
            }
            (true, _) => Err(Usage("the value is not a string; remove --text".to_owned())),
        }
    }

    pub(super) fn extension(self) -> &'static str {
        match self {
            Self::Json => ".json",
            Self::Text { .. } => ".txt",
        }
    }

    pub(super) fn show(self, value: &RawValue) -> String {
        match (self, Tree::of(value)) {
            (Self::Text { line_break_added }, Some(Tree::String(mut text))) => {
                if line_break_added {
                    text.push('\n');
                }
                text
            }
            _ => format!("{}\n", json::pretty(value)),
        }
    }

    /// Parses the edited text into a JSON value.
    pub(super) fn read(self, typed: &str) -> Result<Box<RawValue>, String> {
        let json = match self {
            Self::Text { line_break_added } => {
                let text = if line_break_added {
                    typed.strip_suffix('\n').unwrap_or(typed)
                } else {
                    typed
                };
                quoted(text)
            }
            Self::Json => without_message(typed).to_owned(),
        };
        if json.trim().is_empty() {
            return Err("the file is empty".to_owned());
        }
        size::check_json(&json, Layout::Value).map_err(|error| error.to_string())?;
        serde_json::from_str(&json).map_err(|error| format!("invalid JSON: {error}"))
    }

    /// Prepends an error message to the text, replacing any previous one.
    pub(super) fn with_error(self, typed: &str, reason: &str) -> String {
        let reason: String =
            reason.chars().map(|char| if char.is_control() { ' ' } else { char }).collect();
        format!(
            "{MESSAGE_PREFIX}{reason}\n{MESSAGE_PREFIX}Fix the error, or save without changes to cancel.\n{}",
            without_message(typed)
        )
    }
}

fn without_message(typed: &str) -> &str {
    let mut rest = typed;
    while rest.starts_with('#') {
        rest = rest.split_once('\n').map_or("", |(_, rest)| rest);
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raw(text: &str) -> Box<RawValue> {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn values_round_trip() {
        for (text, as_text) in [
            ("{\"a\":[1.10,{}]}", false),
            ("\"x\\ny\"", false),
            ("\"x\\ny\"", true),
            ("\"x\\n\"", true),
            ("\"# no comment\"", true),
        ] {
            let value = raw(text);
            let form = Form::of(&value, as_text).unwrap();
            let back = form.read(&form.show(&value)).unwrap();
            assert!(json::same(&value, &back), "{text} became {back}");
        }
        assert!(Form::of(&raw("1"), true).is_err());
    }

    #[test]
    fn trailing_newline_is_optional() {
        let value = raw("\"x\"");
        assert_eq!(Form::of(&value, true).unwrap().read("x").unwrap().get(), "\"x\"");
    }

    #[test]
    fn strips_error_message() {
        let reason = Form::Json.read("{\"a\":}").unwrap_err();
        assert!(reason.contains("invalid JSON"), "{reason}");
        let again = Form::Json.with_error("{\"a\":}", &reason);
        assert!(again.starts_with("# invalid JSON") && again.ends_with("{\"a\":}"), "{again}");
        let twice = Form::Json.with_error(&again, "still not");
        assert_eq!(twice.lines().count(), 3, "{twice}");
        let text = again.replace(":}", ":1}");
        assert_eq!(Form::Json.read(&text).unwrap().get(), "{\"a\":1}");
        assert!(Form::Json.read("# only words").is_err());
    }
}
