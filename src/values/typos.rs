//! Hints for misspelled names, and for common file mistakes that parsers report poorly.

use crate::json::RawValue;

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

/// Looks for a common cause of syntax errors (a Markdown fence, a comment, a trailing comma, JSON Lines,
/// or characters pasted from a word processor) and returns a hint with the line number.
pub fn likely_cause(text: &str, is_json: bool) -> Option<String> {
    let mut lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()).peekable();
    let mut is_first = true;
    while let Some((number, line)) = lines.next() {
        let content = line.trim();
        let next = lines.peek().map_or("", |(_, next)| next.trim_start());
        let cause = if content.starts_with("```") {
            "is a Markdown fence; remove it"
        } else if is_json && has_comment(content) {
            "has a comment, which JSON does not allow; remove it"
        } else if is_json && content.ends_with(',') && next.starts_with(['}', ']']) {
            "ends with a trailing comma; remove it"
        } else if is_json
            && is_first
            && next.starts_with(['{', '['])
            && RawValue::parse(line).is_ok()
        {
            "is followed by another value, but JSON Lines is not supported; combine the values into one"
        } else if line.contains('\u{a0}') {
            "has a no-break space; replace it with a regular space"
        } else if line.contains(['\u{201c}', '\u{201d}']) {
            "has curly quotes; replace them with straight quotes"
        } else {
            is_first = false;
            continue;
        };
        return Some(format!("line {number} {cause}"));
    }
    None
}

/// Returns true if a line of JSON has a comment outside its strings.
fn has_comment(line: &str) -> bool {
    let mut is_in_string = false;
    let mut chars = line.chars();
    while let Some(char) = chars.next() {
        match char {
            '"' => is_in_string = !is_in_string,
            '\\' => _ = chars.next(),
            '#' if !is_in_string => return true,
            '/' if !is_in_string && chars.as_str().starts_with(['/', '*']) => return true,
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::likely_cause;

    #[test]
    fn reports_line_and_cause() {
        for (text, cause) in [
            ("```json\n{}\n```", "line 1 is a Markdown fence"),
            ("{\n  // the model\n}", "line 2 has a comment"),
            ("{\"url\": \"\\\"http://a#b\",\n\"b\": 1, // why\n\"c\": 2}", "line 2 has a comment"),
            ("{\"a\": 1}\n{\"a\": 2}\n", "line 1 is followed by another value, but JSON Lines"),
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
