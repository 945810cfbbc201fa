//! Prints data to stdout and messages to stderr. Text from the cluster is sanitized to prevent
//! terminal escape injection.

/// Like `eprintln!`, but sanitizes the text and does not panic if stderr is closed.
macro_rules! say {
    ($($args:tt)*) => { $crate::output::say(&format!($($args)*)) };
}

pub(crate) mod diff;
pub(crate) mod effects;
pub(crate) mod history;
pub(crate) mod notices;
pub(crate) mod plan;
pub(crate) mod proposal;
pub(crate) mod view;

use std::borrow::Cow;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write as _};

use anyhow::Context as _;
use comfy_table::{ContentArrangement, Table, presets};
use llm_config_values::yaml;
use serde::Serialize;

use crate::args::{Color, Format, Global};

const CELL_CHARS_MAX: usize = 100;
const LINE_CHARS_MAX: usize = 1_000;
const LIST_MAX: usize = 10;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Output {
    pub(crate) format: Format,
    pub(crate) paint: Paint,
}

/// Applies ANSI colors if they are enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Paint(pub(crate) bool);

impl Paint {
    pub(crate) fn stdout(when: Color) -> Self {
        Self::on(when, io::stdout().is_terminal(), std::env::var_os)
    }

    pub(crate) fn stderr(when: Color) -> Self {
        Self::on(when, io::stderr().is_terminal(), std::env::var_os)
    }

    fn on(
        when: Color,
        terminal: bool,
        variable: impl Fn(&'static str) -> Option<OsString>,
    ) -> Self {
        // Per https://no-color.org, an empty value counts as unset.
        let set = |name| variable(name).filter(|value| !value.is_empty());
        let dumb = set("TERM").is_some_and(|term| term == "dumb");
        Self(match when {
            Color::Always => true,
            Color::Never => false,
            Color::Auto => terminal && set("NO_COLOR").is_none() && !dumb,
        })
    }

    pub(crate) fn good(self, text: &str) -> String {
        self.code("32", text)
    }

    pub(crate) fn bad(self, text: &str) -> String {
        self.code("31", text)
    }

    pub(crate) fn warn(self, text: &str) -> String {
        self.code("33", text)
    }

    pub(crate) fn faint(self, text: &str) -> String {
        self.code("36", text)
    }

    pub(crate) fn strong(self, text: &str) -> String {
        self.code("1", text)
    }

    fn code(self, code: &str, text: &str) -> String {
        if self.0 { format!("\u{1b}[{code}m{text}\u{1b}[0m") } else { text.to_owned() }
    }
}

impl Output {
    pub(crate) fn new(global: &Global) -> Self {
        let format = global.output.unwrap_or(Format::Table);
        Self { format, paint: Paint::stdout(global.color) }
    }

    /// Prints a document as JSON, YAML or a table.
    pub(crate) fn print<T: Serialize>(
        self,
        data: &T,
        table: impl FnOnce(&T) -> Table,
    ) -> anyhow::Result<()> {
        self.print_text(data, |data| table(data).trim_fmt() + "\n")
    }

    /// Prints a document as JSON or YAML. For the table format, prints the result of `text`
    /// instead.
    pub(crate) fn print_text<T: Serialize>(
        self,
        data: &T,
        text: impl FnOnce(&T) -> String,
    ) -> anyhow::Result<()> {
        match self.format {
            Format::Table => write(&text(data)),
            Format::Json => line(&serde_json::to_string_pretty(data)?),
            Format::Yaml => write(&yaml::of(data)?),
        }
    }

