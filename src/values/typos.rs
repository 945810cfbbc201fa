//! Hints for misspelled names, and for common file mistakes that parsers report poorly.

/// Returns the candidate that `name` is probably a misspelling of, ignoring case and separators.
pub fn closest_name<'c>(name: &str, candidates: &[&'c str]) -> Option<&'c str> {
    let letters = |name: &str| -> String {
        name.chars()
            .take(64)
            .filter(|c| c.is_alphanumeric())
            .map(|c| c.to_ascii_lowercase())
            .collect()
    };
    let name = letters(name);
    let scored = candidates.iter().map(|candidate| {
        let other = letters(candidate);
        let similarity = similar::TextDiff::from_chars(name.as_str(), other.as_str()).ratio();
        (similarity, *candidate)
    });
    // The threshold is high enough that `top_k` isn't taken for `top_p`.
    let close = scored.filter(|(similarity, _)| *similarity >= 0.8);
    close.max_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(b.1))).map(|(_, candidate)| candidate)
}

/// Describes why a text isn't JSON. A parser that skips values calls a trailing comma a missing key.
#[must_use]
pub fn json_problem(text: &str, error: &serde_json::Error) -> String {
    let detailed = crate::json::parse(text.as_bytes()).err();
    let detailed = detailed.filter(|other| other.to_string().starts_with("trailing comma"));
    let cause = likely_cause(text, true).map(|cause| format!("; {cause}")).unwrap_or_default();
    detailed.map_or_else(|| format!("{error}{cause}"), |error| error.to_string())
}

/// Looks for a common cause of syntax errors (a Markdown fence, a comment, a trailing comma, or
/// characters pasted from a word processor) and returns a hint with the line number.
pub fn likely_cause(text: &str, is_json: bool) -> Option<String> {
    let is_comment =
        |line: &str| line.starts_with("//") || line.starts_with("/*") || line.starts_with('#');
    let lines: Vec<&str> = text.lines().collect();
    let closes_after = |index: usize| {
        let next = lines.iter().skip(index + 1).find(|line| !line.trim().is_empty());
        next.is_some_and(|line| line.trim_start().starts_with(['}', ']']))
    };
    lines.iter().enumerate().find_map(|(index, line)| {
        let content = line.trim();
        let cause = if content.starts_with("```") {
            "is a Markdown fence; remove it"
        } else if is_json && is_comment(content) {
            "is a comment, which JSON does not allow; remove it"
        } else if is_json && content.ends_with(',') && closes_after(index) {
            "ends with a trailing comma; remove it"
        } else if line.contains('\u{a0}') {
            "has a no-break space; replace it with a regular space"
        } else if line.contains(['\u{201c}', '\u{201d}']) {
            "has curly quotes; replace them with straight quotes"
        } else {
            return None;
        };
        Some(format!("line {} {cause}", index + 1))
    })
}

#[cfg(test)]
mod tests {
    use super::likely_cause;

    #[test]
    fn reports_line_and_cause() {
        for (text, cause) in [
            ("```json\n{}\n```", "line 1 is a Markdown fence"),
            ("{\n  // the model\n}", "line 2 is a comment"),
            ("{\n  \"a\": [1],\n\n}", "line 2 ends with a trailing comma"),
            ("{\"a\":\u{a0}1}", "line 1 has a no-break space"),
            ("{\u{201c}a\u{201d}: 1}", "line 1 has curly quotes"),
        ] {
            let hint = likely_cause(text, true).unwrap();
            assert!(hint.starts_with(cause), "{hint}");
        }
        assert_eq!(likely_cause("# a comment\na: [1,\n]", false), None);
    }
}
