//! Runs the selected command and maps its result to an exit code.

use std::io;

use futures::future::LocalBoxFuture;
use llm_config_client::Error;

use crate::args::{Cli, Command, names};
use crate::commands::{
    audit, backup, bans, bindings, changes, check, clients, cluster, contexts, debug, diff, edit,
    entries, environments, erase, export, follow, history, import, keys, login, man, policies,
    preview, promote, revert, roles, rollback, rollouts, run, schema, search, set, status, tokens,
    txn, users, watch,
};
use crate::error::{CannotRun, Usage, WaitFailed, at_path, is_write_denied, violations};
use crate::mcp;
use crate::ops::{self, baseline};
use crate::output::{Output, with_option_names};
use crate::session::{Session, context_file, credentials, global_options};

/// Runs a command and returns its exit code. The future is boxed so that it is compiled in this
/// crate rather than in the binary.
pub fn run(cli: Cli) -> LocalBoxFuture<'static, u8> {
    Box::pin(async move {
        let could_propose = cli.command.could_propose();
        let accepts_idempotency_key = cli.command.accepts_idempotency_key();
        let Err(mut error) = execute(cli).await else { return 0 };
        if !accepts_idempotency_key {
            replace_retry_advice(&mut error);
        }
        let code = report(&error);
        if could_propose && is_write_denied(&error) {
            say!(
                "hint: if you have the `propose` permission, add `--propose WHY` to request approval"
            );
        }
        code
    })
}

async fn execute(cli: Cli) -> anyhow::Result<()> {
    cli.check_environment()?;
    for option in cli.ignored_options() {
        say!("warning: {option} has no effect on this command");
    }
    let Cli { global, command } = cli;
    // These commands don't need a cluster, so handle them before loading the context file, which
    // may be invalid.
    let command = match command {
        Command::Completions { shell } => return man::completions(shell),
        Command::Man { directory } => return man::run(directory.as_deref()),
        Command::Context(command) => {
            let output = Output::new(&global);
            let path = context_file::path(global_options::variable);
            return contexts::run(&global, command, path, output);
        }
        command => command,
    };
    let global = global_options::complete(global, global_options::variable)?;
    let session = &Session::new(global, &command)?;
    let mut result = execute_in_session(session, command).await;
    if let Err(error) = &mut result {
        credentials::add_token_hint(error.downcast_mut(), &session.global);
    }
    result
}

async fn execute_in_session(session: &Session, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Get(args) => entries::get(session, args).await,
        Command::Set(args) => set::run(session, args).await,
        Command::Delete(args) => entries::delete(session, args).await,
        Command::List(args) => entries::list(session, args).await,
        Command::Namespaces(args) => entries::namespaces(session, args).await,
        Command::Env(command) => environments::run(session, command).await,
        Command::Search(args) => search::run(session, args).await,
        Command::Preview(args) => preview::run(session, args).await,
        Command::History(args) => history::run(session, args).await,
        Command::Rollback(args) => rollback::run(session, args).await,
        Command::Erase(args) => erase::run(session, args).await,
        Command::Diff(args) => diff::run(session, args).await,
        Command::Promote(args) => promote::run(session, args).await,
        Command::Revert(args) => revert::run(session, args).await,
        Command::Resolve(args) => entries::resolve(session, args).await,
        Command::Run(args) => run::run(session, args).await,
        Command::Watch(args) => watch::run(session, args).await,
        Command::Edit(args) => edit::run(session, args).await,
        Command::Txn(args) => txn::run(session, args).await,
        Command::Import(args) => import::run(session, &args).await,
        Command::Export(args) => {
            names::check_layers(args.namespace.name(), args.resolves())?;
            match &args.follow {
                Some(file) => follow::run(session, &args, file).await,
                None => export::run(session, &args).await,
            }
        }
        Command::Change(command) => changes::run(session, command).await,
        Command::Policy(command) => policies::run(session, command).await,
        Command::Rollout(command) => rollouts::run(session, command).await,
        Command::Clients(args) => clients::run(session, args).await,
        Command::Schema(command) => schema::run(session, command).await,
        Command::Check(args) => check::run(session, args).await,
        Command::Cluster(command) => cluster::run(session, command).await,
        Command::Backup(command) => backup::run(session, command).await,
        Command::Status(args) => status::run(session, args).await,
        Command::Debug(args) => debug::run(session, args).await,
        Command::Whoami => tokens::who_am_i(session).await,
        Command::Token(command) => tokens::run(session, command).await,
        Command::Login { no_browser } => login::login(session, no_browser).await,
        Command::Logout => login::logout(session).await,
        Command::Binding(command) => bindings::run(session, command).await,
        Command::User(command) => users::run(session, command).await,
        Command::Role(command) => roles::run(session, command).await,
        Command::Ban(command) => bans::run(session, command).await,
        Command::Audit(command) => audit::run(session, command).await,
        Command::Baseline(command) => baseline::run(session, command).await,
        Command::Ops(command) => ops::run(session, command).await,
        Command::Keys(command) => keys::run(session, command).await,
        Command::Mcp { namespace } => mcp::run(session, namespace).await,
        Command::Completions { .. } | Command::Man { .. } | Command::Context(_) => Ok(()),
    }
}

