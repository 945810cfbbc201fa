//! File sync (`export --follow`), for applications that read their configuration from a file.
//!
//! The namespace is read in full at startup, after a gap in the watch, and whenever an event cannot
//! be applied incrementally.

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use llm_config_client::{Client, Environment, Reporter, Values, Watch, v1};
use tokio::process::Command;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{sleep, timeout};

use crate::args::Export;
use crate::commands::export::{self, Document};
use crate::error::Usage;
use crate::formats::atomic_file;
use crate::session::{Session, credentials};

const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// The maximum backoff for `--run`. It is long because each attempt may restart a service.
const COMMAND_BACKOFF_MAX: Duration = Duration::from_secs(300);
/// How long to wait before logging an outage. This gives the watch time to fail over.
const OUTAGE_LOG_DELAY: Duration = Duration::from_secs(30);
/// The timeout for `--run`. File updates are blocked while the command runs.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum number of revisions coalesced into one file update.
const BATCH_MAX: usize = 1000;

struct FileSync<'a> {
    session: &'a Session,
    export: &'a Export,
    file: &'a Path,
    /// The current entries, or `None` if they need to be read.
    entries: Option<Entries>,
    /// The ID of the last cluster that returned entries. Only this cluster is allowed to empty the
    /// file.
    cluster: Option<String>,
    /// Whether the `--run` command still needs to run.
    command_pending: bool,
    /// The omissions of the last update, which are logged only when they change.
    omissions: String,
    reporter: &'a Reporter,
    /// The cluster ID and revision that the application is last known to have loaded.
    applied: (String, u64),
    /// SIGHUP triggers a reload, since log rotation and certificate renewal commonly send it. It is
    /// not handled when running in a terminal, so closing the terminal still exits.
    hang_up: Option<Signal>,
}

struct Entries {
    values: Values,
    cluster: String,
    /// The environments to read from, in fallback order.
    environments: Vec<String>,
    /// The watch for subsequent changes. It resumes after outages.
    watch: Watch,
    client: Client,
    /// The revision being applied. It is kept here because [`Entries::change`] can be canceled while
    /// it fetches a value.
    pending: Option<v1::WatchResponse>,
}

impl Entries {
    /// Waits for the next batch of changes and applies it. Returns false if a full read is needed.
    async fn change(&mut self, error_context: &str, reporter: &Reporter) -> anyhow::Result<bool> {
        let (mut changes, mut outage_logged) = (0, false);
        while changes < BATCH_MAX {
            if let Some(response) = &self.pending {
                let next = self.values.after(&self.client, response, &self.environments, false);
                let Some(values) = next.await else { return Ok(false) };
                changes += usize::from(!response.events.is_empty());
                (self.values, self.pending) = (values, None);
                continue;
            }
            let pause = if changes > 0 { Duration::ZERO } else { OUTAGE_LOG_DELAY };
            match timeout(pause, self.watch.next()).await {
                Ok(response) => {
                    let response = response.context("the watch was closed")??;
                    reporter.hear(&response);
                    if self.watch.has_reconnected() {
                        reporter.reconnected();
                    }
                    (self.pending, outage_logged) = (Some(response), false);
                }
                Err(_) if changes > 0 => break,
                Err(_) if outage_logged => {}
                Err(_) => {
                    let seconds = OUTAGE_LOG_DELAY.as_secs();
                    let outage =
                        format!("no response from a node with quorum for {seconds} seconds");
                    say!("{error_context}: {outage}");
                    reporter.set_sync_error(&outage);
                    outage_logged = true;
                }
            }
        }
        Ok(true)
    }
}

/// Syncs the file until a signal arrives. Errors are retried forever, since the application keeps
/// running during an outage.
pub(crate) async fn run(session: &Session, export: &Export, file: &Path) -> anyhow::Result<()> {
    ensure!(!file.is_dir(), Usage(format!("{} is a directory", file.display())));
    let report = v1::ReportRequest {
        namespace: export.namespace.name().to_owned(),
        environment: session.global.environment(),
        name: export.name.clone().unwrap_or_default(),
        sdk: "export".to_owned(),
        without_fallback: !export.resolves(),
        ..Default::default()
    };
    let reporter = Reporter::new(session.client.clone(), report);
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt =
        io::stdin().is_terminal().then(|| signal(SignalKind::interrupt())).transpose()?;
    let mut following = std::pin::pin!(follow(session, export, file, &reporter));
    tokio::select! {
        result = &mut following => return result,
        _ = reporter.run() => {}
        _ = terminate.recv() => {}
        () = received(&mut interrupt) => {}
    }
    reporter.leave().await;
    #[expect(
        clippy::exit,
        reason = "returning would kill the --run command, possibly in the middle of a service restart"
    )]
    std::process::exit(0)
}

