//! Renders line diffs. Secret values are never shown.

use llm_config_api_types::Entry;
use llm_config_values::diff::{self, Tag};
use serde_json::value::RawValue;

use crate::output::view::EntryView;
use crate::output::{Paint, sanitize};

/// Renders a line diff of two values, with context.
pub(crate) fn values(before: Option<&RawValue>, after: Option<&RawValue>, paint: Paint) -> String {
    let paint_line = |(tag, line): (Tag, String)| match (tag, sanitize(&line)) {
        (Tag::Removed, line) => paint.bad(&format!("- {line}")),
        (Tag::Added, line) => paint.good(&format!("+ {line}")),
        (Tag::Same, line) => format!("  {line}"),
        (Tag::Gap, line) => paint.faint(&line),
    };
    diff::of(before, after).into_iter().map(|line| paint_line(line) + "\n").collect()
}

/// Renders the diff between two versions of an entry, with a header.
pub(crate) fn entries(from: Option<&EntryView>, to: Option<&EntryView>, paint: Paint) -> String {
    let header = |entry: Option<&EntryView>| match entry {
        None => "(not found)".to_owned(),
        Some(entry) => {
            let suffix = if entry.value.is_none() { ", deleted" } else { "" };
            let Entry { env, version, updated_at, .. } = &**entry;
            format!("{env} version {version}{suffix}, {updated_at}")
        }
    };
    let mut text = paint.bad(&format!("--- {}", header(from))) + "\n";
    text.push_str(&(paint.good(&format!("+++ {}", header(to))) + "\n"));
    if [from, to].into_iter().flatten().any(|entry| entry.secret) {
        text.push_str("(secret)\n");
        return text;
    }
    let value = |entry: Option<&EntryView>| entry.and_then(EntryView::raw);
    let lines = values(value(from).as_deref(), value(to).as_deref(), paint);
    text.push_str(if lines.is_empty() { "(no changes)\n" } else { &lines });
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use llm_config_client::v1;

    const PLAIN: Paint = Paint(false);

    fn raw(text: &str) -> Box<RawValue> {
        serde_json::from_str(text).unwrap()
    }

    fn diff(before: &str, after: &str) -> String {
        values(Some(&raw(before)), Some(&raw(after)), PLAIN)
    }

    #[test]
    fn renders_minimal_diff() {
        assert_eq!(
            diff("{\"a\":1.0,\"b\":2}", "{\"a\":1.00,\"b\":2}"),
            "  {\n-   \"a\": 1.0,\n+   \"a\": 1.00,\n    \"b\": 2\n  }\n"
        );
        assert_eq!(diff("\"x\\ny\"", "\"x\\nz\""), "  x\n- y\n+ z\n");
        assert_eq!(
            diff("{\"p\":\"x\\ny\"}", "{\"p\":\"x\\nz\"}"),
            "  p: |-\n    x\n-   y\n+   z\n"
        );
        assert_eq!(values(None, Some(&raw("1")), PLAIN), "+ 1\n");
        assert_eq!(diff("{\"a\":1}", "{ \"a\" : 1 }"), "");
    }

    #[test]
    fn colors_diff_and_escapes_control_characters() {
        let text = values(Some(&raw("1")), Some(&raw("2")), Paint(true));
        assert!(text.contains("\u{1b}[31m- 1\u{1b}[0m"), "{text:?}");
        let text = diff("\"a\\nb\"", "\"a\\n\\u001b[2J\"");
        assert!(!text.contains('\u{1b}') && text.contains('\u{fffd}'), "{text:?}");
    }

    #[test]
    fn diff_hides_secrets() {
        let entry = |version, value: &str, secret| {
            EntryView::new(v1::Entry {
                environment: "base".into(),
                version,
                revision: version,
                updated_at: Some(Default::default()),
                value: value.to_owned().into(),
                secret,
                ..Default::default()
            })
            .unwrap()
        };
        let (a, b) = (entry(1, "1.0", false), entry(2, "1.00", false));
        let text = entries(Some(&a), Some(&b), Paint(false));
        let header = "--- base version 1, 1970-01-01T00:00:00.000Z\n+++ base version 2, ";
        assert!(text.starts_with(header) && text.ends_with("\n- 1.0\n+ 1.00\n"), "{text}");
        assert!(entries(Some(&a), Some(&a), Paint(false)).contains("no changes"));
        let secret = entry(3, "\"********\"", true);
        let text = entries(Some(&a), Some(&secret), Paint(false));
        assert!(text.contains("(secret)") && !text.contains("1.0"), "{text}");
    }
}
