//! The global options that each command ignores.

use super::{
    Audit, Backup, Bans, Bindings, Cli, Cluster, Command, Contexts, Environments, ExportFormat,
    Keys, Policies, Roles, Schemas, Tokens, Users, full_name,
};
use crate::error::Usage;

impl Cli {
    /// Rejects an `--env` that a writing command can't honor, because the write would reach further
    /// than the user intended. A context's environment is only a default, so it is never rejected.
    pub(crate) fn check_environment(&self) -> Result<(), Usage> {
        let Some(environment) = &self.global.env else { return Ok(()) };
        if let Command::Promote(args) = &self.command
            && args.to != full_name(environment)
        {
            return Err(Usage(format!(
                "--env is {environment}, but this promotion writes to {}; remove --env or change --to",
                args.to
            )));
        }
        if self.command.uses_environment() || self.command.can_ignore_environment() {
            return Ok(());
        }
        Err(Usage(
            "this command can't be limited to one environment; remove --env to run it".to_owned(),
        ))
    }

    /// Returns the global options on the command line that have no effect on the command.
    pub(crate) fn ignored_options(&self) -> Vec<&'static str> {
        let Self { global, command } = self;
        let is_online = command.uses_connection();
        let connects = is_online || matches!(command, Command::Context(Contexts::Set(_)));
        let reads_context = match command {
            Command::Context(command) => matches!(command, Contexts::Show { name: None }),
            Command::Man { .. } | Command::Completions { .. } => false,
            _ => true,
        };
        let options = [
            ("--env", global.env.is_some(), command.uses_environment()),
            ("--output", global.output.is_some(), command.uses_output()),
            ("--context", global.context.is_some(), reads_context),
            ("--timeout", global.timeout.is_some(), is_online),
            ("--endpoints", !global.endpoints.is_empty(), connects),
            ("--token", global.credentials.token.is_some(), connects),
            ("--token-file", global.credentials.token_file.is_some(), connects),
            ("--tls-ca", global.tls.tls_ca.is_some(), connects),
            ("--tls-cert", global.tls.tls_cert.is_some(), connects),
            ("--tls-key", global.tls.tls_key.is_some(), connects),
        ];
        let ignored = options.into_iter().filter(|(_, is_set, is_used)| *is_set && !is_used);
        ignored.map(|(name, ..)| name).collect()
    }
}

impl Command {
    fn uses_environment(&self) -> bool {
        match self {
            Self::Diff(args) => args.environments().is_none(),
            Self::Audit(command) => matches!(command, Audit::List(_) | Audit::Export(_)),
            Self::Token(command) => matches!(command, Tokens::Create(_)),
            Self::Binding(command) => matches!(command, Bindings::Create(_) | Bindings::Put(_)),
            Self::Context(command) => matches!(command, Contexts::Set(_)),
            Self::Policy(command) => !matches!(command, Policies::ForgetCheck { .. }),
            // `role put` rejects the option.
            Self::Role(command) => matches!(command, Roles::Put(_)),
            Self::Get(_)
            | Self::Set(_)
            | Self::Edit(_)
            | Self::Delete(_)
            | Self::List(_)
            | Self::History(_)
            | Self::Rollback(_)
            | Self::Revert(_)
            | Self::Promote(_)
            | Self::Erase(_)
            | Self::Resolve(_)
            | Self::Search(_)
            | Self::Preview(_)
            | Self::Watch(_)
            | Self::Txn(_)
            | Self::Import(_)
            | Self::Export(_)
            | Self::Run(_)
            | Self::Change(_)
            | Self::Rollout(_)
            | Self::Clients(_)
            | Self::Check(_)
            | Self::Mcp { .. } => true,
            _ => false,
        }
    }

