//! Allows names and values to start with a dash, as 1 in 64 token IDs does.

use std::ffi::OsString;

use clap::builder::ValueParser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, CommandFactory as _, Error, FromArgMatches as _, Parser as _};

use super::command::Cli;
use super::shared::POSITIONAL_NAMESPACE;
use super::{help, suggestions};

const LOOKS_LIKE_OPTION: &str = "looks like an option; to pass it as a value, put `--` before it";

impl Cli {
    /// Parses the process's arguments, and exits on a usage error.
    #[must_use]
    pub fn read() -> Self {
        Self::read_from(std::env::args_os()).unwrap_or_else(|error| error.exit())
    }

    pub(crate) fn read_from<W: Into<OsString>>(
        args: impl IntoIterator<Item = W>,
    ) -> Result<Self, Error> {
        let args: Vec<OsString> = args.into_iter().map(Into::into).collect();
        let parse = |command| {
            let mut matches = lenient(command).try_get_matches_from(&args)?;
            Self::from_arg_matches_mut(&mut matches)
        };
        let error = match parse(Self::command()) {
            Err(error) => error,
            cli => return cli,
        };
        // `-e` and `-o` can also be ordinary names and values.
        if let Ok(cli) = parse(Self::command().mut_args(|arg| arg.short(None))) {
            return Ok(cli);
        }
        // Only the strict parser suggests corrections for a mistyped option.
        match Self::try_parse_from(&args) {
            Err(strict) if !is_about_long_option(&strict) => Err(with_better_help(error, &args)),
            result => result.map_err(|error| suggestions::related_option(error, &args)),
        }
    }
}

/// Groups the commands of a help page into sections, and removes misleading suggestions.
fn with_better_help(error: Error, args: &[OsString]) -> Error {
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let command = help::with_sections(lenient(Cli::command()));
            command.try_get_matches_from(args).err().unwrap_or(error)
        }
        ErrorKind::InvalidSubcommand => suggestions::only_for_typos(error),
        _ => error,
    }
}

/// Returns true if the error is about an argument that starts with `--`.
fn is_about_long_option(error: &Error) -> bool {
    let word = error.get(ContextKind::InvalidArg);
    matches!(word, Some(ContextValue::String(word)) if word.starts_with("--"))
}

fn lenient(command: Command) -> Command {
    let allow_dashes = |arg: Arg| {
        let is_string = arg.get_value_parser().type_id() == ValueParser::string().type_id();
        // An optional namespace would capture `-ojson`. `--namespace` accepts any name.
        if !is_string || arg.get_id() == POSITIONAL_NAMESPACE {
            return arg;
        }
        arg.allow_hyphen_values(true).value_parser(|text: &str| {
            let name = text.strip_prefix("--").unwrap_or_default();
            let is_option = name.starts_with(|char: char| char.is_ascii_alphabetic())
                && !name.contains(char::is_whitespace);
            if is_option { Err(LOOKS_LIKE_OPTION) } else { Ok(text.to_owned()) }
        })
    };
    command.mut_args(allow_dashes).mut_subcommands(lenient)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<String, Error> {
        let args = std::iter::once("llm-config").chain(line.split_whitespace());
        Cli::read_from(args).map(|cli| format!("{cli:?}"))
    }

    #[test]
    fn accepts_values_with_leading_dash() {
        for line in [
            "token revoke -YuJgGUl8XFn",
            "token revoke -hVuJgGUl8XFn",
            "token revoke --9JgGUl8XFn",
            "audit list --actor -YuJgGUl8XFn --limit 3",
            "audit list --key -YuJgGUl8XFn --output json",
            "get -YuJgGUl8XFn k --resolve",
            "get n --resolve -YuJgGUl8XFn",
            "list n --prefix -YuJgGUl8XFn",
            "set n k --string -YuJgGUl8XFn",
            "set n k 1 --tag a --tag -YuJgGUl8XFn",
            "set n k 1 --comment -YuJgGUl8XFn --description -",
            "txn --set n -YuJgGUl8XFn 1 --delete n k",
            "rollout abort n -YuJgGUl8XFn --comment x",
            "get n -- --YuJgGUl8XFn",
            "list n --prefix=--YuJgGUl8XFn",
        ] {
            let cli = read(line).unwrap_or_else(|error| panic!("{line}: {error}"));
            assert!(cli.contains("JgGUl8XFn\""), "{line}: {cli}");
        }
    }

    #[test]
    fn short_options_do_not_capture_values() {
        for (line, equivalent) in [
            ("get n k -e prod -o json", "get n k --env prod --output json"),
            ("-e prod get -o json n k", "get n k --env prod --output json"),
            ("get -ojson n k", "get n k --output json"),
            ("audit list -ojson", "audit list --output json"),
            ("rollout list -e prod", "rollout list --env prod"),
            ("set n k --string -e", "set n k --string -- -e"),
            ("set n -o 1", "set n -- -o 1"),
            ("set n -e 1 --env prod", "set --env prod n -- -e 1"),
            ("set n k 1 --comment -e", "set n k 1 --comment=-e"),
            ("token revoke -euJgGUl8XFn", "token revoke -- -euJgGUl8XFn"),
        ] {
            assert_eq!(read(line).unwrap(), read(equivalent).unwrap(), "{line}");
        }
    }

    #[test]
    fn rejects_mistyped_options() {
        for (line, hint) in [
            ("get n --resolv", "'--resolve'"),
            ("get n --resolv k", "'--resolve'"),
            ("set n k --strin", "'--string'"),
            ("list n --prefix --output json", "a value is required for '--prefix"),
            ("txn --set n k --dry-run", "3 values required"),
            ("token revoke --YuJgGUl8XFn", "-- --YuJgGUl8XFn"),
            ("get -n --resolv", "'--resolv' for '<KEY>': looks like an option"),
            ("token revoke -hVuJgGUl8XFn extra", "'extra'"),
            ("token revoke", "<ID>"),
        ] {
            let error = read(line).expect_err(line).to_string();
            assert!(error.contains(hint), "{line}: {error}");
        }
    }
}
