//! Line-based diffs of two values, with word-level highlighting in changed lines.

mod edits;

use std::ops::Range;
use std::time::Duration;

use similar::{ChangeTag, DiffTag, TextDiff};

use crate::json::{RawValue, Tree};
use crate::yaml;

pub use edits::{Unified, unified};

/// The time budget for finding a minimal diff. After it runs out, the diff is approximate.
const DIFF_TIMEOUT: Duration = Duration::from_millis(500);
/// Lines of context around a change.
const CONTEXT: usize = 3;
/// The maximum number of rows in a side-by-side diff.
const ROWS_MAX: usize = 2_000;

/// The kind of a diff line, or of a part of an edited line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tag {
    /// An unchanged context line.
    Same,
    /// A line that is only in the new value.
    Added,
    /// A line that is only in the old value.
    Removed,
    /// A marker for omitted unchanged lines.
    Gap,
}

/// Returns the changed lines with context, or an empty list if the values are equal.
fn of(before: Option<&RawValue>, after: Option<&RawValue>) -> Vec<(Tag, String)> {
    let tree =
        |value: &RawValue| Tree::of(value).unwrap_or_else(|| Tree::Plain(value.get().into()));
    let texts = texts([before.map(tree).as_ref(), after.map(tree).as_ref()]);
    let [before, after] = texts.each_ref().map(|text| lines(text));
    let diff = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_slices(&before, &after);
    let mut lines = Vec::new();
    for group in diff.grouped_ops(CONTEXT) {
        if !lines.is_empty() {
            lines.push((Tag::Gap, "…".to_owned()));
        }
        for change in group.iter().flat_map(|op| diff.iter_changes(op)) {
            let tag = match change.tag() {
                ChangeTag::Delete => Tag::Removed,
                ChangeTag::Insert => Tag::Added,
                ChangeTag::Equal => Tag::Same,
            };
            lines.push((tag, change.value().to_string()));
        }
    }
    lines
}

/// Renders both values in the same format, keeping the line breaks in multiline strings.
pub fn texts(values: [Option<&Tree>; 2]) -> [String; 2] {
    let present = || values.iter().flatten();
    let is_multiline = present().any(|value| value.has_char('\n'));
    let all_strings = present().all(|value| value.as_str().is_some());
    let are_indentable = present().all(|value| value.is_indentable());
    values.map(|value| match value {
        None => String::new(),
        Some(value) if !are_indentable => value.compact(),
        Some(Tree::String(text)) if is_multiline && all_strings => text.clone(),
        Some(value) if is_multiline => {
            yaml::shown(value).strip_suffix('\n').unwrap_or_default().into()
        }
        Some(value) => value.pretty(),
    })
}

fn lines(text: &str) -> Vec<&str> {
    text.split('\n').filter(|_| !text.is_empty()).collect()
}

/// A line on one side of a side-by-side diff.
#[derive(Debug, PartialEq, Eq)]
pub struct Line {
    pub number: usize,
    /// The segments of the line, each with a flag that is set if the segment changed.
    pub pieces: Vec<(bool, String)>,
}

/// A row of a side-by-side diff.
#[derive(Debug, PartialEq, Eq)]
pub enum Row {
    Same([Line; 2]),
    Changed([Option<Line>; 2]),
    /// The number of unchanged lines omitted here.
    Gap(usize),
}

/// The first rows of a side-by-side diff.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Rows {
    pub shown: Vec<Row>,
    /// The number of rows after the first [`ROWS_MAX`].
    pub omitted: usize,
}

impl Rows {
    /// Counts `count` more rows, and returns how many of them are shown.
    fn admit(&mut self, count: usize) -> usize {
        let admitted = count.min(ROWS_MAX - self.shown.len());
        self.omitted += count - admitted;
        admitted
    }

    fn add_gap(&mut self, lines: usize) {
        if lines > 0 && self.admit(1) == 1 {
            self.shown.push(Row::Gap(lines));
        }
    }
}

/// Returns a side-by-side diff, which is empty if the inputs are equal. If `whole` is set, all
/// unchanged lines are included.
pub fn rows(before: &str, after: &str, whole: bool) -> Rows {
    let (before, after) = (lines(before), lines(after));
    let diff = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_slices(&before, &after);
    let timeout = DIFF_TIMEOUT / diff.ops().len().clamp(1, ROWS_MAX) as u32;
    let mut rows = Rows::default();
    let mut next = 0;
    for op in diff.grouped_ops(if whole { before.len() } else { CONTEXT }).concat() {
        let (tag, old, new) = op.as_tag_tuple();
        rows.add_gap(old.start.saturating_sub(next));
        next = next.max(old.end);

        // Only the lines that are shown are copied and compared by words.
        let count = rows.admit(old.len().max(new.len()));
        if count == 0 {
            continue;
        }
        let [old, new] = [old, new].map(|lines| lines.start..lines.end.min(lines.start + count));
        if tag == DiffTag::Equal {
            let line =
                |at: usize, text: &str| Line { number: at + 1, pieces: vec![(false, text.into())] };
            rows.shown.extend(
                old.zip(new).map(|(a, b)| Row::Same([line(a, before[a]), line(b, after[b])])),
            );
            continue;
        }
        let mut sides = by_words([(&before, old), (&after, new)], timeout).map(Vec::into_iter);
        rows.shown.extend((0..count).map(|_| Row::Changed(sides.each_mut().map(Iterator::next))));
    }
    if !rows.shown.is_empty() {
        rows.add_gap(before.len() - next);
    }
    rows
}