async fn follow(
    session: &Session,
    export: &Export,
    file: &Path,
    reporter: &Reporter,
) -> anyhow::Result<()> {
    let mut file_sync = FileSync {
        session,
        export,
        file,
        entries: None,
        cluster: None,
        command_pending: export.run.is_some() && marker_path(file).exists(),
        omissions: String::new(),
        reporter,
        applied: (String::new(), 0),
        hang_up: (!io::stdin().is_terminal()).then(|| signal(SignalKind::hangup())).transpose()?,
    };
    let (mut backoff, mut problem) = (BACKOFF_MIN, String::new());
    loop {
        let written = file_sync.write().await.with_context(|| file_sync.error_context());
        // Run a pending command even during an outage, since the application might not have loaded
        // the file yet.
        let ran = file_sync.run_command().await;
        file_sync.report(written.is_ok(), ran.is_ok());
        let mut result = written.and(ran);
        if result.is_ok() {
            (backoff, problem) = (BACKOFF_MIN, String::new());
            result = file_sync.changed().await;
        }
        let Err(mut error) = result else { continue };
        credentials::add_token_hint(error.downcast_mut(), &session.global);
        let message = format!("{error:#}");
        if message != problem {
            say!("{message}");
            problem = message;
        }
        let backoff_max = if file_sync.command_pending { COMMAND_BACKOFF_MAX } else { BACKOFF_MAX };
        file_sync.back_off(backoff.min(backoff_max)).await;
        backoff = backoff_max.min(backoff * 2);
    }
}

/// Returns the path of the marker file that exists until the `--run` command succeeds. It persists
/// across restarts.
fn marker_path(file: &Path) -> PathBuf {
    let mut name = std::ffi::OsString::from(".");
    name.push(file.file_name().unwrap_or_default());
    name.push(".run");
    file.with_file_name(name)
}

