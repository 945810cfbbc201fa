//! Finds the words that people typed in a stored comment.
//!
//! The server wraps those words in generated text:
//!
//! | Writer | Stored comment |
//! |---|---|
//! | A proposal | `TITLE (ID by AUTHOR; approved by NAMES): COMMENT` |
//! | A rollout's step | `rollout by NAME, STEP: PREVIOUS COMMENT; NOTE` |
//!
//! Each step carries the previous comment over, so the two forms nest. Output for people shows
//! [`typed`], and takes the names from the version's fields.

/// The length of a proposal's ID.
const PROPOSAL_ID_BYTES: usize = 8;
/// The server cuts a comment at 4096 bytes, or up to three bytes earlier to keep a character whole.
const CUT_COMMENT_BYTES_MIN: usize = 4093;
const APPROVED: &str = "; approved by ";
/// The steps that change what users get. Every table shows that change next to the comment.
const VALUE_STEPS: [&str; 2] = ["step ", "for everybody"];
const PAUSE_STEPS: [&str; 2] = ["paused", "resumed"];

/// The fields of a version that say which parts of its comment were generated. Unlike the comment,
/// a writer can't forge them.
#[derive(Debug, Clone, Copy, Default)]
pub struct Fields<'a> {
    /// The proposal that wrote the version.
    pub proposal: Option<Proposal<'a>>,
    /// The rollout that the version belongs to, or whose promotion wrote it.
    pub rollout_id: Option<u64>,
}

/// The part of a version's review that identifies its proposal.
#[derive(Debug, Clone, Copy)]
pub struct Proposal<'a> {
    /// Empty in the review of a bypass, which generates no text.
    pub id: &'a str,
    pub author: &'a str,
    pub approvers: &'a [String],
}

/// Returns the words that people typed, joined with semicolons. The comment of a version without
/// `fields` is returned whole, whatever it looks like.
///
/// A rollout's pause or resumption keeps its name, such as `paused`, because no value shows it.
#[must_use]
pub fn typed(comment: &str, fields: Fields<'_>) -> String {
    let proposal = fields.proposal.filter(|proposal| !proposal.id.is_empty());
    let (title, rest) =
        proposal.and_then(|proposal| split_title(comment, proposal)).unwrap_or(("", comment));
    let mut parts = Vec::new();
    if fields.rollout_id.is_some_and(|id| id > 0) {
        // A timed step has the review of the rollout's start, so the step precedes that title.
        push_rollout_parts(title, &mut parts);
        push_rollout_parts(rest, &mut parts);
    } else {
        parts.extend([title, rest]);
    }
    let mut distinct = Vec::new();
    for part in parts {
        if !part.is_empty() && !distinct.contains(&part) {
            distinct.push(part);
        }
    }
    distinct.join("; ")
}

/// Splits the comment that `proposal` generated into its title and the operation's own comment.
fn split_title<'c>(comment: &'c str, proposal: Proposal<'_>) -> Option<(&'c str, &'c str)> {
    let Proposal { id, author, approvers } = proposal;
    let credit = format!(" ({id} by {author}{APPROVED}{})", approvers.join(", "));
    if let Some((title, rest)) = comment.split_once(&credit) {
        return Some((title, rest.strip_prefix(": ").unwrap_or(rest)));
    }
    if comment.len() < CUT_COMMENT_BYTES_MIN {
        return None;
    }
    // A long title leaves room for only the start of the credit.
    let mut starts = comment.match_indices(" (").map(|(start, _)| start);
    let start = starts.find(|start| credit.starts_with(&comment[*start..]))?;
    Some((&comment[..start], ""))
}

/// Adds the typed parts of a rollout's comment, which repeats the comments of the earlier steps.
fn push_rollout_parts<'c>(mut comment: &'c str, parts: &mut Vec<&'c str>) {
    if let Some((step, reason)) = split_step(comment) {
        if PAUSE_STEPS.iter().any(|name| step.starts_with(name)) {
            parts.push(step);
        }
        comment = reason;
    }
    while let Some((title, rest)) = split_earlier_title(comment) {
        parts.push(title);
        comment = split_step(rest).map_or(rest, |(_, reason)| reason);
    }
    parts.push(comment);
}

/// Splits the result of [`crate::rollout::step_comment`] into the step's name and the reason.
fn split_step(comment: &str) -> Option<(&str, &str)> {
    let rest = comment.strip_prefix("rollout by ")?;
    let mut steps = rest.match_indices(", ").map(|(start, comma)| &rest[start + comma.len()..]);
    let is_step =
        |step: &&str| VALUE_STEPS.iter().chain(&PAUSE_STEPS).any(|name| step.starts_with(name));
    let step = steps.find(is_step)?;
    Some(step.split_once(": ").unwrap_or((step, "")))
}