    /// Returns true if an unused `--env` is harmless, because the command only reads.
    fn can_ignore_environment(&self) -> bool {
        match self {
            Self::Audit(Audit::Retention(args)) => {
                args.max_age.is_none() && args.max_bytes.is_none()
            }
            Self::Token(Tokens::Suspension { after, off, .. }) => after.is_none() && !off,
            Self::Audit(Audit::Verify)
            | Self::Backup(Backup::List { .. } | Backup::Download(_) | Backup::Verify { .. })
            | Self::Ban(Bans::List)
            | Self::Binding(Bindings::Get { .. } | Bindings::List)
            | Self::Cluster(Cluster::List)
            | Self::Context(Contexts::List | Contexts::Show { .. })
            | Self::Env(Environments::List)
            | Self::Keys(Keys::List | Keys::Status { .. })
            | Self::Role(Roles::List | Roles::Get { .. })
            | Self::Schema(Schemas::Get(_) | Schemas::List(_))
            | Self::Token(Tokens::List)
            | Self::User(Users::List { .. })
            | Self::Baseline(_)
            | Self::Debug(_)
            | Self::Diff(_)
            | Self::Namespaces(_)
            | Self::Ops(_)
            | Self::Status(_)
            | Self::Whoami
            | Self::Man { .. }
            | Self::Completions { .. } => true,
            _ => false,
        }
    }

    fn uses_output(&self) -> bool {
        match self {
            Self::Get(args) => !args.string,
            Self::Export(args) => args.format != Some(ExportFormat::Dotenv),
            Self::Import(args) => args.dry_run || args.propose.why.is_some(),
            Self::Delete(args) => args.key.is_some() || args.dry_run || args.propose.why.is_some(),
            Self::Backup(Backup::Create(args)) => args.file.is_none(),
            Self::Backup(Backup::Download(_) | Backup::Restore(_))
            | Self::Ban(Bans::Lift { .. })
            | Self::Binding(Bindings::Delete { .. })
            | Self::Context(Contexts::Use { .. } | Contexts::Delete { .. })
            | Self::Policy(Policies::Delete { .. } | Policies::ForgetCheck { .. })
            | Self::Role(Roles::Delete { .. })
            | Self::Token(Tokens::Revoke { .. })
            | Self::Cluster(Cluster::DebugLogs { .. })
            | Self::Debug(_)
            | Self::Run(_)
            | Self::Login { .. }
            | Self::Logout
            | Self::Mcp { .. }
            | Self::Man { .. }
            | Self::Completions { .. } => false,
            _ => true,
        }
    }

    fn uses_connection(&self) -> bool {
        !matches!(
            self,
            Self::Context(_)
                | Self::Man { .. }
                | Self::Completions { .. }
                | Self::Backup(
                    Backup::List { from: Some(_) }
                        | Backup::Download(_)
                        | Backup::Verify { .. }
                        | Backup::Restore(_)
                )
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_environment_that_a_write_cannot_honor() {
        for (line, is_accepted) in [
            ("set n k 1", true),
            ("schema list n", true),
            ("schema put n k f", false),
            ("schema delete n k", false),
            ("promote n --from staging --to production", true),
            ("promote n --from production --to staging", false),
            ("binding put b --group g --role viewer", true),
            ("binding delete b", false),
            ("token revoke t", false),
            ("token suspension", true),
            ("token suspension --off", false),
            ("audit retention", true),
            ("audit retention --max-age 400d", false),
            ("policy forget-check evals", false),
            ("keys rotate data", false),
        ] {
            let line = format!("llm-config -e prod {line}");
            let cli = Cli::read_from(line.split(' ')).unwrap();
            assert_eq!(cli.check_environment().is_ok(), is_accepted, "{line}");
        }
    }

    #[test]
    fn reports_only_options_without_effect() {
        for (line, expected) in [
            ("get n k -e prod -o json --timeout 1", ""),
            ("schema list n -e staging", "--env"),
            ("diff n k --from 1 --to 2 -e prod", ""),
            ("promote n a b --from staging --to prod -e prod", ""),
            ("revert --revision 1 -e prod", ""),
            ("binding put b --group g --role viewer -e prod", ""),
            ("man -o json --endpoints a:1", "--output --endpoints"),
            ("context set a --endpoints a:1 -e prod --timeout 1", "--timeout"),
        ] {
            let cli = Cli::read_from(format!("llm-config {line}").split(' ')).unwrap();
            assert_eq!(cli.ignored_options().join(" "), expected, "{line}");
        }
    }
}
