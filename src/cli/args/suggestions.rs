//! Limits the suggestions for an unknown command to likely typos.
//!
//! clap suggests any command that has enough letters in common, even if it does the opposite:
//! `erase` for `create`, or `rollout advance` for `rollout cancel`.

use clap::Error;
use clap::error::{ContextKind, ContextValue};

pub(super) fn only_for_typos(mut error: Error) -> Error {
    if let Some(ContextValue::Strings(mut commands)) =
        error.remove(ContextKind::SuggestedSubcommand)
        && let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand)
    {
        commands.retain(|command| is_typo(word, command));
        if commands.is_empty() {
            // Otherwise, clap prints a blank line for its empty list of other tips.
            error.remove(ContextKind::Suggested);
        } else {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(commands));
        }
    }
    error
}

/// Returns true if `word` is a misspelling, an abbreviation or the plural of `command`.
fn is_typo(word: &str, command: &str) -> bool {
    let shares_prefix =
        |length| word.chars().zip(command.chars()).take(length).all(|(left, right)| left == right);
    let max_edits = if shares_prefix(1) { 2 } else { 1 };
    shares_prefix(4) || strsim::osa_distance(word, command) <= max_edits
}

#[cfg(test)]
mod tests {
    use crate::args::Cli;

    fn tip(line: &str) -> Option<String> {
        let args = std::iter::once("llm-config").chain(line.split_whitespace());
        let error = Cli::read_from(args).unwrap_err().to_string();
        assert!(error.contains("unrecognized subcommand"), "{error}");
        assert!(!error.contains("\n\n\n"), "{error}");
        error.lines().find(|line| line.contains("tip:")).map(str::to_owned)
    }

    #[test]
    fn does_not_suggest_unrelated_commands() {
        for line in [
            "create shop model",
            "rename shop old new",
            "restore shop model --env production",
            "rotate",
            "rm",
            "env rename qa test",
            "rollout cancel shop model",
            "change disapprove",
        ] {
            assert_eq!(tip(line), None, "{line}");
        }
    }

    #[test]
    fn suggests_commands_for_typos() {
        for (line, command) in [
            ("histroy", "history"),
            ("History", "history"),
            ("del", "delete"),
            ("ls", "list"),
            ("policies", "policy"),
            ("rollout abrot", "abort"),
            ("cluster transfer", "transfer-leader"),
        ] {
            let tip = tip(line).unwrap_or_default();
            assert!(tip.ends_with(&format!(": '{command}'")), "{line}: {tip}");
        }
    }
}