/// Replaces the server's advice for an unknown outcome, which requires `--idempotency-key`.
fn replace_retry_advice(error: &mut anyhow::Error) {
    if let Some(Error::OutcomeUnknown { idempotency_key, reason }) = error.downcast_mut()
        && !idempotency_key.is_empty()
    {
        if let Some(advice) = reason.find("; retry with the same") {
            reason.truncate(advice);
        }
        reason.push_str("; check the current state before you run the command again");
    }
}

fn report(error: &anyhow::Error) -> u8 {
    // The reader closed the pipe early, as `head` does. This is not an error.
    let broken_pipe = error.chain().any(|cause| {
        cause.downcast_ref::<io::Error>().is_some_and(|io| io.kind() == io::ErrorKind::BrokenPipe)
    });
    if broken_pipe {
        return 0;
    }
    // The server refers to the request field, which is an option here.
    say!("error: {}", with_option_names(&format!("{error:#}")));
    // The first violation is already part of the message.
    for violation in violations(error).iter().skip(1) {
        say!("       also{}: {}", at_path(&violation.path), violation.message);
    }
    exit_code(error)
}

fn exit_code(error: &anyhow::Error) -> u8 {
    if error.is::<WaitFailed>() {
        return 3;
    }
    if let Some(CannotRun(error)) = error.downcast_ref() {
        return if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
    }
    let usage = error.chain().any(|cause| {
        cause.is::<Usage>()
            || cause.is::<llm_config_backups::Usage>()
            || matches!(
                cause.downcast_ref(),
                Some(
                    Error::InvalidEndpoint { .. }
                        | Error::InvalidTls { .. }
                        | Error::InvalidToken { .. }
                )
            )
    });
    if usage { 2 } else { 1 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context as _;

    #[test]
    fn usage_errors_exit_with_2() {
        let usage = anyhow::Error::new(Usage("no".into())).context("outer");
        assert_eq!(exit_code(&usage), 2);
        let endpoint: anyhow::Result<()> =
            Err(Error::InvalidEndpoint { endpoint: "x".into(), reason: "y".into() })
                .context("outer");
        assert_eq!(exit_code(&endpoint.unwrap_err()), 2);
        let token = anyhow::Error::new(Error::InvalidToken { reason: "it is empty".into() });
        assert_eq!(exit_code(&token), 2);
        let error = anyhow::Error::new(Error::NotSent { reason: "no leader".into() });
        assert_eq!(exit_code(&error), 1);
    }

    #[test]
    fn connection_error_is_printed_once() {
        let reason = "cannot connect to 127.0.0.1:1; is the server running?";
        let error = anyhow::Error::new(Error::NotSent { reason: reason.into() });
        assert_eq!(format!("{error:#}"), reason);
    }

    #[test]
    fn replaces_advice_to_reuse_idempotency_key() {
        let reason = "timed out; retry with the same Idempotency-Key, or read the state".into();
        let error = Error::OutcomeUnknown { idempotency_key: "k".into(), reason };
        let mut error = anyhow::Error::new(error).context("outer");
        replace_retry_advice(&mut error);
        assert!(format!("{error:#}").contains("timed out; check the current state"), "{error:#}");
    }

    #[test]
    fn ignores_broken_pipe() {
        let pipe = anyhow::Error::new(io::Error::from(io::ErrorKind::BrokenPipe)).context("stdout");
        assert_eq!(report(&pipe), 0);
    }
}
