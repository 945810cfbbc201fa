//! Parses case files, their steps and the arguments of a step.

use std::collections::VecDeque;
use std::sync::LazyLock;
use std::time::Duration;

use fancy_regex::Regex;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::skips;

#[derive(Clone)]
pub(super) struct Case {
    pub name: String,
    pub steps: Vec<String>,
}

/// Returns the cases in a file that aren't skipped, one for each `with` row.
pub(super) fn cases(file: &str, text: &str) -> Vec<Case> {
    let text = text.split("\n ").map(|part| part.trim_start_matches(' '));
    let text = text.collect::<Vec<_>>().join(" ");
    let is_skipped = |section: &str| lines(section).any(skips::is_allowed);
    let mut sections = text.split("\n## ");
    assert_eq!(lines(sections.next().unwrap()).next(), None, "{file}: line outside a case");

    let mut cases = Vec::new();
    for section in sections.filter(|section| !is_skipped(section)) {
        let (title, body) = section.split_once('\n').unwrap();
        let (rows, steps): (Vec<_>, Vec<_>) =
            lines(body).map(str::to_owned).partition(|line| line.starts_with("with "));
        let case = Case { name: format!("{file}: {title}"), steps };
        cases.extend(rows.iter().map(|row| case.with(&row["with ".len()..])));
        if rows.is_empty() {
            cases.push(case);
        }
    }
    cases
}

/// Returns the lines that apply to the Rust SDK, without their prefixes.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    let is_prefix =
        |sdks: &str| sdks.split(',').all(|sdk| ["python", "node", "rust"].contains(&sdk));
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.filter_map(move |line| match line.split_once(": ") {
        Some((sdks, rest)) if is_prefix(sdks) => sdks.contains("rust").then_some(rest),
        _ => Some(line),
    })
}

impl Case {
    fn with(&self, row: &str) -> Self {
        let mut steps = self.steps.clone();
        for (number, column) in (1..).zip(row.split(" | ")) {
            for step in &mut steps {
                *step = step.replace(&format!("${number}"), column);
            }
        }
        Self { name: format!("{} [{row:.60}]", self.name), steps }
    }
}

/// `[until | repeat N] COMMAND ARGUMENTS [-> EXPECTED]`
pub(super) struct Step<'a> {
    pub until: bool,
    pub repeat: usize,
    pub command: &'a str,
    pub arguments: &'a str,
    pub expected: &'a str,
}

impl<'a> Step<'a> {
    pub(super) fn parse(line: &'a str) -> Self {
        let first_word = |text: &'a str| text.split_once(' ').unwrap_or((text, ""));
        let (call, expected) = line.split_once(" -> ").unwrap_or((line, ""));
        let (until, (repeat, call)) = match first_word(call) {
            ("until", rest) => (true, ("1", rest)),
            ("repeat", rest) => (false, first_word(rest)),
            _ => (false, ("1", call)),
        };
        let (command, arguments) = first_word(call);
        Self { until, repeat: repeat.parse().unwrap(), command, arguments, expected }
    }
}

/// A list such as `1, "a", name: {key: 2}`. Reading a value removes it, so that the runner can
/// detect the arguments that a command doesn't support.
#[derive(Debug)]
pub(super) struct Arguments {
    pub positional: VecDeque<Value>,
    pub named: Map<String, Value>,
}

impl Arguments {
    pub(super) fn parse(text: &str) -> Self {
        static TOKEN: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r#""(?:\\.|[^"\\])*"|[[:word:].*/-]+:|."#).unwrap());
        let (mut positional, mut named, mut depth) = (String::new(), String::new(), 0);
        for token in TOKEN.find_iter(text).map(|found| found.unwrap().as_str()) {
            depth += i32::from(matches!(token, "[" | "{")) - i32::from(matches!(token, "]" | "}"));
            let key = token.strip_suffix(':').filter(|key| !key.is_empty());
            let is_named = !named.is_empty() || key.is_some() && depth == 0;
            let json = if is_named { &mut named } else { &mut positional };
            *json += &key.map_or(token.to_owned(), |key| format!("\"{key}\":"));
        }
        let json = format!("[[{}], {{{named}}}]", positional.trim_end_matches([',', ' ']));
        let (positional, named) = serde_json::from_str(&json).expect(text);
        Self { positional, named }
    }

    /// Takes the next positional value. A missing value is read as `null`.
    pub(super) fn take<T: DeserializeOwned>(&mut self) -> T {
        let value = self.positional.pop_front().unwrap_or_default();
        T::deserialize(&value).unwrap_or_else(|error| panic!("invalid argument {value}: {error}"))
    }

    pub(super) fn text(&mut self) -> String {
        self.take()
    }

    /// Takes the remaining positional values.
    pub(super) fn rest<T: DeserializeOwned>(&mut self) -> Vec<T> {
        (0..self.positional.len()).map(|_| self.take()).collect()
    }

    pub(super) fn option<T: DeserializeOwned>(&mut self, name: &str) -> Option<T> {
        Some(serde_json::from_value(self.named.shift_remove(name)?).expect(name))
    }

    pub(super) fn flag(&mut self, name: &str) -> bool {
        self.option(name).unwrap_or(false)
    }

    pub(super) fn seconds(&mut self, name: &str) -> Option<Duration> {
        self.option(name).map(Duration::from_secs_f64)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.positional.is_empty() && self.named.is_empty()
    }
}