    /// Prints one item of a stream, as a JSON line, a YAML document or a line of text.
    pub(crate) fn print_one_of_many<T: Serialize>(
        self,
        data: &T,
        text: impl FnOnce(&T) -> String,
    ) -> anyhow::Result<()> {
        match self.format {
            Format::Table => line(&text(data)),
            Format::Json => line(&serde_json::to_string(data)?),
            Format::Yaml => write(&format!("---\n{}", yaml::of(data)?)),
        }
    }
}

/// Writes text to stdout verbatim. On a terminal, the text is sanitized and followed by a newline.
pub(crate) fn text(text: &str) -> anyhow::Result<()> {
    if io::stdout().is_terminal() { line(&sanitize(text)) } else { write(text) }
}

/// Writes a line to stdout.
pub(crate) fn line(text: &str) -> anyhow::Result<()> {
    write(&format!("{text}\n"))
}

/// Writes text to stdout and flushes it, so that errors such as a full disk are reported.
pub(crate) fn write(text: &str) -> anyhow::Result<()> {
    let mut stdout = io::stdout().lock();
    let text = if stdout.is_terminal() { without_c1(text) } else { text.into() };
    stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush())
        .context("cannot write to stdout")
}

/// Replaces C1 control characters, which some terminals interpret, with JSON-style escapes.
fn without_c1(text: &str) -> Cow<'_, str> {
    let is_c1 = |char| ('\u{7f}'..='\u{9f}').contains(&char);
    if !text.contains(is_c1) {
        return text.into();
    }
    let escape = |char| match is_c1(char) {
        true => format!("\\u{:04x}", u32::from(char)),
        false => char.to_string(),
    };
    text.chars().map(escape).collect()
}

/// Writes a sanitized message to stderr, ignoring write errors.
pub(crate) fn say(text: &str) {
    say_colored(&sanitize(text));
}

/// Writes already sanitized text to stderr, preserving color codes.
pub(crate) fn say_colored(text: &str) {
    let _closed = writeln!(io::stderr().lock(), "{text}");
}

/// Writes an informational message to stderr, but only if it is a terminal.
pub(crate) fn say_if_terminal(text: &str) {
    if io::stderr().is_terminal() {
        say(text);
    }
}