/// Like [`split_title`], for the proposal of an earlier step. The version has no fields for that
/// proposal, so its credit is recognized by its form.
fn split_earlier_title(comment: &str) -> Option<(&str, &str)> {
    comment.match_indices(" (").find_map(|(start, opening)| {
        let (id, names) = comment[start + opening.len()..].split_at_checked(PROPOSAL_ID_BYTES)?;
        if !id.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit()) {
            return None;
        }
        let (_, approvers) = names.strip_prefix(" by ")?.split_once(APPROVED)?;
        // A name can contain parentheses too.
        approvers.match_indices(')').find_map(|(end, closing)| {
            let rest = &approvers[end + closing.len()..];
            let next = rest.strip_prefix(": ").or_else(|| rest.strip_prefix("; "));
            let rest = if rest.is_empty() { rest } else { next? };
            Some((&comment[..start], rest))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rollout::{Next, step_comment, step_name};

    const CREDIT: &str = "(vb57n7x2 by pam; approved by rex, evals)";
    const START: &str = "Try shorter (4vtybkvt by pam; approved by rex (ops))";

    fn typed_with(comment: &str, has_proposal: bool, rollout_id: Option<u64>) -> String {
        let approvers = ["rex".to_owned(), "evals".to_owned()];
        let proposal = Proposal { id: "vb57n7x2", author: "pam", approvers: &approvers };
        typed(comment, Fields { proposal: has_proposal.then_some(proposal), rollout_id })
    }

    #[test]
    fn proposal_keeps_its_title_and_the_comment_of_the_operation() {
        for (stored, expected) in [
            (format!("Shorter (really): yes {CREDIT}"), "Shorter (really): yes"),
            (format!("Shorter {CREDIT}: promoted from staging"), "Shorter; promoted from staging"),
            (format!("{START} {CREDIT}"), START),
        ] {
            assert_eq!(typed_with(&stored, true, None), expected);
        }
    }

    #[test]
    fn credit_that_was_cut_off_is_removed() {
        let title = "é".repeat(2_040);
        let stored = format!("{title} {CREDIT}");
        assert_eq!(typed_with(&stored[..4_096], true, None), title);
    }

    #[test]
    fn nested_steps_keep_each_title_and_note_once() {
        let guarded =
            format!("{} after 0 of 9 candidate uses failed", step_name(&Next::Share(10.into()), 1));
        let step = step_comment(START, "pam, jr", &guarded, "costs: fine");
        assert_eq!(typed_with(&step, false, Some(1)), "Try shorter; costs: fine");
        let proposed_step = format!("Try shorter (5vtybkvt by pam; approved by rex): {step}");
        let promotion = step_comment(&proposed_step, "pam", &step_name(&Next::Promotion, 1), "");
        let stored = format!("Looks good {CREDIT}: {promotion}");
        assert_eq!(typed_with(&stored, true, Some(1)), "Looks good; Try shorter; costs: fine");
    }

    #[test]
    fn timed_promotion_keeps_the_title_of_the_start() {
        let start = format!("Try shorter {CREDIT}");
        let stored = step_comment(&start, "pam", &step_name(&Next::Promotion, 1), "");
        assert_eq!(typed_with(&stored, true, Some(1)), "Try shorter");
    }

    #[test]
    fn only_a_pause_or_resumption_keeps_its_name() {
        for (step, reason, expected) in [
            ("step 10 %", "", ""),
            ("paused (too slow)", "why", "paused (too slow); why"),
            ("resumed, ignoring t1", "", "resumed, ignoring t1"),
        ] {
            let stored = step_comment(reason, "pam", step, "");
            assert_eq!(typed_with(&stored, false, Some(1)), expected);
        }
    }

    #[test]
    fn imitation_stays_whole() {
        let step = "rollout by pam, step 10 %: why";
        for comment in [&format!("Fine {CREDIT}"), step] {
            assert_eq!(typed_with(comment, false, None), comment);
            let bypass = Proposal { id: "", author: "", approvers: &[] };
            assert_eq!(
                typed(comment, Fields { proposal: Some(bypass), rollout_id: Some(0) }),
                comment
            );
        }
        assert_eq!(
            typed_with(&format!("Fine {CREDIT}: {step}"), true, None),
            format!("Fine; {step}")
        );
        assert_eq!(
            typed_with("rollout by hand, slowly: why", false, Some(1)),
            "rollout by hand, slowly: why"
        );
    }
}
