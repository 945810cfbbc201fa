//! Corrects clap's suggestions for unknown commands and options.
//!
//! clap suggests any command that has enough letters in common, even if it does the opposite:
//! `erase` for `create`, or `rollout advance` for `rollout cancel`.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, CommandFactory as _, Error};

use super::command::Cli;

/// Options that users mistake for another one. They aren't aliases, because the other option can do
/// more than the user intends.
const RELATED_OPTIONS: [(&str, &str); 4] =
    [("--yes", "force"), ("--force", "yes"), ("--replace", "prune"), ("--text", "string")];

/// Describes the command's own option if the user passed a related option of another command.
pub(super) fn related_option(mut error: Error, args: &[OsString]) -> Error {
    if error.kind() == ErrorKind::UnknownArgument
        && let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidArg)
        && let Some(tip) = describe_related(unknown, args)
    {
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn describe_related(unknown: &str, args: &[OsString]) -> Option<String> {
    let (_, related) = RELATED_OPTIONS.into_iter().find(|(name, _)| *name == unknown)?;
    let command = selected_command(args)?;
    let option = command.get_arguments().find(|arg| arg.get_long() == Some(related))?;
    Some(format!("this command has '--{related}': {}", option.get_help()?))
}

fn selected_command(args: &[OsString]) -> Option<Command> {
    let mut command = Cli::command();
    let mut matches = command.clone().ignore_errors(true).try_get_matches_from(args).ok()?;
    while let Some((name, nested)) = matches.remove_subcommand() {
        command = command.find_subcommand(name).cloned()?;
        matches = nested;
    }
    Some(command)
}

/// Limits the suggestions for an unknown command to likely typos.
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
    fn describes_related_option_without_accepting_it() {
        for (line, expected) in [
            ("revert --revision 1 --yes", "has '--force': Accept conflicts"),
            ("-e prod rollout promote n k --yes", "has '--force': Promote even if"),
            ("promote n --from dev --to prod --force", "has '--yes': Accept all conflicts"),
            ("promote n --from dev --to prod --replace", "has '--prune': Also delete"),
        ] {
            let error = Cli::read_from(format!("llm-config {line}").split(' ')).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{line}");
            assert!(error.to_string().contains(expected), "{error}");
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