impl FileSync<'_> {
    /// Runs the `--run` command if it is pending.
    async fn run_command(&mut self) -> anyhow::Result<()> {
        if let Some(command) = self.export.run.as_ref().filter(|_| self.command_pending) {
            let result = execute(command).await;
            result.with_context(|| format!("{command:?} failed and will be retried"))?;
            self.command_pending = false;
            let _ignored = std::fs::remove_file(marker_path(self.file));
        }
        Ok(())
    }

    /// Updates the client report. Error details are only logged locally, because they can contain
    /// values.
    fn report(&mut self, is_written: bool, has_run: bool) {
        // There is nothing to report until the entries have been read.
        let Some(entries) = &self.entries else { return };
        let problem = match (is_written, has_run) {
            (true, true) => {
                self.applied = (entries.cluster.clone(), entries.values.revision);
                None
            }
            (true, false) => Some("the --run command failed; see the `export --follow` log"),
            (false, _) => Some("failed to write the file; see the `export --follow` log"),
        };
        let problem = problem.map(|text| (text.to_owned(), entries.values.revision));
        self.reporter.tell(&self.applied.0, self.applied.1, problem);
    }

    /// Reports why a read or the watch has failed. These errors never contain values.
    fn report_sync_error(&self, error: &anyhow::Error) {
        self.reporter.set_sync_error(&error.to_string());
    }

    fn error_context(&self) -> String {
        format!("{} was not updated", self.file.display())
    }

    async fn read(&self) -> anyhow::Result<Entries> {
        // Read the cluster ID first, so that the entries are never attributed to an earlier
        // cluster.
        let cluster = self.reporter.client().status().await?.cluster_id;
        let client = self.reporter.client().with_overridden();
        let values = Values::from(export::read(self.session, &client, self.export).await?);
        let environment = self.session.global.environment_name();
        let without_fallback = !self.export.resolves();
        let watch = self.reporter.client().watch(v1::WatchRequest {
            namespace: self.export.namespace.name().to_owned(),
            environment: if without_fallback { environment.clone() } else { String::new() },
            from_revision: values.revision + 1,
            ..Default::default()
        });
        // The watch only connects after the --run command has succeeded, which can take any time.
        let watch = watch.in_cluster(cluster.clone());
        let environments = match without_fallback {
            true => vec![environment],
            false => {
                Environment::fallback_of(&environment).into_iter().map(str::to_owned).collect()
            }
        };
        Ok(Entries { values, cluster, environments, watch, client, pending: None })
    }

    /// Writes the file if its content differs.
    async fn write(&mut self) -> anyhow::Result<()> {
        let entries = match self.entries.take() {
            Some(entries) => entries,
            None => self.read().await.inspect_err(|error| self.report_sync_error(error))?,
        };
        let entries = self.entries.insert(entries);
        let document = export::document(self.session, self.export, &(&entries.values).into())?;
        let existing = std::fs::read(self.file).unwrap_or_default();
        if !document.is_empty() {
            self.cluster = Some(entries.cluster.clone());
        } else if !matches!(existing.trim_ascii(), b"" | b"{}") {
            self.check_emptiness(&document).await?;
        }
        if existing == document.text.as_bytes() && self.file.exists() {
            return Ok(());
        }
        if self.export.run.is_some() {
            // Best effort. Without the marker, a pending command is lost only if this process
            // restarts.
            let _ignored = std::fs::write(marker_path(self.file), "");
        }
        atomic_file::replace(self.file, &document.text, 0o666)?;
        self.command_pending = self.export.run.is_some();
        let news = if document.omissions == self.omissions { "" } else { &document.omissions };
        say!("{}: {}{news}", self.file.display(), document.summary);
        self.omissions = document.omissions;
        Ok(())
    }

    /// Allows the file to be emptied only if its entries were deleted from the same cluster. An
    /// empty result can also mean data loss or a mistyped name.
    async fn check_emptiness(&self, document: &Document) -> anyhow::Result<()> {
        let cluster_id = self.session.client.status().await?.cluster_id;
        ensure!(
            self.cluster.as_ref() == Some(&cluster_id),
            "the file would be empty. Check the namespace, --endpoints and --env, or restore the \
             entries. If this is intended, delete the file. Cluster {cluster_id} returned {}{}",
            document.summary,
            document.omissions
        );
        Ok(())
    }

    /// Waits for the next changes.
    async fn changed(&mut self) -> anyhow::Result<()> {
        let error_context = self.error_context();
        let Some(entries) = &mut self.entries else { return Ok(()) };
        let is_applied = tokio::select! {
            result = entries.change(&error_context, self.reporter) => result,
            () = received(&mut self.hang_up) => Ok(false),
        };
        if !matches!(is_applied, Ok(true)) {
            let pause = entries.values.spread();
            self.entries = None;
            sleep(pause).await;
        }
        is_applied
            .map(drop)
            .inspect_err(|error| self.report_sync_error(error))
            .context(error_context)
    }

    /// Waits for the backoff to elapse, or until the next change arrives.
    async fn back_off(&mut self, backoff: Duration) {
        let _elapsed = timeout(backoff, async {
            while self.entries.is_none() || self.changed().await.is_err() {
                tokio::select! {
                    () = sleep(BACKOFF_MAX) => {}
                    () = received(&mut self.hang_up) => return,
                }
            }
        })
        .await;
    }
}

async fn received(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => signal.recv().await.unwrap_or_default(),
        None => std::future::pending().await,
    }
}

async fn execute(command: &str) -> anyhow::Result<()> {
    let mut shell = Command::new("sh");
    let mut child = shell.args(["-c", command]).stdin(Stdio::null()).kill_on_drop(true).spawn()?;
    let Ok(status) = timeout(COMMAND_TIMEOUT, child.wait()).await else {
        bail!("timed out after {} minutes", COMMAND_TIMEOUT.as_secs() / 60);
    };
    let status = status?;
    ensure!(status.success(), "{status}");
    Ok(())
}
