//! Shared widgets for text, tables, form fields and timestamps.

use llm_config_api::convert::timestamp;
use llm_config_domain::{Address, Entry, Environment, PerEnvironment, Review, approvals};
use llm_config_service::Target;
use llm_config_values::signs;
use maud::{Markup, Render as _, html};

use super::icons::{Icon, icon};
use crate::links::{entry_link, manual_link, proposal_link};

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

/// Renders a key like [`text`], and also marks the whitespace that would make it look like another
/// key. Only a single space between words is left as is.
pub(crate) fn key_name(key: impl ToString) -> Markup {
    let key = key.to_string();
    let mut out = String::new();
    let mut start = 0;
    for (at, space) in key.match_indices(char::is_whitespace) {
        let end = at + space.len();
        let is_between_words = at > 0 && end < key.len() && !key[..at].ends_with(' ');
        if space == " " && is_between_words {
            continue;
        }
        let sign = if space == " " { "␣".to_owned() } else { space.escape_unicode().to_string() };
        html! { (visible(&key[start..at])) span.sign { (sign) } }.render_to(&mut out);
        start = end;
    }
    if out.is_empty() {
        return text(key);
    }
    html! { bdi.long { (maud::PreEscaped(out)) (visible(&key[start..])) } }
}

pub(crate) fn short_on_phones(label: &str, short: &str) -> Markup {
    html! { span.desktop { (label) } span.phone { (short) } }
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
    // The name of a custom environment could be any other class.
    let is_styled = ["good", "warn", "bad"].contains(&tone)
        || Environment::parse(tone).is_ok_and(|at| !at.is_custom());
    html! { span class={ "badge " @if is_styled { (tone) } } { (text(label)) } }
}

