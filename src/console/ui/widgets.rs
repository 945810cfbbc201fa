//! Shared widgets for text, tables, form fields and timestamps.

use llm_config_api::convert::timestamp;
use llm_config_domain::{Address, Entry};
use llm_config_replica::wall_clock_ms;
use llm_config_service::Target;
use llm_config_values::signs;
use maud::{Markup, Render as _, html};

use crate::links::{entry_link, proposal_link};

/// Words longer than this can wrap at any character. Shorter words widen their column instead.
const WORD_BYTES: usize = 28;

/// Renders untrusted text, replacing invisible characters with visible symbols.
pub(crate) fn visible(text: &str) -> Markup {
    let (mut out, mut start) = (String::with_capacity(text.len()), 0);
    for (at, char) in text.char_indices() {
        if let Some(sign) = signs::of(char) {
            text[start..at].render_to(&mut out);
            html! { span.sign { (sign) } }.render_to(&mut out);
            start = at + char.len_utf8();
        }
    }
    text[start..].render_to(&mut out);
    maud::PreEscaped(out)
}

/// Renders untrusted text inline, isolating its text direction from the surrounding content.
pub(crate) fn text(text: impl ToString) -> Markup {
    let text = text.to_string();
    let is_long = text.split(' ').any(|word| word.len() > WORD_BYTES);
    html! { @if is_long || !text.is_ascii() { bdi.long[is_long] { (visible(&text)) } } @else { (visible(&text)) } }
}

