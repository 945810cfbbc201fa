//! Command-line arguments, with their environment variables and defaults.

mod changes;
mod clients;
mod cluster;
mod command;
mod contexts;
mod dashes;
mod documents;
mod entries;
mod environments;
mod global;
mod help;
mod identity;
mod ignored;
pub(crate) mod names;
mod operations;
mod plans;
mod policies;
mod rollouts;
mod run;
mod scope;
mod security;
mod shared;
mod suggestions;
mod units;

pub(crate) use changes::{ChangeTarget, Changes, Decide, ProposeOrWait};
pub(crate) use clients::{Clients, Selection, Wait};
pub(crate) use cluster::*;
pub use command::Cli;
pub(crate) use command::Command;
pub(crate) use contexts::*;
pub(crate) use documents::*;
pub(crate) use entries::*;
pub(crate) use environments::Environments;
pub(crate) use global::*;
pub(crate) use identity::{Bindings, CreateBinding, PutBinding, Users};
pub(crate) use operations::*;
pub(crate) use plans::{Apply, Diff, History, Promote, Revert};
pub(crate) use policies::Policies;
pub(crate) use rollouts::*;
pub(crate) use run::Run;
pub(crate) use scope::{Inherited, ListScope};
pub(crate) use security::*;
pub(crate) use shared::*;
pub(crate) use units::age;

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::read_from(std::iter::once("llm-config").chain(line.split_whitespace()))
    }

    #[test]
    fn cli_definition_is_valid() {
        Cli::command().debug_assert();
    }

    /// Splits an example into arguments, from `llm-config` up to the first redirection.
    fn words(example: &str) -> Vec<String> {
        let mut words = vec![String::new()];
        let mut quote = None;
        for char in example.chars() {
            match (quote, char) {
                (Some(open), char) if char == open => quote = None,
                (None, '\'' | '"') => quote = Some(char),
                (None, ' ') => words.push(String::new()),
                (_, char) => words.last_mut().unwrap().push(char),
            }
        }
        let binary_index = words.iter().position(|word| word == "llm-config").unwrap();
        let is_redirection = |word: &String| ["<", ">", "|", "<<<"].contains(&word.as_str());
        let arguments =
            words.into_iter().skip(binary_index).take_while(|word| !is_redirection(word));
        arguments.filter(|word| !word.is_empty()).collect()
    }

    #[test]
    fn help_examples_parse() {
        fn examples(command: &clap::Command, command_lines: &mut Vec<String>) {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            let help = help.replace("\\\n", "");
            let lines = help.lines().filter(|line| line.contains("llm-config "));
            command_lines.extend(lines.map(|line| line.trim().to_owned()));
            command.get_subcommands().for_each(|command| examples(command, command_lines));
        }
        let mut command_lines = Vec::new();
        examples(&Cli::command(), &mut command_lines);
        assert!(command_lines.len() > 40, "{command_lines:?}");
        for example in command_lines {
            if let Err(error) = Cli::read_from(words(&example)) {
                panic!("{example}: {error}");
            }
        }
    }

    #[test]
    fn rejects_invalid_arguments() {
        for line in [
            "",
            "get ns",
            "delete ns",
            "delete ns key --dry-run --propose why",
            "promote ns --from staging",
            "promote ns --from staging --to prod --dry-run --wait",
            "revert",
            "revert ns",
            "revert --to 1h",
            "revert ns --revision 1 --to 1h",
            "revert ns --to 2026-01-31T12:00:00",
            "history ns key --since 1h",
            "rollout abort ns key --dry-run --propose why",
            "delete ns key --prefix p",
            "get ns key --version x",
            "get ns key --version 1 --resolve",
            "set ns key",
            "set ns key 1 --propose",
            "edit ns key --propose why --dry-run",
            "delete ns --prefix p --propose why --in-parts",
            "import f --namespace n --propose why --in-parts",
            "change approve",
            "diff ns key",
            "diff ns key --from 1",
            "diff ns key --from 1 --to 2 --env-from a --env-to b",
            "import f.json",
            "import n f.json --namespace n",
            "export",
            "export n --namespace n",
            "audit list n --namespace n",
            "set ns key 1 --tag a --no-tags",
            "set ns key f --string --format yaml",
            "export --namespace n --format litellm --include-rollouts",
            "rollback ns key 1 --wait --dry-run",
            "rollback ns key 1 --wait --propose why",
            "rollback ns key 1 --client web",
            "set ns key 1 --wait --dry-run",
            "set ns key 1 --wait --propose why",
            "import ns f --wait --dry-run",
            "import ns f --wait --propose why",
            "change approve ns id --client-token prod",
            "clients --client=",
            "schema list ns --all",
            "txn",
            "txn f --set n k 1",
            "txn --set n k",
            "schema put ns key",
            "rollout start ns key",
            "rollout start ns key f --steps 1,x",
            "rollout start ns key f --abort-on alertname",
            "rollout start ns key f --string --format yaml",
            "rollout advance ns key --propose why --wait",
            "rollout pause ns key --propose why",
            "rollout abort ns key --force",
            "schema put ns key f --kind model",
            "watch",
            "watch ns --namespace-prefix n",
            "edit",
            "context",
            "context set",
            "get n k --color maybe",
            "cluster",
            "cluster add --id 4",
            "cluster promote 0",
            "cluster remove",
            "cluster replace 3",
            "backup",
            "backup create",
            "backup create --keep 3",
            "backup create store.backup --to dir",
            "backup create store.backup --keep 3",
            "backup create --to dir --keep 0",
            "backup create --to dir --keep 3 --max-age 3d",
            "backup download latest store.backup",
            "backup restore store.backup",
            "get ns key --token t --token-file f",
            "set ns key 1 --secret=maybe",
            "token create ci",
            "token create --role viewer",
            "token create web --app shop --env prod --role admin",
            "token create web --app shop --env prod --namespace other",
            "token create web --app shop --environments prod,staging",
            "token create web --app * --env prod",
            "token create web --app /* --env prod",
            "token create web --app= --env prod",
            "token create ci --role viewer --expires-in 5",
            "role put ops",
            "role put ops --grant read --file f",
            "role put ops --grant @ns",
            "role put ops --file f --description x",
            "audit list --limit 0",
            "keys rotate",
            "keys rotate all",
            "baseline",
            "baseline record --prometheus p:1",
            "baseline record --window 7d",
            "baseline record --prometheus p:1 --window 1m",
            "baseline compare",
            "ops",
            "ops daily --prometheus p:1 --metrics a:1",
            "ops daily --cluster c",
            "ops daily --since 1y",
            "status --timeout 0",
            "status --timeout nan",
            "status --output xml",
        ] {
            let error = parse(line).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn accepts_the_spellings_of_similar_commands() {
        for lines in [
            ["import n f --prune", "import n f --replace"],
            ["edit n k --string", "edit n k --text"],
            ["get n k --text", "get n k --string"],
            ["change get id", "change show id"],
            ["rollout show n k", "rollout get n k"],
        ] {
            let [alias, documented] = lines.map(|line| format!("{:?}", parse(line).unwrap()));
            assert_eq!(alias, documented);
        }
    }

    #[test]
    fn accepts_formats_that_help_omits() {
        for command in ["txn", "schema put n k"] {
            let help = parse(&format!("{command} --help")).unwrap_err().to_string();
            assert!(help.contains("--format") && !help.contains("langfuse"), "{help}");
            for format in ["json", "yaml", "dotenv", "litellm", "langfuse", "text"] {
                parse(&format!("{command} f --format {format}")).unwrap();
            }
        }
    }

    #[test]
    fn redacts_token() {
        let cli = parse("status --token lcm_hidden").unwrap();
        assert!(!format!("{cli:?}").contains("hidden"));
        let error = parse("status --token lcm_hidden --token-file f").unwrap_err().to_string();
        assert!(!error.contains("hidden"), "{error}");
    }

    #[test]
    fn secret_flag_value_requires_equals() {
        let secret = |line| match parse(line).unwrap().command {
            Command::Set(set) => set.secret,
            other => panic!("{other:?}"),
        };
        assert_eq!(secret("set n k -5"), None);
        assert_eq!(secret("set n k --secret 1"), Some(true));
        assert_eq!(secret("set n k 1 --secret=false"), Some(false));
    }
}