/// Renders a link to an entry or proposal, with its namespace and environment.
pub(crate) fn entry_location(address: &Address) -> Markup {
    let (target, change) = (Target::of(address), proposal_link(address));
    let namespace = address.namespace.proposal_target().filter(|_| change.is_some());
    html! {
        @if let Some(change) = change { a href=(change) { "Proposal " (key_name(truncate(&target.key, 100))) } }
        @else { a href=(entry_link("e", &target, &[])) { (key_name(truncate(&target.key, 100))) } }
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

/// Renders a multi-line field for JSON or other code.
pub(crate) fn code_input(label: &str, name: &str, text: &str) -> Markup {
    html! {
        div.field {
            label for=(name) { (label) }
            // Browsers strip the first newline in a textarea.
            textarea.code id=(name) name=(name) rows=(text.lines().count().clamp(6, 24)) spellcheck="false" { "\n" (text) }
        }
    }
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

/// Returns the options of a [`select`] for environments.
pub(crate) fn environment_options(all: &[Environment]) -> impl Iterator<Item = (&str, &str)> {
    all.iter().map(|environment| (environment.as_str(), environment.as_str()))
}

pub(crate) fn comment_input(comment: &str) -> Markup {
    html! {
        div.field {
            label for="comment" { "Comment" }
            input #comment name="comment" value=(comment) dir="auto" placeholder="Why are you making this change?";
        }
    }
}

pub(crate) fn next_page(label: &str, address: Option<String>) -> Markup {
    html! { @if let Some(address) = address { p { a href=(address) rel="next" { (label) } } } }
}

/// Renders preformatted text. The block is focusable so that it can be scrolled with the keyboard.
pub(crate) fn listing(label: &str, lines: &str) -> Markup {
    html! { pre tabindex="0" role="group" aria-label=(label) { (visible(lines)) } }
}

/// Renders a listing with a copy button, which only appears if JavaScript is enabled.
pub(crate) fn copyable(label: &str, lines: &str) -> Markup {
    // The listing shows invisible characters as symbols, which must not be copied.
    let original = lines.chars().any(|char| signs::of(char).is_some()).then_some(lines);
    html! {
        div.copyable {
            (listing(label, lines))
            button.copy type="button" hidden data-text=[original] aria-label={ "Copy " (label) } { (icon(Icon::Copy)) span role="status" { "Copy" } }
        }
    }
}

/// Renders links as tabs. Each item is a label, a URL and whether the tab is selected.
pub(crate) fn tabs(label: &str, items: impl IntoIterator<Item = (Markup, String, bool)>) -> Markup {
    html! {
        nav.tabs aria-label=(label) {
            @for (name, url, is_current) in items { a href=(url) aria-current=[is_current.then_some("true")] { (name) } }
        }
    }
}

/// Renders a tab for each environment that is used or `current`, and a menu for the others.
pub(crate) fn environment_tabs(
    first: Option<(Markup, String, bool)>,
    (readable, used): (&[Environment], &PerEnvironment),
    current: Option<Environment>,
    tab: impl Fn(Environment) -> (Markup, String),
) -> Markup {
    let (shown, others): (Vec<Environment>, Vec<_>) =
        readable.iter().partition(|at| used.contains_key(at) || Some(**at) == current);
    let shown = shown.into_iter().map(|at| (tab(at), Some(at) == current));
    let shown = shown.map(|((label, url), is_current)| (label, url, is_current));
    html! {
        div.environments {
            (tabs("Environment", first.into_iter().chain(shown)))
            @if !others.is_empty() {
                details.menu {
                    summary { (short_on_phones("Other environments", "Other")) }
                    div.card { @for (label, url) in others.into_iter().map(&tab) { a href=(url) { (label) } } }
                }
            }
        }
    }
}

/// Explains why a list is empty and what to do next, and links to a page in the manual.
pub(crate) fn empty_state(title: &str, next_step: &Markup, manual_page: &str) -> Markup {
    html! {
        div.card.empty {
            h2 { (title) }
            div { (next_step) }
            a href=(manual_link(manual_page)) { (icon(Icon::Book)) "Read the guide" }
        }
    }
}

/// Renders a usage bar, which changes color as it fills up.
pub(crate) fn meter(label: &str, used: u64, total: u64) -> Markup {
    html! { meter aria-label=(label) value=(used) max=(total) low=(total / 10 * 8) high=(total / 10 * 9) optimum="0" {} }
}

pub(crate) fn updated_by(entry: &Entry) -> Markup {
    // A proposal is closed by its last approver, not by its author.
    let is_proposal = proposal_link(&entry.address).is_some();
    let review = if is_proposal { None } else { entry.review.as_deref() };
    html! { (relative_time(entry.updated_at_ms)) " by " (byline(&entry.updated_by, review)) }
}

/// Renders who wrote and who approved a change, such as `ada, approved by ben`.
pub(crate) fn byline(writer: &str, review: Option<&Review>) -> Markup {
    html! {
        (text(approvals::author(writer, review.map(|review| &*review.author))))
        @if let Some(review) = review {
            @if review.bypass.is_empty() { ", approved by " (text(review.approvers.join(", "))) }
            @else { ", without approval" }
        }
    }
}

/// Renders a relative time, with the exact time as a tooltip.
pub(crate) fn relative_time(at_ms: u64) -> Markup {
    let exact = llm_config_api_types::time(Some(timestamp(at_ms)));
    let relative = super::clock::now_ms().map(|now_ms| format_relative(at_ms, now_ms));
    html! { time datetime=(exact) title=(exact) { (relative.as_ref().unwrap_or(&exact)) } }
}

pub(crate) fn absolute_time(at_ms: u64) -> Markup {
    let exact = llm_config_api_types::time(Some(timestamp(at_ms)));
    let seconds = exact.split('.').next().unwrap_or_default().replace('T', " ");
    let relative = super::clock::now_ms().map(|now_ms| format_relative(at_ms, now_ms));
    html! { time datetime=(exact) title=[relative] { (seconds) " UTC" } }
}

fn format_relative(at_ms: u64, now_ms: u64) -> String {
    match (at_ms.abs_diff(now_ms) / 1_000, at_ms > now_ms) {
        (0, _) => "just now".to_owned(),
        (seconds, true) => format!("in {}", duration(seconds)),
        (seconds @ ..60, false) => format!("{seconds} s ago"),
        (seconds, false) => format!("{} ago", duration(seconds / 60 * 60)),
    }
}

/// Formats a duration in its two largest units, such as "1 h 59 min".
pub(crate) fn duration(seconds: u64) -> String {
    let days = if seconds < 172_800 { "day" } else { "days" };
    let (first, unit, second, subunit) = match seconds {
        0..60 => (seconds, "s", 0, ""),
        60..3_600 => (seconds / 60, "min", seconds % 60, "s"),
        3_600..86_400 => (seconds / 3_600, "h", seconds / 60 % 60, "min"),
        _ => (seconds / 86_400, days, seconds / 3_600 % 24, "h"),
    };
    if second == 0 {
        format!("{first} {unit}")
    } else {
        format!("{first} {unit} {second} {subunit}")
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
            (now + 7_140_000, "in 1 h 59 min"),
            (now - 86_400_000, "1 day ago"),
            (now - 400_000_000, "4 days 15 h ago"),
        ] {
            assert_eq!(format_relative(at, now), text);
        }
    }
}
