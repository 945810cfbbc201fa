//! The cluster connection, its options, and request helpers shared by several commands.

pub(crate) mod context_file;
pub(crate) mod credentials;
pub(crate) mod dry_run;
pub(crate) mod endpoints;
pub(crate) mod global_options;
pub(crate) mod hints;
pub(crate) mod http;
pub(crate) mod layers;
pub(crate) mod logins;
pub(crate) mod pagination;
pub(crate) mod permissions;
pub(crate) mod plaintext_history;
pub(crate) mod signals;
pub(crate) mod stored;
mod tls;

use std::time::Duration;

use anyhow::ensure;
use llm_config_client::{Client, Environment, Options, v1};

use crate::args::{Cluster, Command, Credentials, Global};
use crate::error::Usage;
use crate::output::Output;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Long enough to cover a leader election on a busy machine.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);
/// Long enough for a node to complete a membership change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct Session {
    pub(crate) global: Global,
    pub(crate) options: Options,
    pub(crate) client: Client,
    pub(crate) output: Output,
}

impl Session {
    /// Returns the full name of the selected environment, for commands that don't send it to the
    /// server, and therefore wouldn't notice a misspelled name.
    pub(crate) async fn checked_environment(&self) -> anyhow::Result<String> {
        let name = self.global.environment_name();
        if name.parse::<Environment>().is_ok() {
            return Ok(name);
        }
        let list = self.client.list_environments(v1::ListEnvironmentsRequest {}).await?;
        let known = Vec::from_iter(list.items.into_iter().map(|item| item.name));
        let problem =
            format!("unknown environment {name:?}; expected one of: {}", known.join(", "));
        ensure!(known.contains(&name), Usage(problem));
        Ok(name)
    }

    pub(crate) fn new(global: Global, command: &Command) -> anyhow::Result<Self> {
        let mut options = timeouts(&global, command);
        if let Some(tls) = tls::options(&global.tls)? {
            options = options.tls(tls);
        }
        options = match &global.credentials {
            Credentials { token: Some(token), .. } => options.token(token.0.as_str()),
            Credentials { token_file: Some(path), .. } => options.token_file(path),
            Credentials { token: None, token_file: None } => options,
        };
        let mut client = Client::with_options(&global.endpoints, options.clone())?
            .prefer_linearizable(|| {
                say!(
                    "warning: the cluster has no quorum; trying a cached read, which can be stale"
                );
            });
        if let Some(reason) = command.bypass_reason() {
            client = client.bypass(reason);
        }
        if matches!(command, Command::Promote(_) | Command::Revert(_) | Command::Rollback(_)) {
            client = client.sticky();
        }
        let output = Output::new(&global);
        Ok(Self { global, options, client, output })
    }
}

/// Returns client options with the command's request and attempt timeouts.
fn timeouts(global: &Global, command: &Command) -> Options {
    let workload = Workload::of(command);
    let mut options = Options::default().timeout(global.timeout.unwrap_or(workload.timeout));
    if workload.has_slow_requests {
        options = options.attempt_timeout(CHANGE_TIMEOUT);
    }
    if let Some(timeout) = global.timeout
        && workload.has_large_reads
    {
        // A node stops working when an attempt ends, so short attempts never finish a large plan.
        // The other half is for another node, which the client can discover from one endpoint.
        options.attempt_timeout = options.attempt_timeout.max(timeout / 2);
    }
    if global.endpoints.len() > 1 {
        // Leave enough time to try another endpoint.
        options.attempt_timeout = options.attempt_timeout.min(options.timeout / 2);
    }
    options
}

/// The properties of a command that decide its timeouts.
struct Workload {
    /// The default for `--timeout`.
    timeout: Duration,
    /// Whether a healthy node can need longer than the client's default attempt timeout.
    has_slow_requests: bool,
    /// Whether the command can request a large plan or history. Commands such as `set` and
    /// `rollout abort` plan only one key, and need to fail over quickly.
    has_large_reads: bool,
}

impl Workload {
    fn of(command: &Command) -> Self {
        let short = Self { timeout: TIMEOUT, has_slow_requests: false, has_large_reads: false };
        let long = Self { timeout: LONG_TIMEOUT, ..short };
        match command {
            Command::Check(_)
            | Command::Import(_)
            | Command::Promote(_)
            | Command::Revert(_)
            | Command::Txn(_) => Self { has_slow_requests: true, has_large_reads: true, ..long },
            Command::Mcp { .. } => Self { has_slow_requests: true, has_large_reads: true, ..short },
            Command::Cluster(Cluster::DebugLogs { .. }) => {
                Self { has_slow_requests: true, ..short }
            }
            Command::Cluster(_) => Self { has_slow_requests: true, ..long },
            Command::Erase(_) => Self { has_large_reads: true, ..long },
            Command::Change(_) | Command::Diff(_) | Command::History(_) | Command::Rollback(_) => {
                Self { has_large_reads: true, ..short }
            }
            Command::Baseline(_) | Command::Ops(_) => long,
            _ => short,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn timeout_extends_attempts_at_plans_and_histories() {
        for (line, seconds) in [
            ("history n", 4),
            ("history n --timeout 150", 75),
            ("history n --timeout 150 --endpoints a:1,b:1", 75),
            ("history n --timeout 2 --endpoints a:1,b:1", 1),
            ("change list --timeout 150", 75),
            ("rollback n k --timeout 150", 75),
            ("revert --revision 1", 15),
            ("revert --revision 1 --timeout 150", 75),
            ("get n k --timeout 150", 4),
        ] {
            let cli = Cli::try_parse_from(format!("llm-config {line}").split(' ')).unwrap();
            let options = timeouts(&cli.global, &cli.command);
            assert_eq!(options.attempt_timeout, Duration::from_secs(seconds), "{line}");
        }
    }
}
