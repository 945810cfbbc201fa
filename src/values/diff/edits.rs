//! Pairs the removed and added lines of a diff, so that an edited line can be shown once.

use std::time::Duration;

use similar::{DiffTag, TextDiff};

use super::{DIFF_TIMEOUT, Tag, words};
use crate::json::RawValue;

/// How many added lines are compared with a removed one. This keeps the time linear.
const CANDIDATES: usize = 3;

/// A line of a diff that has one column.
#[derive(Debug, PartialEq, Eq)]
pub enum Unified {
    Whole(Tag, String),
    /// A line that keeps most of its words, as a sequence of unchanged, removed and added text.
    Edited(Vec<(Tag, String)>),
}

/// Returns the changed lines with context, or an empty list if the values are equal.
#[must_use]
pub fn unified(before: Option<&RawValue>, after: Option<&RawValue>) -> Vec<Unified> {
    let lines = super::of(before, after);
    let removed_count = lines.iter().filter(|(tag, _)| *tag == Tag::Removed).count();
    let timeout = DIFF_TIMEOUT / u32::try_from(removed_count.max(1)).unwrap_or(u32::MAX);
    let is_changed = |(tag, _): &(Tag, String)| matches!(tag, Tag::Removed | Tag::Added);
    let whole = |(tag, line): &(Tag, String)| Unified::Whole(*tag, line.clone());

    let mut result = Vec::new();
    for block in lines.chunk_by(|one, other| is_changed(one) && is_changed(other)) {
        let (added, others): (Vec<_>, Vec<_>) =
            block.iter().partition(|(tag, _)| *tag == Tag::Added);
        let mut added = &added[..];
        for old in others {
            let mut candidates = added.iter().take(CANDIDATES).enumerate();
            match candidates.find_map(|(index, new)| Some((index, edit(&old.1, &new.1, timeout)?)))
            {
                Some((index, pieces)) => {
                    result.extend(added[..index].iter().copied().map(whole));
                    result.push(Unified::Edited(pieces));
                    added = &added[index + 1..];
                }
                None => result.push(whole(old)),
            }
        }
        result.extend(added.iter().copied().map(whole));
    }
    result
}

/// Compares two lines by words. Returns `None` if less than half of the shorter line remains.
fn edit(old: &str, new: &str, timeout: Duration) -> Option<Vec<(Tag, String)>> {
    let [old_words, new_words] = [old, new].map(|line| Vec::from_iter(words(line)));
    let diff = TextDiff::configure().timeout(timeout).diff_slices(&old_words, &new_words);
    let mut pieces = Vec::new();
    let mut removed = String::new();
    let mut added = String::new();
    for (index, op) in diff.ops().iter().enumerate() {
        let (tag, old_range, new_range) = op.as_tag_tuple();
        let old_text = old_words[old_range].concat();
        // A replaced phrase is easier to read as one edit than word by word.
        let is_inside_phrase = old_text == " " && index > 0 && index + 1 < diff.ops().len();
        if tag == DiffTag::Equal && !is_inside_phrase {
            pieces.push((Tag::Removed, std::mem::take(&mut removed)));
            pieces.push((Tag::Added, std::mem::take(&mut added)));
            pieces.push((Tag::Same, old_text));
        } else {
            removed.push_str(&old_text);
            added.push_str(&new_words[new_range].concat());
        }
    }
    pieces.extend([(Tag::Removed, removed), (Tag::Added, added)]);
    pieces.retain(|(_, text)| !text.is_empty());

    let length = |text: &str| text.chars().filter(|char| !char.is_whitespace()).count();
    let kept = pieces.iter().filter(|(tag, _)| *tag == Tag::Same);
    let kept: usize = kept.map(|(_, text)| length(text)).sum();
    let is_similar = kept > 0 && kept * 2 >= length(old).min(length(new));
    is_similar.then_some(pieces)
}

#[cfg(test)]
mod tests {
    use crate::json::to_raw_value;

    use super::*;

    fn diff(old: &str, new: &str) -> Vec<Unified> {
        let [old, new] = [old, new].map(|text| to_raw_value(&format!("top\n{text}")).unwrap());
        unified(Some(&old), Some(&new))
    }

    #[test]
    fn pairs_an_edited_line_across_an_inserted_one() {
        let edit = [
            (Tag::Same, "Refund within "),
            (Tag::Removed, "30 days"),
            (Tag::Added, "two weeks"),
            (Tag::Same, " of delivery."),
        ];
        assert_eq!(
            diff(
                "Refund within 30 days of delivery.",
                "Smile\nRefund within two weeks of delivery."
            ),
            [
                Unified::Whole(Tag::Same, "top".into()),
                Unified::Whole(Tag::Added, "Smile".into()),
                Unified::Edited(edit.map(|(tag, text)| (tag, text.to_owned())).into()),
            ]
        );
    }

    #[test]
    fn both_values_can_be_read_from_the_diff() {
        let texts = ["a b c d", "a x y d", "a b c d\na b c e", "z\na  b c d ", "q r\n\na b d", "a"];
        for (old, new) in texts.iter().flat_map(|old| texts.map(|new| (*old, new))) {
            let side = |other: Tag| {
                let lines = diff(old, new).into_iter().filter_map(|line| match line {
                    Unified::Whole(tag, text) => (tag != other).then_some(text),
                    Unified::Edited(pieces) => Some(
                        pieces
                            .into_iter()
                            .filter(|piece| piece.0 != other)
                            .map(|piece| piece.1)
                            .collect(),
                    ),
                });
                lines.skip(1).collect::<Vec<_>>().join("\n")
            };
            if old != new {
                assert_eq!([side(Tag::Added), side(Tag::Removed)], [old, new]);
            }
        }
    }
}