/// Returns true if a user can respond to a prompt.
pub(crate) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prompts for confirmation. Returns false if there is no terminal.
pub(crate) fn confirm(question: &str) -> anyhow::Result<bool> {
    if !is_interactive() {
        return Ok(false);
    }
    let mut stderr = io::stderr().lock();
    write!(stderr, "{question} [y/N] ")
        .and_then(|()| stderr.flush())
        .context("failed to prompt")?;
    let mut input = String::new();
    io::stdin().read_line(&mut input).context("failed to read from stdin")?;
    Ok(matches!(input.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

/// Builds a table with one row per item.
pub(crate) fn table<T, const N: usize>(
    header: [&str; N],
    items: impl IntoIterator<Item = T>,
    row: impl FnMut(T) -> [String; N],
) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    // Wrap only on a terminal that doesn't report zero width. Scripts expect one line per row.
    if io::stdout().is_terminal() && table.width().is_none_or(|columns| columns > 0) {
        table.set_content_arrangement(ContentArrangement::Dynamic);
    }
    table.set_header(header);
    table.add_rows(items.into_iter().map(row));
    table
}

/// Formats a list of names for a table cell, or `all` if the list is empty.
pub(crate) fn or_all(list: &[String]) -> String {
    if list.is_empty() { "all".to_owned() } else { cell(&list.join(",")) }
}

/// Formats an optional value, using a dash for `None`.
pub(crate) fn display_or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

pub(crate) fn yes_or_no(is: bool) -> String {
    if is { "yes" } else { "no" }.to_owned()
}

/// Joins items with commas, truncating long lists with "… and N more".
pub(crate) fn list(items: impl Iterator<Item = String>) -> String {
    let mut list: Vec<String> = items.collect();
    let more = list.len().saturating_sub(LIST_MAX);
    if more > 0 {
        list.truncate(LIST_MAX);
        list.push(format!("… and {more} more"));
    }
    list.join(", ")
}

/// Rewrites the request fields that a server message recommends as command-line options.
pub(crate) fn with_option_names(message: &str) -> String {
    message.replace("use `force`", "use `--force`").replace("use `prune`", "use `--prune`")
}

pub(crate) fn bytes(number: f64) -> String {
    llm_config_units::format_size(number as u64)
}

pub(crate) fn entries(count: usize) -> String {
    if count == 1 { "1 entry".to_owned() } else { format!("{count} entries") }
}

/// Formats a number with a noun that has a regular plural, such as "2 rollouts".
pub(crate) fn count(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Formats a duration in the largest unit that divides it evenly, such as 7d, 12h or 90m.
pub(crate) fn span(seconds: u64) -> String {
    let units = [("d", 86_400), ("h", 3_600), ("m", 60)];
    let fits =
        units.iter().find(|(_, length)| seconds >= *length && seconds.is_multiple_of(*length));
    fits.map_or_else(
        || format!("{seconds}s"),
        |(unit, length)| format!("{}{unit}", seconds / length),
    )
}

/// Replaces control characters other than newlines and tabs with visible symbols.
pub(crate) fn sanitize(text: &str) -> String {
    let escape = |char: char| match char {
        '\n' | '\t' => char.to_string(),
        '\r' => "␍".to_owned(),
        _ => visible(char),
    };
    text.chars().map(escape).collect()
}

fn visible(char: char) -> String {
    let char = if char.is_control() { '\u{fffd}' } else { char };
    llm_config_values::signs::of(char).unwrap_or_else(|| char.to_string())
}

/// Formats a name for a table cell, quoting it if it contains invisible characters.
pub(crate) fn name(text: &str) -> String {
    let literal = format!("{text:?}");
    let visible = text.trim() == text && literal.len() == text.len() + 2;
    cell(if visible { text } else { &literal })
}

/// Formats text for a table cell, using a dash if it is empty so that columns stay aligned.
pub(crate) fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { cell(text) }
}

/// Sanitizes and truncates text for a table cell.
pub(crate) fn cell(text: &str) -> String {
    truncate(text, CELL_CHARS_MAX)
}

/// Sanitizes a server message and limits it to one line.
pub(crate) fn one_line(text: &str) -> String {
    truncate(text, LINE_CHARS_MAX)
}

fn truncate(text: &str, chars_max: usize) -> String {
    let mut line: String = text.chars().take(chars_max).map(visible).collect();
    if text.chars().nth(chars_max).is_some() {
        line.push('…');
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_sanitized_and_truncated() {
        assert_eq!(cell("a\u{1b}[31m\nb"), "a\u{fffd}[31m\u{fffd}b");
        assert_eq!(cell(&"x".repeat(500)).chars().count(), CELL_CHARS_MAX + 1);
        assert_eq!(cell(&"x".repeat(CELL_CHARS_MAX)).chars().count(), CELL_CHARS_MAX);
    }

    #[test]
    fn escapes_c1_characters() {
        assert_eq!(without_c1("\"ü\u{9b}31m\""), "\"ü\\u009b31m\"");
    }

    #[test]
    fn detects_color_support() {
        let on = |when, terminal, set: Option<(&str, &str)>| {
            let variable = |name| {
                set.filter(|(known, _)| *known == name).map(|(_, value)| OsString::from(value))
            };
            Paint::on(when, terminal, variable).0
        };
        assert!(on(Color::Auto, true, None) && !on(Color::Auto, false, None));
        assert!(!on(Color::Auto, true, Some(("NO_COLOR", "1"))));
        assert!(on(Color::Auto, true, Some(("NO_COLOR", ""))));
        assert!(!on(Color::Auto, true, Some(("TERM", "dumb"))));
        assert!(on(Color::Always, false, Some(("NO_COLOR", "1"))));
        assert!(!on(Color::Never, true, None));
        assert_eq!(Paint(true).bad("x"), "\u{1b}[31mx\u{1b}[0m");
        assert_eq!(Paint(false).bad("x"), "x");
    }

    #[test]
    fn truncates_long_lists() {
        let list = |count: usize| list((0..count).map(|item| item.to_string()));
        assert_eq!(list(2), "0, 1");
        assert_eq!(list(LIST_MAX + 3), "0, 1, 2, 3, 4, 5, 6, 7, 8, 9, … and 3 more");
    }

    #[test]
    fn formats_durations() {
        let spans = [604_800, 43_200, 5_400, 61, 0].map(span);
        assert_eq!(spans, ["7d", "12h", "90m", "61s", "0s"]);
    }
}