/// Truncates text to `chars` characters, appending an ellipsis if it was longer.
pub(crate) fn truncate(text: &str, chars: usize) -> String {
    text.char_indices()
        .nth(chars)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Formats a count with a pluralized noun, such as "1 message" or "2 messages".
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Renders a badge. `tone` is a CSS class that sets its color.
pub(crate) fn badge(tone: &str, label: impl ToString) -> Markup {
    html! { span class={ "badge " (tone) } { (text(label)) } }
}

/// Renders a link to an entry or proposal, with its namespace and environment.
pub(crate) fn entry_location(address: &Address) -> Markup {
    let (target, change) = (Target::of(address), proposal_link(address));
    let namespace = address.namespace.proposal_target().filter(|_| change.is_some());
    html! {
        @if let Some(change) = change { a href=(change) { "Proposal " (text(truncate(&target.key, 100))) } }
        @else { a href=(entry_link("e", &target, &[])) { (text(truncate(&target.key, 100))) } }
        small { (text(namespace.as_ref().unwrap_or(&address.namespace))) " " (badge(&target.environment, &target.environment)) }
    }
}

/// Renders a table. Rows become blocks on narrow screens, so explicit ARIA roles are needed to
/// preserve table semantics for screen readers.
pub(crate) fn table<'h, R: IntoIterator<Item = Markup>>(
    caption: &str,
    columns: impl AsRef<[&'h str]>,
    rows: impl IntoIterator<Item = R>,
) -> Markup {
    html! {
        div.table tabindex="0" role="group" aria-label=(caption) {
            table role="table" {
                caption { (caption) }
                thead role="rowgroup" {
                    tr role="row" { @for column in columns.as_ref() { th role="columnheader" scope="col" { (text(column)) } } }
                }
                tbody role="rowgroup" {
                    @for row in rows {
                        tr role="row" {
                            @for (at, (cell, column)) in row.into_iter().zip(columns.as_ref()).enumerate() {
                                @if at == 0 {
                                    th role="rowheader" scope="row" { (cell) }
                                } @else {
                                    td role="cell" data-head=(truncate(column, 40)) { (cell) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

pub(crate) fn hidden<'f>(fields: impl IntoIterator<Item = (&'f str, &'f str)>) -> Markup {
    html! { @for (name, value) in fields { input type="hidden" name=(name) value=(value); } }
}

/// Renders a hidden idempotency key, so that submitting a form twice only writes once.
pub(crate) fn idempotency_input() -> Markup {
    html! { input type="hidden" name="once" value=(uuid::Uuid::now_v7()); }
}

/// Renders a button that acts on a single item. `item` is appended to the accessible label.
pub(crate) fn button(action: &str, fields: &[(&str, &str)], label: &str, item: &str) -> Markup {
    html! {
        form.inline method="post" action=(action) {
            (hidden(fields.iter().copied()))
            button aria-label={ (label) " " (item) } { (label) }
        }
    }
}

pub(crate) fn input(label: &str, name: &str, value: &str) -> Markup {
    html! { div.field { label for=(name) { (label) } input id=(name) name=(name) value=(value) dir="auto"; } }
}

pub(crate) fn checkbox(label: &str, name: &str, is_checked: bool) -> Markup {
    html! { label { input type="checkbox" name=(name) value="1" checked[is_checked]; " " (label) } }
}

/// Renders a drop-down list. `options` contains `(value, label)` pairs.
pub(crate) fn select<'o>(
    label: &str,
    name: &str,
    selected: &str,
    options: impl IntoIterator<Item = (&'o str, &'o str)>,
) -> Markup {
    html! {
        div.field {
            label for=(name) { (label) }
            select id=(name) name=(name) {
                @for (value, option_label) in options { option value=(value) selected[value == selected] { (option_label) } }
            }
        }
    }
}

pub(crate) fn comment_input(comment: &str) -> Markup {
    input("Comment", "comment", comment)
}

pub(crate) fn next_page(label: &str, address: Option<String>) -> Markup {
    html! { @if let Some(address) = address { p { a href=(address) rel="next" { (label) } } } }
}

/// Renders preformatted text. The block is focusable so that it can be scrolled with the keyboard.
pub(crate) fn listing(label: &str, lines: &str) -> Markup {
    html! { pre tabindex="0" role="group" aria-label=(label) { (visible(lines)) } }
}

pub(crate) fn updated_by(entry: &Entry) -> Markup {
    html! { (relative_time(entry.updated_at_ms)) " by " (text(&entry.updated_by)) }
}

/// Renders a relative time, with the exact time as a tooltip.
pub(crate) fn relative_time(at_ms: u64) -> Markup {
    let exact = llm_config_api_types::time(Some(timestamp(at_ms)));
    html! { time datetime=(exact) title=(exact) { (format_relative(at_ms, wall_clock_ms())) } }
}

pub(crate) fn absolute_time(at_ms: u64) -> Markup {
    let exact = llm_config_api_types::time(Some(timestamp(at_ms)));
    let seconds = exact.split('.').next().unwrap_or_default().replace('T', " ");
    html! { time datetime=(exact) title=(format_relative(at_ms, wall_clock_ms())) { (seconds) " UTC" } }
}

fn format_relative(at_ms: u64, now_ms: u64) -> String {
    let seconds = at_ms.abs_diff(now_ms) / 1_000;
    let (count, unit) = match seconds {
        0..60 => (seconds, "s"),
        60..3_600 => (seconds / 60, "min"),
        3_600..86_400 => (seconds / 3_600, "h"),
        _ => (seconds / 86_400, if seconds < 172_800 { "day" } else { "days" }),
    };
    match (count, at_ms > now_ms) {
        (0, _) => "just now".to_owned(),
        (_, true) => format!("in {count} {unit}"),
        (_, false) => format!("{count} {unit} ago"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_relative_times() {
        let now = 1_000_000_000;
        for (at, text) in [
            (now, "just now"),
            (now - 59_999, "59 s ago"),
            (now - 60_000, "1 min ago"),
            (now + 7_200_000, "in 2 h"),
            (now - 86_400_000, "1 day ago"),
            (now - 400_000_000, "4 days ago"),
        ] {
            assert_eq!(format_relative(at, now), text);
        }
    }
}
