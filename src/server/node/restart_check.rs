//! Periodically rehearses the next start, with the start's own code and the files on disk.
//!
//! The results appear in `/health`, which needs no token, so they never quote the configuration file.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use llm_config_replica::Disk;
use llm_config_service::Service;
use llm_config_service::secrets::MasterKeys;
use llm_config_service::settings::{Settings, SettingsError};
use llm_config_service::util::ticks::next_round;
use serde_json::Value;
use tokio::runtime::Handle;

use super::certificates::Certificates;
use super::inputs::rehearse_start;
use super::sockets::rehearse_bind;
use super::{Addresses, Running};

const INTERVAL: Duration = Duration::from_secs(5);
/// A check that blocks for this long is a problem, because a start would block on the same file.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Reads the configuration file again, and merges it with the process's flags and variables.
pub type LoadSettings = Box<dyn Fn() -> Result<Settings, SettingsError> + Send + Sync>;

/// What the running node was started with.
pub(super) struct RestartCheck {
    pub(super) service: Service,
    pub(super) settings: Settings,
    pub(super) addresses: Addresses,
    pub(super) certificates: Certificates,
    pub(super) masters: Option<Arc<MasterKeys>>,
    pub(super) next_settings: Option<LoadSettings>,
}

impl RestartCheck {
    /// Starts the checks. The service itself monitors the peer connections and their DNS names.
    pub(super) fn start(self, running: &Running) {
        let service = self.service.clone();
        let replica = service.replica().clone();
        watch("data directory", &service, running, move || replica.check_files().err());
        watch("configuration", &service, running, move || self.problem());
    }

    /// Returns the first problem that the next start would have. This method blocks.
    fn problem(&self) -> Option<String> {
        let loaded = match &self.next_settings {
            Some(load) => load(),
            None => Ok(self.settings.clone()),
        };
        let mut next = match loaded {
            Ok(next) => next,
            Err(error) => {
                let advice = "run `serve --print-config` with the same options to see the error";
                return Some(format!("{}; {advice}", error.summary()));
            }
        };
        // A node that joins automatically takes its ID from the data directory.
        if next.automatic_join().is_some() {
            next.node_id = self.settings.node_id;
        }
        let problem = self.rehearse(&next).err()?;
        Some(hide_new_values(problem, &self.settings, &next))
    }

    fn rehearse(&self, next: &Settings) -> Result<(), String> {
        self.check_identity(next)?;
        let bind = Handle::current().block_on(rehearse_bind(next, self.addresses));
        bind.map_err(|error| error.to_string())?;
        let (inputs, certificates) = rehearse_start(next).map_err(|error| error.to_string())?;
        let problems = [
            self.certificate_problem(next, certificates),
            self.master_key_problem(next, inputs.masters.as_deref()),
        ];
        let problems: Vec<_> = problems.into_iter().flatten().collect();
        if problems.is_empty() {
            return Ok(());
        }
        Err(problems.join("; "))
    }

    /// Checks that the next start would be this node, with this node's data.
    fn check_identity(&self, next: &Settings) -> Result<(), String> {
        let node_id = self.settings.node_id;
        if next.node_id != node_id {
            return Err(format!(
                "--node-id is now {}, but this is node {node_id}; change the option back",
                next.node_id
            ));
        }
        // The current directory has its own check.
        if next.data_dir == self.settings.data_dir {
            return Ok(());
        }
        let stored_id = Disk::node_id(&next.data_dir).map_err(|error| error.to_string())?;
        if stored_id != Some(node_id) {
            return Err(format!(
                "--data-dir {}: the data of node {node_id} is not there; change the option back, \
                 or move the data while the node is stopped",
                next.data_dir.display()
            ));
        }
        Ok(())
    }

    /// A start also loads a certificate that has expired or was rejected as a replacement, but that
    /// certificate wouldn't work. Only the running node knows of a rejection.
    fn certificate_problem(
        &self,
        next: &Settings,
        mut certificates: Certificates,
    ) -> Option<String> {
        if next.security.tls == self.settings.security.tls {
            certificates.clients.clone_from(&self.certificates.clients);
        }
        if next.security.raft_tls == self.settings.security.raft_tls {
            certificates.nodes.clone_from(&self.certificates.nodes);
        }
        let client_problem = certificates.clients.and_then(|tls| tls.problem());
        client_problem.or_else(|| certificates.nodes?.problem())
    }

    /// A start succeeds without a key that the secrets need, but the node then can't decrypt them.
    fn master_key_problem(&self, next: &Settings, masters: Option<&MasterKeys>) -> Option<String> {
        if next.security.master_key_file == self.settings.security.master_key_file {
            return self.masters.as_ref()?.problem();
        }
        self.service.missing_master_key(masters)
    }
}

/// Hides each value of `next` that is new and is not the path of an existing file. Errors quote
/// paths, and an operator may have pasted a key or a webhook URL where its file's path belongs.
fn hide_new_values(mut problem: String, current: &Settings, next: &Settings) -> String {
    let current_values = values_of(current);
    for value in values_of(next) {
        if current_values.contains(&value) || Path::new(&value).exists() {
            continue;
        }
        for (before, after) in [(' ', ':'), ('"', '"')] {
            let quoted = format!("{before}{value}{after}");
            problem = problem.replace(&quoted, &format!("{before}(its value in --config){after}"));
        }
    }
    problem
}

/// Returns the string values of all options, including nested ones.
fn values_of(settings: &Settings) -> Vec<String> {
    let mut strings = Vec::new();
    let mut pending = Vec::from_iter(serde_json::to_value(settings));
    while let Some(value) = pending.pop() {
        match value {
            Value::String(string) => strings.push(string),
            Value::Object(fields) => pending.extend(fields.into_values()),
            _ => {}
        }
    }
    strings
}

/// Reports the problem that `check` returns until the node stops. `check` may block.
fn watch(
    name: &'static str,
    service: &Service,
    running: &Running,
    check: impl Fn() -> Option<String> + Send + Sync + 'static,
) {
    let service = service.clone();
    let check = Arc::new(check);
    running.spawn(|closing| async move {
        while next_round(INTERVAL, &closing).await {
            // An unresponsive file system must not delay the shutdown.
            closing.run_until_cancelled(run(name, &service, Arc::clone(&check))).await;
        }
    });
}

async fn run(
    name: &'static str,
    service: &Service,
    check: Arc<impl Fn() -> Option<String> + Send + Sync + 'static>,
) {
    let mut task = tokio::task::spawn_blocking(move || check());
    let result = match tokio::time::timeout(TIMEOUT, &mut task).await {
        Ok(result) => result,
        Err(_) => {
            let problem = format!("the {name} check is blocked on a file; check the file system");
            service.set_restart_problem(name, Some(problem));
            // Keep waiting, because each new attempt would block another thread.
            task.await
        }
    };
    let failed = |error| Some(format!("the {name} check failed: {error}"));
    service.set_restart_problem(name, result.unwrap_or_else(failed));
}
