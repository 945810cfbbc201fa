//! The global options that each command ignores.

use super::{
    Audit, Backup, Bans, Bindings, Cli, Cluster, Command, Contexts, ExportFormat, Policies, Roles,
    Tokens,
};

impl Cli {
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
            Self::Revert(args) => args.revision.is_none(),
            Self::Audit(command) => matches!(command, Audit::List(_) | Audit::Export(_)),
            Self::Token(command) => matches!(command, Tokens::Create(_)),
            Self::Binding(command) => matches!(command, Bindings::Create(_)),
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
    fn reports_only_options_without_effect() {
        for (line, expected) in [
            ("get n k -e prod -o json --timeout 1", ""),
            ("schema put n k f -e staging", "--env"),
            ("diff n k --from 1 --to 2 -e prod", ""),
            ("promote n a b --from staging --to prod -e prod", "--env"),
            ("revert --revision 1 -e prod", "--env"),
            ("man -o json --endpoints a:1", "--output --endpoints"),
            ("context set a --endpoints a:1 -e prod --timeout 1", "--timeout"),
        ] {
            let cli = Cli::read_from(format!("llm-config {line}").split(' ')).unwrap();
            assert_eq!(cli.ignored_options().join(" "), expected, "{line}");
        }
    }
}
