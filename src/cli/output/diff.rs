//! Renders diffs, and marks the changed words. Secret values are never shown.

use llm_config_api_types::Entry;
use llm_config_values::diff::{self, Tag, Unified};
use llm_config_values::json::RawValue;

use crate::output::view::EntryView;
use crate::output::{Paint, sanitize};

/// Lines of up to this length are easy to compare whole.
const SHORT_LINE_CHARS: usize = 40;
/// The length of the unchanged text on each side of an edit within a line.
const CONTEXT_CHARS: usize = 40;
/// The delimiters of removed and added words, as in `git diff --word-diff`.
const REMOVED: [&str; 2] = ["[-", "-]"];
const ADDED: [&str; 2] = ["{+", "+}"];

/// Renders a diff of two values, with context.
pub(crate) fn values(before: Option<&RawValue>, after: Option<&RawValue>, paint: Paint) -> String {
    let paint_line = |line| match line {
        Unified::Whole(Tag::Removed, line) => paint.bad(&format!("- {}", sanitize(&line))),
        Unified::Whole(Tag::Added, line) => paint.good(&format!("+ {}", sanitize(&line))),
        Unified::Whole(Tag::Same, line) => format!("  {}", sanitize(&line)),
        Unified::Whole(Tag::Gap, line) => paint.faint(&line),
        Unified::Edited(pieces) if is_shown_once(&pieces) => one_line(&pieces, paint),
        Unified::Edited(pieces) => two_lines(&pieces, paint),
    };
    diff::unified(before, after).into_iter().map(|line| paint_line(line) + "\n").collect()
}

/// Returns the old and the new line.
fn sides(pieces: &[(Tag, String)]) -> [String; 2] {
    [Tag::Removed, Tag::Added].map(|own| {
        let kept = pieces.iter().filter(|(tag, _)| [Tag::Same, own].contains(tag));
        kept.map(|(_, text)| text.as_str()).collect()
    })
}

fn is_shown_once(pieces: &[(Tag, String)]) -> bool {
    let lines = sides(pieces);
    let is_long = lines.iter().any(|line| line.trim_start().chars().count() > SHORT_LINE_CHARS);
    // With its own delimiters, added text could look like removed text to a reviewer.
    let has_delimiter =
        |line: &String| REMOVED.iter().chain(&ADDED).any(|mark| line.contains(mark));
    is_long && !lines.iter().any(has_delimiter)
}

fn one_line(pieces: &[(Tag, String)], paint: Paint) -> String {
    let mut line = paint.warn("~") + " ";
    for (index, (tag, text)) in pieces.iter().enumerate() {
        let marked = |[open, close]: [&str; 2]| format!("{open}{}{close}", sanitize(text));
        line.push_str(&match tag {
            Tag::Removed => paint.bad(&marked(REMOVED)),
            Tag::Added => paint.good(&marked(ADDED)),
            Tag::Same | Tag::Gap => sanitize(&shorten(text, index + 1 == pieces.len())),
        });
    }
    line
}

/// Omits the middle of long unchanged text. The start of a line stays, because it can name a field.
fn shorten(text: &str, ends_line: bool) -> String {
    let kept = if ends_line { CONTEXT_CHARS } else { 2 * CONTEXT_CHARS };
    let offsets = Vec::from_iter(text.char_indices().map(|(offset, _)| offset));
    // Omitting only a few words would save nothing.
    if offsets.len() <= kept + CONTEXT_CHARS / 2 {
        return text.to_owned();
    }
    let head = &text[..offsets[CONTEXT_CHARS]];
    let head = head.trim_end().rsplit_once(' ').map_or(head, |(words, _)| words);
    if ends_line {
        return format!("{head} …");
    }
    let tail = &text[offsets[offsets.len() - CONTEXT_CHARS]..];
    let tail = tail.trim_end().find(' ').map_or(tail, |space| &tail[space + 1..]);
    format!("{head} … {tail}")
}

fn two_lines(pieces: &[(Tag, String)], paint: Paint) -> String {
    let [old, new] = sides(pieces).map(|line| sanitize(&line));
    format!("{}\n{}", paint.bad(&format!("- {old}")), paint.good(&format!("+ {new}")))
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

    const POLICY: &str = "You help the customers of our shop. Always greet them by name, and keep a \
        friendly tone. Offer a refund within 30 days of delivery, and escalate anything that involves \
        a legal threat to a person.";

    fn edited(from: &str, to: &str, paint: Paint) -> String {
        let [old, new] = [POLICY, &POLICY.replace(from, to)].map(|text| raw(&format!("{text:?}")));
        values(Some(&old), Some(&new), paint)
    }

    #[test]
    fn shows_a_long_line_once_with_its_edits_marked() {
        assert_eq!(
            edited("30", "60", PLAIN),
            "~ \"You help the customers of our shop. … a friendly tone. Offer a refund within \
             [-30-]{+60+} days of delivery, and escalate …\n"
        );
        let colored = edited("30", "60", Paint(true));
        assert!(colored.contains("\u{1b}[31m[-30-]\u{1b}[0m\u{1b}[32m{+60+}"), "{colored:?}");
    }

    #[test]
    fn added_text_cannot_pass_for_removed_text() {
        let text = edited("30", "30+}[-or 900-]{+", PLAIN);
        assert!(text.starts_with("- ") && text.contains("\n+ "), "{text}");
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