/// Computes a word-level diff between a range of lines and its replacement.
fn by_words(sides: [(&[&str], Range<usize>); 2], timeout: Duration) -> [Vec<Line>; 2] {
    let [old, new] = sides.each_ref().map(|(lines, range)| {
        let words = lines[range.clone()].iter().flat_map(|line| words(line).chain(["\n"]));
        words.collect::<Vec<_>>()
    });
    let diff = TextDiff::configure().timeout(timeout).diff_slices(&old, &new);
    [(0, ChangeTag::Insert), (1, ChangeTag::Delete)].map(|(side, other_side_tag)| {
        let (mut lines, mut pieces) = (Vec::new(), Vec::<(bool, String)>::new());
        for change in diff.iter_all_changes().filter(|change| change.tag() != other_side_tag) {
            let (differs, word): (bool, &str) = (change.tag() != ChangeTag::Equal, change.value());
            match pieces.last_mut() {
                _ if word == "\n" => {
                    let number = sides[side].1.start + lines.len() + 1;
                    lines.push(Line { number, pieces: std::mem::take(&mut pieces) });
                }
                Some((last, text)) if *last == differs => text.push_str(word),
                _ => pieces.push((differs, word.to_owned())),
            }
        }
        lines
    })
}

/// Splits a line into alphanumeric runs and single other characters. Chinese and Japanese are split
/// into characters because they don't put spaces between words.
pub(crate) fn words(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let mut pairs = rest.chars().zip(rest.char_indices().skip(1));
        let boundary = pairs.find(|(previous, (_, next))| !are_joined(*previous, *next));
        let end = boundary.map_or(rest.len(), |(_, (at, _))| at);
        let word;
        (word, rest) = rest.split_at(end);
        Some(word)
    })
}

/// Returns whether two adjacent characters belong to one word or emoji.
fn are_joined(previous: char, next: char) -> bool {
    const JOINER: char = '\u{200d}';
    let is_word_char =
        |char: char| char.is_alphanumeric() && !('\u{2e80}'..='\u{9fff}').contains(&char);
    let is_flag_letter = |char: char| ('\u{1f1e6}'..='\u{1f1ff}').contains(&char);
    // Combining accents, the emoji variation selector and skin tones.
    let is_modifier =
        matches!(next, '\u{300}'..='\u{36f}' | '\u{fe0f}' | '\u{1f3fb}'..='\u{1f3ff}');
    let pair = [previous, next];
    is_modifier
        || pair.contains(&JOINER)
        || pair.into_iter().all(is_word_char)
        || pair.into_iter().all(is_flag_letter)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marked(before: &str, after: &str) -> Vec<String> {
        let lines = rows(before, after, false).shown.into_iter().flat_map(|row| match row {
            Row::Changed(sides) => sides,
            _ => [None, None],
        });
        let pieces = lines.flatten().flat_map(|line| line.pieces);
        pieces.filter(|(differs, _)| *differs).map(|(_, text)| text).collect()
    }

    #[test]
    fn highlights_only_changed_words() {
        assert_eq!(marked("a\nBe brief, and kind.", "a\nBe short, and kind."), ["brief", "short"]);
        assert_eq!(marked("请用中文回答", "请用英文回答"), ["中", "英"]);
        assert_eq!(marked("كن لطيفا دائما", "كن موجزا دائما"), ["لطيفا", "موجزا"]);
        assert_eq!(rows("a\nb", "a\nb", true), Rows::default());
    }

    #[test]
    fn multiline_strings_show_whitespace_changes() {
        let endings = ["", "\n", "\n\n", "\n\n\n", " ", "\r\n", "\t"];
        let prompt =
            |end| Tree::Array(vec![Tree::String(format!("\n\tYou write.\r\nBe brief.{end}"))]);
        for (one, other) in
            endings.iter().flat_map(|one| endings.iter().map(move |other| (one, other)))
        {
            let [before, after] = texts([Some(&prompt(one)), Some(&prompt(other))]);
            assert!(before.contains("\n  Be brief."), "{before}");
            assert_eq!(
                rows(&before, &after, false).shown.is_empty(),
                one == other,
                "{one:?} {other:?}"
            );
        }
    }

    #[test]
    fn gaps_count_omitted_lines() {
        let text = |word| format!("{}{word}{}", "a\n".repeat(10), "\nb".repeat(20));
        let short = rows(&text("x"), &text("y"), false).shown;
        assert_eq!((short.first(), short.last()), (Some(&Row::Gap(7)), Some(&Row::Gap(17))));
        assert_eq!(rows(&text("x"), &text("y"), true).shown.len(), 31);
    }

    #[test]
    fn builds_only_the_rows_that_are_shown() {
        let diff = rows(&"a\n".repeat(2_500), &"b\n".repeat(3_000), false);
        // The empty last line is unchanged context.
        assert_eq!((diff.shown.len(), diff.omitted), (2_000, 1_001));
        let line = |text: &str| Some(Line { number: 2_000, pieces: vec![(true, text.into())] });
        assert_eq!(diff.shown.last(), Some(&Row::Changed([line("a"), line("b")])));
    }
}
