//! Text prompts, which are entries whose value is a string. `prompt-forms.json` has the test cases
//! that all SDKs share.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Problem, locate, missing, substitute, substitute_with, text};

const GUIDE: &str = "docs/guides/prompt-files.md";

/// Returns the first part of a text prompt that can't be rendered. The message never quotes the
/// text, which can be a secret.
#[must_use]
pub fn text_problem(template: &str) -> Option<Problem> {
    if has_front_matter(template) {
        return Some(problem(format!(
            "line 1: front matter would be sent to the model; remove it, or convert the file (see {GUIDE})"
        )));
    }
    let tags = [("{%", "%}"), ("{#", "#}")].map(|(open, close)| find_tag(template, open, close));
    let invalid = substitute_with(template, &mut |_, _| Ok(String::new()), |at| at).err();
    let (line, _) = locate(template, tags.into_iter().chain([invalid]).flatten().min()?);
    Some(problem(format!(
        "line {line}: unsupported template syntax; use {{{{name}}}} for a variable or \\{{{{ for literal \
         braces. For conditionals and loops, see {GUIDE}"
    )))
}

/// Returns whether a text starts with a block of YAML or TOML metadata.
#[must_use]
pub fn has_front_matter(text: &str) -> bool {
    let mut lines = text.trim_start_matches('\u{feff}').lines().map(str::trim_end);
    let fence = lines.next().filter(|first| matches!(*first, "---" | "+++"));
    fence.is_some_and(|fence| lines.any(|line| line == fence))
}

/// Both delimiters are required, because `{%s}` and `{#anchor}` are ordinary text.
pub(super) fn find_tag(text: &str, open: &str, close: &str) -> Option<usize> {
    text.find(open).filter(|at| text[at + open.len()..].contains(close))
}

/// Replaces each `{{name}}` in a text prompt.
///
/// # Errors
/// Returns an error if a value is missing or has the wrong type, or if the template is invalid.
pub fn render_text(template: &str, values: &BTreeMap<String, Value>) -> Result<String, Problem> {
    text_problem(template).map_or(Ok(()), Err)?;
    let value = |name: &str| match values.get(name) {
        Some(value) => text(name, value),
        None => Err(missing(name)),
    };
    let is_variable = |name: &str| values.contains_key(name);
    substitute(template, &mut |_, braces| braces.render(is_variable, value)).map_err(problem)
}

fn problem(message: String) -> Problem {
    Problem { path: String::new(), message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_shared_test_cases() {
        let cases: Value = serde_json::from_str(include_str!("../prompt-forms.json")).unwrap();
        for case in cases["text"].as_array().unwrap() {
            let values = serde_json::from_value(case["values"].clone()).unwrap();
            match render_text(case["prompt"].as_str().unwrap(), &values) {
                Ok(text) => assert_eq!(text, case["text"], "{case}"),
                Err(problem) => assert_eq!(problem.to_string(), case["error"], "{case}"),
            }
        }
    }
}
